"""Training of `motion`: the forward pass with perturbed inputs, and the loss.

Legend: B clips, T frames, H W the input, h w half of that.
"""

from collections.abc import Mapping
from typing import Any

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from vsodpipe.models.networks._losses import Tensors, hide_void, soft_iou
from vsodpipe.models.networks._motion import synthetic_clips
from vsodpipe.models.networks._motion.colour_model import colour_bins, colour_evidence
from vsodpipe.models.networks._motion.features import COLOUR_CHANNELS, build_features
from vsodpipe.models.networks._motion.refinement import refine_once
from vsodpipe.models.networks._motion.resizing import halve_size
from vsodpipe.models.networks._motion.unet import UNet
from vsodpipe.models.recipe import Stage

RENDERED_SHARE = 0.2
"""Share of the clips in the stage `photographs` that are rendered without a still image."""
BLEND_PROBABILITY = 0.35
"""How often the colours of another clip are blended in, so that colours mislead."""
CORRUPTION_PROBABILITY = 0.3
"""How often a rectangle of the previous saliency map is wrong."""
EDGE_WEIGHT = 4
"""How much more the cross-entropy counts at the edges of the ground truth."""
IOU_WEIGHT = 0.5
"""Weight of the soft IoU loss; that of the cross-entropy is 1."""


def predict_perturbed(
    unet: UNet, forward: Tensor, backward: Tensor, img: Tensor, parallax: bool
) -> Tensor:
    """Return logits (B, 1, 1, h, w) for training; the arguments are those of `build_features`.

    Time may run backwards, and colours may mislead or be hidden. Half of the batch is in a second
    pass and a sixth in a third one, with a previous saliency map that may be corrupted.
    """
    randoms = torch.rand(6, len(img), 1, 1, 1, 1, device=img.device)
    direction, blends, blend_strength, colour_mode, distrust, saturation = randoms.unbind()
    # between the two thresholds, one neighbour stands for both, as at the ends of a clip
    forward, backward = (
        torch.where(direction < 0.47, backward, forward),
        torch.where(direction < 0.53, forward, backward),
    )
    blend = torch.where(blends < BLEND_PROBABILITY, 0.1 + 0.4 * blend_strength, 0)
    img = torch.lerp(img, img.roll(1, 0), blend)
    img = torch.lerp(img.mean(2, keepdim=True), img, saturation)
    features = build_features(forward, backward, img, parallax)
    # colours are hidden from a quarter of the batch, and inverted in a tenth
    sign = (colour_mode > 0.25).float() - 2 * (colour_mode > 0.9).float()
    features[:, :, COLOUR_CHANNELS] *= sign

    previous = torch.full_like(features[:, :, 0], 0.5)
    evidence = torch.zeros_like(previous)
    unet.eval()
    with torch.no_grad():
        for count in filter(None, (len(img) // 2, len(img) // 6)):
            logits = refine_once(unet, features[:count], previous[:count], evidence[:count])
            saliency = logits[:, :, 0].sigmoid()
            trust = 1 - distrust[:count, :, 0].clamp_max(0.85) / 0.85
            new_evidence = colour_evidence(saliency, colour_bins(img[:count])) * trust
            previous = torch.cat((_corrupt_rectangle(saliency), previous[count:]))
            evidence = torch.cat((new_evidence, evidence[count:]))
    unet.train()
    return refine_once(unet, features, previous, evidence)


def _corrupt_rectangle(saliency: Tensor) -> Tensor:
    """Weaken or invert a random rectangle in some of the saliency maps (B, T, h, w) in 0..1."""
    height, width = saliency.shape[-2:]
    randoms = torch.rand(6, len(saliency), 1, 1, 1, device=saliency.device)
    centre_y, size_y, centre_x, size_x, chance, strength = randoms.unbind()
    y = torch.arange(height, device=saliency.device)[:, None] / height
    x = torch.arange(width, device=saliency.device) / width
    inside = (y - centre_y).abs() < 0.05 + 0.15 * size_y
    inside = inside & ((x - centre_x).abs() < 0.03 + 0.12 * size_x)
    factor = torch.where(inside & (chance < CORRUPTION_PROBABILITY), 1.5 * strength - 1, 1)
    return 0.5 + (saliency - 0.5) * factor


def loss(logits: Tensors, sample: Tensors, weights: Mapping[str, float] = {}) -> Tensor:
    """Return edge-weighted cross-entropy plus the soft IoU loss, mean over the batch.

    `logits` are of the middle frames, (B, 1, 1, h, w); `sample` holds `gt` (B, T, 1, H, W) in 0..1
    and `valid` (B, T), and may mark void pixels in `ignore`. `weights` can scale `saliency`.
    """
    saliency = logits["saliency"][:, 0].float()
    middle = sample["gt"].shape[1] // 2
    valid = sample["valid"][:, middle].float()
    mask = halve_size(sample["gt"].float())[:, middle]
    if "ignore" in sample:
        saliency, mask = hide_void(saliency, mask, sample["ignore"][:, middle])
    edges = 1 + EDGE_WEIGHT * (F.avg_pool2d(mask, 5, 1, 2) - mask).abs()
    entropy = F.binary_cross_entropy_with_logits(saliency, mask, reduction="none")
    overlap = soft_iou(saliency.sigmoid(), mask, smooth=5)
    losses = (entropy * edges).mean((1, 2, 3)) + IOU_WEIGHT * (1 - overlap)
    return weights.get("saliency", 1.0) * (losses * valid).sum() / valid.sum().clamp_min(1)


def objective(network: nn.Module, sample: Mapping[str, Any], stage: Stage, epoch: int) -> Tensor:
    """Return the loss of a training step; the stage `photographs` first animates its images."""
    if stage.name == "photographs":
        sample = synthetic_clips.animate_images(sample, rendered_share=RENDERED_SHARE)
    return loss(network(sample["img"], sample["flow"]), sample, stage.loss_weights)
