"""Format and parse positions of frames as short text: `0-49 52 60-99`.

Compact manifests use this text to name frames of a store. Positions count from 0, and a range
includes both ends.
"""

from collections.abc import Iterator, Sequence

_RANGE = "[0-9]{1,9}(-[0-9]{1,9})?"
PATTERN = f"^({_RANGE}( {_RANGE})*)?$"
"""A regular expression for ranges that are separated by spaces."""


def format_positions(positions: Sequence[int]) -> str:
    """Format ascending positions as ranges: [0, 1, 2, 5] becomes `0-2 5`."""
    spans: list[list[int]] = []  # [first, last] of each range
    for position in positions:
        if spans and spans[-1][1] == position - 1:
            spans[-1][1] = position
        else:
            spans.append([position, position])
    return " ".join(_format_range(*span) for span in spans)


def format_all(count: int) -> str:
    """Return the text of all positions in a video of `count` frames."""
    return _format_range(0, count - 1)


def _format_range(first: int, last: int) -> str:
    return str(first) if first == last else f"{first}-{last}"


def parse_positions(text: str, count: int, lowest: int = 0) -> list[int]:
    """Expand ranges into positions: `0-2 5` becomes [0, 1, 2, 5].

    Raises ValueError unless the positions ascend, and lie from `lowest` to `count - 1`.
    """
    positions: list[int] = []
    for span in _parse_ranges(text):
        min_start = positions[-1] + 1 if positions else lowest
        if not min_start <= span.start < span.stop <= count:
            raise ValueError(
                f"expected ascending positions from {lowest} to {count - 1}, got "
                f"{_format_range(span.start, span.stop - 1)}"
            )
        positions += span
    return positions


def count_positions(text: str) -> int:
    """Return the number of positions in `text`."""
    return sum(map(len, _parse_ranges(text)))


def _parse_ranges(text: str) -> Iterator[range]:
    for word in text.split():
        first, _, last = word.partition("-")
        yield range(int(first), int(last or first) + 1)
