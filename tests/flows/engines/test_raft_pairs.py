"""Which frames RAFT pairs, in batches and in threads. Frames are numbers here."""

from collections import deque
from functools import partial

import pytest

from vsodpipe.flows.engines.raft.clip import forget_pair, process_in_batches, process_per_thread


class Pairing:
    """A `PairProcessor` whose flow is the pair itself, and whose volume is its capacity."""

    def __init__(self):
        self.batches = []

    def encode(self, images):
        return list(map(str, images))

    def allocate_volume(self, pairs, like):
        assert isinstance(like, str)
        return pairs

    def compute_flows(self, pairs, volume):
        assert len(pairs) <= volume
        self.batches.append(len(pairs))
        return list(pairs)


@pytest.mark.parametrize(
    "process", [process_in_batches, process_per_thread, partial(process_per_thread, batch=3)]
)
@pytest.mark.parametrize(("gap", "at_once"), [(1, 2), (3, 1), (2, 5)])
def test_each_pair_comes_once_and_in_order(process, gap, at_once):
    for count in (0, 1, 2, 3, 4, 8, 19):
        pairs = process(Pairing(), iter(range(count)), gap, at_once)
        assert list(pairs) == [(str(t), str(t + gap)) for t in range(count - gap)]


@pytest.mark.parametrize("process", [process_in_batches, partial(process_per_thread, batch=2)])
def test_a_batch_spans_clips_and_a_pair_does_not(process):
    frames = [0, 1, None, 2, None, 3, 4, 5, None, 6, 7, None]
    processor = Pairing()
    assert list(map("".join, process(processor, iter(frames), 1, 2))) == ["01", "34", "45", "67"]
    assert processor.batches == [2, 2]
    unfinished = deque(frames)
    for remaining in (["34", "45", "67"], ["45", "67"], ["67"], []):
        forget_pair(unfinished, 1)
        assert list(map("".join, process(Pairing(), iter(unfinished), 1, 2))) == remaining


def test_only_the_last_batch_is_smaller():
    processor = Pairing()
    list(process_in_batches(processor, iter(range(9)), gap=2, batch=3))
    assert processor.batches == [3, 3, 1]
