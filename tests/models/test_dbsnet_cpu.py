"""DBSNet behind a frozen DINOv2: motion cues, augmentation, and what its weights have learned."""

from pathlib import Path

import numpy as np
import pytest
import torch

from helpers import backbone
from vsodpipe import models
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.models import checkpoint
from vsodpipe.models.networks._dbsnet import augment, motion_cues
from vsodpipe.synthetic import make_clip


def to_image(flow, radius=None):
    return torch.from_numpy(flow_to_picture(flow, radius)).permute(2, 0, 1) / 255


@pytest.mark.parametrize("radius", [None, 20.0])
def test_flow_images_decode_to_their_vectors(radius):
    flow = np.random.default_rng(0).normal(0, 3, (40, 40, 2)).astype(np.float32)
    decoded = motion_cues.decode_flow_image(to_image(flow, radius)[None])[0].permute(1, 2, 0)
    np.testing.assert_allclose(decoded, flow / (radius or np.hypot(*flow.T).max()), atol=0.012)


def test_a_panning_and_zooming_camera_leaves_only_the_object():
    y, x = torch.meshgrid(torch.linspace(-1, 1, 32), torch.linspace(-1, 1, 48), indexing="ij")
    flow = torch.stack((0.5 + 0.2 * x, 0.1 + 0.2 * y))[None]
    flow[..., 10:20, 20:30] = 0  # the camera follows it
    speed = motion_cues.compute_cues(flow)[0, 0]
    assert speed[10:20, 20:30].min() > 0.7 and speed[:8].max() < 0.05


def test_cached_features_give_the_maps_of_the_encoder(monkeypatch):
    backbone.use(monkeypatch)
    network = models.create("dbsnet", encoder="dinov2", dim=8, num_frames=2).eval()
    img, flow = torch.rand(2, 1, 2, 3, 32, 64)
    cached = network(img, flow, features=network.dinov2(img[0])[None])
    torch.testing.assert_close(cached, network(img, flow))


def make_batch():
    """Return two clips whose frames, features and flow all show their mask."""
    gt = torch.zeros(2, 1, 1, 256, 448)
    gt[0, ..., 64:128, 96:176] = gt[1, ..., 112:192, 224:320] = 1
    flow = torch.nn.functional.avg_pool2d(gt[:, 0], 2).expand(-1, 2, -1, -1)[:, None]
    features = torch.nn.functional.avg_pool2d(gt[:, 0], 16)[:, None]
    valid = torch.tensor([[True], [False]])
    return {
        "img": gt.expand(-1, -1, 3, -1, -1),
        "flow": flow,
        "features": features,
        "gt": gt,
        "valid": valid,
    }


@pytest.mark.parametrize("seed", range(6))
def test_only_the_object_of_the_mask_moves_fast_after_pasting(monkeypatch, seed):
    monkeypatch.setattr(augment, "PASTE_SHARE", 1)
    torch.manual_seed(seed)
    batch = augment.augment_clips(make_batch())
    assert batch["img"].shape[-2:] == (224, 384) and not batch["valid"].any()
    objects = (batch["img"][:, 0, 0, ::16, ::16] > 0).float()
    torch.testing.assert_close(batch["features"][:, 0, 0], objects)
    speed, gt = batch["flow"][:, 0].norm(dim=1), batch["gt"][:, 0, 0, ::2, ::2] > 0
    for one, mask in zip(speed, gt, strict=True):
        if mask.any():
            assert one[mask].median() > 2 * one[~mask].quantile(0.99)


@pytest.mark.slow
def test_the_weights_choose_the_twin_that_moves():
    backbone.download()
    network = checkpoint.build(checkpoint.read(Path("dbsnet"), "dbsnet"))
    clip = make_clip(0, 2, size=(256, 224), scene="elephant")
    img = torch.from_numpy(np.tile(clip.img[0], (1, 2, 1))).permute(2, 0, 1)[None, None] / 255
    features = network.dinov2(img[0])[None]
    for side in (0, 1):
        mask = np.zeros((256, 448), bool)
        mask[:, 224 * side : 224 * (side + 1)] = clip.gt[0]
        flow = to_image((mask[..., None] * [3.0, 0.0] - [1.0, 0.0]).astype(np.float32))
        with torch.no_grad():
            found = network(img, flow[None, None], features)["saliency"][0, 0, 0].numpy() > 0
        truth = mask[::2, ::2]
        assert truth[found].mean() > 0.9 and found[truth].mean() > 0.4
