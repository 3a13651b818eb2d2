"""`Engine`, the interface of flow engines, and helpers to implement it.

`pairwise` implements `Engine.clip` with a function of two frames. Other engines can use its steps:
`check_clip` validates the arguments, `validate_frames` validates the frames, `pad_frame` pads a
frame, and `crop_flow` removes that padding from the flow.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from threading import Lock
from typing import Any, Protocol, runtime_checkable

import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import DataError, VsodpipeError, check_whole, unknown
from vsodpipe.io.image_arrays import Image as Image

Flow = NDArray[np.float32]
"""float32 (H, W, 2): (u, v) in pixels of the source frame, x to the right, y down."""
DIRECTIONS = ("forward", "backward", "both")


class NotFiniteError(VsodpipeError):
    """An engine has returned NaN or infinity."""


@dataclass(frozen=True)
class MemoryPlan:
    """Batch size and memory use of an engine for one frame size.

    Args:
        batch: The pairs that are computed at once.
        volume: How the correlation volume is stored: `full`, `on demand`, or `none`.
        bytes: The approximate peak working memory, without the weights of a network.

    Examples:
        >>> from vsodpipe import flows
        >>> flows.create("dis").plan(480, 854).volume
        'none'
    """

    batch: int
    volume: str
    bytes: int


class IterationTally:
    """Counts the flow fields that an iterative engine computes, and its iterations for them."""

    _lock = Lock()  # of the class, so that engines can be pickled

    def __init__(self) -> None:
        self._fields = 0
        self._iterations = 0

    def add(self, iterations: Sequence[int]) -> None:
        """Count flow fields with these numbers of `iterations`; any thread may call this."""
        with self._lock:
            self._fields += len(iterations)
            self._iterations += sum(iterations)

    def take(self) -> tuple[int, int]:
        """Return the counts of (flow fields, iterations), and reset both to zero."""
        with self._lock:
            counts = self._fields, self._iterations
            self._fields = self._iterations = 0
        return counts


def silent(message: str) -> None:
    """Print nothing; this is the default of an engine's attribute `say`.

    Args:
        message: What an engine says about its memory.

    Examples:
        >>> from vsodpipe import flows
        >>> flows.silent("batches of 4 pairs")
    """


@runtime_checkable
class Engine(Protocol):
    """Interface of all flow engines.

    Three attributes are optional:

    - `stateful = True` if the flow of a pair depends on earlier pairs, as with a warm start. An
      interrupted video then starts again instead of continuing.
    - `tally`, an `IterationTally`, counts iterations for the summary of a job.
    - `parallel_pairs = True` if `clip` is thread-safe, and costs no more per pair for two frames
      than for many. `flow` and `pack` then compute a pair on each core.
    """

    fingerprint: dict[str, object]
    """Everything that affects the result, as plain JSON."""

    say: Callable[[str], None]
    """Called with messages about memory, once per frame size."""

    def plan(self, height: int, width: int, direction: str = "forward", gap: int = 1) -> MemoryPlan:
        """Return how `clip` would process frames of `height` x `width` pixels.

        `direction` and `gap` are those of `clip`. Raises VsodpipeError if the frames do not fit
        into memory.
        """
        ...

    def clip(
        self, frames: Iterable[Image], direction: str = "forward", gap: int = 1
    ) -> Iterator[Any]:
        """Yield one flow per pair of frames t and t+gap, at the frames' own size, in order of t.

        N frames give max(0, N - gap) flows. `frames` are read as needed. `forward`
        is the flow t -> t+gap of each pair, `backward` its flow t+gap -> t, `both` a tuple.
        """
        ...


def check_clip(direction: str, gap: int) -> None:
    """Raise UsageError for an unknown `direction` or a `gap` that is not a positive integer."""
    if not isinstance(direction, str) or direction not in DIRECTIONS:
        raise unknown("flow direction", direction, DIRECTIONS)
    check_whole("flow gap", gap, 1)


def pairwise(
    flow: Callable[[Image, Image], Flow],
    frames: Iterable[Image],
    direction: str,
    gap: int,
    *,
    least: int,
    multiple: int = 1,
) -> Iterator[Any]:
    """Implement an engine's method `clip` with a function of two frames.

    Args:
        flow: Returns the flow from its first frame to its second, float32 (H, W, 2).
        frames: The frames of the clip, uint8 RGB (H, W, 3).
        direction: `forward`, `backward` or `both`.
        gap: Distance between the two frames of a pair.
        least: Minimum side in pixels. Smaller frames are padded by border replication, and their
            flow is cropped back.
        multiple: Frames are also padded until each side is divisible by this.

    Yields:
        The flow of each pair; with the direction `both`, a tuple of two.

    Examples:
        >>> import numpy as np
        >>> from vsodpipe import flows
        >>> def estimate(first, second):
        ...     return np.zeros((*first.shape[:2], 2), np.float32)
        >>> frames = np.zeros((3, 16, 16, 3), np.uint8)
        >>> len(list(flows.pairwise(estimate, frames, "forward", 1, least=1)))
        2
    """
    # not a generator, so that wrong arguments fail at the call
    check_clip(direction, gap)

    def compute_pairs() -> Iterator[Any]:
        recent_frames: deque[Image] = deque(maxlen=gap)
        for frame in validate_frames(frames):
            current, window = pad_frame(frame, least, multiple)
            if len(recent_frames) == gap:
                forward = (recent_frames[0], current)
                backward = (current, recent_frames[0])
                if direction == "both":
                    yield crop_flow(flow(*forward), window), crop_flow(flow(*backward), window)
                elif direction == "forward":
                    yield crop_flow(flow(*forward), window)
                else:
                    yield crop_flow(flow(*backward), window)
            recent_frames.append(current)

    return compute_pairs()


def validate_frames(frames: Iterable[Image]) -> Iterator[Image]:
    """Yield `frames`. Raises DataError unless they are uint8 RGB and all of one size."""
    first_shape: tuple[int, ...] | None = None
    for number, frame in enumerate(frames):
        frame = np.asarray(frame)
        if frame.dtype != np.uint8 or frame.ndim != 3 or frame.shape[2] != 3 or not frame.size:
            raise DataError(
                "optical flow: expected uint8 RGB frames (H, W, 3), got "
                f"{frame.dtype} {frame.shape} (frame {number} of the clip)."
            )
        first_shape = first_shape or frame.shape
        if frame.shape != first_shape:
            raise DataError(
                "optical flow: expected frames of one size, "
                f"{first_shape[1]}x{first_shape[0]} as the first, "
                f"got {frame.shape[1]}x{frame.shape[0]} (frame {number} of the clip)."
            )
        yield frame


def pad_frame(frame: Image, least: int, multiple: int) -> tuple[Image, tuple[slice, slice]]:
    """Return a centred, padded copy of `frame`, and the window of the frame in it.

    Borders are replicated until each side has `least` pixels and divides by `multiple`.
    """
    size, window = locate_in_padding((frame.shape[0], frame.shape[1]), least, multiple)
    borders = [(part.start, side - part.stop) for side, part in zip(size, window, strict=True)]
    # always a copy: the caller may reuse the buffer of a frame
    return np.pad(frame, (*borders, (0, 0)), mode="edge"), window


def locate_in_padding(
    size: tuple[int, int], least: int, multiple: int
) -> tuple[tuple[int, int], tuple[slice, slice]]:
    """Return the size to which `pad_frame` pads a frame of `size`, and the frame's window."""
    height, width = (max(least, side + -side % multiple) for side in size)
    top = (height - size[0]) // 2
    left = (width - size[1]) // 2
    return (height, width), (slice(top, top + size[0]), slice(left, left + size[1]))


def crop_flow(flow: Flow, window: tuple[slice, slice]) -> Flow:
    """Crop `flow` to the `window` from `pad_frame`. Raises VsodpipeError for NaN or infinity."""
    flow = np.ascontiguousarray(flow[window])
    if not np.isfinite(flow).all():
        raise NotFiniteError(
            "optical flow: expected finite numbers, got NaN or infinity "
            f"(frames of {flow.shape[1]}x{flow.shape[0]}). Check the engine's weights."
        )
    return flow
