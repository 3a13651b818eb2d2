"""Measure mask files for `mask_survey`, which detects their encoding.

`compute_stats` counts how often each value occurs: in all, inside uniform areas, and at the image
border. `detect_cut_outs` recognises cut-outs: copies of the frames in which everything but the
objects has one colour.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import reduce
from pathlib import Path
from typing import Any, NamedTuple

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets.masks import mask_decoding
from vsodpipe.io import images
from vsodpipe.io.files import read_bytes

NOISE_LEVELS = 16
"""Differences up to this many levels may come from compression."""
VOID = 0xE0E0C0
"""The colour of void (255) in the palette of PASCAL VOC, which DAVIS also uses."""
CUT_OUT_NOISE_LEVELS = 24
"""Largest difference between a cut-out and its frame, as the cut-out is compressed once more."""
CUT_OUT_CONTRAST = 0x202020
"""XORed with the background of lossy cut-outs, it gives a foreground colour 32 levels away."""
CUT_OUT_SAMPLE_SIZE = 6
"""Number of cut-outs to compare with their frames."""
MAX_MASK_COLOURS = 32
"""A cut-out of a natural image has more distinct colours than this, a mask fewer."""
MIN_EXPLAINED_SHARE = 0.98
"""Fraction of a cut-out's pixels that must equal the frame or the background colour."""
MIN_EXPLAINED_SHARE_LOSSY = 0.95
"""The same for cut-outs in JPEG or WebP files."""
MIN_EQUAL_OBJECT_SHARE = 0.6
"""Fraction of the object's pixels in a cut-out that must equal the frame."""
MIN_STEP_SHARE = 0.1
"""Fraction of the edge pixels that must be next to 0 for `has_steps`."""
_NEIGHBOURHOOD = np.ones((3, 3), np.uint8)


class Histogram(NamedTuple):
    """A histogram: the n distinct values of an image, and their pixel counts; all are (n,)."""

    codes: NDArray[np.int64]
    """The distinct values in ascending order: grey levels, alpha levels, or colours 0xRRGGBB."""
    pixels: NDArray[np.float64]
    """Number of all pixels with each value."""
    interior: NDArray[np.float64]
    """Number of pixels whose neighbours have the same value."""
    border: NDArray[np.float64]
    """Number of pixels at the border of the image."""

    def drop_codes(self, codes: Any) -> Histogram:
        kept = ~np.isin(self.codes, codes)
        return Histogram(self.codes[kept], *(counts[kept] for counts in self[1:]))

    def regroup(self, codes: NDArray[Any]) -> Histogram:
        """Return a histogram in which value i becomes `codes[i]`; counts of equal values add up."""
        if (codes[:-1] < codes[1:]).all():
            return self._replace(codes=codes)
        unique, inverse = np.unique(codes, return_inverse=True)
        counts = (
            np.bincount(inverse, column, len(unique))
            for column in (self.pixels, self.interior, self.border)
        )
        return Histogram(unique, *(column.astype(np.float64) for column in counts))


@dataclass(frozen=True, slots=True)
class MaskStats:
    """Statistics of one file."""

    file: str
    is_coloured: bool
    is_numbered: bool
    """Whether it has a palette in which colours repeat, so that only the numbers matter."""
    values: Histogram
    """The histogram of the colours if the file `is_coloured`, else of the grey levels."""
    alpha: Histogram | None
    has_opaque_mask: bool
    """Whether the mask is in the colours, not in alpha: the opaque part has both background
    (black or void) and other values."""
    has_steps: bool
    """Whether values jump from 0 to 2 or more. Object IDs do, but dim saliency maps fade out."""
    palette: dict[int, int]
    """The colour of each entry of the palette that is used."""
    entries: Histogram | None = None
    """The histogram of the indices, if the file has a palette of colours."""

    def get_histogram(self, by: str) -> Histogram:
        """Return the histogram of the values of this `mask_decoding.Kind`."""
        if by == "number":
            return self.entries or self.get_histogram("grey")
        if by == "alpha":
            opaque = np.full(self.values.codes.shape, 255)
            return self.alpha or self.values.regroup(opaque)
        if by == "grey" and self.is_coloured:
            return self.values.regroup(mask_decoding.colours_to_grey(self.values.codes))
        if by == "colour" and not self.is_coloured:
            return self.values.regroup(np.minimum(self.values.codes, 255) * 0x010101)
        return self.values

    def drop_void(self, void: mask_decoding.PixelValues) -> MaskStats:
        """Return the statistics of the pixels that are not `void`; there may be none."""
        codes = np.array(void.codes)
        entries = [n for n, c in self.palette.items() if (n if void.by == "number" else c) in codes]
        are_colours = void.by == "colour" or self.entries is not None
        if self.entries is not None:
            codes = np.array([self.palette[entry] for entry in entries], np.int64)
        if are_colours and not self.is_coloured:  # the histogram has grey levels
            codes = codes[codes % 0x010101 == 0] & 255
        return replace(
            self,
            values=self.values.drop_codes(codes),
            entries=self.entries and self.entries.drop_codes(entries),
        )

    def measure_foreground(self, encoding: mask_decoding.MaskEncoding) -> float:
        """Return the fraction of foreground pixels."""
        histogram = self.get_histogram(encoding.by)
        is_foreground = (
            mask_decoding.values_to_levels(histogram.codes, encoding) > mask_decoding.THRESHOLD
        )
        return float(histogram.pixels[is_foreground].sum() / histogram.pixels.sum())


def compute_stats(file: str | Path) -> MaskStats:
    """Read a mask file and return its statistics."""
    return summarise_pixels(file, mask_decoding.decode_pixels(file, read_bytes(file)))


def summarise_pixels(file: str | Path, pixels: mask_decoding.Pixels) -> MaskStats:
    is_coloured = _is_coloured(pixels)
    index_image, codes = _index_values(pixels, is_coloured)
    if is_coloured and pixels.index is None:  # compression adds noise to a colour image
        interior = _find_interior(pixels.values, NOISE_LEVELS)
    else:
        interior = _find_interior(index_image, 0)
    histogram = _build_histogram(index_image, codes, interior)
    alpha = None
    has_opaque_mask = False
    if pixels.alpha is not None:
        opacity = pixels.alpha if pixels.index is None else pixels.alpha[pixels.index]
        alpha = _build_histogram(opacity, np.arange(256), _find_interior(opacity, 0))
        opaque = np.bincount(index_image[opacity > mask_decoding.THRESHOLD], minlength=len(codes))
        opaque_background = opaque[np.isin(codes, (0, VOID))].sum()
        has_opaque_mask = len(histogram.codes) <= 256 and bool(0 < opaque_background < opaque.sum())
    palette = {}
    if pixels.index is not None:
        colours = mask_decoding.extract_values(pixels, "colour")
        palette = {number: int(colours[number]) for number in _list_entries(index_image)}
    entries = None
    if pixels.has_colour_palette:
        entries = _build_histogram(index_image, np.arange(256), interior)
    return MaskStats(
        file=str(file),
        is_coloured=is_coloured,
        is_numbered=pixels.index is not None and not pixels.is_rgb,
        values=histogram,
        alpha=alpha,
        has_opaque_mask=has_opaque_mask,
        has_steps=not is_coloured and _has_steps(index_image, interior),
        palette=palette,
        entries=entries,
    )


def _list_entries(index_image: NDArray[Any]) -> list[int]:
    """Return the palette entries that an image uses, in ascending order."""
    entries: list[int] = np.flatnonzero(_count_values(index_image.reshape(-1))).tolist()
    return entries


def _is_coloured(pixels: mask_decoding.Pixels) -> bool:
    """Return whether the channels differ by more than compression noise."""
    if not pixels.is_rgb:
        return False
    values = pixels.values
    colours = values if pixels.index is None else values[None, _list_entries(pixels.index)]
    red, green, blue = (np.ascontiguousarray(colours[..., channel]) for channel in range(3))
    return any(int(cv2.absdiff(red, channel).max()) > NOISE_LEVELS for channel in (green, blue))


def _index_values(
    pixels: mask_decoding.Pixels, is_coloured: bool
) -> tuple[NDArray[Any], NDArray[Any]]:
    """Return (index image (H, W), table of values), so that `table[index]` is a pixel's value."""
    values = mask_decoding.extract_values(pixels, "colour" if is_coloured else "grey")
    if pixels.index is not None:
        return pixels.index, values
    if not is_coloured:
        return values, np.arange(2 ** (8 * values.dtype.itemsize))
    codes, indices = np.unique(values, return_inverse=True)
    if len(codes) > 2**16:  # quantise to 5 bits per channel
        codes, quantised = np.unique(codes & 0xF8F8F8, return_inverse=True)
        indices = quantised[indices]
    return indices.reshape(pixels.values.shape[:2]).astype(np.uint16), codes


def _has_steps(index_image: NDArray[Any], interior: NDArray[np.bool_]) -> bool:
    """Return whether many edge pixels jump from 0 to 2 or more; see `MaskStats.has_steps`."""
    edge = (index_image > 1) & ~interior
    is_next_to_zero = cv2.erode(index_image, _NEIGHBOURHOOD) == 0
    return bool(np.count_nonzero(edge & is_next_to_zero) > MIN_STEP_SHARE * np.count_nonzero(edge))


def _find_interior(image: NDArray[Any], noise: int) -> NDArray[np.bool_]:
    """Return where pixels differ from their neighbours by at most `noise`, bool (H, W)."""
    spread = cv2.morphologyEx(image, cv2.MORPH_GRADIENT, _NEIGHBOURHOOD)
    interior: NDArray[np.bool_] = reduce(np.maximum, cv2.split(spread)) <= noise
    return interior


def _build_histogram(
    index_image: NDArray[Any], codes: NDArray[Any], is_interior: NDArray[np.bool_]
) -> Histogram:
    """Count the values `codes[index_image]` in the whole image, its interior and its border."""
    border = np.concatenate(
        [index_image[0], index_image[-1], index_image[1:-1, 0], index_image[1:-1, -1]]
    )
    parts = (index_image.reshape(-1), index_image[~is_interior], border)
    pixels, edges, border_pixels = (_count_values(part, len(codes)) for part in parts)
    counts = (pixels, pixels - edges, border_pixels)
    is_used = pixels > 0
    histogram = Histogram(codes[is_used].astype(np.int64), *(column[is_used] for column in counts))
    return histogram.regroup(histogram.codes)  # a palette may have any order


def _count_values(values: NDArray[Any], length: int = 0) -> NDArray[np.float64]:
    """Return `np.bincount` of a vector, ten times as fast for the long runs of a mask."""
    is_start = np.ones(len(values), bool)
    np.not_equal(values[1:], values[:-1], out=is_start[1:])
    starts = np.flatnonzero(is_start)
    run_lengths = np.diff(starts, append=len(values))
    return np.bincount(values[starts], run_lengths, length).astype(np.float64)


def merge_histograms(histograms: Sequence[Histogram]) -> Histogram:
    """Return the histogram of several images."""
    codes, *counts = (np.concatenate(column) for column in zip(*histograms, strict=True))
    return Histogram(codes, *counts).regroup(codes)


def is_lossy_file(file: str | Path) -> bool:
    """Return whether compression may have changed a mask. Frames of mask videos are WebP files."""
    return str(file).lower().endswith((*images.JPEG_SUFFIXES, ".webp"))


def detect_cut_outs(
    files: Sequence[str | Path], frames: Sequence[str | Path]
) -> mask_decoding.MaskEncoding | None:
    """Return the encoding of mask `files` that are cut-outs of their `frames`, else None.

    All sampled files that have an object must be cut-outs with the same background colour.
    """
    is_lossy = is_lossy_file(files[0])
    backgrounds = set()
    step = math.ceil(len(files) / CUT_OUT_SAMPLE_SIZE)
    for position in range(0, len(files), step):
        candidate = images.read_image(files[position])
        frame = images.read_image(frames[position])
        if candidate.shape != frame.shape:
            return None
        if (candidate == candidate[0, 0]).all():  # no object in this frame
            continue
        background = _find_cut_out_background(candidate, frame, is_lossy)
        if background is None:
            return None
        backgrounds.add(background)
    if len(backgrounds) != 1:
        return None
    (background,) = backgrounds
    # Without compression noise, every other colour is foreground, which None stands for.
    foreground = background ^ CUT_OUT_CONTRAST if is_lossy else None
    return mask_decoding.MaskEncoding("colour", background, foreground)


def _find_cut_out_background(
    candidate: NDArray[np.uint8], frame: NDArray[np.uint8], is_lossy: bool
) -> int | None:
    """Return the background colour 0xRRGGBB if `candidate` is a cut-out of `frame`, else None."""
    is_grey = (candidate == candidate[..., :1]).all()
    if is_grey:  # a grey copy lies between the frame's darkest and brightest channel
        frame = np.clip(candidate, frame.min(axis=2)[..., None], frame.max(axis=2)[..., None])
    equals_frame = np.abs(candidate.astype(np.int16) - frame).max(axis=2) <= CUT_OUT_NOISE_LEVELS
    if equals_frame.all():
        return None

    # The background is the most frequent colour among the pixels that differ from the frame.
    codes = mask_decoding.extract_values(mask_decoding.Pixels(candidate), "colour")
    colours, counts = np.unique(codes[~equals_frame], return_counts=True)
    background = int(colours[np.argmax(counts)])
    is_background = mask_decoding.compute_colour_distance(codes, background) <= CUT_OUT_NOISE_LEVELS

    # The remaining pixels must have many colours, and show the frame.
    if is_lossy:  # compression spares the brightness more than the colours
        brightness = (cv2.cvtColor(image, cv2.COLOR_RGB2GRAY) for image in (candidate, frame))
        equals_frame = cv2.absdiff(*brightness) <= CUT_OUT_NOISE_LEVELS
    is_plain_mask = len(np.unique(codes[~is_background])) < MAX_MASK_COLOURS
    min_explained = MIN_EXPLAINED_SHARE_LOSSY if is_lossy else MIN_EXPLAINED_SHARE
    if is_plain_mask or np.mean(equals_frame | is_background) < min_explained:
        return None
    if np.mean(equals_frame[~is_background]) < MIN_EQUAL_OBJECT_SHARE:  # a small, noisy mask
        return None
    return background
