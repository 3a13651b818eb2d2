"""A strided 1x1 convolution of few channels gets no channels-last tensors on a CPU."""

from pathlib import Path

import pytest
import torch
from torch import nn

from vsodpipe import models
from vsodpipe.models.networks._strided_convolutions import protect_layers

NETWORK = """
import torch
from torch import nn

class _Shortcut(nn.Conv2d):
    def forward(self, img):
        def check_layout(gradient):
            assert img.is_contiguous(), "the backward pass would corrupt memory"

        output = super().forward(img)
        if output.requires_grad:
            output.register_hook(check_layout)
        return output

class Net(nn.Module):
    def __init__(self):
        super().__init__()
        self.shortcut = _Shortcut(3, 1, 1, stride=2)

    def forward(self, img):
        return self.shortcut(img.contiguous(memory_format=torch.channels_last))
"""


@pytest.mark.parametrize(
    "channels, kernel, stride, is_changed",
    [(3, 1, 2, True), (7, 1, (1, 4), True), (8, 1, 2, False), (3, 3, 2, False), (3, 1, 1, False)],
)
def test_only_affected_layers_leave_channels_last(channels, kernel, stride, is_changed):
    network = nn.Sequential(nn.Conv2d(channels, 4, kernel, stride))
    network.to(memory_format=torch.channels_last)
    images = torch.rand(2, channels, 8, 8).contiguous(memory_format=torch.channels_last)
    expected = network(images)
    protect_layers(network)
    output = network(images)
    assert output.is_contiguous() == is_changed
    torch.testing.assert_close(output, expected)


@pytest.mark.slow
def test_a_built_in_network_is_protected_in_any_loop():
    network = models.create("dbsnet", backbone="fastvit_t8", dim=8, depth=1, shared_encoder=True)
    layouts = []
    for layer in network.modules():
        if isinstance(layer, nn.Conv2d) and (layer.in_channels, layer.kernel_size) == (3, (1, 1)):
            layer.register_forward_hook(lambda _, inputs, __: layouts.append(inputs[0].stride(-1)))
    network(*torch.rand(2, 1, 2, 3, 64, 96))
    assert set(layouts) == {1}


@pytest.mark.slow
def test_a_training_gives_such_a_layer_contiguous_input(source, vsodpipe):
    Path("shortcut.py").write_text(NETWORK)
    settings = ("epochs=1", "steps_per_epoch=1", "batch=2", "data.size=[48,64]")
    options = [word for setting in settings for word in ("--set", setting)]
    code, _, err = vsodpipe(
        "train", "shortcut.py", "--manifest", source.file, "--device", "cpu", *options
    )
    assert code == 0, err
