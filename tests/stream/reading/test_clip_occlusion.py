"""`occlusion` covers the same steps as the composed vectors beside it."""

import numpy as np
import pytest

import vsodpipe as vp


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    """Six frames of 32 columns move 2 px to the right. In frame 1, column 12 gets hidden."""
    flow = np.zeros((6, 16, 32, 2), np.float32) + np.float32([2, 0])
    occlusion = np.zeros((6, 16, 32), bool)
    occlusion[:, :, 30:] = occlusion[1, :, 12] = True
    video = {"img": np.zeros((6, 16, 32, 3), np.uint8), "flow": flow, "flow_backward": -flow}
    url = tmp_path_factory.mktemp("occlusion") / "pan.zarr"
    vp.write_store(url, {"a": {**video, "occlusion": occlusion}}, size="native", manifest=False)
    return url


def list_columns(clip):
    return [np.flatnonzero(mask[0, 8] == 1).tolist() for mask in clip["occlusion"]]


@pytest.mark.parametrize(
    ("flow", "keys"), [("vectors", None), ("both", None), ("vectors", ["img", "occlusion"])]
)
def test_a_step_marks_what_is_hidden_or_leaves_on_the_way(store, flow, keys):
    clip = vp.VideoDataset(store, frames_per_clip=2, frame_step=3, flow=flow, keys=keys)[0]
    assert list_columns(clip) == [[10, *range(26, 32)], [*range(26, 32)]]


def test_stored_flow_keeps_its_stored_occlusion(store):
    options = {"frames_per_clip": 2, "frame_step": 3, "flow": "vectors", "compose_flow": False}
    assert list_columns(vp.VideoDataset(store, **options)[0]) == [[30, 31], [30, 31]]


def test_chosen_frames_may_repeat_and_go_back(store):
    dataset = vp.VideoDataset(store, flow="vectors", compose_flow=True)
    clip = dataset.read(dataset.videos[0], [0, 3, 3, 1])
    assert list_columns(clip) == [[10, *range(26, 32)], [], [0, 1, 2, 3], [12, 30, 31]]
