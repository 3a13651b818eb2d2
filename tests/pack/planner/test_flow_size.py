"""`pack` proposes a `--max-side` where the store keeps few of the engine's vectors."""

import numpy as np
import pytest
import torch

from helpers.raft_clips import network
from vsodpipe import commands, write_store
from vsodpipe.flows.engines.raft.engine import Raft
from vsodpipe.io.files import write_bytes
from vsodpipe.io.images import encode_png


@pytest.fixture
def widths(tmp_path, monkeypatch):
    """Make a clip of 1920x64, and return the widths of the frames that RAFT is given."""
    monkeypatch.chdir(tmp_path)
    torch.save(network("raft_small").state_dict(), "raft.pth")
    for number in range(6):
        write_bytes(tmp_path / f"clip/{number}.png", encode_png(np.zeros((64, 1920, 3), np.uint8)))
    seen = set()

    def clip(self, frames, direction="forward", gap=1):
        for frame in list(frames)[1:]:
            seen.add(frame.shape[1])
            yield np.zeros((*frame.shape[:2], 2), np.float32)

    monkeypatch.setattr(Raft, "clip", clip)
    return seen


def pack(**options):
    return commands.pack("./clip", out="a.zarr", **{"weights": "raft.pth", **options})


@pytest.mark.slow
def test_only_a_new_store_gets_a_proposal_and_it_is_not_applied(widths, capsys):
    assert pack()["proposal"] == {"max_side": 960, "saving": 0.75, "seconds": None}
    assert "max_side=960 suits it, and saves 75 %" in capsys.readouterr().err
    assert widths == {1920}
    assert "proposal" not in pack()


@pytest.mark.slow
@pytest.mark.parametrize(("size", "max_side"), [("64", 960), ("256x512", 1280)])
def test_a_dry_run_times_the_proposal(widths, size, max_side):
    proposal = pack(size=size, dry_run=True)["proposal"]
    assert proposal["max_side"] == max_side and proposal["seconds"] > 0
    assert widths == {1920, max_side}


@pytest.mark.slow
@pytest.mark.parametrize("options", [{"size": "native"}, {"max_side": 1920}])
def test_nothing_is_proposed_without_a_gain_or_against_a_choice(widths, options):
    assert "proposal" not in pack(dry_run=True, **options)


@pytest.mark.slow
@pytest.mark.parametrize("dry_run", [False, True])
def test_every_engine_gets_the_proposal(widths, dry_run):
    proposal = pack(engine="dis", weights=None, dry_run=dry_run)["proposal"]
    assert proposal == {"max_side": 960, "saving": 0.75, "seconds": None}


@pytest.mark.slow
def test_iterators_get_the_proposal_once_and_before_their_flow(tmp_path, capsys):
    said = []

    def read_frames():
        yield np.zeros((64, 1920, 3), np.uint8)
        said.append(capsys.readouterr().err.count("max_side=960 suits it"))
        yield np.zeros((64, 1920, 3), np.uint8)

    def write(*names):
        videos = {name: {"img": read_frames()} for name in names}
        write_store(tmp_path / "a.zarr", videos, engine="dis", size=64, manifest=False)

    write("a", "b")
    write("c")
    assert said == [1, 0, 0]
