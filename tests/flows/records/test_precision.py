"""Flow in fp32 and in TF32 is the same flow to every command."""

import json
from pathlib import Path

import numpy as np
import pytest
import torch
from sequences import files
from sequences.model import Video
from sequences.shell import refuse, succeed

from helpers.raft_clips import network
from vsodpipe import flows
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.engine_options import read_engine
from vsodpipe.errors import UsageError
from vsodpipe.flows.compute import compute_video, workers
from vsodpipe.flows.compute.video_plan import plan_tasks
from vsodpipe.flows.engines.raft import engine as raft_engine
from vsodpipe.flows.flow_options import FlowOptions
from vsodpipe.flows.records import record
from vsodpipe.io.precision import are_equivalent
from vsodpipe.manifest import freshness
from vsodpipe.manifest.source import read_manifest
from vsodpipe.models.recipe import Data
from vsodpipe.resolve import choice
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.store.schema import is_same_flow

RAFT = "--weights small.pth --device cpu"


class Machine:
    """Has TF32 or not, and notes the precision of each video instead of running RAFT."""

    def __init__(self):
        self.has_tf32 = True
        self.used = []

    def clip(self, engine, frames, direction="forward", gap=1):
        frames = list(frames)
        if len(frames) > 2:  # the last frame of a video gets a clip of its own
            self.used.append(engine.fingerprint["precision"])
        return flows.pairwise(
            lambda a, _: a[..., :2] / np.float32(50), frames, direction, gap, least=1
        )


@pytest.fixture
def machine(tmp_path, monkeypatch):
    machine = Machine()
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("VSODPIPE_DATA", raising=False)
    monkeypatch.setattr(raft_engine, "uses_tf32", lambda _: machine.has_tf32)
    monkeypatch.setattr(raft_engine.Raft, "clip", lambda *given: machine.clip(*given))
    torch.save(network("raft_small").state_dict(), "small.pth")
    files.add_dataset("datasets/toy", 1)
    return machine


def read_precisions():
    records = (json.loads(file.read_text()) for file in sorted(Path().rglob("FLOW/flow.json")))
    return [content["settings"]["engine"]["precision"] for content in records]


@pytest.mark.parametrize("half", ["bf16", "fp16"])
def test_only_tf32_is_the_same_as_fp32(half):
    exact, tf32, bf16 = (
        record.add_fingerprint({"engine": {"engine": "raft_small", "precision": name}, "gap": 1})
        for name in ("fp32", "tf32", half)
    )
    assert are_equivalent(exact, tf32) and not are_equivalent(bf16, tf32)
    assert is_same_flow(exact, tf32) and not is_same_flow(bf16, tf32)
    assert not record.has_fingerprint(tf32, bf16["fingerprint"])
    assert not are_equivalent({"precision": "tf32"}, {"precision": "fp32"}), "of a recipe"
    kept = [read_engine(flow["engine"]).precision for flow in (exact, tf32, bf16)]
    assert kept == ["fp32", None, half]


@pytest.mark.slow
def test_flow_in_fp32_continues_in_fp32(machine):
    succeed(f"flow toy {RAFT} --precision fp32")
    files.add_video("datasets/toy", "w", Video(1))
    succeed("flow toy")
    assert read_precisions() == machine.used == ["fp32", "fp32"]


@pytest.mark.slow
def test_datasets_of_two_machines_are_joined(machine):
    succeed(f"flow toy {RAFT}")
    machine.has_tf32 = False
    files.add_video("datasets/yours", "w", Video(1))
    succeed(f"flow yours {RAFT}")
    assert read_precisions() == ["tf32", "fp32"]
    assert "settings" not in succeed("manifest toy yours --name both").text


@pytest.mark.slow
def test_the_fingerprint_that_tf32_had_in_earlier_releases_stays_valid(machine, monkeypatch):
    with monkeypatch.context() as earlier:
        earlier.setattr(record, "unify_precision", lambda settings: settings)
        for line in (f"flow toy {RAFT}", "manifest toy", "pack toy --size 32"):
            succeed(line)
    for _ in range(2):  # the earlier manifest, and then a new one
        succeed("manifest --check manifests/toy.json")
        dataset = Dataset.from_name(read_manifest(Path("manifests/toy.json")), "toy")
        freshness.check_up_to_date(dataset.source)
        need = choice.derive_requirements(dataset.split, Data(size=(32, 32)))
        assert choice.choose_store(dataset, need).store is not None
        succeed("manifest toy")


@pytest.mark.slow
def test_flow_files_continue_on_another_machine(machine):
    succeed(f"flow toy {RAFT}")
    machine.has_tf32 = False
    files.add_video("datasets/toy", "w", Video(1))
    for line in ("flow toy", "flow toy --precision fp32", "manifest toy", f"pack toy {RAFT}"):
        succeed(line)
    assert read_precisions() == machine.used == ["tf32", "fp32"]


@pytest.mark.slow
def test_a_store_continues_on_another_machine(machine):
    for number, has_tf32 in enumerate((True, False)):
        machine.has_tf32 = has_tf32
        machine.used.clear()
        files.add_clip(f"v{number}", Video(number))
        succeed(f"pack {files.CLIPS} --out clips.zarr --size 32 {RAFT}")
        assert machine.used == ["tf32" if has_tf32 else "fp32"]


@pytest.mark.slow
def test_a_video_resumes_on_another_machine(machine, monkeypatch):
    def run_out_of_time(*_):
        raise UsageError("preempted")

    with monkeypatch.context() as interrupted:
        interrupted.setattr(compute_video, "_complete_record", run_out_of_time)
        refuse(f"flow toy {RAFT}")
    machine.has_tf32 = False
    succeed(f"flow toy {RAFT}")
    assert machine.used == ["tf32"]


def test_a_worker_records_the_precision_of_its_own_device(machine, monkeypatch):
    planned = flows.create("raft_small", weights="small.pth")
    options = FlowOptions()
    (task,) = plan_tasks(catalogue.find("toy", Path("datasets")), planned, options, force=False)
    machine.has_tf32 = False
    monkeypatch.setattr(workers, "get_engine", lambda _: planned.copy_to("cpu"))
    engine = workers.require_engine(workers.EngineSpec("raft_small"), planned.fingerprint)
    compute_video.compute_video_flow(engine, options, print, task, lambda: None)
    assert planned.fingerprint["precision"] == "tf32" and read_precisions() == ["fp32"]


@pytest.mark.slow
def test_a_first_video_from_a_cpu_does_not_end_tf32(machine):
    succeed(f"flow toy {RAFT}")
    for name, machine.has_tf32 in (("a", False), ("w", True)):
        files.add_video("datasets/toy", name, Video(1))
        succeed("flow toy")
    assert machine.used == ["tf32", "fp32", "tf32"]
