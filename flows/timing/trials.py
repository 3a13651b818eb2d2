"""Time a flow engine on a few frame pairs of a job, for the estimates of `advice.py`.

A `Workload` describes the job and supplies short clips of it, on which `measure_engine` runs.
"""

import math
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice, zip_longest

import numpy as np

from vsodpipe.flows import Engine, Flow, Image
from vsodpipe.flows.compute.pairs import run_engine
from vsodpipe.flows.engines.resized import unwrap_engine
from vsodpipe.runtime.cores import choose_threads

MAX_CLIPS = 3
"""Clips, each a batch of pairs, on which an engine is tried."""

Size = tuple[int, int]
"""(height, width) in pixels."""


@dataclass(frozen=True, kw_only=True)
class Workload:
    """The flow that a job has to compute."""

    frames: Mapping[Size, float]
    """Frames that lack their flow, by size."""
    finished: Mapping[Size, float]
    """Frames that already have flow, by size. Other settings would have to recompute them."""
    size: Size
    """The frame size of `shots`."""
    shots: Sequence[Callable[[], Iterable[Image]]]
    """Functions that each read consecutive frames from a different part of the job."""
    direction: str = "forward"
    gap: int = 1
    stored_side: int | None = None
    """The longest side at which the flow is kept, if it is resized for a store."""

    def count_pairs(self, *, with_finished: bool = False) -> float:
        """Return the work in pairs of the `size`, as if time grew with the pixels."""
        counts = [*self.frames.items(), *(self.finished.items() if with_finished else ())]
        return sum(count * math.prod(size) for size, count in counts) / math.prod(self.size)

    def count_batch_pairs(self, engine: Engine) -> int:
        """Return the pairs that `engine` computes at once."""
        if getattr(unwrap_engine(engine), "parallel_pairs", False):
            return choose_threads()
        return engine.plan(*self.size, self.direction, self.gap).batch

    def read_clips(self, pairs: int, count: int) -> list[list[Image]]:
        """Return up to `count` clips of up to so many `pairs`, from each of the shots in turn."""

        def split_shot(read_shot: Callable[[], Iterable[Image]]) -> Iterator[list[Image]]:
            frames = iter(read_shot())
            while len(clip := list(islice(frames, pairs + self.gap))) > self.gap:
                yield clip

        turns = zip_longest(*map(split_shot, self.shots[:count]))
        return list(islice((clip for turn in turns for clip in turn if clip), count))


@dataclass(frozen=True)
class Measurement:
    """The flow that an engine has computed for some clips, and the time per frame pair."""

    flows: list[Flow]
    pair_seconds: float
    timed_pairs: int

    def compare(self, reference: "Measurement") -> tuple[float, float]:
        """Return the mean and the largest EPE against `reference`, in pixels."""
        means = []
        peaks = []
        for flow, reference_flow in zip(self.flows, reference.flows, strict=True):
            error = np.linalg.norm(flow - reference_flow, axis=2)
            means.append(error.mean())
            peaks.append(error.max())
        return float(np.mean(means)), float(np.max(peaks))


def measure_engine(engine: Engine, clips: Sequence[list[Image]], work: Workload) -> Measurement:
    """Run `engine` on `clips`. If there are several, the first is a warm-up, and is not timed."""
    flows: list[Flow] = []
    seconds = []
    for clip in clips:
        started = time.perf_counter()
        flows += (flow for flow, _ in run_engine(engine, clip, work.direction, work.gap, True))
        seconds.append(time.perf_counter() - started)
    first_timed = int(len(clips) > 1)
    pairs = sum(len(clip) - work.gap for clip in clips[first_timed:])
    return Measurement(flows, sum(seconds[first_timed:]) / pairs, pairs)
