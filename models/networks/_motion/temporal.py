"""Maps over time: the flow carries them from frame to frame.

Legend: T frames, h w rows and columns. The flow (T, 2, h, w) leads to the next frame, in pixels.
"""

import math
from collections.abc import Sequence

import torch
import torch.nn.functional as F
from torch import Tensor

from vsodpipe.flows.shots import THUMBNAIL, find_cuts
from vsodpipe.models.networks._motion.camera import backward_flow, warp
from vsodpipe.models.networks._pooling import adaptive_avg_pool


def shots(img: Tensor) -> list[slice]:
    """Return the parts of a clip (T, 3, H, W) in 0..1 between its cuts."""
    thumbnails = 255 * adaptive_avg_pool(img[..., ::4, ::4], THUMBNAIL).mean(1)
    starts = find_cuts(thumbnails.diff(dim=0).abs().mean((1, 2)).tolist())
    return list(map(slice, (0, *starts), (*starts, len(img))))


def spread(count: int, apart: int) -> list[int]:
    """Return the first and the last of `count` frames, and others about so far `apart`."""
    gaps = max(math.ceil((count - 1) / apart - 0.5), min(count - 1, 1))
    return [round(number * (count - 1) / max(gaps, 1)) for number in range(gaps + 1)]


class Shot:
    """Frames (T, 3, H, W) without a cut, and their flow at a smaller size."""

    def __init__(self, img: Tensor, flow: Tensor) -> None:
        self.img, self.size = img, img.shape[-2:]
        self.flow, self.back = flow, backward_flow(flow)
        self._ways: dict[tuple[int, int], Tensor] = {}

    def way(self, start: int, end: int) -> Tensor:
        """Return the flow (2, h, w) from one frame to any other."""
        if start == end:
            return torch.zeros_like(self.flow[0])
        step = self.flow[start] if start < end else self.back[start - 1]
        if abs(end - start) == 1:
            return step
        if (start, end) not in self._ways:
            rest = self.way(start + (1 if start < end else -1), end)
            self._ways[start, end] = step + warp(rest[None], step[None])[0]
        return self._ways[start, end]

    def carried(self, levels: Tensor, start: int, end: int) -> Tensor:
        """Return a map (*, *) of frame `start` as it lies in frame `end`, (h, w)."""
        small = F.interpolate(levels[None, None], self.flow.shape[-2:], mode="bilinear")
        return warp(small, self.way(end, start)[None])[0, 0]


def smoothed(maps: Tensor, flow: Tensor, back: Tensor, share: float) -> Tensor:
    """Return the maps (T, 1, h, w), of which this `share` comes from the frames around."""
    maps = maps.clone()
    for t in range(1, len(maps)):
        maps[t].lerp_(warp(maps[t - 1 : t], back[t - 1 : t])[0], share)
    for t in reversed(range(len(maps) - 1)):
        maps[t].lerp_(warp(maps[t + 1 : t + 2], flow[t : t + 1])[0], share)
    return maps


def resized_flow(flow: Tensor, size: Sequence[int]) -> Tensor:
    """Return flow at another size, in pixels of that size."""
    height, width = flow.shape[-2:]
    factor = flow.new_tensor((size[1] / width, size[0] / height)).view(2, 1, 1)
    return F.interpolate(flow, tuple(size), mode="bilinear", antialias=True) * factor
