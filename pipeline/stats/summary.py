"""A table of frames as JSON values: a row for each video, and what deserves a look."""

import math
from collections.abc import Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.stats import findings
from vsodpipe.stats.columns import DECIMALS, FLAGS, MEASURES, UNITS
from vsodpipe.stats.distributions import QUANTILES, BinnedValues
from vsodpipe.stats.duplicates import Overlap
from vsodpipe.stats.table import FrameTable

SERIES = ("motion", "object_motion")
"""The columns whose course over time is part of a video's row."""
SERIES_POINTS = 48
"""Length of such a series, at most; each point is the mean of some frames."""
DIGITS = 4
"""Decimal places of all numbers."""


def summarise_table(table: FrameTable, noted: Sequence[findings.VideoFinding]) -> dict[str, Any]:
    """Return what `stats --json` prints, and `stats_table.js` shows."""
    return {
        "frames": len(table),
        "measured": table.measured,
        "reused": len(table.videos) - table.measured,
        "flow": table.describe_flow(),
        "columns": {**MEASURES, **FLAGS},
        "distributions": _describe_distributions(table),
        "videos": _summarise_videos(table),
        "findings": [
            {
                "kind": f.kind,
                "title": findings.KINDS[f.kind],
                **table.name_row(f.row),
                "text": f.text,
            }
            for f in noted
        ],
        "duplicates": [_describe_overlap(table, overlap) for overlap in table.overlaps],
    }


def round_value(value: float) -> float | None:
    """Return a number for JSON, which has None for an undefined one."""
    return None if math.isnan(value) else round(float(value), DIGITS)


def list_operands(table: FrameTable) -> dict[str, NDArray[Any]]:
    """Return the values of `motion`, `video.motion` and so on, unless none of them is defined."""
    names = [name for name in MEASURES if not np.isnan(table.columns[name]).all()]
    medians = {f"video.{name}": table.compute_medians(name) for name in names}
    return {**{name: table.columns[name].astype(np.float64) for name in names}, **medians}


def _describe_distributions(table: FrameTable) -> dict[str, Any]:
    """Return unit, quantiles and histogram of all that `--where` can compare with a number."""
    distributions = {}
    for operand, values in list_operands(table).items():
        column = operand.removeprefix("video.")
        histogram = BinnedValues.of(values)
        quantiles = zip(QUANTILES, np.nanpercentile(values, QUANTILES), strict=True)
        distributions[operand] = {
            "unit": UNITS[column],
            "decimals": DECIMALS[column],
            **{f"p{percent}": round_value(value) for percent, value in quantiles},
            "range": [round_value(histogram.low), round_value(histogram.high)],
            "counts": histogram.count(),
        }
    return distributions


def _summarise_videos(table: FrameTable) -> list[dict[str, Any]]:
    medians = {name: table.compute_medians(name) for name in MEASURES}
    largest_jumps = table.compute_maxima("mask_jump")
    summaries = []
    for number, (dataset, video) in enumerate(table.videos):
        rows = table.get_rows(number)
        originals = table.originals[rows]
        originals = originals[originals >= 0]
        original = int(np.bincount(originals).argmax()) if len(originals) else None
        summaries.append(
            {
                "dataset": dataset.name,
                "video": video.name,
                "frames": len(video.frames),
                "cuts": int(table.columns["cut"][rows].sum()),
                **{name: round_value(values[number]) for name, values in medians.items()},
                "max_mask_jump": round_value(largest_jumps[number]),
                "duplicate": round_value(len(originals) / len(video.frames)),
                "duplicate_of": None if original is None else table.name_video(original, number),
                "series": {name: _shorten_series(table.columns[name][rows]) for name in SERIES},
            }
        )
    return summaries


def _shorten_series(values: NDArray[Any]) -> list[float | None]:
    points = min(len(values), SERIES_POINTS)
    starts = np.arange(points) * len(values) // points
    is_defined = ~np.isnan(values)
    sums = np.add.reduceat(np.where(is_defined, values, 0), starts).tolist()
    counts = np.add.reduceat(is_defined, starts, dtype=np.int64).tolist()
    return [
        round(s / count, DIGITS) if count else None for s, count in zip(sums, counts, strict=True)
    ]


def _describe_overlap(table: FrameTable, overlap: Overlap) -> dict[str, Any]:
    def describe_side(video: int, frames: NDArray[Any]) -> dict[str, Any]:
        dataset, entry = table.videos[video]
        return {
            "dataset": dataset.name,
            "video": entry.name,
            "first": entry.frames[frames[0]].name,
            "last": entry.frames[frames[-1]].name,
            "frames": len(frames),
        }

    original = describe_side(overlap.earlier_video, overlap.earlier_frames)
    return {**describe_side(overlap.video, overlap.frames), "of": original}
