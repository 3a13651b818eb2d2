"""Any composition of transforms gives samples that are true by warping, or a warning."""

import random

import cv2
import numpy as np
import pytest
import torch
import torch.nn.functional as F
from torchvision.transforms import v2

import vsodpipe as vp
from helpers.slow import slow_except
from vsodpipe.errors import UsageError
from vsodpipe.stream.transforms.runner import TransformRunner
from vsodpipe.stream.transforms.state import FlowColours

SIZE = (96, 128)
MOTION = (10, -5)
AXES = np.float32([[0, 0], [10, 0], [0, 10]])
MIN_SHARE = 0.5
"""Share of the objects' pixels that have to fit; the others are hidden, or at an edge."""


@pytest.fixture
def short_probe():
    """Leave the check at its full length."""


def make_batch():
    """Return a clip of two frames, in which bright discs move over a dark ground."""
    gt = np.zeros((2, *SIZE), np.uint8)
    rng = np.random.default_rng(1)
    for centre in 32 * np.argwhere(np.ones((4, 3))) + rng.integers(4, 24, (12, 2)):
        for frame, mask in enumerate(gt):
            cv2.circle(mask, (centre + frame * np.array(MOTION)).tolist(), 6, 1, -1)
    gt = torch.from_numpy(gt)[None, :, None]
    img = (30 + 170 * gt).repeat(1, 1, 3, 1, 1)
    flow = gt * torch.tensor(MOTION, dtype=torch.float32).view(2, 1, 1)
    valid = torch.ones(1, 2, dtype=torch.bool)
    return {"img": img, "flow": flow, "gt": gt, "valid": valid, "video": ["a"]}


def is_true_by_warping(batch):
    """Return whether the masks lie on the discs, and the flow leads to those of the next frame."""
    img, flow, gt = (batch[key][0].float() for key in ("img", "flow", "gt"))
    if len({value.shape[-2:] for value in (img, flow, gt)}) > 1:
        return False
    grey = img.mean(1, keepdim=True)
    discs = (grey > (grey.max() + grey.median()) / 2).float()
    stays_inside = vp.warp(torch.ones_like(discs[:1]), flow[:1]) > 0.99
    fits = (gt[discs > 0], vp.warp(discs[1:], flow[:1])[(discs[:1] > 0) & stays_inside])
    return all(values.mean() > MIN_SHARE for values in fits if len(values) > 50)


def on_keys(function, *keys):
    return lambda sample: {
        k: function(v) if k in (keys or sample) else v for k, v in sample.items()
    }


def sometimes(step):
    return lambda sample: step(sample) if np.random.random() < 0.5 else sample


def mirror_by_indices(value):
    return value[..., torch.arange(value.shape[-1] - 1, -1, -1)]


def rotate_in_numpy(value):
    return torch.from_numpy(np.rot90(value.numpy(), 1, (2, 3)).copy())


def enlarge(value):
    return F.interpolate(value, scale_factor=2)


def adapt(move, matrix):
    """Return a step that moves all keys, and multiplies the vectors by `matrix`."""

    def step(sample):
        sample = on_keys(move)(sample)
        flow = torch.einsum("ij,tjhw->tihw", torch.tensor(matrix).float(), sample["flow"])
        return {**sample, "flow": flow}

    return step


def use_albumentations(A, step, *, moves_mask=True, adapts=True):
    """Return a function around a pipeline, which has a random generator of its own."""
    pipeline = A.Compose(
        [step, A.NoOp()],  # it warns of keypoints that no step takes
        additional_targets={"next": "image", "flow": "mask"},
        keypoint_params=A.KeypointParams("xy", remove_invisible=False),
        seed=0,
    )

    def augment(sample):
        first, second = sample["img"].permute(0, 2, 3, 1).contiguous().numpy()
        gt, flow = (sample[key].flatten(0, 1).permute(1, 2, 0).numpy() for key in ("gt", "flow"))
        result = pipeline(image=first, next=second, mask=gt, flow=flow, keypoints=AXES)
        points = np.float32(result["keypoints"])
        flow = result["flow"].reshape(*result["flow"].shape[:2], 2, 2)
        flow = flow @ ((points[1:] - points[0]) / 10) if adapts else flow
        arrays = {
            "img": np.stack([result["image"], result["next"]]).transpose(0, 3, 1, 2),
            "flow": flow.transpose(2, 3, 0, 1),
            "gt": (result["mask"] if moves_mask else gt).transpose(2, 0, 1)[:, None],
        }
        return {key: torch.from_numpy(array.copy()) for key, array in arrays.items()}

    return augment


def list_steps(A):
    """Return the right steps and the wrong ones, by name; `A` is albumentations, or None."""
    flip = v2.RandomHorizontalFlip()
    right = {
        "flip": flip,
        "vertical flip": v2.RandomVerticalFlip(),
        "crop": v2.RandomCrop(80, pad_if_needed=True),
        "resized crop": v2.RandomResizedCrop(96, scale=(0.5, 1)),
        "resize": v2.Resize((80, 140)),
        "rotation": v2.RandomApply([v2.RandomRotation(40)]),
        "padding": v2.Pad(6),
        "colours": v2.RandomOrder([v2.ColorJitter(0.2, 0.2, 0.2), v2.GaussianBlur(3)]),
        "binarise": on_keys(lambda gt: (gt > 0).byte(), "gt"),
        "clamp": on_keys(lambda flow: flow.clamp(-99, 99), "flow"),
        "slice": on_keys(lambda value: value[..., 4:, :-6]),
        "own flip": sometimes(adapt(mirror_by_indices, [[-1, 0], [0, 1]])),
        "own rotation": sometimes(adapt(rotate_in_numpy, [[0, 1], [-1, 0]])),
    }
    wrong = {
        "flip of the frames": sometimes(on_keys(mirror_by_indices, "img")),
        "flip of each key": on_keys(flip),
        "shift of the mask": on_keys(lambda gt: gt.roll(12, -1), "gt"),
        "flip of unadapted flow": sometimes(on_keys(mirror_by_indices)),
        "rotation of unadapted flow": sometimes(on_keys(rotate_in_numpy)),
        "rotation the wrong way": adapt(rotate_in_numpy, [[0, -1], [1, 0]]),
        "enlargement of unadapted flow": on_keys(enlarge),
    }
    if A is not None:
        affine = A.Affine(scale=(0.9, 1.3), rotate=(-60, 60), p=0.7)
        right["A.Affine"] = use_albumentations(A, affine)
        right["A.ColorJitter"] = use_albumentations(A, A.ColorJitter())
        wrong["A.Affine of unadapted flow"] = use_albumentations(A, affine, adapts=False)
        wrong["A.VerticalFlip without mask"] = use_albumentations(
            A, A.VerticalFlip(), moves_mask=False
        )
    return right, wrong


@pytest.mark.parametrize("library", slow_except([None], [None, "albumentations"]))
@pytest.mark.parametrize("seed", slow_except([0, 1], range(24)))
@pytest.mark.sweep(5)
def test_a_composition_is_true_by_warping_or_is_refused(seed, library, monkeypatch):
    monkeypatch.setenv("NO_ALBUMENTATIONS_UPDATE", "1")  # or its import asks PyPI
    right, wrong = list_steps(library and pytest.importorskip(library))
    rng = random.Random(f"{seed} {library}")
    names = rng.sample(list(right), rng.randint(1, 4))
    is_right = seed % 2 == 0
    if not is_right:
        names.insert(rng.randint(0, len(names)), rng.choice(list(wrong)))
    transform = v2.Compose([{**right, **wrong}[name] for name in names])
    runner = TransformRunner(clips=True, colours=FlowColours.KEEP)
    try:
        runner.check_alignment(transform, make_batch())
    except UsageError:
        assert not is_right, names
        return
    results = (
        runner.transform_batch(transform, make_batch(), torch.uint8, iter([(n,)])) for n in range(6)
    )
    assert all(map(is_true_by_warping, results)), names


@pytest.mark.parametrize("name", list_steps(None)[1])
def test_warping_exposes_each_wrong_step(name):
    step = list_steps(None)[1][name]
    runner = TransformRunner(clips=True, colours=FlowColours.KEEP)
    results = (
        runner.transform_batch(step, make_batch(), torch.uint8, iter([(n,)])) for n in range(8)
    )
    assert not all(map(is_true_by_warping, results))
