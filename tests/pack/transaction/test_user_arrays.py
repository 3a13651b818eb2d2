"""Arrays that a user adds to a store with zarr outlast its updates."""

from pathlib import Path

import numpy as np
import pytest
import zarr
from zarr.codecs import Crc32cCodec

import vsodpipe as vp
from helpers.stores import add_feature_array
from helpers.videos import render_shot, write_file
from vsodpipe import record_files
from vsodpipe.errors import DataError
from vsodpipe.pack.features import feature_index

pytestmark = pytest.mark.filterwarnings("ignore:Consolidated metadata", "ignore:Object at")
FRAMES = np.arange(3 * 8 * 12 * 3, dtype=np.uint8).reshape(3, 8, 12, 3)


def write(**videos):
    vp.write_store("s.zarr", videos, size="native", manifest=False, quiet=True)


def add_array(path, **options):
    group = zarr.open_group("s.zarr", mode="a")
    group.create_array(path, shape=(3,), dtype="i4", **options)[:] = [5, 3, 4]
    zarr.consolidate_metadata("s.zarr")


@pytest.mark.parametrize(
    "path",
    [
        *("ratings", "has_person", "depth", "notes/day/ratings"),
        *("features_clip", "features_20240101", "sources"),
    ],
)
def test_zarr_still_finds_an_added_array(vsodpipe, path):
    write(a={"img": FRAMES})
    add_array(path)
    write(a={"img": FRAMES, "gt": FRAMES[..., 0] > 99}, b={"img": FRAMES})
    store = zarr.open_group("s.zarr", mode="r", use_consolidated=True)
    assert store[path][:].tolist() == [5, 3, 4] and "gt" in store


@pytest.mark.slow
def test_an_added_array_hides_no_cached_features(vsodpipe):
    write(a={"img": FRAMES})
    add_array("features_clip")
    assert not feature_index.has_features("s.zarr")
    name = add_feature_array("s.zarr")
    assert name in vsodpipe("store", "s.zarr")[2]
    write(b={"img": FRAMES})
    store = zarr.open_group("s.zarr", mode="r")
    assert name not in store and store["features_clip"][:].tolist() == [5, 3, 4]


@pytest.mark.parametrize("path", ["has_gt", "features_20240101", "size_report"])
def test_an_array_of_zarr_format_2_stays(vsodpipe, path):
    write(a={"img": FRAMES})
    zarr.create_array(f"s.zarr/{path}", shape=(3,), dtype="i4", zarr_format=2)[:] = [5, 3, 4]
    write(a={"img": FRAMES[:2]})
    assert zarr.open_array(f"s.zarr/{path}", mode="r")[:].tolist() == [5, 3, 4]


@pytest.mark.slow
def test_an_added_array_outlasts_the_loss_of_all_metadata(vsodpipe):
    write(a={"img": FRAMES})
    add_array("depth")
    Path("s.zarr/zarr.json").write_text("{")
    Path("s.zarr", record_files.SPARE_METADATA).unlink()
    vp.write_store("s.zarr", {"a": {"img": FRAMES}}, force=True)
    assert zarr.open_array("s.zarr/depth", mode="r")[:].tolist() == [5, 3, 4]


def test_an_added_array_outlasts_the_group_of_its_size(vsodpipe):
    write(a={"img": FRAMES}, b={"img": FRAMES[:, :4]})
    add_array("size_4x12/ratings")
    assert vsodpipe("pack", "s.zarr", "--remove", "b")[0] == 0
    for is_consolidated in (True, False):
        store = zarr.open_group("s.zarr", mode="r", use_consolidated=is_consolidated)
        assert list(store["size_4x12"]) == ["ratings"]
        assert store["size_4x12/ratings"][:].tolist() == [5, 3, 4]


@pytest.mark.parametrize("name", ["gt", "has_gt", "time"])
def test_an_added_array_is_not_overwritten(vsodpipe, name):
    write(a={"img": FRAMES})
    add_array(name, compressors=Crc32cCodec())  # the codec that tables have too
    with pytest.raises(DataError, match=f"has an array {name} that vsodpipe has not written"):
        write(a={"img": FRAMES, "gt": FRAMES[..., 0] > 99, "time": [0, 1, 2]})
    assert zarr.open_group("s.zarr", mode="r")[name][:].tolist() == [5, 3, 4]


@pytest.mark.slow
@pytest.mark.parametrize("name", ["cut", "sources"])
def test_a_store_of_video_files_overwrites_no_added_array(vsodpipe, data_root, name):
    assert vsodpipe("pack", "TINY_train", "--size", "16", "--out", "s.zarr")[0] == 0
    add_array(name)
    write_file("a.mp4", render_shot(0, 3))
    code, _, err = vsodpipe("pack", "a.mp4", "--out", "s.zarr", "--force")
    assert code == 2 and f"has an array {name} that" in " ".join(err.split())


@pytest.mark.parametrize("change", [{"a": {"img": FRAMES[::-1]}}, {"a": {"img": FRAMES[:2]}}])
def test_rows_along_the_frames_never_get_other_frames(vsodpipe, change):
    write(a={"img": FRAMES})
    add_array("score", dimension_names=["frame"])
    add_array("ratings", dimension_names=["rater"])
    write(b={"img": FRAMES + 1})  # the rows keep their frames
    fingerprint = vp.Store("s.zarr").fingerprint
    with pytest.raises(DataError, match="Move s.zarr/score out of the store"):
        write(**change)
    assert vp.Store("s.zarr").fingerprint == fingerprint
    Path("s.zarr/score").rename("score")
    write(**change)
    store = zarr.open_group("s.zarr", mode="r", use_consolidated=True)
    assert "score" not in store and store["ratings"][:].tolist() == [5, 3, 4]
