"""Decide which pixel value of a dataset's masks is the background, by the image borders.

The entry point is `find_background`. It takes a histogram of each mask: `codes` are the distinct
values, and `pixels` and `border` count each value in the whole image and at its border. `choice` is
a value of `--masks-as`, `DARK_BACKGROUND`, or None.
"""

from collections.abc import Sequence

import numpy as np

from vsodpipe.datasets.masks.mask_values import VOID, Histogram, merge_histograms
from vsodpipe.errors import DataError

DARK_BACKGROUND = "dark background"
"""Internal choice: detect the encoding, but assume a dark background."""
MIN_USUAL_FOREGROUND = 0.001
"""Fraction of the pixels below which a mask counts as nearly empty."""


class UnclearMasksError(DataError):
    """The encoding of the masks is ambiguous."""


def find_background(histograms: Sequence[Histogram], default: int, choice: str | None) -> int:
    """Return the value of the background: `default`, unless another one fills the image borders.

    Raises UnclearMasksError if the borders are ambiguous.
    """
    merged = merge_histograms(histograms)
    is_candidate = (merged.codes != default) & (merged.codes != VOID)
    if choice in ("white", DARK_BACKGROUND) or not is_candidate.any():
        return default
    light_value = int(merged.codes[is_candidate][np.argmax(merged.border[is_candidate])])
    if choice == "black":
        return light_value
    border_shares = [
        _measure_border_share(histogram, default, light_value) for histogram in histograms
    ]
    if default not in merged.codes:
        return light_value if np.mean([share for share, _ in border_shares]) > 0.5 else default
    # Each file that shows both values votes, by how much of its border is light.
    voting_shares = [share for share, is_both in border_shares if is_both]
    if not voting_shares:
        return default
    light_vote = float(np.mean([_vote_for_light_background(share) for share in voting_shares]))
    if 0.25 <= light_vote <= 0.75:
        raise UnclearMasksError(
            "may have large light objects, or dark objects on a light background. Choose with "
            "--masks-as white or --masks-as black."
        )
    return light_value if light_vote > 0.75 else default


def _vote_for_light_background(border_share: float) -> float:
    """Return a file's vote from 0 to 1, given the share of its border that is light."""
    if border_share > 0.9:
        return 1.0
    return 0.5 if border_share > 0.7 else 0.0


def _measure_border_share(histogram: Histogram, default: int, candidate: int) -> tuple[float, bool]:
    """Return the share of `candidate` at the border, and whether the image has both values."""
    least = min(histogram.pixels[histogram.codes == code].sum() for code in (default, candidate))
    at_border = histogram.border[histogram.codes == candidate].sum() / histogram.border.sum()
    return float(at_border), least > MIN_USUAL_FOREGROUND * histogram.pixels.sum()
