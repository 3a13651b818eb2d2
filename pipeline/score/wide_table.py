"""The content of a paper's table: methods as rows, and datasets side by side.

Runs that differ only in their seed form one row. `wide_formats` writes the table.
"""

import re
import statistics
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from vsodpipe.runtime.progress import Reporter
from vsodpipe.score import run_differences, tables
from vsodpipe.score.experiments import Experiment
from vsodpipe.score.protocols import Metric
from vsodpipe.score.results import EvalResult, MetricRow, ResultsByMethod


@dataclass
class MetricCell:
    """One metric of one row on one dataset."""

    mean: float | None
    """None if there is no result."""
    std: float | None
    """The sample standard deviation, with n - 1; None for fewer than two runs."""
    count: int
    """The runs that have this result."""
    is_best: bool = False


@dataclass
class WideRow:
    """A method, several runs that differ only in their seed, or results quoted from a paper."""

    name: str
    methods: list[str]
    cells: dict[str, dict[str, MetricCell]]
    """By dataset, and by the key of the metric."""
    notes: list[str]
    """What a reader has to know about these results, such as that maps were missing."""
    sources: list[str] = field(default_factory=list)
    """Where the results are quoted from; empty if they were measured."""


@dataclass
class WideTable:
    """The results of all methods on all datasets."""

    metrics: dict[str, list[str]]
    """The keys of the metrics of each dataset."""
    captions: list[str]
    """Size and protocol of each dataset."""
    rows: list[WideRow]
    percent: bool = False
    """Whether it is printed with percentages. The cells always hold fractions."""

    @property
    def has_seeds(self) -> bool:
        """Whether any row is the mean of several runs."""
        return any(len(row.methods) > 1 for row in self.rows)

    def list_columns(self) -> list[tuple[str, Metric]]:
        """Return the dataset and the metric of each column of results."""
        return [
            (dataset, tables.get_column(key, self.percent))
            for dataset, keys in self.metrics.items()
            for key in keys
        ]


def build_table(
    result: EvalResult,
    experiments: Mapping[str, Experiment],
    chosen: Sequence[Metric],
    reporter: Reporter,
    quoted: Mapping[str, Sequence[Mapping[str, Any]]],
    percent: bool,
) -> WideTable:
    """Return the table of a `result` of `evaluate`, with the `chosen` metrics or the protocols'.

    `quoted` is the result of `read_published_scores`.
    """
    by_dataset = tables.group_by_dataset(result)
    table = WideTable(metrics={}, captions=[], rows=[], percent=percent)
    for dataset, methods in by_dataset.items():
        columns = tables.choose_columns(next(iter(methods.values())), chosen)
        table.metrics[dataset] = list(dict.fromkeys(metric.key for metric in columns))
        table.captions.append(tables.make_title(dataset, methods))
    taken_names = set(result["methods"])
    for group in run_differences.group_by_seed(list(result["methods"]), experiments, reporter):
        name = _name_group(group, experiments, taken_names)
        taken_names.add(name)
        table.rows.append(_build_row(name, group, by_dataset, table.metrics))
    for dataset, entries in quoted.items():
        for entry in entries:
            _add_quoted(table, dataset, entry)
        keys = dict.fromkeys(key for entry in entries for key in entry["total"])
        if hidden := [key for key in keys if key not in table.metrics[dataset]]:
            reporter.say(
                f"note: {dataset} has no column for the quoted {', '.join(hidden)}. Choose the "
                "columns with --metric."
            )
    for dataset, metric in table.list_columns():
        _mark_best([row.cells[dataset][metric.key] for row in table.rows], metric)
    return table


def _add_quoted(table: WideTable, dataset: str, entry: Mapping[str, Any]) -> None:
    """Put quoted results into the row of their method, or a new one if its cells are taken."""
    scores = {key: entry["total"][key] for key in table.metrics[dataset] if key in entry["total"]}
    for row in table.rows:
        is_free = all(row.cells[dataset][key].mean is None for key in scores)
        if row.sources and row.name == entry["name"] and is_free:
            break
    else:
        row = _build_row(entry["name"], [], dict.fromkeys(table.metrics, {}), table.metrics)
        table.rows.append(row)
    row.cells[dataset] |= {key: MetricCell(value, None, 0) for key, value in scores.items()}
    if entry["source"] not in row.sources:
        row.sources.append(entry["source"])
    if "remarks" in entry:
        row.notes.append(f"{dataset}: {entry['remarks']}")


def _name_group(group: list[str], experiments: Mapping[str, Experiment], taken: set[str]) -> str:
    """Return `net` for the runs net-seed0 and net-seed1; without such a free name, list all."""
    if len(group) == 1:
        return group[0]
    stems = set()
    for method in group:
        seed = experiments[method].seeds[-1]
        stems.add(re.sub(rf"(?:(?:^|[-_/ ])(?:seed|s)|seed)?[-_=/ ]?{seed}$", "", method))
    stem = stems.pop() if len(stems) == 1 else ""
    return stem if stem and stem not in taken - set(group) else ", ".join(group)


def _build_row(
    name: str,
    group: list[str],
    by_dataset: Mapping[str, ResultsByMethod],
    metrics: Mapping[str, list[str]],
) -> WideRow:
    row = WideRow(name, group, cells={}, notes=[])
    for dataset, methods in by_dataset.items():
        results = [methods[method] for method in group if method in methods]
        totals = [result["total"] for result in results]
        row.cells[dataset] = {key: _average_runs(totals, key) for key in metrics[dataset]}
        remarks = [remark for result in results for remark in tables.list_notes(result)]
        if 0 < len(results) < len(group):
            remarks.append(f"{len(results)} of {len(group)} runs")
        if remarks:
            row.notes.append(f"{dataset}: {', '.join(dict.fromkeys(remarks))}")
        if results and (variant := results[0].get("variant")):
            row.name = f"{name} ({variant})"
    return row


def _average_runs(totals: Sequence[MetricRow], key: str) -> MetricCell:
    values = [total[key] for total in totals if total.get(key) is not None]
    mean = statistics.fmean(values) if values else None
    return MetricCell(mean, statistics.stdev(values) if len(values) > 1 else None, len(values))


def _mark_best(cells: Sequence[MetricCell], metric: Metric) -> None:
    """Mark the best of several cells, and those that show the same digits."""
    means = [cell.mean for cell in cells if cell.mean is not None]
    if len(means) > 1:
        best = tables.format_metric(min(means) if metric.less else max(means), metric.scale)
        for cell in cells:
            cell.is_best = tables.format_metric(cell.mean, metric.scale) == best
