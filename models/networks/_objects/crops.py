"""Crops through which the head zooms in on a small object. They apply to maps of any size."""

from dataclasses import dataclass

from torch import Tensor

MARGIN = 1.5
"""Smallest size of a crop, relative to the object."""
MIN_SIDE = 0.3
"""Smallest `RelativeCrop.side`, which limits the zoom."""
MAX_SIDE = 0.85
"""Largest `RelativeCrop.side` for which zooming in is worth another inference."""
MIN_PIXELS = 12
"""A mask with fewer pixels counts as empty."""
EXTENT_QUANTILES = (0.01, 0.99)
"""The extent of a mask lies between these quantiles of its pixels, which ignores outliers."""


@dataclass(frozen=True)
class RelativeCrop:
    """A part of a frame: `height` and `width` are shares of it, `top` and `left` of the rest."""

    top: float
    left: float
    height: float
    width: float

    @property
    def side(self) -> float:
        """The larger of `height` and `width`."""
        return max(self.height, self.width)

    def to_slices(self, height: int, width: int) -> tuple[slice, slice]:
        """Return the rows and columns of the crop in an image of this size."""
        rows = round(self.height * height)
        cols = round(self.width * width)
        top = round(self.top * (height - rows))
        left = round(self.left * (width - cols))
        return slice(top, top + rows), slice(left, left + cols)

    def apply(self, image: Tensor) -> Tensor:
        """Return the crop of `image` (C, H, W), as a view."""
        return image[:, *self.to_slices(*image.shape[-2:])]


WHOLE_FRAME = RelativeCrop(0, 0, 1, 1)


def find_zoom_crop(mask: Tensor, *, keep_aspect_ratio: bool = False) -> RelativeCrop | None:
    """Return a crop around `mask` (1, h, w); None if it is empty or fills most of the frame.

    The crop around a small object is square if the object fits. Larger crops approach the aspect
    ratio of the frame; with `keep_aspect_ratio`, all have it.
    """
    rows = _find_extent(mask[0].sum(1))
    cols = _find_extent(mask[0].sum(0))
    if rows is None or cols is None:
        return None
    side = max(MARGIN * (rows[1] - rows[0]), MARGIN * (cols[1] - cols[0]), MIN_SIDE)
    if side > MAX_SIDE:
        return None
    min_share = side if keep_aspect_ratio else 1.4 * side - 0.35

    def fit_axis(low: float, high: float, pixels: int) -> tuple[float, float]:
        """Return offset and size of the crop along one axis."""
        square = side * min(mask.shape[1:]) / pixels
        share = min(side, max(MARGIN * (high - low), square, min_share))
        return min(max(low + high - share, 0) / 2, 1 - share) / (1 - share), share

    top, height = fit_axis(*rows, mask.shape[1])
    left, width = fit_axis(*cols, mask.shape[2])
    return RelativeCrop(top, left, height, width)


def _find_extent(counts: Tensor) -> tuple[float, float] | None:
    """Return start and end in 0..1 of a mask, given its pixels per line; None if it is empty."""
    total = counts.cumsum(0)
    if total[-1] < MIN_PIXELS:
        return None
    low, high = (int((total < quantile * total[-1]).sum()) for quantile in EXTENT_QUANTILES)
    return low / len(counts), (high + 1) / len(counts)
