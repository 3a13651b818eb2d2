"""Run networks side by side on the same frames, which are decoded and get their flow only once.

The calling thread launches both the flow engines and the networks; see `flows.pipeline`.
"""

import math
from collections import deque
from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass, field, replace
from itertools import chain, islice, tee

from vsodpipe.flows import Flow
from vsodpipe.io.image_arrays import Image
from vsodpipe.predict.flow.live import (
    LiveFlow,
    VideoFlowStream,
    choose_probe_frames,
)
from vsodpipe.predict.inference.frame_predictor import FramePredictor, Saliency
from vsodpipe.predict.inference.frame_window import FrameWindow, FrameWithFlow, WindowReader
from vsodpipe.predict.inference.tracking_state import StateRelay
from vsodpipe.predict.inputs.scene_check import SceneLog
from vsodpipe.predict.inputs.video_source import TimedFrame, VideoSource
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stream.sampling import clip_samplers

PROBED_FRAMES = 120
"""Frames at the start of a video that are checked for slow motion."""
MAX_PROBED_BYTES = 2**28
"""Largest size of these frames in memory; larger ones are decoded twice."""


@dataclass(frozen=True)
class NetworkTask:
    """One network on one video."""

    predictor: FramePredictor
    flow: LiveFlow | None
    """The flow that it takes, if any."""
    relay: StateRelay = field(default_factory=StateRelay)
    """Its tracking states; with a folder, they outlast an interruption."""
    log: SceneLog = field(default_factory=SceneLog)
    """Where the findings about its saliency maps go."""

    @property
    def step(self) -> int:
        """Distance between the frames of a group."""
        return self.flow.step if self.flow else 1


@dataclass(frozen=True)
class PredictedFrame:
    """A frame with its saliency maps, one per network, before `FramePredictor.finished`."""

    number: int
    time: float
    img: Image
    maps: tuple[Saliency, ...]
    flow: Image | Flow | None
    """The flow for the overlay. The last frames, which have no next one, repeat earlier flow."""

    def read(self, video: int, frame: int, key: str) -> Image:
        """Return the image, for `FramePredictor.finished`."""
        return self.img


def list_flows(tasks: Iterable[NetworkTask], overlay_flow: LiveFlow | None) -> list[LiveFlow]:
    """Return each kind of flow that the `tasks` and the overlay need."""
    flows = (*(task.flow for task in tasks), overlay_flow)
    return list(dict.fromkeys(flow for flow in flows if flow is not None))


def predict_frames(
    source: VideoSource,
    frames: Iterator[TimedFrame],
    tasks: Sequence[NetworkTask],
    reporter: Reporter,
    overlay_flow: LiveFlow | None,
    finished: int,
) -> Generator[PredictedFrame]:
    """Yield the `frames` of `source` with their saliency maps; see `video_pass.predict_video`."""
    flows = list_flows(tasks, overlay_flow)
    if any(not flow.options.is_flow_image for flow in flows):
        probes, length, frames = _read_probe_frames(source, frames)
        adapted = {flow: flow.adapt_gap(probes, length) for flow in flows}
        tasks = [replace(task, flow=adapted[task.flow]) if task.flow else task for task in tasks]
        overlay_flow = adapted[overlay_flow] if overlay_flow else None
        flows = list_flows(tasks, overlay_flow)
    video_flows = {flow: VideoFlowStream(source, flow, reporter) for flow in flows}
    references = _read_references(source, tasks, video_flows)
    start = _find_resume_frame(finished, source.length, tasks, flows)
    reads_ahead = not source.is_stream
    with ExitStack() as stack:
        stream = _attach_flow(source, frames, video_flows, start)
        window = FrameWindow(source, stack.enter_context(closing(stream)), references, start)
        if reads_ahead:  # else a reading thread might run the engine, to see if this is a video
            window.reach(2)
        streams = []
        for task in tasks:
            reader = WindowReader(window, task.flow)
            maps = task.predictor.video(
                reader, 0, task.step, window.reach, start, task.relay, reads_ahead
            )
            streams.append(stack.enter_context(closing(maps)))
        yield from _join_maps(window, streams, overlay_flow)


def _join_maps(
    window: FrameWindow,
    streams: Sequence[Iterator[tuple[int, Saliency]]],
    overlay_flow: LiveFlow | None,
) -> Iterator[PredictedFrame]:
    """Yield each frame of the `window` with the next saliency map of all `streams`."""
    number = window.start
    flow = None
    while window.has_frame(number):
        maps = tuple(next(stream)[1] for stream in streams)
        frame = window.get_frame(number)
        if overlay_flow and (flow is None or window.has_frame(number + overlay_flow.options.gap)):
            flow = frame.flow[overlay_flow]["flow"]
        window.release(number)
        yield PredictedFrame(number, frame.time, frame.img, maps, flow)
        number += 1


def _find_resume_frame(
    finished: int, length: int, tasks: Sequence[NetworkTask], flows: Iterable[LiveFlow]
) -> int:
    """Return the first frame to compute if so many are `finished`, and restore tracking there."""
    span = math.lcm(*(task.predictor.span(task.step) for task in tasks))
    gap = max((flow.options.gap for flow in flows), default=0)
    # The flow of the last frames may lead back by two gaps. And the last frames, too few for a
    # group, are predicted with those before them.
    latest = min(finished - 2 * gap, length - span) // span * span
    tracking = [task for task in tasks if task.predictor.follows]
    for start in range(latest, 0, -span):
        if all(task.relay.restore(range(start, start + task.step)) for task in tracking):
            return start
    return 0


def _read_probe_frames(
    source: VideoSource, frames: Iterator[TimedFrame]
) -> tuple[dict[int, Image], int, Iterator[TimedFrame]]:
    """Return the arguments of `LiveFlow.adapt_gap`, and all `frames` again."""
    first = next(frames)
    if not source.is_stream and PROBED_FRAMES * first.img.nbytes > MAX_PROBED_BYTES:
        probes = source.read_by_number(choose_probe_frames(min(PROBED_FRAMES, source.length)))
        return probes, max(probes) + 1, chain([first], frames)
    head = deque([first, *islice(frames, PROBED_FRAMES - 1)])
    length = len(head)
    probes = {number: head[number].img for number in choose_probe_frames(length) if number < length}

    def replay() -> Iterator[TimedFrame]:
        while head:
            yield head.popleft()
        yield from frames

    return probes, length, replay()


def _read_references(
    source: VideoSource,
    tasks: Sequence[NetworkTask],
    video_flows: Mapping[LiveFlow, VideoFlowStream],
) -> dict[int, FrameWithFlow]:
    """Return the reference frames of all networks, which are spread over the video."""
    references: dict[int, FrameWithFlow] = {}
    for task in tasks:
        numbers = set(
            clip_samplers.select_even_references(
                source.length, task.predictor.stage.data.references
            )
        )
        if task.flow is None:
            for number, img in source.read_by_number(numbers).items():
                references.setdefault(number, FrameWithFlow(0.0, img, {}))
            continue
        for number, (img, flow) in video_flows[task.flow].read_by_number(numbers).items():
            others = references[number].flow if number in references else {}
            references[number] = FrameWithFlow(0.0, img, {**others, task.flow: flow})
    return references


def _attach_flow(
    source: VideoSource,
    frames: Iterable[TimedFrame],
    video_flows: Mapping[LiveFlow, VideoFlowStream],
    start: int,
) -> Generator[FrameWithFlow]:
    """Yield the `frames` from number `start` on, with their flow of all kinds."""
    first = max(0, start - max((flow.lead_in for flow in video_flows.values()), default=0))
    with ExitStack() as stack:
        decoded = stack.enter_context(source.decode_ahead(islice(frames, first, None)))
        own, *copies = tee(decoded, len(video_flows) + 1)
        streams = [
            stack.enter_context(closing(video_flow.stream((frame.img for frame in copy), first)))
            for video_flow, copy in zip(video_flows.values(), copies, strict=True)
        ]
        for frame, *flows in islice(zip(own, *streams, strict=False), start - first, None):
            yield FrameWithFlow(frame.time, frame.img, dict(zip(video_flows, flows, strict=True)))
