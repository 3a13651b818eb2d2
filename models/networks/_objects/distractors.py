"""Leaves out what stands beside a moving object: spectators that sway, near things that pass by.

Legend: T frames, H W a map of saliency, h w a map of how far things move.
"""

import cv2
import numpy as np
import torch
from torch import Tensor

from vsodpipe.models.networks._motion.camera import backward_flow, camera_flow, warp
from vsodpipe.models.networks._motion.temporal import Shot, resized_flow, smoothed

FADE, FAST = 0.8, 0.003
"""What the frames around count for `own_motion`, and what is never weak, as a share of a side."""
NEAR, DOUBT = 0.2, 0.15
"""What motion along with the camera's flow counts, as near things at rest have it, and how much of
the camera's motion may be an error."""
WEAK, PART = 0.4, 0.3
"""Weak is what moves less than this share of the strongest tenth. A weak part is another thing if
it is larger than this share of what is strong."""
AROUND = np.ones((5, 5), np.uint8)


def own_motion(shot: Shot) -> Tensor:
    """Return how far things move by themselves in the frames around each, (T, h, w).

    The result is a quarter as wide as the frames, and counts in its own pixels.
    """
    flow = resized_flow(shot.flow, [max(1, side // 4) for side in shot.size])
    camera, back, last = camera_flow(flow), backward_flow(flow), len(flow) - 1
    rest = flow - camera
    pace = torch.hypot(*camera.unbind(1))
    along = (rest * camera).sum(1) / (pace + 0.5)
    squares = rest.square().sum(1) - (1 - NEAR**2) * along.clamp_min(0).square()
    squares = (squares.clamp_min(0).sqrt() - DOUBT * pace).clamp_min(0).square()[:, None]
    if last:
        squares[last] = warp(squares[last - 1 : last], back[last - 1 : last])[0]
    squares = smoothed(squares, flow, back, FADE)
    return squares[:, 0].sqrt() + 0.1


def without_bystanders(
    saliency: Tensor, own: Tensor, level: float, nothing: float, *, parts: bool = False
) -> Tensor:
    """Return a map (1, H, W) with `nothing` for things above a `level` that move much less.

    `own` (h, w) is the `own_motion`. With `parts`, also for large parts: others may touch it.
    """
    inside = (saliency[0] > level).cpu().numpy()
    if not inside.any():
        return saliency
    speed = cv2.resize(own.cpu().numpy(), inside.shape[::-1])
    strong = inside & (speed >= min(WEAK * np.percentile(speed[inside], 90), FAST * max(own.shape)))
    _, things = cv2.connectedComponents(inside.astype(np.uint8))
    bystanders = inside & ~np.isin(things, np.unique(things[strong]))
    if parts:
        weak = cv2.morphologyEx((inside & ~strong).astype(np.uint8), cv2.MORPH_OPEN, AROUND)
        things = np.asarray(cv2.connectedComponents(weak)[1], np.int64)
        bystanders |= (weak > 0) & (np.bincount(things.ravel())[things] > PART * strong.sum())
    mask = torch.from_numpy(cv2.dilate(bystanders.astype(np.uint8), AROUND) > 0)
    return saliency.masked_fill(mask.to(saliency.device), nothing)
