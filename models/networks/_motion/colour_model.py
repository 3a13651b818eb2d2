"""A colour model of one clip: histograms of the object and of the background around it.

Legend: B clips, T frames, h w rows and columns.
"""

import torch
import torch.nn.functional as F
from torch import Tensor

BINS = 16
"""Along each of the three axes: brightness, red-green, yellow-blue."""
BINS_PER_DEVIATION = 3.2
"""Bins that one standard deviation of the clip's colours spans."""
MIN_FREQUENCY = 2.5e-4
"""Added to both histograms, so that rare colours give no evidence."""
MAX_EVIDENCE = 3
"""Limit of the log-likelihood ratio, in both directions."""


def colour_bins(img: Tensor) -> Tensor:
    """Return the histogram bin of every pixel of `img` (B, T, 3, h, w) in 0..1, as (B, T.h.w).

    The bins span the colours that the clip has.
    """
    red, green, blue = (channel.flatten(1) for channel in img.unbind(2))
    axes = torch.stack(((red + green + blue) / 3, red - green, (red + green) / 2 - blue))
    spread = axes.std(-1, keepdim=True) + 5 / 255
    steps = (axes - axes.mean(-1, keepdim=True)) * (BINS_PER_DEVIATION / spread) + BINS / 2
    first, second, third = steps.clamp(0, BINS - 1).long()
    return (first * BINS + second) * BINS + third


def colour_evidence(saliency: Tensor, bins: Tensor) -> Tensor:
    """Return, per pixel, how much more common its colour is in the object than near it.

    `saliency` is (B, T, h, w) in 0..1, `bins` as from `colour_bins`. The result (B, T, h, w) is the
    log-likelihood ratio.
    """
    # cells of 8x8 pixels, and those up to an eighth of the frame away
    near = F.max_pool2d(F.avg_pool2d(saliency, 8), (5, 7), 1, (2, 3)) > 0.1
    near = near.repeat_interleave(8, -2).repeat_interleave(8, -1)
    foreground = _build_histogram(saliency.square().flatten(1), bins) + MIN_FREQUENCY
    background = _build_histogram(((1 - saliency).square() * near).flatten(1), bins) + MIN_FREQUENCY
    ratio = (foreground / background).log().clamp(-MAX_EVIDENCE, MAX_EVIDENCE)
    return ratio.gather(1, bins).view_as(saliency)


def _build_histogram(weight: Tensor, bins: Tensor) -> Tensor:
    """Return the smoothed, normalised histogram (B, BINS^3) of weighted pixels."""
    counts = weight.new_zeros(len(weight), BINS**3).scatter_add_(1, bins, weight)
    counts = counts / (counts.sum(1, keepdim=True) + 1e-3)
    cube = F.pad(counts.view(-1, 1, BINS, BINS, BINS), (1,) * 6, mode="replicate")
    return F.avg_pool3d(cube, 3, 1).flatten(1)
