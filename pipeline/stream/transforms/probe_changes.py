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
"""The smallest height or width of an image; a shorter last axis is taken for channels."""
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


def find_change(before: Tensor, after: Tensor) -> PatchDifference | None:
    """Locate the patches in one key, by subtracting two results (..., H, W) of the transform.

    `before` is the result without patches, and `after` the one with them. Returns None if the two
    are equal, or differ in shape.
    """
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
    backgrounds = {}
    differences = {}
    strengths = {}
    for frame, (without_patches, with_patches) in pairs.items():
        backgrounds[frame] = _to_planes(without_patches)
        differences[frame] = _to_planes(with_patches) - backgrounds[frame]
        strength = np.abs(differences[frame]).max(0)
        strength[~np.isfinite(strength)] = 0
        strengths[frame] = strength
    # A frame has the patches if it changes more than half as much as the most changed frame.
    peaks = {frame: strength.max() for frame, strength in strengths.items()}
    frames = [frame for frame, peak in peaks.items() if peak > max(peaks.values()) / 2]
    if not frames:
        return None
    return PatchDifference(
        shape=tuple(before.shape),
        frames=frozenset(frames if is_clip else ()),
        background=backgrounds[frames[0]][0],
        difference=differences[frames[0]],
        strength=reduce(np.maximum, (strengths[frame] for frame in frames)),
    )


def _find_different_slices(before: Tensor, after: Tensor) -> dict[int, tuple[Tensor, Tensor]]:
    """Return the slices along the first axis that differ, by their index."""
    pairs = enumerate(zip(before, after, strict=True))
    return {index: (first, second) for index, (first, second) in pairs if not first.equal(second)}


def _to_planes(value: Tensor) -> Floats:
    """Return a tensor (..., H, W) as a float array (C, H, W)."""
    return value.reshape(-1, *value.shape[-2:]).contiguous().float().numpy()


@dataclass
class PatchDifference:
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
        _, _, statistics, _ = cv2.connectedComponentsWithStats(self.pixels)
        areas = statistics[1:, cv2.CC_STAT_AREA]  # component 0 is the background
        are_mostly_large = 2 * areas[areas >= MIN_AREA].sum() > areas.sum()
        return bool(are_mostly_large) and self._has_same_texture()

    def _has_same_texture(self) -> bool:
        """Return whether the background lies at the same pixels in both results."""
        slopes = np.diff(self.background) * np.diff(self.background + self.difference[0])
        return bool(np.count_nonzero(slopes < 0) <= _MAX_OPPOSITE_SLOPES * np.count_nonzero(slopes))


def do_patches_overlap(first: PatchDifference, second: PatchDifference) -> bool:
    """Return whether the patches of two keys lie on each other, at the coarser of their sizes.

    One may cover only a part of the other, as after erasing, or in an edge map.
    """
    height, width = np.minimum(first.shape[-2:], second.shape[-2:]).tolist()
    patch_masks = [
        cv2.resize(change.pixels * 255, (width, height), interpolation=cv2.INTER_AREA) > 0
        for change in (first, second)
    ]
    for inner, outer in (patch_masks, patch_masks[::-1]):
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


def measure_geometry(
    start: PatchDifference, right: PatchDifference, down: PatchDifference, shift: int
) -> LocalGeometry:
    """Measure how the transform maps small motions, from the centres of shifted patches.

    Args:
        start: The transformed patches.
        right: The same for patches that were drawn `shift` pixels further right.
        down: The same for patches that were drawn `shift` pixels further down.
        shift: That distance, before the transform.
    """
    patch_masks = [change.pixels for change in (start, right, down)]
    # The three positions of a patch touch each other, so they get one label.
    count, labels = cv2.connectedComponents(
        cv2.dilate(patch_masks[0] | patch_masks[1] | patch_masks[2], _NEIGHBOURS)
    )
    areas = np.zeros((len(patch_masks), count))
    centres = np.zeros((len(patch_masks), count, 2))
    for number, pixels in enumerate(patch_masks):
        rows, columns = np.nonzero(pixels)
        patch_of_pixel = labels[rows, columns].astype(np.intp)
        areas[number] = np.bincount(patch_of_pixel, minlength=count)
        sums = [np.bincount(patch_of_pixel, coordinates, count) for coordinates in (columns, rows)]
        centres[number] = np.stack(sums, 1) / np.maximum(areas[number, :, None], 1)
    is_whole = (areas.min(0) >= MIN_AREA) & (areas.max(0) <= _MAX_AREA_RATIO * areas.min(0))
    labels_at_border = np.concatenate([labels[0], labels[-1], labels[:, 0], labels[:, -1]])
    is_whole[labels_at_border] = False
    origin, *shifted = centres[:, is_whole]
    jacobians = np.stack([centre - origin for centre in shifted], -1) / shift
    return LocalGeometry(np.rint(origin).astype(np.intp), jacobians)


def read_flow(change: PatchDifference, centres: NDArray[np.intp]) -> Floats:
    """Return the flow (n, 2) at `centres`: vectors, or the directions that colours show.

    It is 0 where it cannot be read.
    """
    values: Floats = np.nan_to_num(change.difference[:, centres[:, 1], centres[:, 0]].T)
    if values.shape[1] == 2:
        return values
    directions, colour_offsets = _tabulate_colours()
    matches = normalise_rows(-values) @ colour_offsets.T  # the background is white
    is_flow_colour = matches.max(1, keepdims=True) > _MIN_COLOUR_MATCH
    flow: Floats = directions[matches.argmax(1)] * is_flow_colour
    return flow


@cache
def _tabulate_colours() -> tuple[Floats, Floats]:
    """Tabulate the colour wheel of flow images, one row per degree.

    Returns:
        The directions (360, 2), and white minus their colours (360, 3), both as unit vectors.
    """
    angles = np.radians(np.arange(360, dtype=np.float32))
    directions = np.stack([np.cos(angles), np.sin(angles)], 1)
    return directions, normalise_rows(255.0 - flow_to_picture(directions[None])[0])


def normalise_rows(vectors: Floats) -> Floats:
    """Return vectors (n, C) with length 1, or 0 if they had none."""
    unit: Floats = vectors / np.maximum(np.linalg.norm(vectors, axis=1, keepdims=True), 1e-12)
    return unit
