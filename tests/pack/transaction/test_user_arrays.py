"""Arrays that a user adds to a store with zarr outlast its updates."""

import numpy as np
import pytest
import zarr

import vsodpipe as vp
from vsodpipe.errors import DataError

pytestmark = pytest.mark.filterwarnings("ignore:Consolidated metadata", "ignore:Object at")
FRAMES = np.arange(3 * 8 * 12 * 3, dtype=np.uint8).reshape(3, 8, 12, 3)


def write(**videos):
    vp.write_store("s.zarr", videos, size="native", manifest=False, quiet=True)


def add_array(path):
    zarr.open_group("s.zarr", mode="a").create_array(path, shape=(3,), dtype="i4")[:] = [5, 3, 4]
    zarr.consolidate_metadata("s.zarr")


@pytest.mark.parametrize("path", ["ratings", "has_person", "depth", "notes/day/ratings"])
def test_zarr_still_finds_an_added_array(vsodpipe, path):
    write(a={"img": FRAMES})
    add_array(path)
    write(a={"img": FRAMES, "gt": FRAMES[..., 0] > 99})
    store = zarr.open_group("s.zarr", mode="r", use_consolidated=True)
    assert store[path][:].tolist() == [5, 3, 4] and "gt" in store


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
    add_array(name)
    with pytest.raises(DataError, match=f"has an array {name} that vsodpipe has not written"):
        write(a={"img": FRAMES, "gt": FRAMES[..., 0] > 99, "time": [0, 1, 2]})
    assert zarr.open_group("s.zarr", mode="r")[name][:].tolist() == [5, 3, 4]
