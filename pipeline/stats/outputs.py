"""Showing a table of frames: in the terminal, as CSV, and as a contact sheet."""

import math
import shutil
import sys
from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby
from pathlib import Path
from typing import Any

import numpy as np
from rich.table import Table

from vsodpipe.datasets.attributes.dataset_file import format_cell
from vsodpipe.io import contact_sheet
from vsodpipe.io.files import lock_path, replace_atomically
from vsodpipe.io.text import escape_csv
from vsodpipe.manifest import preview
from vsodpipe.runtime.progress import escape_unprintable
from vsodpipe.runtime.tables import make_table
from vsodpipe.stats.columns import COLUMNS, DECIMALS, FLAGS, MEASURES, TEXTS
from vsodpipe.stats.distributions import BINS, QUANTILES, HistogramCell
from vsodpipe.stats.measure import resize_array
from vsodpipe.stats.table import FrameTable
from vsodpipe.stats.video_attributes import VideoAttributes

MAX_LISTED_FINDINGS = 25
"""Findings of one kind that the terminal shows."""
PREVIEW_HEIGHT = 160
"""Height of a frame on the contact sheet, in pixels."""
WIDE_TERMINAL = 120
"""Characters per line from which the names of all measures fit side by side."""

Summary = Mapping[str, Any]


def tabulate_videos(videos: Sequence[Summary]) -> Iterator[Table]:
    """Yield a table for each dataset, without the measures that none of its videos has."""
    by_dataset: dict[str, list[Summary]] = {}
    for video in videos:
        by_dataset.setdefault(video["dataset"], []).append(video)
    for dataset, rows in by_dataset.items():
        names = [name for name in MEASURES if any(row[name] is not None for row in rows)]
        headings = ["frames", *map(_format_heading, names)]
        title = f"{escape_unprintable(dataset)}: the medians of each video (video.NAME in --where)"
        table = make_table(title, ["video"], headings)
        for row in rows:
            numbers = (_format_value(name, row[name]) for name in names)
            table.add_row(escape_unprintable(row["video"]), str(row["frames"]), *numbers)
        yield table


def tabulate_distributions(distributions: Mapping[str, Summary]) -> Table:
    """Return a row for each measure of the frames: its unit, quantiles and histogram."""
    quantiles = [f"p{percent}" for percent in QUANTILES]
    table = make_table("The distribution over all frames", ["column", "unit"], quantiles)
    table.add_column("histogram", min_width=BINS // 2, width=None if _is_wide() else BINS // 2)
    outliers = []
    for name in (name for name in MEASURES if name in distributions):
        about = distributions[name]
        low, high = (_format_value(name, end) for end in about["range"])
        numbers = (_format_value(name, about[quantile]) for quantile in quantiles)
        table.add_row(
            name, about["unit"], *numbers, HistogramCell(about["counts"], f"{low} to {high}")
        )
        if about["range"][1] < about["p100"]:
            outliers.append(f"{high} for {name}")
    ends = f", or to {', '.join(outliers)}, with the rest in the last bar" if outliers else ""
    table.caption = f"Histograms go from p0 to p100{ends}."
    table.caption_justify = "left"
    return table


def tabulate_frames(frames: Sequence[Summary], column: str) -> Table:
    """Return a table of the first frames by `column`."""
    table = make_table(f"The first frames by {column}", ["dataset", "video", "frame"], [column])
    for row in frames:
        names = (escape_unprintable(row[key]) for key in ("dataset", "video", "frame"))
        table.add_row(*names, _format_value(column, row[column]))
    return table


def format_findings(findings: Sequence[Summary], *, with_dataset: bool) -> Iterator[str]:
    """Yield the findings as lines of text, under a title for each kind."""
    if not findings:
        yield "No copies, still videos, cuts, bad frames or jumping masks were found."
    for title, group in groupby(findings, lambda finding: finding["title"]):
        members = list(group)
        yield f"{title}:"
        for finding in members[:MAX_LISTED_FINDINGS]:
            dataset = f"{finding['dataset']}/" if with_dataset else ""
            yield f"  {dataset}{finding['video']}: {finding['text']}"
        if len(members) > MAX_LISTED_FINDINGS:
            yield f"  and {len(members) - MAX_LISTED_FINDINGS} more, which --json lists"


def write_csv(file: Path, table: FrameTable) -> None:
    """Write all rows. Names are quoted, flags are 0 or 1, and what is undefined is empty.

    The attributes of each frame's video follow the columns of the table.
    """
    attributes = VideoAttributes([*dict.fromkeys(dataset for dataset, _ in table.videos)])
    columns = (*COLUMNS, *attributes.list_names())

    def format_column(name: str) -> Iterator[str]:
        if name not in COLUMNS:
            values = (attributes.get_value(name, d.name, video.name) for d, video in table.videos)
            cells = [format_cell(int(v) if isinstance(v, bool) else v) for v in values]
            return map(cells.__getitem__, table.video_of_row.tolist())
        if name in TEXTS:
            texts = (escape_csv(text).replace('"', '""') for text in table.list_texts(name))
            return (f'"{text}"' if text else "" for text in texts)
        if name in FLAGS:
            return (str(int(flag)) for flag in table.columns[name])
        return ("" if math.isnan(value) else f"{value:.5g}" for value in table.columns[name])

    with (
        lock_path(file),
        replace_atomically(file) as partial,
        open(partial, "w", encoding="utf-8") as opened,
    ):
        opened.write(",".join(columns) + "\n")
        for cells in zip(*map(format_column, columns), strict=True):
            opened.write(",".join(cells) + "\n")


def write_preview(file: Path, table: FrameTable, notes: Sequence[tuple[int, str]]) -> None:
    """Write a contact sheet of rows, each with a note, between their neighbours in time."""
    rows = []
    for row, note in notes:
        video, frame = table.locate_row(row)
        names = table.name_row(row)
        label = [contact_sheet.shortened(name, preview.MAX_LABEL_LENGTH) for name in names.values()]
        cells = [_draw_frame(table, video, frame + offset) for offset in (-1, 0, 1)]
        rows.append(("\n".join([*label, note]), cells))
    titles = ["frame before", "frame", "next frame"]
    columns = [i for i in range(3) if any(cells[i] is not None for _, cells in rows)]
    rows = [(label, [cells[i] for i in columns]) for label, cells in rows]
    contact_sheet.contact_sheet(rows, [titles[i] for i in columns], file, height=PREVIEW_HEIGHT)


def _draw_frame(table: FrameTable, number: int, frame: int) -> contact_sheet.Cell:
    """Return a frame with its mask, in the aspect ratio of its video; None outside the video."""
    dataset, video = table.videos[number]
    if not 0 <= frame < len(video.frames):
        return None
    height = 2 * PREVIEW_HEIGHT
    size = (height, int(np.clip(height * video.size[1] / video.size[0], 1, 4 * height)))
    entry = video.frames[frame]
    image = resize_array(dataset.read_image(entry, size=video.size), size)
    if entry.gt is None:
        return image
    mask = dataset.read_mask(entry, size=video.size)
    return preview.overlay_mask(image, resize_array(mask.view(np.uint8), size) > 0)


def _is_wide() -> bool:
    return not sys.stdout.isatty() or shutil.get_terminal_size().columns >= WIDE_TERMINAL


def _format_heading(name: str) -> str:
    """Return the name of a measure, on two lines if the terminal is narrow."""
    return name if _is_wide() else name.replace("_", "_\n").replace("ness", "\nness")


def _format_value(name: str, value: float | None) -> str:
    return "" if value is None else f"{value:.{DECIMALS[name]}f}"
