"""Selecting the frames of a manifest with an expression of `--where`."""

import numpy as np

from vsodpipe.errors import DataError, counted, few, shell
from vsodpipe.manifest import subset
from vsodpipe.manifest.schema import Manifest, Selection, Video
from vsodpipe.manifest.source import Source
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stats import leaks, where
from vsodpipe.stats.results import keep_part
from vsodpipe.stats.table import FrameTable, compute_table, list_frames


def select_frames(source: Source, expression: where.Expression, reporter: Reporter) -> Manifest:
    """Return the manifest of the frames for which `expression` holds, and report each term.

    A gap in a video becomes a cut. A dataset that keeps all its frames is not marked as a
    selection. Raises DataError if no frame is left.
    """
    knows_cuts = all(v.cuts is not None for s in source.manifest.datasets for v in s.videos)
    is_measured = where.needs_measures(expression) or not (knows_cuts or expression.attributes)
    if not is_measured:
        table = list_frames(source)
    else:
        table = compute_table(source, reporter, with_duplicates=where.needs_duplicates(expression))
    terms = list(where.evaluate_terms(expression, table))
    reports = [_describe_term(term, table) for term in terms]
    is_selected = np.logical_and.reduce([term.rows for term in terms])
    if not is_selected.any():
        raise DataError(
            f"--where selects none of the {len(table)} frames: {'; '.join(reports)}. Relax it; "
            "vsodpipe stats shows the values."
        )
    for report in reports:
        reporter.say(report)
    reporter.say(f"selected {np.count_nonzero(is_selected)} of {counted(len(table), 'frame')}")
    thresholds = {name: value for term in terms for name, value in term.thresholds.items()}
    is_by_video = bool(expression.attributes) and where.is_about_videos(expression)
    all_rows = map(table.get_rows, range(len(table.videos)))
    splits = []
    for split in source.manifest.datasets:
        pairs = list(zip(split.videos, all_rows, strict=False))
        is_whole = all(is_selected[rows].all() for _, rows in pairs)
        # selections of earlier versions have lost the ends of their videos
        marks_ends = not is_whole and not split.is_filtered
        parts = (
            _select_in_video(
                video, is_selected[rows], table.columns["cut"][rows], marks_ends, is_measured
            )
            for video, rows in pairs
        )
        if is_by_video:
            parts = (video if is_selected[rows.start] else None for video, rows in pairs)
        if not (videos := tuple(video for video in parts if video is not None)):
            reporter.warn(f"{split.dataset}: --where selects none of its frames, so it is left out")
            continue
        if is_by_video:  # like --video, it leaves the videos as they are
            splits.append(subset.keep_videos(split, videos, shell("--where", expression.text)))
            continue
        selection = Selection(where=expression.text, thresholds=thresholds, of_frames=split.frames)
        selections = split.selections if is_whole else (*(split.selections or ()), selection)
        splits.append(split.model_copy(update={"videos": videos, "selections": selections}))
    if np.count_nonzero(is_selected) <= leaks.MAX_COMPARED_FRAMES:
        _keep_thumbnails(table, is_selected, reporter)
    return source.manifest.model_copy(update={"datasets": tuple(splits)})


def evaluate_videos(source: Source, expression: where.Expression) -> dict[leaks.VideoKey, bool]:
    """Return whether an expression that `is_about_videos` holds for each video."""
    table = list_frames(source)
    rows = np.logical_and.reduce([term.rows for term in where.evaluate_terms(expression, table)])
    keys = ((dataset.name, video.name) for dataset, video in table.videos)
    return dict(zip(keys, rows[table.offsets[:-1]].tolist(), strict=True))


def _keep_thumbnails(table: FrameTable, is_selected: where.Rows, reporter: Reporter) -> None:
    """Keep the thumbnails of videos that lose some frames, so that splitting reads none again."""
    for number, (dataset, video) in enumerate(table.videos):
        positions = np.flatnonzero(is_selected[table.get_rows(number)])
        if 0 < len(positions) < len(video.frames):
            if not keep_part(dataset, video, positions.tolist(), reporter):
                return


def _select_in_video(
    video: Video, is_selected: where.Rows, is_cut: where.Rows, marks_ends: bool, is_measured: bool
) -> Video | None:
    """Return a video with only the selected frames; None if there are none."""
    positions = np.flatnonzero(is_selected)
    if not len(positions):
        return None
    cuts = tuple((1 + np.flatnonzero((np.diff(positions) > 1) | is_cut[positions[1:]])).tolist())
    part = video.keep_frames(positions.tolist()) if len(positions) < len(video.frames) else video
    names = set(part.list_names())
    knows_ends = marks_ends or video.ends is not None
    ends = tuple(name for name in video.list_ends() if name in names) if knows_ends else None
    knows_cuts = is_measured or cuts or video.cuts is not None
    inner_ends = tuple(name for name in video.list_inner_ends() if name in (ends or ()))
    fields = {"cuts": cuts if knows_cuts else None, "ends": ends, "inner_ends": inner_ends or None}
    return part.model_copy(update=fields)


def _describe_term(term: where.TermResult, table: FrameTable) -> str:
    """Return what a term removes by itself, whatever the other terms do."""
    values = ", ".join(f"{name} = {value:.4g}" for name, value in term.thresholds.items())
    text = f"{term.text} ({values})" if values else term.text
    text += f" removes {counted(int(np.count_nonzero(~term.rows)), 'frame')}"
    if undefined := np.count_nonzero(term.undefined & ~term.rows):
        text += f", {undefined} of them without a value"
    emptied = np.flatnonzero(~np.logical_or.reduceat(term.rows, table.offsets[:-1])).tolist()
    if emptied:
        is_one_dataset = table.videos[0][0] is table.videos[-1][0]
        names = [table.name_video(video, video if is_one_dataset else None) for video in emptied]
        text += f", and all of {counted(len(emptied), 'video')}: {few(names, 10)}"
    return text
