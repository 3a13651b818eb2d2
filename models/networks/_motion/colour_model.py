"""Which colours in a clip belong to the object: two histograms, and what they say of each pixel.

Legend: B clips, T frames, h w rows and columns.
"""

import torch
import torch.nn.functional as F
from torch import Tensor

BINS = 16
"""Along each of the three axes: brightness, red-green, yellow-blue."""


def colour_bins(img: Tensor) -> Tensor:
    """Return the histogram bin of every pixel of `img` (B, T, 3, h, w) in 0..1, as (B, T.h.w).

    The bins span the colours that the clip has.
    """
    red, green, blue = (channel.flatten(1) for channel in img.unbind(2))
    axes = torch.stack(((red + green + blue) / 3, red - green, (red + green) / 2 - blue))
    spread = axes.std(-1, keepdim=True) + 5 / 255
    steps = (axes - axes.mean(-1, keepdim=True)) * (3.2 / spread) + BINS / 2
    first, second, third = steps.clamp(0, BINS - 1).long()
    return (first * BINS + second) * BINS + third


def colour_evidence(saliency: Tensor, bins: Tensor) -> Tensor:
    """Return, per pixel, how much more common its colour is in the object than near it.

    `saliency` is (B, T, h, w) in 0..1, `bins` as from `colour_bins`. The result (B, T, h, w) is the
    logarithm of the ratio, from -3 to 3.
    """
    # cells of 8x8 pixels, and those up to an eighth of the frame away
    near = F.max_pool2d(F.avg_pool2d(saliency, 8), (5, 7), 1, (2, 3)) > 0.1
    near = near.repeat_interleave(8, -2).repeat_interleave(8, -1)
    counts = [
        _histogram(weight.flatten(1), bins) + 2.5e-4
        for weight in (saliency.square(), (1 - saliency).square() * near)
    ]
    ratio = (counts[0] / counts[1]).log().clamp(-3, 3)
    return ratio.gather(1, bins).view_as(saliency)


def _histogram(weight: Tensor, bins: Tensor) -> Tensor:
    """Return the smoothed, normalised histogram (B, BINS^3) of weighted pixels."""
    counts = weight.new_zeros(len(weight), BINS**3).scatter_add_(1, bins, weight)
    counts = counts / (counts.sum(1, keepdim=True) + 1e-3)
    cube = F.pad(counts.view(-1, 1, BINS, BINS, BINS), (1,) * 6, mode="replicate")
    return F.avg_pool3d(cube, 3, 1).flatten(1)
