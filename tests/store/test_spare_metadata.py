"""The spare copy brings back the metadata that xarray has replaced."""

import json
from contextlib import nullcontext
from pathlib import Path

import numpy as np
import pytest
import xarray
import zarr

import vsodpipe as vp
from helpers.growing import add_videos, check_video, make_video
from helpers.moving_discs import render_discs, save_image
from helpers.videos import write_file
from vsodpipe.errors import DataError
from vsodpipe.io.output import OutputFolder
from vsodpipe.store import spare_metadata

pytestmark = pytest.mark.filterwarnings(
    "ignore:Consolidated metadata", "ignore:Object at", "ignore:saving variable"
)
DISK = "lab.zarr"
BUCKET = "memory://bucket/lab.zarr"
PLACES = [DISK, pytest.param(BUCKET, marks=pytest.mark.slow)]


@pytest.fixture(autouse=True)
def work_in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def append_scores(url, attributes):
    scores = xarray.Dataset({"score": ("frame", np.arange(3.0))}, attrs=attributes)
    scores.to_zarr(url, mode="a")


def assert_restored(url):
    root = zarr.open_group(url, mode="r", use_consolidated=True)
    assert root["score"][:].tolist() == [0, 1, 2] and root.attrs["rater"] == "ann"
    check_video(vp.Store(url), "v1")


@pytest.mark.parametrize("url", PLACES)
def test_the_error_names_the_command_that_restores_the_store(vsodpipe, url):
    add_videos(url, 1)
    metadata = vp.Store(url).metadata
    append_scores(url, {"rater": "ann"})
    for open_store in (vp.Store, vp.VideoDataset):
        with pytest.raises(DataError, match=f"Run: vsodpipe store {url} --check$"):
            open_store(url)
    code, _, err = vsodpipe("store", url, "--check")
    assert code == 0 and "restored zarr.json" in err
    assert vp.Store(url).metadata == metadata | {"rater": "ann"}
    assert_restored(url)


@pytest.mark.slow
@pytest.mark.parametrize("url", PLACES)
def test_an_update_restores_the_store_first(vsodpipe, url):
    add_videos(url, 1)
    append_scores(url, {"rater": "ann"})
    add_videos(url, 2)
    assert vp.Store(url).videos == ["v1", "v2"]
    assert_restored(url)


@pytest.mark.slow
@pytest.mark.parametrize("url", PLACES)
def test_metadata_from_before_an_update_is_replaced(vsodpipe, url):
    vp.write_store(url, {"v1": make_video(6) | {"attributes": {"label": 3}}}, size="native")
    outdated = dict(zarr.open_group(url, mode="r").attrs)
    vp.write_store(url, {"v1": make_video(1) | {"attributes": {}}}, force=True)
    metadata = vp.Store(url).metadata
    append_scores(url, outdated | {"rater": "ann"})
    assert vsodpipe("store", url, "--check")[0] == 0
    assert vp.Store(url).metadata == metadata | {"rater": "ann"}
    assert_restored(url)


@pytest.mark.slow
def test_the_root_of_an_earlier_version_is_not_replaced(vsodpipe):
    add_videos(DISK, 1)
    output = OutputFolder(DISK)
    root = json.loads(output.read("zarr.json"))
    root["attributes"] |= {"videos": ["v9"], "fingerprint": "9", "created_with": "vsodpipe 0.1.0"}
    output.write("zarr.json", json.dumps(root).encode())
    assert spare_metadata.find_repairs(DISK) == {}


@pytest.mark.parametrize("url", PLACES)
def test_metadata_of_other_videos_of_the_same_shapes_is_refused(vsodpipe, url):
    add_videos(url, 1, 6)
    outdated = dict(zarr.open_group(url, mode="r").attrs)
    vsodpipe("pack", url, "--remove", "v1"), add_videos(url, 11)
    append_scores(url, outdated)
    with pytest.raises(DataError, match="--check$"):
        vp.Store(url)
    assert vsodpipe("store", url, "--check")[0] == 0 and vp.Store(url).videos == ["v6", "v11"]


def test_an_open_store_goes_on_until_an_array_changes():
    add_videos(DISK, 1)
    store = vp.Store(DISK)
    check_video(store, "v1")
    append_scores(DISK, {})
    check_video(store, "v1"), check_video(store, "v1")
    Path(DISK, "score").rename("score")
    vp.write_store(DISK, {"v1": make_video(2)}, force=True)
    append_scores(DISK, {})
    with pytest.raises(DataError):
        check_video(store, "v1")


def test_an_intact_store_opens_without_its_spare_copy(monkeypatch):
    vp.write_store(DISK, {"v1": make_video(1) | {"attributes": {"label": 3}}}, size="native")
    monkeypatch.setattr(spare_metadata, "find_repairs", None)
    check_video(vp.Store(DISK), "v1")


def test_an_attribute_of_an_array_does_not_block_the_restore(vsodpipe):
    add_videos(DISK, 1)
    zarr.open_array(f"{DISK}/img", mode="r+").attrs["camera"] = "left"
    append_scores(DISK, {"rater": "ann"})
    assert vsodpipe("store", DISK, "--check")[0] == 0
    assert_restored(DISK)
    assert zarr.open_array(f"{DISK}/img").attrs["camera"] == "left"


@pytest.mark.parametrize(
    "compression",
    [
        "jpeg",
        "raw",
        "lossless",
        *(pytest.param(c, marks=pytest.mark.slow) for c in ("small", "video")),
    ],
)
def test_appending_a_whole_dataset_changes_no_pixel(vsodpipe, compression):
    frames = np.random.default_rng(0).integers(0, 255, (3, 32, 48, 3), np.uint8)
    frames[1] = 0  # a black frame with an empty mask
    masks = frames[..., 0] > 100
    vp.write_store(
        DISK,
        {"a": {"img": frames, "gt": masks}},
        engine="dis",
        size="native",
        compression=compression,
    )
    dataset = xarray.open_dataset(DISK, engine="zarr").load()
    dataset["score"] = "frame", np.arange(3.0)
    refusal = pytest.raises(ValueError, match="append only your new variables")
    with nullcontext() if compression in ("raw", "lossless") else refusal:
        dataset.to_zarr(DISK, mode="a")
    dataset[["score"]].to_zarr(DISK, mode="a")
    append_scores(DISK, {})
    code, _, err = vsodpipe("store", DISK, "--check")
    assert code == 0, err
    assert xarray.open_dataset(DISK, engine="zarr").equals(dataset)


def append_to_sparse_masks(url, *, is_first_empty):
    """Pack a video with two masks, of which the second is empty, and write all arrays back."""
    write_file(Path("ant.mp4"), [frame for frame, _ in render_discs(0, 4, (32, 48))])
    mask = render_discs(0, 4, (32, 48))[0][1] * (not is_first_empty)
    save_image(Path("masks/ant/00000.png"), mask)
    save_image(Path("masks/ant/00002.png"), mask * 0)
    vp.commands.pack("ant.mp4", masks="masks", size="native", compression="lossless", out=url)
    Path("ant.mp4").unlink()
    shard = OutputFolder(url).read("gt/c/0/0/0")
    xarray.open_dataset(url, engine="zarr").load().to_zarr(url, mode="a")
    assert OutputFolder(url).read("gt/c/0/0/0") != shard
    return shard


@pytest.mark.parametrize(
    ("url", "is_first_empty", "command"),
    [
        (DISK, False, ("store", DISK, "--check")),
        pytest.param(DISK, True, ("store", DISK, "--check"), marks=pytest.mark.slow),
        pytest.param(BUCKET, False, ("store", BUCKET, "--check"), marks=pytest.mark.slow),
        pytest.param(DISK, False, ("pack", "bee.mp4", "--out", DISK), marks=pytest.mark.slow),
    ],
)
def test_the_empty_masks_that_zarr_drops_are_restored(vsodpipe, url, is_first_empty, command):
    shard = append_to_sparse_masks(url, is_first_empty=is_first_empty)
    write_file(Path("bee.mp4"), [frame for frame, _ in render_discs(1, 4, (32, 48))])
    code, _, err = vsodpipe(*command)
    assert code == 0 and "restored the empty frames of gt/c/0/0/0" in err, err
    store = vp.Store(url)
    assert store.read("ant", 0, "gt").any() != is_first_empty
    assert not store.read("ant", 2, "gt").any()
    assert command[0] == "pack" or OutputFolder(url).read("gt/c/0/0/0") == shard


@pytest.mark.slow
def test_a_lost_mask_is_not_restored_as_an_empty_one(vsodpipe):
    append_to_sparse_masks(DISK, is_first_empty=False)
    Path(DISK, "gt/c/0/0/0").unlink()
    code, _, err = vsodpipe("store", DISK, "--check")
    assert code == 2 and "corrupt: missing" in err
