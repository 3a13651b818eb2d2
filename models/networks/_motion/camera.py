"""Warping by optical flow, and the part of the flow that the camera's motion causes.

Legend: N frames, H W rows and columns, P points of the fit. Flow is (N, 2, H, W), x then y, in
pixels.
"""

import torch
import torch.nn.functional as F
from torch import Tensor

from vsodpipe.models.networks._precision import set_autocast

INVERSION_ITERATIONS = 3
"""Fixed-point iterations that invert a flow field."""
FIT_ITERATIONS = 14
"""Iterations of the camera fit; each gives less weight to what moves independently."""
LENIENT_ITERATIONS = 5
"""The first iterations, which accept larger residuals as inliers."""
POINTS_PER_ROW = 45
"""Points along the width of a frame that the camera's motion is fitted to."""


def warp(image: Tensor, flow: Tensor) -> Tensor:
    """Sample `image` (N, C, H, W) at every pixel displaced by `flow`; the border is repeated."""
    height, width = flow.shape[-2:]
    x, y = _pixel_coordinates(flow)
    grid = flow * torch.stack([x.new_full((1, 1), 2 / side) for side in (width, height)])
    grid[:, 0].add_(x, alpha=2 / width)
    grid[:, 1].add_(y, alpha=2 / height)
    return grid_sample(image, grid.movedim(1, 3))


def grid_sample(image: Tensor, grid: Tensor) -> Tensor:
    """Sample `image` (N, C, H, W) at `grid` (N, h, w, 2) in -1..1; the border is repeated."""
    if image.device.type != "mps":
        return F.grid_sample(image, grid, padding_mode="border", align_corners=False)
    # older versions of torch lack this padding on Apple's GPU
    axes = zip(grid.unbind(3), reversed(image.shape[-2:]), strict=True)
    inside = torch.stack([axis.clamp(1 / side - 1, 1 - 1 / side) for axis, side in axes], 3)
    return F.grid_sample(image, inside, align_corners=False)


def backward_flow(forward: Tensor) -> Tensor:
    """Return the backward flow that belongs to the `forward` flow (..., 2, H, W).

    Solves b(p) = -f(p + b(p)) by fixed-point iteration. Disoccluded pixels get the flow of their
    surroundings.
    """
    opposite = -forward.flatten(0, -4)
    backward = opposite
    for _ in range(INVERSION_ITERATIONS):
        backward = warp(opposite, backward)
    return backward.view_as(forward)


def camera_flow(flow: Tensor) -> Tensor:
    """Return the part of `flow` that the camera's motion alone would cause.

    The model is a plane seen by a moving camera, with 8 parameters (Longuet-Higgins and Prazdny,
    1980). Mixed precision does not apply here.
    """
    with set_autocast(flow, enabled=False):
        x, y = (value / (flow.shape[-1] / 2) for value in _pixel_coordinates(flow))
        a = _fit_camera(flow, x, y)[..., None, None].unbind(1)  # 8 of (N, 1, 1)
        quadratic = a[6] * x + a[7] * y
        horizontal = a[0] + a[1] * x + a[2] * y + quadratic * x
        vertical = a[3] + a[4] * x + a[5] * y + quadratic * y
        return torch.stack((horizontal, vertical), 1)


def _fit_camera(flow: Tensor, x: Tensor, y: Tensor) -> Tensor:
    """Return the parameters (N, 8) of the camera's motion, by iteratively reweighted least squares.

    `x` and `y` are the coordinates of the pixels, in half widths from the centre.
    """
    height, width = flow.shape[-2:]
    spacing = max(1, min(round(width / POINTS_PER_ROW), height))  # a panorama may have few rows
    points = (slice(spacing // 2, None, spacing),) * 2
    px, py = (value.expand(height, width)[points].flatten() for value in (x, y))
    count = len(px)
    zero = torch.zeros_like(px)
    ones = torch.ones_like(px)
    horizontal = torch.stack((ones, px, py, zero, zero, zero, px * px, px * py), -1)
    vertical = torch.stack((zero, zero, zero, ones, px, py, px * py, py * py), -1)
    basis = torch.cat((horizontal, vertical))  # (2 P, 8)
    observed = flow[(..., *points)].flatten(1)  # (N, 2 P)

    # points near the edge of the frame weigh more, since objects are rarely there
    to_edge = torch.minimum(1 - px.abs(), height / width - py.abs())
    prior = 0.25 + 0.75 * torch.exp(-((to_edge / 0.18) ** 2))
    # ridge penalty: translation is free, and quadratic terms have to explain more than noise
    linear, quadratic = (ones[:1] * (value * 0.02 * count) for value in (1e-3, 1e-1))
    free = zero[:1]
    ridge = torch.cat((free, linear, linear, free, linear, linear, quadratic, quadratic)).diag()

    products = (basis[:, :, None] * basis[:, None]).view(2, count, 64).sum(0)  # of each point
    weight = prior.square().expand(len(flow), -1)
    for iteration in range(FIT_ITERATIONS):
        normal = (weight @ products).view(-1, 8, 8) + ridge
        # `solve` would synchronise a GPU to check for singular matrices; `ridge` rules them out
        parameters: Tensor = torch.linalg.solve_ex(
            normal, (weight.repeat(1, 2) * observed) @ basis
        ).result
        residual = torch.hypot(*(observed - parameters @ basis.T).split(count, 1))
        quantile, factor = (0.6, 1.5) if iteration < LENIENT_ITERATIONS else (0.45, 1.2)
        scale = residual.sort(1).values[:, int(count * quantile), None] * factor + width / 3000
        weight = prior / (1 + (residual / scale) ** 2) ** 2
    return parameters


def _pixel_coordinates(flow: Tensor) -> tuple[Tensor, Tensor]:
    """Return x (W,) and y (H, 1) of the pixels, in pixels from the centre of the frame."""
    height, width = flow.shape[-2:]
    x = torch.arange(width, device=flow.device, dtype=flow.dtype) - (width - 1) / 2
    y = torch.arange(height, device=flow.device, dtype=flow.dtype) - (height - 1) / 2
    return x, y[:, None]
