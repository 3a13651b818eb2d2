"""Shots, and warping maps from frame to frame along the optical flow.

Legend: T frames, H W their rows and columns, h w those of the flow. The flow (T, 2, h, w) leads to
the next frame, in pixels.
"""

import math

import torch
import torch.nn.functional as F
from torch import Tensor

from vsodpipe.flows.shots import THUMBNAIL, find_cuts
from vsodpipe.models.networks._motion.camera import backward_flow, warp
from vsodpipe.models.networks._pooling import adaptive_avg_pool


def split_into_shots(img: Tensor) -> list[slice]:
    """Return the frames between the shot boundaries of the clip `img` (T, 3, H, W) in 0..1."""
    thumbnails = 255 * adaptive_avg_pool(img[..., ::4, ::4], THUMBNAIL).mean(1)
    starts = find_cuts(thumbnails.diff(dim=0).abs().mean((1, 2)).tolist())
    return list(map(slice, (0, *starts), (*starts, len(img)), strict=True))


def spread_frames(count: int, stride: int) -> list[int]:
    """Return the first and the last of `count` frames, and others about `stride` apart."""
    gaps = max(math.ceil((count - 1) / stride - 0.5), min(count - 1, 1))
    return [round(number * (count - 1) / max(gaps, 1)) for number in range(gaps + 1)]


class Shot:
    """Frames `img` (T, 3, H, W) without a cut, and their `flow` at a smaller size."""

    def __init__(self, img: Tensor, flow: Tensor) -> None:
        self.img = img
        self.size = img.shape[-2:]
        self.flow = flow
        self._backward = backward_flow(flow)
        self._chained: dict[tuple[int, int], Tensor] = {}

    def flow_between(self, start: int, end: int) -> Tensor:
        """Return the flow (2, h, w) from frame `start` to frame `end`, by chaining single steps."""
        if start == end:
            return torch.zeros_like(self.flow[0])
        step = self.flow[start] if start < end else self._backward[start - 1]
        if abs(end - start) == 1:
            return step
        if (start, end) not in self._chained:
            rest = self.flow_between(start + (1 if start < end else -1), end)
            self._chained[start, end] = step + warp(rest[None], step[None])[0]
        return self._chained[start, end]

    def warp(self, values: Tensor, start: int, end: int) -> Tensor:
        """Warp a 2D map of any size from frame `start` to frame `end`; the result is (h, w)."""
        small = F.interpolate(values[None, None], self.flow.shape[-2:], mode="bilinear")
        return warp(small, self.flow_between(end, start)[None])[0, 0]


def smooth_over_time(maps: Tensor, forward: Tensor, backward: Tensor, weight: float) -> Tensor:
    """Return a moving average of `maps` (T, 1, h, w) along the flow, in both directions of time.

    `weight` is that of the neighbouring frame in each step.
    """
    maps = maps.clone()
    for t in range(1, len(maps)):
        maps[t].lerp_(warp(maps[t - 1 : t], backward[t - 1 : t])[0], weight)
    for t in reversed(range(len(maps) - 1)):
        maps[t].lerp_(warp(maps[t + 1 : t + 2], forward[t : t + 1])[0], weight)
    return maps
