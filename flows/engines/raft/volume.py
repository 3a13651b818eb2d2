"""RAFT's all-pairs correlation volume, stored in full or computed on demand.

    volume = create_volume("full", pairs=2, size=(60, 107), levels=4, radius=4, like=features)
    volume.fill([(source, target), ...])
    windows = volume.lookup(centres)

`full`: float32, (B, n, n) and its three pooled levels: 220 MB per pair at 480p, 5.6 GB at 1080p.
`on demand`: lookups compute the products that they need; see `cells`. Equal to `full` up to
rounding.

Each kind has a class for GPUs, whose lookups never wait for the device, and one for CPUs, which
skips the windows that it already has.

See `stream` for the notation of shapes.
"""

from collections.abc import Callable, Sequence
from typing import Protocol

import torch
import torch.nn.functional as F
from torch import Tensor

from vsodpipe.flows.engines.raft.cells import CellGrid, multiply_into
from vsodpipe.runtime.devices import copy_to_device
from vsodpipe.runtime.products import apply_linear

_MAX_GRID_SAMPLE_BATCH = 2**16 - 1
"""Batch limit of cuDNN's grid_sample (pytorch issue 88380): two pairs at 1080p."""

_CPU_BLOCK_WINDOWS = 4096
"""Windows that a CPU reads or interpolates at once, so that they stay in its cache."""
_CPU_BLOCK_PIXELS = 512
"""Source pixels that a CPU correlates at once, before it copies the result into the volume."""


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


def create_volume(
    kind: str, pairs: int, size: tuple[int, int], levels: int, radius: int, like: Tensor
) -> CorrelationVolume:
    """Allocate a volume, "full" or "on demand", for `pairs` pairs with features of `size`."""
    is_cpu = like.device.type == "cpu"
    if kind == "on demand":
        if is_cpu:
            return CachedOnDemandVolume(pairs, size, levels, radius, like)
        return OnDemandVolume(size, levels, radius, like)
    if is_cpu:
        return CachedVolume(pairs, size, levels, radius, like)
    return FullVolume(pairs, size, levels, radius, like)


class _StoredVolume:
    """A volume in memory: one buffer for a whole clip."""

    def __init__(self, pairs: int, size: tuple[int, int], levels: int, like: Tensor) -> None:
        self._sizes = _list_pyramid_sizes(size, levels)
        n = size[0] * size[1]
        self._levels = [like.new_empty(pairs, n, h * w) for h, w in self._sizes]


class FullVolume(_StoredVolume):
    """The `full` kind on a GPU."""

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


class CachedVolume(_StoredVolume):
    """The `full` kind on a CPU."""

    def __init__(
        self, pairs: int, size: tuple[int, int], levels: int, radius: int, like: Tensor
    ) -> None:
        super().__init__(pairs, size, levels, like)
        self._radius = radius
        self._cache = _WindowCache(pairs, size, levels, radius, like)

    def fill(self, pairs: Sequence[tuple[Features, Features]]) -> None:
        """See `CorrelationVolume`."""
        for number, (source, target) in enumerate(pairs):
            for level, features in zip(self._levels, target.levels, strict=True):
                _correlate_into(level[number], source.levels[0], features)
        self._cache.clear()

    def reverse(self, pairs: Sequence[tuple[Features, Features]]) -> None:
        """See `CorrelationVolume`."""
        for number, (source, target) in enumerate(pairs):
            _transpose_in_place(self._levels[0][number])
            for level, features in zip(self._levels[1:], source.levels[1:], strict=True):
                _correlate_into(level[number], target.levels[0], features)
        self._cache.clear()

    def lookup(self, centres: Tensor, first_pair: int = 0) -> Tensor:
        """See `CorrelationVolume`."""
        return self._cache.lookup(centres, first_pair, self._read_windows)

    def _read_windows(self, level: int, rows: Tensor, pixels: Tensor) -> Tensor:
        h, w = self._sizes[level]
        radius = self._radius
        # windows far outside only see zeros; clamped so that they fit into integers
        pixels = pixels.clamp(-radius - 2, max(h, w) + radius).long()
        x, y = (
            pixels[:, :, None] + torch.arange(-radius, radius + 2, device=pixels.device)
        ).unbind(1)
        # x varies along the first axis, as in torchvision's index_pyramid.
        is_inside = ((x >= 0) & (x < w))[:, :, None] & ((y >= 0) & (y < h))[:, None]
        line_starts = (rows[:, None] * h + y.clamp_(0, h - 1)) * w
        index = x.clamp_(0, w - 1)[:, :, None] + line_starts[:, None]
        values = self._levels[level].view(-1).index_select(0, index.view(-1))
        return torch.where(is_inside, values.view_as(is_inside), 0)


def _correlate_into(out: Tensor, source: Tensor, target: Tensor) -> None:
    """Write the products of all features, (n, C) and (m, C), into `out`, (n, m)."""
    for rows, features in zip(
        out.split(_CPU_BLOCK_PIXELS), source.split(_CPU_BLOCK_PIXELS), strict=True
    ):
        rows.copy_(apply_linear(features, target))


class OnDemandVolume:
    """The `on demand` kind on a GPU: one pass for all levels, which saves kernel launches."""

    def __init__(self, size: tuple[int, int], levels: int, radius: int, like: Tensor) -> None:
        self._grid = CellGrid(_list_pyramid_sizes(size, levels), radius, like.device)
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
            correlations.append(_interpolate_windows(windows, (points - pixels).flatten(0, 1)))
        return torch.cat(correlations).view(batch, h, w, -1).permute(0, 3, 1, 2)


class CachedOnDemandVolume:
    """The `on demand` kind on a CPU."""

    def __init__(
        self, pairs: int, size: tuple[int, int], levels: int, radius: int, like: Tensor
    ) -> None:
        sizes = _list_pyramid_sizes(size, levels)
        self._grids = [CellGrid([level_size], radius, like.device) for level_size in sizes]
        self._cache = _WindowCache(pairs, size, levels, radius, like)
        self._features: list[tuple[Tensor, list[Tensor]]] = []

    def fill(self, pairs: Sequence[tuple[Features, Features]]) -> None:
        """See `CorrelationVolume`."""
        self._features = [(source.levels[0], target.levels) for source, target in pairs]
        self._cache.clear()

    def reverse(self, pairs: Sequence[tuple[Features, Features]]) -> None:
        """See `CorrelationVolume`."""
        self.fill([(target, source) for source, target in pairs])

    def lookup(self, centres: Tensor, first_pair: int = 0) -> Tensor:
        """See `CorrelationVolume`."""
        return self._cache.lookup(centres, first_pair, self._compute_windows)

    def _compute_windows(self, level: int, rows: Tensor, pixels: Tensor) -> Tensor:
        n = len(self._features[0][0])
        pairs, counts = (
            part.tolist() for part in (rows // n).unique_consecutive(return_counts=True)
        )
        windows = []
        for pair, own_rows, own_pixels in zip(
            pairs, (rows % n).split(counts), pixels.split(counts), strict=True
        ):
            source, target_levels = self._features[pair]
            source = source.index_select(0, own_rows)
            grid = self._grids[level]
            windows.append(grid.correlate(source, target_levels[level], own_pixels[:, None]))
        return windows[0] if len(windows) == 1 else torch.cat(windows)


_ReadWindows = Callable[[int, Tensor, Tensor], Tensor]
"""Level, m source pixels and the target pixels (m, 2) -> windows (m, k + 1, k + 1).

The source pixels ascend, and are counted over all pairs.
"""


class _WindowCache:
    """Keeps the pixels of each window from one lookup to the next.

    After the first iterations, few centres leave their pixel. Only their windows are read again.
    """

    def __init__(
        self, pairs: int, size: tuple[int, int], levels: int, radius: int, like: Tensor
    ) -> None:
        n = size[0] * size[1]
        self._levels = levels
        self._side = 2 * radius + 1
        self._windows = like.new_empty(levels, pairs * n, self._side + 1, self._side + 1)
        self._pixels = like.new_empty(levels, pairs * n, 2)
        """The pixel that each window was read around; NaN before the first lookup."""

    def clear(self) -> None:
        """Forget all windows."""
        self._pixels.fill_(torch.nan)

    def lookup(self, centres: Tensor, first_pair: int, read: _ReadWindows) -> Tensor:
        """See `CorrelationVolume`."""
        batch, _, h, w = centres.shape
        centres = centres.permute(0, 2, 3, 1).reshape(-1, 2)
        correlations = centres.new_empty(len(centres), self._levels, self._side, self._side)
        for level in range(self._levels):
            points = centres / 2**level
            pixels = points.floor()
            fractions = points - pixels
            windows = self._update_windows(first_pair * h * w, level, pixels, read)
            for part in _list_blocks(len(centres)):
                correlations[part, level] = _interpolate_windows(windows[part], fractions[part])
        return correlations.view(batch, h, w, -1).permute(0, 3, 1, 2)

    def _update_windows(self, first: int, level: int, pixels: Tensor, read: _ReadWindows) -> Tensor:
        """Return the windows around `pixels`, (m, 2), of the source pixels from `first` on."""
        span = slice(first, first + len(pixels))
        windows = self._windows[level, span]
        moved = (pixels != self._pixels[level, span]).any(1).nonzero()[:, 0]
        self._pixels[level, span] = pixels
        for part in _list_blocks(len(moved)):
            rows = moved[part]
            windows.index_copy_(0, rows, read(level, first + rows, pixels[rows]))
        return windows


def _interpolate_windows(windows: Tensor, fractions: Tensor) -> Tensor:
    """Return `windows`, (m, k + 1, k + 1), shifted by `fractions` of a pixel, as (m, k, k)."""
    side = windows.shape[1]
    x, y = fractions.split(1, 1)
    values = windows.flatten(1)  # long rows are faster; what crosses their seams is dropped
    values = torch.lerp(values[:, :-side], values[:, side:], x)
    return torch.lerp(values[:, :-1], values[:, 1:], y).unfold(1, side - 1, side)


def _list_blocks(windows: int) -> list[slice]:
    starts = range(0, windows, _CPU_BLOCK_WINDOWS)
    return [slice(start, start + _CPU_BLOCK_WINDOWS) for start in starts]


def _list_pyramid_sizes(size: tuple[int, int], levels: int) -> list[tuple[int, int]]:
    return [(size[0] >> level, size[1] >> level) for level in range(levels)]


def _transpose_in_place(square: Tensor, block: int = 256) -> None:
    """Transpose a (n, n) matrix in place, block by block, to save memory."""
    n = len(square)
    for top in range(0, n, block):
        rows = slice(top, top + block)
        square[rows, rows] = square[rows, rows].t().clone()
        for column in range(top + block, n, block):
            columns = slice(column, column + block)
            above = square[rows, columns].clone()
            square[rows, columns] = square[columns, rows].t()
            square[columns, rows] = above.t()
