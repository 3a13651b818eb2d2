"""What `pack` tells before it decodes anything: its copies, and that a store would be too long."""

import json
import re
from pathlib import Path

import cv2
import numpy as np
import pytest

import vsodpipe as vp
from helpers.stores import use_small_shards
from helpers.videos import render_shot, write_file
from vsodpipe.errors import UsageError
from vsodpipe.pack.sources.decoded import outlines, scan, segment_scan
from vsodpipe.pack.sources.decoded.decoded_source import DecodedSource
from vsodpipe.store import settings

SIZE = (32, 40)
NOTICE = re.compile(r"this update writes (\d+ of \d+) frames again, about \S+ kB, (\w+ \w+)")


@pytest.fixture(autouse=True)
def project(vsodpipe, monkeypatch):
    use_small_shards(monkeypatch)


def add_video(source, name, length):
    frames = render_shot(2 * ord(name) + length, length, SIZE)
    if source != "files":
        write_file(f"clips/{name}.mp4", frames)
        return
    folder = Path("datasets/clips", name, "RGB")
    folder.mkdir(parents=True, exist_ok=True)
    for file in folder.iterdir():
        file.unlink()
    for number, frame in enumerate(frames):
        cv2.imwrite(str(folder / f"{number:05d}.png"), frame)


def find_notices(vsodpipe, *words):
    """Return what the dry run and the real run say of their copies, which has to be the same."""
    root = Path("s.zarr/zarr.json").read_bytes()
    code, out, planned = vsodpipe("pack", *words, "--dry-run", "--json")
    assert code == 0 and Path("s.zarr/zarr.json").read_bytes() == root, planned
    code, _, said = vsodpipe("pack", *words)
    assert code == 0, said
    notices = NOTICE.findall(" ".join(said.split()))
    assert NOTICE.findall(" ".join(planned.split())) == notices
    assert json.loads(out)["copied_bytes"] or not notices
    return notices


@pytest.mark.slow
@pytest.mark.parametrize("source", ["videos", "files"])
def test_a_dry_run_announces_the_same_copies_as_the_update(vsodpipe, source):
    for name, length in {"a": 3, "b": 9, "c": 8}.items():
        add_video(source, name, length)
    words = ("clips", "--size", "native", "--out", "s.zarr")
    assert vsodpipe("pack", *words)[0] == 0
    add_video(source, "d", 2)
    assert not find_notices(vsodpipe, *words)
    add_video(source, "a", 2)
    assert find_notices(vsodpipe, *words) == [("19 of 22", "since a")]
    assert find_notices(vsodpipe, "s.zarr", "--remove", "a") == [("19 of 21", "to close")]
    assert not find_notices(vsodpipe, *words)


@pytest.mark.slow
def test_a_dry_run_announces_the_copies_of_a_dataset_that_lacks_flow(vsodpipe):
    add_video("files", "b", 12)
    assert vsodpipe("flow", "clips", "--engine", "dis")[0] == 0
    words = ("clips", "--engine", "dis", "--size", "native", "--out", "s.zarr")
    assert vsodpipe("pack", *words)[0] == 0
    add_video("files", "a", 2)
    assert find_notices(vsodpipe, *words) == [("12 of 12", "since a")]


@pytest.mark.slow
def test_a_dry_run_announces_the_copies_after_an_edited_row(vsodpipe):
    add_video("videos", "a", 20)
    words = ("clips", "--segments", "t.csv", "--size", "native", "--out", "s.zarr")
    Path("t.csv").write_text("video,start_frame,end_frame,name\na,0,3,x\na,4,19,y\n")
    assert vsodpipe("pack", *words)[0] == 0
    Path("t.csv").write_text("video,start_frame,end_frame,name\na,1,3,x\na,4,19,y\n")
    assert [cause for _, cause in find_notices(vsodpipe, *words)] == ["since x"]


@pytest.mark.parametrize(
    ("change", "cause"),
    [({"a": (2, *SIZE, 3)}, "since a has another length"), ({"c": (1, 8, 8, 3)}, "a second frame")],
)
def test_write_store_announces_its_copies(capsys, change, cause):
    def write(shapes, **options):
        videos = {name: {"img": np.full(shapes[name], ord(name), np.uint8)} for name in shapes}
        vp.write_store("s.zarr", videos, size="native", manifest=False, **options)
        return " ".join(capsys.readouterr().err.split())

    write({"a": (3, *SIZE, 3), "b": (12, *SIZE, 3)})
    assert cause in write(change, dry_run=True) and cause in write(change)


@pytest.mark.slow
@pytest.mark.parametrize("options", [(), ("--dry-run",), ("--segments", "t.csv")], ids=str)
def test_too_many_frames_are_refused_before_decoding(vsodpipe, monkeypatch, options):
    for name, length in {"a": 5, "b": 9, "c": 4}.items():
        add_video("videos", name, length)
    Path("t.csv").write_text("video,start_frame,end_frame\nb,0,\nb,1,\nc,0,\n")
    monkeypatch.setattr(outlines, "SAMPLED_HEADERS", 1)
    monkeypatch.setattr(settings, "MAX_STORE_FRAMES", 17)
    monkeypatch.delattr(scan.Scanner, "__call__")
    monkeypatch.delattr(segment_scan.RecordingScanner, "__call__")
    code, _, err = vsodpipe("pack", "clips", *options, "--out", "s.zarr")
    count = 21 if "t.csv" in options else 18
    assert code == 2 and f"{count} frames: a store holds 17 at most" in err


@pytest.mark.slow
def test_stored_frames_count_once_even_if_their_file_has_moved(vsodpipe, monkeypatch):
    add_video("videos", "a", 5)
    words = ("pack", "clips", "--size", 16, "--out", "s.zarr")
    with monkeypatch.context() as patch:
        patch.delattr(DecodedSource, "outline_videos")  # small files need no header
        assert vsodpipe(*words)[0] == 0
    monkeypatch.setattr(settings, "MAX_STORE_FRAMES", 9)
    Path("clips/a.mp4").rename("clips/renamed.mp4")
    add_video("videos", "b", 4)
    assert vsodpipe(*words)[0] == 0
    add_video("videos", "c", 2)
    monkeypatch.delattr(scan.Scanner, "__call__")
    assert "11 frames: a store holds 9" in vsodpipe(*words)[2]


def test_a_dry_run_of_arrays_checks_the_limit(monkeypatch):
    monkeypatch.setattr(settings, "MAX_STORE_FRAMES", 2)
    with pytest.raises(UsageError, match="3 frames: a store holds 2"):
        vp.write_store("s.zarr", {"a": {"img": np.zeros((3, 8, 8, 3), np.uint8)}}, dry_run=True)


def test_the_copied_bytes_are_those_of_the_frames_that_move():
    videos = {
        name: {"img": np.zeros((count, *SIZE, 3), np.uint8)} for name, count in (("a", 4), ("b", 8))
    }
    vp.write_store("s.zarr", videos, size="native", quiet=True)
    preview = vp.commands.pack("s.zarr", remove="a", dry_run=True, quiet=True)
    assert preview["copied_bytes"] == pytest.approx(videos["b"]["img"].nbytes, rel=0.05)
