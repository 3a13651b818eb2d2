"""Results as tables: for the terminal, CSV, Markdown and LaTeX.

There is one table per dataset, with methods as rows and metrics as columns. The best value of a
column is bold, unless it is the only one; in LaTeX, the second best is underlined. The columns are
the protocol's main metrics unless others are chosen; CSV has all metrics of all videos.
Names are escaped for each format.
"""

import csv
import io
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from pylatexenc import latexencode
from rich.table import Table
from rich.text import Text

from vsodpipe.errors import counted
from vsodpipe.io.text import escape_csv
from vsodpipe.runtime import progress
from vsodpipe.runtime.tables import make_table
from vsodpipe.score.metrics.table import METRICS
from vsodpipe.score.protocols import Metric
from vsodpipe.score.results import DatasetResult, EvalResult, ResultsByMethod

FRAME_RULES = {
    "trim": "without first and last masks",
    "inner": "without first and last frames",
    "all": "all annotated frames",
    "non-empty": "frames with a non-empty mask",
}
"""The values of `Protocol.frames` in the words of a title."""
DIGITS = 3
"""Decimal places in all tables but CSV."""
_LATEX_MARKS = {ord("|"): r"\textbar{}", ord("†"): r"$^\dagger$"}
"""LaTeX's default font prints a plain bar as a dash, and the dagger marks a footnote."""
_LATEX_ENCODER = latexencode.UnicodeToLatexEncoder(
    conversion_rules=[
        latexencode.UnicodeToLatexConversionRule(latexencode.RULE_DICT, _LATEX_MARKS),
        "defaults",
    ],
    unknown_char_warning=False,
)
Row = Mapping[str, Any]
"""Key of a metric -> its value."""
Rows = Sequence[tuple[str, Row]]
"""Names and scores; names may repeat."""


@dataclass(frozen=True)
class MetricTable:
    """The content of a table, in any format."""

    title: str
    first: str
    """Heading of the column of names. Only in a table of `method`, values are ranked."""
    rows: Rows
    metrics: Sequence[Metric]
    total: Row | None = None

    def list_cells(self) -> Iterable[tuple[str, list[tuple[str, int]]]]:
        """Return the rows as `_rank_cells` does."""
        if self.first == "method":
            return _rank_cells(self.rows, self.metrics)
        return [
            (name, [(text, 0) for text in _format_row(row, self.metrics)])
            for name, row in self.rows
        ]


def group_by_dataset(result: EvalResult) -> dict[str, dict[str, DatasetResult]]:
    """Return dataset -> method -> scores, in the order of the result."""
    by_dataset: dict[str, dict[str, DatasetResult]] = {}
    for method, of_method in result["methods"].items():
        for dataset, scored in of_method["datasets"].items():
            by_dataset.setdefault(dataset, {})[method] = scored
    return by_dataset


def choose_columns(
    scored: DatasetResult, chosen: Sequence[Metric] = (), percent: bool = False
) -> list[Metric]:
    """Return the columns of a table: the chosen metrics, else those of the protocol."""
    keys = [metric.key for metric in chosen] or scored["protocol"]["headline"]
    return [get_column(key, percent) for key in keys]


def get_column(key: str, percent: bool) -> Metric:
    """Return the metric `key`, which is printed as a percentage if `percent`."""
    return METRICS[key].as_percentage() if percent else METRICS[key]


def make_terminal_tables(
    result: EvalResult, chosen: Sequence[Metric] = (), percent: bool = False
) -> list[Table]:
    """Return the tables for the terminal: per video and in total, with methods side by side."""
    tables = []
    for dataset, methods in group_by_dataset(result).items():
        first = next(iter(methods.values()))
        metrics = choose_columns(first, chosen, percent)
        title = make_title(dataset, methods)
        if len(methods) > 1:
            totals = MetricTable(title, "method", _label_totals(methods), metrics)
            tables.append(make_metric_table(totals))
            if _has_videos(first):
                tables.append(_compare_per_video(metrics[0], methods))
        else:
            videos = _get_rows(first) if _has_videos(first) else {}
            classes = first.get("classes", {}).items()
            rows = [*videos.items(), *((f"class {name}", row) for name, row in classes)]
            unit = "object" if "objects" in first else "video"
            if _list_remarks(first):
                ((label, _),) = _label_totals(methods)
                title = f"{title}; {escape_name(label)}"
            tables.append(
                make_metric_table(MetricTable(title, unit, rows, metrics, first["total"]))
            )
        tables += map(make_metric_table, _list_attribute_tables(dataset, methods, metrics))
    return tables


def _get_rows(scored: DatasetResult) -> Mapping[str, Row]:
    """Return the rows of which the total is made: those of objects, or else of videos."""
    return scored.get("objects") or scored["videos"]


def make_metric_table(table: MetricTable) -> Table:
    """Return a table for the terminal; of methods, the best values are bold."""
    headings = [metric.heading for metric in table.metrics]
    result = make_table(escape_name(table.title), [table.first], headings)
    for name, cells in table.list_cells():
        texts = (_make_bold(text) if rank == 1 else text for text, rank in cells)
        result.add_row(escape_name(name), *texts)
    if table.total is not None:
        result.add_section()
        result.add_row("total", *_format_row(table.total, table.metrics))
    return result


def describe_coverage(scored: DatasetResult) -> str:
    """Return how much of a dataset was evaluated, as text, empty if all of it."""
    counts = scored.get("coverage")
    if not counts:
        return ""
    videos = f"{counts['videos']} of {counted(counts['of_videos'], 'video')}"
    return f"{videos}, {counts['frames']} of {counts['of_frames']} frames"


def describe_selection(scored: DatasetResult) -> str:
    """Return how the frames of a dataset were filtered, as text, empty if they were not."""
    selections = scored.get("selections")
    if not selections:
        return ""
    conditions = ", then ".join(step.get("where") or step["option"] for step in selections)
    frames = f"{scored['selected_frames']} of {selections[0]['of_frames']} frames"
    return f"filtered to {frames} {'where' if selections[0].get('where') else 'by'} {conditions}"


def list_notes(scored: DatasetResult) -> list[str]:
    """Return remarks on the results of a dataset, such as `epoch 2 of 400`."""
    void = "without void pixels" if scored["protocol"].get("skips_void") else ""
    remarks = (describe_selection(scored), describe_coverage(scored), void)
    return [*filter(None, remarks), *scored.get("notes", ())]


def as_csv(result: EvalResult, chosen: Sequence[Metric] = (), percent: bool = False) -> str:
    """Return a row per method, dataset and video, with the `chosen` metrics or all.

    By object, a row is that of VIDEO_ID. The last row of a dataset is its total. There are
    additional columns `coverage`, `notes` and `selection` if any total has them. Means by attribute
    come before the total. They have no `video`, but the last two columns, `attribute` and `videos`.
    """
    sets = [
        (dataset, method, scored)
        for dataset, methods in group_by_dataset(result).items()
        for method, scored in methods.items()
    ]
    every = [row for _, _, scored in sets for row in (*scored["videos"].values(), scored["total"])]
    candidates = [metric.key for metric in chosen] or list(METRICS)
    keys = [key for key in candidates if any(key in row for row in every)]
    scales = {key: get_column(key, percent).scale for key in keys}
    remarks = {
        "coverage": describe_coverage,
        "notes": lambda s: "; ".join(s.get("notes", ())),
        "selection": describe_selection,
    }
    remarks = {name: of for name, of in remarks.items() if any(of(s) for _, _, s in sets)}
    columns = ["method", "dataset", "protocol", "video", "frames", *keys, *remarks]
    if any("attributes" in scored for _, _, scored in sets):
        columns += ["attribute", "videos"]
    out = io.StringIO()
    writer = csv.DictWriter(out, columns, lineterminator="\n")
    writer.writeheader()

    def write_row(row: Row, **texts: str) -> None:
        numbers = {k: f"{row[k] * scales[k]:.6f}" for k in keys if row.get(k) is not None}
        escaped = {column: escape_csv(text) for column, text in texts.items()}
        writer.writerow({"frames": row.get("frames"), **numbers, **escaped})

    for dataset, method, scored in sets:
        names = {"method": method, "dataset": dataset, "protocol": scored["protocol"]["name"]}
        for video, row in _get_rows(scored).items():
            write_row(row, **names, video=video)
        for attribute, row in scored.get("attributes", {}).items():
            write_row(row, **names, attribute=attribute, videos=str(row["videos"]))
        total = "total" if "total" not in scored["videos"] else "total of all videos"
        notes = {column: describe(scored) for column, describe in remarks.items()}
        write_row(scored["total"], **names, video=total, **notes)
    return out.getvalue()


def as_markdown(result: EvalResult, chosen: Sequence[Metric] = (), percent: bool = False) -> str:
    """Return one Markdown table per dataset, with the best values in bold, and any by attribute."""
    return "\n".join(map(format_markdown_table, _list_paper_tables(result, chosen, percent)))


def as_latex(result: EvalResult, chosen: Sequence[Metric] = (), percent: bool = False) -> str:
    """Return the same for `booktabs`: best values bold, second best underlined."""
    return "\n".join(map(format_latex_table, _list_paper_tables(result, chosen, percent)))


def _list_paper_tables(
    result: EvalResult, chosen: Sequence[Metric], percent: bool
) -> Iterator[MetricTable]:
    """Yield the totals of all methods on each dataset, and their means by attribute."""
    for dataset, methods in group_by_dataset(result).items():
        metrics = choose_columns(next(iter(methods.values())), chosen, percent)
        yield MetricTable(make_title(dataset, methods), "method", _label_totals(methods), metrics)
        yield from _list_attribute_tables(dataset, methods, metrics)


def _list_attribute_tables(
    dataset: str, methods: ResultsByMethod, metrics: Sequence[Metric]
) -> Iterator[MetricTable]:
    for method, scored in methods.items():
        if means := scored.get("attributes"):
            rows = [(f"{name} ({row['videos']})", row) for name, row in means.items()]
            yield MetricTable(
                f"{dataset} by attribute, {method}", "attribute (videos)", rows, metrics
            )


def format_markdown_table(table: MetricTable) -> str:
    """Return a table in Markdown; of methods, the best values are bold."""
    rows = [
        [escape_markdown(name), *(f"**{text}**" if rank == 1 else text for text, rank in cells)]
        for name, cells in table.list_cells()
    ]
    if table.total is not None:
        rows.append(["**total**", *_format_row(table.total, table.metrics)])
    headings = [table.first, *(metric.heading for metric in table.metrics)]
    return join_markdown_rows(table.title, headings, rows)


def join_markdown_rows(title: str, headings: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Return a table of a column of names and columns of numbers, whose cells are Markdown."""
    alignments = ["---", *["---:"] * (len(headings) - 1)]
    lines = [f"| {' | '.join(cells)} |" for cells in (headings, alignments, *rows)]
    return "\n".join([f"**{escape_markdown(title)}**", "", *lines]) + "\n"


def format_latex_table(table: MetricTable) -> str:
    """Return a table for `booktabs`; of methods, the two best values are marked."""
    styles = {0: "{}", 1: "\\textbf{{{}}}", 2: "\\underline{{{}}}"}
    rows = [
        [escape_latex(name), *(styles[rank].format(text) for text, rank in cells)]
        for name, cells in table.list_cells()
    ]
    sections = [rows]
    if table.total is not None:
        sections.append([["total", *_format_row(table.total, table.metrics)]])
    headings = [table.first.capitalize(), *map(format_latex_heading, table.metrics)]
    return join_latex_rows(table.title, headings, *sections)


def join_latex_rows(title: str, headings: Sequence[str], *sections: Sequence[Sequence[str]]) -> str:
    """Return the same as `join_markdown_rows` in LaTeX, with a rule above each section of rows."""
    lines = [
        f"% {escape_name(title)}; \\usepackage{{booktabs}}",
        f"\\begin{{tabular}}{{l{'c' * (len(headings) - 1)}}}",
        "\\toprule",
        join_latex_cells(headings),
    ]
    for rows in sections:
        lines += ["\\midrule", *map(join_latex_cells, rows)]
    return "\n".join([*lines, "\\bottomrule", "\\end{tabular}"]) + "\n"


def join_latex_cells(cells: Sequence[str]) -> str:
    return " & ".join(cells) + r" \\"


def format_latex_heading(metric: Metric) -> str:
    """Return the symbol of a metric, with an arrow that points to better values."""
    arrow = r"$\downarrow$" if metric.less else r"$\uparrow$"
    return f"{metric.latex or metric.heading}~{arrow}"


def _format_row(row: Row, metrics: Sequence[Metric]) -> list[str]:
    return [format_metric(row.get(metric.key), metric.scale) for metric in metrics]


def escape_name(name: str) -> str:
    """Return a name on one line, with control characters escaped."""
    return " ".join(progress.escape_unprintable(name).split())


def format_metric(value: float | None, scale: int = 1) -> str:
    """Format a metric for a table, as 0.868, or as 86.8 with a `scale` of 100; a dash for None."""
    digits = DIGITS - 2 if scale == 100 else DIGITS
    return "-" if value is None else f"{value * scale:.{digits}f}"


def make_title(dataset: str, methods: ResultsByMethod) -> str:
    """Return the title of a table: dataset, number of videos, and protocol."""
    first = next(iter(methods.values()))
    protocol = first["protocol"]
    kind = "videos" if _has_videos(first) else "images"
    count = f"{max(scored['total']['videos'] for scored in methods.values())}"
    of = f" of {first['of_videos']}" if "of_videos" in first else ""
    if count == "1" and not of:
        kind = kind.removesuffix("s")
    kind += f", {first['total']['objects']} objects" if "objects" in first else ""
    usual = f" instead of {first['card_protocol']}" if "card_protocol" in first else ""
    return (
        f"{escape_name(dataset)}, {count}{of} {kind}, protocol {protocol['name']}{usual}, "
        f"{FRAME_RULES[protocol['frames']]}"
    )


def _has_videos(scored: DatasetResult) -> bool:
    """Return whether there are videos, and not only still images."""
    return any(row["frames"] > 1 for row in scored["videos"].values())


def _list_remarks(scored: DatasetResult) -> list[str]:
    """Return the variant of a method, such as `cpu`, and the notes on its results."""
    return [*filter(None, [scored.get("variant")]), *list_notes(scored)]


def _label_totals(methods: ResultsByMethod) -> list[tuple[str, Row]]:
    """Return name and total of each method, with remarks behind the name."""
    return [
        (
            f"{method} ({', '.join(_list_remarks(scored))})" if _list_remarks(scored) else method,
            scored["total"],
        )
        for method, scored in methods.items()
    ]


def _compare_per_video(metric: Metric, methods: ResultsByMethod) -> Table:
    """Return a table of one metric per video, with one column per method."""
    names = [escape_name(method) for method in methods]
    result = make_table(f"{metric.heading} per video", ["video"], names)
    for video in dict.fromkeys(video for s in methods.values() for video in s["videos"]):
        rows = [(name, scored["videos"].get(video, {})) for name, scored in methods.items()]
        cells = [cell for _, (cell,) in _rank_cells(rows, [metric])]
        texts = (_make_bold(text) if rank == 1 else text for text, rank in cells)
        result.add_row(escape_name(video), *texts)
    return result


def _make_bold(text: str) -> Text:
    return Text.assemble((text, "bold"))


def _rank_cells(
    rows: Rows, metrics: Sequence[Metric]
) -> Iterator[tuple[str, list[tuple[str, int]]]]:
    """Yield the name of each row, and its numbers as text with their rank: 1, 2, or 0 for others.

    Equal texts share their rank.
    """
    ranks = []
    for metric in metrics:
        values = [row[metric.key] for _, row in rows if row.get(metric.key) is not None]
        values.sort(reverse=not metric.less)
        order = dict.fromkeys(format_metric(value, metric.scale) for value in values)
        ranks.append(dict(zip(order, (1, 2), strict=False)) if len(values) > 1 else {})
    for name, row in rows:
        texts = _format_row(row, metrics)
        yield name, [(text, rank.get(text, 0)) for text, rank in zip(texts, ranks, strict=True)]


def escape_markdown(name: str) -> str:
    """Escape everything in a name that Markdown or HTML would interpret."""
    text = re.sub(r"([\\`*\[\]<>&|~$])", r"\\\1", escape_name(name))
    return re.sub(r"(?<![^\W_])_|_(?![^\W_])", r"\_", text)  # inside a word it is plain text


def escape_latex(name: str) -> str:
    """Escape everything in a name that LaTeX would interpret."""
    text = _LATEX_ENCODER.unicode_to_latex(escape_name(name))
    text = text.replace("--", "-{}-")  # which would become a dash
    # a row that begins with [ or * would be an option of the row above
    return f"{{}}{text}" if text.startswith(("[", "*")) else text
