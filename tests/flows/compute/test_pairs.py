"""The source and target frame of each flow, at every direction, gap and tail rule."""

from itertools import product
from types import SimpleNamespace

import numpy as np
import pytest

from vsodpipe.flows import pairwise
from vsodpipe.flows.compute import pairs
from vsodpipe.flows.compute.engine_errors import FramePlace

PLACE = FramePlace("v", str)


class Naming:
    """An engine whose flow is (level of the source frame, level of the target frame)."""

    def __init__(self, parallel_pairs=False):
        self.parallel_pairs = parallel_pairs

    def plan(self, height, width, direction):
        return SimpleNamespace(bytes=1)

    def clip(self, frames, direction="forward", gap=1):
        def name_frames(source, target):
            return np.float32(np.dstack([source[..., 0], target[..., 0]]))

        return pairwise(name_frames, frames, direction, gap, least=1)


def make_frames(count):
    """Return frames with the levels 1, 2, 3..."""
    return (np.full((4, 5, 3), level + 1, np.uint8) for level in range(count))


def read_levels(flow):
    assert flow.shape == (4, 5, 2)
    return tuple(flow[0, 0].tolist())


def list_pairs(count, step, tail):
    """Return frame -> the levels that its flow should have."""
    levels = range(1, count + 1)
    paired = [level for level in levels if level + step in levels]
    expected = {level - 1: (level, level + step) for level in paired}
    for level in set(levels) - set(paired):
        if tail == "backward":
            expected[level - 1] = (level, level - step)
        elif tail == "repeat":
            expected[level - 1] = expected[paired[-1 if step > 0 else 0] - 1]
        elif tail == "zero":
            expected[level - 1] = (0, 0)
    return expected


@pytest.mark.parametrize("tail", ["backward", "repeat", "zero", "none"])
@pytest.mark.parametrize("ways", [("forward",), ("backward",), ("forward", "backward")])
def test_each_frame_gets_its_flow_once(ways, tail):
    for gap, more, with_reverse in product((1, 3), (0, 1, 6), (False, True)):
        count = {"backward": 2 * gap, "repeat": gap + 1}.get(tail, 1) + more
        counts = []
        engine = Naming(parallel_pairs=more == 1)
        given = (engine, make_frames(count), ways, gap, tail, counts.append, PLACE)
        results = list(pairs.compute_frame_flows(*given, with_reverse=with_reverse))
        assert counts == [count] and {result.way for result in results} <= set(ways)
        for way in ways:
            expected = list_pairs(count, gap if way == "forward" else -gap, tail)
            levels = [(r.frame, read_levels(r.flow)) for r in results if r.way == way]
            assert sorted(levels) == sorted(expected.items())
            first, stop = pairs.get_frame_range(count, way, gap, tail)
            assert list(range(first, stop)) == sorted(expected) and stop - first == len(expected)
        if with_reverse:
            assert all(read_levels(r.reverse) == read_levels(r.flow)[::-1] for r in results)


@pytest.mark.parametrize("gap", [1, 3])
def test_backward_flow_is_taken_from_earlier_pairs(gap):
    given = (Naming(), make_frames(8), ("forward",), gap, "backward", lambda _: None, PLACE)
    results = pairs.add_backward_flow(pairs.compute_frame_flows(*given, with_reverse=True), gap)
    assert {r.frame: read_levels(r.backward) for r in results} == list_pairs(8, -gap, "backward")


@pytest.mark.parametrize("has_previous", [False, True])
def test_backward_flow_of_a_shot_leads_into_its_context(has_previous):
    results = pairs.compute_shot_flows(
        Naming(), make_frames(3), PLACE, has_previous=has_previous, with_backward=True
    )
    levels = [(image.max(), read_levels(r.flow), read_levels(r.backward)) for image, r in results]
    assert levels == [(1, (1, 2), (1, 2)), (2, (2, 3), (2, 1)), (3, (3, 2), (3, 2))][has_previous:]
