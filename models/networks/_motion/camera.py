"""Optical flow split into the camera's part and the rest, in torch, for whole batches.

Legend: N frames, H W rows and columns. Flow is (N, 2, H, W), x then y, in pixels.
"""

import torch
import torch.nn.functional as F
from torch import Tensor

ROUNDS = 14
"""Rounds of the fit; each gives less weight to what moves on its own."""
POINTS = 45
"""Points along the width of a frame that the camera's motion is fitted to."""


def warp(picture: Tensor, flow: Tensor) -> Tensor:
    """Sample `picture` (N, C, H, W) at every pixel displaced by `flow`; the border is repeated."""
    height, width = flow.shape[-2:]
    x, y = _grid(flow)
    at = flow * torch.stack([x.new_full((1, 1), 2 / side) for side in (width, height)])
    at[:, 0].add_(x, alpha=2 / width)
    at[:, 1].add_(y, alpha=2 / height)
    return sample(picture, at.movedim(1, 3))


def sample(picture: Tensor, grid: Tensor) -> Tensor:
    """Sample `picture` (N, C, H, W) at `grid` (N, h, w, 2) in -1..1; the border is repeated."""
    if picture.device.type != "mps":
        return F.grid_sample(picture, grid, padding_mode="border", align_corners=False)
    # older versions of torch lack this padding on Apple's GPU
    axes = zip(grid.unbind(3), reversed(picture.shape[-2:]), strict=True)
    inside = torch.stack([axis.clamp(1 / side - 1, 1 - 1 / side) for axis, side in axes], 3)
    return F.grid_sample(picture, inside, align_corners=False)


def backward_flow(forward: Tensor) -> Tensor:
    """Return the flow from each next frame back, given the flow to it, (..., 2, H, W).

    Solves b(p) = -f(p + b(p)) by fixed-point iteration. Where the next frame uncovers something,
    the flow of its surroundings continues.
    """
    backward = opposite = -forward.flatten(0, -4)
    for _ in range(3):
        backward = warp(opposite, backward)
    return backward.view_as(forward)


def camera_flow(flow: Tensor) -> Tensor:
    """Return the flow that the moving camera alone would cause.

    The model is a plane seen by a moving camera: 8 numbers (Longuet-Higgins and Prazdny, 1980),
    fitted by iteratively reweighted least squares. Points near the frame's edge weigh more, since
    objects are rarely there. Mixed precision does not apply here.
    """
    with torch.autocast(flow.device.type, enabled=False):
        return _fitted(flow)


def _fitted(flow: Tensor) -> Tensor:
    height, width = flow.shape[-2:]
    x, y = (value / (width / 2) for value in _grid(flow))
    spacing = max(1, min(round(width / POINTS), height))  # a panorama may have few rows
    points = (slice(spacing // 2, None, spacing),) * 2
    px, py = (value.expand(height, width)[points].flatten() for value in (x, y))
    zero, ones = torch.zeros_like(px), torch.ones_like(px)
    horizontal = torch.stack((ones, px, py, zero, zero, zero, px * px, px * py), -1)
    vertical = torch.stack((zero, zero, zero, ones, px, py, px * py, py * py), -1)
    basis = torch.cat((horizontal, vertical))  # (2 n, 8)
    moved = flow[(..., *points)].flatten(1)  # (N, 2 n)
    count = len(px)

    to_edge = torch.minimum(1 - px.abs(), height / width - py.abs())
    prior = 0.25 + 0.75 * torch.exp(-((to_edge / 0.18) ** 2))
    # a little stiffness: bent motion has to explain more than noise
    linear, bent = (ones[:1] * (value * 0.02 * count) for value in (1e-3, 1e-1))
    free = zero[:1]
    stiffness = torch.cat((free, linear, linear, free, linear, linear, bent, bent)).diag()

    products = (basis[:, :, None] * basis[:, None]).view(2, count, 64).sum(0)  # of each point
    weight = prior.square().expand(len(flow), -1)
    for number in range(ROUNDS):
        normal = (weight @ products).view(-1, 8, 8) + stiffness
        # `solve` would make a GPU wait, to check for singular matrices; `stiffness` rules them out
        numbers = torch.linalg.solve_ex(normal, (weight.repeat(1, 2) * moved) @ basis).result
        residual = torch.hypot(*(moved - numbers @ basis.T).split(count, 1))
        share, factor = (0.6, 1.5) if number < 5 else (0.45, 1.2)
        typical = residual.sort(1).values[:, int(count * share), None] * factor + width / 3000
        weight = prior / (1 + (residual / typical) ** 2) ** 2

    a = numbers[..., None, None].unbind(1)  # 8 of (N, 1, 1)
    curve = a[6] * x + a[7] * y
    return torch.stack(
        (a[0] + a[1] * x + a[2] * y + curve * x, a[3] + a[4] * x + a[5] * y + curve * y), 1
    )


def _grid(flow: Tensor) -> tuple[Tensor, Tensor]:
    """Return x (W,) and y (H, 1) of the pixels in pixels from the middle of the frame."""
    height, width = flow.shape[-2:]
    x, y = (
        torch.arange(n, device=flow.device, dtype=flow.dtype) - (n - 1) / 2 for n in (width, height)
    )
    return x, y[:, None]
