"""One pass over a video: each frame with its flow and the maps of one or more networks.

Networks that take flow get the `scene`, without bars and repeated frames; their maps are then put
back into the frames of the video. An ordinary file is decoded once. Only networks with references,
and flow coloured by the largest motion of the video, need a look at all frames before. Memory use
does not depend on the length.
"""

from __future__ import annotations

import bisect
from collections.abc import Generator, Iterator, Sequence
from contextlib import ExitStack, closing
from dataclasses import replace
from itertools import accumulate, chain, dropwhile
from typing import TYPE_CHECKING

import numpy as np

from vsodpipe.predict.flow.live import LiveFlow
from vsodpipe.predict.inference import background_subtraction as fixed_camera
from vsodpipe.predict.inference.frame_pass import Member, needed_flows, predict_frames
from vsodpipe.predict.inference.frame_pass import PredictedFrame as PredictedFrame
from vsodpipe.predict.inference.tracking_state import Relay
from vsodpipe.predict.inputs import scene
from vsodpipe.predict.inputs.bars import Bars
from vsodpipe.predict.inputs.repeats import DistinctFilm
from vsodpipe.predict.inputs.scene_check import SceneCheck, SceneLog
from vsodpipe.predict.inputs.video_source import Film, Frame
from vsodpipe.runtime.progress import Reporter

if TYPE_CHECKING:  # which imports this module
    from vsodpipe.predict.predictor import Predictor


def predict(
    film: Film,
    networks: Sequence[Predictor],
    reporter: Reporter,
    panel: LiveFlow | None = None,
    finished: int = 0,
    relays: Sequence[Relay] = (),
    logs: Sequence[SceneLog] = (),
) -> Generator[PredictedFrame]:
    """Yield the frames of `film` in order with the maps of all `networks`.

    Of the first `finished` frames, those are skipped that no other map depends on; `relays`, one
    per network, have what these frames handed over. Warns of a video that misleads networks with
    flow, and fills in their `logs`. Raises DataError for frames that cannot be decoded, and for a
    film too short for flow.
    """
    relays = relays or [Relay() for _ in networks]
    logs = logs or [SceneLog() for _ in networks]
    members = list(map(Member, networks, relays, logs))
    with_flow = [member for member in members if member.network.flow is not None]
    without_flow = [member for member in members if member.network.flow is None]
    if film.is_stream and _needs_all_frames(networks, panel):
        film = film.counted()
    if not with_flow and panel is None:
        yield from _predict_video(film, members, reporter, None, finished)
        return
    if not without_flow:
        yield from _predict_video(film, members, reporter, panel, finished)
        return
    # two passes, since a network must get the same frames as if it were alone
    film = film.counted() if film.is_stream else film
    with (
        closing(_predict_video(film, with_flow, reporter, panel, finished)) as scene_pass,
        closing(_predict_video(film, without_flow, reporter, None, finished)) as plain_pass,
    ):
        firsts = next(scene_pass), next(plain_pass)
        start = max(frame.number for frame in firsts)
        passes = (
            dropwhile(lambda frame: frame.number < start, chain([first], rest))
            for first, rest in zip(firsts, (scene_pass, plain_pass), strict=True)
        )
        for frame, plain in zip(*passes, strict=True):
            scene_maps, plain_maps = iter(frame.maps), iter(plain.maps)
            maps = tuple(next(scene_maps if n.flow else plain_maps) for n in networks)
            yield replace(frame, maps=maps)


def _needs_all_frames(networks: Sequence[Predictor], panel: LiveFlow | None) -> bool:
    """Return whether the frames are read more than once."""
    has_references = any(network.stage.data.references for network in networks)
    return has_references or any(
        flow.options.colour == "video" for flow in needed_flows(networks, panel)
    )


def _predict_video(
    film: Film, members: Sequence[Member], reporter: Reporter, panel: LiveFlow | None, finished: int
) -> Generator[PredictedFrame]:
    """Yield the frames of a video with the maps of networks that all take flow, or none."""
    networks = [member.network for member in members]
    flows = needed_flows(networks, panel)
    run_lengths: list[int] = []
    if flows:
        cropped, frames = scene.crop_bars(film, reporter)
        source: Film
        source, frames, finished = _drop_repeats(cropped, frames, flows, finished, run_lengths)
    else:
        source = cropped = film
        frames = film.frames(reporter.warn)
    if any(network.stage.data.references for network in networks):
        source = source.counted()
    check = SceneCheck(cropped, [member.log for member in members]) if flows else None
    corrects = [network.fixed_camera for network in networks]
    originals = scene.Originals(film)
    with ExitStack() as stack:
        predictions = predict_frames(source, frames, members, reporter, panel, finished)
        first = next(stack.enter_context(closing(predictions)))
        number = sum(run_lengths[: first.number]) if flows else first.number
        if check and first.number:
            _check_skipped(check, source, run_lengths[: first.number], members)
        backgrounds = stack.enter_context(closing(fixed_camera.backgrounds(cropped, number)))
        for frame in chain([first], predictions):
            run = range(number, number + (run_lengths[frame.number] if flows else 1))
            if any(corrects) and (background := next(backgrounds)):
                corrected = (
                    background.corrected(saliency, frame.img) if is_wanted else saliency
                    for saliency, is_wanted in zip(frame.maps, corrects, strict=True)
                )
                frame = replace(frame, maps=tuple(corrected))
            for _ in run[1:] if any(corrects) else ():
                next(backgrounds)
            if check:
                check.see(run, frame.img, [saliency > 0.5 for saliency in frame.maps])
            yield from _restore(frame, run, cropped.bars, originals)
            number = run.stop
    if check:
        check.report(reporter)


def _drop_repeats(
    film: Film,
    frames: Iterator[Frame],
    flows: Sequence[LiveFlow],
    finished: int,
    run_lengths: list[int],
) -> tuple[Film, Iterator[Frame], int]:
    """Return the film of the distinct `frames`, these frames, and how many of them are finished.

    As they are read, `run_lengths` gets how often the video shows each.
    """
    distinct = DistinctFilm(**vars(film), least=2 * max(flow.options.gap for flow in flows))
    if finished:
        distinct = distinct.counted()
        finished = bisect.bisect_right(list(accumulate(distinct.run_lengths)), finished)

    def distinct_frames() -> Iterator[Frame]:
        for run in distinct.runs(frames):
            run_lengths.append(run.length)
            yield run.frame

    return distinct, distinct_frames(), finished


def _check_skipped(
    check: SceneCheck, source: Film, run_lengths: Sequence[int], members: Sequence[Member]
) -> None:
    """Let `check` see the frames that an interrupted run has finished, with their saved maps."""
    readers = [member.log.read_map for member in members if member.log.read_map]
    if len(readers) < len(members):
        return
    number = 0
    for length, frame in zip(run_lengths, source.frames(), strict=False):
        masks = [source.crop(read_map(number)) > 127 for read_map in readers]
        check.see(range(number, number + length), frame.img, masks)
        number += length


def _restore(
    frame: PredictedFrame, run: range, bars: Bars | None, originals: scene.Originals
) -> Iterator[PredictedFrame]:
    """Yield the frames of the video that show one frame of its scene."""
    maps = frame.maps
    flow = frame.flow
    if bars is not None:
        maps = tuple(map(bars.pad, maps))
    if bars is not None and flow is not None:
        no_motion = 255 if flow.dtype == np.uint8 else 0
        flow = bars.pad(flow, no_motion, flow.shape[1] / frame.img.shape[1])
    for number in run:
        if bars is None and number == run.start:
            time, img = frame.time, frame.img
        else:
            time, img = originals.frame(number, frame.img)
        # callers in Python own their maps, and may change them
        copies = maps if number == run[-1] else tuple(saliency.copy() for saliency in maps)
        yield PredictedFrame(number, time, img, copies, flow)
