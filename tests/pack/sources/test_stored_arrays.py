"""What a store keeps of its maps, masks and flow through updates and copies."""

import shutil
from pathlib import Path

import cv2
import numpy as np
import pytest

import vsodpipe as vp
from helpers.moving_discs import save_image
from vsodpipe.errors import DataError
from vsodpipe.flows.foreign import vector_check
from vsodpipe.store.reader import Store

URL = "memory://bucket/s.zarr"
SIZE = (12, 18)


@pytest.fixture(autouse=True)
def work_in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("VSODPIPE_DATA", raising=False)


def write_levels(folder, levels):
    """Write an image of one grey level for each frame number."""
    for number, level in levels.items():
        save_image(Path(folder, f"{number}.png"), np.full(SIZE, level, np.uint8))


def read_levels(array, url=URL):
    """Return the first value of each stored frame; None if it lacks the array."""
    store = Store(url)
    return {
        name: [
            store.read(video, n, array).item(0)
            if store.has(array)[store.offsets[video] + n]
            else None
            for n in range(len(store.frames(video)))
        ]
        for video, name in enumerate(store.videos)
    }


def pack(source="lab", out=URL, size="native", **options):
    return vp.commands.pack(source, out=out, size=size, **options)


def test_maps_outlive_their_folder_but_not_their_frames():
    write_levels("datasets/lab/ant/RGB", {0: 1, 1: 2})
    write_levels("datasets/lab/bee/RGB", {9: 3, 10: 4, 11: 5})
    write_levels("datasets/lab/cow/RGB", {0: 6, 2: 7})
    write_levels("old/ant", {0: 10})
    write_levels("old/bee", {10: 20, 11: 30})
    write_levels("old/cow", {1: 40, 2: 50})
    pack(map=["a:scalar=old"])
    write_levels("new/ant", {1: 60})
    pack(map=["a=new"])
    expected = {"ant": [None, 60], "bee": [None, 20, 30], "cow": [None, 50]}
    assert read_levels("a.scalar") == expected
    shutil.rmtree("old")
    assert pack()["kept"]
    write_levels("new/ant", {1: 70})
    write_levels("datasets/lab/cow/RGB", {0: 8})
    pack()
    assert read_levels("a.scalar") == expected | {"ant": [None, 70], "cow": [None, None]}


@pytest.mark.parametrize("kept_bytes", [0, -25], ids=["header", "pixels"])
def test_a_video_that_goes_bad_keeps_its_frames_and_its_place(kept_bytes):
    for level, name in enumerate(["ant", "bee", "cow"]):
        write_levels(f"datasets/lab/{name}/RGB", {0: level, 1: 9})
    pack()
    damaged = Path("datasets/lab/bee/RGB/1.png")
    damaged.write_bytes(damaged.read_bytes()[:kept_bytes])
    write_levels("datasets/lab/cow/RGB", {1: 7})
    assert len(pack(skip_bad=True)["skipped"]) == 1
    assert list(read_levels("img").items()) == [("ant", [0, 9]), ("bee", [1, 9]), ("cow", [2, 7])]


def test_another_reading_of_the_same_masks_replaces_masks_and_ids():
    write_levels("datasets/lab/ant/RGB", {0: 1, 1: 2})
    write_levels("datasets/lab/ant/GT", {0: 3, 1: 5})
    for value, masks in (3, [1, 0]), (5, [0, 1]):
        pack(class_=[value])
        assert read_levels("gt")["ant"] == masks
        assert read_levels("object_ids")["ant"] == [value * mask for mask in masks]


def write_flow(folder, speeds):
    Path(folder).mkdir(parents=True, exist_ok=True)
    for number, speed in speeds.items():
        cv2.writeOpticalFlow(f"{folder}/{number}.flo", np.full((*SIZE, 2), (speed, 1), np.float32))


def test_given_flow_is_completed_at_its_own_end_and_checked_with_its_own_frames(monkeypatch):
    write_levels("datasets/lab/ant/RGB", {0: 9})
    write_levels("datasets/lab/bee/RGB", {0: 10, 1: 11, 2: 12})
    for folder, speeds in ("forward", {0: 2, 1: 4}), ("backward", {1: -6, 2: -8}):
        write_flow(f"{folder}/ant", {0: 0})
        write_flow(f"{folder}/bee", speeds)
    maps = ["flow=forward", "flow_backward=backward"]
    checked = {}

    def note_pairs(name, pairs, reporter, key):
        checked[key] = list(pairs)

    monkeypatch.setattr(vector_check, "FramePair", lambda *arrays: arrays)
    monkeypatch.setattr(vector_check, "check_vectors", note_pairs)
    pack(map=maps, flow="both", size=(12, 9))
    for key, stored, pairs in [
        ("flow", [1, 2, 2], {(10, 11, 2), (11, 12, 4)}),
        ("flow_backward", [-3, -3, -4], {(11, 10, -6), (12, 11, -8)}),
    ]:
        assert read_levels(key)["bee"] == [64 * speed for speed in stored]
        assert {tuple(array.item(0) for array in pair) for pair in checked[key]} == pairs
    Path("datasets/lab/bee/RGB/1.png").unlink()
    write_flow("forward/bee", {2: 5})
    with pytest.raises(DataError, match="frames that are left out"):
        pack(map=maps[:1], out="gap.zarr")


def test_without_a_tail_only_the_last_frame_lacks_vectors(monkeypatch):
    monkeypatch.setattr("vsodpipe.store.schema.shard_frames", lambda *_: 2)
    write_levels("datasets/lab/ant/RGB", dict(enumerate(range(4))))
    vp.commands.flow("lab", engine="dis", tail="none", format=["flo"])
    pack(flow="vectors")
    assert Store(URL).has("flow").tolist() == [True, True, True, False]


def test_a_copy_adds_to_the_error_of_its_flow_only_if_it_encodes_it_again():
    flow = np.random.default_rng(0).uniform(-3, 3, (2, *SIZE, 2))
    video = {"img": np.zeros((2, *SIZE, 3), np.uint8), "flow": flow}
    vp.write_store(URL, {"ant": video}, size="native", compression="video", flow_error=0.25)
    for size, error, total in (SIZE, 0.25, 0.25), (SIZE, 0.125, 0.375), ((12, 36), 0.25, 0.75):
        out = f"memory://bucket/{total}.zarr"
        pack(URL, out, size, compression="video", flow_error=error)
        copy = Store(out)
        assert (copy.flow_error, copy.size(0)) == (total, SIZE)
        assert (copy.chunk(1, "flow") == Store(URL).chunk(1, "flow")) == (total == 0.25)
        expected = cv2.resize(flow[1], size[::-1]) * (size[1] / SIZE[1], 1)
        assert np.abs(np.dstack(copy.read(0, 1, "flow")) / 64 - expected).max() <= total


def test_a_copy_with_given_flow_drops_all_that_came_with_the_old_flow():
    zeros = np.zeros((2, *SIZE, 3), np.uint8)
    video = {"img": zeros, "gt": zeros[..., 0], "flow": zeros[..., :2], "occlusion": zeros[..., 0]}
    vp.write_store("memory://bucket/old.zarr", {"ant": video}, size="native")
    write_flow("new/ant", {0: 2, 1: -3})
    pack("memory://bucket/old.zarr", map=["flow=new"], flow="vectors")
    assert Store(URL).arrays == ("img", "gt", "flow") and read_levels("flow")["ant"] == [128, -192]


def test_stored_binary_masks_get_the_id_1_when_a_video_with_ids_arrives():
    frames = np.zeros((4, *SIZE, 3), np.uint8)
    ones = np.ones(SIZE, int)
    vp.write_store(URL, {"ant": {"img": frames, "gt": {1: ones, 2: 0 * ones}}}, size="native")
    vp.write_store(URL, {"bee": {"img": frames[:2], "object_ids": [300 * ones, ones]}})
    assert read_levels("object_ids") == {"ant": [None, 1, 0, None], "bee": [300, 1]}
    assert read_levels("gt") == {"ant": [None, 1, 0, None], "bee": [1, 1]}
