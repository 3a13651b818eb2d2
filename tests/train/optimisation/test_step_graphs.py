"""Steps as CUDA graphs. Without a GPU, a recorder of torch's operators stands in for the graph."""

import json
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import torch
from torch import Tensor, nn
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves

from helpers.batches import make_debug_batch
from helpers.slow import slow_except
from vsodpipe import models
from vsodpipe.models import recipe
from vsodpipe.runtime.progress import Reporter
from vsodpipe.train import job as train_job
from vsodpipe.train import step, step_graphs
from vsodpipe.train.distributed import Distributed
from vsodpipe.train.settings import Job, Position
from vsodpipe.train.state import create_state

aten = torch.ops.aten


class RecordedGraph(TorchDispatchMode):
    """Like a CUDA graph, it repeats operators on the same tensors, and runs no other code."""

    def __init__(self):
        super().__init__()
        self.calls = []
        self.replays = 0
        self.before = {}

    def __torch_dispatch__(self, operator, types, args=(), kwargs=None):
        kwargs = kwargs or {}
        assert operator.overloadpacket not in (aten._local_scalar_dense, aten.nonzero)
        changed = [args[0]] if operator is aten.add_.Tensor else []
        changed += args[3:5] if operator is aten.native_batch_norm.default else []
        for tensor in changed:
            self.before.setdefault(id(tensor), (tensor, tensor.clone()))
        result = operator(*args, **kwargs)
        if not operator.is_view:
            self.calls.append((operator, args, kwargs, result))
        return result

    def pool(self):
        return None

    @torch.no_grad()
    def replay(self):
        self.replays += 1
        for operator, args, kwargs, result in self.calls:
            repeated = operator(*args, **kwargs)
            for old, new in zip(tree_leaves(result), tree_leaves(repeated), strict=True):
                if isinstance(old, Tensor) and old is not new:
                    old.data.copy_(new)


@pytest.fixture
def graphs(monkeypatch):
    """Let weights on the CPU pass for those of a GPU; return the graphs that are captured."""
    captured = []

    @contextmanager
    def capture(graph, *_, **__):
        with torch.random.fork_rng(devices=[]), graph:
            yield
        for tensor, value in graph.before.values():  # a capture computes nothing
            tensor.data.copy_(value)
        captured.append(graph)

    monkeypatch.setattr(nn.Parameter, "is_cuda", True, raising=False)
    monkeypatch.setattr(Tensor, "record_stream", Mock())
    for name in ("Stream", "current_stream", "synchronize"):
        monkeypatch.setattr(torch.cuda, name, Mock())
    monkeypatch.setattr(torch.cuda, "stream", nullcontext)
    monkeypatch.setattr(torch.cuda, "CUDAGraph", RecordedGraph)
    monkeypatch.setattr(torch.cuda, "graph", capture)
    return captured


def make_stage(name, *changes):
    return recipe.override(models.stages(name)["debug"], ["data.size=[32,32]", *changes])


def train_steps(name, stage, count, device="cpu", compiled=True):
    """Return the losses and the state after steps on random batches, the fifth without masks."""
    torch.manual_seed(0)
    model = models.load(name)
    batches = [make_debug_batch(stage, model.SAMPLING) | {"key": "ab"} for _ in range(count)]
    batches[4]["valid"][:] = False
    for batch in batches if "ignore" in stage.data.aux_inputs else ():
        batch["ignore"] = (torch.rand(batch["gt"].shape) < 0.3).to(batch["gt"].dtype)
    network = model.build(stage.network)
    state = create_state(
        network, stage, device, Distributed(), compiled=compiled, is_capturable=True
    )
    job = SimpleNamespace(model=name, ranks=Distributed())
    positions = (Position(step=number) for number in range(count))
    return [step.train_step(job, state, x, next(positions)) for x in batches], state


def assert_same_training(*results, tolerance=0.0):
    found, expected = (
        (losses, state.network.state_dict(), state.eval_network.state_dict())
        for losses, state in results
    )
    torch.testing.assert_close(found, expected, rtol=tolerance, atol=tolerance)


@pytest.mark.parametrize("name", slow_except(["dpa"], step_graphs.GRAPHED_NETWORKS))
def test_replayed_steps_are_the_plain_ones(name, graphs):
    stage = make_stage(name, "scales=[1.0,2.0]", "ema=0.5", 'data.aux_inputs=["ignore"]')
    replayed = train_steps(name, stage, 6)
    assert [graph.replays for graph in graphs] == [2, 2]
    assert_same_training(replayed, train_steps(name, stage, 6, compiled=False))
    assert len(graphs) == 2


@pytest.mark.skipif(not torch.cuda.is_available(), reason="needs a CUDA device")
@pytest.mark.parametrize("name", step_graphs.GRAPHED_NETWORKS)
def test_a_real_gpu_replays_the_plain_steps(name):
    """With SGD, since Adam would magnify the rounding of atomic additions."""
    changes = ("scales=[2.0,3.0]", "precision=fp32", "optim.kind=sgd", "optim.lr=1e-4")
    stage = make_stage(name, *changes)
    replayed = train_steps(name, stage, 8, "cuda")
    assert replayed[1].graphs is not None
    plain = train_steps(name, stage, 8, "cuda", compiled=False)
    assert_same_training(replayed, plain, tolerance=1e-2)


@pytest.mark.slow
@pytest.mark.parametrize("change", ["accumulate=2", "gradient_checkpointing=true"])
def test_steps_that_save_memory_are_compiled_instead(change, graphs, monkeypatch):
    monkeypatch.setattr(torch, "compile", Mock(side_effect=lambda network: network))
    stage = make_stage("dbsnet", "data.size=[64,64]", change)
    assert train_steps("dbsnet", stage, 5)[1].graphs is None and not graphs
    torch.compile.assert_called_once()


@pytest.mark.parametrize(
    ("name", "stage", "changes", "expected"),
    [
        ("dbsnet", "pretrain", [], True),
        ("dbsnet", "cpu", [], False),
        ("ianet", "train", [], True),
        ("ianet", "train", ["relabel_from=1"], False),
        ("motion", "debug", [], False),
        pytest.param(
            *("dbsnet", "pretrain", ["network.backbone=swin_tiny_patch4_window7_224"], False),
            marks=pytest.mark.slow,
        ),
    ],
)
def test_only_known_passes_are_captured(name, stage, changes, expected):
    changed = recipe.override(models.stages(name)[stage], changes)
    assert step_graphs.can_capture(name, changed) == expected


def run_job(source, run):
    """Return the losses of two epochs of six steps, each with a validation."""
    changes = ("epochs=2", "min_steps=12", "steps_per_epoch=6", "validate.split=TINY_test")
    stage = make_stage("dpa", *changes)
    stage = replace(stage, data=replace(stage.data, datasets=("TINY_train",), source="files"))
    job = Job("dpa", source, (stage,), run, "cpu", 0, compiled=True)
    train_job.train(job, Reporter())
    rows = map(json.loads, job.events.read_text().splitlines())
    return [row["loss"] for row in rows if "loss" in row]


@pytest.mark.slow
def test_a_run_frees_its_graphs_for_validation_and_drops_those_that_do_not_fit(
    source, tmp_path, graphs, monkeypatch, capsys
):
    expected = run_job(source, tmp_path / "whole")
    assert [graph.replays for graph in graphs] == [2, 6]
    assert "memory is short" not in capsys.readouterr().err
    monkeypatch.setattr(torch.cuda, "graph", Mock(side_effect=torch.OutOfMemoryError))
    assert run_job(source, tmp_path / "short") == expected
    messages = " ".join(capsys.readouterr().err.split())
    assert messages.count("memory is short") == messages.count("without CUDA graphs") == 1
