"""RAFT (Teed & Deng, ECCV 2020) with the pretrained weights of torchvision or of its authors.

    engine = vsodpipe.flows.create("raft_large", device="cuda", updates=20)

`weights` is the name of torchvision weights, or a state dict or its file, with the keys of
torchvision or of the published code (`raft-things.pth`). The flow equals that of torchvision's
network up to rounding; see `stream` for the optimisations and `memory` for large frames.
"""

import logging
from collections import deque
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import closing
from copy import copy
from functools import cache, partial
from itertools import chain, islice
from math import inf
from numbers import Real
from typing import Any

import torch
from torch import Tensor

from vsodpipe.errors import UsageError, check_whole, unknown
from vsodpipe.flows import Image, IterationTally, MemoryPlan, check_clip, pad_frame
from vsodpipe.flows.engines.raft.backend import PRECISIONS, SCALE
from vsodpipe.flows.engines.raft.clip import Frames, PairProcessor, process_clips
from vsodpipe.flows.engines.raft.plan import MemoryPlanner, PlanRequest
from vsodpipe.flows.engines.raft.stream import StreamingRaft, choose_backend
from vsodpipe.flows.engines.raft.transfer import ArrayTransfer, TensorTransfer, Transfer, Window
from vsodpipe.flows.engines.raft.weights import RANDOM_SOURCE, Weights, build_network, load_weights
from vsodpipe.flows.interface import locate_in_padding
from vsodpipe.flows.pipeline import PendingPair, StagedEngine, Stages, end_clip_at_error
from vsodpipe.runtime.devices import move_network, pin_array
from vsodpipe.runtime.python_call import name_option, spell_options
from vsodpipe.runtime.torch_precision import (
    has_cpu_bf16,
    has_tf32,
    uses_tf32,
    warn_of_emulated_bf16,
)

log = logging.getLogger(__name__)

ENGINES = {"raft_large": "for a GPU", "raft_small": "a lighter RAFT"}
USES_DEVICE = True

MIN_SIDE = 128
"""Frames are padded to this side in pixels. With fewer than 16 feature pixels per side, the last
level of the correlation pyramid would be a single pixel and give NaN."""


class Raft(StagedEngine):
    """raft_large or raft_small for whole clips.

    Args:
        name: `raft_large` or `raft_small`.
        weights: Weights of torchvision or their name, a state dict, or its file.
        device: A torch device.
        updates: Number of refinement iterations; with `tolerance`, their maximum.
        tolerance: A pair stops after the iteration that moves its flow by less than this many
            pixels on average, but not before the third.
        batch: Batch size in frame pairs. The default is 4 on a GPU, and one pair per thread on a
            CPU. It is larger for small frames, smaller if memory is short, and 1 for live frames.
        precision: That of the convolutions: `fp32`, `tf32` (NVIDIA since Ampere), `bf16`, `fp16`.
            By default, torch's setting chooses between the first two.
        memory: Limit of the working memory in GiB; by default a share of the free memory.
        compile: On an NVIDIA GPU, use Triton kernels and CUDA graphs; see `cuda`.
        untrained: Use random weights instead of downloading any, for estimates of time and memory.
    """

    is_raft = True
    """Tells `flows.timing.advice`, which must not import torch, that it can `vary` this engine."""

    def __init__(
        self,
        name: str,
        *,
        weights: Weights | None = None,
        device: str = "cpu",
        updates: int = 20,
        tolerance: float | None = None,
        batch: int | None = None,
        precision: str | None = None,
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
        self.state = state
        """The state dict, with the keys of torchvision."""
        self._build_network = partial(build_network, name, state, source)
        self._make_planner = partial(MemoryPlanner, name, batch=batch, memory=memory)
        self._compiles = compile
        self._set_up_network(precision)
        self._batch = batch
        self._is_live = False
        self._iterations = updates
        self._tolerance = None if tolerance is None else float(tolerance)
        self.tally = IterationTally()
        # Device, torch version and memory plan are left out: they only change rounding.
        self.fingerprint: dict[str, object] = {
            "engine": name,
            "weights": identity,
            "weights_sha256": digest,
            "updates": updates,
            "precision": self._name_precision(),
        }
        if tolerance is not None:
            self.fingerprint["tolerance"] = self._tolerance

    def _set_up_network(self, precision: str | None) -> None:
        network = self._build_network()
        move_network(network, self.device)
        backend = choose_backend(self.device, precision, self._compiles)
        self._network = StreamingRaft(network, backend)
        self._planner = self._make_planner(backend)
        self.precision = precision

    def _name_precision(self) -> str:
        """Return the precision that the convolutions have under torch's present settings."""
        return self.precision or ("tf32" if uses_tf32(torch.device(self.device)) else "fp32")

    def vary(self, precision: str | None = None, tolerance: float | None = None) -> Raft:
        """Return an engine with the same weights; None keeps a setting."""
        other = copy(self)
        other.tally = IterationTally()
        other._set_up_network(precision or self.precision)
        other.fingerprint = dict(self.fingerprint, precision=other._name_precision())
        if tolerance is not None:
            other.fingerprint["tolerance"] = other._tolerance = tolerance
        return other

    def copy_to(self, device: str) -> Raft:
        """Return an engine with the same weights and settings on another device."""
        _check_precision(self.precision, device)
        other = copy(self)
        other.device = device
        other._set_up_network(self.precision)
        other.fingerprint = dict(self.fingerprint, precision=other._name_precision())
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
        return self._planner.choose_plan(PlanRequest(size, gap))

    @property
    def say(self) -> Callable[[str], None]:
        """See `vsodpipe.flows.Engine.say`."""
        return self._planner.say

    @say.setter
    def say(self, say: Callable[[str], None]) -> None:
        self._planner.say = say

    @property
    def reads_ahead(self) -> bool:
        """See `StagedEngine`."""
        return torch.device(self.device).type == "cuda" and self._batch != 1 and not self._is_live

    def adapt_to_live_frames(self) -> Raft:
        """See `StagedEngine`. Only a `batch` that the user has chosen is kept."""
        other = copy(self)
        other._is_live = True
        return other

    def make_stages(self, direction: str, gap: int, in_parallel: bool) -> Stages:
        """See `StagedEngine`."""
        return Stages(self._prepare_frame, partial(self._launch_pairs, direction, gap))

    def clip_tensors(
        self,
        clips: Sequence[Sequence[Tensor]],
        size: tuple[int, int],
        direction: str,
        prepare: Callable[[Tensor], Tensor],
    ) -> Iterator[Any]:
        """Yield the flows of several clips in turn, as inference tensors (2, H, W) on the device.

        `prepare` turns a batch of their frames into (B, 3, H, W) of `size`, as uint8 or as floats
        in 0..1. Nothing but a tolerance waits for the device, so the flow is not checked for NaN.
        """
        padded_size, window = locate_in_padding(size, MIN_SIDE, SCALE)
        images = chain.from_iterable(chain(clip, [None]) for clip in clips)
        transfer = TensorTransfer(window, padded_size, prepare)
        pairs = sum(len(clip) - 1 for clip in clips)
        request = PlanRequest(padded_size, pairs=pairs, clips=len(clips))
        return self._compute_flows(images, transfer, request, direction)

    def _prepare_frame(self, frame: Image) -> tuple[Tensor, Window]:
        padded, window = pad_frame(frame, MIN_SIDE, SCALE)
        return pin_array(padded, self.device), window

    def _launch_pairs(
        self, direction: str, gap: int, frames: Iterator[tuple[Tensor, Window]]
    ) -> Generator[PendingPair]:
        head = next(frames, None)
        if head is None:
            return
        first, window = head
        request = PlanRequest((first.shape[0], first.shape[1]), gap, is_live=self._is_live)
        with end_clip_at_error(chain([first], (image for image, _ in frames))) as images:
            results = self._compute_flows(images, ArrayTransfer(window), request, direction)
            if self.reads_ahead:
                # The next batch is queued before anything can wait for this one.
                results = _delay_items(results, self._planner.choose_plan(request).batch)
            with closing(results):
                for result in results:
                    yield result if direction == "both" else (result,)

    def _compute_flows(
        self, images: Frames, transfer: Transfer, request: PlanRequest, direction: str
    ) -> Generator[Any]:
        if self._compiles and torch.device(self.device).type != "cuda":
            _note_unused_compile(self.device)
        processor = PairProcessor(
            self._network,
            self.device,
            transfer,
            self._iterations,
            self._tolerance,
            direction,
            tally=self.tally,
        )
        return process_clips(processor, self._planner, request, images)


create = Raft


@cache
def _note_unused_compile(device: str) -> None:
    log.warning("%s is for NVIDIA GPUs, and changes nothing on %s.", name_option("compile"), device)


def _delay_items(items: Iterator[Any], count: int) -> Generator[Any]:
    """Yield each of `items` when `count` further ones have been taken."""
    taken = deque(islice(items, count))
    for item in items:
        taken.append(item)
        yield taken.popleft()
    yield from taken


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


def _check_precision(precision: str | None, device: str) -> None:
    if precision is not None and precision not in PRECISIONS:
        raise unknown("raft precision", str(precision), PRECISIONS)
    if precision == "bf16":
        warn_of_emulated_bf16(device)
    if precision == "tf32" and not has_tf32(torch.device(device)):
        raise UsageError(
            "raft precision tf32: expected an NVIDIA GPU since Ampere (CUDA compute capability 8), "
            f"got {device}. Use {spell_options(precision='fp32')}."
        )
