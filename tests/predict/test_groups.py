"""Which frames are predicted together."""

from functools import partial

import pytest

from vsodpipe.predict.inference.batches import make_batches
from vsodpipe.predict.inference.groups import split_into_uneven_groups


@pytest.mark.parametrize("step", [1, 3])
def test_uneven_groups_have_each_frame_once(step):
    for count in range(1, 90):
        groups = list(split_into_uneven_groups(partial(min, count), 8, step, 0))
        assert sorted(t for group in groups for t in group.frames) == list(range(count))
        assert all(min(4, count // step) <= len(group.frames) <= 12 for group in groups)


def test_a_batch_has_groups_of_one_length():
    samples = [(group, None) for group in split_into_uneven_groups(partial(min, 34), 8, 1, 0)]
    lengths = [
        [len(group.frames) for group in batch.groups] for batch in make_batches(samples, lambda: 2)
    ]
    assert lengths == [[8, 8], [8], [10]]
