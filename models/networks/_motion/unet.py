"""The U-Net of `motion`.

Legend: N frames, h w half of the input size.
"""

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from vsodpipe.models.networks._blocks import conv_bn_relu
from vsodpipe.models.networks._motion.features import CHANNELS


class Residual(nn.Module):
    """Two 3x3 convolutions and a shortcut."""

    def __init__(self, width: int, dilation: int = 1) -> None:
        super().__init__()
        self.first = conv_bn_relu(width, width, 3, dilation=dilation)
        conv = nn.Conv2d(width, width, 3, padding=1, bias=False)
        self.second = nn.Sequential(conv, nn.BatchNorm2d(width))

    def forward(self, x: Tensor) -> Tensor:
        """Map (N, width, h, w) to the same shape."""
        return torch.relu(x + self.second(self.first(x)))


class UNet(nn.Module):
    """A small U-Net with global average pooling at its deepest level."""

    def __init__(self, channels: tuple[int, ...]) -> None:
        super().__init__()
        a, b, c, d = channels
        self.down = nn.ModuleList(
            (
                nn.Sequential(_strided_conv(CHANNELS, a), conv_bn_relu(a, a, 3)),
                nn.Sequential(_strided_conv(a, b), conv_bn_relu(b, b, 3)),
                nn.Sequential(_strided_conv(b, c), Residual(c)),
                nn.Sequential(
                    _strided_conv(c, d), Residual(d, dilation=2), Residual(d, dilation=4)
                ),
            )
        )
        self.whole_frame = nn.Sequential(nn.Linear(d, d), nn.ReLU(), nn.Linear(d, d))
        widths = ((d, c), (c, b), (b, a))
        self.narrow = nn.ModuleList(nn.Conv2d(c_in, c_out, 1) for c_in, c_out in widths)
        self.up = nn.ModuleList(conv_bn_relu(c_out, c_out, 3) for _, c_out in widths)
        self.head = nn.Conv2d(a, 4, 3, padding=1)

    def forward(self, x: Tensor) -> Tensor:
        """Map features (N, `CHANNELS`, h, w) to logits (N, 1, h, w); h, w are multiples of 16."""
        levels = []
        for down in self.down:
            x = down(x)
            levels.append(x)
        x = x + self.whole_frame(x.mean((2, 3)))[..., None, None]
        for narrow, up, level in zip(self.narrow, self.up, levels[-2::-1], strict=True):
            x = up(F.interpolate(narrow(x), level.shape[-2:], mode="bilinear") + level)
        return F.pixel_shuffle(self.head(x), 2)


def _strided_conv(c_in: int, c_out: int) -> nn.Sequential:
    """Return convolution with stride 2, batch norm, ReLU."""
    conv = nn.Conv2d(c_in, c_out, 3, 2, 1, bias=False)
    return nn.Sequential(conv, nn.BatchNorm2d(c_out), nn.ReLU(inplace=True))
