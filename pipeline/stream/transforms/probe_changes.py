"""Image analysis for `probe.py`, which checks that a transform keeps masks and flow aligned.

The probe transforms a synthetic sample without and with small squares, the *patches*. `find_change`
subtracts the two results to locate the patches. `do_patches_overlap` compares their positions in
two keys, such as `img` and `gt`. `measure_geometry` estimates the local rotation and scale, and
`read_flow` reads the flow at the patches, which must agree with that geometry.

Shapes: n patches, T frames of a clip, C channels, H W rows and columns.
"""

from dataclasses import dataclass
from functools import cache, cached_property, reduce
from typing import Any, NamedTuple

import cv2
import numpy as np
from numpy.typing import NDArray
from torch import Tensor

from vsodpipe.flows.colour import flow_to_picture

Floats = NDArray[np.floating[Any]]
Pixels = NDArray[np.uint8]
"""(H, W) of 0 and 1."""

MIN_SIDE = 8
"""Length below which an axis is not one of space."""
MIN_AREA = 20
"""Pixels that a transformed patch needs for its place and its shift to be measured."""
_MIN_STRENGTH = 0.4
"""Share of the largest change from which a pixel belongs to a patch."""
_MAX_COVERAGE = 0.25
"""Share of a frame that may change. Patches cover 4 %; more comes from a global effect."""
_MAX_OPPOSITE_SLOPES = 0.2
"""Share of the texture's gradients that may change sign. With another geometry, half of them do."""
_MIN_OVERLAP = 0.5
"""Share of the changed pixels of one key that lie on those of another, if they moved together."""
_MAX_AREA_RATIO = 1.15
"""By how much the area of a patch may change with a shift; otherwise a part of it is hidden."""
_MIN_COLOUR_MATCH = 0.98
"""Cosine between a colour and the nearest hue of the colour wheel, in a flow image."""
_NEIGHBOURS = np.ones((3, 3), np.uint8)


def view_as_image(value: Tensor) -> Tensor | None:
    """Return a result as (..., H, W), also if its channels come last; None if it is no image."""
    value = value.as_subclass(Tensor).detach().cpu()
    if value.ndim >= 3 and value.shape[-1] < MIN_SIDE:
        value = value.movedim(-1, -3)
    return value if value.ndim >= 2 and min(value.shape[-2:]) >= MIN_SIDE else None


def find_change(before: Tensor, after: Tensor) -> "Change | None":
    """Return what differs between two results (..., H, W) of a key; None if nothing does."""
    if before.shape != after.shape:
        return None
    is_clip = before.ndim == 4
    pairs = _find_different_slices(before, after) if is_clip else {0: (before, after)}
    if len(pairs) > 1 and before.shape[1] > 1:
        # only one frame has patches, so this may be a clip (C, T, H, W)
        transposed = _find_different_slices(before.transpose(0, 1), after.transpose(0, 1))
        if len(transposed) == 1:
            pairs = transposed
            before = before.transpose(0, 1)
    planes = {frame: [*map(_to_planes, pair)] for frame, pair in pairs.items()}
    differences = {frame: second - first for frame, (first, second) in planes.items()}
    strengths = {frame: np.abs(values).max(0) for frame, values in differences.items()}
    for strength in strengths.values():
        strength[~np.isfinite(strength)] = 0
    peaks = {frame: strength.max() for frame, strength in strengths.items()}
    frames = [frame for frame, peak in peaks.items() if peak > max(peaks.values()) / 2]
    if not frames:
        return None
    return Change(
        shape=tuple(before.shape),
        frames=frozenset(frames if is_clip else ()),
        background=planes[frames[0]][0][0],
        difference=differences[frames[0]],
        strength=reduce(np.maximum, (strengths[frame] for frame in frames)),
    )


def _find_different_slices(before: Tensor, after: Tensor) -> dict[int, tuple[Tensor, Tensor]]:
    """Return the slices along the first axis that differ, by their index."""
    pairs = enumerate(zip(before, after, strict=True))
    return {index: (first, second) for index, (first, second) in pairs if not first.equal(second)}


def _to_planes(value: Tensor) -> Floats:
    return value.reshape(-1, *value.shape[-2:]).contiguous().float().numpy()


@dataclass
class Change:
    """What the patches have changed in one key."""

    shape: tuple[int, ...]
    frames: frozenset[int]
    """The frames that have changed in a clip (T, C, H, W); empty for any other shape."""
    background: Floats
    """The first channel of the first of these frames without patches, (H, W)."""
    difference: Floats
    """What the patches add to all channels of that frame, (C, H, W)."""
    strength: Floats
    """The largest change of each pixel in any frame and channel, (H, W)."""

    @cached_property
    def pixels(self) -> Pixels:
        """The pixels of the patches. Weak changes, as from another contrast, do not count."""
        smooth = cv2.blur(self.strength, (3, 3))
        return np.asarray(smooth > smooth.max() * _MIN_STRENGTH, np.uint8)

    def shows_patches(self) -> bool:
        """Return whether the change consists of patches that are large enough, and nothing else.

        That is not so if they are cropped, or if the transform's geometry depends on the content.
        """
        if self.pixels.mean() > _MAX_COVERAGE:
            return False
        areas = cv2.connectedComponentsWithStats(self.pixels)[2][1:, cv2.CC_STAT_AREA]
        return 2 * areas[areas >= MIN_AREA].sum() > areas.sum() and self._has_same_texture()

    def _has_same_texture(self) -> bool:
        slopes = np.diff(self.background) * np.diff(self.background + self.difference[0])
        return bool(np.count_nonzero(slopes < 0) <= _MAX_OPPOSITE_SLOPES * np.count_nonzero(slopes))


def do_patches_overlap(first: Change, second: Change) -> bool:
    """Return whether the patches of two keys lie on each other, at the coarser of their sizes.

    One may cover only a part of the other, as after erasing, or in an edge map.
    """
    height, width = np.minimum(first.shape[-2:], second.shape[-2:]).tolist()
    maps = [
        cv2.resize(change.pixels * 255, (width, height), interpolation=cv2.INTER_AREA) > 0
        for change in (first, second)
    ]
    for inner, outer in (maps, maps[::-1]):
        widened = cv2.dilate(outer.astype(np.uint8), _NEIGHBOURS)
        if np.count_nonzero(widened[inner]) >= _MIN_OVERLAP * np.count_nonzero(inner):
            return True
    return False


class LocalGeometry(NamedTuple):
    """What a transform does around each patch that is fully visible."""

    centres: NDArray[np.intp]
    """(n, 2), x and y in the result."""
    jacobians: Floats
    """(n, 2, 2); their columns are what a step to the right and a step down have become."""


def measure_geometry(start: Change, right: Change, down: Change, shift: int) -> LocalGeometry:
    """Return the geometry that the same patches show before and after two shifts, in pixels."""
    maps = [change.pixels for change in (start, right, down)]
    count, labels = cv2.connectedComponents(cv2.dilate(maps[0] | maps[1] | maps[2], _NEIGHBOURS))
    areas = np.zeros((len(maps), count))
    centres = np.zeros((len(maps), count, 2))
    for number, pixels in enumerate(maps):
        rows, columns = np.nonzero(pixels)
        owners = labels[rows, columns]
        areas[number] = np.bincount(owners, minlength=count)
        sums = [np.bincount(owners, coordinates, count) for coordinates in (columns, rows)]
        centres[number] = np.stack(sums, 1) / np.maximum(areas[number, :, None], 1)
    is_whole = (areas.min(0) >= MIN_AREA) & (areas.max(0) <= _MAX_AREA_RATIO * areas.min(0))
    is_whole[np.concatenate([labels[0], labels[-1], labels[:, 0], labels[:, -1]])] = False
    origin, *shifted = centres[:, is_whole]
    jacobians = np.stack([centre - origin for centre in shifted], -1) / shift
    return LocalGeometry(np.rint(origin).astype(np.intp), jacobians)


def read_flow(change: Change, centres: NDArray[np.intp]) -> Floats:
    """Return the flow (n, 2) at `centres`: vectors, or the directions that colours show.

    It is 0 where it cannot be read.
    """
    values: Floats = np.nan_to_num(change.difference[:, centres[:, 1], centres[:, 0]].T)
    if values.shape[1] == 2:
        return values
    directions, inks = _tabulate_colours()
    matches = normalise_rows(-values) @ inks.T  # the background is white
    flow: Floats = directions[matches.argmax(1)] * (
        matches.max(1, keepdims=True) > _MIN_COLOUR_MATCH
    )
    return flow


@cache
def _tabulate_colours() -> tuple[Floats, Floats]:
    """Return a unit vector for each degree, and what its colour takes from white, of length 1."""
    angles = np.radians(np.arange(360, dtype=np.float32))
    directions = np.stack([np.cos(angles), np.sin(angles)], 1)
    return directions, normalise_rows(255.0 - flow_to_picture(directions[None])[0])


def normalise_rows(vectors: Floats) -> Floats:
    """Return vectors (n, C) with length 1, or 0 if they had none."""
    unit: Floats = vectors / np.maximum(np.linalg.norm(vectors, axis=1, keepdims=True), 1e-12)
    return unit
