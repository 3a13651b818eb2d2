"""RAFT (Teed & Deng, ECCV 2020) with the pretrained weights of torchvision or of its authors.

    engine = vsodpipe.flows.create("raft_large", device="cuda", updates=20)

`weights` is the name of torchvision weights, or a state dict or its file, with the keys of
torchvision or of the published code (`raft-things.pth`). The flow equals that of torchvision's
network up to rounding; see `stream` for the optimisations and `memory` for large frames.
"""

import gc
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, closing
from copy import copy
from functools import partial
from itertools import chain
from math import inf
from numbers import Real
from typing import Any

import torch
from torch import Tensor

from vsodpipe.errors import UsageError, check_whole, unknown
from vsodpipe.flows import Image, IterationTally, MemoryPlan, check_clip, pad_frame, validate_frames
from vsodpipe.flows.engines.raft.clip import (
    Frames,
    PairProcessor,
    forget_pair,
    process_in_batches,
    process_per_thread,
)
from vsodpipe.flows.engines.raft.memory import OutOfMemoryError
from vsodpipe.flows.engines.raft.plan import UNRELATED_PAIRS, MemoryPlanner
from vsodpipe.flows.engines.raft.stream import SCALE, StreamingRaft
from vsodpipe.flows.engines.raft.transfer import ArrayTransfer, TensorTransfer, Transfer
from vsodpipe.flows.engines.raft.weights import RANDOM_SOURCE, Weights, build_network, load_weights
from vsodpipe.flows.interface import locate_in_padding
from vsodpipe.runtime.devices import (
    convolution_precision,
    free_cache,
    has_cpu_bf16,
    has_tf32,
    warn_of_emulated_bf16,
)

ENGINES = ("raft_large", "raft_small")

MIN_SIDE = 128
"""Frames are padded to this side in pixels. With fewer than 16 feature pixels per side, the last
level of the correlation pyramid would be a single pixel and give NaN."""

PRECISIONS = {
    "fp32": torch.float32,
    "tf32": torch.float32,
    "bf16": torch.bfloat16,
    "fp16": torch.float16,
}


class Raft:
    """raft_large or raft_small for whole clips.

    Args:
        name: `raft_large` or `raft_small`.
        weights: The name of torchvision weights, a state dict, or its file.
        device: A torch device.
        updates: Number of refinement iterations; with `tolerance`, their maximum.
        tolerance: A pair stops after the iteration that moves its flow by less than this many
            pixels on average, but not before the third.
        batch: Batch size in frame pairs. The default is 4 on a GPU; on a CPU it is one pair per
            thread, up to 8 for small frames, or 1 if memory is short.
        precision: That of the convolutions: `fp32`, `tf32` (NVIDIA since Ampere), `bf16`, `fp16`.
        memory: Limit of the working memory in GiB; by default a share of the free memory.
        compile: Use torch.compile for the iterations. It takes tens of seconds per frame size, so
            it only pays for many frames.
        untrained: Use random weights instead of downloading any, for estimates of time and memory.
    """

    def __init__(
        self,
        name: str,
        *,
        weights: Weights | None = None,
        device: str = "cpu",
        updates: int = 20,
        tolerance: float | None = None,
        batch: int | None = None,
        precision: str = "fp32",
        memory: float | None = None,
        compile: bool = False,
        untrained: bool = False,
    ) -> None:
        check_whole(f"{name} updates", updates, 1)
        check_whole(f"{name} batch", 1 if batch is None else batch, 1)
        _check_tolerance(name, tolerance)
        _check_precision(precision, device)
        with torch.device("cpu"):  # not the caller's default device
            state, source, identity, digest = load_weights(name, weights, untrained)
        self.device = device
        self.is_trained = source != RANDOM_SOURCE
        self._build_network = partial(build_network, name, state, source)
        self._make_planner = partial(MemoryPlanner, name, batch=batch, memory=memory)
        self._set_up_network(precision, compile)
        self._iterations = updates
        self._tolerance = None if tolerance is None else float(tolerance)
        self.tally = IterationTally()
        # Device, torch version and memory plan are left out: they only change rounding.
        self.fingerprint: dict[str, object] = {
            "engine": name,
            "weights": identity,
            "weights_sha256": digest,
            "updates": updates,
            "precision": precision,
        }
        if tolerance is not None:
            self.fingerprint["tolerance"] = self._tolerance

    def _set_up_network(self, precision: str, compile: bool) -> None:
        dtype = PRECISIONS[precision]
        is_cpu = torch.device(self.device).type == "cpu"
        # torch.compile cannot trace Winograd's convolutions
        use_winograd = is_cpu and dtype == torch.float32 and not compile
        self._network = StreamingRaft(self._build_network().to(self.device), dtype, use_winograd)
        if compile:
            self._network.compile()
        self._planner = self._make_planner(
            self.device, item_bytes=dtype.itemsize, prefers_threads=use_winograd
        )
        self._precision = precision
        self.is_compiled = compile

    def vary(self, precision: str | None = None, tolerance: float | None = None) -> "Raft":
        """Return an engine with the same weights that is not compiled; None keeps a setting."""
        other = copy(self)
        other.fingerprint = dict(self.fingerprint, precision=precision or self._precision)
        other.tally = IterationTally()
        other._set_up_network(precision or self._precision, compile=False)
        if tolerance is not None:
            other.fingerprint["tolerance"] = other._tolerance = tolerance
        return other

    def copy_to(self, device: str) -> "Raft":
        """Return an engine with the same weights and settings on another device."""
        _check_precision(self._precision, device)
        other = copy(self)
        other.device = device
        other._set_up_network(self._precision, self.is_compiled)
        return other

    def list_fast_precisions(self) -> list[str]:
        """Return the precisions besides `fp32` for which the device has hardware."""
        device = torch.device(self.device)
        if device.type == "cpu":
            return ["bf16"] if has_cpu_bf16() else []
        if device.type != "cuda":
            return {"xpu": ["bf16", "fp16"], "mps": ["fp16"]}.get(device.type, [])
        has_bf16 = has_tf32(device) or torch.version.hip is not None
        has_fp16 = torch.cuda.get_device_capability(device) >= (7, 0)
        supported = {"tf32": has_tf32(device), "bf16": has_bf16, "fp16": has_fp16}
        return [precision for precision, is_there in supported.items() if is_there]

    def plan(self, height: int, width: int, direction: str = "forward", gap: int = 1) -> MemoryPlan:
        """See `vsodpipe.flows.Engine.plan`. Depends on the free memory."""
        check_clip(direction, gap)
        size, _ = locate_in_padding((height, width), MIN_SIDE, SCALE)
        return self._planner.choose_plan(size, gap)

    @property
    def say(self) -> Callable[[str], None]:
        """See `vsodpipe.flows.Engine.say`."""
        return self._planner.say

    @say.setter
    def say(self, say: Callable[[str], None]) -> None:
        self._planner.say = say

    def clip(
        self, frames: Iterable[Image], direction: str = "forward", gap: int = 1
    ) -> Iterator[Any]:
        """See `vsodpipe.flows.Engine.clip`. Reads some frames in advance."""
        check_clip(direction, gap)
        return self._compute_arrays(frames, direction, gap)

    def clip_tensors(
        self, clips: Sequence[Iterable[Tensor]], size: tuple[int, int], direction: str
    ) -> Iterator[Any]:
        """Yield the flows of several clips in turn, as inference tensors (2, H, W) on the device.

        The frames are tensors (3, H, W) of `size`, as uint8 or as floats in 0..1. Nothing but a
        tolerance waits for the device, so the flow is not checked for NaN.
        """
        padded_size, window = locate_in_padding(size, MIN_SIDE, SCALE)
        images = chain.from_iterable(chain(clip, [None]) for clip in clips)
        transfer = TensorTransfer(window, padded_size)
        planned_gap = 1 if len(clips) == 1 else UNRELATED_PAIRS
        return self._compute_flows(images, transfer, padded_size, direction, 1, planned_gap)

    def _compute_arrays(self, frames: Iterable[Image], direction: str, gap: int) -> Iterator[Any]:
        source = (pad_frame(frame, MIN_SIDE, SCALE) for frame in validate_frames(frames))
        head = next(source, None)
        if head is None:
            return
        first, window = head
        size = (first.shape[0], first.shape[1])
        images = chain([first], (image for image, _ in source))
        yield from self._compute_flows(images, ArrayTransfer(window), size, direction, gap, gap)

    def _compute_flows(
        self,
        images: Frames,
        transfer: Transfer,
        size: tuple[int, int],
        direction: str,
        gap: int,
        planned_gap: int,
    ) -> Iterator[Any]:
        """Yield the flows of frames of a padded `size`. If memory runs out, shrink the plan."""
        plan = self._planner.start_plan(size, planned_gap)
        while True:
            unfinished: deque[Any] = deque()  # frames of pairs without flow so far
            tracked = _track_frames(images, unfinished)
            try:
                with closing(
                    self._run_plan(plan, tracked, transfer, size, direction, gap)
                ) as flows:
                    for flow in flows:
                        forget_pair(unfinished, gap)
                        yield flow
                return
            except OutOfMemoryError as error:
                failure = error.with_traceback(None)  # the traceback would keep tensors alive
            images = chain(unfinished, images)
            gc.collect()
            free_cache(self.device)
            plan = self._planner.reduce_plan(size, planned_gap, plan, failure)

    def _run_plan(
        self,
        plan: MemoryPlan,
        images: Frames,
        transfer: Transfer,
        size: tuple[int, int],
        direction: str,
        gap: int,
    ) -> Generator[Any, None, None]:
        """Yield the flows of frames, computed as `plan` says."""
        processor = PairProcessor(
            self._network,
            self.device,
            self._iterations,
            self._tolerance,
            self.tally,
            plan.volume,
            direction,
            transfer,
            self._set_precision,
        )
        threads = self._planner.count_threads(plan.batch)
        batch = self._planner.count_pairs_per_thread(size, plan.batch)
        if threads == 1:
            return process_in_batches(processor, images, gap, batch)
        return process_per_thread(processor, images, gap, threads, batch)

    def _set_precision(self) -> AbstractContextManager[None]:
        """Return a context that sets the precision of convolutions."""
        return convolution_precision(self.device, tf32=self._precision == "tf32")


def _track_frames(images: Frames, seen: deque[Any]) -> Frames:
    """Yield `images`, and append each to `seen`."""
    for image in images:
        seen.append(image)
        yield image


create = Raft


def _check_tolerance(name: str, tolerance: object) -> None:
    if tolerance is None:
        return
    if (
        isinstance(tolerance, bool)
        or not isinstance(tolerance, Real)
        or not 0 < float(tolerance) < inf
    ):
        raise UsageError(
            f"{name} tolerance: expected a number of pixels above 0, got {tolerance!r}."
        )


def _check_precision(precision: str, device: str) -> None:
    if precision not in PRECISIONS:
        raise unknown("raft precision", str(precision), PRECISIONS)
    if precision == "bf16":
        warn_of_emulated_bf16(device)
    if precision == "tf32" and not has_tf32(torch.device(device)):
        raise UsageError(
            "raft precision tf32: expected an NVIDIA GPU since Ampere (CUDA compute capability 8), "
            f"got {device}. Use --precision fp32."
        )
