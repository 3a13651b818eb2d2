"""RAFT's all-pairs correlation volume, stored in full or computed on demand.

    volume = FullVolume(pairs=2, size=(60, 107), levels=4, radius=4, like=features)
    volume.fill([(source, target), ...])
    windows = volume.lookup(centres)

`full`: float32, (B, n, n) and its three pooled levels: 220 MB per pair at 480p, 5.6 GB at 1080p.
`on demand`: lookups compute the products that they need; see `cells`. Equal to `full` up to
rounding.

The lookups of these classes never wait for the device. A backend may have classes of its own.

See `stream` for the notation of shapes.
"""

from collections.abc import Sequence
from typing import Protocol

import torch
import torch.nn.functional as F
from torch import Tensor

from vsodpipe.flows.engines.raft.cells import CellGrid, multiply_into
from vsodpipe.runtime.devices import copy_to_device

_MAX_GRID_SAMPLE_BATCH = 2**16 - 1
"""Batch limit of cuDNN's grid_sample (pytorch issue 88380): two pairs at 1080p."""


class Features(Protocol):
    """Features of a frame, float32."""

    levels: list[Tensor]
    """(n, C), then pooled by 2, 4 and 8: (n / 4, C), ..."""


class CorrelationVolume(Protocol):
    """Interface of all kinds of correlation volume."""

    def fill(self, pairs: Sequence[tuple[Features, Features]]) -> None:
        """Correlate each pair's (source, target)."""
        ...

    def reverse(self, pairs: Sequence[tuple[Features, Features]]) -> None:
        """Turn the volume of `pairs` into that of the reverse direction."""
        ...

    def lookup(self, centres: Tensor, first_pair: int = 0) -> Tensor:
        """Return the windows around `centres`, (B, 2, h, w), as (B, levels * k * k, h, w).

        They are those of B consecutive pairs, from number `first_pair` on.
        """
        ...


class StoredVolume:
    """A volume in memory: one buffer for a whole clip."""

    def __init__(self, pairs: int, size: tuple[int, int], levels: int, like: Tensor) -> None:
        self._sizes = list_pyramid_sizes(size, levels)
        n = size[0] * size[1]
        self._levels = [like.new_empty(pairs, n, h * w) for h, w in self._sizes]


class FullVolume(StoredVolume):
    """The `full` kind."""

    def __init__(
        self, pairs: int, size: tuple[int, int], levels: int, radius: int, like: Tensor
    ) -> None:
        super().__init__(pairs, size, levels, like)
        steps = torch.arange(-radius, radius + 1, dtype=torch.float32, device=like.device)
        # x varies along the first axis of the window, as in torchvision's index_pyramid.
        offsets = torch.stack(torch.meshgrid(steps, steps, indexing="ij")).flatten(1)
        # pixel size of each level in the -1..1 range of grid_sample, (2, 1)
        pixels = [[[2 / (w - 1)], [2 / (h - 1)]] for h, w in self._sizes]
        on_host = torch.tensor(pixels, dtype=like.dtype, device="cpu")
        on_device = copy_to_device(on_host, like.device)
        self._scales = [pixel / 2**level for level, pixel in enumerate(on_device)]
        self._offsets = (offsets * on_device - 1).unbind()
        self._window = 2 * radius + 1
        # reused by all lookups: allocating it each time is slow
        self._grid = like.new_empty(pairs * size[0] * size[1], 2, self._window**2)

    def fill(self, pairs: Sequence[tuple[Features, Features]]) -> None:
        """See `CorrelationVolume`."""
        sources = torch.stack([source.levels[0] for source, _ in pairs])
        for number, level in enumerate(self._levels):
            targets = torch.stack([target.levels[number] for _, target in pairs])
            multiply_into(level[: len(pairs)], sources, targets.mT)

    def reverse(self, pairs: Sequence[tuple[Features, Features]]) -> None:
        """See `CorrelationVolume`."""
        self.fill([(target, source) for source, target in pairs])

    def lookup(self, centres: Tensor, first_pair: int = 0) -> Tensor:
        """See `CorrelationVolume`."""
        batch, _, h, w = centres.shape
        centres = centres.permute(0, 2, 3, 1).reshape(-1, 2, 1)
        points = self._grid[: len(centres)]
        # a view of (B * n, 2, k * k) as (B * n, k, k, 2), which each level fills anew
        grid = points.unflatten(2, (self._window, self._window)).permute(0, 2, 3, 1)
        levels = []
        for number, level in enumerate(self._levels):
            # centres and offsets are normalised separately, as all windows share the offsets
            torch.addcmul(self._offsets[number], centres, self._scales[number], out=points)
            planes = level[first_pair : first_pair + batch].view(-1, 1, *self._sizes[number])
            levels.append(_sample_planes(planes, grid).view(batch, h, w, -1))
        return torch.cat(levels, -1).permute(0, 3, 1, 2)


def _sample_planes(planes: Tensor, grid: Tensor) -> Tensor:
    if len(planes) <= _MAX_GRID_SAMPLE_BATCH:
        return F.grid_sample(planes, grid, align_corners=True)
    parts = (tensor.split(_MAX_GRID_SAMPLE_BATCH) for tensor in (planes, grid))
    return torch.cat([_sample_planes(*part) for part in zip(*parts, strict=True)])


class OnDemandVolume:
    """The `on demand` kind: one pass for all levels, which saves kernel launches."""

    def __init__(self, size: tuple[int, int], levels: int, radius: int, like: Tensor) -> None:
        self._grid = CellGrid(list_pyramid_sizes(size, levels), radius, like.device)
        scales = torch.tensor(
            [[0.5**level] for level in range(levels)], dtype=like.dtype, device="cpu"
        )
        self._scales = copy_to_device(scales, like.device)
        self._features: list[tuple[Tensor, list[Tensor]]] = []

    def fill(self, pairs: Sequence[tuple[Features, Features]]) -> None:
        """See `CorrelationVolume`."""
        self._features = [(source.levels[0], target.levels) for source, target in pairs]

    def reverse(self, pairs: Sequence[tuple[Features, Features]]) -> None:
        """See `CorrelationVolume`."""
        self.fill([(target, source) for source, target in pairs])

    def lookup(self, centres: Tensor, first_pair: int = 0) -> Tensor:
        """See `CorrelationVolume`."""
        batch, _, h, w = centres.shape
        all_points = centres.permute(0, 2, 3, 1).reshape(batch, -1, 1, 2) * self._scales
        correlations = []
        for pair, points in enumerate(all_points, first_pair):
            source, target_levels = self._features[pair]
            pixels = points.floor()
            windows = self._grid.correlate(source, torch.cat(target_levels), pixels)
            correlations.append(interpolate_windows(windows, (points - pixels).flatten(0, 1)))
        return torch.cat(correlations).view(batch, h, w, -1).permute(0, 3, 1, 2)


def interpolate_windows(windows: Tensor, fractions: Tensor) -> Tensor:
    """Return `windows`, (m, k + 1, k + 1), shifted by `fractions` of a pixel, as (m, k, k)."""
    side = windows.shape[1]
    x, y = fractions.split(1, 1)
    values = windows.flatten(1)  # long rows are faster; what crosses their seams is dropped
    values = torch.lerp(values[:, :-side], values[:, side:], x)
    return torch.lerp(values[:, :-1], values[:, 1:], y).unfold(1, side - 1, side)


def list_pyramid_sizes(size: tuple[int, int], levels: int) -> list[tuple[int, int]]:
    return [(size[0] >> level, size[1] >> level) for level in range(levels)]
