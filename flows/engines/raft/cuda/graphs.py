"""Replay functions of batches as CUDA graphs, so that the host launches each with a single call."""

import gc
import threading
from collections import Counter
from collections.abc import Hashable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any

import torch
from torch import Tensor

from vsodpipe.flows.engines.raft.backend import BatchFunction

EAGER_RUNS = 2
"""Calls with one shape before its capture. The first compiles the kernels and plans the
convolutions, which a capture must not do, and a shape that is rarer would not pay for it."""

_capture_lock = threading.Lock()
"""torch allows one capture at a time in a process."""


@dataclass(frozen=True)
class _Graph:
    graph: torch.cuda.CUDAGraph
    inputs: list[Tensor]
    outputs: Sequence[Tensor]


class Graphs:
    """The graphs for frames of one size, on the current device.

    They share their working memory. That is safe because they run in turn, whichever threads and
    streams call them, and their results are copied at once.
    """

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._size: Hashable = None
        self._graphs: dict[Hashable, _Graph] = {}
        self._calls: Counter[Hashable] = Counter()
        self._stream: Any = None
        self._last_replay: torch.cuda.Event | None = None

    def __reduce__(self) -> tuple[type[Graphs], tuple[()]]:
        """A copy of an engine captures graphs of its own."""
        return Graphs, ()

    def drop(self) -> None:
        """Free all graphs and their memory."""
        with self._lock:
            if self._last_replay is not None:
                self._last_replay.synchronize()
            self._last_replay = None
            self._graphs.clear()
            self._calls.clear()

    def run(
        self, size: Hashable, key: Hashable, function: BatchFunction, batches: Sequence[Tensor]
    ) -> Sequence[Tensor]:
        """Return `function(*batches)`, for frames of `size`.

        A batch is split into powers of two, so the ends of videos need few further shapes.
        """
        if torch.cuda.is_current_stream_capturing():  # the caller records a graph of its own
            return function(*batches)
        count = len(batches[0])
        lengths = [1 << bit for bit in reversed(range(count.bit_length())) if count >> bit & 1]
        with self._lock:
            if size != self._size:
                self.drop()
                self._size = size
            parts = zip(*(batch.split(lengths) for batch in batches), strict=True)
            results = [self._run_part(key, function, part) for part in parts]
        if len(results) == 1:
            return results[0]
        return [torch.cat(outputs) for outputs in zip(*results, strict=True)]

    def _run_part(
        self, key: Hashable, function: BatchFunction, batches: Sequence[Tensor]
    ) -> Sequence[Tensor]:
        key = (key, *((batch.shape, batch.dtype) for batch in batches))
        if key not in self._graphs:
            in_thread = (key, threading.get_ident())  # each has its own plans of cuDNN
            self._calls[in_thread] += 1
            if self._calls[in_thread] <= EAGER_RUNS:
                return function(*batches)
            self._graphs[key] = self._capture(function, batches)
        graph = self._graphs[key]
        if self._last_replay is not None:
            self._last_replay.wait()
        for static, batch in zip(graph.inputs, batches, strict=True):
            static.copy_(batch)
        graph.graph.replay()
        outputs = [output.clone() for output in graph.outputs]
        self._last_replay = torch.cuda.current_stream().record_event()
        return outputs

    def _capture(self, function: BatchFunction, batches: Sequence[Tensor]) -> _Graph:
        """Unlike `torch.cuda.graph`, this waits for the device only before its first graph."""
        inputs = [torch.empty_like(batch) for batch in batches]
        pool = next((other.graph.pool() for other in self._graphs.values()), None)
        if pool is None:  # A capture cannot reclaim cached memory, such as that of dropped graphs.
            torch.cuda.empty_cache()
        self._stream = self._stream or torch.cuda.Stream()
        graph = torch.cuda.CUDAGraph()
        with _capture_lock, torch.cuda.stream(self._stream), ExitStack() as stack:
            if gc.isenabled():  # it might free another graph, which would end the capture
                gc.disable()
                stack.callback(gc.enable)
            # Inference tensors in the state of the generator would break the caller's own graphs.
            with torch.inference_mode(False):
                # The default mode would fail the threads that pin frames or await flow meanwhile.
                graph.capture_begin(pool, capture_error_mode="thread_local")
            stack.callback(graph.capture_end)
            outputs = function(*inputs)
        return _Graph(graph, inputs, outputs)
