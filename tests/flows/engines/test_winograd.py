"""Winograd convolutions equal direct ones at any size and in any blocks."""

import pytest
import torch
import torch.nn.functional as F
from torch import nn

from vsodpipe.flows.engines.raft.cpu import winograd


@pytest.mark.parametrize("kernel", [(1, 5), (5, 1), (3, 3)])
@pytest.mark.parametrize(
    ("size", "block"),
    [((1, 1), 2**20), ((4, 9), 1), ((17, 13), 60), ((17, 13), 500), ((17, 13), 2**20)],
)
def test_equal_to_the_direct_convolution(
    kernel: tuple[int, int], size: tuple[int, int], block: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(winograd, "_BLOCK_PIXELS", block)
    torch.manual_seed(0)
    weight = torch.randn(20, 8, *kernel) / (8 * kernel[0] * kernel[1]) ** 0.5
    bias, x = torch.randn(20), torch.randn(3, 8, *size)
    expected = F.conv2d(x.double(), weight.double(), bias.double(), padding="same")
    for layout in (torch.contiguous_format, torch.channels_last):
        found = winograd.Convolution(weight, bias)(x.contiguous(memory_format=layout))
        torch.testing.assert_close(found.double(), expected, rtol=0, atol=2e-4)
    bare = winograd.Convolution(weight, None)(x[:1])
    torch.testing.assert_close(bare[0] + bias.view(-1, 1, 1), found[0], rtol=0, atol=2e-4)


@pytest.mark.parametrize("kernel", [(1, 5), (5, 1), (3, 3)])
def test_a_nan_stays_in_its_image(kernel):
    convolve = winograd.Convolution(torch.randn(4, 3, *kernel), None)
    for width in range(6, 12):  # every remainder of the windows
        x = torch.randn(4, 3, 13, width)
        expected = convolve(x)
        x[0::2] = torch.nan
        assert convolve(x)[1::2].equal(expected[1::2])


def test_only_wide_3x3_convolutions_of_stride_1_are_replaced() -> None:
    kinds = [
        nn.Conv2d(4, 96, 3, padding=1),
        nn.Conv2d(4, 96, 3, padding=1, bias=False),
        nn.Conv2d(4, 96, 1),
        nn.Conv2d(4, 96, 3, padding=1, stride=2),
        nn.Conv2d(4, 96, 3),
        nn.Conv2d(4, 96, 3, padding=2, dilation=2),
        nn.Conv2d(4, 96, 3, padding=1, groups=2),
        nn.Conv2d(4, 48, 3, padding=1),
        nn.Conv2d(4, 96, 5, padding=2),
    ]
    layers = nn.ModuleList(kinds).requires_grad_(False)
    x = torch.randn(2, 4, 9, 11)
    before = [kind(x) for kind in kinds]
    winograd.replace_convolutions(layers)
    assert [isinstance(module, nn.Conv2d) for module in layers] == [False] * 2 + [True] * 7
    for module, expected in zip(layers, before, strict=True):
        torch.testing.assert_close(module(x), expected, rtol=0, atol=2e-4)
