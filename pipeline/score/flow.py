"""Evaluate optical flow against ground truth: end-point error and outliers."""

import os
import statistics
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from vsodpipe.errors import DataError, UsageError, counted, few
from vsodpipe.io import images
from vsodpipe.runtime.background import map_ahead
from vsodpipe.runtime.cores import choose_threads
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score import flow_folders
from vsodpipe.score.flow_folders import FlowField, FlowFolder
from vsodpipe.score.metrics.flow_error import FlowError, measure_flow_error
from vsodpipe.score.results import FlowEvalResult, FlowMethodResult, MetricRow

THREAD_BYTES = 2**27
"""Memory of a thread that compares two flow fields of 1080p."""


@dataclass(frozen=True)
class FieldPair:
    """The predicted flow of a frame with its ground truth."""

    video: str
    predicted: FlowField
    truth: FlowField


@dataclass(frozen=True)
class MatchedFlow:
    """The flow of one method, paired with the ground truth."""

    pairs: list[FieldPair]
    missing: int
    """Frames of the ground truth without a prediction."""


def evaluate_flow(
    folders: Sequence[Path],
    truth: Path,
    reporter: Reporter,
    *,
    partial: bool = False,
    threads: int | None = None,
) -> FlowEvalResult:
    """Return the errors of each folder of flow against the ground truth, per video and in total.

    Raises DataError for flow images, flow of another size, and, unless `partial`, missing flow.
    """
    truth_videos = flow_folders.find_videos(truth, reporter)
    matched = [_match_flow(folder, truth, truth_videos, reporter, partial) for folder in folders]
    methods: dict[str, FlowMethodResult] = {}
    threads = threads or choose_threads(THREAD_BYTES)
    for name, folder, flow in zip(_name_methods(folders), folders, matched, strict=True):
        errors: dict[str, list[FlowError]] = {}
        with (
            reporter.task(f"eval {name}", len(flow.pairs), "frame") as counter,
            ThreadPoolExecutor(threads) as pool,
        ):
            results = map_ahead(_compare_fields, flow.pairs, pool, threads)
            for pair, error in zip(flow.pairs, results, strict=True):
                counter.advance()
                if error.pixels:
                    errors.setdefault(pair.video, []).append(error)
                else:
                    reporter.warn(f"{pair.truth.place}: left out, as no pixel has known flow")
        if not errors:
            raise DataError(f"{truth}: no pixel has known flow. Check the ground truth.")
        total = summarise_errors([error for video in errors.values() for error in video])
        methods[name] = {
            "folder": str(folder),
            "videos": {video: summarise_errors(of_video) for video, of_video in errors.items()},
            "total": {**total, "videos": len(errors), "missing_frames": flow.missing},
        }
    return {"truth": str(truth), "methods": methods}


def summarise_errors(errors: Sequence[FlowError]) -> MetricRow:
    """Return EPE as the mean over frames, and outliers as a percentage of all their pixels."""
    pixels = sum(error.pixels for error in errors)
    return {
        "epe": statistics.fmean(error.epe for error in errors),
        "outlier_percent": 100 * sum(error.outliers for error in errors) / pixels,
        "frames": len(errors),
        "pixels": pixels,
    }


def _name_methods(folders: Sequence[Path]) -> list[str]:
    """Return a name for each folder: the shortest ends of their paths that all differ."""
    paths = [Path(os.path.abspath(folder)).parts for folder in folders]
    for length in range(1, max(map(len, paths)) + 1):
        names = [Path(*parts[-length:]).as_posix() for parts in paths]
        if len(set(names)) == len(names):
            return names
    raise UsageError("a folder of flow is named twice. Remove one.")


def _match_flow(
    folder: Path, truth: Path, videos: Mapping[str, FlowFolder], reporter: Reporter, partial: bool
) -> MatchedFlow:
    """Pair the flow in `folder` with the `videos` of the ground truth, by video and frame."""
    predicted = flow_folders.find_videos(folder, reporter)
    paired = flow_folders.pair_videos(predicted, videos)
    if not paired and len(predicted) == len(videos) == 1:
        (only,) = predicted.values()
        ((name, reference),) = videos.items()
        if only.folder == folder or reference.folder == truth:  # the user has named the video
            paired = {name: only}
            reporter.say(f"note: {only.folder} and {reference.folder} are taken as the same video")
    pairs: list[FieldPair] = []
    missing: list[str] = []
    tail_frames = 0
    for name, reference in videos.items():
        flow = paired.get(name)
        frames = flow_folders.pair_frames(flow, reference) if flow else {}
        tail = flow.find_tail() if flow else set()
        truth_tail = reference.find_tail()
        for frame, field in reference.fields.items():
            if frame in truth_tail or frames.get(frame) in tail:
                tail_frames += 1
            elif flow and frame in frames:
                pairs.append(FieldPair(name, flow.fields[frames[frame]], field))
            else:
                missing.append(field.place)
    if not pairs:
        raise DataError(
            f"{folder}: no flow matches the ground truth by video and frame number. It has "
            f"{_describe_videos(predicted)}; {truth} has {_describe_videos(videos)}. "
            "Use the same names."
        )
    if missing:
        problem = (
            f"{folder}: no flow for {len(missing)} of {len(missing) + len(pairs)} frames of the "
            f"ground truth (first: {missing[0]})."
        )
        if not partial:
            raise DataError(f"{problem} Compute it, or use --partial.")
        reporter.warn(problem)
    if tail_frames:
        reporter.say(f"note: {folder}: left out {counted(tail_frames, 'frame')} filled by --tail")
    _report_assumptions(folder, predicted, paired, videos, reporter)
    return MatchedFlow(pairs, len(missing))


def _report_assumptions(
    folder: Path,
    predicted: Mapping[str, FlowFolder],
    paired: Mapping[str, FlowFolder],
    truth: Mapping[str, FlowFolder],
    reporter: Reporter,
) -> None:
    """Name the videos without ground truth, and flow that may be of other frame pairs."""
    used = {flow.folder for flow in paired.values()}
    if spare := [name for name, flow in predicted.items() if flow.folder not in used]:
        reporter.say(f"note: {folder}: no ground truth for {few(spare)}")
    for name, flow in paired.items():
        if flow.pairing != truth[name].pairing:
            recorded = flow if flow.record else truth[name]
            reporter.warn(
                f"{recorded.folder} is {flow_folders.describe_pairing(recorded)}. The errors are "
                "only meaningful if the flow that it is compared with is, too."
            )
            break


def _describe_videos(videos: Mapping[str, FlowFolder]) -> str:
    return few([f"{name}/{next(iter(flow.fields))}" for name, flow in videos.items()])


def _compare_fields(pair: FieldPair) -> FlowError:
    truth, valid = pair.truth.read()
    flow, is_predicted = pair.predicted.read()
    images.check_size(
        pair.predicted.place,
        flow.shape[:2],
        truth.shape[:2],
        f"like {pair.truth.place}",
        "Compute the flow at the size of the ground truth.",
    )
    if unknown := int((valid & ~is_predicted).sum()):
        raise DataError(
            f"{pair.predicted.place}: flow is unknown or not finite at {counted(unknown, 'pixel')} "
            "with ground truth. Fill them in, or check that --truth names the ground truth."
        )
    return measure_flow_error(flow, truth, valid)
