"""Losses shared by several networks: inputs (N, 1, H, W), one float32 value per sample (N,)."""

from collections.abc import Callable, Mapping

import torch
import torch.nn.functional as F
from torch import Tensor

from vsodpipe.models.networks._pooling import adaptive_avg_pool

Tensors = Mapping[str, Tensor]
"""What a network returns, a batch, or a state dict."""
VOID_LOGIT = -30.0
"""Replaces the logit of a void pixel. With a mask of 0, it adds nothing to any loss."""


def average_over_annotated(
    criterion: Callable[[Tensor, Tensor], Tensor],
    logits: Tensors,
    sample: Tensors,
    factors: Mapping[str, float],
) -> Tensor:
    """Return the mean over annotated frames of `criterion`, summed over the heads of `factors`.

    `criterion` maps logits and mask, (N, 1, H, W) both, to (N,). `logits` and `sample["gt"]` are
    (..., 1, H, W), `sample["valid"]` (...) marks the frames with a mask. The others get no
    gradient; a batch without masks gives 0. Frames are weighted, because indexing with `valid`
    would block on the GPU. Void pixels, which `sample["ignore"]` may mark, get no gradient either.
    """
    valid = sample["valid"].flatten()
    mask = valid[:, None, None, None]
    gt = sample["gt"].flatten(0, -4).where(mask, 0)
    maps = {name: logits[name].flatten(0, -4).where(mask, 0) for name in factors}
    if "ignore" in sample:
        ignore = sample["ignore"].flatten(0, -4)
        gt = gt.masked_fill(_find_void(ignore, gt), 0)
        for name, head in maps.items():
            # The criterion resizes a coarse head, which would spread VOID_LOGIT to other pixels.
            is_coarse = head.shape[-2:] != gt.shape[-2:]
            maps[name] = torch.where(
                _find_void(ignore, head), head.detach() if is_coarse else VOID_LOGIT, head
            )
    losses = [factor * criterion(maps[name], gt) for name, factor in factors.items()]
    return (torch.stack(losses) * valid).sum() / valid.sum().clamp_min(1)


def hide_void(logits: Tensor, mask: Tensor, ignore: Tensor) -> tuple[Tensor, Tensor]:
    """Return `logits` and a `mask` of their size, in which void pixels add nothing to a loss."""
    is_void = _find_void(ignore, mask)
    return logits.masked_fill(is_void, VOID_LOGIT), mask.masked_fill(is_void, 0)


def _find_void(ignore: Tensor, like: Tensor) -> Tensor:
    """Return which pixels of `like` are mostly void, given `ignore` (N, 1, H, W) of any size."""
    return adaptive_avg_pool(ignore.float(), like.shape[-2:]) > 0.5


def bce(logits: Tensor, mask: Tensor) -> Tensor:
    """Return the mean binary cross-entropy of each sample."""
    s = logits.float().flatten(1)
    g = mask.float().flatten(1)
    return F.binary_cross_entropy_with_logits(s, g, reduction="none").mean(1)


def soft_iou(p: Tensor, mask: Tensor, smooth: float = 0.0) -> Tensor:
    """Return the soft IoU of each sample, for saliency and masks in 0..1.

    `smooth` is added to numerator and denominator; at 0, the IoU of an empty mask is always 0.
    """
    both = (p * mask).flatten(1).sum(1)
    either = (p + mask).flatten(1).sum(1) - both
    # the minimum only matters if both are empty
    return (both + smooth) / (either + smooth).clamp_min(1e-12)


def bce_soft_iou(logits: Tensor, mask: Tensor, smooth: float = 1.0) -> Tensor:
    """Return the sum of binary cross-entropy and soft IoU loss of each sample.

    `logits` and `mask` are (N, 1, H, W), the mask in 0..1; the result is (N,). N may be 0.
    For `smooth`, see `soft_iou`.
    """
    return bce(logits, mask) + 1 - soft_iou(logits.float().sigmoid(), mask.float(), smooth)
