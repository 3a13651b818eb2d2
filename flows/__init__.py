"""Optical flow: engines by name, the colour rule (`colour`) and flow files (`files`).

    engine = vsodpipe.flows.create("dis", preset="fast", max_side=960)
    for flow in engine.clip(frames):  # float32 (H, W, 2), one per pair of consecutive frames
        ...

To add an engine, add a file to `engines/` with a literal tuple `ENGINES` of its names and a
function `create(name, *, <its options>) -> Engine`. Other packages register theirs as entry points
of the group `vsodpipe.engines`, which point to `create` or its module. Engines are imported only
when used.
A function of two frames works too: `create(function)`, or `create("my_engine.py")`.
"""

import ast
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import cache
from importlib import import_module
from importlib.metadata import EntryPoint
from inspect import signature
from pathlib import Path
from typing import Any, Protocol, runtime_checkable

import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import DataError, VsodpipeError, check_whole, unknown
from vsodpipe.flows import engines
from vsodpipe.io.memory import Image as Image
from vsodpipe.runtime import own_code, plugins

Frame = Image
"""An older name of `Image`."""
Flow = NDArray[np.float32]
"""float32 (H, W, 2): (u, v) in pixels of the source frame, x to the right, y down."""

DIRECTIONS = ("forward", "backward", "both")


GROUP = "vsodpipe.engines"
"""Entry point group for engines of other packages."""


@dataclass(frozen=True)
class MemoryPlan:
    """Batch size and memory use of an engine for one frame size."""

    batch: int
    """Pairs computed at once."""
    volume: str
    """How correlations are stored: `full`, `half`, `on demand`, or `none` if there are none."""
    bytes: int
    """Approximate peak working memory, without the network's weights."""


def silent(message: str) -> None:
    """The default of `Engine.say`: print nothing."""


@runtime_checkable
class Engine(Protocol):
    """Interface of all flow engines.

    An engine whose flow of a pair depends on earlier pairs, as with a warm start, also sets
    `stateful = True`. An interrupted video then starts again instead of continuing.
    """

    fingerprint: dict[str, object]
    """Everything that affects the result, as plain JSON."""

    say: Callable[[str], None]
    """Called with messages about memory, once per frame size."""

    def plan(self, height: int, width: int, direction: str = "forward", gap: int = 1) -> MemoryPlan:
        """Return how `clip` would process frames of that size in pixels.

        Raises VsodpipeError if they do not fit into memory.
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


def names() -> tuple[str, ...]:
    """Return the sorted names of all flow engines, without importing them."""
    return tuple(sorted((*_modules(), *_plugins())))


def options(name: str | Callable[..., Any]) -> tuple[str, ...]:
    """Return the option names of flow engine `name`."""
    return (
        *(p for p in signature(_factory(name)).parameters if p not in ("name", "_")),
        "max_side",
    )


def create(
    name: str | Callable[[Image, Image], Any], max_side: int | None = None, **chosen: Any
) -> Engine:
    """Return the flow engine `name` with the `chosen` options.

    `name` may also be FILE.py, FILE.py:FUNCTION, or a function of two frames.

    Frames with a side above `max_side` pixels are shrunk for the engine, and their flow enlarged.
    """
    title = name if isinstance(name, str) else "function"
    allowed = options(name)
    for option in chosen:
        if option not in allowed:
            raise unknown(f"{title} option", option, allowed)
    engine = _factory(name)(title, **chosen)
    if max_side is None:
        return engine
    # imported here because it imports OpenCV, which listing the names does not need
    from vsodpipe.flows.engines.resized import Resized

    return Resized(engine, max_side)


def _modules() -> dict[str, str]:
    """Map engine names to modules by parsing the `ENGINES` of every file, without importing it."""
    modules: dict[str, str] = {}
    for folder in map(Path, engines.__path__):
        for file in (*sorted(folder.glob("*.py")), *sorted(folder.glob("*/engine.py"))):
            module = ".".join(file.relative_to(folder).with_suffix("").parts)
            modules |= dict.fromkeys(_listed(file), module)
    return modules


@cache
def _listed(file: Path) -> tuple[str, ...]:
    """Return the `ENGINES` of a file."""
    engine_names: list[str] = []
    for node in ast.parse(file.read_text(encoding="utf-8"), file.name).body:
        match node:
            case ast.Assign(targets=[ast.Name(id="ENGINES")], value=value):
                engine_names += ast.literal_eval(value)
    return tuple(engine_names)


def _plugins() -> dict[str, EntryPoint]:
    """Map the names of other packages' engines to their entry points, without loading them."""
    return plugins.found(GROUP, "flow engine", _modules())


def _factory(name: str | Callable[[Image, Image], Any]) -> Callable[..., Engine]:
    if not isinstance(name, str):
        from vsodpipe.flows.function import of_function

        return lambda _: of_function(name)
    if own := own_code.parse(name):
        from vsodpipe.flows.function import of_file

        return of_file(*own)
    modules = _modules()
    if name in modules:
        return import_module(f"{engines.__name__}.{modules[name]}").create
    plugins_by_name = _plugins()
    if name not in plugins_by_name:
        raise unknown("flow engine", name, (*modules, *plugins_by_name))
    loaded = plugins.load(plugins_by_name[name], "flow engine")
    factory = getattr(loaded, "create", loaded)
    if not callable(factory):
        expected = "a function create(name, ...)"
        raise plugins.unsuitable(plugins_by_name[name], "flow engine", expected)
    return factory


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
    """Implement `Engine.clip` with a function that computes the `flow` of one pair.

    Frames are padded by border replication until each side has `least` pixels and is divisible by
    `multiple`; the flow is cropped back.
    """
    # not a generator, so that wrong arguments fail at the call
    check_clip(direction, gap)

    def pairs() -> Iterator[Any]:
        earlier: deque[Image] = deque(maxlen=gap)
        for frame in checked(frames):
            after, window = padded(frame, least, multiple)
            if len(earlier) == gap:
                forward, backward = (earlier[0], after), (after, earlier[0])
                if direction == "both":
                    yield cropped(flow(*forward), window), cropped(flow(*backward), window)
                else:
                    yield cropped(flow(*(forward if direction == "forward" else backward)), window)
            earlier.append(after)

    return pairs()


def checked(frames: Iterable[Image]) -> Iterator[Image]:
    """Yield the frames after checking that they are uint8 RGB and all of one size."""
    first: tuple[int, ...] | None = None
    for number, frame in enumerate(frames):
        frame = np.asarray(frame)
        if frame.dtype != np.uint8 or frame.ndim != 3 or frame.shape[2] != 3 or not frame.size:
            raise DataError(
                "optical flow: expected uint8 RGB frames (H, W, 3), got "
                f"{frame.dtype} {frame.shape} (frame {number} of the clip)."
            )
        first = first or frame.shape
        if frame.shape != first:
            raise DataError(
                f"optical flow: expected frames of one size, {first[1]}x{first[0]} as the first, "
                f"got {frame.shape[1]}x{frame.shape[0]} (frame {number} of the clip)."
            )
        yield frame


def padded(frame: Image, least: int, multiple: int) -> tuple[Image, tuple[slice, slice]]:
    """Return a centred, padded copy of `frame`, and the window of the frame in it.

    Borders are replicated until each side has `least` pixels and divides by `multiple`.
    """
    borders, window = [], []
    for side in frame.shape[:2]:
        extra = max(least, side + -side % multiple) - side
        borders.append((extra // 2, extra - extra // 2))
        window.append(slice(extra // 2, extra // 2 + side))
    # always a copy: the caller may reuse the buffer of a frame
    return np.pad(frame, (*borders, (0, 0)), mode="edge"), (window[0], window[1])


def cropped(flow: Flow, window: tuple[slice, slice]) -> Flow:
    """Crop `flow` to the `window` from `padded`. Raises VsodpipeError for NaN or infinity."""
    flow = np.ascontiguousarray(flow[window])
    if not np.isfinite(flow).all():
        raise VsodpipeError(
            "optical flow: expected finite numbers, got NaN or infinity "
            f"(frames of {flow.shape[1]}x{flow.shape[0]}). Check the engine's weights."
        )
    return flow
