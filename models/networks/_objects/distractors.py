"""Remove distractors beside a moving object: spectators that sway, static things with parallax.

Legend: T frames, H W a saliency map, h w a map of speed.
"""

import cv2
import numpy as np
import torch
from torch import Tensor

from vsodpipe.models.networks._motion.camera import backward_flow, camera_flow, warp
from vsodpipe.models.networks._motion.resizing import resize_flow
from vsodpipe.models.networks._motion.temporal import Shot, smooth_over_time

SPEED_SMOOTHING = 0.8
"""Weight of the neighbouring frames in the speed."""
PARALLAX_WEIGHT = 0.2
"""What residual flow along the camera's flow counts: static things near the camera have it, too."""
CAMERA_FLOW_TOLERANCE = 0.15
"""Residual flow up to this share of the camera's flow counts as an error of the fit."""
SPEED_FLOOR = 0.1
"""Speed of a static pixel, so that ratios of speeds stay finite."""
MAX_SLOW_RATIO = 0.4
"""A pixel is slow below this share of the 90th percentile of the speed in the mask."""
MAX_SLOW_SPEED = 0.003
"""A pixel is never slow above this speed, as a share of the frame's longer side."""
MIN_DISTRACTOR_AREA = 0.3
"""A slow part of a component is a distractor above this share of the fast area; else a limb."""
KERNEL = np.ones((5, 5), np.uint8)


def estimate_object_speed(shot: Shot) -> Tensor:
    """Return how fast each pixel moves independently of the camera, (T, h, w), smoothed over time.

    The result is a quarter as wide as the frames of the `shot`, in its own pixels per frame.
    """
    flow = resize_flow(shot.flow, [max(1, side // 4) for side in shot.size])
    backward = backward_flow(flow)
    camera = camera_flow(flow)
    camera_speed = torch.hypot(*camera.unbind(1))
    residual = flow - camera
    along_camera = (residual * camera).sum(1) / (camera_speed + 0.5)
    parallax = (1 - PARALLAX_WEIGHT**2) * along_camera.clamp_min(0).square()
    speed = (residual.square().sum(1) - parallax).clamp_min(0).sqrt()
    squares = (speed - CAMERA_FLOW_TOLERANCE * camera_speed).clamp_min(0).square()[:, None]
    if len(flow) > 1:  # the flow of the last frame leaves the shot
        squares[-1] = warp(squares[-2:-1], backward[-2:-1])[0]
    squares = smooth_over_time(squares, flow, backward, SPEED_SMOOTHING)
    return squares[:, 0].sqrt() + SPEED_FLOOR


def suppress_distractors(
    saliency: Tensor, speed: Tensor, threshold: float, fill: float, split_components: bool = False
) -> Tensor:
    """Return `saliency` (1, H, W) without the connected components that move much less than others.

    Args:
        saliency: Probabilities or logits.
        speed: (h, w), one frame of `estimate_object_speed`.
        threshold: Value of `saliency` above which a pixel is foreground.
        fill: Value that distractors get.
        split_components: Also remove large, slow parts: a distractor may touch the object.
    """
    mask = (saliency[0] > threshold).cpu().numpy()
    if not mask.any():
        return saliency
    speeds = cv2.resize(speed.cpu().numpy(), mask.shape[::-1])
    limit = min(MAX_SLOW_RATIO * np.percentile(speeds[mask], 90), MAX_SLOW_SPEED * max(speed.shape))
    fast = mask & (speeds >= limit)
    _, labels = cv2.connectedComponents(mask.astype(np.uint8))
    distractors = mask & ~np.isin(labels, np.unique(labels[fast]))
    if split_components:
        slow = cv2.morphologyEx((mask & ~fast).astype(np.uint8), cv2.MORPH_OPEN, KERNEL)
        labels = np.asarray(cv2.connectedComponents(slow)[1], np.int64)
        areas = np.bincount(labels.ravel())[labels]
        distractors |= (slow > 0) & (areas > MIN_DISTRACTOR_AREA * fast.sum())
    dilated = torch.from_numpy(cv2.dilate(distractors.astype(np.uint8), KERNEL) > 0)
    return saliency.masked_fill(dilated.to(saliency.device), fill)
