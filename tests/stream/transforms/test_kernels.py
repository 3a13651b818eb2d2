"""v2 transforms give torchvision's results, up to rounding, on the types with OpenCV kernels."""

import numpy as np
import pytest
import torch
from hypothesis import given, settings
from hypothesis import strategies as st
from torchvision import tv_tensors
from torchvision.transforms import v2
from torchvision.transforms.v2 import functional as F

from vsodpipe.stream.dataset import VideoDataset
from vsodpipe.stream.transforms import fast_types, kernels

BILINEAR = v2.InterpolationMode.BILINEAR
QUICK = settings(max_examples=30, deadline=None, derandomize=True)
ANGLES = st.floats(-360, 360)
FILLS = st.sampled_from([None, [0.0], [255.0], 77])


@st.composite
def images(draw, channels=(3,), smallest=1):
    """Noise: a frame or a clip, planar or channels-last, whole or cropped."""
    sides = [draw(st.integers(smallest, 48)) for _ in range(2)]
    shape = (*draw(st.sampled_from([(), (2,)])), *sides, draw(st.sampled_from(channels)))
    rng = np.random.default_rng(draw(st.integers(0, 99)))
    levels = rng.integers(0, draw(st.sampled_from([256, 256, 3])), shape, np.uint8)
    tensor = torch.from_numpy(levels).movedim(-1, -3)
    tensor = tensor.contiguous() if draw(st.booleans()) else tensor
    return tensor[..., draw(st.integers(0, min(2, sides[1] - 1))) :]


def measure_errors(function, tensor, kind=None):
    kind = kind or (fast_types.Video if tensor.ndim == 4 else fast_types.Image)
    original = tensor.clone()
    ours = function(kind(tensor))
    theirs = function(kind.__base__(tensor))
    assert (type(ours), ours.dtype, ours.shape) == (kind, theirs.dtype, theirs.shape)
    assert tensor.equal(original)
    return (ours.double() - theirs.double()).abs()


@pytest.mark.parametrize("name", ["brightness", "contrast", "saturation", "sharpness", "hue"])
@QUICK
@given(tensor=images((3, 3, 1)), share=st.floats(0, 1))
def test_colour_changes(name, tensor, share):
    factor = share - 0.5 if name == "hue" else 4 * share
    errors = measure_errors(lambda image: getattr(F, f"adjust_{name}")(image, factor), tensor)
    assert errors.max() <= (1 if factor <= 2 else 2)


@QUICK
@given(tensor=images((3, 1)), mean=st.floats(0, 1), std=st.floats(0.1, 2))
def test_flip_conversion_and_normalisation(tensor, mean, std):
    assert measure_errors(F.horizontal_flip, tensor).max() == 0
    assert measure_errors(v2.ToDtype(torch.float32), tensor).max() == 0
    assert measure_errors(v2.ToDtype(torch.float32, scale=True), tensor).max() <= 1e-7
    means = [mean, 0.2, 0.7][: tensor.shape[-3]]
    assert measure_errors(v2.Normalize(means, [std]), tensor / 255).max() <= 1e-5


@QUICK
@given(tensor=images((1, 2, 3)), angle=ANGLES, fill=FILLS, as_float=st.booleans())
def test_bilinear_rotation(tensor, angle, fill, as_float):
    tensor = tensor.float() if as_float else tensor
    errors = measure_errors(lambda image: F.rotate(image, angle, BILINEAR, fill=fill), tensor)
    assert errors.max() <= (0.02 if as_float else 1)


@pytest.mark.parametrize("kind", [fast_types.Image, fast_types.Mask])
@QUICK
@given(tensor=images((1, 2, 3), smallest=32), angle=ANGLES, fill=FILLS)
def test_nearest_rotation_differs_only_at_ties(kind, tensor, angle, fill):
    errors = measure_errors(lambda image: F.rotate(image, angle, fill=fill), tensor, kind)
    assert errors.ne(0).float().mean() <= 0.005


@pytest.mark.parametrize(
    "transform",
    [
        v2.ToDtype({tv_tensors.Image: torch.float16, tv_tensors.Mask: torch.int64, "others": None}),
        v2.Pad(2, fill={tv_tensors.Image: 7, tv_tensors.Video: 8, tv_tensors.Mask: 9}),
        v2.RandomRotation((20, 20), expand=True),
        v2.RandomRotation((20, 20), center=[1, 2]),
        v2.RandomRotation((90, 90)),
        v2.GaussianBlur(3, 1.0),
    ],
)
@pytest.mark.parametrize("kind", [fast_types.Image, fast_types.Video, fast_types.Mask])
def test_all_else_is_torchvisions_also_with_options_by_type(transform, kind):
    tensor = torch.arange(180, dtype=torch.uint8).view(2, 3, 5, 6)
    assert measure_errors(transform, tensor, kind).max() == 0


def test_bad_arguments_get_torchvisions_errors():
    image = fast_types.Image(torch.ones(3, 4, 4, dtype=torch.uint8))
    with pytest.raises(ValueError, match="hue_factor"):
        F.adjust_hue(image, 0.7)
    with pytest.raises(TypeError, match="float"):
        F.normalize(image, [0.0], [1.0])


@pytest.mark.parametrize("frames", [None, 2])
def test_the_transform_of_a_dataset_runs_on_the_kernels(source, monkeypatch, frames):
    calls = []

    def record(name):
        kernel = getattr(kernels, name)
        monkeypatch.setattr(kernels, name, lambda *a, **k: calls.append(name) or kernel(*a, **k))

    for name in ("rotate", "adjust_contrast", "convert_to_float", "normalize"):
        record(name)
    steps = [v2.RandomRotation((5, 9)), v2.ColorJitter(contrast=0.4)]
    steps += [v2.ToDtype(torch.float32, scale=True), v2.Normalize([0.5], [0.2])]
    options = {"transform": v2.Compose(steps), "check_transform": False}
    VideoDataset(source.file, "train", frames_per_clip=frames, **options)[0]
    expected = ["rotate"] * 3 + ["adjust_contrast", "convert_to_float", "normalize"]
    assert calls[:: frames or 1] == expected
