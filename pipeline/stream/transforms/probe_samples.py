"""Render the synthetic samples with which `probe.py` checks a user's transform.

A `Scene` is a static background for each key of a sample (`img`, `gt`, `flow`, ...). `Patches` are
small squares drawn at the same pixels of all keys, to show where the transform moves each key.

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
_CELL_SIDES = 5
"""Side of a grid cell, in patch sides. Each cell has one patch, so any crop shows a few."""
_NOISE_LEVELS = (50, 90)
"""Range of the noise in an image, of 255."""
_BRIGHT_LEVELS = 100
"""What the bright fields of a chessboard add to the noise. A patch swaps bright and dark, which
keeps the histogram, so that autocontrast and equalisation change no other pixel."""
_FIELDS = 4
"""Fields of that chessboard along the short side of a frame."""


def is_backward(key: str) -> bool:
    """Return whether a key of flow leads to the previous frame."""
    return "backward" in key


class Patches:
    """Squares of `side` pixels at random places of a frame of `size` (H, W)."""

    def __init__(self, size: tuple[int, int], side: int, seed: int) -> None:
        self.side = side
        self._size = size
        rng = np.random.default_rng(seed)
        cell = _CELL_SIDES * side
        cells = [length // cell + 3 for length in size]  # with a margin to shift in
        self._canvas = np.zeros((cells[0] * cell, cells[1] * cell), bool)
        corners = cell * np.argwhere(np.ones(cells))
        for top, left in corners + rng.integers(0, cell // 2, corners.shape):
            self._canvas[top : top + side, left : left + side] = True
        self._origin = side + rng.integers(0, cell, 2)

    def render(self, right: int = 0, down: int = 0) -> NDArray[np.bool_]:
        """Return their pixels, (H, W), after a shift by at most `side`."""
        top, left = self._origin - (down, right)
        return self._canvas[top : top + self._size[0], left : left + self._size[1]]


class Scene:
    """Samples with the keys, shapes, dtypes and memory layout of a real `sample`.

    The `types` of the keys decide their content, so any dtype and any channels will do.
    """

    def __init__(self, sample: Mapping[str, Tensor], types: Mapping[str, type[Tensor]]) -> None:
        first = next(iter(sample.values()))
        self.size = (first.shape[-2], first.shape[-1])
        self.frames = len(first) if first.ndim == 4 else 1
        self.keys = tuple(sample)
        self.flow_channels = {k: v.shape[-3] for k, v in sample.items() if types[k] is Flow}
        """The keys of flow, with 2 for vectors and 3 for images."""
        self._background = {}
        self._patch = {}
        for key, like in sample.items():
            background, patch = _render_contents(key, like, types[key])
            self._background[key] = torch.empty_like(like).copy_(background)
            self._patch[key] = patch.to(like.dtype).expand(like.shape[-3:])

    def render_background(self) -> dict[str, Tensor]:
        """Return a new sample without patches."""
        return {key: value.clone() for key, value in self._background.items()}

    def render_patches(
        self, pixels: NDArray[np.bool_], frame: int, *, with_flow: bool
    ) -> dict[str, Tensor]:
        """Return a new sample with `pixels` changed in one frame: of all keys, or all but flow."""
        sample = self.render_background()
        rows, columns = np.nonzero(pixels)
        for key, value in sample.items():
            if with_flow or key not in self.flow_channels:
                image = value[frame] if value.ndim == 4 else value
                image.numpy()[:, rows, columns] = self._patch[key].numpy()[:, rows, columns]
        return sample


def _render_contents(key: str, like: Tensor, kind: type[Tensor]) -> tuple[Tensor, Tensor]:
    """Return the values of a key outside of patches and inside; both broadcast to (C, H, W)."""
    level = 1 / 255 if like.is_floating_point() else 1
    if kind is Flow:
        motion = -MOTION if is_backward(key) else MOTION
        if is_vectors(like):
            return torch.zeros(()), torch.from_numpy(motion).view(2, 1, 1)
        colour = torch.from_numpy(flow_to_picture(motion.reshape(1, 1, 2))).view(3, 1, 1)
        return torch.tensor(255) * level, colour * level
    if kind is fast_types.Mask:
        mask = torch.zeros(like.shape[-2:])
        mask[0, 0] = mask[-1, -1] = 1  # so that patches do not change its bounding box
        return mask, torch.ones(())
    noise = np.random.default_rng(0).integers(*_NOISE_LEVELS, like.shape[-3:], np.uint8)
    rows, columns = np.indices(like.shape[-2:]) // max(1, min(like.shape[-2:]) // _FIELDS)
    is_bright = (rows + columns) % 2 == 1
    background, patch = (
        noise + np.uint8(_BRIGHT_LEVELS) * field for field in (is_bright, ~is_bright)
    )
    return torch.from_numpy(background) * level, torch.from_numpy(patch) * level
