"""Choose how many pairs RAFT processes at once, with how many threads and which correlation.

A GPU processes a batch of pairs. A CPU processes one pair per thread if there is enough memory,
which is faster than sharing convolutions, and of small frames several pairs per thread. Otherwise
all threads work on one pair.
"""

from collections.abc import Callable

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

_GPU_BATCH_SIZE = 4
"""Default number of pairs that a GPU processes at once."""
_DEFAULT_CPU_SHARE = 0.5
"""Share of the usable memory that a CPU may take by default for one pair per thread."""
_MAX_CPU_VOLUME_PIXELS = 300_000
"""Pixels of a frame above which a CPU is faster with correlation on demand than in full."""
_CPU_BATCH_SIZES = (1, 2, 4, 8)
"""Pairs that one thread of a CPU may process at once. They divide the pairs between checkpoints."""
_CPU_BATCH_PIXELS = 2**18
"""Pixels of these pairs' first frames, at most. Fewer do not outweigh the fixed cost of an
operation, and more leave the cache."""

UNRELATED_PAIRS = 0
"""The `gap` of a plan for pairs that may share no frame."""

Size = tuple[int, int]
"""Height and width of the padded frames."""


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
        self._batch = _GPU_BATCH_SIZE if batch is None and self._is_gpu else batch
        self._memory = memory
        self._prefers_threads = prefers_threads
        self._said: set[tuple[Size, str]] = set()
        # the steps left after others ran out of memory
        self._remaining: dict[Size, list[tuple[int, str]]] = {}
        self.say: Callable[[str], None] = silent

    def choose_plan(self, size: Size, gap: int) -> MemoryPlan:
        """Return the fastest plan for frames of `size` that fits into the memory that is free now.

        Raises VsodpipeError if none does.
        """
        limit = get_memory_budget(self._device, self._memory)
        for batch, volume in self._remaining.get(size, self._list_steps(size, gap)):
            peak_bytes = self._estimate_bytes(size, gap, batch, volume)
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

    def start_plan(self, size: Size, gap: int) -> MemoryPlan:
        """Return the plan for a clip; print a message if it is smaller than requested.

        After memory has run out, each clip tries one step more again: the shortage may be over.
        """
        if remaining := self._remaining.pop(size, None):
            steps = self._list_steps(size, gap)
            if len(remaining) + 1 < len(steps):
                self._remaining[size] = steps[-len(remaining) - 1 :]
        plan = self.choose_plan(size, gap)
        batch, volume = self._list_steps(size, gap)[0]
        if (plan.batch, plan.volume) != (batch, volume):
            preferred_gib = self._estimate_bytes(size, gap, batch, volume) / GIB
            preferred = f"{batch} with a full volume" if volume == "full" else batch
            message = (
                f"{_describe_plan(plan)}, because {preferred} would take {preferred_gib:.1f} GiB"
            )
            if plan.volume != volume:
                message += ". The flow is the same; smaller frames (--max-side N) are faster."
            self._say_once(size, message)
        return plan

    def reduce_plan(self, size: Size, gap: int, plan: MemoryPlan, error: Exception) -> MemoryPlan:
        """Return the next smaller plan after `error`, and print a message."""
        options = self._remaining.get(size, self._list_steps(size, gap))
        smaller_plans = options[options.index((plan.batch, plan.volume)) + 1 :]
        if not smaller_plans:
            raise VsodpipeError(
                f"optical flow of {size[1]}x{size[0]} frames: out of memory even with the "
                f"smallest settings (1 pair, correlation on demand){quote_ambiguous_error(error)}. "
                f"{self._propose_remedy()}"
            ) from error
        self._remaining[size] = smaller_plans
        new_plan = self.choose_plan(size, gap)
        self._say_once(
            size,
            f"out of memory with {_describe_plan(plan)}; "
            f"continuing with {_describe_plan(new_plan)}",
        )
        return new_plan

    def _list_steps(self, size: Size, gap: int) -> list[tuple[int, str]]:
        """Return the settings (batch size, kind of volume), from the fastest to the smallest."""
        is_full_faster = self._is_gpu or size[0] * size[1] <= _MAX_CPU_VOLUME_PIXELS
        volume = "full" if is_full_faster else "on demand"
        return list_fallbacks(self._choose_batch_size(size, gap, volume), volume)

    def _choose_batch_size(self, size: Size, gap: int, volume: str) -> int:
        """Return how many pairs to process at once if there is enough memory."""
        if self._batch is not None:
            return self._batch
        if not self._prefers_threads:
            return 1
        threads = torch.get_num_threads()
        limit = _DEFAULT_CPU_SHARE * get_memory_budget(self._device, self._memory)
        for batch in (threads * _choose_cpu_batch_size(size), threads):
            if self._estimate_bytes(size, gap, batch, volume) <= limit:
                return batch
        return 1

    def _estimate_bytes(self, size: Size, gap: int, batch: int, volume: str) -> int:
        threads = self.count_threads(batch)
        pairs = threads * self.count_pairs_per_thread(size, batch)
        return estimate_peak_bytes(
            self._name,
            *size,
            pairs,
            volume,
            gap=pairs if gap == UNRELATED_PAIRS else gap,
            device=self._device,
            item_bytes=self._item_bytes,
            threads=threads,
        )

    def _propose_remedy(self) -> str:
        occupants = (
            " (nvidia-smi shows what occupies the GPU)" if "cuda" in str(self._device) else ""
        )
        return (
            f"Use smaller frames (--max-side N), free some memory{occupants}, or use --engine dis."
        )

    def _say_once(self, size: Size, message: str) -> None:
        """Print the `message` once per frame size."""
        if (size, message) not in self._said:
            self._said.add((size, message))
            self.say(f"{self._name}, {size[1]}x{size[0]}: {message}")


def _choose_cpu_batch_size(size: Size) -> int:
    """Return the fastest number of pairs for one thread."""
    most = _CPU_BATCH_PIXELS // (size[0] * size[1])
    return max((batch for batch in _CPU_BATCH_SIZES if batch <= most), default=1)


def _describe_plan(plan: MemoryPlan) -> str:
    pairs = f"{plan.batch} pair{'s' if plan.batch > 1 else ''} at once"
    return f"{pairs}, correlation {plan.volume}"
