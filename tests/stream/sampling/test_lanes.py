"""Lanes: each node needs its share of the shards, and the order stays well shuffled."""

import numpy as np
import pytest

from helpers.stores import pack_train, serve_folder, use_small_shards
from vsodpipe.store.reader import Store
from vsodpipe.stream.dataset import VideoDataset
from vsodpipe.stream.sampling import order, shard_window
from vsodpipe.stream.video_loader import VideoLoader

SHARD = 64
"""Frames of a shard."""


def shuffle(count, batch, epoch=0, run=1, weight=1):
    """Return the frames of an epoch in order; a `batch` of 0 gives the order without lanes."""
    blocks = np.arange(count) // SHARD
    options = {
        "shard_ids": blocks,
        "window": shard_window.REMOTE_WINDOW,
        "batch_size": batch,
        "shard_group_size": run,
    }
    return order.plan_epoch([count], [weight], 0, epoch, **options).samples


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, 5, 64, 1000, 1031])
@pytest.mark.parametrize("batch", [1, 3, 16, 20, 2000])
def test_every_sample_comes_as_often_as_its_weight(count, batch):
    for weight in (1, 2):
        frames = shuffle(count, batch, run=shard_window.SHARD_GROUP_SIZE, weight=weight)
        assert np.bincount(frames).tolist() == [weight] * count


def test_the_order_is_fixed():
    """Saved states rely on it."""
    plan = order.plan_epoch([12], [1], 5, 2, shard_ids=np.arange(12) // 2, window=2, batch_size=4)
    assert plan.samples.tolist() == [11, 6, 4, 5, 10, 3, 1, 0, 2, 7, 9, 8]


@pytest.mark.parametrize("nodes", [2, 4, 8])
@pytest.mark.parametrize("samples_per_node", [1, 3, 8])
@pytest.mark.parametrize("clip", [1, 4])
def test_a_node_needs_its_share_of_the_shards(nodes, samples_per_node, clip):
    shards = 128
    batch = nodes * samples_per_node
    frames = shuffle(shards * SHARD, batch, run=shard_window.SHARD_GROUP_SIZE if clip > 1 else 1)
    for node in range(nodes):
        firsts = order.select_share(frames, batch, node, nodes)
        needed = {*(firsts // SHARD), *((firsts + clip - 1) // SHARD)}
        assert len(needed) <= 1.5 * shards / nodes


def test_two_windows_of_shards_are_in_use_at_a_time():
    shards = shuffle(200 * SHARD, 16) // SHARD
    in_use = np.zeros(len(shards), int)
    for shard in range(200):
        own = np.flatnonzero(shards == shard)
        if np.ptp(own) < len(in_use) / 2:  # else it ends one lane and begins another
            in_use[own.min() : own.max() + 1] += 1
    assert (
        shard_window.REMOTE_WINDOW
        < np.median(in_use)
        <= in_use.max()
        <= 2 * shard_window.REMOTE_WINDOW
    )


@pytest.mark.slow
@pytest.mark.parametrize("shards", [6, 15, 16, 23, 100])
@pytest.mark.parametrize("length", [20, 100, 600])
@pytest.mark.parametrize("run", [1, shard_window.SHARD_GROUP_SIZE])
def test_a_batch_mixes_as_many_videos_as_without_lanes(shards, length, run):
    def count_videos(batch):
        epochs = [shuffle(shards * SHARD, batch, epoch, run) for epoch in range(8)]
        videos = np.sort(np.reshape(epochs, (-1, 16)) // length)
        return 1 + np.count_nonzero(np.diff(videos)) / len(videos)

    assert count_videos(16) >= 0.99 * count_videos(0)


@pytest.fixture
def site(source, tmp_path, monkeypatch):
    """The URL of a store of nine shards with one frame each, and the requests for it."""
    use_small_shards(monkeypatch, 1)
    pack_train(source, tmp_path / "far/t.zarr")
    with serve_folder(tmp_path / "far") as (url, requests):
        yield f"{url}/t.zarr", requests


def list_frames(batches):
    return [list(zip(batch["video"], batch["frame"], strict=True)) for batch in batches]


def test_nodes_download_their_share_and_resume_with_another_number(site, tmp_path):
    url, requests = site

    def open_loader(cache, **ranks):
        data = VideoDataset(Store(url, tmp_path / cache), keys="img")
        return VideoLoader(data, 4, shuffle=True, drop_last=True, **ranks)

    single = open_loader("single")
    whole = list_frames(single)
    data = single.dataset
    names = [(data[index]["video"], data[index]["frame"]) for index in range(9)]
    plan = data.planner.plan_epoch(0, 0, shuffle=True, batch_size=4, clips_per_video=0)
    assert sum(whole, []) == [names[index] for index in plan.samples[:8]]
    single.set_epoch(0)
    next(iter(single))
    for rank in range(2):
        requests.clear()
        node = open_loader(f"node{rank}", rank=rank, world_size=2)
        shares = [batch[2 * rank : 2 * rank + 2] for batch in whole]
        assert list_frames(node) == shares
        assert len({path for path, _ in requests if "/img/" in path}) == 4
        node.load_state_dict(single.state_dict())
        assert list_frames(node) == shares[1:]


@pytest.mark.slow
def test_a_state_without_lanes_keeps_its_order(site, tmp_path):
    data = VideoDataset(Store(site[0], tmp_path / "cache"), keys="img")
    batches = VideoLoader(data, 3, shuffle=True)
    state = {**batches.state_dict(), "step": 1}
    del state["has_lanes"]
    names = [(data[index]["video"], data[index]["frame"]) for index in range(9)]
    for epoch, start in ((0, 3), (1, 0)):
        batches = VideoLoader(data, 3, shuffle=True)
        batches.load_state_dict(state)
        indices = order.plan_epoch([9], [1], 0, epoch, shard_ids=np.arange(9), window=8).samples
        assert sum(list_frames(batches), []) == [names[index] for index in indices[start:]]
        state = batches.state_dict()
