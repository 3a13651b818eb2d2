"""The network `motion`: camera motion, colours, and what it finds in a clip."""

import pytest
import torch
from torch import Tensor

from vsodpipe import models
from vsodpipe.errors import UsageError
from vsodpipe.models.networks import motion
from vsodpipe.models.networks._motion.camera import backward_flow, camera_flow, warp
from vsodpipe.models.networks._motion.colour_model import colour_bins, colour_evidence
from vsodpipe.models.networks._motion.features import project_onto_camera_flow

HEIGHT, WIDTH = 128, 224


def plane(*numbers: float) -> Tensor:
    """Return the flow (1, 2, H, W) of a plane under a moving camera."""
    a, b, c, d, e, f, g, h = numbers
    x = (torch.arange(WIDTH) - (WIDTH - 1) / 2) / (WIDTH / 2)
    y = ((torch.arange(HEIGHT) - (HEIGHT - 1) / 2) / (WIDTH / 2))[:, None]
    curve = g * x + h * y
    return torch.stack((a + b * x + c * y + curve * x, d + e * x + f * y + curve * y))[None]


def test_camera_flow_ignores_an_object(device: str) -> None:
    camera = plane(3.0, 1.5, -0.5, -1.0, 0.4, 1.0, 0.3, -0.2).to(device)
    flow = camera.clone()
    flow[..., 40:90, 80:150] += 6.0  # a fifth of the frame moves on its own
    found = camera_flow(flow)
    assert (found - camera).abs().max() < 0.1


def test_backward_flow_undoes_the_forward_flow(device: str) -> None:
    forward = plane(4.0, 2.0, 0.5, -2.0, -0.5, 2.0, 0.0, 0.0).to(device)
    back = backward_flow(forward)
    there = warp(forward, back)
    inside = (..., slice(10, -10), slice(10, -10))
    assert (there + back)[inside].abs().max() < 0.02


def test_colours_tell_an_object_from_its_surroundings(device: str) -> None:
    img = torch.full((1, 2, 3, HEIGHT, WIDTH), 0.3, device=device)
    img[..., 0, 40:80, 60:120] = 0.9  # red
    found = torch.zeros(1, 2, HEIGHT, WIDTH, device=device)
    found[..., 40:70, 60:110] = 1.0  # most of it
    evidence = colour_evidence(found, colour_bins(img))
    assert evidence[..., 75, 115].min() > 1, "the rest of the object was not found"
    assert evidence[..., 20, 60].max() < -1


def test_near_things_at_rest_go_along_with_the_camera(device: str) -> None:
    # the first channels are the flow, the next ones what is left of it without the camera's
    after = torch.zeros(1, 1, 6, 4, 8, device=device)
    after[:, :, 0] = -8  # the ground
    after[:, :, 0, :, :2], after[:, :, 2, :, :2] = -14, -6  # a post that is nearer
    after[:, :, 0, :, 6:], after[:, :, 2, :, 6:] = 0, 8  # what the camera follows
    along, across = project_onto_camera_flow(after)[0, 0]
    assert along[0, 0] > 5 and along[0, 4] == 0 and along[0, 7] < -7
    assert not across.any()


def test_frames_without_a_mask_are_ignored() -> None:
    logits = torch.randn(2, 1, 1, 32, 32, requires_grad=True)
    sample = {"gt": torch.ones(2, 3, 1, 64, 64), "valid": torch.zeros(2, 3, dtype=torch.bool)}
    assert motion.loss({"saliency": logits}, sample) == 0
    sample["valid"][0, 1] = True
    motion.loss({"saliency": logits}, sample).backward()
    assert logits.grad is not None
    assert logits.grad[0].abs().sum() > 0 and logits.grad[1].abs().sum() == 0


def test_wrong_clips_are_named() -> None:
    network = models.create("motion")
    with pytest.raises(UsageError, match="clips of 3 frames, got 2"):
        network(torch.rand(1, 2, 3, 64, 64), torch.rand(1, 2, 2, 64, 64))
    with pytest.raises(UsageError, match="expected img"):
        network(torch.rand(1, 3, 3, 64, 64), torch.rand(1, 3, 3, 64, 64))


@pytest.mark.slow
def test_the_included_weights_find_moving_objects(device: str) -> None:
    """A textured disc over a textured ground that a panning camera sees."""
    network = models.create_model("motion", "motion").to(device)
    ground = torch.nn.functional.interpolate(
        torch.rand(1, 3, 80, 130, generator=torch.Generator().manual_seed(1)), (320, 520)
    )[0]
    disc = torch.nn.functional.interpolate(
        torch.rand(1, 3, 16, 16, generator=torch.Generator().manual_seed(2)), (96, 96)
    )[0]
    y, x = torch.meshgrid(torch.arange(96), torch.arange(96), indexing="ij")
    inside = (x - 47.5) ** 2 + (y - 47.5) ** 2 < 46**2
    frames, masks = [], []
    for t in range(6):
        frame = ground[:, 20:276, 10 + 4 * t : 458 + 4 * t].clone()  # the ground moves left by 4
        mask = torch.zeros(256, 448, dtype=torch.bool)
        at = (slice(80, 176), slice(120 + 3 * t, 216 + 3 * t))  # the disc right by 3
        frame[:, *at] = torch.where(inside, disc, frame[:, *at])
        mask[at] = inside
        frames.append(frame)
        masks.append(mask)
    img, gt = torch.stack(frames)[None], torch.stack(masks)
    flow = torch.where(
        gt[:, None],
        torch.tensor([3.0, 0.0])[:, None, None],
        torch.tensor([-4.0, 0.0])[:, None, None],
    )
    with torch.inference_mode():
        logits = network(img.to(device), flow[None].to(device))["saliency"][0]
    found = torch.nn.functional.interpolate(logits, (256, 448), mode="bilinear")[:, 0].cpu() > 0
    overlap = (found & gt).sum((1, 2)) / (found | gt).sum((1, 2))
    assert overlap.min() > 0.5


@pytest.mark.slow
def test_it_learns_from_still_images(device: str) -> None:
    network = models.create("motion", channels=(4, 8, 8, 8)).to(device)
    (stage,) = (stage for stage in motion.STAGES if stage.name == "photographs")
    gt = torch.zeros(2, 1, 1, 120, 160, device=device)
    gt[..., 40:80, 50:110] = 1
    sample = {
        "img": torch.rand(2, 1, 3, 120, 160, device=device),
        "gt": gt,
        "size": [(120, 160)] * 2,
    }
    loss = motion.objective(network, sample, stage, 0)
    loss.backward()
    assert loss.isfinite()
    assert all(parameter.grad is not None for parameter in network.parameters())
