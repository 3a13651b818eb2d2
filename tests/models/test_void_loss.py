"""The losses of the built-in networks do not train void pixels as background."""

import pytest
import torch

from vsodpipe import models
from vsodpipe.models.networks._dbsnet import augment
from vsodpipe.models.networks._objects import training as objects


def compute_gradients(network, sample, side):
    module = models.load(network)
    generator = torch.Generator().manual_seed(0)
    shape = (*sample["gt"].shape[:-2], side, side)
    heads = {name: torch.randn(shape, generator=generator) for name in module.LOSSES}
    loss = module.loss({name: head.requires_grad_() for name, head in heads.items()}, sample)
    loss.backward()
    return loss.item(), heads["saliency"].grad


@pytest.mark.parametrize(
    ("network", "side"),
    [("dbsnet", 16), ("dbsnet", 8), ("ianet", 16), ("smcf", 16), ("dpa", 4), ("cornet", 16)],
)
def test_void_pixels_get_no_gradient(network, side):
    leading = (2, 3) if network == "dbsnet" else (2,)
    gt = torch.zeros(*leading, 1, 16, 16)
    gt[..., 2:9, 1:6] = 1
    sample = {"gt": gt, "valid": torch.ones(leading, dtype=torch.bool)}
    plain_loss, plain = compute_gradients(network, sample, side)
    ignore = torch.zeros_like(gt)
    loss, gradients = compute_gradients(network, sample | {"ignore": ignore}, side)
    assert loss == plain_loss and torch.equal(gradients, plain)

    ignore[..., 8:] = 1
    _, gradients = compute_gradients(network, sample | {"ignore": ignore}, side)
    assert plain[..., side // 2 :].all() and not gradients[..., side // 2 :].any()
    assert gradients[..., : side // 2].all()


def test_void_pixels_move_with_the_crops_of_dbsnet(monkeypatch):
    monkeypatch.setattr(augment, "PASTE_SHARE", 0)
    torch.manual_seed(0)
    gt = (torch.rand(2, 2, 1, 128, 224) > 0.5).float()
    sample = {
        "img": torch.rand(2, 2, 3, 128, 224),
        "flow": torch.rand(2, 2, 2, 128, 224),
        "features": torch.rand(2, 2, 4, 8, 14),
        "gt": gt,
        "ignore": 1 - gt,
        "valid": torch.ones(2, 2, dtype=torch.bool),
    }
    cropped = augment.augment_clips(sample)
    assert cropped["gt"].shape != gt.shape and torch.equal(cropped["ignore"], 1 - cropped["gt"])


@pytest.mark.parametrize(("network", "side"), [("motion", 8), ("objects", 4)])
def test_our_own_networks_leave_void_pixels_out(network, side):
    gt = torch.zeros(2, 1, 1, 16, 16)
    gt[..., 2:9, 1:6] = 1
    ignore = torch.zeros_like(gt)
    ignore[..., 8:] = 1
    sample = {"gt": gt, "valid": torch.ones(2, 1, dtype=torch.bool), "ignore": ignore}
    _, gradients = compute_gradients(network, sample, side)
    assert gradients[..., : side // 2].all() and not gradients[..., side // 2 :].any()


def test_void_pixels_move_with_the_crops_of_objects(monkeypatch):
    monkeypatch.setattr(objects, "ZOOM_PROBABILITY", 1)
    monkeypatch.setattr(objects, "predict_raw_motion", lambda img, *_: img[:, :1])
    monkeypatch.setattr(objects._dinov2, "extract_tokens", lambda img, half: img)
    gt = torch.zeros(1, 3, 1, 96, 160)
    gt[..., 20:36, 30:50] = 1
    img = torch.rand(1, 3, 3, 96, 160)
    sample = {"img": img, "flow": img, "gt": gt, "ignore": 1 - gt, "valid": torch.ones(1, 3) > 0}
    (example,) = objects.examples_from_clips(sample)
    mask, ignore = example.image.gt
    assert mask.mean() > 2 * gt.mean() and torch.allclose(ignore, 1 - mask, atol=1e-5)

    logits = torch.zeros(1, 1, *mask.shape, requires_grad=True)
    stage = models.stages("objects")["videos"]
    objects.objective(lambda *_: {"saliency": logits}, sample, stage, 0).backward()
    is_trained = logits.grad[0, 0] != 0
    assert is_trained.any() and is_trained.float().mean() < 0.9
