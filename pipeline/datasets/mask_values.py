"""What mask files contain: values, with the number and position of their pixels, or frames."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets import masks
from vsodpipe.io import images
from vsodpipe.io.files import read_bytes

NEAR = 16
"""Differences up to this many levels may come from compression."""
VOID = 0xE0E0C0
"""The colour of void (255) in the palette of PASCAL VOC, which DAVIS also uses."""
CLOSE = 24
"""The same for parts of a frame, which are compressed once more."""
EDGE = 0x202020
"""In cut-outs, difference of the foreground from the background; what is nearer is noise."""
COMPARED = 6
"""Number of cut-outs to compare with their frames."""
COLOURS = 32
"""A photograph of an object has more, a mask fewer."""


class Table(NamedTuple):
    """The n distinct values of an image, and the number of pixels of each; all are (n,)."""

    codes: NDArray[np.int64]
    pixels: NDArray[np.float64]
    inner: NDArray[np.float64]
    """Number of pixels whose neighbours have the same value."""
    border: NDArray[np.float64]
    """Number of pixels at the border of the image."""

    def grouped(self, codes: NDArray[Any]) -> Table:
        """Replace the values by `codes` (n,), and merge equal ones."""
        unique, place = np.unique(codes, return_inverse=True)
        counts = (np.bincount(place, column, len(unique)) for column in self[1:])
        return Table(unique, *(column.astype(np.float64) for column in counts))


@dataclass(frozen=True, slots=True)
class Look:
    """Statistics of one file."""

    file: str
    is_coloured: bool
    is_numbered: bool
    """Whether it has a palette in which colours repeat, so that only the numbers matter."""
    values: Table
    alpha: Table | None
    is_drawn: bool
    """Whether the opaque part has both black or void and other values."""
    has_steps: bool
    """Whether levels above 1 are next to 0, as for object numbers, but not for dim maps."""
    numbers: frozenset[int]
    """Used entries of the palette."""
    last: int
    """Colour of palette entry 255, if used."""

    def table(self, by: str) -> Table:
        if by == "alpha":
            opaque = np.array([255])
            return self.alpha or self.values.grouped(
                np.broadcast_to(opaque, self.values.codes.shape)
            )
        if by == "grey" and self.is_coloured:
            return self.values.grouped(masks.grey_of(self.values.codes))
        if by == "colour" and not self.is_coloured:
            return self.values.grouped(np.minimum(self.values.codes, 255) * 0x010101)
        return self.values

    def foreground(self, reading: masks.Reading) -> float:
        """Return the share of foreground pixels."""
        table = self.table(reading.by)
        inside = masks.of_values(table.codes, reading) > masks.CUT
        return float(table.pixels[inside].sum() / table.pixels.sum())


def look(file: str | Path) -> Look:
    found = masks.pixels(file, read_bytes(file))
    values = found.values
    is_coloured = False
    if found.is_rgb:  # the channels must differ by more than compression noise
        colours = values if found.index is None else values[None, np.unique(found.index)]
        red, *others = (np.ascontiguousarray(colours[..., channel]) for channel in range(3))
        is_coloured = any(int(cv2.absdiff(red, other).max()) > NEAR for other in others)
    is_numbered = found.index is not None and not found.is_rgb
    codes = masks.values_for(found, "colour" if is_coloured else "grey")
    plane = codes if found.index is None else found.index
    if is_coloured and found.index is None:
        codes, place = np.unique(codes, return_inverse=True)
        if len(codes) > 2**16:
            codes, fewer = np.unique(codes & 0xF8F8F8, return_inverse=True)
            place = fewer[place]
        plane = place.reshape(values.shape[:2]).astype(np.uint16)
    elif found.index is None:
        codes = np.arange(2 ** (8 * plane.dtype.itemsize))
    # compression adds noise to the areas of a colour image
    picture, noise = (values, NEAR) if is_coloured and found.index is None else (plane, 0)
    calm = _calm(picture, noise)
    table = _count(plane, codes, calm)
    alpha, is_drawn = None, False
    if found.alpha is not None:
        clearness = found.alpha if found.index is None else found.alpha[found.index]
        alpha = _count(clearness, np.arange(256), _calm(clearness, 0))
        seen = np.bincount(plane[clearness > masks.CUT], minlength=len(codes))
        drawn = seen[np.isin(codes, (0, VOID))].sum()
        is_drawn = len(table.codes) <= 256 and bool(0 < drawn < seen.sum())
    used = frozenset(np.unique(plane).tolist()) if found.index is not None else frozenset()
    last = int(masks.values_for(found, "colour")[255]) if 255 in used else 0
    steps = False
    if not is_coloured:
        edge = (plane > 1) & ~calm
        beside_0 = cv2.erode(plane, np.ones((3, 3), np.uint8)) == 0
        steps = bool((edge & beside_0).sum() > 0.1 * edge.sum())
    return Look(str(file), is_coloured, is_numbered, table, alpha, is_drawn, steps, used, last)


def _calm(picture: NDArray[Any], noise: int) -> NDArray[np.bool_]:
    """Return where pixels differ from their neighbours by at most `noise`, bool (H, W)."""
    around = np.ones((3, 3), np.uint8)
    spread = np.atleast_3d(cv2.dilate(picture, around) - cv2.erode(picture, around))
    calm: NDArray[np.bool_] = spread.max(axis=2) <= noise
    return calm


def _count(plane: NDArray[Any], codes: NDArray[Any], inner: NDArray[np.bool_]) -> Table:
    """Return the table of `plane` (H, W), in which n stands for the value `codes[n]`."""
    border = np.concatenate([plane[0], plane[-1], plane[1:-1, 0], plane[1:-1, -1]])
    parts = (plane.reshape(-1), plane[inner], border)
    counts = [np.bincount(part, minlength=len(codes)).astype(np.float64) for part in parts]
    used = counts[0] > 0
    table = Table(codes[used].astype(np.int64), *(column[used] for column in counts))
    return table.grouped(table.codes)


def merged(tables: Sequence[Table]) -> Table:
    """Return the table of several images."""
    codes, *counts = (np.concatenate(column) for column in zip(*tables, strict=True))
    return Table(codes, *counts).grouped(codes)


def cut_out(files: Sequence[str | Path], frames: Sequence[str | Path]) -> masks.Reading | None:
    """Return how to read `files` if they are cut-outs from `frames`, None if they are not."""
    is_lossy = str(files[0]).lower().endswith((*images.JPEG_SUFFIXES, ".webp"))
    grounds = set()
    spaced = slice(None, None, -(-len(files) // COMPARED))
    for file, frame in list(zip(files, frames, strict=True))[spaced]:
        picture, whole = images.read_image(file), images.read_image(frame)
        if picture.shape != whole.shape:
            return None
        if (picture == picture[0, 0]).all():  # no object in this frame
            continue
        if (picture == picture[..., :1]).all():  # grey, between the darkest and brightest channel
            whole = np.clip(picture, whole.min(axis=2)[..., None], whole.max(axis=2)[..., None])
        is_equal = np.abs(picture.astype(np.int16) - whole).max(axis=2) <= CLOSE
        codes = masks.values_for(masks.Pixels(picture), "colour")
        surroundings = codes[~is_equal]
        if not len(surroundings):
            return None
        colours, counts = np.unique(surroundings, return_counts=True)
        ground = int(colours[np.argmax(counts)])
        is_ground = masks.distance(codes, ground) <= CLOSE
        if is_lossy:  # compression spares the brightness more than the colours
            brightness = (cv2.cvtColor(image, cv2.COLOR_RGB2GRAY) for image in (picture, whole))
            is_equal = cv2.absdiff(*brightness) <= CLOSE
        is_mask = len(np.unique(codes[~is_ground])) < COLOURS
        if is_mask or np.mean(is_equal | is_ground) < (0.95 if is_lossy else 0.98):
            return None
        if np.mean(is_equal[~is_ground]) < 0.6:  # a small, noisy mask
            return None
        grounds.add(ground)
    if len(grounds) != 1:
        return None
    (ground,) = grounds
    return masks.Reading("colour", ground, ground ^ EDGE if is_lossy else None)
