"""What a single rank decides in multi-GPU training; the others are stand-ins."""

from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import torch

from helpers import small_job
from vsodpipe.errors import DataError, UsageError, VsodpipeError
from vsodpipe.train import (
    checks,
    distributed,
    packing,
)
from vsodpipe.train import job as train_job
from vsodpipe.train.distributed import Distributed
from vsodpipe.train.options import TrainOptions


@pytest.fixture
def backend(monkeypatch):
    """Stands in for `torch.distributed`, as rank 1 of 2."""
    backend = Mock(DistError=torch.distributed.DistError)
    backend.get_rank.return_value = 1
    backend.get_world_size.return_value = 2
    monkeypatch.setattr(distributed, "distributed", backend)
    monkeypatch.setattr(distributed, "_connect_store", Mock())
    monkeypatch.setenv("WORLD_SIZE", "2")
    monkeypatch.setenv("RANK", "1")
    monkeypatch.setenv("LOCAL_RANK", "1")
    return backend


def test_each_rank_is_assigned_its_own_device(backend, monkeypatch):
    monkeypatch.setattr(torch.cuda, "device_count", lambda: 2)
    assert [*map(distributed.assign_device, ("cpu", "cuda"))] == ["cpu", "cuda:1"]
    monkeypatch.setenv("LOCAL_RANK", "2")
    for device, message in {"mps": "only", "cuda:0": "assigns", "cuda": "more processes"}.items():
        with pytest.raises(UsageError, match=message):
            distributed.assign_device(device)


def test_a_rank_joins_the_process_group_on_its_gpu(backend):
    with distributed.join_process_group("cuda:1") as ranks:
        assert (ranks.rank, ranks.world) == (1, 2)
        ranks.barrier()
        Distributed().barrier()
    backend.init_process_group.assert_called_once_with(
        "cpu:gloo,cuda:nccl", store=backend.PrefixStore.return_value, rank=1, world_size=2
    )
    backend.new_group.assert_called_once_with(backend="gloo", timeout=distributed.MAX_BARRIER_WAIT)
    backend.barrier.assert_called_once_with(backend.new_group.return_value)
    backend.destroy_process_group.assert_called_once()


def test_only_errors_of_the_backend_are_communication_errors(backend):
    errors = backend.DistError(), RuntimeError("Gloo: reset"), RuntimeError(), ValueError("gloo")
    assert [*map(distributed.is_communication_error, errors)] == [True, True, False, False]
    backend.is_initialized.return_value = False
    assert not any(map(distributed.is_communication_error, errors))


@pytest.mark.parametrize(
    "rank, raised, kind",
    [(0, DataError, DataError), (1, DataError, UsageError), (1, VsodpipeError, VsodpipeError)],
)
def test_the_failure_of_a_rank_keeps_its_exit_code(monkeypatch, rank, raised, kind):
    monkeypatch.setattr(Distributed, "gather", lambda _, own: [None, own])
    with pytest.raises(VsodpipeError, match="^rank 1 on .*: bad" if rank else "^bad") as error:
        with Distributed(rank, 2).fail_together():
            raise raised("bad")
    assert error.type is kind


@pytest.mark.parametrize(
    "key", ["vsodpipe", "seed", "training_data_sha256", "step", "samples of stage debug"]
)
def test_nodes_must_agree_on_recipe_data_and_position(
    source, tmp_path, quiet, backend, monkeypatch, key
):
    def gather(_, own):
        return [own, {**own, key: "other"} if isinstance(own, dict) and key in own else own]

    monkeypatch.setattr(Distributed, "gather", gather)
    job = small_job.job(source, tmp_path / "run", "data.source=files")
    job = replace(job, ranks=Distributed(0, 2))
    with pytest.raises(UsageError, match=f"rank 1 differs from rank 0 in .*: {key}"):
        checks.check_same_recipe(job)
        train_job.train(job, quiet)


def test_nodes_may_keep_the_backbone_weights_of_a_recipe_elsewhere(source, tmp_path):
    sent = []
    ranks = SimpleNamespace(world=2, gather=lambda own: sent.append(own) or [own])
    for file in ("a.pth", "b.pth"):
        job = small_job.job(source, tmp_path, f"network.backbone_weights={file}")
        checks.check_same_recipe(replace(job, ranks=ranks))
    assert sent[:2] == sent[2:] != []


@pytest.mark.parametrize(
    "place, rank, expected",
    [
        ("memory://data", 0, ["pack", "add_features", "barrier"]),
        ("memory://data", 1, ["barrier", "pack", "add_features"]),
        ("data", 0, ["pack", "add_features"]),
        ("data", 1, ["pack", "add_features"]),
    ],
)
def test_rank_0_computes_remote_features_first(backend, monkeypatch, quiet, place, rank, expected):
    dataset = Mock(locate_stem=lambda: f"{place}/set")
    monkeypatch.setattr(packing.StageStore, "find", Mock())
    monkeypatch.setattr(packing.StageStore, "provide", backend.pack)
    backend.pack.return_value.url = f"{place}/set.zarr"
    monkeypatch.setattr(packing, "add_features", backend.add_features)
    (stage,) = small_job.stages("data.features=true")
    job = Mock(ranks=Distributed(rank, 2), cache=None)
    packing.pack_missing_stores(
        job, Mock(stage=stage, whole_training=[dataset]), quiet, encoder=Mock()
    )
    assert [name for name, _, _ in backend.method_calls] == expected


@pytest.mark.parametrize("text, kind", [("gloo: reset", VsodpipeError), ("other", RuntimeError)])
def test_a_rank_that_is_lost_at_the_start_is_explained(backend, quiet, text, kind):
    backend.all_gather_object.side_effect = RuntimeError(text)
    with pytest.raises(kind):
        train_job.run(TrainOptions(model="plainnet", manifest="data.json"), quiet)
