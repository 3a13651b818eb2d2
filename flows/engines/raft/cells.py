"""Compute only those correlations that RAFT looks up, in time and memory linear in the pixels.

A source pixel needs its products with a *window* of 2r+2 by 2r+2 target pixels on each level. The
target is divided into square *cells*, and all windows that begin in one cell lie within its
*patch*. So windows are sorted by cell, and one matrix product with the patch serves a *group* of
them. A cell has at most one group that is not full, which bounds the cost for any flow.

Shapes: m source pixels, L levels, C channels. In windows and patches, x varies along the first
axis, as in torchvision's `index_pyramid`.
"""

from collections.abc import Sequence

import torch
import torch.nn.functional as F
from torch import Tensor

from vsodpipe.runtime.devices import copy_to_device

MAX_GROUP_SIZE = 64
"""Windows in one matrix product."""


def multiply_into(out: Tensor, left: Tensor, right: Tensor) -> None:
    """Write the product of two matrices, or of two batches of them, into `out`."""
    multiply = torch.mm if out.ndim == 2 else torch.bmm
    # On macOS 14, torch before 2.14 does not write a product into a slice (pytorch issue 193385).
    if out.device.type == "mps":
        out.copy_(multiply(left, right))
    else:
        multiply(left, right, out=out)


class CellGrid:
    """The cells of some pyramid levels of `sizes` (h, w), for windows of a `radius`."""

    cell_side = 8
    """Pixels. With smooth flow, a cell of the finest level then fills one group. Smaller cells
    waste fewer products, but more patches have to be copied."""
    block_bytes = 2**28
    """Patches that are copied at once. Each block takes three kernel launches."""

    def __init__(self, sizes: Sequence[tuple[int, int]], radius: int, device: torch.device) -> None:
        self._radius = radius
        self._window_side = 2 * radius + 2
        self._patch_side = self.cell_side + self._window_side - 1
        patches = []
        layouts = []
        first_pixel = first_cell = 0
        for h, w in sizes:
            x = self._list_patch_coordinates(w, device)[None, :, :, None]
            y = self._list_patch_coordinates(h, device)[:, None, None, :]
            is_inside = (x >= 0) & (x < w) & (y >= 0) & (y < h)
            patches.append(torch.where(is_inside, first_pixel + y * w + x, -1))
            rows, columns = is_inside.shape[:2]
            layouts.append((first_cell, columns, w, h))
            first_cell += rows * columns
            first_pixel += h * w
        pixels = torch.cat([level.flatten(2).flatten(0, 1) for level in patches])
        self._patch_pixels = pixels.clamp(min=0)
        """The rows of the target's features in each cell's patch, (cells, patch_side ** 2)."""
        self._patch_weights = (pixels >= 0).float()
        """0 where a patch is outside its level, and else 1."""
        layout = copy_to_device(torch.tensor(layouts, device="cpu"), device)
        self._first_cells = layout[:, 0]
        self._cells_per_row = layout[:, 1]
        self._limits = layout[:, 2:].float()
        steps = torch.arange(self._window_side, device=device)
        self._window_offsets = (steps[:, None] * self._patch_side + steps).flatten()

    def correlate(self, source: Tensor, target: Tensor, pixels: Tensor) -> Tensor:
        """Return the windows around `pixels` as (m * L, 2r+2, 2r+2), with 0 outside the levels.

        `pixels`, (m, L, 2), are whole (x, y) on each level for the `source` features, (m, C).
        `target` has the features of the levels one after another.
        """
        cells, offsets = self._locate_windows(pixels)
        cells, order = cells.sort(stable=True)
        group_size, group_count = self._size_groups(cells)
        rank_in_cell = torch.arange(len(cells), device=cells.device)
        rank_in_cell -= torch.searchsorted(cells, cells)
        rank_in_group = rank_in_cell % group_size
        groups = (rank_in_group == 0).cumsum(0) - 1
        slots = groups * group_size + rank_in_group
        # Unused slots multiply source pixel 0, and unused groups cell 0. Nothing reads the results.
        group_cells = cells.new_zeros(group_count).scatter_(0, groups, cells)
        members = cells.new_zeros(group_count, group_size)
        members.view(-1).scatter_(0, slots, order // pixels.shape[1])
        products = self._multiply_groups(source, target, members, group_cells)
        starts = torch.empty_like(slots).scatter_(0, order, slots) * self._patch_side**2 + offsets
        index = (starts[:, None] + self._window_offsets).view(-1)
        windows = products.view(-1).index_select(0, index)
        return windows.view(-1, self._window_side, self._window_side)

    def _list_patch_coordinates(self, length: int, device: torch.device) -> Tensor:
        """Return the coordinates of each patch along an axis, (cells, patch_side).

        The cells reach far enough that the first and the last window are wholly outside.
        """
        starts = torch.arange(-self._window_side, length + 1, self.cell_side, device=device)
        return starts[:, None] + torch.arange(self._patch_side, device=device)

    def _locate_windows(self, pixels: Tensor) -> tuple[Tensor, Tensor]:
        """Return the cell of each window, and where it begins in that patch; both (m * L,)."""
        # Windows further outside see the same zeros. NaN comes back in the interpolation.
        corners = (pixels.nan_to_num() - self._radius).minimum(self._limits)
        corners = (corners + self._window_side).clamp_(min=0).long()
        column, row = (corners // self.cell_side).unbind(2)
        x, y = (corners % self.cell_side).unbind(2)
        cells = self._first_cells + row * self._cells_per_row + column
        return cells.flatten(), (x * self._patch_side + y).flatten()

    def _size_groups(self, sorted_cells: Tensor) -> tuple[int, int]:
        """Return the size of a group, and how many groups hold all windows."""
        # enough for any flow, since counting would wait for the device
        return MAX_GROUP_SIZE, len(sorted_cells) // MAX_GROUP_SIZE + len(self._patch_pixels)

    def _multiply_groups(
        self, source: Tensor, target: Tensor, members: Tensor, cells: Tensor
    ) -> Tensor:
        """Return the products of `members`, (groups, size), with the patches of their `cells`."""
        patch_pixels = self._patch_pixels.index_select(0, cells)
        products = source.new_empty(*members.shape, self._patch_side**2)
        patch_bytes = self._patch_side**2 * target.shape[1] * target.element_size()
        block = max(1, self.block_bytes // patch_bytes)
        for rows, columns, out in zip(
            members.split(block), patch_pixels.split(block), products.split(block), strict=True
        ):
            multiply_into(out, F.embedding(rows, source), F.embedding(columns, target).mT)
        return products.mul_(self._patch_weights.index_select(0, cells)[:, None])
