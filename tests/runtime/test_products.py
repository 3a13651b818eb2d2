"""Products by oneDNN equal those of torch, and leave gradients and other precisions to torch."""

import pickle
import platform

import pytest
import torch
import torch.nn.functional as F

from vsodpipe.models import flops
from vsodpipe.models.networks import _dinov2, _layers
from vsodpipe.runtime import products

needs_onednn = pytest.mark.skipif(not products.HAS_ONEDNN, reason="needs oneDNN on x86")


@pytest.fixture
def calls(monkeypatch):
    """The calls of oneDNN."""
    torch.manual_seed(0)
    calls, convolve = [], products._convolve_rows
    monkeypatch.setattr(products, "_convolve_rows", lambda *a: calls.append(a) or convolve(*a))
    return calls


@pytest.mark.parametrize("has_onednn", [pytest.param(True, marks=needs_onednn), False])
@pytest.mark.parametrize("groups", [1, 3])
def test_each_group_has_its_own_weights(calls, monkeypatch, groups, has_onednn):
    monkeypatch.setattr(products, "HAS_ONEDNN", has_onednn)
    x = torch.randn(groups * 130, 5, 31).movedim(0, 2)  # not contiguous
    weight, bias = torch.randn(groups * 110, 130), torch.randn(groups * 110)
    with torch.no_grad():
        found = products.apply_linear(x, weight, bias, groups)
    expected = F.linear(x.double(), torch.block_diag(*weight.chunk(groups)).double(), bias.double())
    torch.testing.assert_close(found.double(), expected, rtol=0, atol=1e-4)
    assert len(calls) == has_onednn


@pytest.mark.skipif(platform.machine() != "x86_64", reason="needs x86")
def test_torch_still_has_the_operators_of_onednn():
    assert products.HAS_ONEDNN


@needs_onednn
def test_constant_weights_are_packed_once_for_a_shape(calls):
    weight, bias = torch.randn(3 * 110, 130), torch.randn(3 * 110)
    multiply = products.ConstantLinear(weight, bias, 3)
    dense = torch.block_diag(*weight.chunk(3))
    with torch.no_grad():
        for rows in (200, 200, 70, 5):
            x = torch.randn(rows, 3 * 130)
            torch.testing.assert_close(multiply(x), F.linear(x, dense, bias), rtol=0, atol=2e-4)
        first, second, third = (kernel for _, kernel, *_ in calls)
        assert first.is_mkldnn and first is second and third is not first
        assert pickle.loads(pickle.dumps(multiply))(x).equal(multiply(x))


def test_gradients_autocast_and_small_products_stay_with_torch(calls):
    x, weight = torch.randn(200, 128), torch.randn(128, 128, requires_grad=True)
    assert products.apply_linear(x, weight).requires_grad
    with torch.no_grad():
        products.apply_linear(x[:9], weight)
        with torch.autocast("cpu"):
            assert products.apply_linear(x, weight).dtype == torch.bfloat16
    assert calls == []


@needs_onednn
def test_attention_by_products_equals_the_fused_kernel(calls, monkeypatch):
    monkeypatch.setattr(_layers, "QUERY_BLOCK", 150)
    query, key, value = (torch.randn(2, tokens, 96) for tokens in (290, 200, 200))
    expected = _layers.attention(query, key, value, 3)
    assert calls == []
    with torch.no_grad():
        torch.testing.assert_close(_layers.attention(query, key, value, 3), expected)
    assert len(calls) == 8


@needs_onednn
def test_products_by_onednn_count_as_flops(calls):
    layer, tokens = _dinov2.Layer(), torch.randn(1, 200, _dinov2.WIDTH)
    count = flops.count_flops(layer, [tokens])
    assert calls and count == flops.count_flops(layer.to("meta"), [tokens.to("meta")])
