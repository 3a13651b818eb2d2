"""Cuts between shots, and the flow of a shot."""

import numpy as np
import pytest

from vsodpipe import flows
from vsodpipe.flows.pairs import compute_shot_flows


def subtract(frame, following):
    return following[..., :2].astype(np.float32) - frame[..., :2]


@pytest.mark.parametrize("with_reverse", [False, True])
@pytest.mark.parametrize(
    ("levels", "has_previous", "has_next", "expected"),
    [
        ((1, 3, 7), False, False, {1: 2, 3: 4, 7: -4}),
        ((1, 3, 7), False, True, {1: 2, 3: 4}),
        ((1, 3, 7), True, True, {3: 4}),
        ((3, 7), True, False, {7: -4}),
        ((7,), False, False, {7: 0}),
    ],
)
def test_flow_of_a_part_of_a_shot(levels, has_previous, has_next, expected, with_reverse):
    images = (np.full((2, 2, 3), level, np.uint8) for level in levels)
    results = list(
        compute_shot_flows(
            flows.create(subtract),
            images,
            has_previous=has_previous,
            has_next=has_next,
            with_reverse=with_reverse,
        )
    )
    assert [(image.max(), result.flow.max()) for image, result in results] == [*expected.items()]
    for _, result in results:
        if with_reverse:
            assert np.array_equal(result.reverse, -result.flow)
        else:
            assert result.reverse is None
