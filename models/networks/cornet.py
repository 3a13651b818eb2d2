"""CORNet, stage 2 of A2S-v2 for RGB: combines regions and local detail by multiplication.

Zhou, Qiao, Yang, Lai, Xie: "Texture-guided Saliency Distilling for Unsupervised Salient Object
Detection", CVPR 2023 (github.com/moothes/A2S-v2); the network is that of their earlier "Activation
to Saliency", TCSVT 2023. Trained on pseudo labels of `a2s`.

Legend: N images, H W the input, C the common width. a0 to a4 are maps of the encoder at strides
2, 4, 8, 16, 32, brought to C channels. All resizes are bilinear without aligned corners.
"""

from collections.abc import Mapping

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from vsodpipe.models.networks._a2s_losses import label_loss
from vsodpipe.models.networks._backbones import name_hub_model
from vsodpipe.models.networks._blocks import check_images
from vsodpipe.models.networks._dinov2_features import (
    NetworkWithDino,
    build_encoder,
    encode_images,
)
from vsodpipe.models.networks._losses import Tensors, average_over_annotated
from vsodpipe.models.networks._moco import Options, build_classifier, load_moco
from vsodpipe.models.recipe import read_rules, read_stages


def conv_gn_relu(c_in: int, c_out: int) -> nn.Sequential:
    """Return 3x3 convolution, group norm over pairs of channels and ReLU."""
    conv = nn.Conv2d(c_in, c_out, 3, padding=1)
    return nn.Sequential(conv, nn.GroupNorm(c_out // 2, c_out), nn.ReLU(inplace=True))


def resize_like(x: Tensor, like: Tensor) -> Tensor:
    """Resize `x` to the size of `like`."""
    return F.interpolate(x, like.shape[-2:], mode="bilinear", align_corners=False)


class Complement(nn.Module):
    """Combines two neighbouring maps, weighted by their difference to a guide, with the guide."""

    def __init__(self, dim: int) -> None:
        super().__init__()
        self.guide = conv_gn_relu(dim, dim)
        self.gate_fine, self.gate_coarse = (nn.Conv2d(dim, dim, 3, padding=1) for _ in range(2))
        self.fuse = nn.Conv2d(3 * dim, dim, 3, padding=1)

    def forward(self, fine: Tensor, coarse: Tensor, guide: Tensor) -> Tensor:
        """Map three (N, C, ., .) of any sizes to (N, C, h, w), the size of `fine`."""
        guide = resize_like(self.guide(guide), fine)
        coarse = resize_like(coarse, fine)
        fine = fine * torch.sigmoid(self.gate_fine(fine - guide))
        coarse = coarse * torch.sigmoid(self.gate_coarse(coarse - guide))
        return self.fuse(torch.cat((fine, coarse, guide), 1))


class CORNet(NetworkWithDino):
    """Maps an image to saliency logits."""

    checkpoint_blocks = ("encoder.layer*.*", "region", "local")

    def __init__(self, options: Options) -> None:
        super().__init__(options.encoder, "ResNet-50")
        dim = options.width
        self.encoder = build_encoder(options.encoder, "resnet50", dim)
        widths = (dim, *self.encoder.channels)
        self.adapters = nn.ModuleList(conv_gn_relu(width, dim) for width in widths)
        self.region = Complement(dim)
        self.local = Complement(dim)
        double = nn.Upsample(scale_factor=2, mode="bilinear")
        self.guide = nn.Sequential(
            *conv_gn_relu(dim, 2 * dim), double, *conv_gn_relu(2 * dim, dim), double
        )
        # unused, but part of the published files
        self.unused = nn.ModuleDict({"fc": build_classifier(self.encoder)})
        if options.backbone_weights is not None:
            load_moco([self.encoder], options.backbone_weights)
        self.use_channels_last()

    def forward(self, img: Tensor, features: Tensor | None = None) -> dict[str, Tensor]:
        """Map `img` (N, 3, H, W), ImageNet-normalised, to float32 logits `saliency` (N, 1, H, W).

        H and W can have any size. With DINOv2, `img` is in 0..1, H and W are multiples of 32, and
        `features` are its cached output.
        """
        check_images("cornet", multiple=self.side_multiple, img=img)
        levels = encode_images(self.encoder, img, self.extract_features(img, features))
        maps = zip(self.adapters, levels, strict=True)
        a0, a1, a2, a3, a4 = (adapt(x) for adapt, x in maps)
        region = self.region(a2, a3, a4)
        local = self.local(a0, a1, self.guide(a4))
        # the prediction is the sum over channels
        p = (local * resize_like(region, a0)).float().sum(1, keepdim=True)
        return {"saliency": resize_like(p, img)}


def loss(logits: Tensors, sample: Tensors, weights: Mapping[str, float] = {}) -> Tensor:
    """Return 1 - soft IoU, mean over images with a (pseudo) label.

    `sample["gt"]` is (N, 1, H, W) in 0..1 with foreground above 0.5, `sample["valid"]` (N,) bool;
    `weights` can have a factor for `saliency`.
    """
    return average_over_annotated(
        label_loss, logits, sample, {"saliency": weights.get("saliency", 1.0)}
    )


build = CORNet
LOSSES = ("saliency",)
CHAIN = ("c",)
CPU_CHAIN = ("cpu",)
DOWNLOADS = (name_hub_model("resnet50"),)
STAGES = read_stages(__file__, Options)
PUBLISHED = read_rules(__file__)
