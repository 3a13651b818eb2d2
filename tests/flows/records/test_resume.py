"""An interrupted video continues at its last checkpoint, with the result of an unbroken run."""

import shutil
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

from faults.world import differences, tree
from helpers.slow import slow_except
from vsodpipe import record_files
from vsodpipe.datasets import catalogue
from vsodpipe.flows import job as flow_job
from vsodpipe.flows import pairwise
from vsodpipe.flows.compute import compute_video
from vsodpipe.flows.compute import video_plan as flow_video
from vsodpipe.flows.flow_options import FlowOptions
from vsodpipe.flows.output import raw as flow_raw
from vsodpipe.flows.records.journal import Journal
from vsodpipe.io import derived, images
from vsodpipe.io.files import write_bytes
from vsodpipe.runtime.progress import Reporter

FRAMES = 11
PAIRS = 3
EVERYTHING = FlowOptions(formats=("png", "flo", "kitti", "raw"), colour="video", occlusion=True)


class Counting:
    """Its flow is the difference of two frames. It is interrupted after `limit` pairs."""

    def __init__(self, limit=None, name="counting"):
        self.fingerprint = {"engine": name}
        self.limit = limit
        self.pairs = 0

    def clip(self, frames, direction="forward", gap=1):
        def flow(source, target):
            return (target[..., :2] - source[..., 1:].astype(np.float32)) / 50

        for result in pairwise(flow, frames, direction, gap, least=1):
            if self.pairs == self.limit:
                raise KeyboardInterrupt
            self.pairs += 1
            yield result


@pytest.fixture(autouse=True)
def small_steps(monkeypatch):
    monkeypatch.setattr(compute_video, "CHECKPOINT_PAIRS", PAIRS)
    monkeypatch.setattr(flow_raw, "SHARD_BYTES", 4 * 8 * 12 * 4)  # of 4 frames


def write_frames(root, seed=0):
    rng = np.random.default_rng(seed)
    for number in range(FRAMES):
        # the largest motion comes before the first checkpoint
        image = rng.integers(0, 255 if number < 2 else 100, (8, 12, 3), np.uint8)
        write_bytes(root / f"S/a/RGB/{number:03d}.png", images.encode_png(image))
    return root


def compute(root, options, engine=None):
    dataset = catalogue.find("S", root)
    return flow_job.compute_dataset_flow(dataset, engine or Counting(), options, Reporter())


def interrupt(root, options, pairs):
    with pytest.raises(KeyboardInterrupt):
        compute(root, options, Counting(pairs))


def check_result(root: Path, options, seed=0):
    plain = write_frames(root.with_name("plain"), seed)
    compute(plain, options)
    assert differences(tree(root), tree(plain)) == []
    assert not list(root.rglob(".*"))


@pytest.mark.parametrize(
    ("direction", "gap", "tail"),
    slow_except(
        [("backward", 2, "backward")],
        [
            (direction, gap, tail)
            for direction, gap in (("forward", 1), ("backward", 2), ("both", 4))
            for tail in ("backward", "repeat", "zero", "none")
        ],
    ),
)
def test_every_format_direction_gap_and_tail_continues(tmp_path, direction, gap, tail):
    root = write_frames(tmp_path / "broken")
    options = replace(EVERYTHING, direction=direction, gap=gap, tail=tail)
    interrupt(root, options, PAIRS + 1)
    assert [path.name for path in root.glob("S/a/[!.]*")] == ["RGB"]
    engine = Counting()
    summary = compute(root, options, engine)
    tail_pairs = gap * len(options.directions) if tail == "backward" else 0
    assert engine.pairs == FRAMES - gap - PAIRS + tail_pairs
    assert summary.frames == flow_video.count_entries(FRAMES, options)
    assert summary.computed <= summary.frames - PAIRS
    check_result(root, options)


@pytest.mark.parametrize(
    "colour", ["frame", *(pytest.param(c, marks=pytest.mark.slow) for c in ("video", "radius:3"))]
)
def test_interruptions_in_a_row(tmp_path, colour):
    root = write_frames(tmp_path / "broken")
    options = FlowOptions(formats=("jpg", "raw"), colour=colour)
    for _ in range(3):
        interrupt(root, options, PAIRS + 1)  # the last time in the tail
    engine = Counting()
    compute(root, options, engine)
    assert engine.pairs == 2
    check_result(root, options)


@pytest.mark.slow
def test_a_kill_around_every_checkpoint(tmp_path, monkeypatch):
    """Copies of the folder stand for kills, which may also leave the folders at different pairs."""
    root = write_frames(tmp_path / "running")
    options = FlowOptions(formats=("jpg", "raw"), colour="video", direction="backward")
    copies = []
    commit = Journal.commit

    def copy_and_commit(journal, checkpoint):
        copies.append(shutil.copytree(root, tmp_path / f"kill{len(copies)}"))
        commit(journal, checkpoint)

    with monkeypatch.context() as patch:
        patch.setattr(Journal, "commit", copy_and_commit)
        compute(root, options)
    pairs = []
    for copy in copies:
        for journal in copy.rglob(record_files.JOURNAL):
            journal.write_bytes(journal.read_bytes() + b'{"pairs": 9')
        for folder in copy.glob("S/a/.*.partial/*/new"):
            write_bytes(folder / "flow.zarr/flow/c/7/half.partial", b"half")
        engine = Counting()
        compute(copy, options, engine)
        pairs.append(engine.pairs)
        assert differences(tree(copy), tree(root)) == []
    assert pairs == [11, 11, 8, 8, 5, 5, 2, 2]


@pytest.mark.slow
def test_complete_folders_only_need_their_names(tmp_path, monkeypatch):
    root = write_frames(tmp_path / "broken")

    def stop(*_):
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(derived, "check_unchanged", stop)
        interrupt(root, EVERYTHING, None)
    summary = compute(root, EVERYTHING, Counting(0))
    assert (summary.frames, summary.computed) == (FRAMES, 0)
    check_result(root, EVERYTHING)


@pytest.mark.parametrize("change", ["frames", "engine", "gap", "colour", "format"])
def test_other_work_is_not_reused(tmp_path, change):
    root = write_frames(tmp_path / "broken")
    options = FlowOptions()
    with pytest.raises(KeyboardInterrupt):
        compute(root, options, Counting(PAIRS + 1, "other" if change == "engine" else "counting"))
    seed = int(change == "frames")
    write_frames(root, seed)
    changes = {
        "gap": {"gap": 2},
        "colour": {"colour": "video"},
        "format": {"formats": ("jpg", "flo")},
    }
    options = replace(options, **changes.get(change, {}))
    assert compute(root, options).computed == FRAMES
    check_result(root, options, seed)


@pytest.mark.slow
@pytest.mark.parametrize("damage", [None, lambda data: data[:9], lambda data: bytes(len(data))])
@pytest.mark.parametrize(
    "name", [".FLOW.partial/*/new/001.jpg", ".FLOW_RAW.partial/*/new/flow.zarr/flow/c/0/0/0/0"]
)
def test_damaged_files_are_not_reused(tmp_path, capsys, name, damage):
    root = write_frames(tmp_path / "broken")
    options = FlowOptions(formats=("jpg", "raw"))
    interrupt(root, options, 7)
    (file,) = root.glob(f"S/a/{name}")
    file.write_bytes(damage(file.read_bytes())) if damage else file.unlink()
    compute(root, options)
    assert "is damaged" in " ".join(capsys.readouterr().err.split())
    check_result(root, options)


def test_an_engine_with_a_state_starts_again(tmp_path):
    root = write_frames(tmp_path / "broken")
    engine = Counting(7)
    engine.stateful = True
    with pytest.raises(KeyboardInterrupt):
        compute(root, FlowOptions(), engine)
    assert not list(root.rglob(".*"))
