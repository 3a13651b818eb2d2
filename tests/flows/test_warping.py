"""Warping along the flow, occlusion, and the motion of the camera."""

import numpy as np
import pytest
from scipy.ndimage import map_coordinates

from vsodpipe.flows import warping
from vsodpipe.flows.occlusion import find_occlusion

HEIGHT, WIDTH = 40, 56
GRID = np.float32([[(x, y) for x in range(WIDTH)] for y in range(HEIGHT)])


def sample_flow(seed):
    """Return flow of up to 1.5 px in quarters of a pixel, which OpenCV interpolates exactly."""
    return np.float32(np.random.default_rng(seed).integers(-6, 7, GRID.shape) / 4)


def sample_at(image, targets):
    x, y = np.moveaxis(targets, 2, 0)
    planes = np.moveaxis(image, 2, 0)
    return np.dstack([map_coordinates(plane, [y, x], order=1, mode="nearest") for plane in planes])


def test_warping_is_bilinear_and_repeats_the_border():
    image = sample_flow(0)
    targets = GRID + sample_flow(1)
    expected = sample_at(image, targets)
    np.testing.assert_allclose(warping.warp_image(image, targets), expected, atol=1e-5)


def test_the_margin_is_the_same_on_all_sides():
    expected = np.pad(np.ones((HEIGHT - 6, WIDTH - 6), bool), 3)
    np.testing.assert_array_equal(warping.is_inside(GRID, 3), expected)


@pytest.mark.parametrize("scale", [1, 0.3])
@pytest.mark.parametrize("motion", [(0, 0), (7, -5)])
def test_occlusion_follows_sundaram_et_al(motion, scale):
    flow = sample_flow(0) + np.float32(motion)
    reverse = sample_flow(1) - np.float32(motion)
    targets = GRID + flow
    back = sample_at(reverse, targets)
    error, *lengths = ((vectors**2).sum(2) for vectors in (flow + back, flow, back))
    is_inconsistent = error > sum(lengths) / 100 + scale * scale / 2
    is_outside = ((targets < -0.5) | (targets > (WIDTH - 0.5, HEIGHT - 0.5))).any(2)
    np.testing.assert_array_equal(
        find_occlusion(flow, reverse, scale), is_inconsistent | is_outside
    )


def test_the_camera_is_fitted_to_the_background():
    camera = np.float32(GRID @ [[1.05, 0.02], [-0.03, 0.98]] + (2, -1))
    targets = camera.copy()
    targets[5:15, 8:20] += (1.5, 1)  # an object
    points = np.ones((HEIGHT, WIDTH), bool)
    np.testing.assert_allclose(warping.fit_camera(targets, points, 0.2), camera, atol=0.01)
    points[1:] = False  # points on a line determine no homography
    np.testing.assert_array_equal(warping.fit_camera(targets, points, 0.2), GRID)
