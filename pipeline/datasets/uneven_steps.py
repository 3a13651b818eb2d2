"""The note on frames that are unevenly spaced in time, so that the flow of steady motion pulses."""

from collections.abc import Iterable

import numpy as np
from numpy.typing import ArrayLike

from vsodpipe.datasets.frame_selection import TIMESTAMP_TOLERANCE
from vsodpipe.errors import few
from vsodpipe.runtime.progress import Reporter

MAX_STEP_EXCESS = 0.1
"""Share by which the longest step between frames may exceed the shortest."""
VARYING_RATE = "Frames were dropped, or the frame rate varies."


def has_uneven_steps(times: ArrayLike) -> bool:
    """Return whether the steps between these seconds differ by more than their rounding."""
    steps = np.diff(times)
    return bool(
        len(steps) and np.ptp(steps) > MAX_STEP_EXCESS * steps.min() + 2 * TIMESTAMP_TOLERANCE
    )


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
