"""Wrap the user's function of two frames as a flow engine.

    def flow(frame, following):  # uint8 RGB (H, W, 3) each
        ...                      # returns (u, v) in pixels, (H, W, 2)

`flows.create` calls `create_from_function` for a callable, and `load_factory` for a Python file.
"""

import hashlib
import inspect
from collections.abc import Callable, Generator, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from vsodpipe.errors import DataError, UsageError
from vsodpipe.flows.interface import Engine, Flow, Image, MemoryPlan, check_clip, crop_flow, silent
from vsodpipe.flows.pipeline import PendingPair, StagedEngine, Stages, pair_frames
from vsodpipe.io.precision import IMPORTS
from vsodpipe.runtime import engine_code, own_code

DEFAULT_FUNCTION = "flow"
"""Default name of the function in a file."""

Function = Callable[[Image, Image], Any]


class FunctionEngine(StagedEngine):
    """Flow by a function of two frames; its source code is part of the fingerprint."""

    def __init__(self, function: Function, name: str, source: bytes) -> None:
        self._function = function
        self._name = name
        digest = hashlib.sha256(source).hexdigest()[:16]
        self.fingerprint: dict[str, object] = {"engine": name, "source": digest}
        self.say: Callable[[str], None] = silent

    def plan(self, height: int, width: int, direction: str = "forward", gap: int = 1) -> MemoryPlan:
        """See `vsodpipe.flows.Engine.plan`. The memory use of the function is unknown."""
        check_clip(direction, gap)
        bytes_per_pixel = 3 * (gap + 1) + 8  # gap + 1 RGB frames, and one float32 flow field
        return MemoryPlan(batch=1, volume="none", bytes=height * width * bytes_per_pixel)

    def make_stages(self, direction: str, gap: int, in_parallel: bool) -> Stages:
        """See `StagedEngine`. The function gets copies of the frames, which it may change."""
        return Stages(np.ndarray.copy, partial(self._compute_pairs, direction, gap))

    def _compute_pairs(
        self, direction: str, gap: int, frames: Iterator[Image]
    ) -> Generator[PendingPair]:
        whole_frame = (slice(None), slice(None))
        for pair in pair_frames(frames, gap):
            orders = {"forward": [pair], "backward": [pair[::-1]], "both": [pair, pair[::-1]]}
            flows = [self._compute_flow(*order) for order in orders[direction]]
            yield tuple(partial(crop_flow, flow, whole_frame) for flow in flows)

    def _compute_flow(self, frame: Image, following: Image) -> Flow:
        flow = self._function(frame, following)
        flow = np.asarray(flow.detach().cpu() if hasattr(flow, "detach") else flow)
        if flow.shape != (*frame.shape[:2], 2):
            raise DataError(
                f"{self._name}: expected flow (H, W, 2) = {(*frame.shape[:2], 2)}, got "
                f"{flow.shape}. Return (u, v) of every pixel of the frame."
            )
        return flow.astype(np.float32)  # a copy, since the function may reuse its array


def create_from_function(function: Function) -> Engine:
    """Return a Python function as an engine. Raises UsageError if it is not callable."""
    if not callable(function):
        raise UsageError(
            f"engine: expected a name, a file or a function of two frames, got {function!r}."
        )
    name = getattr(function, "__name__", type(function).__name__)
    try:
        source = inspect.getsource(function)
    except OSError, TypeError:  # typed at a prompt, or an object
        source = repr(function)
    return FunctionEngine(function, name, source.encode())


def load_factory(file: Path, name: str | None) -> Callable[..., Engine]:
    """Import the user's engine file, and return a function that creates its engine.

    `name` is the FUNCTION of FILE.py:FUNCTION. Without it, the file's own factory `create` is used,
    or else its function `flow`. Raises UsageError if the function is missing.
    """
    engine_code.check_imported_files(str(file.absolute()))
    with engine_code.record_imports(str(file.absolute())):
        module = own_code.import_file(file)
    if name is None and callable(create := getattr(module, "create", None)):
        return create
    function = getattr(module, name or DEFAULT_FUNCTION, None)
    if not callable(function):
        raise UsageError(
            f"{file}: has no function {name or DEFAULT_FUNCTION}(frame, following). Add it, or "
            f"name another function: {file}:FUNCTION."
        )

    def create_engine(name: str) -> Engine:
        engine = FunctionEngine(function, file.stem, file.read_bytes())
        if imports := own_code.list_own_imports(file):
            engine.fingerprint[IMPORTS] = engine_code.hash_files(imports)
        return engine

    return create_engine
