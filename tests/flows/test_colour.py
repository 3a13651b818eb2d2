import cv2
import numpy as np
import pytest
import torch
from torchvision.utils import flow_to_image

from vsodpipe.errors import DataError, UsageError
from vsodpipe.flows import Flow, colour
from vsodpipe.flows.colour import flow_to_picture, measure_largest_motion


def made_flow(height: int = 90, width: int = 120, smooth: float = 4, seed: int = 0) -> Flow:
    noise = np.random.default_rng(seed).normal(size=(height, width, 2)).astype(np.float32) * 40
    return np.asarray(cv2.GaussianBlur(noise, (0, 0), smooth), np.float32) if smooth else noise


def distance(a: np.ndarray, b: np.ndarray) -> int:
    return int(np.abs(a.astype(int) - b.astype(int)).max())


def exact(flow: Flow, radius: float | None = None) -> np.ndarray:
    """Compute the colours from the formula, pixel by pixel."""
    u, v = flow.transpose(2, 0, 1)
    length = np.hypot(u, v)
    if radius is None:
        length /= length.max() + np.finfo(np.float32).eps
    else:
        length = np.minimum(length / np.float32(radius), 1)
    position = (np.arctan2(-v, -u) / np.float32(np.pi) + 1) / 2 * 54
    hue = position.astype(np.intp)
    wheel = colour._make_colour_wheel()
    ink = 255 - wheel[hue]
    ink += (position - hue)[..., None] * (wheel[hue] - wheel[(hue + 1) % 55])
    return (255 - length[..., None] * ink).astype(np.uint8)


@pytest.mark.parametrize("radius", [None, 0.7, 20.0, 500.0])
@pytest.mark.parametrize("smooth", [0, 1, 8])
def test_the_table_is_within_2_levels_of_the_formula(smooth: float, radius: float | None) -> None:
    flow = made_flow(60, 107, smooth)
    assert distance(flow_to_picture(flow, radius), exact(flow, radius)) <= 2
    known = flow_to_picture(flow, radius, measure_largest_motion(flow))
    np.testing.assert_array_equal(known, flow_to_picture(flow, radius))


@pytest.mark.slow
def test_the_whole_disc_is_within_2_levels_of_the_formula() -> None:
    """All motions in steps of a thousandth of the radius, including both signs of zero."""
    axis = np.arange(-1000, 1001, dtype=np.float32)
    flow = np.stack(np.meshgrid(axis, np.concatenate([[-0.0], axis])), axis=-1).astype(np.float32)
    assert distance(flow_to_picture(flow, 1000), exact(flow, 1000)) <= 2


def test_frames_of_any_shape() -> None:
    """OpenCV's remap is limited to 32766 px per side."""
    for shape in ((1, 1, 2), (2, 32_767, 2), (40_000, 1, 2)):
        flow = np.random.default_rng(0).normal(size=shape).astype(np.float32)
        assert distance(flow_to_picture(flow), exact(flow)) <= 2
    parts = made_flow(40, 60)[::2, ::-1].astype(np.float64)
    np.testing.assert_array_equal(flow_to_picture(parts), flow_to_picture(np.float32(parts)))


@pytest.mark.parametrize("smooth", [0, 1, 8])
def test_agrees_with_torchvision(smooth: float) -> None:
    """torchvision 0.29 flow_to_image on a single frame, 2 levels of 255."""
    flow = made_flow(smooth=smooth)
    theirs = flow_to_image(torch.from_numpy(flow).permute(2, 0, 1)).permute(1, 2, 0).numpy()
    assert distance(flow_to_picture(flow), theirs) <= 2


def test_every_angle_agrees_with_torchvision() -> None:
    """torchvision 0.29, 2 levels; atan2 jumps at whole turns and at both signs of zero."""
    angles = np.linspace(-2 * np.pi, 2 * np.pi, 3601, dtype=np.float32)
    flow = np.stack([np.cos(angles), np.sin(angles)], axis=-1)[None]
    flow = np.concatenate([flow, [[(1, 0.0), (1, -0.0), (-1, 0.0), (-1, -0.0)]]], axis=1)
    flow = flow.astype(np.float32)
    theirs = flow_to_image(torch.from_numpy(flow).permute(2, 0, 1)).permute(1, 2, 0).numpy()
    assert distance(flow_to_picture(flow), theirs) <= 2


def test_the_largest_motion_is_rounded_as_float32_arithmetic() -> None:
    """Else the images of one flow differ from run to run."""
    rng = np.random.default_rng(0)
    for height, width in rng.integers(1, 9, (200, 2)):
        flow = rng.normal(0, 9, (height, width, 2)).astype(np.float32)
        u, v = flow[..., 0], flow[..., 1]
        assert measure_largest_motion(flow) == np.sqrt(u * u + v * v).max()


def test_no_motion_is_white() -> None:
    still = np.zeros((5, 7, 2), np.float32)
    for radius in (None, 3.0):
        picture = flow_to_picture(still, radius)
        assert picture.dtype == np.uint8 and picture.shape == (5, 7, 3)
        assert (picture == 255).all()


def test_the_largest_motion_of_the_frame_is_full_colour() -> None:
    flow = made_flow()
    np.testing.assert_array_equal(flow_to_picture(flow), flow_to_picture(flow * 4))
    row, column = np.unravel_index(np.linalg.norm(flow, axis=2).argmax(), flow.shape[:2])
    assert flow_to_picture(flow)[row, column].min() <= 1


def test_radius_is_full_colour_and_clips() -> None:
    right = np.array([[(0, 0), (2, 0), (4, 0), (8, 0), (1000, 0)]], np.float32)
    picture = flow_to_picture(right, radius=8)
    np.testing.assert_array_equal(picture[0, 3], picture[0, 4])
    np.testing.assert_array_equal(picture[0, 3], (255, 0, 0))
    np.testing.assert_array_equal(picture[0, :, 1], (255, 191, 127, 0, 0))
    # the same as without a radius, if that is the largest motion of the frame
    flow = made_flow()
    longest = float(np.hypot(flow[..., 0], flow[..., 1]).max())
    assert distance(flow_to_picture(flow, longest), flow_to_picture(flow)) <= 1


@pytest.mark.parametrize("bad", [np.nan, np.inf, -np.inf])
def test_numbers_that_are_not_finite_are_refused(bad: float) -> None:
    flow = made_flow()
    flow[3, 4, 1] = bad
    for radius in (None, 8.0):
        with pytest.raises(DataError, match="expected finite numbers"):
            flow_to_picture(flow, radius)


def test_other_arguments_are_refused() -> None:
    for shape in ((5, 7), (2, 5, 7), (0, 7, 2)):
        with pytest.raises(DataError, match=r"expected flow \(H, W, 2\)"):
            flow_to_picture(np.zeros(shape, np.float32))
    for radius in (0.0, -1.0, np.nan, np.inf):
        with pytest.raises(UsageError, match="expected a radius above 0"):
            flow_to_picture(made_flow(), radius)


def test_the_flow_is_not_changed() -> None:
    flow = made_flow()
    before = flow.copy()
    flow_to_picture(flow)
    flow_to_picture(flow, 2.0)
    np.testing.assert_array_equal(flow, before)


@pytest.mark.parametrize(
    ("mirrored", "angle"), [(True, 0.0), (False, 10.0), (True, -10.0), (False, 250.0)]
)
def test_colours_turn_with_the_motion(mirrored: bool, angle: float) -> None:
    """The result equals an image of the rotated flow, except at the seam of the colour wheel."""
    small = np.random.default_rng(0).normal(size=(6, 8, 2)).astype(np.float32)
    flow = cv2.resize(small, (160, 96), interpolation=cv2.INTER_CUBIC)
    u, v = -flow[..., 0] if mirrored else flow[..., 0], flow[..., 1]
    cos, sin = np.cos(np.radians(angle)), np.sin(np.radians(angle))
    want = colour.flow_to_picture(np.stack([u * cos + v * sin, v * cos - u * sin], -1))
    found = colour.turned(colour.flow_to_picture(flow), mirrored=mirrored, angle=angle)
    error = np.abs(found.astype(int) - want)
    assert error.mean() < 0.4 and np.quantile(error, 0.99) <= 3
    still = np.full((2, 2, 3), 255, np.uint8)
    assert (colour.turned(still, mirrored=mirrored, angle=angle) == 255).all()


@pytest.mark.parametrize("radius", [None, 2.0])
def test_strips_give_the_colours_of_the_whole_frame(monkeypatch, radius):
    flow = np.random.default_rng(0).normal(size=(23, 31, 2)).astype(np.float32)
    flow[-1, -1] = 9
    whole = colour.flow_to_picture(flow, radius)
    monkeypatch.setattr(colour, "_STRIP_PIXELS", 100)
    np.testing.assert_array_equal(colour.flow_to_picture(flow, radius), whole)


def test_the_wheel_has_the_primaries_of_baker_et_al():
    wheel = colour._make_colour_wheel()
    corners = [(1, 0, 0), (1, 1, 0), (0, 1, 0), (0, 1, 1), (0, 0, 1), (1, 0, 1)]
    np.testing.assert_array_equal(wheel[[0, 15, 21, 25, 36, 49]], 255 * np.array(corners))
    assert wheel[[14, 16, 54]].tolist() == [[255, 238, 0], [213, 255, 0], [255, 0, 43]]


def test_the_table_has_no_bias():
    flow = made_flow()
    assert np.abs(flow_to_picture(flow).astype(int) - exact(flow)).mean() < 0.2


@pytest.mark.parametrize("unit", [(1, 2), (2, 1), (0.25, 3)])
def test_each_component_has_its_unit(unit):
    steps = made_flow(9, 12, smooth=0).astype(np.int16)
    image = colour.render_components(colour.Components(np.moveaxis(steps, 2, 0), unit), 90)
    np.testing.assert_array_equal(image, flow_to_picture(np.float32(steps * unit), 90))
