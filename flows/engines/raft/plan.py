"""Choose how many pairs RAFT processes at once, with how many threads and which correlation.

A GPU processes a batch of pairs, and encodes their frames in batches too. The smaller the frames,
the larger these batches, or else the GPU would wait for the host to launch its kernels.

A CPU processes one pair per thread if there is enough memory, which is faster than sharing
convolutions, and of small frames several pairs per thread. Otherwise all threads work on one pair.
"""

from collections.abc import Callable
from dataclasses import dataclass
from math import prod

import torch

from vsodpipe.errors import VsodpipeError
from vsodpipe.flows import MemoryPlan, silent
from vsodpipe.flows.engines.raft.backend import Backend, Size
from vsodpipe.flows.engines.raft.memory import (
    GIB,
    check_memory,
    estimate_peak_bytes,
    get_memory_budget,
    list_fallbacks,
)
from vsodpipe.runtime.devices import quote_ambiguous_error
from vsodpipe.runtime.python_call import name_option, spell_options

_DEFAULT_THREADS_SHARE = 0.5
"""Share of the usable memory that one pair per thread may take by default."""
_GRAPH_MEMORY_FACTOR = 3
"""Times that the memory of a plan must be free for graphs, which keep their own."""
_MAX_GRAPH_PIXELS = 2**19
"""Pixels of a batch of the caller's tensors that may have graphs. A larger batch is not limited by
launches, and its graphs would keep too much memory from the caller."""


@dataclass(frozen=True)
class PlanRequest:
    """The work that a plan is for."""

    size: Size
    """That of the padded frames."""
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
    """Memory plans of network `name` by frame size, which shrink when memory runs out.

    `batch` is the requested batch size, and `memory` the limit in GiB.
    """

    def __init__(
        self, name: str, backend: Backend, batch: int | None = None, memory: float | None = None
    ) -> None:
        check_memory(memory)
        self._name = name
        self._backend = backend
        self._device = backend.device
        self._batch = batch
        self._memory = memory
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
        return threads if self._backend.prefers_threads and batch >= threads else 1

    def count_pairs_per_thread(self, size: Size, batch: int) -> int:
        """Return how many pairs each of the `count_threads` processes at once."""
        threads = self.count_threads(batch)
        fastest = self._backend.choose_batch_size(size, None)
        return batch if threads == 1 else min(batch // threads, fastest)

    def choose_encoder_batch(self, request: PlanRequest, batch: int, volume: str) -> int:
        """Return how many frames an encoder takes at once."""
        if volume != "full":
            return 1
        return min(request.count_frames(batch), self._backend.choose_encoder_batch(request.size))

    def has_room_for_graphs(self, request: PlanRequest, plan: MemoryPlan) -> bool:
        """Return whether the backend may keep memory between batches; see `Backend.with_graphs`."""
        is_large = request.pairs is not None and plan.batch * prod(request.size) > _MAX_GRAPH_PIXELS
        if is_large or request in self._remaining:
            return False
        return _GRAPH_MEMORY_FACTOR * plan.bytes <= get_memory_budget(self._device, self._memory)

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
        is_full_faster = prod(request.size) <= self._backend.max_full_volume_pixels
        volume = "full" if is_full_faster else "on demand"
        return list_fallbacks(self._choose_batch_size(request, volume), volume)

    def _choose_batch_size(self, request: PlanRequest, volume: str) -> int:
        """Return how many pairs to process at once if there is enough memory."""
        if self._batch is not None:
            return self._batch
        if request.is_live:
            return 1
        batch = self._backend.choose_batch_size(request.size, request.pairs)
        if not self._backend.prefers_threads:
            return batch
        threads = torch.get_num_threads()
        if request.pairs is not None and 2 * request.pairs <= threads:  # most would idle
            return 1
        limit = _DEFAULT_THREADS_SHARE * get_memory_budget(self._device, self._memory)
        for total in (threads * batch, threads):
            if self._estimate_bytes(request, total, volume) <= limit:
                return total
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
            backend=self._backend,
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


def _describe_plan(plan: MemoryPlan) -> str:
    pairs = f"{plan.batch} pair{'s' if plan.batch > 1 else ''} at once"
    return f"{pairs}, correlation {plan.volume}"
