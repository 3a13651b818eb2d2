"""One pass over a video: each frame with its flow and the saliency maps of one or more networks.

Networks that take flow get the `scene`, without bars and repeated frames; their saliency maps are
then put back into the frames of the video. An ordinary file is decoded once. Only networks with
references, and flow images normalised by the largest motion of the video, need another pass first.
Memory use does not depend on the length. A network that was trained with bars gets them too.
"""

import bisect
from collections.abc import Generator, Iterator, Sequence
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import partial
from itertools import accumulate, chain, dropwhile
from typing import Literal

import numpy as np

from vsodpipe.io.video.bars import Bars
from vsodpipe.predict.flow.live import LiveFlow
from vsodpipe.predict.inference.background_subtraction import Background, estimate_backgrounds
from vsodpipe.predict.inference.frame_pass import (
    NetworkTask,
    PredictedFrame,
    list_flows,
    predict_frames,
)
from vsodpipe.predict.inputs import scene
from vsodpipe.predict.inputs.repeats import DeduplicatedSource
from vsodpipe.predict.inputs.scene_check import SceneCheck
from vsodpipe.predict.inputs.video_source import TimedFrame, VideoSource
from vsodpipe.runtime.background import run_behind
from vsodpipe.runtime.progress import Reporter

QUEUED_CHECKS = 8
"""Frames that may wait for the thread of the `SceneCheck`: a GPU delivers a batch at once."""

FrameKind = Literal["original", "scene", "scene with bars"]
"""The frames that a network gets."""


def predict_video(
    source: VideoSource,
    tasks: Sequence[NetworkTask],
    reporter: Reporter,
    overlay_flow: LiveFlow | None = None,
    finished: int = 0,
) -> Generator[PredictedFrame]:
    """Yield the frames of a video in order, with the saliency maps of all networks.

    Args:
        source: The video.
        tasks: The networks. Their logs are filled in at the end of the video.
        reporter: Gets warnings about a video that misleads networks with flow.
        overlay_flow: The kind of flow that the frames carry along, for an overlay.
        finished: Frames that an interrupted run has written. They are skipped, except those that
            later saliency maps depend on.

    Raises DataError for frames that cannot be decoded, and for a video too short for flow.
    """
    # A network must get the same frames as if it were alone, so each kind of frames has a pass.
    kinds = [_choose_frames(task) for task in tasks]
    tasks_by_kind: dict[FrameKind, list[NetworkTask]] = {}
    if overlay_flow is not None:  # it is carried by the first pass
        owner = next((task for task in tasks if task.flow == overlay_flow), None)
        tasks_by_kind[_choose_frames(owner) if owner else "scene"] = []
    for kind, task in zip(kinds, tasks, strict=True):
        tasks_by_kind.setdefault(kind, []).append(task)
    has_several_passes = len(tasks_by_kind) > 1
    if source.is_stream and (has_several_passes or _needs_whole_video(tasks, overlay_flow)):
        source = source.with_exact_length()
    if not has_several_passes:
        yield from _run_pass(source, tasks, reporter, overlay_flow, finished)
        return
    with ExitStack() as stack:
        passes: list[Iterator[PredictedFrame]] = []
        for group in tasks_by_kind.values():
            frames = _run_pass(source, group, reporter, None if passes else overlay_flow, finished)
            passes.append(stack.enter_context(closing(frames)))
        for aligned in _align_passes(*passes):
            maps = {k: iter(frame.maps) for k, frame in zip(tasks_by_kind, aligned, strict=True)}
            yield replace(aligned[0], maps=tuple(next(maps[kind]) for kind in kinds))


def _choose_frames(task: NetworkTask) -> FrameKind:
    if task.flow is None:
        return "original"
    return "scene with bars" if task.predictor.keeps_bars else "scene"


def _align_passes(*passes: Iterator[PredictedFrame]) -> Iterator[tuple[PredictedFrame, ...]]:
    """Zip `passes` by frame number: after an interruption, they may resume at different frames."""
    firsts = [next(frames) for frames in passes]
    start = max(frame.number for frame in firsts)
    aligned = (
        dropwhile(lambda frame: frame.number < start, chain([first], rest))
        for first, rest in zip(firsts, passes, strict=True)
    )
    return zip(*aligned, strict=True)


def _has_references(tasks: Sequence[NetworkTask]) -> bool:
    return any(task.predictor.stage.data.references for task in tasks)


def _needs_whole_video(tasks: Sequence[NetworkTask], overlay_flow: LiveFlow | None) -> bool:
    """Return whether the first saliency map depends on all frames."""
    flows = list_flows(tasks, overlay_flow)
    return _has_references(tasks) or any(flow.options.colour == "video" for flow in flows)


def _run_pass(
    source: VideoSource,
    tasks: Sequence[NetworkTask],
    reporter: Reporter,
    overlay_flow: LiveFlow | None,
    finished: int,
) -> Generator[PredictedFrame]:
    """Like `predict_video`, for networks that all get one kind of frames."""
    flows = list_flows(tasks, overlay_flow)
    run_lengths: list[int] = []
    distinct: VideoSource
    if flows:
        keeps_bars = any(task.predictor.keeps_bars for task in tasks)
        if keeps_bars:
            cropped, frames = source, source.frames(reporter.warn)
        else:
            cropped, frames = scene.crop_bars(source, reporter)
        distinct, frames, finished = _drop_repeats(cropped, frames, flows, finished, run_lengths)
        detects_cuts = any(task.predictor.detects_cuts for task in tasks)
        check = SceneCheck(cropped, [task.log for task in tasks], keeps_bars, detects_cuts)
    else:
        cropped = source
        distinct = source
        frames = source.frames(reporter.warn)
        check = None
    if _has_references(tasks):
        distinct = distinct.with_exact_length()
    subtracts_background = any(task.predictor.fixed_camera for task in tasks)
    originals = scene.OriginalFrames(source)
    with ExitStack() as stack:
        predictions = predict_frames(distinct, frames, tasks, reporter, overlay_flow, finished)
        first = next(stack.enter_context(closing(predictions)))
        number = sum(run_lengths[: first.number]) if flows else first.number
        if check and first.number:
            _check_skipped_frames(check, distinct, run_lengths[: first.number], tasks)
        backgrounds = stack.enter_context(closing(estimate_backgrounds(cropped, number)))
        check_behind = stack.enter_context(run_behind(1, QUEUED_CHECKS))
        for frame in chain([first], predictions):
            # the frames of the video that show this frame of the scene
            run = range(number, number + (run_lengths[frame.number] if flows else 1))
            if subtracts_background:
                frame = _subtract_background(frame, next(backgrounds), tasks)
                for _ in run[1:]:
                    next(backgrounds)
            if check:
                masks = [saliency > 0.5 for saliency in frame.maps]
                check_behind(partial(check.add_frame, run, frame.img, masks))
            yield from _restore_frames(frame, run, cropped.bars, originals)
            number = run.stop
    if check:
        check.report(reporter)


def _drop_repeats(
    source: VideoSource,
    frames: Iterator[TimedFrame],
    flows: Sequence[LiveFlow],
    finished: int,
    run_lengths: list[int],
) -> tuple[VideoSource, Iterator[TimedFrame], int]:
    """Return the source of the distinct `frames`, these frames, and how many are `finished`.

    As they are read, `run_lengths` gets how often the video shows each.
    """
    min_frames = 2 * max(flow.options.gap for flow in flows)
    distinct = DeduplicatedSource(**vars(source), min_frames=min_frames)
    if finished:
        distinct = distinct.with_exact_length()
        finished = bisect.bisect_right(list(accumulate(distinct.run_lengths)), finished)

    def read_distinct() -> Iterator[TimedFrame]:
        for run in distinct.split_into_runs(frames):
            run_lengths.append(run.length)
            yield run.frame

    return distinct, read_distinct(), finished


def _check_skipped_frames(
    check: SceneCheck, source: VideoSource, run_lengths: Sequence[int], tasks: Sequence[NetworkTask]
) -> None:
    """Give `check` the frames that an interrupted run has finished, with their saved maps."""
    readers = [task.log.read_map for task in tasks if task.log.read_map]
    if len(readers) < len(tasks):
        return
    number = 0
    for length, frame in zip(run_lengths, source.frames(), strict=False):
        masks = [source.crop(read_map(number)) > 127 for read_map in readers]
        check.add_frame(range(number, number + length), frame.img, masks)
        number += length


def _subtract_background(
    frame: PredictedFrame, background: Background | None, tasks: Sequence[NetworkTask]
) -> PredictedFrame:
    """Refine the saliency maps of the networks that ask for it, if the camera is static."""
    if background is None:
        return frame
    maps = (
        background.refine(saliency, frame.img) if task.predictor.fixed_camera else saliency
        for saliency, task in zip(frame.maps, tasks, strict=True)
    )
    return replace(frame, maps=tuple(maps))


def _restore_frames(
    frame: PredictedFrame, run: range, bars: Bars | None, originals: scene.OriginalFrames
) -> Iterator[PredictedFrame]:
    """Yield the frames `run` of the video, which all show this `frame` of its scene."""
    maps = frame.maps
    flow = frame.flow
    if bars is not None:
        maps = tuple(map(bars.pad, maps))
    if bars is not None and flow is not None:
        no_motion = 255 if flow.dtype == np.uint8 else 0
        flow = bars.pad(flow, no_motion, flow.shape[1] / frame.img.shape[1])
    for number in run:
        if bars is None and number == run.start:
            original = TimedFrame(frame.time, frame.img)
        else:
            original = originals.read_frame(number, frame.img)
        # callers in Python own their saliency maps, and may change them
        copies = maps if number == run[-1] else tuple(saliency.copy() for saliency in maps)
        yield PredictedFrame(number, original.time, original.img, copies, flow)
