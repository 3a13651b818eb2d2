"""Measure throughput, the time spent waiting for data, and peak memory."""

import statistics
import sys
import time
from collections.abc import Iterable, Iterator
from typing import TypeVar

import psutil
import torch

from vsodpipe.errors import counted
from vsodpipe.runtime.progress import format_duration

T = TypeVar("T")
MEAN_DECAY = 0.95
"""Decay of the running means."""
FORECAST_STEPS = 6
"""Steps after which time and memory are forecast; the first one, which warms up, does not count."""
FORECAST_SECONDS = 15.0
"""Slow steps are forecast earlier: as soon as they have taken this long."""


class Throughput:
    """Measures the steps of one stage.

    Iterate over `time_batches(loader)`, and call `measure_step` at the end of each step. `describe`
    and `forecast` format the results.
    """

    def __init__(self, batch_size: int, device: torch.device) -> None:
        self._batch_size = batch_size
        self._device = device
        self._step_started_at = time.monotonic()
        self._wait_seconds = 0.0
        self._step_mean = 0.0
        self._wait_mean = 0.0
        self._early_durations: list[float] | None = []
        """Seconds of each step so far; None after the forecast."""

    def time_batches(self, batches: Iterable[T]) -> Iterator[T]:
        """Yield the batches, and measure the waiting time."""
        self._step_started_at = time.monotonic()
        for batch in batches:
            self._wait_seconds = time.monotonic() - self._step_started_at
            yield batch
            self._step_started_at = time.monotonic()

    def measure_step(self) -> dict[str, float]:
        """Return seconds and memory (GB) of the step that just ended."""
        seconds = time.monotonic() - self._step_started_at
        if self._early_durations is not None:
            self._early_durations.append(seconds)
        decay = MEAN_DECAY if self._step_mean else 0.0  # the first step initialises the means
        self._step_mean = decay * self._step_mean + (1 - decay) * seconds
        self._wait_mean = decay * self._wait_mean + (1 - decay) * self._wait_seconds
        return {
            "seconds": seconds,
            "data_wait": self._wait_seconds,
            "memory_gb": self._measure_peak_memory(),
        }

    def forecast(self, steps: int, later_steps: int) -> str | None:
        """Return a message with device, peak memory and remaining time.

        The message comes once, as soon as enough steps are measured; all other calls return None.

        Args:
            steps: The number of steps that remain in this stage.
            later_steps: The number of steps of all later stages.
        """
        durations = self._early_durations
        if not durations:
            return None
        if steps and len(durations) < FORECAST_STEPS and sum(durations) < FORECAST_SECONDS:
            return None
        self._early_durations = None
        step_seconds = statistics.median(durations[1:] or durations)
        memory = self._measure_peak_memory()
        text = f"runs on {self._name_device()}, needs about {memory:.1f} GB of memory"
        if steps:
            duration = format_duration(max(1, step_seconds * steps))
            text += f" and {duration} for {counted(steps, 'more step')}"
        if later_steps:
            later = format_duration(step_seconds * later_steps)
            text += f"; the later stages about {later} at this rate"
        return text

    def _name_device(self) -> str:
        if self._device.type == "cpu":
            return f"cpu ({counted(torch.get_num_threads(), 'thread')})"
        if self._device.type == "cuda":
            return f"{self._device} ({torch.cuda.get_device_name(self._device)})"
        return str(self._device)

    def describe(self) -> str:
        """Return throughput, share of waiting time and peak memory, for the progress bar."""
        rate = self._batch_size / max(self._step_mean, 1e-9)
        share = self._wait_mean / max(self._step_mean, 1e-9)
        memory = self._measure_peak_memory()
        return f"{rate:.3g} samples/s, {share:.0%} waiting for data, {memory:.1f} GB"

    def _measure_peak_memory(self) -> float:
        """Return the peak memory in GB, of the GPU or this process."""
        if self._device.type in ("cuda", "xpu"):
            gpu = getattr(torch, self._device.type)
            return float(gpu.max_memory_allocated(self._device) / 1e9)
        if self._device.type == "mps":
            return float(torch.mps.driver_allocated_memory() / 1e9)
        try:
            import resource
        except ImportError:  # Windows
            memory = psutil.Process().memory_info()
            return float(getattr(memory, "peak_wset", memory.rss) / 1e9)
        unit = 1 if sys.platform == "darwin" else 1024  # bytes on macOS, KiB on Linux
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * unit / 1e9
