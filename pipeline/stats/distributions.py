"""The distribution of each measure, over the frames or over the medians of the videos."""

from dataclasses import dataclass
from html import escape
from typing import Any, Self

import numpy as np
from numpy.typing import NDArray
from rich.console import Console, ConsoleOptions, RenderResult
from rich.measure import Measurement
from rich.text import Text

BINS = 24
"""Bars of a histogram."""
QUANTILES = (0, 10, 50, 90, 100)
"""The percentiles that are listed."""
TOP_QUANTILE = 99
"""Percentile at which the axis ends if there are outliers; the last bar then has the rest."""
MAX_OUTLIER_RATIO = 1.5
"""Factor by which the largest value may stretch the axis beyond that percentile."""
_BLOCKS = " ▁▂▃▄▅▆▇█"
_ASCII_BLOCKS = " .:-=+*#@"


@dataclass(frozen=True)
class BinnedValues:
    """Equal bins from `low` to `high`, and the bin of each value; -1 if that is undefined."""

    low: float
    high: float
    bins: NDArray[np.int8]

    @classmethod
    def of(cls, values: NDArray[Any]) -> Self:
        """Return the histogram of values of which at least one is defined."""
        low, top, high = np.nanpercentile(values, (0, TOP_QUANTILE, 100)).tolist()
        if top > low and high - low > MAX_OUTLIER_RATIO * (top - low):
            high = top
        positions = (values - low) * (BINS / (high - low) if high > low else 0)
        return cls(low, high, np.nan_to_num(positions.clip(0, BINS - 1), nan=-1).astype(np.int8))

    def count(self, is_counted: NDArray[np.bool_] | None = None) -> list[int]:
        """Return the height of each bar, of all values or of some."""
        bins = self.bins if is_counted is None else self.bins[is_counted]
        counts: list[int] = np.bincount(bins + 1, minlength=BINS + 1)[1:].tolist()
        return counts


@dataclass(frozen=True)
class HistogramCell:
    """A histogram as the cell of a table: block characters in a terminal, boxes in a notebook."""

    counts: list[int]
    label: str
    """Says what the axis spans."""

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        blocks = _ASCII_BLOCKS if options.ascii_only else _BLOCKS
        counts = np.array(self.counts)
        if options.max_width < len(counts):
            counts = counts.reshape(-1, 2).sum(1)
        levels = np.ceil(counts * (len(blocks) - 1) / counts.max()).astype(int)
        yield Text("".join(blocks[level] for level in levels), no_wrap=True)

    def __rich_measure__(self, console: Console, options: ConsoleOptions) -> Measurement:
        return Measurement(len(self.counts) // 2, len(self.counts))

    def render_html(self) -> str:
        """Return the bars without SVG, which notebooks remove from outputs they do not trust."""
        heights = (-(-24 * count // max(self.counts)) for count in self.counts)
        style = "display: inline-block; width: 6px; margin-right: 1px; background-color: #4c78c8"
        bars = "".join(f'<span style="{style}; height: {height}px"></span>' for height in heights)
        return f'<div title="{escape(self.label)}" style="white-space: nowrap">{bars}</div>'
