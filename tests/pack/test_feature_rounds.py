"""Cached features of a store that is labelled in rounds."""

import json
import shutil
from pathlib import Path

import numpy as np
import pytest
import torch
import zarr

import vsodpipe as vp
from vsodpipe.errors import DataError
from vsodpipe.io.output import OutputFolder
from vsodpipe.models.recipe import Data
from vsodpipe.pack.features import encoder_worker, feature_index
from vsodpipe.pack.features.add_features import ComputeResources, add_features
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store import features
from vsodpipe.store.reader import Store

DISK = "lab.zarr"
BUCKET = "memory://bucket/lab.zarr"
LENGTH = 6
"""Frames of each video. Frame i of the store has the grey level i."""


class Encoder(torch.nn.Module):
    """Gives the grey level of a frame, times a factor that stands for its code."""

    def __init__(self, factor):
        super().__init__()
        self.factor = factor

    def forward(self, img):
        return (img[:, :1, :2, :3] * 255 + 1) * self.factor


@pytest.fixture(autouse=True)
def computed(monkeypatch, tmp_path):
    """The frames that the encoder has seen for a shard, and not only to be compared."""
    frames = []
    encode_frames = encoder_worker.encode_frames
    write_shard = encoder_worker.FeatureWriter.__call__

    def count(encoder, store, indices, *arguments):
        frames.extend(indices)
        return encode_frames(encoder, store, indices, *arguments)

    def count_and_write(*arguments):
        with monkeypatch.context() as patch:
            patch.setattr(encoder_worker, "encode_frames", count)
            write_shard(*arguments)

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(features, "MAX_SHARD_FRAMES", 4)
    monkeypatch.setattr(encoder_worker.FeatureWriter, "__call__", count_and_write)
    return frames


def label(url, annotated, video_count=2):
    videos = {}
    for number in range(video_count):
        indices = range(number * LENGTH, (number + 1) * LENGTH)
        video = {"img": np.stack([np.full((8, 16, 3), index, np.uint8) for index in indices])}
        if masks := {i % LENGTH: np.eye(8, 16, dtype=bool) for i in indices if i in annotated}:
            video["gt"] = masks
        videos[f"v{number}"] = video
    vp.write_store(url, videos, size="native", quiet=True)


def cache_features(url, *, labels=True, factor=1, cache=None, fallback=None):
    """Return the open store, after checking the features of each frame that the stage reads."""
    store = Store(url, cache)
    data = Data(labels=labels, mean=(0, 0, 0), std=(1, 1, 1))
    add_features(store, Encoder(factor), data, ComputeResources(), Reporter(quiet=True), fallback)
    check_features(store, np.flatnonzero(store.has("gt")) if labels else range(len(store)), factor)
    return store


def check_features(store, frames, factor=1):
    values = np.empty((len(frames), 1, 2, 3), np.float16)
    store.features.read_into(list(frames), values)
    assert values[:, 0, 0, 0].tolist() == [(frame + 1) * factor for frame in frames]


def read_files(url):
    output = OutputFolder(url)
    return {name: output.read(name) for name in output.list_files() if name.startswith("features_")}


def assert_fresh(url, annotated, video_count=2):
    label("fresh.zarr", annotated, video_count)
    cache_features("fresh.zarr")
    assert read_files(url) == read_files("fresh.zarr")
    listed = [feature_index.read_layouts(OutputFolder(each)) for each in (url, "fresh.zarr")]
    assert listed[0] == listed[1]


def test_one_more_mask_costs_one_more_frame(computed):
    label(DISK, {0, 2, 9})
    cache_features(DISK)
    (untouched,) = Path(DISK).glob("features_*/c/2/0/0/0")
    inode = untouched.stat().st_ino
    label(DISK, {0, 1, 2, 9})
    cache_features(DISK)
    assert computed == [0, 2, 9, 1]
    assert [file.stat().st_ino for file in Path(DISK).glob("features_*/c/2/0/0/0")] == [inode]
    assert_fresh(DISK, {0, 1, 2, 9})


@pytest.mark.slow
@pytest.mark.parametrize("url", [DISK, BUCKET])
def test_ten_rounds_leave_the_features_of_a_fresh_store(url, computed):
    order = [3, 10, 4, 0, 11, 7, 13, 1, 17, 8]
    for count in range(1, 11):
        label(url, order[:count], video_count=2 if count < 7 else 3)
        cache_features(url)
    label(url, order[1:], video_count=3)
    cache_features(url)
    assert computed == order
    assert_fresh(url, order[1:], video_count=3)


@pytest.mark.slow
def test_the_cache_folder_of_a_read_only_store_follows_the_rounds(computed, monkeypatch):
    monkeypatch.setattr(OutputFolder, "is_writable", lambda _: False)
    for annotated, video_count in (({1, 7}, 2), ({1, 2, 7}, 2), ({1, 2, 7, 12}, 3)):
        label(DISK, annotated, video_count)
        cache_features(DISK, fallback="derived")
    assert computed == [1, 7, 2, 12]
    assert len(list(Path("derived").glob("features_*"))) == 1 and not read_files(DISK)


@pytest.mark.slow
def test_two_stages_share_their_features(computed):
    label(DISK, {1, 7})
    annotated_stage = cache_features(DISK)
    cache_features(DISK, labels=False)
    annotated_stage.features.read_moved = None
    check_features(annotated_stage, [1, 7])
    label(DISK, {1, 2, 7})
    cache_features(DISK)
    assert len(list(Path(DISK).glob("features_*"))) == 1, "all frames serve both stages"
    label(DISK, {1, 2, 7, 13}, video_count=3)
    cache_features(DISK)
    cache_features(DISK, labels=False)
    assert sorted(computed) == list(range(3 * LENGTH))


@pytest.mark.slow
def test_an_array_of_all_frames_keeps_only_what_the_annotated_ones_lack():
    label(DISK, set(range(12)))
    first_name = cache_features(DISK).features.layout.name
    label(DISK, {*range(11), 12}, video_count=3)
    cache_features(DISK)
    kept = [name.partition("/")[2] for name in read_files(DISK) if name.startswith(first_name)]
    assert kept == ["c/2/0/0/0", "outgrown.json"]


@pytest.mark.slow
def test_the_arrays_that_an_earlier_version_has_piled_up_are_deleted(computed):
    for annotated in ({1}, {1, 5}, {1, 5, 6}):
        label("single.zarr", annotated)
        name = cache_features("single.zarr").features.layout.name
        label(DISK, annotated)
        shutil.copytree(f"single.zarr/{name}", f"{DISK}/{name}")
        node = Path(DISK, name, "zarr.json").read_bytes()
        feature_index.register_array(OutputFolder(DISK), name, node)
    computed.clear()
    cache_features(DISK)
    assert not computed
    assert_fresh(DISK, {1, 5, 6})


@pytest.mark.slow
@pytest.mark.parametrize("video_count", [2, 3])
def test_an_unfinished_array_is_adopted_too(computed, monkeypatch, video_count):
    label(DISK, {0, 9})
    cache_features(DISK)
    label(DISK, {0, 5, 9})
    with monkeypatch.context() as patch, pytest.raises(TypeError):
        patch.setattr(encoder_worker.FeatureWriter, "__call__", None)
        cache_features(DISK)
    assert not any(name.startswith("features_") for name in zarr.open_group(DISK, mode="r"))
    label(DISK, {0, 5, 6, 9}, video_count)
    cache_features(DISK)
    assert computed == [0, 9, 5, 6]
    assert_fresh(DISK, {0, 5, 6, 9}, video_count)


@pytest.mark.slow
def test_features_of_other_code_are_not_adopted(computed):
    label(DISK, {1, 9})
    cache_features(DISK, factor=2)
    label(DISK, {0, 1, 9})
    cache_features(DISK)
    assert_fresh(DISK, {0, 1, 9})


@pytest.mark.slow
@pytest.mark.parametrize("shard", [0, 2])
@pytest.mark.parametrize("byte", [0, -1])
def test_damaged_features_are_not_adopted(computed, shard, byte):
    label(DISK, {1, 5, 9})
    cache_features(DISK)
    (file,) = Path(DISK).glob(f"features_*/c/{shard}/0/0/0")
    content = bytearray(file.read_bytes())
    content[byte] ^= 1
    file.write_bytes(content)
    label(DISK, {1, 2, 5, 9})
    cache_features(DISK)
    assert sorted(computed[3:]) == sorted([2, 1 + 4 * shard])
    assert_fresh(DISK, {1, 2, 5, 9})


@pytest.mark.slow
@pytest.mark.parametrize("url", [DISK, BUCKET])
def test_a_training_goes_on_after_the_next_round_has_taken_its_features(url, computed):
    label(url, {1, 5, 9})
    earlier = cache_features(url).features
    store = Store(url)
    store.open_features(earlier.layout, earlier._sizes).read_moved = earlier.read_moved
    label(url, {0, 1, 9})
    cache_features(url)
    check_features(store, [1, 9])
    with pytest.raises(DataError, match="v0 has changed in gt"):
        check_features(store, [5])
    assert computed == [1, 5, 9, 0]


@pytest.mark.slow
def test_a_training_goes_on_after_that_round_was_reverted(computed):
    label(BUCKET, {1, 9})
    earlier = cache_features(BUCKET)
    label(BUCKET, {0, 1, 9})
    cache_features(BUCKET)
    label(BUCKET, {1, 9})
    check_features(earlier, [1, 9])
    assert computed == [1, 9, 0]


def test_a_cache_of_shards_has_no_features_of_earlier_code():
    label(BUCKET, {1, 9})
    cache_features(BUCKET)
    cache_features(BUCKET, cache="shards")
    cache_features(BUCKET, cache="shards", factor=2)


@pytest.mark.slow
def test_an_array_of_another_encoder_stays():
    label(DISK, {1})
    store = Store(DISK)
    other = add_features(store, Encoder(1), Data(), ComputeResources(), Reporter(quiet=True)).name
    label(DISK, {1, 2})
    cache_features(DISK, factor=3)
    root = json.loads(Path(DISK, "zarr.json").read_text())
    assert other in root["consolidated_metadata"]["metadata"] and Path(DISK, other, "c").is_dir()


class PixelEncoder(torch.nn.Module):
    """Gives the first pixels of a frame, times a factor that stands for its code."""

    def __init__(self, factor=1.0):
        super().__init__()
        self.factor = factor

    def forward(self, img):
        return img[:, :, :2, :3] * self.factor


def make_noise(*seeds):
    """Return videos of random frames, of which three have a mask."""
    masks = dict.fromkeys((0, 2, 3), np.eye(8, 16, dtype=bool))
    images = {
        f"v{s}": np.random.default_rng(s).integers(0, 256, (4, 8, 16, 3), "u1") for s in seeds
    }
    return {name: {"img": img, "gt": masks} for name, img in images.items()}


def write(videos, **options):
    vp.write_store(DISK, videos, size="native", cuts="none", quiet=True, **options)


def cache_pixels(factor=1.0, std=1.0, fallback=None):
    store = Store(DISK)
    data = Data(mean=(0, 0, 0), std=(std,) * 3)
    add_features(
        store, PixelEncoder(factor), data, ComputeResources(), Reporter(quiet=True), fallback
    )
    return store


def assert_pixels(store, videos, factor=1.0):
    for number, name in enumerate(store.videos):
        if name in videos:
            values = np.empty((3, 3, 2, 3), np.float16)
            store.features.read_into([4 * number + frame for frame in (0, 2, 3)], values)
            pixels = videos[name]["img"][[0, 2, 3], :2, :3].transpose(0, 3, 1, 2)
            np.testing.assert_allclose(values, pixels / 255 * factor, atol=0.005)


@pytest.mark.parametrize("has_new_video", [False, True])
def test_a_small_change_of_code_is_seen_after_a_black_frame(has_new_video):
    videos = make_noise(1, 2)
    videos["v1"]["img"][0] = 0
    write({"v1": videos["v1"]} if has_new_video else videos)
    cache_pixels()
    write(videos)
    assert_pixels(cache_pixels(factor=1.05), videos, 1.05)


def test_each_normalisation_keeps_its_features(computed):
    write(videos := make_noise(1))
    for std in (1.0, 0.5, 1.0):
        assert_pixels(cache_pixels(std=std), videos, 1 / std)
    assert len(computed) == 6


@pytest.mark.parametrize("fallback", [None, "derived"])
def test_a_later_frame_that_was_edited_gets_new_features(monkeypatch, fallback):
    write(videos := make_noise(1, 2))
    monkeypatch.setattr(OutputFolder, "is_writable", lambda _: fallback is None)
    cache_pixels(fallback=fallback)
    videos["v2"]["img"][2] //= 2
    write(videos)
    assert_pixels(cache_pixels(fallback=fallback), videos)


def test_features_follow_their_frames_through_two_updates():
    write(videos := make_noise(1, 2, 3))
    cache_pixels()
    videos["v2"]["img"] //= 2
    write(videos), write(videos := videos | make_noise(4))
    assert_pixels(cache_pixels(), videos)


def test_a_training_finds_its_features_after_an_earlier_video_is_removed():
    write(videos := make_noise(1, 2, 3))
    store = cache_pixels()
    vp.commands.pack(DISK, remove=["v1"], quiet=True)
    cache_pixels()
    assert_pixels(store, {"v2": videos["v2"]})


def test_an_open_store_checks_the_flow_of_each_video():
    videos = {
        name: v | {"flow": np.ones((4, 8, 16, 2), "f4")} for name, v in make_noise(1, 2).items()
    }
    write(videos, flow="vectors")
    store = Store(DISK)
    videos["v2"]["flow"] *= -1
    write(videos)
    store.read("v1", 0, "flow_picture")
    with pytest.raises(DataError, match="v2 has changed"):
        store.read("v2", 0, "flow_picture")
