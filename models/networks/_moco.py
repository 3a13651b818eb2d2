"""The encoder of A2S-v2: a ResNet-50 with five feature maps, initialised from MoCo-v2.

The method uses no human labels, not even those of ImageNet, so its encoders start from MoCo-v2
(Chen, Fan, Girshick, He, arXiv 2003.04297), 200 epochs, moco_v2_200ep_pretrain.pth.tar of
github.com/facebookresearch/moco.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from torch import nn

from vsodpipe.errors import UsageError, WeightsError
from vsodpipe.models.networks._backbones import ResNet, load_backbones
from vsodpipe.models.networks._dinov2_features import FeaturePyramid, check_backbone_weights
from vsodpipe.models.networks._hub import load_strictly, read_file

QUERY = "module.encoder_q."
"""Key prefix of the encoder in MoCo files."""


@dataclass(frozen=True, kw_only=True)
class Options:
    """Constructor options of the networks of A2S-v2."""

    encoder: Literal["resnet", "dinov2"] = "resnet"
    """Backbone for RGB: ResNet-50, as published, or a frozen DINOv2-small, which saw no labels."""
    backbone_weights: str | None = None
    """MoCo-v2 file (moco_v2_200ep_pretrain.pth.tar), imagenet, or none (random)."""
    width: int = 64
    """Channels of the stem; all others scale with it. Published weights have 64."""

    def __post_init__(self) -> None:
        if self.width < 2 or self.width % 2:
            raise UsageError(f"option width: expected an even number > 0, got {self.width}.")
        check_backbone_weights(self.encoder, self.backbone_weights)


def build_classifier(encoder: ResNet | FeaturePyramid) -> nn.Module:
    """Return the unused classifier of the published files, without gradient."""
    if isinstance(encoder, FeaturePyramid):
        return nn.Identity()
    return nn.Linear(encoder.channels[-1], 1000).requires_grad_(False)


def load_moco(encoders: Iterable[nn.Module], source: str) -> None:
    """Load `source` into every encoder: a file of MoCo-v2, or "imagenet" (supervised, for tests).

    The projection head is ignored, everything else must fit. Raises WeightsError for other files,
    where the published code silently trains from random weights.
    """
    if source == "imagenet":
        load_backbones(encoders, "resnet50", source)
        return
    path = Path(source).expanduser()
    content = read_file(path)
    state = content.get("state_dict") if isinstance(content, dict) else None
    keys = [key for key in state if key.startswith(QUERY)] if isinstance(state, dict) else []
    if not isinstance(state, dict) or not keys:
        raise WeightsError(
            f"backbone weights: expected a file of MoCo-v2 (state_dict with {QUERY}*), got {path}. "
            "Download moco_v2_200ep_pretrain.pth.tar from github.com/facebookresearch/moco, "
            "or use --backbone-weights none."
        )
    encoder_keys = [key for key in keys if f"{QUERY}fc." not in key]
    encoder_state = {key.removeprefix(QUERY): state[key] for key in encoder_keys}
    for encoder in encoders:
        load_strictly(encoder, encoder_state, f"{path} as MoCo-v2 weights of resnet50")
