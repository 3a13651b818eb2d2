"""The note on frames that are unevenly spaced in time, so that the flow of steady motion pulses."""

from collections.abc import Iterable

import numpy as np
from numpy.typing import ArrayLike

from vsodpipe.datasets.frame_selection import TIMESTAMP_TOLERANCE
from vsodpipe.errors import few
from vsodpipe.runtime.progress import Reporter

MAX_STEP_EXCESS = 0.1
"""Share by which the longest step between frames may exceed the shortest."""
GIF_TICK = 0.01
"""Seconds to which a GIF rounds the times of its frames."""
VARYING_RATE = "Frames were dropped, or the frame rate varies."


def has_uneven_steps(times: ArrayLike) -> bool:
    """Return whether the steps between these seconds differ by more than their rounding."""
    steps = np.diff(times)
    if not len(steps):
        return False
    ticks = steps / GIF_TICK
    is_like_gif = np.allclose(ticks, ticks.round(), rtol=0, atol=1e-3) and ticks.min() > 1.5
    if is_like_gif and np.ptp(ticks) < 1.5 and np.ptp(np.cumsum(ticks - ticks.mean())) < 1.5:
        return False  # an even rate, as 30 frames a second in steps of 30 and 40 ms
    return bool(np.ptp(steps) > MAX_STEP_EXCESS * steps.min() + 2 * TIMESTAMP_TOLERANCE)


def note_uneven_steps(
    videos: Iterable[tuple[str, ArrayLike]], reporter: Reporter, cause: str = VARYING_RATE
) -> None:
    """Say which `videos` have uneven steps, given the name and the times of each."""
    uneven = {name: np.diff(times) for name, times in videos if has_uneven_steps(times)}
    if uneven:
        steps = next(iter(uneven.values()))
        reporter.say(
            f"note: {few(list(uneven))}: frames have uneven steps, from {1000 * steps.min():.0f} "
            f"to {1000 * steps.max():.0f} ms, so the flow of steady motion pulses. {cause} The key "
            "time of VideoDataset turns flow into speed."
        )
