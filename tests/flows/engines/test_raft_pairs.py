"""Which frames RAFT pairs, in batches and in threads. Frames are numbers here."""

import pytest

from vsodpipe.flows.engines.raft.clip import process_in_batches, process_per_thread


class Pairing:
    """A `PairProcessor` whose flow is the pair itself, and whose volume is its capacity."""

    def __init__(self):
        self.batches = []

    def encode(self, image):
        return str(image)

    def allocate_volume(self, pairs, like):
        assert isinstance(like, str)
        return pairs

    def compute_flows(self, pairs, volume):
        assert len(pairs) <= volume
        self.batches.append(len(pairs))
        return list(pairs)


@pytest.mark.parametrize("process", [process_in_batches, process_per_thread])
@pytest.mark.parametrize(("gap", "at_once"), [(1, 2), (3, 1), (2, 5)])
def test_each_pair_comes_once_and_in_order(process, gap, at_once):
    for count in (0, 1, 2, 3, 4, 8, 19):
        pairs = process(Pairing(), iter(range(count)), gap, at_once)
        assert list(pairs) == [(str(t), str(t + gap)) for t in range(count - gap)]


def test_only_the_last_batch_is_smaller():
    processor = Pairing()
    list(process_in_batches(processor, iter(range(9)), gap=2, batch=3))
    assert processor.batches == [3, 3, 1]
