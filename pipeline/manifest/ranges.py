"""Format and parse positions of frames as short text: `0-49 52 60-99`.

Compact manifests use this text to name frames of a store. Positions count from 0, and a range
includes both ends.
"""

from collections.abc import Iterator, Sequence

_RANGE = "[0-9]{1,9}(-[0-9]{1,9})?"
PATTERN = f"^({_RANGE}( {_RANGE})*)?$"
"""A regular expression for ranges that are separated by spaces."""


def format_positions(positions: Sequence[int]) -> str:
    """Return the text of ascending `positions`."""
    runs: list[list[int]] = []
    for position in positions:
        if runs and runs[-1][1] == position - 1:
            runs[-1][1] = position
        else:
            runs.append([position, position])
    return " ".join(_format_run(*run) for run in runs)


def format_all(count: int) -> str:
    """Return the text of all positions in a video of `count` frames."""
    return _format_run(0, count - 1)


def _format_run(first: int, last: int) -> str:
    return str(first) if first == last else f"{first}-{last}"


def parse_positions(text: str, count: int, lowest: int = 0) -> list[int]:
    """Return the positions in `text`. Raises ValueError unless they ascend below `count`."""
    positions: list[int] = []
    for run in _split_runs(text):
        min_start = positions[-1] + 1 if positions else lowest
        if not min_start <= run.start < run.stop <= count:
            raise ValueError(
                f"expected ascending positions from {lowest} to {count - 1}, got "
                f"{_format_run(run.start, run.stop - 1)}"
            )
        positions += run
    return positions


def count_positions(text: str) -> int:
    """Return the number of positions in `text`."""
    return sum(map(len, _split_runs(text)))


def _split_runs(text: str) -> Iterator[range]:
    for word in text.split():
        first, _, last = word.partition("-")
        yield range(int(first), int(last or first) + 1)
