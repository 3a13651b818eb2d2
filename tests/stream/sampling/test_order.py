"""The order of an epoch: weights of samples, equal ranks, and good shuffling."""

import time
from collections import Counter

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from helpers.made_frames import Made
from vsodpipe.errors import DataError, UsageError
from vsodpipe.models.recipe import Data, Stage
from vsodpipe.stream.loader import Clips
from vsodpipe.stream.sampling import order

FULL = [4, 2, 5, 6, 0, 3, 9, 8, 11, 1, 10, 7]
WEIGHTED = [7, 8, 11, 5, 8, 10, 4, 9, 0]
WINDOWED = [2, 5, 4, 3, 0, 1, 7, 6, 10, 9, 8, 11]
COUNTS = st.lists(st.integers(1, 30), min_size=1, max_size=3)


@given(
    counts=COUNTS,
    weights=st.lists(st.floats(0.01, 4), min_size=3, max_size=3),
    seed=st.integers(0, 99),
    window=st.integers(0, 3),
    width=st.integers(1, 7),
)
def test_samples_appear_according_to_their_weight(
    counts: list[int], weights: list[float], seed: int, window: int, width: int
) -> None:
    weights = weights[: len(counts)]
    blocks = np.arange(sum(counts)) // width
    found = order.plan_epoch(counts, weights, seed, 1, shard_ids=blocks, window=window).samples
    assert len(found) == order.count_samples(counts, weights)
    often = Counter(found.tolist())
    first = 0
    for count, weight in zip(counts, weights, strict=True):
        each = [often.pop(n, 0) for n in range(first, first + count)]
        assert set(each) <= {int(weight), int(weight) + 1}
        assert sum(each) == int(weight) * count + round((weight - int(weight)) * count)
        first += count
    assert not often


def test_a_balanced_dataset_gives_no_more_than_the_other() -> None:
    names = ["A", "B", "C"]
    counts = [300, 100, 7]
    to = {"A": "B", "B": "C", "C": "D"}

    def shares(weights: list[float]) -> list[int]:
        made = order.balance_weights(names, counts, weights, to)
        return [order.count_samples([n], [w]) for n, w in zip(counts, made, strict=True)]

    assert order.balance_weights(names, counts, [1, 1, 1], {"A": "B"}) == [1 / 3, 1, 1]
    assert shares([1, 1, 1]) == [100, 7, 7], "wrong shares"
    assert shares([1, 2, 20]) == [200, 140, 140]
    assert shares([0.2, 1, 1]) == [60, 7, 7], "a smaller weight was changed"
    assert order.balance_weights(["A", "B"], [0, 5], [1, 1], {"A": "B", "B": "A"}) == [1, 0]


def test_fractional_weights_are_sampled_anew_every_epoch() -> None:
    counts = [40, 10]
    weights = [0.5, 2.0]
    epochs = [order.plan_epoch(counts, weights, 0, epoch).samples for epoch in range(30)]
    sampled = [frozenset(int(n) for n in e if n < 40) for e in epochs]
    assert all(len(d) == 20 for d in sampled) and len(set(sampled)) == 30
    assert frozenset.union(*sampled) == frozenset(range(40))


def test_the_order_is_pinned() -> None:
    """Stored values, since a new NumPy version must not change the order of a seed."""
    assert order.plan_epoch([12], [1], 5, 2).samples.tolist() == FULL
    assert order.plan_epoch([8, 4], [0.5, 1.25], 5, 2).samples.tolist() == WEIGHTED
    blocks = np.arange(12) // 3
    assert (
        order.plan_epoch([12], [1], 5, 2, shard_ids=blocks, window=2).samples.tolist() == WINDOWED
    )


@given(
    samples=st.integers(1, 90),
    part=st.integers(1, 4),
    world=st.sampled_from([1, 2, 3, 4]),
    cap=st.integers(0, 5),
)
def test_ranks_take_disjoint_parts_of_equal_size(
    samples: int, part: int, world: int, cap: int
) -> None:
    batch = part * world
    stage = Stage(name="t", network=None, data=Data(), batch=batch, steps_per_epoch=cap)
    readers = [Made((samples,))]
    if world > 1 and samples < batch:
        with pytest.raises(DataError, match="less than a batch"):
            Clips(readers, stage, world=world)
        return
    whole = Clips(readers, stage)
    steps = whole.steps()
    assert 0 < steps <= (cap or steps)
    ranks = [Clips(readers, stage, rank=rank, world=world).batches(0, 0) for rank in range(world)]
    for alone, *parts in zip(whole.batches(0, 0), *ranks, strict=True):
        assert len({len(p) for p in parts}) == 1
        assert [p for part in parts for p in part] == alone, (
            "steps depend on the number of processes"
        )
    if not cap and samples >= batch:
        assert samples - steps * batch < batch, "too many samples are left out"


def test_a_batch_that_ranks_cannot_share() -> None:
    with pytest.raises(UsageError, match="Use --set batch=6"):
        Clips([Made((100,))], Stage(name="t", network=None, data=Data(), batch=4), world=3)


def test_a_window_of_shards_is_read_at_a_time() -> None:
    blocks = np.arange(960) // 10  # 96 shards
    found = order.plan_epoch([960], [1], 0, 0, shard_ids=blocks, window=8).samples
    for start in range(0, 960, 80):
        assert len(set(blocks[found[start : start + 80]])) == 8
    other = order.plan_epoch([960], [1], 0, 1, shard_ids=blocks, window=8).samples
    assert set(blocks[found[:80]]) != set(blocks[other[:80]]), (
        "the same shards are mixed in every epoch"
    )


def test_a_window_shuffles_nearly_as_well_as_a_full_shuffle() -> None:
    """As in DAVIS: 30 videos of about 70 frames, shards of 128."""
    lengths = np.random.default_rng(0).integers(40, 105, 30)
    video = np.repeat(np.arange(30), lengths)
    total = len(video)

    def mixed(window: int) -> float:
        blocks = np.arange(total) // 128
        orders = [
            order.plan_epoch([total], [1], 0, e, shard_ids=blocks, window=window).samples
            for e in range(20)
        ]
        batches = [video[o][: total // 16 * 16].reshape(-1, 16) for o in orders]
        return float(np.mean([len(set(b.tolist())) for rows in batches for b in rows])) / 16

    full = mixed(0)
    eight = mixed(8)
    one = mixed(1)
    assert 0.75 < full < 0.85
    assert eight > 0.8 * full, f"{eight:.3f} of {full:.3f}"
    assert one < 0.35 * full, "the measure does not detect poor shuffling"


@pytest.mark.slow
def test_a_million_samples_take_about_a_second() -> None:
    blocks = np.arange(10**6) // 128
    start = time.process_time()
    found = order.plan_epoch([10**6], [1], 0, 0, shard_ids=blocks, window=8).samples
    assert time.process_time() - start < 5, "too slow (0.2 s on an idle core)"
    assert len(np.unique(found)) == 10**6
