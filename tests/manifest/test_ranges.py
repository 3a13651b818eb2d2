"""Positions of frames as text."""

import pytest

from vsodpipe.manifest import ranges


@pytest.mark.parametrize(
    ("text", "positions"), [("", []), ("0", [0]), ("1-3 5 7-8 10-11", [1, 2, 3, 5, 7, 8, 10, 11])]
)
def test_positions_and_their_text(text, positions):
    assert ranges.format_positions(positions) == text
    assert ranges.parse_positions(text, 12) == positions
    assert ranges.count_positions(text) == len(positions)


def test_ranges_may_touch_but_not_overlap():
    assert ranges.parse_positions(f"{ranges.format_all(3)} 3", 4) == [0, 1, 2, 3]
    for text in "1-3 3", "0", "2-5", "3-2":
        with pytest.raises(ValueError, match="from 1 to 4"):
            ranges.parse_positions(text, 5, lowest=1)
