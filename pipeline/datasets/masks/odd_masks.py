"""Find the few masks that would change how all others are read (`separate_odd_masks`).

An encoding follows from the extreme values of all masks. So among masks with the labels 1 and 2, a
blank one would make 0 the background, and everything else foreground.
"""

from collections.abc import Iterator, Sequence

import numpy as np

from vsodpipe.datasets.masks.encoding_detection import detect_encoding
from vsodpipe.datasets.masks.mask_values import MaskStats
from vsodpipe.errors import DataError

MAX_ODD_SHARE = 0.1
"""Fraction of the masks that can be odd. A single mask and blank masks always can."""
MIN_CHANGE = 0.2
"""Fraction by which odd masks change the foreground of the others; less may be soft edges."""


def separate_odd_masks(
    stats: Sequence[MaskStats], choice: str | None
) -> tuple[Sequence[MaskStats], Sequence[MaskStats]]:
    """Return the masks from which to detect the encoding, and the odd ones."""
    for suspects in _list_suspects(stats):
        files = {mask.file for mask in suspects}
        others = [mask for mask in stats if mask.file not in files]
        if sum(len(mask.values.codes) > 1 for mask in others) < 2:
            continue
        try:
            encodings = [
                detect_encoding(masks, choice, are_saliency_maps=False)[0]
                for masks in (stats, others)
            ]
        except DataError:  # the user is asked, if the encoding of all masks is unclear
            continue
        shares = np.array([[mask.measure_foreground(e) for mask in others] for e in encodings])
        if np.ptp(shares, axis=0).sum() > MIN_CHANGE * shares.max(axis=0).sum():
            return others, suspects
    return stats, ()


def _list_suspects(stats: Sequence[MaskStats]) -> Iterator[list[MaskStats]]:
    """Yield each small group of masks that alone has the lowest value, the highest, or colours."""
    levels = [mask.get_histogram("grey").codes for mask in stats]
    lowest = min(codes[0] for codes in levels)
    highest = max(codes[-1] for codes in levels)
    groups = [
        [mask for mask, codes in zip(stats, levels, strict=True) if extreme in codes]
        for extreme in (lowest, highest)
    ]
    for group in (*groups, [mask for mask in stats if mask.is_coloured]):
        painted_count = sum(len(mask.values.codes) > 1 for mask in group)
        if group and painted_count <= max(1, MAX_ODD_SHARE * len(stats)):
            yield group
