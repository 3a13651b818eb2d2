"""RAFT's all-pairs correlation volume, stored in one of three ways.

    volume = create_volume("full", pairs=2, size=(60, 107), levels=4, radius=4, like=features)
    volume.fill([(source, target), ...])
    windows = volume.lookup(centres)

`full`: float32, (B, n, n) and its three pooled levels: 220 MB per pair at 480p, 5.6 GB at 1080p.
`half`: the same, stored in float16. The flow of the test clips (up to 11 px) changes by at most
0.0013 px with raft_large and 0.0039 px with raft_small.
`on demand`: nothing is stored; each lookup computes the products it needs. Equal to `full` up to
rounding (1e-5 px on the same clips).

See `stream` for the notation of shapes.
"""

from collections.abc import Sequence
from typing import Protocol

import torch
import torch.nn.functional as F
from torch import Tensor

KINDS = ("full", "half", "on demand")

_MAX_GRID_SAMPLE_BATCH = 2**16 - 1
"""Batch limit of cuDNN's grid_sample (pytorch issue 88380): two pairs at 1080p."""

_FLOAT16_MAX = torch.finfo(torch.float16).max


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
    """Allocate a volume of one of `KINDS` for `pairs` pairs with features of `size` (h, w)."""
    if kind == "on demand":
        return OnDemandVolume(size, levels, radius)
    if kind == "half":
        return HalfVolume(pairs, size, levels, radius, like)
    if like.device.type == "cpu":
        return CachedVolume(pairs, size, levels, radius, like)
    return FullVolume(pairs, size, levels, radius, like)


class _StoredVolume:
    """A volume in memory: one buffer for a whole clip."""

    def __init__(
        self, pairs: int, size: tuple[int, int], levels: int, like: Tensor, dtype: torch.dtype
    ) -> None:
        self._sizes = _list_pyramid_sizes(size, levels)
        n = size[0] * size[1]
        self._levels = [like.new_empty(pairs, n, h * w, dtype=dtype) for h, w in self._sizes]

    def fill(self, pairs: Sequence[tuple[Features, Features]]) -> None:
        """See `CorrelationVolume`."""
        for number, (source, target) in enumerate(pairs):
            for level, features in zip(self._levels, target.levels, strict=True):
                _correlate(source.levels[0], features, level[number])

    def reverse(self, pairs: Sequence[tuple[Features, Features]]) -> None:
        """See `CorrelationVolume`."""
        if self._levels[0].device.type != "cpu":  # where each block would be a kernel launch
            self.fill([(target, source) for source, target in pairs])
            return
        for number, (source, target) in enumerate(pairs):
            _transpose_in_place(self._levels[0][number])
            for level, features in zip(self._levels[1:], source.levels[1:], strict=True):
                _correlate(target.levels[0], features, level[number])


class FullVolume(_StoredVolume):
    """The `full` kind on a GPU: no lookup waits for the device."""

    def __init__(
        self, pairs: int, size: tuple[int, int], levels: int, radius: int, like: Tensor
    ) -> None:
        super().__init__(pairs, size, levels, like, torch.float32)
        steps = torch.arange(-radius, radius + 1, dtype=torch.float32, device=like.device)
        # x varies along the first axis of the window, as in torchvision's index_pyramid.
        offsets = torch.stack(torch.meshgrid(steps, steps, indexing="ij")).flatten(1)
        # pixel size of each level in the -1..1 range of grid_sample, (2, 1); created once, because
        # copies to the device would block every lookup
        self._pixels = [like.new_tensor([[2 / (w - 1)], [2 / (h - 1)]]) for h, w in self._sizes]
        self._offsets = [offsets * pixel for pixel in self._pixels]
        self._window = 2 * radius + 1
        # reused by all lookups: allocating it each time is slow
        self._grid = like.new_empty(pairs * size[0] * size[1], 2, self._window**2)

    def lookup(self, centres: Tensor, first_pair: int = 0) -> Tensor:
        """See `CorrelationVolume`."""
        batch, _, h, w = centres.shape
        centres = centres.permute(0, 2, 3, 1).reshape(-1, 2, 1)
        levels = []
        for number, level in enumerate(self._levels):
            # centres and offsets are normalised separately, as all windows share the offsets
            normalised = centres * (self._pixels[number] / 2**number) - 1
            grid = torch.add(normalised, self._offsets[number], out=self._grid[: len(normalised)])
            # a view of (B * n, 2, k * k) as (B * n, k, k, 2), without copying
            grid = grid.unflatten(2, (self._window, self._window)).permute(0, 2, 3, 1)
            planes = level[first_pair : first_pair + batch].view(-1, 1, *self._sizes[number])
            parts = zip(
                planes.split(_MAX_GRID_SAMPLE_BATCH),
                grid.split(_MAX_GRID_SAMPLE_BATCH),
                strict=True,
            )
            windows = [F.grid_sample(*part, align_corners=True) for part in parts]
            joined = windows[0] if len(windows) == 1 else torch.cat(windows)
            levels.append(joined.view(batch, h, w, -1))
        return torch.cat(levels, -1).permute(0, 3, 1, 2)


class CachedVolume(_StoredVolume):
    """The `full` kind on a CPU: keeps the pixels of each window from one lookup to the next.

    After the first iterations, few centres leave their pixel. Only their windows are read again.
    """

    def __init__(
        self, pairs: int, size: tuple[int, int], levels: int, radius: int, like: Tensor
    ) -> None:
        super().__init__(pairs, size, levels, like, torch.float32)
        self._radius = radius
        points = pairs * size[0] * size[1]
        self._windows = like.new_empty(levels, points, 2 * radius + 2, 2 * radius + 2)
        self._pixels = like.new_empty(levels, points, 2)
        """The pixel that each window was read around; NaN before the first lookup."""

    def fill(self, pairs: Sequence[tuple[Features, Features]]) -> None:
        """See `CorrelationVolume`."""
        super().fill(pairs)
        self._pixels.fill_(torch.nan)

    def reverse(self, pairs: Sequence[tuple[Features, Features]]) -> None:
        """See `CorrelationVolume`."""
        super().reverse(pairs)
        self._pixels.fill_(torch.nan)

    def lookup(self, centres: Tensor, first_pair: int = 0) -> Tensor:
        """See `CorrelationVolume`."""
        batch, _, h, w = centres.shape
        centres = centres.permute(0, 2, 3, 1).reshape(-1, 2)
        part = slice(first_pair * h * w, (first_pair + batch) * h * w)
        side = 2 * self._radius + 1
        correlations = centres.new_empty(len(centres), len(self._levels), side, side)
        for level in range(len(self._levels)):
            points = centres / 2**level
            pixels = points.floor()
            windows = self._update_windows(level, part, pixels)
            correlations[:, level] = _interpolate_windows(windows, points - pixels)
        return correlations.view(batch, h, w, -1).permute(0, 3, 1, 2)

    def _update_windows(self, level: int, part: slice, pixels: Tensor) -> Tensor:
        """Return the windows around `pixels`, which are that `part` of all points."""
        windows = self._windows[level, part]
        moved = (pixels != self._pixels[level, part]).any(1).nonzero()[:, 0]
        self._pixels[level, part] = pixels
        planes = self._levels[level].flatten(0, 1)[part]
        for rows in moved.split(count_block_rows(pixels.device, 24 * windows[0].numel())):
            window = _LookupWindows(pixels[rows], self._sizes[level], self._radius)
            index = window.index + rows[:, None] * planes.shape[1]
            values = planes.view(-1).index_select(0, index.view(-1))
            windows.index_copy_(0, rows, window.zero_outside(values))
        return windows


class HalfVolume(_StoredVolume):
    """The `half` kind: stored in float16, computed block by block in float32."""

    def __init__(
        self, pairs: int, size: tuple[int, int], levels: int, radius: int, like: Tensor
    ) -> None:
        super().__init__(pairs, size, levels, like, torch.float16)
        self._radius = radius

    def lookup(self, centres: Tensor, first_pair: int = 0) -> Tensor:
        """See `CorrelationVolume`."""
        batch, _, h, w = centres.shape
        points = centres.permute(0, 2, 3, 1).reshape(-1, 2)
        correlations = points.new_empty(len(points), len(self._levels), (2 * self._radius + 1) ** 2)
        rows = count_block_rows(centres.device, 12 * (2 * self._radius + 2) ** 2)
        for number, level in enumerate(self._levels):
            planes = level[first_pair : first_pair + batch].flatten(0, 1)
            for first in range(0, len(points), rows):
                part = slice(first, first + rows)
                window = _LookupWindows(points[part] / 2**number, self._sizes[number], self._radius)
                values = planes[part].gather(1, window.index).float()
                correlations[part, number] = window.interpolate(values)
        return correlations.view(batch, h, w, -1).permute(0, 3, 1, 2)


class OnDemandVolume:
    """The `on demand` kind: computes the products of each lookup, block by block."""

    def __init__(self, size: tuple[int, int], levels: int, radius: int) -> None:
        self._sizes = _list_pyramid_sizes(size, levels)
        self._radius = radius
        self._pairs: list[tuple[Features, Features]] = []

    def fill(self, pairs: Sequence[tuple[Features, Features]]) -> None:
        """See `CorrelationVolume`."""
        self._pairs = list(pairs)

    def reverse(self, pairs: Sequence[tuple[Features, Features]]) -> None:
        """See `CorrelationVolume`."""
        self._pairs = [(target, source) for source, target in pairs]

    def lookup(self, centres: Tensor, first_pair: int = 0) -> Tensor:
        """See `CorrelationVolume`."""
        batch, _, h, w = centres.shape
        points = centres.permute(0, 2, 3, 1).reshape(batch, h * w, 2)
        window_size = (2 * self._radius + 1) ** 2
        correlations = points.new_empty(batch, h * w, len(self._sizes), window_size)
        for number, (source, target) in enumerate(self._pairs[first_pair : first_pair + batch]):
            for level, features in enumerate(target.levels):
                self._correlate_level(
                    points[number], source.levels[0], features, level, correlations[number]
                )
        return correlations.view(batch, h, w, -1).permute(0, 3, 1, 2)

    def _correlate_level(
        self, points: Tensor, source: Tensor, target: Tensor, level: int, out: Tensor
    ) -> None:
        """Write the correlation windows of one pyramid `level` around `points` to `out`."""
        corners = (2 * self._radius + 2) ** 2
        channels = source.shape[1]
        rows = count_block_rows(source.device, 4 * corners * channels)
        for first in range(0, len(points), rows):
            part = slice(first, first + rows)
            window = _LookupWindows(points[part] / 2**level, self._sizes[level], self._radius)
            neighbours = target.index_select(0, window.index.flatten()).view(-1, corners, channels)
            # bmm would be five times as slow on a CPU
            out[part, level] = window.interpolate(neighbours.mul_(source[part, None]).sum(-1))


class _LookupWindows:
    """The 2r+2 by 2r+2 pixels around `points`, (m, 2), of a level of `size`, as indices."""

    def __init__(self, points: Tensor, size: tuple[int, int], radius: int) -> None:
        h, w = size
        # points far outside only see zeros; clamped so that they fit into integers
        x, y = (
            axis.clamp(-radius - 2, side + radius + 1)
            for axis, side in zip(points.unbind(1), (w, h), strict=True)
        )
        points = torch.stack((x, y), 1)
        low = points.floor()
        self._fraction = points - low
        steps = torch.arange(-radius, radius + 2, device=points.device)
        x, y = (low.long()[:, :, None] + steps).unbind(1)
        self._inside = ((x >= 0) & (x < w))[:, :, None] & ((y >= 0) & (y < h))[:, None]
        x = x.clamp_(0, w - 1)
        y = y.clamp_(0, h - 1)
        self.index = (x[:, :, None] + y[:, None] * w).flatten(1)
        """(m, (2r+2) ** 2); x varies along the first axis, as in torchvision's index_pyramid."""

    def interpolate(self, values: Tensor) -> Tensor:
        """Interpolate the windows, (m, k * k), from the `values` at `index`; 0 outside."""
        return _interpolate_windows(self.zero_outside(values), self._fraction).flatten(1)

    def zero_outside(self, values: Tensor) -> Tensor:
        """Return the `values` at `index` as (m, 2r+2, 2r+2), with 0 outside the level."""
        return torch.where(self._inside, values.view_as(self._inside), 0)


def _interpolate_windows(windows: Tensor, fractions: Tensor) -> Tensor:
    """Return `windows`, (m, k + 1, k + 1), shifted by `fractions` of a pixel, as (m, k, k)."""
    side = windows.shape[1]
    x, y = fractions.split(1, 1)
    values = windows.flatten(1)  # long rows are faster; what crosses their seams is dropped
    values = torch.lerp(values[:, :-side], values[:, side:], x)
    return torch.lerp(values[:, :-1], values[:, 1:], y).unfold(1, side - 1, side)


def count_block_rows(device: torch.device, row_bytes: int) -> int:
    """Return how many rows of `row_bytes` to process at once; on a CPU they fit into the cache."""
    return max(1, get_block_bytes(device) // row_bytes)


def get_block_bytes(device: torch.device) -> int:
    """Return the size of a block of working memory on `device`."""
    return 2**23 if device.type == "cpu" else 2**28


def _correlate(source: Tensor, target: Tensor, out: Tensor) -> None:
    """Write source @ target.T into `out`; if that is float16, without a full float32 copy."""
    if out.dtype == torch.float32:
        torch.mm(source, target.t(), out=out)
        return
    # larger blocks than for lookups: products with few rows are slow
    rows = 8 * count_block_rows(source.device, 4 * len(target))
    for first in range(0, len(source), rows):
        part = slice(first, first + rows)
        product = torch.mm(source[part], target.t())
        # infinity would become NaN in a lookup
        out[part] = product.clamp_(-_FLOAT16_MAX, _FLOAT16_MAX)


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
