"""RAFT's iterations for a batch of pairs: a fixed number, or until each pair has converged.

A pair that has converged is frozen on the device, where that is decided. The host only asks now and
then which pairs it can take out of the batch. So the flow depends neither on how often it asks, nor
on the other pairs.

See `stream` for the notation of shapes.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import groupby

import torch
from torch import Tensor

from vsodpipe.flows.engines.raft.volume import CorrelationVolume

MIN_ITERATIONS = 3
"""Iterations before a pair may stop: a large motion can begin with small steps."""

Step = Callable[[Tensor, Tensor, Tensor, list[Tensor]], tuple[Tensor, Tensor]]
"""One iteration: flow, hidden state, correlation and context terms -> flow and hidden state."""


@dataclass
class PairBatch:
    """Pairs that are refined together."""

    slots: list[int]
    """The number of each pair in the correlation volume, ascending."""
    flow: Tensor
    """(B, 2, h, w)."""
    hidden: Tensor
    """The state of the recurrent block, (B, C, h, w)."""
    context_terms: list[Tensor]
    """See `stream.Context`."""

    def keep(self, rows: Sequence[int]) -> None:
        """Take all pairs out of the batch but those at the positions `rows`."""
        self.slots = [self.slots[row] for row in rows]
        self.flow = _select_rows(self.flow, rows)
        self.hidden = _select_rows(self.hidden, rows)
        self.context_terms = [_select_rows(term, rows) for term in self.context_terms]


@dataclass(frozen=True)
class Refinement:
    """Refines the flow of pairs whose correlation is in `volume`."""

    step: Step
    volume: CorrelationVolume
    grid: Tensor
    """Each pixel's (x, y), (1, 2, h, w)."""

    def run_fixed(self, batch: PairBatch, iterations: int) -> None:
        """Advance flow and hidden state of `batch` by so many `iterations`."""
        for _ in range(iterations):
            batch.flow, batch.hidden = self._run_iteration(batch)

    def run_until_converged(
        self, batch: PairBatch, iterations: int, tolerance: float, interval: int
    ) -> tuple[Tensor, Tensor, list[int]]:
        """Return flow, hidden state and number of iterations of each pair, at most `iterations`.

        A pair stops after the iteration that moves its flow by less than `tolerance` on average.
        The host asks for such pairs every `interval` iterations.
        """
        final_flow = torch.empty_like(batch.flow)
        final_hidden = torch.empty_like(batch.hidden)
        counts = [iterations] * len(batch.slots)
        # the iteration after which each pair has converged; 0 until then
        stops = batch.flow.new_zeros(len(batch.slots), 1, 1, 1)
        for iteration in range(1, iterations + 1):
            flow, hidden = self._run_iteration(batch)
            is_running = stops == 0
            if iteration >= MIN_ITERATIONS:
                lengths = torch.linalg.vector_norm(flow - batch.flow, dim=1, keepdim=True)
                has_converged = lengths.mean((2, 3), keepdim=True) < tolerance
                stops = stops.masked_fill(is_running & has_converged, iteration)
            if interval > 1:
                flow = _freeze_rows(flow, batch.flow, is_running)
                hidden = _freeze_rows(hidden, batch.hidden, is_running)
            batch.flow = flow
            batch.hidden = hidden
            is_last = iteration == iterations
            if iteration % interval and not is_last:
                continue
            running_rows = []
            for row, stop in enumerate(_poll_stops(stops)):
                if stop or is_last:
                    slot = batch.slots[row]
                    final_flow[slot] = flow[row]
                    final_hidden[slot] = hidden[row]
                    counts[slot] = stop or iteration
                else:
                    running_rows.append(row)
            if not running_rows:
                break
            if len(running_rows) < len(batch.slots):
                batch.keep(running_rows)
                stops = _select_rows(stops, running_rows)
        return final_flow, final_hidden, counts

    def _run_iteration(self, batch: PairBatch) -> tuple[Tensor, Tensor]:
        """Return the flow and hidden state of `batch` after one more iteration."""
        centres = self.grid + batch.flow
        windows = [
            self.volume.lookup(centres[row : row + length], slot)
            for row, slot, length in _find_consecutive(batch.slots)
        ]
        correlation = concatenate(windows).to(batch.hidden.dtype)
        del windows  # copies, unless there is only one in float32
        return self.step(batch.flow, batch.hidden, correlation, batch.context_terms)


def concatenate(tensors: list[Tensor]) -> Tensor:
    """Return `tensors` as one batch; a single one is not copied."""
    return tensors[0] if len(tensors) == 1 else torch.cat(tensors)


def _poll_stops(stops: Tensor) -> list[int]:
    """Return `stops` on the host, which waits for the device."""
    return [int(stop) for stop in stops.flatten().tolist()]


def _freeze_rows(new: Tensor, old: Tensor, is_running: Tensor) -> Tensor:
    """Return `new` for the pairs that are running and `old` for the others."""
    return torch.where(is_running, new, old).contiguous(memory_format=torch.channels_last)


def _select_rows(tensor: Tensor, rows: Sequence[int]) -> Tensor:
    """Return `tensor[rows]`, without copying the indices to its device, which would wait for it."""
    return torch.cat([tensor[row : row + 1] for row in rows])


def _find_consecutive(slots: Sequence[int]) -> list[tuple[int, int, int]]:
    """Return position, first slot and length of each run of consecutive `slots`."""
    runs = (list(run) for _, run in groupby(enumerate(slots), lambda item: item[1] - item[0]))
    return [(*run[0], len(run)) for run in runs]
