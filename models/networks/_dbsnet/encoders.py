"""The encoders of the option `encoder = "dinov2"`; each gives maps at strides 4, 8, 16 and 32.

Legend: N frames, H W the input, C the common width, r c rows and columns of tokens: H W over 16.
"""

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from vsodpipe.models.networks import _dinov2
from vsodpipe.models.networks._blocks import conv_bn_relu
from vsodpipe.models.networks._dbsnet import motion_cues
from vsodpipe.models.networks._dinov2_features import (
    FEATURE_CHANNELS,
    FEATURE_DROPOUT,
    TOKEN_STRIDE,
    build_downsampling,
)
from vsodpipe.models.networks._precision import set_autocast


class AppearanceEncoder(nn.Module):
    """Semantics from DINOv2's features; edges, which these lack, from a small stem."""

    def __init__(self, dim: int) -> None:
        super().__init__()
        self.stem4 = nn.Sequential(
            build_downsampling(3, dim // 2), build_downsampling(dim // 2, dim)
        )
        self.stem8 = build_downsampling(dim, dim)
        self.project = nn.Sequential(
            nn.Dropout2d(FEATURE_DROPOUT), conv_bn_relu(FEATURE_CHANNELS, 4 * dim, 1)
        )
        # a token knows where in its patch an edge lies: one vector for each quarter
        self.to8 = nn.Sequential(nn.Conv2d(4 * dim, 4 * dim, 1), nn.PixelShuffle(2))
        self.to16 = conv_bn_relu(4 * dim, dim, 3)
        self.to32 = build_downsampling(4 * dim, dim)

    def forward(self, img: Tensor, features: Tensor) -> list[Tensor]:
        """Map frames (N, 3, H, W) and their features to four maps of C channels."""
        fine = self.stem4(img.contiguous(memory_format=torch.channels_last) - 0.5)
        tokens = self.project(features.contiguous(memory_format=torch.channels_last))
        return [fine, self.stem8(fine) + self.to8(tokens), self.to16(tokens), self.to32(tokens)]


class MotionEncoder(nn.Module):
    """Convolutions over the motion cues."""

    def __init__(self, dim: int) -> None:
        super().__init__()
        self.to4 = build_downsampling(motion_cues.CUE_CHANNELS, dim)
        self.to8 = build_downsampling(dim, dim)
        self.to16 = build_downsampling(dim, dim)
        self.merge = conv_bn_relu(dim + 2 * len(motion_cues.AFFINITY_TEMPERATURES), dim, 3)
        self.to32 = nn.Sequential(build_downsampling(dim, dim), conv_bn_relu(dim, dim, 3))

    def forward(self, flow: Tensor, features: Tensor) -> list[Tensor]:
        """Map flow (see `motion_cues.to_vectors`) and the frames' features to four maps."""
        with torch.no_grad(), set_autocast(flow, enabled=False):
            cues = motion_cues.compute_cues(motion_cues.to_vectors(flow))
            speed = F.avg_pool2d(cues[:, :2], TOKEN_STRIDE // 2)
            spread = motion_cues.spread_motion(speed, features[:, -_dinov2.WIDTH :])
        at4 = self.to4(cues.contiguous(memory_format=torch.channels_last))
        at8 = self.to8(at4)
        at16 = self.merge(torch.cat((self.to16(at8), spread), 1))
        return [at4, at8, at16, self.to32(at16)]
