"""The image network of DPA, which is trained on still images before `dpa`.

Cho, Lee, Lee, Lee, Choi, Kim, Lee: "Dual Prototype Attention for Unsupervised Video Object
Segmentation", CVPR 2024. Follows the published code (github.com/Hydragon516/DPA, pretrain.py): one
stream and the decoder of the video network, which `dpa` takes over.

Legend: B images, H W the input, h w a map, D = 2 `width` the common number of channels, which is
also the number K of prototypes. Levels 1 to 5 are the stages of VGG-16 at strides 1, 2, 4, 8, 16,
level 6 is at 32.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Literal

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from vsodpipe.errors import UsageError
from vsodpipe.models.networks._backbones import VGG16, load_backbones, name_hub_model
from vsodpipe.models.networks._blocks import (
    ASPP,
    check_images,
    conv_bn_relu,
    initialise_convolutions,
    resize_aligned,
)
from vsodpipe.models.networks._dinov2_features import (
    NetworkWithDino,
    TokenAdapter,
    check_backbone_weights,
)
from vsodpipe.models.networks._losses import Tensors, average_over_annotated
from vsodpipe.models.recipe import read_rules, read_stages

HEADS = ("saliency", "side2", "side3", "side4")
"""The four outputs at strides 1, 2, 4, 8, in reverse of the published order."""
NEIGHBOURS = 10


@dataclass(frozen=True, kw_only=True)
class Options:
    """Constructor options."""

    encoder: Literal["vgg", "dinov2"] = "vgg"
    """vgg: VGG-16, as published; dinov2: adds the features of a frozen DINOv2-small to its levels
    4 and 5 of RGB, so that a narrow VGG-16 with random weights is enough."""
    backbone_weights: str | None = None
    """imagenet (downloaded on first use), a VGG-16 file with torchvision's keys, or none."""
    width: int = 64
    """Channels of level 1; all others scale with it. Published weights have 64."""

    def __post_init__(self) -> None:
        if self.width < 2 or self.width % 2:
            raise UsageError(f"option width: expected an even number above 0, got {self.width}.")
        check_backbone_weights(self.encoder, self.backbone_weights)


def compute_prototypes(x: Tensor) -> Tensor:
    """Map (B, D, h, w) to prototypes (B, K, D): means weighted by the attention of each channel.

    No gradient flows through the attention.
    """
    pixels = x.flatten(2)
    return pixels.softmax(-1).detach() @ pixels.mT


def compute_cosine_maps(p: Tensor, x: Tensor) -> Tensor:
    """Return the cosine similarity of prototypes (B, K, D) and pixels (B, D, h, w): (B, K, h, w).

    It is 0 for pixels that are all zeros, where the published code divides by zero.
    """
    cosines = _normalise_vectors(p, -1) @ _normalise_vectors(x.flatten(2), 1)
    return cosines.unflatten(-1, x.shape[-2:])


def _normalise_vectors(x: Tensor, dim: int) -> Tensor:
    """Normalise x along `dim`; zero vectors stay 0 and keep a gradient."""
    length = x.norm(dim=dim, keepdim=True)
    return x / length.where(length > 1e-12, 1.0)


class Attention(nn.Module):
    """Unscaled attention between two sets of tokens (B, n, D)."""

    def __init__(self, dim: int) -> None:
        super().__init__()
        self.norm = nn.BatchNorm1d(dim)
        self.query = nn.Linear(dim, dim // 2)
        self.key = nn.Linear(dim, dim // 2)
        self.value = nn.Linear(dim, dim // 2)
        self.out = nn.Linear(dim // 2, dim)

    def normalise_tokens(self, tokens: Tensor) -> Tensor:
        """Return batch norm and ReLU of tokens, same shape."""
        return torch.relu(self.norm(tokens.mT)).mT

    def forward(self, a: Tensor, b: Tensor) -> Tensor:
        """Map normed a and b, both (B, n, D), to an update of a. The values come from a."""
        heard = F.scaled_dot_product_attention(self.query(a), self.key(b), self.value(a), scale=1.0)
        return self.out(heard)


class EdgeConv(nn.Module):
    """Edge convolution over the nearest prototypes (Wang et al., Dynamic Graph CNN, 2019)."""

    def __init__(self, dim: int) -> None:
        super().__init__()
        self.conv = nn.Conv2d(2 * dim, dim, 1, bias=False)
        self.norm = nn.BatchNorm2d(dim)

    def forward(self, p: Tensor) -> Tensor:
        """Map (B, K, D) to the same shape."""
        # computed in the published order, because rounding decides between equally near neighbours
        square = p.square().sum(-1, keepdim=True)
        nearness = -square + 2 * (p @ p.mT) - square.mT
        count = min(NEIGHBOURS, p.shape[1])
        chosen = nearness.topk(count, -1).indices  # (B, K, k), including itself
        batch = torch.arange(len(p), device=p.device).view(-1, 1, 1)
        own = p[:, :, None]
        near = p[batch, chosen]  # (B, K, k, D)
        edges = torch.cat((near - own, own.expand_as(near)), -1).permute(0, 3, 1, 2)
        return F.leaky_relu(self.norm(self.conv(edges)), 0.2).amax(-1).mT


class PrototypeGraph(nn.Module):
    """Refines prototypes with self-attention and a graph of three layers."""

    def __init__(self, dim: int) -> None:
        super().__init__()
        self.attention = Attention(dim)
        self.edges = nn.Sequential(*(EdgeConv(dim) for _ in range(3)))
        # unused, but part of the published files
        unused = {"fc": nn.Linear(dim, 1), "out": conv_bn_relu(2 * dim, dim, 1, bias=True)}
        self.unused = nn.ModuleDict(unused).requires_grad_(False)

    def forward(self, x: Tensor) -> Tensor:
        """Map (B, D, h, w) to cosine maps (B, K, h, w)."""
        p = compute_prototypes(x)
        z = self.attention.normalise_tokens(p)
        return compute_cosine_maps(self.edges(p + self.attention(z, z)), x)


class InterModality(nn.Module):
    """The part of IMA, the inter-modality attention, that belongs to one stream.

    For still images there is only one stream, so `maps` feeds directly into `fuse`.
    """

    def __init__(self, width: int) -> None:
        super().__init__()
        self.maps = PrototypeGraph(2 * width)
        self.fuse = conv_bn_relu(10 * width, 8 * width, 1, bias=True)

    def forward(self, x: Tensor, maps: Tensor) -> Tensor:
        """Add maps (B, K, h, w) to x (B, 4D, h, w); the shape stays."""
        return self.fuse(torch.cat((x, maps), 1))


class Stream(nn.Module):
    """The layers of one modality, from the image to the decoder inputs."""

    def __init__(self, width: int) -> None:
        super().__init__()
        deep = 8 * width
        dim = 2 * width
        self.vgg = VGG16(width)
        self.squeeze = nn.ModuleDict({level: nn.Conv2d(deep, dim, 1) for level in "45"})
        self.ima = nn.ModuleDict({level: InterModality(width) for level in "45"})
        self.compress = nn.ModuleDict({level: nn.Conv2d(deep, dim, 1) for level in "45"})
        self.coarser = nn.Sequential(
            nn.MaxPool2d(2),
            nn.Conv2d(deep, dim, 1),
            *conv_bn_relu(dim, dim, 3, bias=True),
            *conv_bn_relu(dim, dim, 3, bias=True),
        )
        self.aspp = ASPP(dim, dim, bias=True)

    def encode_level(self, level: int, x: Tensor, semantics: Mapping[int, Tensor]) -> Tensor:
        """Map the level before to `level`, and add its `semantics` (`adapt_features`), if any."""
        x = self.vgg.apply_stage(level, x)
        return x + semantics[level] if semantics else x

    def compute_prototype_maps(self, level: str, x: Tensor) -> Tensor:
        """Map level 4 or 5 (B, 4D, h, w) to cosine maps of its prototypes (B, K, h, w)."""
        graph: PrototypeGraph = self.ima[level].maps  # type: ignore[assignment]
        return graph(self.squeeze[level](x))

    def compress_levels(self, f4: Tensor, f5: Tensor) -> list[Tensor]:
        """Map levels 4 and 5 (B, 4D, h, w) to levels 4, 5 and 6 (B, D, h, w)."""
        c6 = self.aspp(self.coarser(f5))
        return [self.compress["4"](f4), self.compress["5"](f5), c6]


class Residual(nn.Module):
    """A residual block, and a convolution that changes the number of channels."""

    def __init__(self, c_in: int, c_out: int) -> None:
        super().__init__()
        last = nn.Conv2d(c_in, c_in, 3, padding=1)
        self.inner = nn.Sequential(*conv_bn_relu(c_in, c_in, 3, bias=True), last)
        self.outer = conv_bn_relu(c_in, c_out, 3, bias=True)

    def forward(self, x: Tensor) -> Tensor:
        """Map (B, c_in, h, w) to (B, c_out, h, w)."""
        return self.outer(torch.relu(x + self.inner(x)))


class Refine(nn.Module):
    """One level of the decoder: fine features, gated by a coarse map, plus the level below."""

    def __init__(self, c_in: int, width: int) -> None:
        super().__init__()
        self.compress = nn.Conv2d(c_in, width, 1)
        self.merge = nn.Sequential(
            *conv_bn_relu(width + width // 2, width + width // 2, 3, bias=True),
            *conv_bn_relu(width + width // 2, width // 2, 3, bias=True),
        )
        self.head = nn.Conv2d(width // 2, 1, 1)

    def forward(self, fine: Tensor, gate: Tensor, below: Tensor) -> tuple[Tensor, Tensor]:
        """Map fine (B, c_in, h, w), a gate in 0..1 and below to features and logits at (h, w)."""
        features = self.merge[1:](self.convolve_inputs(fine, gate, below))
        return features, self.head(features)

    def convolve_inputs(self, fine: Tensor, gate: Tensor, below: Tensor) -> Tensor:
        """Join the inputs and apply the first convolution, which has the network's largest maps."""
        gated = self.compress(fine) * resize_aligned(gate, fine)
        return self.merge[0](torch.cat((gated, resize_aligned(below, fine)), 1))


class Decoder(nn.Module):
    """Decodes levels 4 to 6 with the fine RGB levels. The map of level 4 is the gate everywhere."""

    def __init__(self, width: int) -> None:
        super().__init__()
        self.merge56 = Residual(4 * width, 2 * width)
        merged = Residual(4 * width, 2 * width)
        self.merge45 = nn.Sequential(merged, nn.Conv2d(2 * width, width // 2, 1))
        self.head = nn.Conv2d(width // 2, 1, 1)
        channels = {"3": 4 * width, "2": 2 * width, "1": width}
        self.refine = nn.ModuleDict({level: Refine(c, width) for level, c in channels.items()})

    def forward(self, fine: Sequence[Tensor], coarse: Sequence[Tensor]) -> dict[str, Tensor]:
        """Map levels 1, 2, 3 and 4, 5, 6 to float32 logits of `HEADS` at levels 1, 2, 3, 4."""
        c4, c5, c6 = coarse
        below = self.merge56(torch.cat((c5, resize_aligned(c6, c5)), 1))
        below = self.merge45(torch.cat((c4, resize_aligned(below, c4)), 1))
        maps = [self.head(below)]
        gate = torch.sigmoid(maps[0])
        for level in (3, 2, 1):
            below, logits = self.refine[str(level)](fine[level - 1], gate, below)
            maps.insert(0, logits)
        return {name: x.float() for name, x in zip(HEADS, maps, strict=True)}


def build_adapter(options: Options) -> TokenAdapter | None:
    """Return the layers that map DINOv2's features to levels 4 and 5; None without DINOv2."""
    deep = 8 * options.width
    return TokenAdapter([(8, deep), (16, deep)]) if options.encoder == "dinov2" else None


def adapt_features(adapter: TokenAdapter | None, features: Tensor | None) -> dict[int, Tensor]:
    """Return what DINOv2's `features` add to levels 4 and 5; nothing without DINOv2."""
    return {} if adapter is None else dict(zip((4, 5), adapter(features), strict=True))


class DPAPretrain(NetworkWithDino):
    """Maps images to saliency logits."""

    checkpoint_blocks = (
        "*.vgg:apply_stage",
        "*.ima.*.maps",
        "decoder.merge*",
        "decoder.refine.*",
        "decoder.refine.1:convolve_inputs",
    )

    def __init__(self, options: Options) -> None:
        super().__init__(options.encoder, "VGG-16")
        self.adapter = build_adapter(options)
        self.rgb = Stream(options.width)
        self.decoder = Decoder(options.width)
        initialise_network(self, [self.rgb.vgg], options.backbone_weights)
        self.use_channels_last()

    def forward(self, img: Tensor, features: Tensor | None = None) -> dict[str, Tensor]:
        """Map `img` (B, 3, H, W), ImageNet-normalised RGB, to float32 logits of `HEADS`.

        `saliency` is (B, 1, H, W), the side maps are at 1/2, 1/4, 1/8 of it. H, W >= 32. With
        DINOv2, `img` is in 0..1, H and W are multiples of 32, and `features` are its cached output.
        """
        check_images("dpa_pretrain", least=32, multiple=self.side_multiple, img=img)
        semantics = adapt_features(self.adapter, self.extract_features(img, features))
        rgb = self.rgb
        fine = rgb.vgg.encode_fine_levels(img)
        f4 = rgb.encode_level(4, fine[-1], semantics)
        f4 = rgb.ima["4"](f4, rgb.compute_prototype_maps("4", f4))  # level 5 uses this
        f5 = rgb.encode_level(5, f4, semantics)
        f5 = rgb.ima["5"](f5, rgb.compute_prototype_maps("5", f5))
        return self.decoder(fine, rgb.compress_levels(f4, f5))


def initialise_network(
    network: nn.Module, encoders: list[VGG16], backbone_weights: str | None
) -> None:
    """Initialise the network as published, and load the backbone weights.

    Encoders without weights are initialised as in He et al. (2015).
    """
    initialise_convolutions(network)
    for module in network.modules():
        if isinstance(module, nn.Conv2d) and module.bias is not None:
            nn.init.zeros_(module.bias)
    if backbone_weights is not None:
        load_backbones(encoders, "vgg16", backbone_weights)
        return
    for encoder in encoders:
        for module in encoder:
            if isinstance(module, nn.Conv2d):
                nn.init.kaiming_normal_(module.weight, nonlinearity="relu")


def soft_iou(p: Tensor, gt: Tensor) -> Tensor:
    """Return sum of minima / sum of maxima of p and gt, both (B, 1, H, W), per sample (B,)."""
    p = p.flatten(1)
    g = gt.float().flatten(1)
    # not torch.minimum, which splits the gradient of ties; NaN must stay in the union, or the loss
    # would be 0
    both = torch.where(p < g, p, g).sum(1)
    return both / torch.where(p <= g, g, p).sum(1).clamp_min(1e-12)


def loss(logits: Tensors, sample: Tensors, weights: Mapping[str, float] = {}) -> Tensor:
    """Return 1 - IoU, mean over the four heads and the annotated samples.

    Side maps are resized to the mask as probabilities. `sample["gt"]` is (B, 1, H, W) in 0..1,
    `sample["valid"]` (B,) bool. `weights` are factors of the heads (default: 1).
    """
    factors = {name: weights.get(name, 1.0) / len(HEADS) for name in HEADS}
    return average_over_annotated(
        lambda s, gt: 1 - soft_iou(resize_aligned(torch.sigmoid(s), gt), gt),
        logits,
        sample,
        factors,
    )


build = DPAPretrain
LOSSES = HEADS
CHAIN = ("pretrain",)
DOWNLOADS = (name_hub_model("vgg16"),)
STAGES = read_stages(__file__, Options)
PUBLISHED = read_rules(__file__)
PUBLISHED_UNDER = "model_state_dict"
