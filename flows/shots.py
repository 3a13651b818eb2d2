"""Shot boundaries: flow across them is meaningless.

A cut is a change between two thumbnails that is large, and much larger than the changes around it.
So fast motion is no cut, and neither is a flash or a dissolve.
"""

from collections.abc import Sequence

THUMBNAIL = (18, 32)
"""(height, width) at which frames are compared."""
MIN_CUT_CHANGE = 20.0
"""Minimum mean difference of two thumbnails at a cut, in grey levels."""
MIN_CUT_RATIO = 3
"""Minimum ratio of that difference to each of the two before it and the two after it."""


def find_cuts(changes: Sequence[float]) -> list[int]:
    """Return the frames that begin a new shot, given how much each differs from the next."""
    cuts = []
    for t, change in enumerate(changes):
        around = max((0, *changes[max(0, t - 2) : t], *changes[t + 1 : t + 3]))
        if change > max(MIN_CUT_CHANGE, MIN_CUT_RATIO * around):
            cuts.append(t + 1)
    return cuts
