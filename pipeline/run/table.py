"""The table of a comparison: one row for each method, for the terminal and as Markdown."""

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace

from rich.table import Table

from vsodpipe.errors import counted
from vsodpipe.models import checkpoint, frozen, variants
from vsodpipe.report.scores import read_cost
from vsodpipe.run import papers, training
from vsodpipe.run.evaluation import Evaluation
from vsodpipe.run.options import Network
from vsodpipe.runtime.progress import format_duration
from vsodpipe.runtime.tables import make_table
from vsodpipe.score import tables
from vsodpipe.score.metrics.table import METRICS
from vsodpipe.score.results import MetricRow

TEXT_COLUMNS = ("network", "backbone")
METRIC_COLUMNS = ("j_mean", "f_mean", "s_measure", "adaptive_f", "mae")
COST_COLUMNS = ("trained", "frozen", "training", "frames/s", "paper (quoted)")
NUMBER_COLUMNS = (*(METRICS[key].heading for key in METRIC_COLUMNS), *COST_COLUMNS)


@dataclass(frozen=True, kw_only=True)
class ResultRow:
    """The result of one method on one dataset. None stands for unknown, or not applicable."""

    method: str
    variant: str | None = None
    """`cpu` for the small variant of a network."""
    dataset: str
    protocol: str
    scores: MetricRow
    """The totals of all metrics, with the number of frames."""
    notes: tuple[str, ...] = ()
    """Remarks on the scores, such as an unfinished training."""
    maps: str
    backbone: str | None = None
    trained_parameters: int | None = None
    frozen_parameters: int | None = None
    training_seconds: float | None = None
    frames_per_second: float | None = None
    device: str | None = None
    """Where `frames_per_second` was measured."""
    paper: papers.Quote | None = None

    @property
    def label(self) -> str:
        """Its name in a table, such as dbsnet (cpu)."""
        return f"{self.method} ({self.variant})" if self.variant else self.method


def describe_baseline(evaluation: Evaluation) -> ResultRow:
    """Return the row of a method that has only scores."""
    scores = dict(evaluation.scores["total"])
    protocol = evaluation.scores["protocol"]["name"]
    if protocol == "a2s":  # whose "mean F" is the F at the adaptive threshold
        scores.setdefault("adaptive_f", scores["mean_f"])
    return ResultRow(
        method=evaluation.method,
        dataset=evaluation.folder.dataset.name,
        protocol=protocol,
        scores=scores,
        notes=tuple(tables.list_notes(evaluation.scores)),
        maps=str(evaluation.folder.root),
    )


def describe_network(network: Network, evaluation: Evaluation) -> ResultRow:
    """Return the row of a network, from its checkpoint and what its run and maps have recorded."""
    weights = checkpoint.read(training.locate_weights(network), None)
    module = checkpoint.build(weights)
    frozen.freeze_encoder(module)
    trained = sum(weight.numel() for weight in module.parameters() if weight.requires_grad)
    cost = read_cost(evaluation.folder)
    return replace(
        describe_baseline(evaluation),
        variant=variants.name_variant(weights.stage.name),
        backbone=_name_backbone(module, weights.stage.network),
        trained_parameters=trained,
        frozen_parameters=cost["parameters"] - trained if "parameters" in cost else None,
        training_seconds=training.sum_training_seconds(network),
        frames_per_second=cost.get("fps"),
        device=cost.get("device"),
        paper=papers.find_quote(network, evaluation.folder.dataset.name),
    )


def _name_backbone(module: object, options: object) -> str | None:
    names = (getattr(module, "backbone_name", None), getattr(options, "backbone", None))
    return next((name for name in names if isinstance(name, str)), None)


def format_terminal(rows: Sequence[ResultRow]) -> list[Table | str]:
    """Return a table for each dataset, each followed by its footnotes."""
    parts: list[Table | str] = []
    for group in _group_by_dataset(rows):
        table = make_table(_format_title(group), TEXT_COLUMNS, NUMBER_COLUMNS)
        for row in group:
            table.add_row(*_format_cells(row))
        parts += [table, *_list_footnotes(group)]
    return parts


def format_markdown(rows: Sequence[ResultRow]) -> str:
    """Return the tables of `format_terminal` as Markdown."""
    lines = []
    for group in _group_by_dataset(rows):
        lines += [f"**{_escape_markdown(_format_title(group))}**", ""]
        lines.append(_join_cells([*TEXT_COLUMNS, *NUMBER_COLUMNS]))
        lines.append("|" + " --- |" * len(TEXT_COLUMNS) + " ---: |" * len(NUMBER_COLUMNS))
        lines += [_join_cells(_format_cells(row)) for row in group]
        lines += ["", *(f"- {_escape_markdown(note)}" for note in _list_footnotes(group)), ""]
    return "\n".join(lines)


def _group_by_dataset(rows: Sequence[ResultRow]) -> list[list[ResultRow]]:
    datasets = dict.fromkeys(row.dataset for row in rows)
    return [[row for row in rows if row.dataset == dataset] for dataset in datasets]


def _format_title(rows: Sequence[ResultRow]) -> str:
    first = rows[0]
    frames = counted(first.scores["frames"], "frame")
    return f"{tables.escape_name(first.dataset)}, {frames}, protocol {first.protocol}"


def _format_cells(row: ResultRow) -> list[str]:
    paper = "-"
    if row.paper is not None:
        key, value = next(iter(row.paper.scores.items()))
        paper = f"{METRICS[key].heading} {tables.format_metric(value)}"
    return [
        tables.escape_name(row.label),
        tables.escape_name(row.backbone or "-"),
        *(tables.format_metric(row.scores.get(key)) for key in METRIC_COLUMNS),
        _format_count(row.trained_parameters),
        _format_count(row.frozen_parameters),
        "-" if row.training_seconds is None else format_duration(row.training_seconds),
        "-" if row.frames_per_second is None else f"{row.frames_per_second:.1f}",
        paper,
    ]


def _format_count(count: int | None) -> str:
    """Return a number of parameters, such as 640, 85 k or 22.1 M."""
    if count is None:
        return "-"
    if count >= 10**6:
        return f"{count / 10**6:.1f} M"
    return f"{count / 10**3:.0f} k" if count >= 10**4 else str(count)


def _list_footnotes(rows: Sequence[ResultRow]) -> list[str]:
    notes = []
    if devices := list(dict.fromkeys(row.device for row in rows if row.device)):
        notes.append(
            "trained, frozen: parameters. training: all steps, without packing, caching features "
            f"and validation. frames/s: the network alone, on {' or '.join(devices)}."
        )
    for row in rows:
        if row.notes:
            notes.append(f"{row.label}: {'; '.join(row.notes)}.")
        if row.paper is not None:
            notes.append(f"{row.method}: quoted from {row.paper.source}.")
    if any(row.variant for row in rows):
        notes.append(
            "(cpu): a small variant behind a frozen encoder, not the network of the paper. Such "
            "rows do not rank the papers."
        )
    return notes


def _join_cells(cells: Sequence[str]) -> str:
    return f"| {' | '.join(map(_escape_markdown, cells))} |"


def _escape_markdown(text: str) -> str:
    return re.sub(r"([\\`*\[\]<>&|~$]|\b_|_\b)", r"\\\1", text)
