"""Requests to a remote store: consecutive frames share one, and several run at a time."""

import fsspec
import numpy as np
import pytest

from helpers.stores import pack_train, use_small_shards
from helpers.videos import read_store, render_shot, write_file, write_masks
from vsodpipe import write_store
from vsodpipe.errors import DataError
from vsodpipe.io import remote
from vsodpipe.runtime.cores import use_cores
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


def write_long_video(url=URL, **options):
    images = np.random.default_rng(0).integers(0, 255, (80, 16, 16, 3), np.uint8)
    video = {"img": images, "gt": images[..., 0] > 99}
    write_store(url, {"v": video}, size="native", manifest=False, quiet=True, force=True, **options)
    return Store(url)


@pytest.mark.parametrize("compression", ["raw", pytest.param("video", marks=pytest.mark.slow)])
def test_frames_that_are_read_in_order_share_their_requests(vsodpipe, rounds, compression):
    store = write_long_video(compression=compression)
    expected = store.read_clip(0, slice(None), "img")
    rounds.clear()
    assert np.array_equal([store.read(0, frame, "img") for frame in range(80)], expected)
    assert len(rounds) <= 4


def test_random_access_fetches_nothing_ahead(vsodpipe, monkeypatch):
    store = write_long_video()
    store.read(0, 79, "img")
    lengths = []
    read_ranges = remote.read_ranges

    def measure(ranges):
        lengths.extend(end - start for _, start, end in ranges)
        return read_ranges(ranges)

    monkeypatch.setattr(remote, "read_ranges", measure)
    for frame in (0, 2, 40, 39, 4):
        store.read(0, frame, "img")
    assert lengths == [16 * 16 * 3] * 5


def test_a_damaged_frame_does_not_spoil_those_that_are_fetched_with_it(vsodpipe):
    store = write_long_video()
    expected = store.read_clip(0, slice(5), "img")
    files = fsspec.filesystem("memory")
    shard = f"{URL}/img/c/0/0/0/0"
    files.pipe_file(shard, files.cat_file(shard)[: expected.nbytes + 9])
    assert np.array_equal([store.read(0, frame, "img") for frame in range(5)], expected)
    with pytest.raises(DataError, match="truncated"):
        store.read(0, 5, "img")


@pytest.mark.slow
@pytest.mark.parametrize(
    "words",
    [
        ("store", URL, "--check"),
        ("unpack", URL, "--out", "files"),
        ("pack", URL, "--out", "c.zarr"),
    ],
    ids=lambda words: words[0],
)
def test_commands_that_read_a_whole_store_fetch_runs_of_frames(vsodpipe, rounds, words):
    write_long_video()
    rounds.clear()
    with use_cores(1):  # threads may ask for frames out of turn
        code, _, err = vsodpipe(*words)
    assert code == 0 and sum(rounds) <= 16, err
