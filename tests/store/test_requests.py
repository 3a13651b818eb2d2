"""Requests to a remote store: consecutive frames share one, and several run at a time."""

import fsspec
import numpy as np
import pytest

from helpers.stores import pack_train, use_small_shards
from helpers.videos import read_store, render_shot, write_file, write_masks
from vsodpipe.io import remote
from vsodpipe.store import read_ahead, reader
from vsodpipe.store.read_ahead import ReadAhead
from vsodpipe.store.reader import Store

URL = "memory://bucket/clips.zarr"
SIZE = (24, 32)


@pytest.fixture
def rounds(monkeypatch):
    """The number of requests for pixels in each round of parallel requests."""
    counts = []
    read_ranges = remote.read_ranges

    def count_requests(ranges):
        if count := sum("/img/" in url or "/gt/" in url for url, _, _ in ranges):
            counts.append(count)
        return read_ranges(ranges)

    monkeypatch.setattr(remote, "read_ranges", count_requests)
    return counts


@pytest.mark.parametrize("compression", ["raw", "video"])
def test_reading_ahead_gives_the_same_frames(source, monkeypatch, rounds, compression):
    use_small_shards(monkeypatch, 8)
    monkeypatch.setattr(read_ahead, "BLOCK_FRAMES", 4)
    monkeypatch.setattr(reader, "MAX_RUN_FRAMES", 2)
    pack_train(source, URL, compression=compression)
    store = Store(URL)
    expected = {key: np.empty((9, *store.frame_shape(key)[0]), np.uint8) for key in ("img", "gt")}
    store.read_arrays(range(9), expected)
    rounds.clear()
    ahead = ReadAhead(store, range(9), list(expected))
    for index in (6, *range(9), 3):  # the first and the last are out of turn
        for key, frames in expected.items():
            assert np.array_equal(ahead.read(index, key), frames[index])
    assert rounds == [4, 1, 1, 4, 2, 1, 1]


@pytest.mark.slow
def test_stats_and_an_update_read_many_short_videos_with_few_requests(vsodpipe, rounds):
    def add_video(number):
        write_file(f"raw/{number}.mp4", render_shot(number, 8, SIZE))
        write_masks(f"masks/{number}", range(8), SIZE)

    for number in range(10):
        add_video(number)
    pack = ("pack", "raw", "--masks", "masks", "--out")
    assert vsodpipe(*pack, URL)[0] == 0
    rounds.clear()
    assert vsodpipe("stats", URL, "--csv", "remote.csv")[0] == 0
    assert rounds == [2, 4], "the indices of two shards, and two runs of each"
    fsspec.filesystem("memory").get(URL, "clips.zarr", recursive=True)
    assert vsodpipe("stats", "clips.zarr", "--csv", "local.csv", "--force")[0] == 0
    with open("remote.csv") as far, open("local.csv") as near:
        assert far.read() == near.read()
    add_video(10)
    rounds.clear()
    assert vsodpipe(*pack, URL)[0] == 0
    assert rounds == [2, 3], "all videos have the same masks, which are read once"
    assert vsodpipe(*pack, "anew.zarr")[0] == 0
    assert read_store(URL) == read_store("anew.zarr")


@pytest.mark.slow
def test_selecting_and_splitting_after_stats_read_no_frame(vsodpipe, rounds):
    for number in range(3):
        write_file(f"raw/{number}.mp4", render_shot(number, 4, SIZE))
    assert vsodpipe("pack", "raw", "--out", URL)[0] == 0
    assert vsodpipe("stats", URL)[0] == 0
    rounds.clear()
    where = ("--where", "brightness > 0 and frame != 2")
    for words in (
        (URL, *where, "--hold-out", "0.3", "--name", "split"),
        (URL, "--where", "frame > 0", "--name", "later"),
        ("manifests/later.json", "--hold-out", "0.3", "--name", "later_split"),
    ):
        code, _, err = vsodpipe("manifest", *words)
        assert code == 0 and not rounds, err
