"""SMCF: cross-stack fusion of several layers, guided by self-attention over groups of frames.

Yang, Mu, Guo, Hu, Wang: "Video salient object detection via self-attention-guided multilayer
cross-stack fusion", Multimedia Tools and Applications, 2024. Based on the abstract and the
published code (github.com/NanMu-SICNU/SMCF) that SMCF-19epoch.pth was trained with.

Legend: N frames, G frames per group, H W the input, C channels. s are merged features, e are flow
features. Levels 1 to 4 are the stages of ResNet-50 at strides 4, 8, 16, 32.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Literal

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from vsodpipe.errors import UsageError
from vsodpipe.models.networks._backbones import ResNet, load_backbones, name_hub_model
from vsodpipe.models.networks._blocks import (
    check_images,
    conv_bn,
    initialise_convolutions,
    number_modules,
    resize_aligned,
)
from vsodpipe.models.networks._dinov2_features import (
    NetworkWithDino,
    build_encoder,
    check_backbone_weights,
    encode_images,
)
from vsodpipe.models.networks._losses import Tensors, average_over_annotated, bce
from vsodpipe.models.networks._pooling import adaptive_avg_pool
from vsodpipe.models.recipe import positive, read_rules, read_stages

HEADS = ("saliency", "pred_e")
"""The merged head (published as pred_s) and the motion head; both are trained."""


@dataclass(frozen=True, kw_only=True)
class Options:
    """Constructor options."""

    encoder: Literal["resnet", "dinov2"] = "resnet"
    """Backbone of the RGB trunk: ResNet-50, as published, or a frozen DINOv2-small."""
    backbone_weights: str | None = None
    """imagenet (downloaded on first use), a ResNet-50 file with torchvision's keys, or none."""
    group: int = 5
    """Consecutive frames of a batch that attend to each other. Does not affect the weights."""
    width: int = 64
    """Channels of the stems; the trunks scale with it. Published weights have 64."""
    dim: int = 32
    """Channels of all maps after the trunks, a multiple of 4. Published weights have 32."""
    zero_init_residual: bool = False
    """Start the residual blocks as identities, which helps trunks without pretrained weights."""

    def __post_init__(self) -> None:
        positive(self, "group", "width", "dim")
        if self.dim % 4:
            raise UsageError(f"smcf option dim: expected a multiple of 4, got {self.dim}.")
        check_backbone_weights(self.encoder, self.backbone_weights)


class TransformerLayer(nn.Module):
    """Pre-norm self-attention and MLP over all positions of all frames of a group.

    Without position or time embedding, so the order of frames does not matter.
    """

    heads = 4

    def __init__(self, dim: int) -> None:
        super().__init__()
        hidden = 782  # as published, for any width
        self.norm1 = nn.LayerNorm(dim)
        self.norm2 = nn.LayerNorm(dim)
        self.qkv = nn.Linear(dim, 3 * dim, bias=False)
        self.out = nn.Linear(dim, dim)
        self.expand = nn.Linear(dim, hidden)
        self.shrink = nn.Linear(hidden, dim)

    def forward(self, z: Tensor) -> Tensor:
        """Map tokens (groups, n, C) to the same shape."""
        parts = self.qkv(self.norm1(z)).chunk(3, -1)
        q, k, v = (x.unflatten(-1, (self.heads, -1)).transpose(1, 2) for x in parts)
        # as published, scaled by the full width instead of that of a head
        y = F.scaled_dot_product_attention(q, k, v, scale=1 / math.sqrt(z.shape[-1]))
        z = z + self.out(y.transpose(1, 2).flatten(2))
        return z + self.shrink(F.gelu(self.expand(self.norm2(z))))


class GroupTransformer(nn.Module):
    """Four layers of joint attention within groups of frames, without a final norm."""

    def __init__(self, dim: int) -> None:
        super().__init__()
        self.layers = nn.Sequential(*(TransformerLayer(dim) for _ in range(4)))

    def forward(self, x: Tensor, group: int) -> Tensor:
        """Map (N, C, h, w) to the same shape; `group` consecutive frames see each other."""
        tokens = x.unflatten(0, (-1, group)).permute(0, 1, 3, 4, 2)  # (N/G, G, h, w, C)
        seen = self.layers(tokens.flatten(1, 3)).view(tokens.shape)
        return seen.permute(0, 1, 4, 2, 3).flatten(0, 1)


def build_channel_gate(channels: int) -> nn.Sequential:
    """Return channel attention without reduction: (N, C, h, w) to (N, C, 1, 1) in 0..1."""
    conv = nn.Conv2d(channels, channels, 1)
    return nn.Sequential(nn.AdaptiveAvgPool2d(1), conv, nn.Sigmoid())


class CrossStackFusion(nn.Module):
    """CSF: fuses s with e of the same and coarser levels by concatenation, e with s by products.

    As published, fusion and decoders have no ReLU.
    """

    def __init__(self, dim: int) -> None:
        super().__init__()
        self.bring = number_modules(conv_bn(dim, dim, 1) for _ in range(12))
        parts = (5, 4, 3, 2, 1, 1, 1, 1)
        self.mix = number_modules(
            nn.Sequential(conv_bn(n * dim, dim, 3), conv_bn(dim, dim, 3)) for n in parts
        )

    def forward(self, s: list[Tensor], e: list[Tensor]) -> tuple[list[Tensor], list[Tensor]]:
        """Map s and e, four levels (N, dim, h, w) each, to fused maps of the same shape."""
        bring = iter(self.bring.values())
        mix = iter(self.mix.values())

        def coarser(maps: list[Tensor], level: int) -> list[Tensor]:
            return [next(bring)(resize_aligned(x, maps[level])) for x in maps[level + 1 :]]

        # both use the original values
        fused_s = [s[k] + next(mix)(torch.cat((s[k], e[k], *coarser(e, k)), 1)) for k in range(4)]
        fused_e = [e[k] + next(mix)(math.prod(coarser(s, k), start=e[k] * s[k])) for k in range(4)]
        return fused_s, fused_e


class PyramidPooling(nn.Module):
    """Pooling to grids of 1, 2, 3 and 6 cells per side; smaller maps are repeated."""

    sides = (1, 2, 3, 6)

    def __init__(self, dim: int) -> None:
        super().__init__()
        self.pooled = number_modules(conv_bn(dim, dim // 4, 1) for _ in self.sides)
        self.merge = conv_bn(2 * dim, dim, 1)

    def forward(self, x: Tensor) -> Tensor:
        """Map (N, dim, h, w) to the same shape."""
        cells = zip(self.pooled.values(), self.sides, strict=True)
        pooled = [resize_aligned(conv(adaptive_avg_pool(x, side)), x) for conv, side in cells]
        return self.merge(torch.cat((x, *pooled), 1))


class Decoder(nn.Module):
    """Top-down pyramid pooling; transformer features weight the two coarse levels."""

    def __init__(self, dim: int) -> None:
        super().__init__()
        self.ppm = number_modules(PyramidPooling(dim) for _ in range(4))
        self.up = number_modules(conv_bn(dim, dim, 3) for _ in range(3))
        self.cat = number_modules(
            nn.Sequential(conv_bn(2 * dim, 2 * dim, 3), conv_bn(2 * dim, dim, 1)) for _ in range(3)
        )
        self.head = nn.Sequential(conv_bn(dim, dim, 3), nn.Conv2d(dim, 1, 1))

    def forward(self, maps: list[Tensor], t3: Tensor, t4: Tensor) -> Tensor:
        """Map four levels (N, dim, h, w) and t3, t4 of levels 3, 4 to logits at stride 4."""
        p = self.ppm["4"](maps[3] * t4)
        for number, level in (("1", 3), ("2", 2), ("3", 1)):  # counted from coarse to fine
            x = maps[level - 1]
            x = self.cat[number](torch.cat((x, self.up[number](resize_aligned(p, x))), 1))
            p = self.ppm[str(level)](x * t3 if level == 3 else x)
        return self.head(p)


class SMCF(NetworkWithDino):
    """Maps groups of frames and flow images to saliency logits."""

    checkpoint_blocks = ("*.layer*.*", "transformer*.layers.*", "csf.*", "decoder_*")

    def __init__(self, options: Options) -> None:
        super().__init__(options.encoder, "ResNet-50")
        self.group = options.group
        dim = options.dim
        self.rgb = build_encoder(options.encoder, "resnet50", options.width)
        self.flow = ResNet("resnet50", options.width)
        self.merge = ResNet("resnet50", options.width)
        channels = self.rgb.channels
        stems = [options.width, *channels]
        self.gate_rgb = nn.ModuleList(build_channel_gate(c) for c in stems)
        self.gate_flow = nn.ModuleList(build_channel_gate(c) for c in stems)
        self.transformer3, self.transformer4 = map(GroupTransformer, channels[2:])
        self.reduce_s = number_modules(build_reduction(c, dim) for c in channels)
        self.reduce_e = number_modules(build_reduction(c, dim) for c in channels)
        self.reduce_t3 = build_reduction(channels[2], dim)
        self.reduce_t4 = build_reduction(channels[3], dim)
        self.csf = number_modules(CrossStackFusion(dim) for _ in range(4))
        self.decoder_s = Decoder(dim)
        self.decoder_e = Decoder(dim)
        # unused, but part of the published files, like the stem of the merge trunk
        self.unused = conv_bn(channels[3], channels[2], 3)
        for module in (self.unused, self.merge.conv1, self.merge.bn1):
            module.requires_grad_(False)
        initialise_convolutions(self)
        if options.zero_init_residual:
            from torchvision.models.resnet import Bottleneck  # takes seconds

            for block in self.modules():
                if isinstance(block, Bottleneck):
                    nn.init.zeros_(block.bn3.weight)
        if options.backbone_weights is not None:
            load_backbones((self.rgb, self.flow, self.merge), "resnet50", options.backbone_weights)
        self.use_channels_last()

    def forward(
        self, img: Tensor, flow: Tensor, features: Tensor | None = None
    ) -> dict[str, Tensor]:
        """Map `img` and `flow`, both (N, 3, H, W), to float32 logits (N, 1, H, W) of `HEADS`.

        Both are ImageNet-normalised RGB, the flow as its colour image. H and W are multiples of
        32. N is a multiple of the group, or smaller: then all frames are one group. With DINOv2,
        `img` is in 0..1, and `features` are its cached output.
        """
        group = self._check_inputs(img, flow)
        merged, motion = self._encode_streams(img, flow, self.extract_features(img, features))
        t3 = self.reduce_t3(self.transformer3(merged[2], group))
        t4 = self.reduce_t4(self.transformer4(merged[3], group))
        s = [reduce(x) for reduce, x in zip(self.reduce_s.values(), merged, strict=True)]
        e = [reduce(x) for reduce, x in zip(self.reduce_e.values(), motion, strict=True)]
        for csf in self.csf.values():
            s, e = csf(s, e)
        maps = self.decoder_s(s, t3, t4), self.decoder_e(e, t3, t4)
        return {name: resize_aligned(x.float(), img) for name, x in zip(HEADS, maps, strict=True)}

    def _encode_streams(
        self, img: Tensor, flow: Tensor, features: Tensor | None
    ) -> tuple[list[Tensor], list[Tensor]]:
        """Return the merged and the flow features of the four levels."""
        rgb = encode_images(self.rgb, img, features)
        motion = self.flow.encode(flow)
        m = self.merge.pool(self._gate_streams(0, rgb[0], motion[0]))
        merged = []
        for level, merge in enumerate(self.merge.stages, 1):
            m = merge(m) + self._gate_streams(level, rgb[level], motion[level])
            merged.append(m)
        return merged, motion[1:]

    def _gate_streams(self, level: int, x: Tensor, y: Tensor) -> Tensor:
        """Gate RGB x with flow y and vice versa; return the sum."""
        return x * self.gate_flow[level](y) + y * self.gate_rgb[level](x)

    def _check_inputs(self, img: Tensor, flow: Tensor) -> int:
        """Check the input; return the group size."""
        check_images("smcf", multiple=32, img=img, flow=flow)
        group = min(self.group, len(img))
        if len(img) % group:
            raise UsageError(
                f"smcf: expected a multiple of {group} frames (recipe key network.group), "
                f"got {len(img)}. Change the recipe key batch, data.clip or data.predict_frames."
            )
        return group


def build_reduction(channels: int, dim: int) -> nn.Sequential:
    """Return the layers that reduce the channels of a trunk to `dim`."""
    return nn.Sequential(conv_bn(channels, dim, 1), conv_bn(dim, dim, 3), conv_bn(dim, dim, 3))


def loss(logits: Tensors, sample: Tensors, weights: Mapping[str, float] = {}) -> Tensor:
    """Return the binary cross-entropy of both heads, mean over annotated frames and pixels.

    `sample["gt"]` is (N, 1, H, W) in 0..1, `sample["valid"]` (N,) bool; `weights` are factors of
    the heads (default: 1).
    """
    return average_over_annotated(
        bce, logits, sample, {name: weights.get(name, 1.0) for name in HEADS}
    )


def intended(states: Sequence[Tensors], initial: object) -> dict[str, Tensor]:
    """Return the initial weights of `finetune` from both pretraining stages.

    The RGB trunk is from pretrain_rgb, everything else from pretrain_flow.
    """
    rgb, flow = states
    rgb_trunk = {key: value for key, value in rgb.items() if key.startswith("rgb.")}
    return rgb_trunk | {key: value for key, value in flow.items() if not key.startswith("rgb.")}


def published(states: Sequence[Tensors], initial: object) -> dict[str, Tensor]:
    """Return the weights of pretrain_rgb: the released code overwrites those of pretrain_flow."""
    return dict(states[0])


build = SMCF
LOSSES = HEADS
CHAIN = ("pretrain_rgb", "pretrain_flow", "finetune")
CPU_CHAIN = ("cpu_pretrain_rgb", "cpu_pretrain_flow", "cpu")
DOWNLOADS = (name_hub_model("resnet50"),)
STAGES = read_stages(__file__, Options)
PUBLISHED = read_rules(__file__)
