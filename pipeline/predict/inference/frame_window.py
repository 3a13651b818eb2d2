"""A sliding window over the frames of a video and their flow, from which the networks read."""

import threading
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property

import numpy as np
import torch
from numpy.typing import NDArray

from vsodpipe.errors import DataError
from vsodpipe.flows import Flow
from vsodpipe.io.image_arrays import Image
from vsodpipe.models.recipe import FLOW_KEYS
from vsodpipe.predict.flow.live import FlowInputs, LiveFlow
from vsodpipe.predict.inputs.video_source import VideoSource
from vsodpipe.stream.reading.readers import Clip
from vsodpipe.stream.transforms import ClipTensors


@dataclass(frozen=True)
class FrameWithFlow:
    """A frame with each kind of flow that the networks need."""

    time: float
    img: Image
    flow: Mapping[LiveFlow, FlowInputs]


class FrameWindow:
    """A window that moves over the frames of a video.

    One thread moves it with `reach`, which runs the flow engine. Others read the frames that it has
    reached, without waiting for that thread.
    """

    def __init__(
        self,
        source: VideoSource,
        frames: Iterator[FrameWithFlow],
        references: Mapping[int, FrameWithFlow],
        start: int = 0,
    ) -> None:
        self.source = source
        self._frames = frames
        self._references = references
        self._window: dict[int, FrameWithFlow] = {}
        self.start = start
        self._next = start
        self._first = start
        self._lock = threading.RLock()
        self._error: BaseException | None = None

    def reach(self, count: int) -> int:
        """Return the number of frames, or `count` if there are more; reads them up to there."""
        if count <= self._next:
            return count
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

    def has_frame(self, number: int) -> bool:
        """Return whether the video has this frame; reads up to there."""
        return self.reach(number + 1) > number

    def get_frame(self, number: int, flow: LiveFlow | None = None) -> FrameWithFlow:
        """Return a frame that is not yet released, or a reference with this `flow`."""
        if (frame := self._window.get(number)) is not None:
            return frame
        with self._lock:
            reference = self._references.get(number)
            if reference is not None and number not in self._window:
                if flow is None or flow in reference.flow:
                    return reference
            self.reach(number + 1)
            return self._window[number]

    def release(self, number: int) -> None:
        """Release a frame that is no longer needed; call this in the order of the frames."""
        with self._lock:
            self._window.pop(number, None)
            self._first = number + 1


@dataclass(frozen=True)
class WindowReader:
    """The frames of a window with one kind of flow, as a `ClipReader` for a network."""

    window: FrameWindow
    flow: LiveFlow | None

    @property
    def dataset(self) -> str:
        return self.videos[0]

    @property
    def videos(self) -> list[str]:
        return [self.window.source.video.name]

    @property
    def is_still(self) -> bool:
        return not self.window.has_frame(1)

    def holds(self, key: str) -> bool:
        """Return whether frames have this flow; they have no other input."""
        if self.flow is None:
            return False
        return key == "flow" or (key in FLOW_KEYS and self.flow.options.direction == "both")

    def frames(self, video: int) -> list[str]:
        """Return the names of the frames, if their number is known."""
        return [
            self.window.source.frame_name(number) for number in range(self.window.source.length)
        ]

    def size(self, video: int) -> tuple[int, int]:
        """Return the native (height, width)."""
        return self._size

    @cached_property
    def _size(self) -> tuple[int, int]:  # read once, because the first frame is released later
        height, width = self.window.get_frame(self.window.start).img.shape[:2]
        return height, width

    def read(self, video: int, frame: int, key: str) -> Image | Flow:
        """Return `img` of a frame, or one of its `FlowInputs`."""
        content = self.window.get_frame(frame, self.flow)
        if key == "img":
            return content.img
        if self.flow is None or key not in content.flow[self.flow]:
            raise DataError(f"video {self.videos[0]}: has no {key}.")
        return content.flow[self.flow][key]

    def flag_measured(self, clip: Clip, key: str, flow: str) -> NDArray[np.bool_]:
        """Return which frames of a clip have measured `key`."""
        video, frames = clip
        return np.array([self.read(video, frame, f"{key}_valid") for frame in frames], bool)

    def load_clip(
        self, video: int, frames: Sequence[int], keys: Sequence[str], flow: str = "picture"
    ) -> ClipTensors:
        """Return frames as tensors (T, C, H, W); the flow has its own form and size."""
        arrays = {key: np.stack([self.read(video, f, key) for f in frames]) for key in keys}
        return {key: torch.from_numpy(array).permute(0, 3, 1, 2) for key, array in arrays.items()}
