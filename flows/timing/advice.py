"""Estimate how long RAFT will take for a job of `flow` or `pack`, and find faster settings.

`estimate_and_advise` times the engine on a few of the user's frames, and `announce_duration` prints
the result. For a long job, `estimate_and_advise` also runs *trials* of other settings. Some should
give the *same flow* (precision, tolerance), which the end-point error (EPE) verifies. The rest give
*other flow* (another engine, smaller frames). No setting is ever applied.

`propose_max_side` and `time_proposal` suggest smaller frames if a store downscales the flow anyway.
"""

import math
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, cast

import numpy as np

from vsodpipe import flows
from vsodpipe.errors import VsodpipeError
from vsodpipe.flows import Engine, Image
from vsodpipe.flows.engines.resized import Resized, fit_size, unwrap_engine
from vsodpipe.flows.timing import trials
from vsodpipe.flows.timing.advice_text import (
    LONG_SECONDS,
    MAX_MEAN_ERROR,
    Advice,
    SizeProposal,
    Trial,
)
from vsodpipe.flows.timing.trials import Measurement, Workload
from vsodpipe.io.files import summarise_error
from vsodpipe.runtime import hints

if TYPE_CHECKING:
    from vsodpipe.flows.engines.raft.engine import Raft

MAX_COST = 0.03
"""Share of a job's time that measuring may take, except in a dry run."""
TOLERANCE = 0.1
"""The value of `--tolerance` that is tried."""
CPU_RAFT_ITERATIONS = 9
"""Mean iterations of `propose_cpu_raft` on DAVIS_train. Random weights would not stop early."""
CPU_ENGINE_COST = 0.1
"""Assumed time of DIS or of the small RAFT, as a fraction of the time of the job's engine."""
EXPECTED_SETTINGS = 6
"""The number of settings that share the time for measuring, including the job's setting."""
OVERSAMPLING = 2.5
"""Flow is accurate enough at this multiple of the stored size; see docs/benchmarks.md."""
MIN_PROPOSED_SIDE = 960
"""Below this `--max-side`, the measured error grows."""
MIN_SAVING = 0.4
"""Share of the pixels that a `--max-side` has to save."""


def is_raft(engine: Engine) -> bool:
    """Return whether `engine` is the built-in RAFT. DIS is fast with any setting."""
    return getattr(unwrap_engine(engine), "is_raft", False)


def announce_duration(
    engine: Engine, work: Workload, say: Callable[[str], None], workers: int = 1
) -> None:
    """Print the expected duration of a RAFT job, if that is long.

    `workers` is the number of processes on this machine.
    """
    advice = estimate_and_advise(engine, work, workers=workers)
    if advice is not None and advice.seconds > LONG_SECONDS:
        say(advice.format_line())


def estimate_and_advise(
    engine: Engine, work: Workload, *, workers: int = 1, is_dry_run: bool = False
) -> Advice | None:
    """Estimate the duration of a job. For a long job of RAFT, also try other settings.

    Args:
        engine: The engine of the job.
        work: The job's frame counts and sample frames.
        workers: The number of processes on this machine, each of which can use a GPU.
        is_dry_run: Whether measuring may take more than `MAX_COST` of the job's time.

    Returns:
        The advice; None if there is no frame pair, or if one measurement would take too long.
    """
    started = time.perf_counter()
    device = _get_raft(engine).device if is_raft(engine) else "cpu"
    gpu_count = _count_gpus(device)
    used_gpus = min(workers, gpu_count) if device == "cuda" else 1
    batch_size = work.count_batch_pairs(engine)
    # the batches that may be spent on measuring
    batch_budget = MAX_COST * work.count_pairs() / used_gpus / batch_size
    min_batches = 1 if is_raft(engine) and device == "cpu" else 2  # others need a warm-up
    if batch_budget < min_batches and not is_dry_run:
        return None
    clip_count = min(max(min_batches, int(batch_budget / EXPECTED_SETTINGS)), trials.MAX_CLIPS)
    clips = work.read_clips(batch_size, clip_count)
    if not clips:
        return None
    baseline = trials.measure_engine(engine, clips, work)
    seconds = baseline.pair_seconds * work.count_pairs() / used_gpus
    subject = f"{engine.fingerprint.get('engine')} on {_describe_device(device, used_gpus)}"
    advice = Advice(
        subject, round(sum(work.pending_counts.values())), seconds, baseline.timed_pairs
    )
    if not is_raft(engine) or seconds <= LONG_SECONDS:
        return advice
    deadline = math.inf if is_dry_run else started + MAX_COST * seconds
    runner = _TrialRunner(engine, work, clips, baseline, seconds, deadline)
    gpu_hint = ""
    if gpu_count > used_gpus:
        device_option = "" if device == "cuda" else "--device cuda "
        gpu_hint = f"{device_option}--cluster local:{gpu_count} uses all {gpu_count} GPUs."
    return replace(advice, trials=runner.run(), gpus=gpu_hint)


def propose_max_side(
    engine: Engine, frames_by_size: Mapping[trials.Size, float], stored_side: int | None
) -> SizeProposal | None:
    """Return a `--max-side` if `engine` would compute far more vectors than a store keeps."""
    if stored_side is None or "max_side" in engine.fingerprint:
        return None
    max_side = max(MIN_PROPOSED_SIDE, 8 * math.ceil(OVERSAMPLING * stored_side / 8))
    frame_counts = frames_by_size.items()
    native_pixels = sum(count * math.prod(size) for size, count in frame_counts)
    reduced_pixels = sum(
        count * math.prod(fit_size(*size, max_side)) for size, count in frame_counts
    )
    if reduced_pixels >= (1 - MIN_SAVING) * native_pixels:
        return None
    return SizeProposal(max_side, 1 - reduced_pixels / native_pixels)


def time_proposal(engine: Engine, work: Workload, proposal: SizeProposal) -> SizeProposal:
    """Return `proposal` with its duration."""
    resized = Resized(engine, proposal.max_side)
    clips = work.read_clips(work.count_batch_pairs(resized), clip_count=2)
    if not clips:
        return proposal
    pair_seconds = trials.measure_engine(resized, clips, work).pair_seconds
    return replace(proposal, seconds=pair_seconds * work.count_pairs())


@dataclass
class _TrialRunner:
    """Times other settings on the sample clips of a job, as long as the deadline allows."""

    engine: Engine
    work: Workload
    clips: list[list[Image]]
    baseline: Measurement
    """The measurement of `engine` with the settings of the job."""
    seconds: float
    """The estimated duration of the job with its current settings."""
    deadline: float
    """In the seconds of `time.perf_counter`."""
    is_unstable_by_pair: dict[int, bool] = field(default_factory=dict)
    """By the index in `baseline.flows`, for the pairs that have been examined."""

    def run(self) -> list[Trial]:
        """Return the trials for which there was time."""
        from vsodpipe.runtime.devices import free_cache  # imports torch

        results = [*self._try_other_flow(), *self._try_same_flow()]
        free_cache(_get_raft(self.engine).device)
        return [trial for trial in results if trial is not None]

    def _try_other_flow(self) -> Iterator[Trial | None]:
        """Try lighter engines on a CPU, and smaller frames. A skipped trial yields None."""
        if _get_raft(self.engine).device == "cpu":
            create_small = partial(
                flows.create,
                "raft_small",
                untrained=True,
                device="cpu",
                updates=CPU_RAFT_ITERATIONS,
                max_side=hints.CPU_RAFT_SIDE,
            )
            yield self._run_trial(hints.propose_cpu_raft(), create_small, CPU_ENGINE_COST)
            yield self._run_trial("--engine dis", partial(flows.create, "dis"), CPU_ENGINE_COST)
        if proposal := propose_max_side(
            self.engine, self.work.pending_counts, self.work.stored_side
        ):
            create_resized = partial(self._create_variant, max_side=proposal.max_side)
            yield self._run_trial(
                f"--max-side {proposal.max_side}", create_resized, 1 - proposal.saving
            )

    def _try_same_flow(self) -> Iterator[Trial | None]:
        """Try each precision, the tolerance, and both together. What the user has chosen stays."""
        raft = _get_raft(self.engine)
        reference = self.baseline
        speedup_by_precision = {}
        precisions = raft.list_fast_precisions() if raft.precision in (None, "fp32") else ()
        for precision in precisions:
            if precision == raft.fingerprint["precision"]:
                continue
            create = partial(self._create_variant, precision=precision)
            trial = self._run_trial(f"--precision {precision}", create, cost=1, reference=reference)
            yield trial
            if trial is not None and trial.is_accurate and trial.factor > 1:
                speedup_by_precision[precision] = trial.factor
        if "tolerance" in raft.fingerprint or not raft.is_trained:
            return
        option = f"--tolerance {TOLERANCE}"
        trial = self._run_trial(
            option, partial(self._create_variant, tolerance=TOLERANCE), cost=1, reference=reference
        )
        yield trial
        if speedup_by_precision and trial is not None and trial.is_accurate:
            fastest = max(speedup_by_precision, key=speedup_by_precision.__getitem__)
            create = partial(self._create_variant, precision=fastest, tolerance=TOLERANCE)
            yield self._run_trial(
                f"--precision {fastest} {option}", create, cost=1, reference=reference
            )

    def _create_variant(
        self, precision: str | None = None, tolerance: float | None = None, max_side: int = 0
    ) -> Engine:
        """Return the engine of the job with other settings."""
        raft = _get_raft(self.engine).vary(precision, tolerance)
        side = max_side or self.engine.fingerprint.get("max_side")
        return Resized(raft, side) if isinstance(side, int) else raft

    def _has_time(self, cost: float) -> bool:
        """Return whether a trial that takes `cost` times the baseline ends before the deadline."""
        expected = cost * self.baseline.pair_seconds * len(self.baseline.flows)
        return time.perf_counter() + expected <= self.deadline

    def _run_trial(
        self,
        options: str,
        create: Callable[[], Engine],
        cost: float,
        reference: Measurement | None = None,
    ) -> Trial | None:
        """Time the engine from `create`; return None if the deadline does not allow that.

        Args:
            options: The command-line options that select this engine.
            create: Returns the engine.
            cost: The expected time, relative to the baseline.
            reference: The flow that the engine should reproduce; None if other flow is expected.
        """
        if not self._has_time(cost):
            return None
        trial = Trial(options, keeps_flow=reference is not None)
        replaces_flow = options != "--precision tf32"  # only this may be mixed with existing flow
        if replaces_flow and any(self.work.finished_counts.values()):
            trial = replace(trial, options=f"{options} --force")
        try:
            measurement = trials.measure_engine(create(), self.clips, self.work)
        except (VsodpipeError, RuntimeError) as error:  # such as an overflow of float16
            return replace(trial, failure=summarise_error(error).partition(". ")[0])
        # Other settings must also recompute the finished frames, which lowers their speed-up.
        work_share = self.work.count_pairs() / self.work.count_pairs(with_finished=replaces_flow)
        factor = work_share * (reference or self.baseline).pair_seconds / measurement.pair_seconds
        trial = replace(trial, seconds=self.seconds / factor, factor=factor)
        if reference is None or not _get_raft(self.engine).is_trained:
            return trial
        means, peaks = measurement.compare(reference)
        is_unstable = self._find_unstable_pairs(means)
        return replace(
            trial,
            mean_error=float(means[~is_unstable].mean()),
            largest_error=float(peaks[~is_unstable].max()),
            unstable_errors=means[is_unstable].tolist(),
        )

    def _find_unstable_pairs(self, errors: np.ndarray) -> np.ndarray:
        """Return a mask of the pairs whose large error says nothing about a setting.

        At least one pair has to agree with the reference, or else all of them count.
        """
        is_unstable = np.zeros(len(errors), bool)
        if not errors.min() <= MAX_MEAN_ERROR < errors.mean():
            return is_unstable
        gap = self.work.gap
        pairs = [pair for clip in self.clips for pair in zip(clip, clip[gap:], strict=False)]
        for index in map(int, np.flatnonzero(errors > trials.MAX_NOISE_EFFECT)):
            if index not in self.is_unstable_by_pair and self._has_time(cost=2 / len(pairs)):
                engine = self._create_variant()
                self.is_unstable_by_pair[index] = trials.is_unstable(
                    engine, pairs[index], self.baseline.flows[index], self.work.direction
                )
            is_unstable[index] = self.is_unstable_by_pair.get(index, False)
        return is_unstable


def _get_raft(engine: Engine) -> Raft:
    return cast("Raft", unwrap_engine(engine))


def _count_gpus(device: str) -> int:
    """Return the GPUs that the workers of a local cluster could use instead of `device`."""
    if not device.startswith("cuda"):
        return 1
    from vsodpipe.runtime.devices import count_devices  # imports torch

    return count_devices("cuda")


def _describe_device(device: str, count: int) -> str:
    if device == "cpu":
        return "this CPU"
    return "this GPU" if count == 1 else f"{count} GPUs"
