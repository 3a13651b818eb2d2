"""Layers that are built from their weights compute what torch's modules do."""

import pytest
import torch
from torch import nn

from vsodpipe.models.networks._layers import Layers


@pytest.mark.parametrize(
    ("kernel", "stride", "groups"), [(1, 1, 1), (3, 2, 1), (7, 1, 4), (2, 2, 2)]
)
def test_a_convolution_takes_its_channels_last(kernel, stride, groups):
    module = nn.Conv2d(4, 8, kernel, stride, (kernel - 1) // 2, groups=groups)
    images = torch.randn(2, 4, 9, 11)
    result = Layers(module.state_dict())(images.movedim(1, 3), stride)
    torch.testing.assert_close(result, module(images).movedim(1, 3))


def test_nested_layers_keep_their_order():
    modules = nn.Sequential(nn.LayerNorm(3, 1e-6), *(nn.Linear(3 + n, 4 + n) for n in range(11)))
    result = tokens = torch.randn(2, 5, 3)
    for layer in Layers(modules.state_dict()):
        result = layer(result)
    torch.testing.assert_close(result, modules(tokens))
