"""Time a flow engine on a few frame pairs of a job, for the estimates of `advice.py`.

A `Workload` describes the job and supplies short clips of it, on which `measure_engine` runs.
"""

import math
import time
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice

import numpy as np

from vsodpipe.flows import Engine, Flow, Image
from vsodpipe.flows.engines.resized import unwrap_engine
from vsodpipe.flows.pipeline import compute_flows
from vsodpipe.runtime.cores import choose_threads

MAX_CLIPS = 3
"""Maximum number of clips on which an engine is timed. Each clip fills one batch."""

MAX_NOISE_EFFECT = 0.3
"""Mean EPE in pixels above which a pair is unstable, when its frames get noise of one grey level.
With RAFT-small, five pairs of DAVIS changed by at most 0.08, and one of motocross-jump by 12 to 46.
"""

Size = tuple[int, int]
"""(height, width) in pixels."""


@dataclass(frozen=True, kw_only=True)
class Workload:
    """How much flow a job has to compute, and where to get sample frames for timing it."""

    pending_counts: Mapping[Size, float]
    """Frame size -> the number of frames that still need flow."""
    finished_counts: Mapping[Size, float]
    """Frame size -> the number of frames that have flow, which other settings would recompute."""
    size: Size
    """The size of the sample frames."""
    frame_readers: Sequence[Callable[[], Iterable[Image]]]
    """Functions that each yield consecutive sample frames, from different videos or shots."""
    direction: str = "forward"
    gap: int = 1
    """The distance between the frames of a pair, so a clip of N frames has N - gap pairs."""
    stored_side: int | None = None
    """The longest side at which the flow is kept, if it is resized for a store."""

    def count_pairs(self, *, with_finished: bool = False) -> float:
        """Return the amount of work, as an equivalent number of frame pairs of the sample size.

        Time is assumed to be proportional to pixels, so a frame with twice the pixels counts twice.
        `with_finished` includes the frames that already have flow.
        """
        counts = list(self.pending_counts.items())
        if with_finished:
            counts += self.finished_counts.items()
        total_pixels = sum(count * math.prod(size) for size, count in counts)
        return total_pixels / math.prod(self.size)

    def count_batch_pairs(self, engine: Engine) -> int:
        """Return how many pairs `engine` computes at once: one per thread, or its batch size."""
        if getattr(unwrap_engine(engine), "parallel_pairs", False):
            return choose_threads()
        return engine.plan(*self.size, self.direction, self.gap).batch

    def read_clips(self, pairs_per_clip: int, clip_count: int) -> list[list[Image]]:
        """Read sample clips. Short videos may give fewer or shorter clips than requested.

        The frame readers are used round-robin: readers A and B give the clips A1, B1, A2 and so on.
        """
        clips: list[list[Image]] = []
        streams = deque(iter(read_frames()) for read_frames in self.frame_readers[:clip_count])
        while streams and len(clips) < clip_count:
            frames = streams.popleft()
            clip = list(islice(frames, pairs_per_clip + self.gap))
            if len(clip) > self.gap:  # otherwise this reader has no pair left
                clips.append(clip)
                streams.append(frames)
        return clips


@dataclass(frozen=True)
class Measurement:
    """The flow that an engine has computed for some clips, and the time per frame pair."""

    flows: list[Flow]
    pair_seconds: float
    timed_pairs: int
    """The number of pairs over which `pair_seconds` is averaged."""

    def compare(self, reference: Measurement) -> tuple[np.ndarray, np.ndarray]:
        """Return each pair's mean and largest end-point error against `reference`, in pixels."""
        means = []
        peaks = []
        for flow, reference_flow in zip(self.flows, reference.flows, strict=True):
            error = np.linalg.norm(flow - reference_flow, axis=2)
            means.append(error.mean())
            peaks.append(error.max())
        return np.array(means), np.array(peaks)


def measure_engine(engine: Engine, clips: Sequence[list[Image]], work: Workload) -> Measurement:
    """Run `engine` on `clips`. If there are several, the first is a warm-up, and is not timed."""
    flows: list[Flow] = []
    seconds = []
    for clip in clips:
        started = time.perf_counter()
        results = compute_flows(engine, clip, work.direction, work.gap, in_parallel=True)
        flows.extend(result[0] if work.direction == "both" else result for result in results)
        seconds.append(time.perf_counter() - started)
    warm_up_count = 1 if len(clips) > 1 else 0
    timed_pairs = sum(len(clip) - work.gap for clip in clips[warm_up_count:])
    return Measurement(flows, sum(seconds[warm_up_count:]) / timed_pairs, timed_pairs)


def is_unstable(engine: Engine, pair: Sequence[Image], flow: Flow, direction: str) -> bool:
    """Return whether invisible noise changes the `flow` that `engine` has computed for `pair`."""
    generator = np.random.default_rng(0)
    noisy = [frame + generator.integers(-1, 2, frame.shape, np.int16) for frame in pair]
    frames = [frame.clip(0, 255).astype(np.uint8) for frame in noisy]
    (result,) = compute_flows(engine, frames, direction, gap=1)
    noisy_flow = result[0] if direction == "both" else result
    return bool(np.linalg.norm(noisy_flow - flow, axis=2).mean() > MAX_NOISE_EFFECT)
