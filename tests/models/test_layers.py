"""Layers that are built from their weights compute what torch's modules do."""

import pytest
import torch
from torch import nn

from vsodpipe.models.networks._blocks import ASPP
from vsodpipe.models.networks._layers import Layers, apply_fused, apply_mlp, attention, gelu_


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


def test_attention_is_that_of_torch_without_projections():
    query, key, value = torch.randn(2, 5, 12), torch.randn(2, 7, 12), torch.randn(2, 7, 12)
    module = nn.MultiheadAttention(12, 3, bias=False, batch_first=True)
    identities = {"in_proj_weight": torch.eye(12).repeat(3, 1), "out_proj.weight": torch.eye(12)}
    module.load_state_dict(identities)
    torch.testing.assert_close(attention(query, key, value, 3), module(query, key, value)[0])


def test_linear_layers_run_fused_or_with_activations():
    first, second, third = nn.Linear(3, 6), nn.Linear(6, 4), nn.Linear(4, 2)
    modules = {"proj_in": first, "layers": nn.Sequential(second), "proj_out": third}
    mlp, tokens = Layers(nn.ModuleDict(modules).state_dict()), torch.randn(5, 3)
    expected = nn.Sequential(first, nn.GELU(), second, nn.GELU(), third)(tokens)
    torch.testing.assert_close(apply_mlp(mlp, tokens, gelu_), expected)
    torch.testing.assert_close(apply_fused(mlp.proj_in, *mlp.layers, tokens), second(first(tokens)))


def test_pyramid_pooling_looks_at_the_published_distances():
    """Narrow networks on small images have no map that is wide enough to show them."""
    branches = ASPP(2, 3).branches.values()
    assert [branch[0].dilation for branch in branches] == [(1, 1), (6, 6), (12, 12), (18, 18)]
