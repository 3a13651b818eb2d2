"""The metric tables of the report.

`load_or_evaluate` gets the metrics in the JSON form of `vsodpipe eval`, and `build_score_tables`
rearranges them for `report.js`. `rank_videos` serves the choice of example images. A `Folder` is
the saliency maps of one method on one dataset.
"""

import math
import statistics
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, TypedDict

from vsodpipe.runtime.progress import Reporter, escape_unprintable
from vsodpipe.score import evaluate, saved, tables
from vsodpipe.score.evaluate import EvalOptions
from vsodpipe.score.map_records import get_details
from vsodpipe.score.match_maps import Folder
from vsodpipe.score.metrics.table import METRICS
from vsodpipe.score.results import DatasetResult, EvalResult, ResultsByMethod

CURVES = ("precision", "recall", "f_curve")


class NetworkCost(TypedDict, total=False):
    """The size and the speed of a network, as far as its saliency maps record them."""

    parameters: int
    flops: int
    flops_note: str
    """The input for which the FLOPs were counted, or why they were not counted."""
    fps: float
    """Frames per second on `device`."""
    device: str


def load_or_evaluate(
    folders: Sequence[Folder],
    options: EvalOptions,
    reporter: Reporter,
    evaluated: Mapping[Path, DatasetResult] | None = None,
) -> EvalResult:
    """Return the metrics of all `folders`, and compute only those that are not available yet.

    Args:
        folders: The saliency maps. A folder's `scores.json` is reused if it is up to date.
        options: How to evaluate.
        reporter: Receives progress and warnings.
        evaluated: Resolved path of a folder -> scores that the caller already has.
    """
    evaluated = evaluated or {}
    saved_scores = {}
    for folder in folders:
        scores = evaluated.get(folder.path.resolve())
        if not scores:
            scores = saved.load(folder, options.of(folder), reporter)
        if scores is not None:
            saved_scores[folder.path] = options.mark(scores)
    pending_folders = [folder for folder in folders if folder.path not in saved_scores]
    new_scores = evaluate.by_folder(pending_folders, options, reporter) if pending_folders else {}
    return evaluate.collected(folders, saved_scores | new_scores, reporter)


def build_score_tables(result: EvalResult, folders: Sequence[Folder]) -> list[dict[str, Any]]:
    """Return the protocol and scores of each dataset, as shown on the page.

    Control characters in names are escaped, and curves are rounded to 5 digits.
    """
    rows = []
    for dataset, methods in tables.group_by_dataset(result).items():
        first_evaluation = next(iter(methods.values()))
        main_metrics = first_evaluation["protocol"]["headline"]
        split = next(folder.dataset.split for folder in folders if folder.dataset.name == dataset)
        folder_by_method = {f.method: f for f in folders if f.dataset.name == dataset}
        is_still = all(len(video.frames) == 1 for video in split.videos)
        videos = [] if is_still else _list_videos(methods)
        rows.append(
            {
                "name": escape_unprintable(dataset),
                "protocol": first_evaluation["protocol"],
                "of_videos": first_evaluation.get("of_videos"),
                "card_protocol": first_evaluation.get("card_protocol"),
                "headline": main_metrics,
                "still": is_still,
                "methods": [
                    _build_method_row(method, evaluation, folder_by_method[method], videos)
                    for method, evaluation in methods.items()
                ],
            }
        )
    return rows


def _build_method_row(
    method: str, evaluation: DatasetResult, folder: Folder, videos: Sequence[str]
) -> dict[str, Any]:
    """Return the table row of one method on one dataset, with the metrics of `videos`."""
    curves = {}
    for name in CURVES:
        if name in evaluation["curves"]:
            curves[name] = [round(value, 5) for value in evaluation["curves"][name]]
    classes = evaluation.get("classes", {})
    return {
        "name": escape_unprintable(method),
        "variant": evaluation.get("variant"),
        "total": evaluation["total"],
        **read_cost(folder),
        "means": {key: value for key, value in evaluation.items() if key.endswith("_mean")},
        "classes": {escape_unprintable(name): row for name, row in classes.items()},
        "videos": {escape_unprintable(video): evaluation["videos"].get(video) for video in videos},
        "maps": evaluation["maps"],
        "record": evaluation["record"],
        "notes": tables.list_notes(evaluation),
        "skipped": list(map(escape_unprintable, evaluation["skipped_videos"])),
        "empty_masks": evaluation["empty_masks"],
        "resized_maps": evaluation["resized_maps"],
        "curves": curves,
    }


def read_cost(folder: Folder) -> NetworkCost:
    """Return the network's parameters, FLOPs, throughput and device from the maps' metadata.

    The throughput is the median over the videos; it is omitted if several devices were used.
    """
    provenances = [get_details(record) for record in saved.read_records(folder).values()]
    parameter_counts = _keep_positive(provenance.get("parameters") for provenance in provenances)
    rates = _keep_positive(provenance.get("frames_per_second") for provenance in provenances)
    devices = {
        str(provenance.get("device"))
        for provenance in provenances
        if "frames_per_second" in provenance
    }
    cost: NetworkCost = {"parameters": parameter_counts[0]} if parameter_counts else {}
    for provenance in provenances:
        if _keep_positive([provenance.get("flops")]):
            cost["flops"] = provenance["flops"]
            cost["flops_note"] = f"FLOPs for a frame of {provenance.get('flops_input')}"
            if left_out := provenance.get("flops_left_out"):
                cost["flops_note"] += f"; not counted: {left_out}"
            break
        if "flops_problem" in provenance:
            cost["flops_note"] = f"FLOPs not counted: {provenance['flops_problem']}"
    if rates and len(devices) == 1:
        cost |= {"fps": statistics.median(rates), "device": escape_unprintable(*devices)}
    return cost


def _keep_positive[Number: float](numbers: Iterable[Number | None]) -> list[Number]:
    """Return the finite, positive numbers. A damaged record can have values of any type."""
    return [n for n in numbers if isinstance(n, int | float) and 0 < n < math.inf]


def collect_video_scores(methods: ResultsByMethod, video: str, key: str) -> list[float]:
    """Return the metric `key` of a video, for each method that has a value."""
    rows = (evaluation["videos"].get(video, {}) for evaluation in methods.values())
    return [row[key] for row in rows if row.get(key) is not None]


def _list_videos(methods: ResultsByMethod) -> list[str]:
    """Return the videos that any method has scores of."""
    return list(
        dict.fromkeys(video for evaluation in methods.values() for video in evaluation["videos"])
    )


def rank_videos(methods: ResultsByMethod, key: str) -> list[str]:
    """Return the videos with a value of metric `key`, best mean over the methods first."""
    by_video = {video: collect_video_scores(methods, video, key) for video in _list_videos(methods)}
    means = {video: statistics.fmean(numbers) for video, numbers in by_video.items() if numbers}
    higher_is_better = not METRICS[key].less
    return sorted(means, key=means.__getitem__, reverse=higher_is_better)
