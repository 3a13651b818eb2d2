"""The only trained part of `objects`: DINOv2 tokens and the motion prior to a coarse mask.

Legend: N images or crops, C channels, r c rows and columns of tokens.
"""

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from vsodpipe.models.networks import _dinov2
from vsodpipe.models.networks._motion.resizing import resize

PIXELS_PER_TOKEN = 4
"""Pixels along a token in the images and maps of the head."""
FRAME_TOKENS = 720
"""Tokens of a whole frame: 20 rows of 36 for 16:9."""
CROP_TOKENS = 440
"""Tokens of a crop."""
MIN_TOKENS_PER_SIDE = 4
"""Fewest rows and columns of tokens, however narrow the image is."""
MIN_PROBABILITY = 0.01
"""Saliency is clamped to this distance from 0 and 1 before it becomes a logit."""


class Head(nn.Module):
    """Tokens, colours and the motion prior to logits of the whole object."""

    def __init__(self, width: int) -> None:
        super().__init__()
        self.reduce = nn.Sequential(
            nn.Conv2d(len(_dinov2.LAYERS) * _dinov2.WIDTH, width, 1), nn.GELU()
        )
        self.coarse = nn.Sequential(
            nn.PixelUnshuffle(PIXELS_PER_TOKEN),
            nn.Conv2d(PIXELS_PER_TOKEN**2, 32, 3, padding=1),
            nn.GELU(),
        )
        self.mix = _conv_bn_gelu(width + 32, width)
        self.blocks = nn.ModuleList(
            nn.Sequential(_conv_bn_gelu(width, width, dilation), nn.Conv2d(width, width, 1))
            for dilation in (1, 2, 4)
        )
        self.glob = nn.Linear(width, width)
        self.fine = _conv_bn_gelu(4, 12)
        self.fine2 = _conv_bn_gelu(48, 32)
        self.up1 = _conv_bn_gelu(width, 32)
        self.up2 = _conv_bn_gelu(32, 12)
        self.out = nn.Conv2d(12, 1, 3, padding=1)

    def forward(self, tokens: Tensor, img: Tensor, prior: Tensor) -> Tensor:
        """Map `tokens` (N, C, r, c), `img` (N, 3, 4r, 4c) and `prior` (N, 1, 4r, 4c) to logits.

        `img` and the motion `prior` are in 0..1.
        """
        prior = to_logits(prior) / 3
        x = self.mix(torch.cat((self.reduce(tokens), self.coarse(prior)), 1))
        for block in self.blocks:
            x = x + block(x)
        x = x + self.glob(x.mean((2, 3)))[..., None, None]
        detail = self.fine(torch.cat(((img - 0.5) * 3, prior), 1))
        x = self.up1(_upsample(x)) + self.fine2(F.pixel_unshuffle(detail, 2))
        logits: Tensor = self.out(self.up2(_upsample(x)) + detail)
        return logits


def _conv_bn_gelu(c_in: int, c_out: int, dilation: int = 1) -> nn.Sequential:
    conv = nn.Conv2d(c_in, c_out, 3, padding=dilation, dilation=dilation, bias=False)
    return nn.Sequential(conv, nn.BatchNorm2d(c_out), nn.GELU())


def _upsample(x: Tensor) -> Tensor:
    return F.interpolate(x, scale_factor=2, mode="bilinear")


def to_logits(saliency: Tensor) -> Tensor:
    """Return finite logits of `saliency` in 0..1."""
    return torch.logit(saliency.clamp(MIN_PROBABILITY, 1 - MIN_PROBABILITY))


def choose_token_grid(
    height: int, width: int, tokens: int, min_rows: int = MIN_TOKENS_PER_SIDE
) -> tuple[int, int]:
    """Return rows and columns of about so many `tokens` for an image of this size."""
    rows = max(min_rows, round((tokens * height / width) ** 0.5))
    return rows, max(MIN_TOKENS_PER_SIDE, round(tokens / rows))


def resize_to_grid(img: Tensor, grid: tuple[int, int]) -> tuple[Tensor, Tensor]:
    """Return `img` (N, 3, H, W) as the input of DINOv2 and of the head, for a `grid` of tokens."""
    rows, cols = grid
    backbone_img = resize(img, (_dinov2.PATCH * rows, _dinov2.PATCH * cols))
    head_img = resize(backbone_img, (PIXELS_PER_TOKEN * rows, PIXELS_PER_TOKEN * cols))
    return backbone_img, head_img
