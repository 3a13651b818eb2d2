"""A part of a store, and the flow images that a store renders, on videos in which all differs."""

import numpy as np
import pytest

import vsodpipe as vp
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.resolve import stores
from vsodpipe.store import view
from vsodpipe.store.reader import Store


def make_video(count, size):
    rng = np.random.default_rng(count)
    speeds = np.arange(1, count + 1).reshape(-1, 1, 1, 1)
    return {
        "img": rng.integers(0, 256, (count, *size, 3), np.uint8),
        "gt": {t: rng.random(size) < 0.3 for t in range(0, count, 2)},
        "flow": np.float32(speeds * rng.integers(-9, 9, (count, *size, 2)) / 64),
    }


VIDEOS = {"a": make_video(3, (16, 24)), "b": make_video(5, (24, 32)), "c": make_video(4, (16, 24))}


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    path = str(tmp_path_factory.mktemp("view") / "lab_train.zarr")
    vp.write_store(path, VIDEOS, size="native", compression="lossless", flow="vectors", quiet=True)
    return path


@pytest.fixture
def store(url):
    return Store(url)


@pytest.fixture
def split(store):
    return stores.describe_store(store).manifest.datasets[0]


def change(model, **fields):
    return model.model_copy(update=fields)


def test_a_view_has_the_selected_frames_in_their_order(store, split):
    _, b, c = split.videos
    videos = (c, change(b, frames=b.frames.select([1, 2, 4]), cuts=(2,)))
    part = view.select_frames(store, change(split, videos=videos))
    assert part.videos == ["c", "b"] and part.offsets.tolist() == [0, 4, 7]
    assert [part.size(0), part.size(1)] == [(16, 24), (24, 32)]
    assert [part.cuts(0), part.cuts(1)] == [[], [2]]
    assert part.numbers(1) == [1, 2, 4] and part.annotated(1) == [False, True, True]
    np.testing.assert_array_equal(part.read_clip(0, range(4), "img"), VIDEOS["c"]["img"])
    np.testing.assert_array_equal(part.read_clip(1, [2, 0], "img"), VIDEOS["b"]["img"][[4, 1]])
    assert (
        part.checksums("img").tolist() == store.checksums("img")[[8, 9, 10, 11, 4, 5, 7]].tolist()
    )
    chunks = {("gt", 6): store.chunk(7, "gt"), ("gt", 2): store.chunk(10, "gt")}
    assert part.read_chunks({"gt": [6, 1, 4, 2]}) == chunks


def test_only_the_unchanged_whole_is_the_store_itself(store, split):
    a, b, c = split.videos
    assert view.select_frames(store, split) is store
    for fields in (
        {"videos": (a, b)},
        {"videos": (b, a, c)},
        {"videos": (a, change(b, cuts=(3,)), c)},
        {"dataset": "other_train"},
        {"weight": 2},
    ):
        assert view.select_frames(store, change(split, **fields)).whole is store


@pytest.mark.parametrize(
    ("length", "cuts", "is_lacking"),
    [(5, (2, 3), False), (5, (3,), False), (5, (1, 3), True), (4, (1,), False)],
)
def test_cuts_are_compared_in_whole_videos(store, split, length, cuts, is_lacking):
    store.cuts = lambda video: [2, 3] if video == 1 else []
    video = change(split.videos[1], frames=split.videos[1].frames[:length], cuts=cuts)
    assert view.lacks_cuts(store, change(split, videos=(video,))) == is_lacking


def test_a_listed_file_is_found(store, split):
    assert view.locate_listed(store, split.videos[1].frames[4].gt) == (1, 4, "gt")


def test_frames_without_a_mask_are_read_as_zeros(store):
    masks = np.full((3, 24, 32), 9, np.uint8)
    store.read_into([7, 4, 5], "gt", masks)
    truth = VIDEOS["b"]["gt"]
    np.testing.assert_array_equal(masks > 0, [truth[4], np.zeros((24, 32)), truth[2]])


@pytest.mark.parametrize("rule", ["frame", "video", "radius:0.3"])
def test_flow_images_follow_the_colour_rule(store, rule):
    store.metadata["flow"]["colour"] = rule
    for number, video in enumerate(VIDEOS.values()):
        longest = float(np.linalg.norm(video["flow"], axis=3).max())
        radius = {"frame": None, "video": longest, "radius:0.3": 0.3}[rule]
        expected = [flow_to_picture(flow, radius) for flow in video["flow"][[2, 0]]]
        np.testing.assert_array_equal(store.read_clip(number, [2, 0], "flow_picture"), expected)
