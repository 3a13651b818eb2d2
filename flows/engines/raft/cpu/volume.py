"""Correlation volumes for CPUs, whose lookups skip the windows that they already have.

See `raft.volume` for the two kinds, and `raft.stream` for the notation of shapes.
"""

from collections.abc import Callable, Sequence

import torch
from torch import Tensor

from vsodpipe.flows.engines.raft.cells import MAX_GROUP_SIZE, CellGrid
from vsodpipe.flows.engines.raft.volume import (
    Features,
    StoredVolume,
    interpolate_windows,
    list_pyramid_sizes,
)
from vsodpipe.runtime.products import apply_linear

_BLOCK_WINDOWS = 4096
"""Windows that a CPU reads or interpolates at once, so that they stay in its cache."""
_BLOCK_PIXELS = 512
"""Source pixels that a CPU correlates at once, before it copies the result into the volume."""


class CachedVolume(StoredVolume):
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
    for rows, features in zip(out.split(_BLOCK_PIXELS), source.split(_BLOCK_PIXELS), strict=True):
        rows.copy_(apply_linear(features, target))


class _CountingCellGrid(CellGrid):
    """Fits its groups to the flow, since counting makes a CPU wait for nothing."""

    cell_side = 4
    block_bytes = 2**21  # so that the patches are still in the cache for their product

    def _size_groups(self, sorted_cells: Tensor) -> tuple[int, int]:
        _, counts = sorted_cells.unique_consecutive(return_counts=True)
        mean_count = len(sorted_cells) // len(counts)
        size = min(MAX_GROUP_SIZE, mean_count // 4 * 4 + 4)
        return size, int(((counts + size - 1) // size).sum())


class CachedOnDemandVolume:
    """The `on demand` kind on a CPU."""

    def __init__(
        self, pairs: int, size: tuple[int, int], levels: int, radius: int, like: Tensor
    ) -> None:
        sizes = list_pyramid_sizes(size, levels)
        self._grids = [_CountingCellGrid([level], radius, like.device) for level in sizes]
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
                correlations[part, level] = interpolate_windows(windows[part], fractions[part])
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


def _list_blocks(windows: int) -> list[slice]:
    starts = range(0, windows, _BLOCK_WINDOWS)
    return [slice(start, start + _BLOCK_WINDOWS) for start in starts]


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
