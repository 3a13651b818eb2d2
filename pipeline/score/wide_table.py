"""The content of a paper's table: methods as rows, and datasets side by side.

Runs that differ only in their seed form one row. `wide_formats` writes the table.
"""

import re
import statistics
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from vsodpipe.runtime.progress import Reporter
from vsodpipe.score import run_differences, tables
from vsodpipe.score.experiments import Experiment
from vsodpipe.score.protocols import METRICS, Metric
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
    """A method, or several runs that differ only in their seed."""

    name: str
    methods: list[str]
    cells: dict[str, dict[str, MetricCell]]
    """By dataset, and by the key of the metric."""
    notes: list[str]
    """What a reader has to know about these results, such as that maps were missing."""


@dataclass
class WideTable:
    """The results of all methods on all datasets."""

    metrics: dict[str, list[str]]
    """The keys of the metrics of each dataset."""
    captions: list[str]
    """Size and protocol of each dataset."""
    rows: list[WideRow]

    @property
    def has_seeds(self) -> bool:
        """Whether any row is the mean of several runs."""
        return any(len(row.methods) > 1 for row in self.rows)

    def list_columns(self) -> list[tuple[str, Metric]]:
        """Return the dataset and the metric of each column of results."""
        return [(dataset, METRICS[key]) for dataset, keys in self.metrics.items() for key in keys]


def build_table(
    result: EvalResult,
    experiments: Mapping[str, Experiment],
    chosen: Sequence[Metric],
    reporter: Reporter,
) -> WideTable:
    """Return the table of a `result` of `evaluate`, with the `chosen` metrics or the protocols'."""
    by_dataset = tables.group_by_dataset(result)
    table = WideTable(metrics={}, captions=[], rows=[])
    for dataset, methods in by_dataset.items():
        columns = tables.choose_columns(next(iter(methods.values())), chosen)
        table.metrics[dataset] = list(dict.fromkeys(metric.key for metric in columns))
        table.captions.append(tables.make_title(dataset, methods))
    taken_names = set(result["methods"])
    for group in run_differences.group_by_seed(list(result["methods"]), experiments, reporter):
        name = _name_group(group, experiments, taken_names)
        taken_names.add(name)
        table.rows.append(_build_row(name, group, by_dataset, table.metrics))
    if len(table.rows) > 1:
        for dataset, metric in table.list_columns():
            _mark_best([row.cells[dataset][metric.key] for row in table.rows], metric)
    return table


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
    """Mark the best cell of a column, and those that show the same digits."""
    means = [cell.mean for cell in cells if cell.mean is not None]
    if means:
        best = tables.format_metric(min(means) if metric.less else max(means))
        for cell in cells:
            cell.is_best = tables.format_metric(cell.mean) == best
