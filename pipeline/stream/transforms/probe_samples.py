"""Render the synthetic samples with which `probe.py` checks a user's transform.

A `ProbeScene` is a static background for each key of a sample (`img`, `gt`, `flow`, ...). `Patches`
are small squares drawn at the same pixels of all keys, to show where the transform moves each key.

Shapes: T frames of a clip, C channels, H W rows and columns.
"""

from collections.abc import Mapping

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor

from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.stream.transforms import fast_types
from vsodpipe.stream.transforms.clip_tensors import is_vectors
from vsodpipe.stream.transforms.tensor_types import Flow

MOTION = np.array([2.0, 1.0], np.float32)
"""The flow (u, v) of a patch, in pixels. Every flip and every transposition changes it."""
_CELL_TO_PATCH_RATIO = 5
"""Side of a grid cell, in patch sides. Each cell has one patch, so any crop shows a few."""
_NOISE_LEVELS = (50, 90)
"""Range of the noise in an image, of 255."""
_BRIGHT_LEVELS = 100
"""Each image is a noisy chessboard, whose bright squares are brighter by this many levels.

A patch swaps bright and dark. That keeps the histogram, so that autocontrast and equalisation
change no other pixel.
"""
_CHESSBOARD_SQUARES = 4
"""The number of chessboard squares along the short side of a frame."""


def is_backward(key: str) -> bool:
    """Return whether a key of a sample holds backward flow, as `flow_backward` does."""
    return "backward" in key


class Patches:
    """Squares of `side` pixels at random positions in a frame of `size` (H, W).

    They are drawn once on a larger canvas, one per grid cell. `render` crops the frame from it.
    """

    def __init__(self, size: tuple[int, int], side: int, seed: int) -> None:
        self.side = side
        self._size = size
        rng = np.random.default_rng(seed)
        cell_side = _CELL_TO_PATCH_RATIO * side
        grid_shape = [length // cell_side + 3 for length in size]  # with a margin to shift in
        self._canvas = np.zeros((grid_shape[0] * cell_side, grid_shape[1] * cell_side), bool)
        cell_indices = np.argwhere(np.ones(grid_shape))  # (row, column) of every cell
        corners = cell_side * cell_indices
        for top, left in corners + rng.integers(0, cell_side // 2, corners.shape):
            self._canvas[top : top + side, left : left + side] = True
        self._origin = side + rng.integers(0, cell_side, 2)

    def render(self, right: int = 0, down: int = 0) -> NDArray[np.bool_]:
        """Return the mask (H, W) of the patches, after a shift by at most `side` pixels."""
        top, left = self._origin - (down, right)
        return self._canvas[top : top + self._size[0], left : left + self._size[1]]


class ProbeScene:
    """Renders synthetic samples with the keys, shapes, dtypes and memory layout of a real `sample`.

    `types` says for each key whether it is an image, a mask or flow.
    """

    def __init__(self, sample: Mapping[str, Tensor], types: Mapping[str, type[Tensor]]) -> None:
        first = next(iter(sample.values()))
        self.size = (first.shape[-2], first.shape[-1])
        self.frame_count = len(first) if first.ndim == 4 else 1
        self.keys = tuple(sample)
        self.flow_channels = {k: v.shape[-3] for k, v in sample.items() if types[k] is Flow}
        """The keys of flow, with 2 for vectors and 3 for images."""
        self._background = {}
        self._patch_values = {}
        for key, template in sample.items():
            background, patch = _render_contents(key, template, types[key])
            self._background[key] = torch.empty_like(template).copy_(background)
            self._patch_values[key] = patch.to(template.dtype).expand(template.shape[-3:])

    def render_background(self) -> dict[str, Tensor]:
        """Return a new sample without patches."""
        return {key: value.clone() for key, value in self._background.items()}

    def render_patches(
        self, pixels: NDArray[np.bool_], frame: int, *, with_flow: bool
    ) -> dict[str, Tensor]:
        """Return a new sample with patches.

        Args:
            pixels: The mask of the patches, from `Patches.render`.
            frame: The only frame of a clip that gets patches.
            with_flow: Whether the flow gets patches too, like all other keys.
        """
        sample = self.render_background()
        rows, columns = np.nonzero(pixels)
        for key, value in sample.items():
            if with_flow or key not in self.flow_channels:
                image = value[frame] if value.ndim == 4 else value
                image.numpy()[:, rows, columns] = self._patch_values[key].numpy()[:, rows, columns]
        return sample


def _render_contents(
    key: str, template: Tensor, tensor_type: type[Tensor]
) -> tuple[Tensor, Tensor]:
    """Return (background, patch): a key's values outside and inside of patches.

    Flow is at rest outside, and `MOTION` inside. Masks are 0 and 1. Images are a noisy chessboard
    and its inverse. Both tensors broadcast to the (C, H, W) of `template`.
    """
    scale = 1 / 255 if template.is_floating_point() else 1
    if tensor_type is Flow:
        motion = -MOTION if is_backward(key) else MOTION
        if is_vectors(template):
            return torch.zeros(()), torch.from_numpy(motion).view(2, 1, 1)
        colour = torch.from_numpy(flow_to_picture(motion.reshape(1, 1, 2))).view(3, 1, 1)
        return torch.tensor(255) * scale, colour * scale
    if tensor_type is fast_types.Mask:
        mask = torch.zeros(template.shape[-2:])
        mask[0, 0] = mask[-1, -1] = 1  # so that patches do not change its bounding box
        return mask, torch.ones(())
    noise = np.random.default_rng(0).integers(*_NOISE_LEVELS, template.shape[-3:], np.uint8)
    square_side = max(1, min(template.shape[-2:]) // _CHESSBOARD_SQUARES)
    rows, columns = np.indices(template.shape[-2:]) // square_side
    is_bright = (rows + columns) % 2 == 1
    background = noise + np.uint8(_BRIGHT_LEVELS) * is_bright
    patch = noise + np.uint8(_BRIGHT_LEVELS) * ~is_bright
    return torch.from_numpy(background) * scale, torch.from_numpy(patch) * scale
