"""The real ImageNet weights load into the encoders of IANet, DPA and SMCF."""

import pytest
import torch
import torchvision
from safetensors.torch import load_file

from vsodpipe import models
from vsodpipe.errors import WeightsError
from vsodpipe.models.networks import _backbones

pytestmark = pytest.mark.slow


def download(name):
    try:
        return load_file(_backbones.fetch_timm(_backbones.name_hub_model(name)))
    except WeightsError as error:
        pytest.skip(f"needs the hub: {error}")


@pytest.fixture
def image():
    return torch.randn(1, 3, 64, 96, generator=torch.Generator().manual_seed(0))


@torch.no_grad()
def test_both_streams_of_ianet_compute_the_features_of_torchvisions_resnet34(image):
    reference = torchvision.models.resnet34().eval()
    reference.load_state_dict(download("resnet34"))
    block = reference.layer4[0]  # the published IANet dilates it instead of striding
    block.conv1.stride = block.downsample[0].stride = (1, 1)
    block.conv1.dilation = block.conv1.padding = (2, 2)
    expected = torch.nn.Sequential(*list(reference.children())[:-2])(image)
    network = models.create("ianet", backbone_weights="imagenet").eval()
    for stream in (network.rgb, network.flow):
        torch.testing.assert_close(stream.resnet(image)[-1], expected, atol=1e-4, rtol=1e-4)


@torch.no_grad()
def test_both_streams_of_dpa_compute_the_features_of_torchvisions_vgg16(image):
    reference = torchvision.models.vgg.make_layers(torchvision.models.vgg.cfgs["D"])
    state = {key: value for key, value in download("vgg16").items() if key.startswith("features.")}
    reference.load_state_dict({key.removeprefix("features."): state[key] for key in state})
    expected = reference[:-1](image)  # DPA has no last pooling
    network = models.create("dpa", backbone_weights="imagenet").eval()
    for stream in (network.rgb, network.flow):
        features = image
        for number in range(1, 6):
            features = stream.vgg.apply_stage(number, features)
        torch.testing.assert_close(features, expected, atol=1e-4, rtol=1e-4)


def test_the_three_trunks_of_smcf_take_the_weights_of_resnet50():
    expected = download("resnet50")["layer4.2.conv3.weight"]
    network = models.create("smcf", backbone_weights="imagenet")
    for trunk in (network.rgb, network.flow, network.merge):
        assert torch.equal(trunk.layer4[2].conv3.weight, expected)
