"""`manifest` writes no splits that provably overlap, unless they are those of a benchmark."""

import re
import shutil
from pathlib import Path

import pytest
from sequences.shell import refuse, succeed

import vsodpipe as vp
from helpers import write_video
from helpers.videos import render_shot
from vsodpipe.store.reader import Store


@pytest.fixture(autouse=True)
def enter_project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("VSODPIPE_DATA", raising=False)


def write_splits(group, copied_frames):
    """Write two splits, in which `copied_frames` of the 5 frames of a test video are trained."""
    train, test = (Path("datasets", f"{group}_{split}") for split in ("train", "test"))
    for seed, video in enumerate((train / "ant", train / "bee", test / "cow", test / "dog")):
        write_video(video, seed, 5)
    frames = zip(*(sorted(v.glob("RGB/*")) for v in (train / "bee", test / "dog")), strict=True)
    for source, target in list(frames)[:copied_frames]:
        shutil.copyfile(source, target)


@pytest.mark.parametrize("copied_frames", [3, 5])
def test_a_copy_in_the_test_split_is_refused(copied_frames):
    write_splits("lab", copied_frames)
    error = refuse("manifest").error
    assert re.search("lab_test/dog, .* = lab_train/bee", error) and "cow" not in error
    assert not Path("manifests/lab.json").exists()
    shutil.rmtree("datasets/lab_test/dog")
    succeed("manifest")


@pytest.mark.parametrize(("group", "copied_frames"), [("lab", 2), ("DAVIS", 5)])
def test_a_few_equal_frames_and_official_splits_are_accepted(group, copied_frames):
    write_splits(group, copied_frames)
    assert list(succeed("manifest").value) == [group.lower()]


def test_a_benchmark_is_not_mixed_with_a_copy_of_its_test_video():
    write_splits("DAVIS", 0)
    shutil.copytree("datasets/DAVIS_test/dog", "datasets/mine_train/puppy")
    command = "manifest davis mine_train --name mix"
    error = refuse(command).error
    succeed(command + re.search(' --where ".*"', error)[0])


def write_stores(frame_count, test_seed):
    for name, seeds in (("lab_train", (0, 1)), ("lab_test", (2, test_seed))):
        videos = {f"{name}{n}": {"img": render_shot(n, frame_count)} for n in seeds}
        vp.write_store(f"{name}.zarr", videos, size="native", quiet=True)


@pytest.mark.parametrize("frame_count", [1, 3])
def test_a_copy_in_another_store_is_refused(frame_count):
    write_stores(frame_count, test_seed=1)
    error = refuse("manifest lab_train.zarr lab_test.zarr --name mix").error
    assert re.search("lab_test/lab_test1, .* = lab_train/lab_train1", error)


def test_equal_checksums_of_different_still_images_prove_nothing(monkeypatch):
    write_stores(frame_count=1, test_seed=3)
    read_checksums = Store.checksums
    monkeypatch.setattr(Store, "checksums", lambda *arguments: 0 * read_checksums(*arguments))
    monkeypatch.setattr("vsodpipe.stats.leaks.Dataset.read_image", lambda _, frame: frame.img)
    assert list(succeed("manifest lab_train.zarr lab_test.zarr --name mix").value) == ["mix"]
