"""Which frames count as the ends of a shot."""

import pytest

from vsodpipe.flows.shot_ends import FlowRule, FlowStatus, list_end_frames


@pytest.mark.parametrize(
    ("key", "direction", "unmeasured"),
    [
        ("flow", "forward", [3, 4]),
        ("flow", "backward", [0, 1]),
        ("flow_backward", "both", [0, 1]),
    ],
)
def test_a_gap_of_two_leaves_two_frames_unmeasured(key, direction, unmeasured):
    record = {"direction": direction, "gap": 2, "tail": "zero"}
    statuses = FlowRule.from_record(record, key, stops_at_cuts=False).classify_frames(5, ())
    assert [n for n, status in enumerate(statuses) if status != FlowStatus.MEASURED] == unmeasured


@pytest.mark.parametrize(
    ("key", "cut", "frames"),
    [("flow", 5, []), ("flow", 4, [5, 4]), ("flow_backward", 1, []), ("flow_backward", 2, [0, 1])],
)
def test_the_end_of_a_video_is_not_compared_across_a_cut(key, cut, frames):
    assert list_end_frames(key, 6, [cut]) == frames
