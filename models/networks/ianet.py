"""IANet: local-global interaction of a frame and its flow image, progressive aggregation.

Min, Zhang, Lu, Fu, Zhao: "Local-Global Interaction and Progressive Aggregation for Video Salient
Object Detection", ICONIP 2022. Follows the code of the published weights (github.com/
mindingyao/IANet, model_changed_6.pth); comments note differences to the paper. Each frame is
predicted independently, from its image and flow.

Legend: N frames, H W the input, C the channels of a level. r and f are RGB and flow features of the
same shape. Levels 1 to 4 are the stages of ResNet-34 at strides 4, 8, 16, 16, level 5 its ASPP.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from typing import Literal

import torch
from torch import Tensor, nn

from vsodpipe.models.networks._backbones import ResNet, load_backbones, name_hub_model
from vsodpipe.models.networks._blocks import (
    ASPP,
    check_images,
    conv_bn_relu,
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
from vsodpipe.models.networks._losses import Tensors, average_over_annotated, bce_soft_iou
from vsodpipe.models.recipe import positive, read_rules, read_stages

HEADS = ("saliency", "coarse_rgb", "coarse_flow", "side5", "side4", "side3", "side2")
"""The seven outputs, in the published order."""


@dataclass(frozen=True, kw_only=True)
class Options:
    """Constructor options."""

    encoder: Literal["resnet", "dinov2"] = "resnet"
    """Backbone of the RGB stream: ResNet-34, as published, or a frozen DINOv2-small."""
    backbone_weights: str | None = None
    """imagenet (downloaded on first use), a ResNet-34 file with torchvision's keys, or none."""
    width: int = 64
    """Channels of level 1; all others scale with it. Published weights have 64."""

    def __post_init__(self) -> None:
        positive(self, "width")
        check_backbone_weights(self.encoder, self.backbone_weights)


def conv3(c_in: int, c_out: int) -> nn.Sequential:
    """Return 3x3 convolution with bias, batch norm and ReLU."""
    return conv_bn_relu(c_in, c_out, 3, bias=True)


def build_coarse_head(dim: int) -> nn.Sequential:
    """Return the head of a stream, which maps (N, dim, h, w) to logits (N, 1, h, w)."""
    return nn.Sequential(
        *conv_bn_relu(dim, dim, 3), *conv_bn_relu(dim, dim, 3), nn.Conv2d(dim, 1, 1)
    )


class Stream(nn.Module):
    """ResNet-34 with output stride 16, and an ASPP. The frame and the flow each have one."""

    def __init__(self, width: int, encoder: str = "resnet") -> None:
        super().__init__()
        self.resnet = build_encoder(encoder, "resnet34", width, last_stride=1)
        if isinstance(self.resnet, ResNet):
            # as published, only this convolution is dilated, not the five after it
            first = self.resnet.get_submodule("layer4.0.conv1")
            assert isinstance(first, nn.Conv2d)
            first.dilation = first.padding = (2, 2)
        self.aspp = ASPP(8 * width, 4 * width)

    def forward(self, x: Tensor, features: Tensor | None = None) -> list[Tensor]:
        """Map (N, 3, H, W), and DINOv2's `features` if it uses them, to levels 1 to 5."""
        _, *maps = encode_images(self.resnet, x, features)
        return [*maps, self.aspp(maps[-1])]


class LocalMutualEnhancement(nn.Module):
    """LME, the local part of the interaction: common and separate features of both streams.

    Equation 2 of the paper multiplies r and f, the published code r1 and r2.
    """

    def __init__(self, dim: int) -> None:
        super().__init__()
        kernels = (3, 3, 3, 3, 1, 1)
        self.unit = number_modules(conv_bn_relu(dim, dim, kernel, bias=True) for kernel in kernels)

    def forward(self, r: Tensor, f: Tensor) -> tuple[Tensor, Tensor]:
        """Map r and f, both (N, C, h, w), to enhanced features of the same shape."""
        unit = self.unit
        common = unit["1"](r) * unit["2"](f)
        detail_r = unit["3"](f - r)
        detail_f = unit["4"](r - f)
        return r + unit["5"](common + detail_r), f + unit["6"](common + detail_f)


class GlobalWeightGeneration(nn.Module):
    """GWG, the global part: weights RGB against flow for each channel and level.

    The paper's fully connected layers are 1x1 convolutions with batch norm, as in the code.
    """

    def __init__(self, channels: list[int], width: int) -> None:
        super().__init__()
        self.squeeze_rgb = number_modules(conv3(c, width) for c in channels)
        self.squeeze_flow = number_modules(conv3(c, width) for c in channels)
        dim = 2 * len(channels) * width
        self.fc = conv_bn_relu(dim, dim, 1, bias=True)
        self.att = number_modules(
            nn.Sequential(nn.Conv2d(dim, c, 1), nn.BatchNorm2d(c), nn.Sigmoid()) for c in channels
        )

    def forward(self, rgb: list[Tensor], flow: list[Tensor]) -> list[Tensor]:
        """Map the features of five levels to RGB weights (N, C, 1, 1) per level, in 0..1."""
        seen = []
        for squeeze, features in ((self.squeeze_rgb, rgb), (self.squeeze_flow, flow)):
            for conv, x in zip(squeeze.values(), features, strict=True):
                # resize first, which changes the mean
                seen.append(resize_aligned(conv(x), rgb[0]).mean((2, 3), keepdim=True))
        descriptor = self.fc(torch.cat(seen, 1))
        return [weigh(descriptor) for weigh in self.att.values()]


class ChannelScaling(nn.Module):
    """The last step of PA: a softmax over the inputs for each channel."""

    def __init__(self, dim: int, inputs: int, hidden: int) -> None:
        super().__init__()
        self.fc = nn.Conv2d(inputs * dim, hidden, 1)
        self.score = number_modules(nn.Conv2d(hidden, dim, 1) for _ in range(inputs))

    def forward(self, *maps: Tensor) -> Tensor:
        """Map `inputs` maps (N, dim, h, w) to their weighted sum."""
        g = self.fc(torch.cat(maps, 1).mean((2, 3), keepdim=True))
        shares = torch.stack([score(g) for score in self.score.values()]).softmax(0)
        return (shares * torch.stack(maps)).sum(0)


class ProgressiveAggregation(nn.Module):
    """PA: fuses RGB and flow with the coarser level, followed by channel scaling."""

    def __init__(self, dim: int) -> None:
        super().__init__()
        self.rgb_in = conv3(dim, dim)
        self.flow_in = conv3(dim, dim)
        self.prior_rgb = conv3(dim, dim)
        self.prior_flow = conv3(dim, dim)
        self.rgb_out = conv3(2 * dim, dim)
        self.flow_out = conv3(2 * dim, dim)
        self.scale = ChannelScaling(dim, inputs=3, hidden=dim)

    def forward(self, r: Tensor, f: Tensor, prior: Tensor) -> Tensor:
        """Map r, f (N, C, h, w) and the coarser `prior` (N, C, h', w') to (N, C, h, w)."""
        a = self.rgb_in(r)
        x = resize_aligned(self.prior_rgb(prior), r)
        b = self.flow_in(f)
        y = resize_aligned(self.prior_flow(prior), r)
        rgb = self.rgb_out(torch.cat((a * x, torch.maximum(a, x)), 1))
        flow = self.flow_out(torch.cat((b * y, torch.maximum(b, y)), 1))
        return self.scale(rgb, flow, resize_aligned(prior, r))


class IANet(NetworkWithDino):
    """Maps a frame and its flow image to saliency logits."""

    checkpoint_blocks = ("*.resnet.layer*.*", "lme.*", "pa.*", "block.*")

    def __init__(self, options: Options) -> None:
        super().__init__(options.encoder, "ResNet-34")
        width = options.width
        channels = [width, 2 * width, 4 * width, 8 * width, 4 * width]
        self.rgb = Stream(width, options.encoder)
        self.flow = Stream(width)
        self.rgb_head = build_coarse_head(channels[4])
        self.flow_head = build_coarse_head(channels[4])
        self.lme = number_modules(LocalMutualEnhancement(c) for c in channels)
        self.gwg = GlobalWeightGeneration(channels, width)
        self.pa = number_modules(ProgressiveAggregation(c) for c in channels[:4])
        self.pa_last = ChannelScaling(channels[4], inputs=2, hidden=2 * channels[4])
        finer = [width, *channels[:4]]  # outputs match the next finer level
        widths = zip(channels, finer, strict=True)
        self.block = number_modules(nn.Sequential(*conv3(c, c), *conv3(c, d)) for c, d in widths)
        self.head = number_modules(nn.Conv2d(c, 1, 1) for c in channels)
        # unused, but part of the published files
        self.unused = nn.ModuleDict(
            {
                "rgb_head": build_coarse_head(channels[4]),
                "squeeze_rgb": conv3(5 * width, 5),
                "squeeze_flow": conv3(5 * width, 5),
            }
        ).requires_grad_(False)
        initialise_convolutions(self)
        if options.backbone_weights is not None:
            trunks = (self.rgb.resnet, self.flow.resnet)
            load_backbones(trunks, "resnet34", options.backbone_weights)
        self.use_channels_last()

    def forward(
        self, img: Tensor, flow: Tensor, features: Tensor | None = None
    ) -> dict[str, Tensor]:
        """Map `img` and `flow`, both (N, 3, H, W), to float32 logits (N, 1, H, W) of `HEADS`.

        Both are ImageNet-normalised RGB; `flow` is the colour image, or zeros for still images.
        H and W can have any size. With DINOv2, `img` is in 0..1, H and W are multiples of 32, and
        `features` are its cached output.
        """
        check_images("ianet", multiple=self.side_multiple, img=img, flow=flow)
        rgb = self.rgb(img, self.extract_features(img, features))
        motion = self.flow(flow)
        coarse_flow = resize_aligned(self.flow_head(motion[4]), img)
        # as published: resizing to the input size and back, logits as gates, and level 5 of RGB
        # from before LME
        gate = resize_aligned(coarse_flow, rgb[4])
        coarse_rgb = self.rgb_head(rgb[4] * gate + rgb[4])
        pairs = [lme(r, f) for lme, r, f in zip(self.lme.values(), rgb, motion, strict=True)]
        rgb = [r for r, _ in pairs]
        motion = [f for _, f in pairs]
        weights = self.gwg(rgb, motion)
        rgb = [w * r for w, r in zip(weights, rgb, strict=True)]
        motion = [(1 - w) * f for w, f in zip(weights, motion, strict=True)]

        e = self.pa_last(rgb[4], motion[4])
        e = e + e * torch.sigmoid(coarse_rgb)  # not in the paper
        sides = {"side5": self.head["5"](e)}
        prior = self.block["5"](e)
        for level in (4, 3, 2):
            e = self.pa[str(level)](rgb[level - 1], motion[level - 1], prior)
            sides[f"side{level}"] = self.head[str(level)](e)
            prior = self.block[str(level)](e)
        e = self.block["1"](self.pa["1"](rgb[0], motion[0], prior))
        # the third output is the resized gate
        maps = {"saliency": self.head["1"](e), "coarse_rgb": coarse_rgb, "coarse_flow": gate}
        return {name: resize_aligned(x.float(), img) for name, x in (maps | sides).items()}


def loss(logits: Tensors, sample: Tensors, weights: Mapping[str, float] = {}) -> Tensor:
    """Return BCE + IoU of all seven heads against the mask, mean over annotated frames.

    `sample["gt"]` is (N, 1, H, W) in 0..1, `sample["valid"]` (N,) bool. `weights` are factors of
    the heads (default: 1, as in the published code); those of the paper are `PAPER_WEIGHTS`.
    """
    factors = {name: weights.get(name, 1.0) for name in HEADS}
    return average_over_annotated(partial(bce_soft_iou, smooth=0.0), logits, sample, factors)


PAPER_WEIGHTS = {"side5": 0.4, "side4": 0.4, "side3": 0.8, "side2": 0.8}
"""Weights of the side outputs in the paper; disabled in the published code."""

build = IANet
LOSSES = HEADS
CHAIN = ("train",)
CPU_CHAIN = ("cpu",)
DOWNLOADS = (name_hub_model("resnet34"),)
STAGES = read_stages(__file__, Options)
PUBLISHED = read_rules(__file__)
