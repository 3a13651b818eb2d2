"""MIDNet, stage 2 of A2S-v2 for RGB-D, RGB-T and video: two streams and a dual decoder.

Zhou, Qiao, Yang, Lai, Xie: "Texture-guided Saliency Distilling for Unsupervised Salient Object
Detection", CVPR 2023 (github.com/moothes/A2S-v2; `midd` there before 2023-04-12). The decoder is
that of Tu, Li, Li, Lang, Tang: "Multi-interactive Dual-decoder for RGB-thermal Salient Object
Detection", TIP 2021. Trained on pseudo labels of `a2s`, with separate weights per task.

Legend: N images, H W the input, C the width of a stem (64). r and t are features of RGB and of
the second image, levels 0 to 4 at strides 2, 4, 8, 16, 32; g is the global context.
"""

from collections.abc import Iterable, Mapping

import torch
from torch import Tensor, nn

from vsodpipe.models.networks._a2s_losses import label_loss
from vsodpipe.models.networks._backbones import ResNet, name_hub_model
from vsodpipe.models.networks._blocks import (
    check_images,
    conv_bn_relu,
    initialise_convolutions,
    resize_aligned,
)
from vsodpipe.models.networks._dinov2_features import (
    NetworkWithDino,
    build_encoder,
    encode_images,
)
from vsodpipe.models.networks._losses import Tensors, average_over_annotated
from vsodpipe.models.networks._moco import Options, build_classifier, load_moco
from vsodpipe.models.networks._pooling import adaptive_max_pool
from vsodpipe.models.recipe import read_rules, read_stages

HEAD_WEIGHTS = {"saliency": 1.0, "score1": 0.2}
"""The trained heads. As published, score2 and score_global are never trained."""
CELLS = (13, 9, 5, 1)
"""Grid sizes of the global pooling; smaller maps are repeated."""


def conv(c_in: int, c_out: int, kernel: int = 3) -> nn.Sequential:
    """Return convolution with bias, batch norm and ReLU."""
    return conv_bn_relu(c_in, c_out, kernel, bias=True)


class ChannelAttention(nn.Module):
    """Channel attention from the mean and maximum of the map."""

    def __init__(self, dim: int) -> None:
        super().__init__()
        squeeze = nn.Conv2d(dim, dim // 2, 1)
        expand = nn.Conv2d(dim // 2, dim, 1)
        self.mlp = nn.Sequential(squeeze, nn.ReLU(inplace=True), expand)

    def forward(self, x: Tensor) -> Tensor:
        """Map (N, dim, h, w) to the same shape."""
        mean = x.mean((2, 3), keepdim=True)
        peak = x.amax((2, 3), keepdim=True)
        return x * torch.sigmoid(self.mlp(mean) + self.mlp(peak))


class GlobalContext(nn.Module):
    """Global context from the coarsest maps of both streams."""

    def __init__(self, width: int) -> None:
        super().__init__()
        self.attend = ChannelAttention(16 * width)
        self.reduce = conv(16 * width, 4 * width)
        self.pooled = nn.ModuleList(nn.Conv2d(4 * width, 2 * width, 1, bias=False) for _ in CELLS)
        self.fuse = conv(12 * width, 8 * width, 1)

    def forward(self, r: Tensor, t: Tensor) -> Tensor:
        """Map two (N, 8 C, h, w) to (N, 8 C, h, w)."""
        x = self.reduce(self.attend(torch.cat((r, t), 1)))
        pooled = [
            resize_aligned(torch.relu(squeeze(adaptive_max_pool(x, cells))), x)
            for squeeze, cells in zip(self.pooled, CELLS, strict=True)
        ]
        return self.fuse(torch.cat((*pooled, x), 1))


class Fusion(nn.Module):
    """One decoder step, from the coarser maps of both decoders, the encoder map and the context."""

    def __init__(self, coarse: int, dim: int, width: int) -> None:
        super().__init__()
        self.attend_coarse = ChannelAttention(2 * coarse)
        self.attend_own = ChannelAttention(dim)
        self.coarse = conv(2 * coarse, 2 * width)
        self.context = conv(8 * width, 2 * width)
        self.own = conv(dim, 2 * width)
        self.out = conv(2 * width, dim)

    def forward(self, this: Tensor, other: Tensor, own: Tensor, g: Tensor) -> Tensor:
        """Map two (N, coarse, h/2, w/2), `own` (N, dim, h, w) and g to (N, dim, h, w)."""
        u = self.coarse(resize_aligned(self.attend_coarse(torch.cat((this, other), 1)), own))
        v = self.own(self.attend_own(own))
        return self.out(u + v + self.context(resize_aligned(g, own)))


class MIDNet(NetworkWithDino):
    """Maps an image and a second input to saliency logits."""

    checkpoint_blocks = ("encoder*.layer*.*", "fuse*.*")

    def __init__(self, options: Options) -> None:
        super().__init__(options.encoder, "ResNet-50")
        width = options.width
        self.encoder = build_encoder(options.encoder, "resnet50", width)
        self.encoder_aux = ResNet("resnet50", width)
        dims = (width, 2 * width, 4 * width, 8 * width, 8 * width)  # of levels 0 to 4
        pairs = list(zip(self.encoder.channels, dims[1:], strict=True))
        self.reduce = nn.ModuleList(conv(c, dim, 1) for c, dim in pairs)
        self.reduce_aux = nn.ModuleList(conv(c, dim, 1) for c, dim in pairs)
        self.context = GlobalContext(width)
        # both from fine to coarse
        self.fuse, self.fuse_aux = (
            nn.ModuleList(Fusion(dims[k + 1], dims[k], width) for k in range(4)) for _ in range(2)
        )
        self.attend = ChannelAttention(2 * width)
        self.score = nn.Conv2d(2 * width, 1, 1)
        self.score1 = nn.Conv2d(width, 1, 1)
        self.score2 = nn.Conv2d(width, 1, 1)
        self.score_global = nn.Conv2d(8 * width, 1, 1)
        for head in (self.score2, self.score_global):
            head.requires_grad_(False)
        # unused, but part of the published files
        self.unused = nn.ModuleDict(
            {"fc": build_classifier(self.encoder), "fc_aux": build_classifier(self.encoder_aux)}
        )
        for name, module in self.named_children():
            if not name.startswith("encoder"):
                initialise_convolutions(module)
        if options.backbone_weights is not None:
            load_moco([self.encoder, self.encoder_aux], options.backbone_weights)
        self.use_channels_last()

    def forward(
        self, img: Tensor, aux: Tensor, features: Tensor | None = None
    ) -> dict[str, Tensor]:
        """Map `img` and `aux`, both (N, 3, H, W), to float32 logits.

        `img` is ImageNet-normalised RGB, `aux` a depth, flow or thermal image in 0..1. H and W
        can have any size. Keys: `saliency`, `score1`, `score2` (N, 1, H/2, W/2), `score_global`
        (N, 1, H/32, W/32). The last two are untrained in published weights. With DINOv2, `img` is
        in 0..1, H and W are multiples of 32, and `features` are its cached output.
        """
        check_images("midnet", multiple=self.side_multiple, img=img, aux=aux)
        features = self.extract_features(img, features)
        r = _reduce_levels(encode_images(self.encoder, img, features), self.reduce)
        t = _reduce_levels(self.encoder_aux.encode(aux), self.reduce_aux)
        g = self.context(r[4], t[4])
        # the decoders start with the coarsest map of the other stream
        d = self.fuse[3](g, t[4], r[3], g)
        e = self.fuse_aux[3](g, r[4], t[3], g)
        for k in (2, 1, 0):
            d, e = self.fuse[k](d, e, r[k], g), self.fuse_aux[k](e, d, t[k], g)
        logits = {
            "saliency": self.score(self.attend(torch.cat((d, e), 1))),
            "score1": self.score1(d),
            "score2": self.score2(e),
            "score_global": self.score_global(g),
        }
        return {name: x.float() for name, x in logits.items()}


def _reduce_levels(levels: list[Tensor], reduce: Iterable[nn.Module]) -> list[Tensor]:
    stem, *maps = levels
    return [stem, *(squeeze(y) for squeeze, y in zip(reduce, maps, strict=True))]


def loss(logits: Tensors, sample: Tensors, weights: Mapping[str, float] = {}) -> Tensor:
    """Return 1 - soft IoU of two heads, mean over images with a (pseudo) label.

    `sample["gt"]` is (N, 1, H, W) in 0..1 with foreground above 0.5, `sample["valid"]` (N,) bool;
    the maps are resized to it. `weights` replace the factors in `HEAD_WEIGHTS`.
    """
    return average_over_annotated(label_loss, logits, sample, HEAD_WEIGHTS | dict(weights))


build = MIDNet
LOSSES = tuple(HEAD_WEIGHTS)
CHAIN = ("o",)
CPU_CHAIN = ("cpu",)
DOWNLOADS = (name_hub_model("resnet50"),)
STAGES = read_stages(__file__, Options)
PUBLISHED = read_rules(__file__)
