"""Choose how many pairs RAFT processes at once, with how many threads and which correlation.

A GPU processes a batch of pairs, and encodes their frames in batches too. The smaller the frames,
the larger these batches, or else the GPU would wait for the host to launch its kernels.

A CPU processes one pair per thread if there is enough memory, which is faster than sharing
convolutions, and of small frames several pairs per thread. Otherwise all threads work on one pair.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from math import prod

import torch

from vsodpipe.errors import VsodpipeError
from vsodpipe.flows import MemoryPlan, silent
from vsodpipe.flows.engines.raft.memory import (
    GIB,
    check_memory,
    estimate_peak_bytes,
    get_memory_budget,
    list_fallbacks,
)
from vsodpipe.runtime.devices import quote_ambiguous_error
from vsodpipe.runtime.python_call import name_option, spell_options

_GPU_BATCH_SIZES = (4, 6, 8, 12, 24)
"""Pairs of a video that a GPU may process at once. They divide the pairs between checkpoints."""
_GPU_VIDEO_PIXELS = 2**21
"""Pixels of these pairs' first frames, at most, unless the smallest batch has more."""
_GPU_BATCH_PIXELS = 2**22
"""The same limit for pairs that are already in memory. An encoder takes both frames of as many."""
_GPU_SINGLE_FRAME_PIXELS = 2**20
"""Larger frames are encoded one by one, which leaves the memory to their correlation volume."""
_DEFAULT_CPU_SHARE = 0.5
"""Share of the usable memory that a CPU may take by default for one pair per thread."""
_MAX_CPU_VOLUME_PIXELS = 300_000
"""Pixels of a frame above which a CPU is faster with correlation on demand than in full."""
_CPU_BATCH_SIZES = (1, 2, 4, 8)
"""Pairs that one thread of a CPU may process at once. They divide the pairs between checkpoints."""
_CPU_BATCH_PIXELS = 2**18
"""Pixels of these pairs' first frames, at most. Fewer do not outweigh the fixed cost of an
operation, and more leave the cache."""

Size = tuple[int, int]
"""Height and width of the padded frames."""


@dataclass(frozen=True)
class PlanRequest:
    """The work that a plan is for."""

    size: Size
    gap: int = 1
    pairs: int | None = None
    """The number of all pairs; None for a video, whose frames are read as needed."""
    clips: int = 1
    """The number of clips that these pairs are from. Clips share no frame."""
    kept_flows: int = 0
    """Flow fields of each pair that stay in memory during its iterations."""
    is_live: bool = False
    """Whether the frames come from a camera, so that a batch would delay their flow."""

    def count_frames(self, batch: int) -> int:
        """Return how many frames a `batch` of pairs needs at most."""
        return batch + self.gap * min(batch, self.clips)


class MemoryPlanner:
    """Memory plans of network `name` on `device` by frame size, which shrink when memory runs out.

    `batch` is the requested batch size, `memory` the limit in GiB, and `item_bytes` the size of a
    number in convolutions. `prefers_threads` says that one pair per thread is faster.
    """

    def __init__(
        self,
        name: str,
        device: str,
        batch: int | None,
        memory: float | None,
        item_bytes: int,
        prefers_threads: bool,
    ) -> None:
        check_memory(memory)
        self._name = name
        self._device = device
        self._item_bytes = item_bytes
        self._is_gpu = torch.device(device).type != "cpu"
        self._batch = batch
        self._memory = memory
        self._prefers_threads = prefers_threads
        self._said: set[tuple[Size, str]] = set()
        # the steps left after others ran out of memory
        self._remaining: dict[PlanRequest, list[tuple[int, str]]] = {}
        self.say: Callable[[str], None] = silent

    def choose_plan(self, request: PlanRequest) -> MemoryPlan:
        """Return the fastest plan that fits into the memory that is free now.

        Raises VsodpipeError if none does.
        """
        size = request.size
        limit = get_memory_budget(self._device, self._memory)
        for batch, volume in self._remaining.get(request, self._list_steps(request)):
            peak_bytes = self._estimate_bytes(request, batch, volume)
            if peak_bytes <= limit:
                return MemoryPlan(batch, volume, peak_bytes)
        raise VsodpipeError(
            f"optical flow of {size[1]}x{size[0]} frames: needs at least "
            f"{peak_bytes / GIB:.2g} GiB of memory, got {limit / GIB:.2g}. {self._propose_remedy()}"
        )

    def count_threads(self, batch: int) -> int:
        """Return how many threads have pairs of their own; 1 if all threads share the batch."""
        threads = torch.get_num_threads()
        return threads if self._prefers_threads and batch >= threads else 1

    def count_pairs_per_thread(self, size: Size, batch: int) -> int:
        """Return how many pairs each of the `count_threads` processes at once."""
        threads = self.count_threads(batch)
        return batch if threads == 1 else min(batch // threads, _choose_cpu_batch_size(size))

    def choose_encoder_batch(self, request: PlanRequest, batch: int, volume: str) -> int:
        """Return how many frames an encoder takes at once. A CPU's cache is best used by one."""
        pixels = prod(request.size)
        if not self._is_gpu or volume != "full" or pixels > _GPU_SINGLE_FRAME_PIXELS:
            return 1
        return min(request.count_frames(batch), 2 * _GPU_BATCH_PIXELS // pixels)

    def start_plan(self, request: PlanRequest) -> MemoryPlan:
        """Return the plan for a clip; print a message if it is smaller than requested.

        After memory has run out, each clip tries one step more again: the shortage may be over.
        """
        if remaining := self._remaining.pop(request, None):
            steps = self._list_steps(request)
            if len(remaining) + 1 < len(steps):
                self._remaining[request] = steps[-len(remaining) - 1 :]
        plan = self.choose_plan(request)
        batch, volume = self._list_steps(request)[0]
        if (plan.batch, plan.volume) != (batch, volume):
            preferred_gib = self._estimate_bytes(request, batch, volume) / GIB
            preferred = f"{batch} with a full volume" if volume == "full" else batch
            message = (
                f"{_describe_plan(plan)}, because {preferred} would take {preferred_gib:.1f} GiB"
            )
            if plan.volume != volume:
                message += (
                    f". The flow is the same; smaller frames ({name_option('max_side')}) are "
                    "faster."
                )
            self._say_once(request.size, message)
        return plan

    def reduce_plan(self, request: PlanRequest, plan: MemoryPlan, error: Exception) -> MemoryPlan:
        """Return the next smaller plan after `error`, and print a message."""
        size = request.size
        options = self._remaining.get(request, self._list_steps(request))
        smaller_plans = options[options.index((plan.batch, plan.volume)) + 1 :]
        if not smaller_plans:
            raise VsodpipeError(
                f"optical flow of {size[1]}x{size[0]} frames: out of memory even with the "
                f"smallest settings (1 pair, correlation on demand){quote_ambiguous_error(error)}. "
                f"{self._propose_remedy()}"
            ) from error
        self._remaining[request] = smaller_plans
        new_plan = self.choose_plan(request)
        self._say_once(
            size,
            f"out of memory with {_describe_plan(plan)}; "
            f"continuing with {_describe_plan(new_plan)}",
        )
        return new_plan

    def _list_steps(self, request: PlanRequest) -> list[tuple[int, str]]:
        """Return the settings (batch size, kind of volume), from the fastest to the smallest."""
        is_full_faster = self._is_gpu or prod(request.size) <= _MAX_CPU_VOLUME_PIXELS
        volume = "full" if is_full_faster else "on demand"
        return list_fallbacks(self._choose_batch_size(request, volume), volume)

    def _choose_batch_size(self, request: PlanRequest, volume: str) -> int:
        """Return how many pairs to process at once if there is enough memory."""
        if self._batch is not None:
            return self._batch
        if request.is_live:
            return 1
        size = request.size
        if self._is_gpu:
            if request.pairs is None:
                return _fit_batch_size(_GPU_BATCH_SIZES, size, _GPU_VIDEO_PIXELS)
            return min(request.pairs, max(_GPU_BATCH_SIZES[0], _GPU_BATCH_PIXELS // prod(size)))
        threads = torch.get_num_threads()
        would_idle = request.pairs is not None and 2 * request.pairs <= threads
        if would_idle or not self._prefers_threads:
            return 1
        limit = _DEFAULT_CPU_SHARE * get_memory_budget(self._device, self._memory)
        for batch in (threads * _choose_cpu_batch_size(size), threads):
            if self._estimate_bytes(request, batch, volume) <= limit:
                return batch
        return 1

    def _estimate_bytes(self, request: PlanRequest, batch: int, volume: str) -> int:
        threads = self.count_threads(batch)
        pairs = threads * self.count_pairs_per_thread(request.size, batch)
        return estimate_peak_bytes(
            self._name,
            *request.size,
            pairs,
            volume,
            gap=request.count_frames(pairs) - pairs,
            device=self._device,
            item_bytes=self._item_bytes,
            threads=threads,
            encoder_batch=self.choose_encoder_batch(request, batch, volume),
            kept_flows=request.kept_flows,
        )

    def _propose_remedy(self) -> str:
        occupants = (
            " (nvidia-smi shows what occupies the GPU)" if "cuda" in str(self._device) else ""
        )
        return (
            f"Use smaller frames ({name_option('max_side')}), free some memory{occupants}, or "
            f"use {spell_options(engine='dis')}."
        )

    def _say_once(self, size: Size, message: str) -> None:
        """Print the `message` once per frame size."""
        if (size, message) not in self._said:
            self._said.add((size, message))
            self.say(f"{self._name}, {size[1]}x{size[0]}: {message}")


def _choose_cpu_batch_size(size: Size) -> int:
    """Return the fastest number of pairs for one thread."""
    return _fit_batch_size(_CPU_BATCH_SIZES, size, _CPU_BATCH_PIXELS)


def _fit_batch_size(choices: Sequence[int], size: Size, pixels: int) -> int:
    """Return the largest of `choices` whose frames have at most `pixels`, or else the first."""
    return max((batch for batch in choices if batch * prod(size) <= pixels), default=choices[0])


def _describe_plan(plan: MemoryPlan) -> str:
    pairs = f"{plan.batch} pair{'s' if plan.batch > 1 else ''} at once"
    return f"{pairs}, correlation {plan.volume}"
