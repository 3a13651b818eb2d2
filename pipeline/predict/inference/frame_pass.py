"""Some frames through flow and networks: a window moves over them, and feeds every network."""

from __future__ import annotations

import math
import threading
from collections import deque
from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass
from functools import cached_property
from itertools import chain, islice, tee
from typing import TYPE_CHECKING

from vsodpipe.errors import DataError
from vsodpipe.flows import Flow
from vsodpipe.io.memory import Image
from vsodpipe.predict.flow.live import DECODED, FilmFlow, LiveFlow, pairs_to_compare
from vsodpipe.predict.inference.frame_predictor import Saliency
from vsodpipe.predict.inference.tracking_state import Relay
from vsodpipe.predict.inputs.scene_check import SceneLog
from vsodpipe.predict.inputs.video_source import Film, Frame
from vsodpipe.runtime.background import read_ahead
from vsodpipe.runtime.devices import is_thread_safe
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stream import sampling

if TYPE_CHECKING:  # which imports this module
    from vsodpipe.predict.predictor import Predictor

HEAD = 120
"""Number of frames at the start of a video that are checked for slow motion."""
HEAD_BYTES = 2**28
"""Maximum size of these frames in memory; larger ones are decoded twice."""


@dataclass(frozen=True)
class FrameWithFlow:
    """A frame with each kind of flow that the networks need."""

    time: float
    img: Image
    flow: Mapping[LiveFlow, Image | Flow]


@dataclass(frozen=True)
class PredictedFrame:
    """A frame with its maps, one per network, not yet `finished`."""

    number: int
    time: float
    img: Image
    maps: tuple[Saliency, ...]
    flow: Image | Flow | None
    """The flow to show: that of `panel`; the last frames, which lead nowhere, have one before."""

    def read(self, video: int, frame: int, key: str) -> Image:
        """Return the image, for `FramePredictor.finished`."""
        return self.img


@dataclass(frozen=True)
class Member:
    """A network in a pass over one video."""

    network: Predictor
    relay: Relay
    log: SceneLog


def needed_flows(networks: Iterable[Predictor], panel: LiveFlow | None) -> list[LiveFlow]:
    """Return each kind of flow that is needed."""
    flows = (*(network.flow for network in networks), panel)
    return list(dict.fromkeys(flow for flow in flows if flow is not None))


def predict_frames(
    film: Film,
    frames: Iterator[Frame],
    members: Sequence[Member],
    reporter: Reporter,
    panel: LiveFlow | None,
    finished: int,
) -> Generator[PredictedFrame]:
    """Yield the `frames` of a film with the maps as the networks make them."""
    networks = [member.network for member in members]
    relays = [member.relay for member in members]
    flows = needed_flows(networks, panel)
    with ExitStack() as stack:
        fitted = {flow: flow for flow in flows}
        if any(not flow.options.is_picture for flow in flows):
            head, length, frames = _head(film, frames)
            fitted = {flow: flow.fitted(head, length) for flow in flows}
        sources = {flow: FilmFlow(film, flow, reporter) for flow in dict.fromkeys(fitted.values())}
        references = _references(film, networks, fitted, sources)
        start = _start(finished, film.length, networks, fitted, relays)
        frames = islice(frames, start, None)
        stream = stack.enter_context(closing(_with_flow(frames, sources, start)))
        window = FlowWindow(film, stream, references, start)
        # flow is computed by whichever thread reads the window
        devices = [network.device for network in networks]
        reads_ahead = not sources or all(map(is_thread_safe, devices))
        maps = []
        for network, relay in zip(networks, relays, strict=True):
            view = View(window, fitted[network.flow] if network.flow else None)
            video = network.video(view, 0, view.step, window.reach, start, relay, reads_ahead)
            maps.append(stack.enter_context(closing(video)))
        number, flow_picture = start, None
        while window.reach(number + 1) > number:
            saliencies = tuple(next(video)[1] for video in maps)
            frame = window.frame(number)
            if panel is not None:
                gap = fitted[panel].options.gap
                if flow_picture is None or window.reach(number + gap + 1) > number + gap:
                    flow_picture = frame.flow[fitted[panel]]
            window.forget(number)
            yield PredictedFrame(number, frame.time, frame.img, saliencies, flow_picture)
            number += 1


def _start(
    done: int,
    length: int,
    networks: Sequence[Predictor],
    fitted: Mapping[LiveFlow, LiveFlow],
    relays: Sequence[Relay],
) -> int:
    """Return the first frame whose flow and map have to be computed."""
    steps = [fitted[network.flow].step if network.flow else 1 for network in networks]
    spans = (n.span(step) for n, step in zip(networks, steps, strict=True))
    # the flow of the last frames may lead back by two gaps
    gap = max((flow.options.gap for flow in fitted.values()), default=0)
    span = math.lcm(*spans)
    # the last frames, too few for a group, are predicted with those before them
    for start in range(min(done - 2 * gap, length - span) // span * span, 0, -span):
        if all(
            relay.restore(range(start, start + step))
            for network, relay, step in zip(networks, relays, steps, strict=True)
            if network.follows
        ):
            return start
    return 0


def _head(film: Film, frames: Iterator[Frame]) -> tuple[dict[int, Image], int, Iterator[Frame]]:
    """Return pairs of frames from the start of a film, their range, and again all frames."""
    first = next(frames)
    if not film.is_stream and HEAD * first.img.nbytes > HEAD_BYTES:
        images = film.pick(pairs_to_compare(min(HEAD, film.length)))
        return images, max(images) + 1, chain([first], frames)
    head = deque([first, *islice(frames, HEAD - 1)])
    length = len(head)
    images = {number: head[number].img for number in pairs_to_compare(length) if number < length}

    def again() -> Iterator[Frame]:
        while head:
            yield head.popleft()
        yield from frames

    return images, length, again()


def _references(
    film: Film,
    networks: Sequence[Predictor],
    fitted: Mapping[LiveFlow, LiveFlow],
    sources: Mapping[LiveFlow, FilmFlow],
) -> dict[int, FrameWithFlow]:
    """Return the reference frames of all networks, which are spread over the film."""
    references: dict[int, FrameWithFlow] = {}
    for network in networks:
        flow = network.flow
        numbers = sampling.even_references(film.length, network.stage.data.references)
        if flow is None:
            for number, img in film.pick(set(numbers)).items():
                references.setdefault(number, FrameWithFlow(0.0, img, {}))
            continue
        for number, (img, vectors) in sources[fitted[flow]].single(set(numbers)).items():
            flows = references[number].flow if number in references else {}
            references[number] = FrameWithFlow(0.0, img, {**flows, fitted[flow]: vectors})
    return references


def _with_flow(
    frames: Iterable[Frame], sources: Mapping[LiveFlow, FilmFlow], start: int
) -> Generator[FrameWithFlow]:
    """Yield the frames from number `start` on with their flow of all kinds."""
    with read_ahead(frames, DECODED) as decoded:
        own, *copies = tee(decoded, len(sources) + 1)
        streams = [
            source.of((frame.img for frame in copy), start)
            for source, copy in zip(sources.values(), copies, strict=True)
        ]
        for frame, *flows in zip(own, *streams, strict=False):
            yield FrameWithFlow(frame.time, frame.img, dict(zip(sources, flows, strict=True)))


class FlowWindow:
    """A window that moves over the frames of a film; may be used by several threads."""

    def __init__(
        self,
        film: Film,
        frames: Iterator[FrameWithFlow],
        references: Mapping[int, FrameWithFlow],
        start: int = 0,
    ) -> None:
        self.film = film
        self._frames, self._references = frames, references
        self._window: dict[int, FrameWithFlow] = {}
        self.start = self._next = self._first = start
        self._lock = threading.RLock()
        self._error: BaseException | None = None

    def reach(self, count: int) -> int:
        """Return the number of frames, or `count` if there are more; reads them up to there."""
        with self._lock:
            if self._error is not None and not isinstance(self._error, StopIteration):
                raise self._error
            try:
                while self._next < count and self._error is None:
                    frame = next(self._frames)
                    if self._next >= self._first:
                        self._window[self._next] = frame
                    self._next += 1
            except StopIteration as end:
                self._error = end
            except BaseException as error:  # raised again in every thread that needs it
                self._error = error
                raise
            return min(count, self._next)

    def frame(self, number: int, flow: LiveFlow | None = None) -> FrameWithFlow:
        """Return a frame that is not yet released, or a reference with this `flow`."""
        with self._lock:
            reference = self._references.get(number)
            if reference is not None and number not in self._window:
                if flow is None or flow in reference.flow:
                    return reference
            self.reach(number + 1)
            return self._window[number]

    def forget(self, number: int) -> None:
        """Release a frame that is no longer needed; call this in the order of the frames."""
        with self._lock:
            self._window.pop(number, None)
            self._first = number + 1


@dataclass(frozen=True)
class View:
    """The frames of a window with one kind of flow, as a `Reader` for a network."""

    window: FlowWindow
    flow: LiveFlow | None

    @property
    def dataset(self) -> str:
        return self.videos[0]

    @property
    def videos(self) -> list[str]:
        return [self.window.film.video.name]

    @property
    def step(self) -> int:
        """Distance between the frames of a group: the gap of flow vectors, else 1."""
        return self.flow.step if self.flow else 1

    @property
    def is_still(self) -> bool:
        return self.window.reach(2) == 1

    def holds(self, key: str) -> bool:
        """Return whether frames have `flow`; they have no other input."""
        return key == "flow" and self.flow is not None

    def frames(self, video: int) -> list[str]:
        """Return the names of the frames, if their number is known."""
        return [self.window.film.name(number) for number in range(self.window.film.length)]

    def annotated(self, video: int) -> list[bool]:
        """Return False for every frame."""
        return [False] * self.window.film.length

    def size(self, video: int) -> tuple[int, int]:
        """Return the native (height, width)."""
        return self._size

    @cached_property
    def _size(self) -> tuple[int, int]:  # read once, because the first frame is released later
        height, width = self.window.frame(self.window.start).img.shape[:2]
        return height, width

    def read(self, video: int, frame: int, key: str) -> Image | Flow:
        """Return `img` or `flow` of a frame."""
        content = self.window.frame(frame, self.flow)
        if key == "img":
            return content.img
        if key != "flow" or self.flow is None:
            raise DataError(f"video {self.videos[0]}: has no {key}.")
        return content.flow[self.flow]
