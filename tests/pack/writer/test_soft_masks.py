"""Stores keep the grey levels of masks, through every way in which they are written."""

import json
import shutil
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
import zarr
from PIL import Image

from helpers import write_video
from helpers.slow import slow_except
from helpers.stores import SIZE, have_same_files, use_small_shards
from vsodpipe.pack.writer.rows import list_copied_arrays
from vsodpipe.store.reader import Store
from vsodpipe.stream.reading.store_reader import StoreReader

DATASET = Path("datasets/S_train")
NATIVE = ("--size", "native")


def write_mask(video, frame, edge):
    levels = np.zeros(SIZE, np.uint8)
    levels[8:20, 10:30] = 255
    levels[8:20, 8:10] = edge // 3, edge
    Image.fromarray(levels).save(DATASET / video / "GT" / f"{frame:05d}.png")


def check_masks(url):
    reader = StoreReader(Store(url))
    for number, video in enumerate(reader.videos):
        files = sorted((DATASET / video / "GT").iterdir())
        levels = np.stack([np.array(Image.open(file)) for file in files])
        for soft, expected in ((True, levels), (False, levels > 128)):
            clip = reader.load_clip(number, range(len(files)), ["gt"], soft=soft)
            assert np.array_equal(clip["gt"][:, 0], expected)
            assert np.array_equal(reader.read(number, 1, "gt", soft=soft), expected[1])


@pytest.fixture
def run(vsodpipe, monkeypatch):
    """Run commands on three shards, of which only the second has a soft mask."""
    use_small_shards(monkeypatch)
    write_video(DATASET / "ant", 1, 5, SIZE)
    write_video(DATASET / "bee", 2, 5, SIZE)
    write_mask("bee", 1, 90)

    def run_command(*words):
        code, out, err = vsodpipe(*words)
        assert code == 0, err
        return out + err

    return run_command


FORMS = {
    "jpeg": ("--compression", "jpeg", "--out", "s.zarr"),
    "video": ("--compression", "video", "--out", "s.zarr"),
    "hdf5": ("--format", "hdf5", "--out", "s.h5"),
    "decoded": ("--engine", "dis", "--out", "s.zarr"),
}


@pytest.mark.parametrize("form", slow_except(["jpeg"], FORMS))
def test_every_store_keeps_soft_masks_and_a_binary_gt(run, form):
    run("pack", "S_train", *NATIVE, *FORMS[form])
    url = FORMS[form][-1]
    check_masks(url)
    assert "the grey levels of 1 mask" in run("store", url, "--check")


@pytest.mark.slow
def test_updates_give_the_store_of_a_fresh_project(run):
    edits = [
        lambda: None,
        lambda: write_mask("ant", 0, 200),
        lambda: write_mask("bee", 1, 0),
        lambda: write_mask("ant", 0, 0),  # the last soft mask goes
        lambda: write_mask("bee", 4, 30),
        lambda: write_video(DATASET / "cow", 3, 5, SIZE),
        lambda: write_video(DATASET / "ape", 4, 3, SIZE),  # later frames move to other shards
    ]
    for number, edit in enumerate(edits):
        edit()
        for out in ("s.zarr", f"{number}.zarr"):
            run("pack", "S_train", *NATIVE, "--out", out)
        check_masks("s.zarr")
        assert have_same_files(Path("s.zarr"), Path(f"{number}.zarr"))
        assert Store("s.zarr").metadata["schema"]["version"] == (1 if number == 3 else 4)


def test_soft_masks_are_copied_with_their_masks_and_with_nothing_else():
    store = SimpleNamespace(arrays=("img", "gt", "gt.soft"))
    assert list_copied_arrays(store, ["gt"]) == ("gt", "gt.soft")
    assert list_copied_arrays(store, ["img"]) == ("img",)


def test_copies_removals_and_unpacking_keep_soft_masks(run):
    run("pack", "S_train", *NATIVE, "--out", "s.zarr")
    assert zarr.open_group("s.zarr", mode="r")["gt.soft"][6, 8, 9] == 90
    for edge in (90, 91):  # the binary mask stays the same
        write_mask("bee", 1, edge)
        run("pack", "S_train", "--out", "s.zarr")
        run("pack", "s.zarr", "--compression", "video", "--out", "copy.zarr")
        check_masks("copy.zarr")
    run("pack", "s.zarr", "--remove", "ant")
    check_masks("s.zarr")
    shutil.rmtree(DATASET)
    run("unpack", "s.zarr", "--out", "datasets")
    assert np.array(Image.open(DATASET / "bee/GT/00001.png"))[8, 9] == 91
    check_masks("s.zarr")


@pytest.mark.slow
@pytest.mark.parametrize("shard", [0, 1])
def test_pack_repairs_soft_masks(run, shard):
    run("pack", "S_train", *NATIVE, "--out", "s.zarr")
    Path(f"s.zarr/gt.soft/c/{shard}/0/0").unlink()
    repair = "rebuilding 1 damaged shard" if shard else "restored the empty frames"
    assert repair in run("pack", "S_train", "--out", "s.zarr")
    check_masks("s.zarr")


@pytest.mark.slow
def test_store_says_whether_it_is_exact(run, vsodpipe):
    def is_exact(source, out, *options):
        run("pack", source, *options, "--out", out)
        exact = json.loads(vsodpipe("store", out, "--json")[1])["exact"]
        assert ("not exact: " in run("store", out)) != exact
        return exact

    assert is_exact("S_train", "jpeg.zarr", *NATIVE, "--compression", "jpeg")
    assert is_exact("jpeg.zarr", "copy.zarr")
    assert not is_exact("S_train", "resized.zarr", "--size", "16")
    assert not is_exact("S_train", "small.zarr", *NATIVE, "--compression", "small")
    assert not is_exact("small.zarr", "raw.zarr", "--compression", "raw")
    frame = DATASET / "ant/RGB/00003.jpg"
    Image.open(frame).convert("L").save(frame)  # one file that has to be encoded again
    assert not is_exact("S_train", "jpeg.zarr")


def test_binary_masks_leave_no_files_of_soft_ones_in_an_update(vsodpipe, monkeypatch):
    use_small_shards(monkeypatch)
    for seed, video in enumerate("ab"):
        write_video(Path("datasets/BINARY_train", video), seed, 4 + seed, SIZE)
        assert vsodpipe("pack", "BINARY_train", *NATIVE)[0] == 0
        assert not Path("datasets/BINARY_train.zarr/gt.soft").exists()
