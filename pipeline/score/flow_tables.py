"""The errors of optical flow as tables: for the terminal, CSV, Markdown and LaTeX.

Each method has a table of its videos and their total. Several methods also get one of their totals.
"""

import csv
import io
from collections.abc import Iterator, Sequence

from rich.table import Table

from vsodpipe.errors import counted, unknown
from vsodpipe.score import tables
from vsodpipe.score.protocols import Metric
from vsodpipe.score.results import FlowEvalResult
from vsodpipe.score.tables import MetricTable

METRICS = (
    Metric("epe", "EPE", less=True),
    Metric("outlier_percent", "outliers %", less=True, latex=r"outliers (\%)"),
)


def choose_metrics(names: Sequence[str]) -> Sequence[Metric]:
    """Return the metrics with these keys; all without any. Raises UsageError."""
    by_key = {metric.key: metric for metric in METRICS}
    for name in names:
        if name.lower() not in by_key:
            raise unknown("metric of flow", name, by_key)
    return [by_key[name.lower()] for name in names] or METRICS


def make_terminal_tables(result: FlowEvalResult, metrics: Sequence[Metric]) -> list[Table]:
    """Return the tables for the terminal."""
    return list(map(tables.make_metric_table, _list_tables(result, metrics)))


def as_markdown(result: FlowEvalResult, metrics: Sequence[Metric]) -> str:
    """Return the tables in Markdown."""
    return "\n".join(map(tables.format_markdown_table, _list_tables(result, metrics)))


def as_latex(result: FlowEvalResult, metrics: Sequence[Metric]) -> str:
    """Return the tables for `booktabs`."""
    return "\n".join(map(tables.format_latex_table, _list_tables(result, metrics)))


def as_csv(result: FlowEvalResult, metrics: Sequence[Metric]) -> str:
    """Return a row per method and video; the last row of a method is its total."""
    out = io.StringIO()
    writer = csv.writer(out, lineterminator="\n")
    keys = [metric.key for metric in metrics]
    writer.writerow(["method", "video", "frames", *keys, "missing_frames"])
    for method, scored in result["methods"].items():
        total = "total" if "total" not in scored["videos"] else "total of all videos"
        for video, row in [*scored["videos"].items(), (total, scored["total"])]:
            names = map(tables.escape_csv, (method, video))
            numbers = [f"{row[key]:.6f}" for key in keys]
            writer.writerow([*names, row["frames"], *numbers, row.get("missing_frames", "")])
    return out.getvalue()


def _list_tables(result: FlowEvalResult, metrics: Sequence[Metric]) -> Iterator[MetricTable]:
    totals = []
    for method, scored in result["methods"].items():
        total = scored["total"]
        frames = counted(total["frames"] + total["missing_frames"], "frame")
        if total["missing_frames"]:
            frames = f"{total['frames']} of {frames}"
        totals.append((f"{method} ({frames})" if total["missing_frames"] else method, total))
        videos = list(scored["videos"].items())
        yield MetricTable(f"{method}, {frames}", "video", videos, metrics, total)
    if len(totals) > 1:
        yield MetricTable("all videos", "method", totals, metrics)
