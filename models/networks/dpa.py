"""DPA: dual prototype attention between a frame and its flow, and between frames of a video.

Cho, Lee, Lee, Lee, Choi, Kim, Lee: "Dual Prototype Attention for Unsupervised Video Object
Segmentation", CVPR 2024. The default is what the published code (github.com/Hydragon516/DPA) runs:
only the inter-frame attention (IFA), which uses reference frames of the same video. `ima=True` adds
the paper's inter-modality attention (IMA), which is disabled in the code; the weights are the same.
The parts trained on still images are in `dpa_pretrain`.

Legend: B frames, N reference frames, H W the input, h w a map, D = 2 `width` the common number of
channels, which is also the number K of prototypes per image. f4, f5 are features of levels 4 and
5 at strides 8 and 16.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Literal

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from vsodpipe.errors import UsageError
from vsodpipe.models.networks import dpa_pretrain
from vsodpipe.models.networks._backbones import name_hub_model
from vsodpipe.models.networks._blocks import check_images, conv_bn_relu
from vsodpipe.models.networks._dinov2_features import NetworkWithDino
from vsodpipe.models.recipe import read_rules, read_stages

References = dict[str, tuple[Tensor, Tensor]]
"""Keys and values (B, N.K, D) of the reference frames, for `rgb` and `flow`."""


@dataclass(frozen=True, kw_only=True)
class Options(dpa_pretrain.Options):
    """Constructor options."""

    images: bool = False
    """Build the image network of `dpa_pretrain`, for the first stage."""
    ima: bool = False
    """Add the paper's attention between frame and flow, which the released code disables."""
    real_values: bool = False
    """Use separate values in IFA; the released code uses the keys as values."""


class InterFrame(nn.Module):
    """IFA: attention from a frame to the prototypes of reference frames, for one modality."""

    def __init__(self, width: int, *, real_values: bool) -> None:
        super().__init__()
        deep = 8 * width
        dim = 2 * width
        self.key = nn.Conv2d(deep, dim, 1)
        self.value = nn.Conv2d(deep, dim, 1).requires_grad_(real_values)
        self.real_values = real_values
        self.fuse = conv_bn_relu(deep + dim, deep, 1, bias=True)

    def remember(self, references: list[Tensor]) -> tuple[Tensor, Tensor]:
        """Map f5 (B, 4D, h, w) of each reference to keys and values (B, N.K, D)."""
        keys = torch.cat([dpa_pretrain.compute_prototypes(self.key(f5)) for f5 in references], 1)
        if not self.real_values:
            return keys, keys
        return keys, torch.cat(
            [dpa_pretrain.compute_prototypes(self.value(f5)) for f5 in references], 1
        )

    def forward(self, f5: Tensor, query: Tensor, references: tuple[Tensor, Tensor]) -> Tensor:
        """Let `query` (B, D, h, w) attend to the references; add the result to f5 (B, 4D, h, w)."""
        q = dpa_pretrain.compute_prototypes(query)
        k, v = (x.expand(len(q), -1, -1) for x in references)  # one set can be shared by the batch
        attended = F.scaled_dot_product_attention(q, k, v)
        return self.fuse(torch.cat((f5, dpa_pretrain.compute_cosine_maps(attended, query)), 1))


class MutualRefinement(nn.Module):
    """The central part of IMA: refines the cosine maps of each stream, guided by the other.

    Values and shortcut come from the own stream, the other one only affects weights, as released.
    """

    def __init__(self, dim: int) -> None:
        super().__init__()
        self.rgb = dpa_pretrain.Attention(dim)
        self.flow = dpa_pretrain.Attention(dim)

    def forward(self, rgb: Tensor, flow: Tensor) -> tuple[Tensor, Tensor]:
        """Map two stacks of maps (B, K, h, w) to refined ones."""
        return _refine_maps(self.rgb, rgb, flow), _refine_maps(self.flow, flow, rgb)


def _refine_maps(attention: dpa_pretrain.Attention, own: Tensor, other: Tensor) -> Tensor:
    a, b = (attention.normalise_tokens(maps.flatten(2).mT) for maps in (own, other))
    return (a + attention(a, b)).mT.unflatten(-1, own.shape[-2:])


class VideoStream(dpa_pretrain.Stream):
    """A stream of the image network, extended for videos."""

    def __init__(self, options: Options) -> None:
        super().__init__(options.width)
        deep = 8 * options.width
        self.ifa = InterFrame(options.width, real_values=options.real_values)
        self.join = nn.Conv2d(2 * deep, deep, 1)

    @torch.no_grad()
    def encode_reference(self, image: Tensor, semantics: Mapping[int, Tensor]) -> Tensor:
        """Map a reference image (B, 3, H, W) to f5, without attention and without gradient."""
        f4 = self.encode_level(4, self.vgg.encode_fine_levels(image)[-1], semantics)
        return self.encode_level(5, f4, semantics)


class DPA(NetworkWithDino):
    """Maps a frame, its flow image and reference frames to saliency logits."""

    checkpoint_blocks = (
        *dpa_pretrain.DPAPretrain.checkpoint_blocks,
        "flow.vgg:encode_fine_levels",
        "merge.*",
    )

    def __init__(self, options: Options) -> None:
        super().__init__(options.encoder, "VGG-16")
        self.adapter = dpa_pretrain.build_adapter(options)
        dim = 2 * options.width
        self.ima = options.ima
        self.rgb = VideoStream(options)
        self.flow = VideoStream(options)
        self.mutual = nn.ModuleDict({level: MutualRefinement(dim) for level in "45"})
        self.merge = nn.ModuleDict({level: dpa_pretrain.Residual(2 * dim, dim) for level in "456"})
        self.decoder = dpa_pretrain.Decoder(options.width)
        dpa_pretrain.initialise_network(
            self, [self.rgb.vgg, self.flow.vgg], options.backbone_weights
        )
        if not options.ima:  # unused parts of the published files need no gradient
            for stream in (self.rgb, self.flow):
                stream.squeeze["4"].requires_grad_(False)
                stream.ima.requires_grad_(False)
                stream.join.requires_grad_(False)
            self.mutual.requires_grad_(False)
        self.use_channels_last()

    def forward(
        self,
        img: Tensor,
        flow: Tensor,
        ref_img: Tensor,
        ref_flow: Tensor,
        features: Tensor | None = None,
        ref_features: Tensor | None = None,
    ) -> dict[str, Tensor]:
        """Map frames and their references to float32 logits of `dpa_pretrain.HEADS`.

        `img` (B, 3, H, W) is ImageNet-normalised RGB, `flow` its flow image in 0..1; `ref_img`
        and `ref_flow` (B, N, 3, H, W) are N references in any order. `saliency` is
        (B, 1, H, W), the side maps are at 1/2, 1/4, 1/8 of it. H and W are at least 32.
        With DINOv2, images are in 0..1, H and W are multiples of 32, and `features` and
        `ref_features` are its cached output.
        """
        return self.segment(img, flow, self.remember(ref_img, ref_flow, ref_features), features)

    def remember(
        self, ref_img: Tensor, ref_flow: Tensor, ref_features: Tensor | None = None
    ) -> References:
        """Encode references (B, N, 3, H, W) for `segment`; needed only once per video."""
        if ref_img.ndim != 5 or ref_img.shape != ref_flow.shape or ref_img.shape[1] < 1:
            raise UsageError(
                "dpa: expected ref_img and ref_flow of one shape (B, N, 3, H, W), N above 0, "
                f"got {tuple(ref_img.shape)} and {tuple(ref_flow.shape)}."
            )
        self._check_images(ref_img=ref_img[:, 0], ref_flow=ref_flow[:, 0])
        rgb = []
        flow = []
        for number in range(ref_img.shape[1]):  # one at a time, to save memory
            cached = None if ref_features is None else ref_features[:, number]
            with torch.no_grad():
                semantics = self._compute_semantics(ref_img[:, number], cached)
            rgb.append(self.rgb.encode_reference(ref_img[:, number], semantics))
            flow.append(self.flow.encode_reference(ref_flow[:, number], {}))
        return {"rgb": self.rgb.ifa.remember(rgb), "flow": self.flow.ifa.remember(flow)}

    def segment(
        self, img: Tensor, flow: Tensor, references: References, features: Tensor | None = None
    ) -> dict[str, Tensor]:
        """Like `forward`, with encoded references: one set per frame (B, ...) or one for all."""
        self._check_images(img=img, flow=flow)
        semantics = {"rgb": self._compute_semantics(img, features), "flow": {}}
        streams = {"rgb": self.rgb, "flow": self.flow}
        fine = self.rgb.vgg.encode_fine_levels(img)  # the decoder uses no fine levels of the flow
        f3 = {"rgb": fine[-1], "flow": self.flow.vgg.encode_fine_levels(flow)[-1]}
        f4 = {
            name: stream.encode_level(4, f3[name], semantics[name])
            for name, stream in streams.items()
        }
        if self.ima:
            f4 = self._attend_across_modalities("4", f4)
        plain = {
            name: stream.encode_level(5, f4[name], semantics[name])
            for name, stream in streams.items()
        }
        f5 = {
            name: stream.ifa(plain[name], stream.squeeze["5"](plain[name]), references[name])
            for name, stream in streams.items()
        }
        if self.ima:
            beside = self._attend_across_modalities("5", plain)
            f5 = {
                name: stream.join(torch.cat((beside[name], f5[name]), 1))
                for name, stream in streams.items()
            }
        pairs = zip(*(s.compress_levels(f4[n], f5[n]) for n, s in streams.items()), strict=True)
        coarse = [
            merge(torch.cat(pair, 1))
            for merge, pair in zip(self.merge.values(), pairs, strict=True)
        ]
        return self.decoder(fine, coarse)

    def _check_images(self, **images: Tensor) -> None:
        check_images("dpa", clips=False, least=32, multiple=self.side_multiple, **images)

    def _compute_semantics(self, img: Tensor, cached: Tensor | None) -> dict[int, Tensor]:
        return dpa_pretrain.adapt_features(self.adapter, self.extract_features(img, cached))

    def _attend_across_modalities(
        self, level: str, features: dict[str, Tensor]
    ) -> dict[str, Tensor]:
        """IMA: map f4 or f5 of both streams to the same shapes."""
        streams = {"rgb": self.rgb, "flow": self.flow}
        maps = [
            stream.compute_prototype_maps(level, features[name]) for name, stream in streams.items()
        ]
        refined = self.mutual[level](*maps)
        return {
            name: stream.ima[level](features[name], seen)
            for (name, stream), seen in zip(streams.items(), refined, strict=True)
        }


def build(options: Options) -> DPA | dpa_pretrain.DPAPretrain:
    """Return the network. Raises WeightsError if the backbone weights cannot be loaded."""
    return dpa_pretrain.DPAPretrain(options) if options.images else DPA(options)


def pretrained(
    states: Sequence[Mapping[str, Tensor]], initial: Mapping[str, Tensor]
) -> dict[str, Tensor]:
    """Return the initial weights of `finetune`: those of the image network where they exist.

    `states` has its state dict, `initial` is that of a new network. Stream and decoder are copied
    with their statistics, and the flow stream starts as a copy of the RGB stream. All other parts
    keep their new weights.
    """
    (state,) = states
    rgb = [key for key in state if key.startswith("rgb.")]
    twins = {f"flow.{key.removeprefix('rgb.')}": state[key] for key in rgb}
    return {**initial, **state, **twins}


loss = dpa_pretrain.loss
LOSSES = dpa_pretrain.LOSSES
SAMPLING: Literal["references"] = "references"
CHAIN = ("pretrain", "finetune")
CPU_CHAIN = ("cpu_pretrain", "cpu")
TAKES = ("dpa_pretrain",)
DOWNLOADS = (name_hub_model("vgg16"),)
STAGES = read_stages(__file__, Options)
PUBLISHED = (*read_rules(__file__), *dpa_pretrain.PUBLISHED)
PUBLISHED_UNDER = "model_state_dict"
