"""A2S-v2, stage 1: saliency from the activations of a self-supervised encoder, without labels.

Zhou, Qiao, Yang, Lai, Xie: "Texture-guided Saliency Distilling for Unsupervised Salient Object
Detection", CVPR 2023 (github.com/moothes/A2S-v2). A small decoder sums the channels of a frozen
MoCo-v2 ResNet-50; its maps, refined with a CRF, are the pseudo labels for `cornet` (RGB) or
`midnet` (RGB and depth, flow or thermal). Depth, flow and thermal images only serve the loss.

Legend: N images, H W the input, C the common width. x2 to x4 are ResNet's at strides 8, 16, 32.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import torch
from torch import Tensor, nn

from vsodpipe.errors import UsageError
from vsodpipe.models.networks import _dinov2, _moco
from vsodpipe.models.networks._a2s_losses import (
    boundary_texture_loss,
    confidence_loss,
    consistency_loss,
)
from vsodpipe.models.networks._backbones import ResNet, name_hub_model
from vsodpipe.models.networks._blocks import check_images, resize_aligned
from vsodpipe.models.networks._dinov2_features import (
    NetworkWithDino,
)
from vsodpipe.models.networks._losses import Tensors
from vsodpipe.models.recipe import Stage, read_rules, read_stages

TERMS = {"confidence": 1.0, "boundary": 0.05, "consistency": 1.0}
"""The three losses and their factors."""
AUXILIARY_KEYS = ("depth", "flow", "thermal")
"""Sample keys of optional images in the boundary loss, besides RGB."""
ADAPTERS = ("ad2", "ad3", "ad4")
"""Names of the adapters of x2 to x4."""
INITIAL_GAIN = 0.3
"""Initial scale of the fused activations behind DINOv2; at 1, the sigmoid starts saturated."""


@dataclass(frozen=True, kw_only=True)
class Options(_moco.Options):
    """Constructor options."""

    view_scales: tuple[float, ...] = (0.6, 0.8, 1.2, 1.4)
    """Relative sizes of the second training view; one is sampled per batch."""

    def __post_init__(self) -> None:
        super().__post_init__()
        if not self.view_scales or min(self.view_scales) <= 0:
            raise UsageError("a2s option view_scales: expected numbers above 0, such as [0.6].")


class Adapter(nn.Module):
    """Convolution, group norm with one group, and a gate per channel."""

    def __init__(self, c_in: int, dim: int, kernel: int) -> None:
        super().__init__()
        conv = nn.Conv2d(c_in, dim, kernel, padding=kernel // 2)
        self.conv = nn.Sequential(conv, nn.GroupNorm(1, dim), nn.ReLU(inplace=True))
        self.gate = nn.Conv2d(dim, dim, 1)

    def forward(self, x: Tensor) -> Tensor:
        """Map (N, c_in, h, w) to (N, C, h, w)."""
        y: Tensor = self.conv(x)
        return y * torch.sigmoid(self.gate(y.mean((2, 3), keepdim=True)))


def choose_foreground_sign(p: Tensor) -> Tensor:
    """Return the sign (N, 1, 1, 1) that makes each map (N, 1, h, w) negative in the corners.

    It is -1 if at least two corners are above 0, assuming that objects are not in corners.
    """
    # slices, because copying a list of indices to the GPU would block
    rows = torch.stack((p[..., 0, :], p[..., -1, :]), -2)
    corners = torch.stack((rows[..., 0], rows[..., -1]), -1)
    turned = (corners > 0).sum((1, 2, 3), keepdim=True) >= 2
    return 1.0 - 2.0 * turned.float()


def compute_activations(tokens: Tensor) -> Tensor:
    """Map DINOv2's tokens (N, C, r, c) to activations of the same shape that are high on objects.

    The method relies on an encoder that is more active on objects, as a ResNet is. Normalised
    tokens are equally long everywhere, so training may settle on any split, such as top and bottom.
    Here they are compared with the mean token of the image's border, which is mostly background.
    """
    rows = (tokens[..., 0, :], tokens[..., -1, :])
    columns = (tokens[..., 1:-1, 0], tokens[..., 1:-1, -1])
    border = torch.cat((*rows, *columns), -1).mean(-1)
    difference = tokens - border[..., None, None]
    # the last layer tells objects from the background best
    distance = difference[:, -_dinov2.WIDTH :].square().sum(1, keepdim=True)
    return difference.abs() * distance / distance.amax((2, 3), keepdim=True).clamp_min(1e-12)


class A2S(NetworkWithDino):
    """Maps an image to saliency logits; in training, two views of it."""

    checkpoint_blocks = ("encoder.layer*.*", "decoder.*")

    def __init__(self, options: Options) -> None:
        super().__init__(options.encoder, "ResNet-50")
        self.view_scales = options.view_scales
        if self.has_dinov2:
            self._add_token_decoder(options.width)
        else:
            self._add_published_layers(options)
        self.use_channels_last()

    def _add_published_layers(self, options: Options) -> None:
        width = options.width
        self.encoder = ResNet("resnet50", width)
        self.decoder = build_decoder(self.encoder.channels[1:], width, kernel=3)
        norms = {name: nn.GroupNorm(width // 2, width) for name in self.decoder}
        # unused, but part of the published files
        self.unused = nn.ModuleDict({"fc": _moco.build_classifier(self.encoder), **norms})
        self.unused.requires_grad_(False)
        if options.backbone_weights is not None:
            _moco.load_moco([self.encoder], options.backbone_weights)

    def _add_token_decoder(self, width: int) -> None:
        """Add a decoder for the three layers of DINOv2, which starts as a sum of activations."""
        # tokens have their context already; 3x3 convolutions learn to blur them
        self.decoder = build_decoder([_dinov2.WIDTH] * len(_dinov2.LAYERS), width, kernel=1)
        with torch.no_grad():
            for name in self.decoder:
                weight = self.decoder.get_parameter(f"{name}.conv.0.weight")
                weight.add_(weight.std())
            self.decoder.get_parameter("fusion.conv.1.weight").fill_(INITIAL_GAIN)

    def forward(self, img: Tensor, features: Tensor | None = None) -> dict[str, Tensor]:
        """Map `img` (N, 3, H, W), ImageNet-normalised, to float32 logits (N, 1, H, W).

        H and W can have any size. Keys: `saliency`, and in training mode `view`, the logits of the
        batch at a random other size (sampled with torch's CPU generator). With DINOv2, `img` is in
        0..1, H and W are multiples of 32, and `features` are its cached output; the second view
        then resizes these.
        """
        check_images("a2s", multiple=self.side_multiple, img=img)
        tokens = self.extract_features(img, features)
        logits = {"saliency": self._predict_logits(img, tokens)}
        if self.training:
            scale = self.view_scales[int(torch.randint(len(self.view_scales), ()))]
            view_tokens = None if tokens is None else rescale(tokens, scale)
            logits["view"] = self._predict_logits(rescale(img, scale), view_tokens)
        return logits

    def fuse_activations(self, img: Tensor, tokens: Tensor | None = None) -> Tensor:
        """Return the activations (N, C, H/2, W/2), whose sum over channels is the saliency.

        From the `tokens` of DINOv2 they have stride 8.
        """
        if tokens is None:
            stem, _, *maps = self.encoder.encode(img)
            size = (stem.shape[-2], stem.shape[-1])
        else:
            maps = list(compute_activations(tokens).split(_dinov2.WIDTH, 1))
            size = (2 * tokens.shape[-2], 2 * tokens.shape[-1])
        adapters = [self.decoder[name] for name in ADAPTERS]
        adapted = [resize_aligned(adapt(x), size) for adapt, x in zip(adapters, maps, strict=True)]
        fused: Tensor = self.decoder["fusion"](torch.cat(adapted, 1))
        return fused - fused.mean((2, 3), keepdim=True)

    def _predict_logits(self, img: Tensor, tokens: Tensor | None) -> Tensor:
        p = self.fuse_activations(img, tokens).float().sum(1, keepdim=True)
        p = choose_foreground_sign(p) * p
        if tokens is not None:  # at the mean, objects would grow by half a token on every side
            p = p - p.std((2, 3), keepdim=True)
        return resize_aligned(p, img)


def build_decoder(channels: Sequence[int], width: int, kernel: int) -> nn.ModuleDict:
    """Return an adapter for each of three maps with `channels`, and one that fuses them."""
    inputs = dict(zip(ADAPTERS, channels, strict=True)) | {"fusion": 3 * width}
    return nn.ModuleDict({name: Adapter(c, width, kernel) for name, c in inputs.items()})


def rescale(x: Tensor, scale: float) -> Tensor:
    """Resize `x` (N, C, h, w) by the factor `scale`."""
    height, width = (max(1, round(length * scale)) for length in x.shape[-2:])
    return resize_aligned(x, (height, width))


def loss(
    logits: Tensors, sample: Tensors, weights: Mapping[str, float] = {}, progress: float = 0.0
) -> Tensor:
    """Return the sum of the three losses of both views, without ground truth.

    `logits` is the output of forward in training mode. `sample` has `img` (N, 3, H, W), normalised,
    and optionally `depth`, `flow` and `thermal` (N, 3, H, W) in 0..1, with zeros for samples
    without. `weights` replace the factors in `TERMS`, `progress` is the share of finished epochs.
    """
    images = torch.cat([sample[key] for key in ("img", *AUXILIARY_KEYS) if key in sample], 1)
    p = logits["saliency"].float().sigmoid()
    view = logits["view"].float().sigmoid()
    terms = {
        "confidence": confidence_loss(p, progress) + confidence_loss(view, progress),
        "boundary": boundary_texture_loss(p, images)
        + boundary_texture_loss(view, resize_aligned(images, view)),
        "consistency": consistency_loss(p, view),
    }
    return torch.stack([(TERMS | dict(weights))[name] * terms[name] for name in TERMS]).sum()


def objective(network: nn.Module, sample: dict[str, Tensor], stage: Stage, epoch: int) -> Tensor:
    """Return the loss of `network` for a batch in `epoch` (from 0) of `stage`."""
    logits = network(sample["img"], sample.get("features"))
    if stage.network.encoder == "dinov2":  # takes 0..1, but the loss is tuned to normalised colours
        # with numbers, as a GPU would wait for the copy of a tensor
        levels = zip(sample["img"].unbind(-3), _dinov2.MEAN, _dinov2.STD, strict=True)
        img = torch.stack([(channel - mean) / std for channel, mean, std in levels], -3)
        sample = {**sample, "img": img}
    return loss(logits, sample, stage.loss_weights, progress=epoch / stage.epochs)


build = A2S
LOSSES = tuple(TERMS)
CHAIN = ("cdot",)
CPU_CHAIN = ("cpu",)
DOWNLOADS = (name_hub_model("resnet50"),)
STAGES = read_stages(__file__, Options)
PUBLISHED = read_rules(__file__)
