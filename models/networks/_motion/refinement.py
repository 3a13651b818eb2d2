"""Inference in several passes: the U-Net gets its own saliency map and a colour model back.

Legend: B clips, T frames, h w half of the input size.
"""

import torch
from torch import Tensor

from vsodpipe.models.networks._motion.colour_model import colour_bins, colour_evidence
from vsodpipe.models.networks._motion.features import FEEDBACK_CHANNELS
from vsodpipe.models.networks._motion.unet import UNet

PASSES = 3
"""How often the U-Net runs on a clip."""
LOGIT_BIAS = 1.1
"""Added to the final logits. Trained on synthetic clips, the network under-segments real videos:
without the bias, its precision on a car is high, but a third of the car is missing."""


def predict_iteratively(unet: UNet, features: Tensor, img: Tensor) -> Tensor:
    """Return logits (B, T, 1, h, w) after `PASSES` passes; `img` (B, T, 3, h, w) is in 0..1."""
    bins = colour_bins(img)
    logits = _run_unet(unet, features)
    for _ in range(PASSES - 1):
        saliency = logits[:, :, 0].sigmoid()
        logits = refine_once(unet, features, saliency, colour_evidence(saliency, bins))
    return logits + LOGIT_BIAS


def refine_once(unet: UNet, features: Tensor, saliency: Tensor, evidence: Tensor) -> Tensor:
    """Return logits (B, T, 1, h, w), given the previous `saliency` and the colour `evidence`."""
    if torch.is_grad_enabled():
        features = features.clone()
    features[:, :, FEEDBACK_CHANNELS] = torch.stack((2 * saliency - 1, evidence / 2), 2)
    return _run_unet(unet, features)


def _run_unet(unet: UNet, features: Tensor) -> Tensor:
    logits: Tensor = unet(features.flatten(0, 1)).float()
    return logits.unflatten(0, features.shape[:2])
