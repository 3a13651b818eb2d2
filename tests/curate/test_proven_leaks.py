"""`manifest` writes no splits that provably overlap, unless they are those of a benchmark."""

import re
import shutil
from pathlib import Path
from types import SimpleNamespace

import cv2
import pytest
from sequences.shell import refuse, succeed

import vsodpipe as vp
from helpers import write_video
from helpers.videos import render_shot, write_file
from vsodpipe.resolve.dataset import list_datasets
from vsodpipe.resolve.names import open_source
from vsodpipe.score.seen_videos import find_seen_videos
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
    datasets = list_datasets(open_source("manifests/mix.json"))
    videos = {dataset.name: [video.name for video in dataset.videos] for dataset in datasets}
    assert videos == {"DAVIS_train": ["ant", "bee"], "DAVIS_test": ["cow"], "mine_train": ["puppy"]}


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


def test_three_frames_of_one_training_video_are_a_leak_but_an_intro_is_none():
    for seed, video in enumerate(("lab_train/ant", "lab_train/bee", "lab_test/cow")):
        write_video(Path("datasets", video), seed, 8)

    def copy_start(video):
        for source in sorted(Path("datasets/lab_train/ant").glob("RGB/*"))[:3]:
            shutil.copyfile(source, Path("datasets", video, "RGB", source.name))

    copy_start("lab_test/cow")
    assert re.search("lab_test/cow, .* = lab_train/ant", refuse("manifest").error)
    copy_start("lab_train/bee")
    succeed("manifest")


FORMS = {
    "import": "import {name} {videos} --own",
    "thinned import": "import {name} {videos} --own --stride 4",
    "small store": "pack {videos} --size 16x16 --out {name}.zarr",
    "thinned store": "pack {videos} --size native --stride 2 --out {name}.zarr",
}


@pytest.mark.parametrize(
    ("suffix", "trained", "tested"),
    [
        (".mp4", "small store", "thinned store"),
        (".mp4", "import", "small store"),
        (".mp4", "thinned import", "import"),
        ("", "import", "thinned store"),
    ],
)
def test_one_source_is_refused_in_any_two_forms(suffix, trained, tested):
    for seed, video in enumerate(("ant", "bee", "cow")):
        frames = render_shot(seed, 8)
        if suffix:
            write_file(Path(f"{video}.mp4"), frames)
        else:
            Path(video).mkdir()
            for number, frame in enumerate(frames):
                cv2.imwrite(f"{video}/{number:05d}.png", frame)
    names = []
    for name, form, video in (("lab_train", trained, "ant"), ("lab_test", tested, "cow")):
        succeed(FORMS[form].format(name=name, videos=f"{video}{suffix} bee{suffix}"))
        names.append(f"{name}.zarr" if "store" in form else name)
    error = refuse(f"manifest {' '.join(names)} --name mix").error
    assert re.search("lab_test/bee, .* = lab_train/bee", error) and "cow" not in error


@pytest.mark.parametrize("copied_frames", [3, 5])
def test_the_store_of_a_dataset_is_compared_by_its_files(copied_frames):
    write_splits("lab", copied_frames)
    succeed("pack lab_test --size 16x16 --out small.zarr")
    error = refuse("manifest lab_train small.zarr --name mix").error
    assert re.search("lab_test/dog, .* = lab_train/bee", error) and "cow" not in error


def remember_training(manifest):
    """Return what a checkpoint records of a training on the first dataset of a manifest."""
    dataset = list_datasets(open_source(manifest))[0]
    trained_on = {"train": {dataset.name: dataset.hash_images_per_video()}}
    provenance = {"manifest": manifest, "trained_on": trained_on, "segments": {}}
    stage = SimpleNamespace(name="train")
    return SimpleNamespace(file=Path("last.pt"), provenance=provenance, stage=stage)


def test_a_part_of_a_training_video_is_found_through_the_manifest_of_the_training():
    write_splits("lab", 4)
    saved = remember_training("lab_train")
    (tested,) = list_datasets(open_source("lab_test"))
    assert find_seen_videos(saved, tested).trained == ["dog"]
    saved.provenance["trained_on"]["train"]["lab_train"]["bee"] = "before it was replaced"
    assert find_seen_videos(saved, tested).trained == []


def test_the_store_of_a_training_video_is_found_without_the_training_data():
    write_splits("lab", 5)
    saved = remember_training("lab_train")
    succeed("pack lab_test --size 16x16 --out small.zarr")
    shutil.rmtree("datasets")
    assert find_seen_videos(saved, *list_datasets(open_source("small.zarr"))).trained == ["dog"]


def test_a_subject_of_the_training_is_found_in_another_manifest():
    write_splits("lab", 0)
    Path("datasets/lab_train/attributes.csv").write_text("video,patient\nant,P1\nbee,P2\n")
    Path("datasets/lab_test/attributes.csv").write_text("video,patient\ncow,P1\ndog,P2\n")
    succeed("manifest lab_train --hold-out 0.5 --by patient --name split")
    saved = remember_training("manifests/split.json")
    (trained,) = saved.provenance["trained_on"]["train"]["lab_train"]
    seen = find_seen_videos(saved, *list_datasets(open_source("lab_test")))
    assert seen.related == [{"ant": "cow", "bee": "dog"}[trained]]
