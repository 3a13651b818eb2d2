"""Losses of A2S-v2: three without labels (stage 1), one with pseudo labels (stage 2).

Zhou, Qiao, Yang, Lai, Xie: "Texture-guided Saliency Distilling for Unsupervised Salient Object
Detection", CVPR 2023. N images, H W their size; saliency is (N, 1, H, W), in 0..1.
"""

from functools import reduce

import torch
import torch.nn.functional as F
from torch import Tensor

from vsodpipe.models.networks._blocks import resize_aligned
from vsodpipe.models.networks._losses import soft_iou

RADIUS = 5
"""Radius of the window in which pixels are compared (11x11)."""
SHARPNESS = 200.0
"""Weight of texture differences between two pixels."""


def confidence_loss(p: Tensor, progress: float) -> Tensor:
    """Return the confidence-aware distillation loss (CSD), which moves saliency away from 0.5.

    `progress` in 0..1 is the share of finished epochs. At first it mostly affects confident pixels,
    at the end all pixels equally.
    """
    power = 2.0 ** (1.0 - progress)
    return 0.5**power - (p - 0.5).abs().pow(power).mean()


def find_boundaries(p: Tensor) -> Tensor:
    """Return the boundaries of the foreground, bool (N, 1, H, W): dilated minus eroded, 5x5."""
    inside = (p > 0.5).float()
    dilated = F.max_pool2d(inside, 5, stride=1, padding=2)
    eroded = -F.max_pool2d(-inside, 5, stride=1, padding=2)
    return dilated > eroded


def boundary_texture_loss(p: Tensor, images: Tensor) -> Tensor:
    """Return the boundary-aware texture matching loss (BTM).

    It penalises changes of saliency without a change of texture. `images` (N, C, H, W) are all
    images of a sample, stacked. Both are compared at a quarter of the size of p.
    """
    p = F.interpolate(p, scale_factor=0.25, mode="bilinear", align_corners=True)
    return penalise_untextured_boundaries(p, resize_aligned(images, p))


def penalise_untextured_boundaries(p: Tensor, images: Tensor) -> Tensor:
    """Return the loss of `boundary_texture_loss` for p and images of the same size.

    For every boundary pixel, differences in saliency to its 11x11 neighbourhood (0 outside the
    image) are weighted by texture similarity and summed; the result is the mean over all boundary
    pixels of the batch. Without boundary pixels it is 0, where the published code gives NaN.
    """
    # compares all pixels and masks them later: selecting boundary pixels would block on the GPU
    edge = find_boundaries(p)
    with torch.no_grad():  # texture is only a weight
        # channel by channel, since a neighbourhood takes 121 times the memory of an image
        differences = (_subtract_neighbours(channel).square() for channel in images.split(1, 1))
        distance = reduce(torch.add, differences)
        weight = torch.exp(-SHARPNESS * distance) * edge.flatten(2)
    return (weight * _subtract_neighbours(p).abs()).sum() / edge.sum().clamp_min(1)


def _subtract_neighbours(x: Tensor) -> Tensor:
    """Return the differences of each pixel to its 11x11 neighbourhood, (N, 121, H * W)."""
    return F.unfold(x, 2 * RADIUS + 1, padding=RADIUS) - x.flatten(2)


def consistency_loss(p: Tensor, other: Tensor) -> Tensor:
    """Return the mean squared difference between the saliency of two views."""
    return (p - resize_aligned(other, p)).square().mean()


def label_loss(logits: Tensor, label: Tensor) -> Tensor:
    """Return 1 - soft IoU of each sample, (N,), for logits and labels of any size.

    The loss of an empty label is always 1.
    """
    # unlike the rest of the code, the published loss does not align corners
    size = label.shape[-2:]
    logits = F.interpolate(logits.float(), size, mode="bilinear", align_corners=False)
    return 1 - soft_iou(logits.sigmoid(), (label > 0.5).float())
