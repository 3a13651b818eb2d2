"""DBSNet takes any model of timm with features at strides 4 to 32."""

import pytest
import timm
import torch
from safetensors.torch import save_file
from torchvision.transforms.functional import normalize

from helpers.slow import slow_except
from vsodpipe import models
from vsodpipe.errors import UsageError, WeightsError
from vsodpipe.models.networks import _timm

NAMES = ("test_resnet", "test_convnext", "mobilenetv3_small_050", "swin_tiny_patch4_window7_224")


@pytest.mark.slow
@pytest.mark.parametrize("name", slow_except(NAMES[:1], NAMES))
def test_a_backbone_gets_its_own_weights_and_normalisation(name, tmp_path, monkeypatch):
    classifier = timm.create_model(name).eval()
    config = classifier.pretrained_cfg
    save_file(classifier.state_dict(), tmp_path / "a.safetensors")
    monkeypatch.setattr(_timm, "fetch_timm", {config["hf_hub_id"]: tmp_path / "a.safetensors"}.get)
    network = models.create("dbsnet", backbone=name, backbone_weights="imagenet", dim=8).eval()
    img = torch.rand(1, 3, 224, 224)
    with torch.no_grad():
        _, expected = classifier.forward_intermediates(
            normalize(img, config["mean"], config["std"])
        )
        maps = _timm.encode_images(network.encoders[1], img)
        torch.testing.assert_close(maps, expected[-4:], rtol=1e-3, atol=1e-4)
        assert network(*torch.rand(2, 1, 2, 3, 64, 96))["saliency"].shape == (1, 2, 1, 64, 96)


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("resnt18", "Did you mean resnet18"),
        ("resnet18.nonsense", "unknown backbone"),
        ("hf-hub:someone/model", "unknown backbone"),
        ("test_vit", "only one size"),
        ("xcit_nano_12_p16_224", "only one size|strides 4, 8, 16 and 32"),
    ],
)
def test_other_backbones_are_refused(name, message):
    with pytest.raises(UsageError, match=message):
        models.create("dbsnet", backbone=name)


def test_the_weights_of_a_deeper_model_are_refused(tmp_path):
    file = tmp_path / "a.safetensors"
    save_file(timm.create_model("test_resnet", layers=(2, 1, 1, 1)).state_dict(), file)
    with pytest.raises(WeightsError, match="unexpected"):
        models.create("dbsnet", backbone="test_resnet", backbone_weights=str(file))


@pytest.mark.slow
def test_weights_pass_the_filter_of_their_family(tmp_path):
    """The published file of Swin has buffers that the model no longer saves."""
    name = "swin_tiny_patch4_window7_224"
    classifier = timm.create_model(name)
    buffers = {key: value.clone() for key, value in classifier.named_buffers()}
    published = {**classifier.state_dict(), **buffers}
    file = tmp_path / "a.safetensors"
    save_file(published, file)
    encoder = _timm.build_encoder(name)
    _timm.load_weights([encoder], name, str(file))
    assert encoder.patch_embed.proj.weight.equal(classifier.patch_embed.proj.weight)
    del published["patch_embed.proj.bias"]
    save_file(published, file)
    with pytest.raises(WeightsError, match="missing"):
        _timm.load_weights([encoder], name, str(file))
