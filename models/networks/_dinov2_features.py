"""A frozen DINOv2 as the backbone of the published networks, for their stages on a CPU.

Training caches its features, so a step only runs the small layers behind it. DINOv2 has one
resolution, while the decoders expect a pyramid: `FeaturePyramid` adapts one to the other.

Legend: N images, H W the input, r c rows and columns of tokens: H W over 16.
"""

from collections.abc import Sequence

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from vsodpipe.errors import UsageError
from vsodpipe.models.networks import _dinov2, _downloads
from vsodpipe.models.networks._backbones import ResNet
from vsodpipe.models.networks._blocks import conv_bn_relu

NAME = "DINOv2-small"
TOKEN_STRIDE = 16
"""Pixels of the input along a token."""
FEATURE_CHANNELS = len(_dinov2.LAYERS) * _dinov2.WIDTH
FEATURE_DROPOUT = 0.15
"""Share of the feature channels that training drops."""
PROJECTED_CHANNELS = 96
"""Channels to which `TokenAdapter` reduces the features."""


class FrozenDino(nn.Module):
    """DINOv2-small. It has no parameters of its own, so checkpoints stay small."""

    provenance = {
        "weights": _downloads.DINO,
        "weights_sha256": _downloads.SHA256[_downloads.DINO],
        "layers": list(_dinov2.LAYERS),
        "stride": TOKEN_STRIDE,
    }
    """What a store notes about the features."""

    def forward(self, img: Tensor) -> Tensor:
        """Map images (N, 3, H, W) in 0..1 to features (N, FEATURE_CHANNELS, r, c)."""
        size = [side // TOKEN_STRIDE * _dinov2.PATCH for side in img.shape[-2:]]
        return _dinov2.extract_tokens(
            F.interpolate(img.float(), size, mode="bilinear", antialias=True)
        )


class NetworkWithDino(nn.Module):
    """Base of the networks with the option `encoder = "dinov2"`.

    `backbone` names the published backbone, which other values of `encoder` select.
    """

    frozen_encoder = "dinov2"
    """The module whose output training can cache."""

    def __init__(self, encoder: str, backbone: str) -> None:
        super().__init__()
        self.has_dinov2 = encoder == "dinov2"
        self.backbone_name = NAME if self.has_dinov2 else backbone
        self.side_multiple = 2 * TOKEN_STRIDE if self.has_dinov2 else 1
        """Height and width of the input must divide by this."""
        if self.has_dinov2:
            self.dinov2 = FrozenDino()

    def extract_features(self, img: Tensor, cached: Tensor | None) -> Tensor | None:
        """Return DINOv2's features of `img`: `cached`, if given. None without DINOv2."""
        return self.dinov2(img) if self.has_dinov2 and cached is None else cached

    def use_channels_last(self) -> None:
        """With DINOv2, store the weights in the layout that a CPU convolves fastest."""
        if self.has_dinov2:
            self.to(memory_format=torch.channels_last)

    def fixed_networks(self) -> tuple[nn.Module, ...]:
        """Return the frozen networks that inference runs besides this one."""
        return (_dinov2.load_backbone(next(self.parameters()).device),) if self.has_dinov2 else ()

    def pretrained_weights(self) -> dict[str, str]:
        """Return name and SHA-256 of the downloaded weights that its results depend on."""
        return {_downloads.DINO: _downloads.SHA256[_downloads.DINO]} if self.has_dinov2 else {}


def check_backbone_weights(encoder: str, backbone_weights: str | None) -> None:
    """Raise UsageError for `backbone_weights` with DINOv2, which would not use them."""
    if encoder == "dinov2" and backbone_weights:
        raise UsageError("option encoder: dinov2 has its own weights. Remove --backbone-weights.")


def build_downsampling(c_in: int, c_out: int) -> nn.Sequential:
    """Return a convolution with stride 2, batch norm and ReLU."""
    conv = nn.Conv2d(c_in, c_out, 3, 2, 1, bias=False)
    return nn.Sequential(conv, nn.BatchNorm2d(c_out), nn.ReLU(inplace=True))


class TokenAdapter(nn.Module):
    """Maps DINOv2's features to one map for each (stride, channels) of `levels`: 8, 16 or 32."""

    def __init__(self, levels: Sequence[tuple[int, int]]) -> None:
        super().__init__()
        self.project = nn.Sequential(
            nn.Dropout2d(FEATURE_DROPOUT), conv_bn_relu(FEATURE_CHANNELS, PROJECTED_CHANNELS, 1)
        )
        self.levels = nn.ModuleList(self._build_level(*level) for level in levels)

    @staticmethod
    def _build_level(stride: int, channels: int) -> nn.Module:
        if stride > TOKEN_STRIDE:
            return build_downsampling(PROJECTED_CHANNELS, channels)
        if stride == TOKEN_STRIDE:
            return conv_bn_relu(PROJECTED_CHANNELS, channels, 1)
        # a token knows where in its patch an edge lies: one vector for each quarter
        quarters = conv_bn_relu(PROJECTED_CHANNELS, 4 * channels, 1)
        return nn.Sequential(quarters, nn.PixelShuffle(2))

    def forward(self, features: Tensor) -> list[Tensor]:
        """Map features (N, FEATURE_CHANNELS, r, c) to the maps of all levels."""
        tokens = self.project(features.contiguous(memory_format=torch.channels_last))
        return [level(tokens) for level in self.levels]


class FeaturePyramid(nn.Module):
    """Takes the place of a ResNet, with the `channels` of its stem and of its four stages.

    Strides 2 and 4 come from two convolutions on the image, for the edges that DINOv2's features
    lack; strides 8, 16 and 32 from the features. With `last_stride` 1 the last one is 16, too.
    """

    def __init__(self, channels: Sequence[int], last_stride: int = 2) -> None:
        super().__init__()
        stem, *self.channels = channels
        self.to2 = build_downsampling(3, stem)
        self.to4 = build_downsampling(stem, self.channels[0])
        strides = (8, 16, 16 * last_stride)
        self.adapter = TokenAdapter(list(zip(strides, self.channels[1:], strict=True)))

    def forward(self, img: Tensor, features: Tensor) -> list[Tensor]:
        """Map images (N, 3, H, W) in 0..1 and their features to five maps, like `ResNet.encode`."""
        at2 = self.to2(img.contiguous(memory_format=torch.channels_last) - 0.5)
        return [at2, self.to4(at2), *self.adapter(features)]


def build_encoder(
    encoder: str, resnet: str, width: int, last_stride: int = 2
) -> ResNet | FeaturePyramid:
    """Return the ResNet of name `resnet`, or for the `encoder` dinov2 a pyramid with its shapes."""
    if encoder != "dinov2":
        return ResNet(resnet, width, last_stride)
    expansion = 1 if resnet == "resnet34" else 4
    stages = [(width << level) * expansion for level in range(4)]
    return FeaturePyramid([width, *stages], last_stride)


def encode_images(
    encoder: ResNet | FeaturePyramid, img: Tensor, features: Tensor | None
) -> list[Tensor]:
    """Return the five maps of either kind of encoder; only a pyramid takes `features`."""
    return encoder.encode(img) if isinstance(encoder, ResNet) else encoder(img, features)
