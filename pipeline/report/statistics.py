"""The statistics of the evaluated videos, as `vsodpipe stats` computes them."""

from collections.abc import Sequence
from typing import Any

from vsodpipe.errors import DataError, shell
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score.match_maps import Folder
from vsodpipe.stats import findings, summary
from vsodpipe.stats.results import VideoResults
from vsodpipe.stats.table import assemble_table

MAX_UNMEASURED_FRAMES = 10_000
"""If more frames than this lack cached statistics, the section is omitted.

Measuring this many takes a minute or two.
"""
MAX_VIDEOS = 2000
"""With more videos than this, the section is omitted, to keep the page small."""


def build_statistics_section(
    folders: Sequence[Folder], reporter: Reporter
) -> tuple[dict[str, Any] | None, list[str]]:
    """Compute the report's statistics section for the video datasets of `folders`.

    Returns:
        The data for `stats_table.js`, or None if the section is omitted; and notes for the user
        that explain an omission.
    """
    # A `Folder` is one method's saliency maps on one dataset. Keep one for each dataset.
    dataset_folders = {f.dataset.name: f for f in folders if not f.dataset.split.is_still}.values()
    if not dataset_folders:
        return None, []
    manifests = dict.fromkeys(folder.dataset.source.file for folder in dataset_folders)
    command = shell("vsodpipe", "stats", *manifests)
    if sum(len(folder.dataset.videos) for folder in dataset_folders) > MAX_VIDEOS:
        return None, [f"Statistics of more than {MAX_VIDEOS} videos are not shown. See: {command}"]
    try:
        results = VideoResults([folder.dataset for folder in dataset_folders])
        if results.missing_frames > MAX_UNMEASURED_FRAMES:
            return None, [f"To add the statistics of the videos, first run: {command}"]
        table = assemble_table(results, results.complete(reporter))
    except DataError as error:  # metrics need only the masks
        return None, [f"The statistics of the videos are not shown: {error}"]
    statistics = summary.summarise_table(table, findings.list_findings(table))
    keys = ("flow", "columns", "distributions", "videos", "findings")
    return {key: statistics[key] for key in keys}, []
