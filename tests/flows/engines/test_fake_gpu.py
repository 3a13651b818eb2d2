"""RAFT on a simulated GPU without data: all on one device, and no waiting between copies."""

from types import SimpleNamespace
from typing import Any

import pytest
import torch
from torch import Tensor, nn
from torch._subclasses import FakeTensorMode
from torch.utils._python_dispatch import TorchDispatchMode
from torchvision.models import optical_flow

from helpers.fake_gpu import GPU, watched
from vsodpipe.flows.engines.raft import refinement, stream
from vsodpipe.flows.engines.raft.backend import Backend
from vsodpipe.runtime.torch_precision import convolution_precision


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "precision", "kind"),
    [
        ("raft_large", "fp32", "full"),
        ("raft_large", "bf16", "on demand"),
        ("raft_small", "fp32", "on demand"),
    ],
)
def test_a_pair_has_one_device_and_no_waiting(
    name: str, precision: str, kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    backend = Backend(str(GPU), precision)
    fake, direct = FakeTensorMode(), backend.make_convolution

    def there(tensor: Tensor) -> Tensor:
        with fake:
            return torch.empty(tensor.shape, dtype=tensor.dtype, device=GPU)

    def direct_there(weight: Tensor, bias: Tensor | None) -> Any:
        with fake:
            return direct(there(weight), None if bias is None else there(bias))

    # create the engine with real weights, then move them to the GPU
    monkeypatch.setattr(backend, "make_convolution", direct_there)
    network = getattr(optical_flow, name)(weights=None).eval()
    streaming = stream.StreamingRaft(network, backend)
    for module in network.modules():
        for key, value in module._parameters.items():
            if value is not None:
                module._parameters[key] = nn.Parameter(there(value), requires_grad=False)
    # cuDNN's grid_sample cannot be simulated
    with torch.backends.cudnn.flags(enabled=False), fake, torch.no_grad():
        pictures = torch.zeros(2, 3, 128, 136, dtype=torch.uint8, device=GPU)
        with watched():
            before, after = streaming.encode(pictures)
            streaming.add_contexts([before, after])
            volume = streaming.allocate_volume(2, before, kind)
            volume.fill([(before, after)])
            flow, _ = streaming.compute_flow([before], volume, iterations=2)
            volume.reverse([(before, after)])
        if name == "raft_small":
            # one pair stops at the first poll, the other before the second
            answers = iter([[3, 0], [5]])
            monkeypatch.setattr(refinement, "_poll_stops", lambda _: next(answers))
            with watched():
                volume.fill([(before, after), (after, before)])
                _, counts = streaming.compute_flow([before, after], volume, 20, tolerance=0.1)
            assert counts == [3, 5]
    assert flow.shape == (1, 2, 128, 136) and flow.device == GPU


@pytest.mark.parametrize("own", [None, "ieee", "tf32"])
@pytest.mark.parametrize("precision", ["ieee", "tf32"])
def test_convolutions_have_the_precision_of_the_engine(own: str | None, precision: str) -> None:
    """Also in a program that sets torch's own precision, which stays as it was."""
    backends: Any = torch.backends
    conv, before = backends.cudnn.conv, backends.fp32_precision
    default, rnn_default = conv.fp32_precision, backends.cudnn.rnn.fp32_precision
    try:
        if own is not None:
            backends.fp32_precision, conv.fp32_precision = own, "none"
        expected = conv.fp32_precision
        with convolution_precision(GPU, tf32=precision == "tf32"):
            assert conv.fp32_precision == precision
        assert conv.fp32_precision == expected
        if own is not None:  # still follows the general setting
            backends.fp32_precision = "tf32" if own == "ieee" else "ieee"
            assert conv.fp32_precision != own
    finally:
        backends.fp32_precision, conv.fp32_precision = before, default
        backends.cudnn.rnn.fp32_precision = rnn_default


def test_reversing_a_volume_takes_a_gpu_one_product_per_level():
    class Count(TorchDispatchMode):
        operations = 0

        def __torch_dispatch__(self, func, types, args=(), kwargs=None):
            self.operations += not func.is_view
            return func(*args, **(kwargs or {}))

    sizes = [(60 >> level) * (107 >> level) for level in range(4)]  # of 480p
    frame = SimpleNamespace(levels=[torch.empty(n, 256, device="meta") for n in sizes])
    volume = Backend("meta").create_volume("full", 4, (60, 107), 4, 4, frame.levels[0])
    with Count() as count:
        volume.reverse([(frame, frame)] * 4)
    assert count.operations == 1 + 4 + 4, "the stacked sources and targets, and their products"
