"""The results of timing a flow job, and the sentences that present them to the user.

`advice.py` measures an `Advice`: the duration of the job, with a `Trial` for each other setting
that was timed. A trial either should keep the flow (such as a lower precision), which its end-point
error verifies, or gives other flow (another engine, smaller frames). The fields appear in `--json`.
"""

from dataclasses import dataclass, field

from vsodpipe.errors import counted
from vsodpipe.runtime.progress import format_duration

LONG_SECONDS = 600
"""Duration of a job above which other settings are tried."""
MAX_MEAN_ERROR = 0.1
"""Mean EPE in pixels up to which the flow of another setting counts as the same."""
MIN_FACTOR = 1.1
"""Minimum speed-up to recommend a setting with the same flow; less may be noise."""
MIN_OTHER_FLOW_FACTOR = 1.5
"""Minimum speed-up to recommend a setting with other flow."""


@dataclass(frozen=True)
class Trial:
    """What a job would take with other options."""

    options: str
    """The command-line options that were tried, such as "--precision fp16"."""
    seconds: float | None = None
    """The estimated duration of the whole job; None if the trial has failed."""
    factor: float = 0.0
    """The speed-up over the job's current settings."""
    keeps_flow: bool = False
    """Whether it is meant to give the same flow."""
    mean_error: float | None = None
    """EPE in pixels against the flow of the job; None if that was not compared."""
    largest_error: float | None = None
    failure: str = ""
    unstable_errors: list[float] = field(default_factory=list)
    """The EPE of each pair whose flow also changes with noise; the other errors leave these out."""

    @property
    def is_accurate(self) -> bool:
        """Whether its flow counts as that of the job."""
        return self.mean_error is not None and self.mean_error <= MAX_MEAN_ERROR

    def format_line(self) -> str:
        """Return the trial as a line of a dry run."""
        if self.seconds is None:
            return f"{self.options}: fails ({self.failure})"
        line = f"{self.options}: {format_duration(self.seconds)}, {self.factor:.1f} times as fast"
        if self.mean_error is not None:
            return f"{line}; {self.format_errors()}"
        unknown = "its error is unknown until the weights are downloaded"
        return f"{line}; {unknown if self.keeps_flow else 'other flow'}"

    def format_errors(self) -> str:
        """Return how its flow differs."""
        text = (
            f"the flow differs by {self.mean_error:.3f} px on average and "
            f"{self.largest_error:.2f} px at most"
        )
        if not self.unstable_errors:
            return text
        return (
            f"{text}, apart from {counted(len(self.unstable_errors), 'unstable pair')} (up to "
            f"{max(self.unstable_errors):.1f} px on average), whose flow also changes with noise "
            "of one grey level"
        )


@dataclass(frozen=True)
class SizeProposal:
    """A `--max-side` that suits a store."""

    max_side: int
    saving: float
    """The share of pixels that the engine is spared. Its work falls at least as much."""
    seconds: float | None = None
    """The estimated duration of the flow with this `max_side`; None if it was not measured."""

    def format_line(self) -> str:
        """Return the proposal as a line of the plan."""
        line = (
            "plan: the flow engine computes far more vectors than the store keeps. --max-side "
            f"{self.max_side} suits it, and saves {100 * self.saving:.0f} % or more of that work"
        )
        if self.seconds is None:
            return line
        return f"{line}: the pack then takes {format_duration(self.seconds)}"


@dataclass(frozen=True)
class Advice:
    """The duration of a job, and what would shorten it."""

    subject: str
    """The engine and its device."""
    frames: int
    seconds: float
    measured: int
    """Pairs that were timed."""
    trials: list[Trial] = field(default_factory=list)
    gpus: str = ""
    """A sentence on GPUs that the job leaves idle."""

    def format_line(self) -> str:
        """Return the duration, the fastest setting with the same flow, and other faster ways."""
        duration = format_duration(self.seconds)
        sentences = [f"{self.subject} will take about {duration} for {self.frames} frames."]
        accurate_trials = [trial for trial in self.trials if trial.is_accurate]
        best = max(accurate_trials, key=lambda trial: trial.factor, default=None)
        if best is not None and best.factor >= MIN_FACTOR:
            sentences.append(
                f"{best.options} is {best.factor:.1f} times as fast; on some of these frames, "
                f"{best.format_errors()}."
            )
        for trial in self.trials:
            if trial.seconds is not None and not trial.keeps_flow:
                if trial.factor >= MIN_OTHER_FLOW_FACTOR:
                    verb = "needs no download, and takes" if "dis" in trial.options else "takes"
                    duration = format_duration(trial.seconds)
                    sentences.append(f"{trial.options} {verb} about {duration}.")
        return " ".join(filter(None, [*sentences, self.gpus]))

    def format_lines(self) -> list[str]:
        """Return the lines of a dry run, with every trial; none for a short job."""
        if self.seconds <= LONG_SECONDS:
            return []
        return [self.format_line(), *(f"  {trial.format_line()}" for trial in self.trials)]
