"""Infer from histograms of masks which pixel values are foreground, background and void.

The entry point is `detect_encoding`, which has a branch for saliency maps, for grey or alpha
levels, and for colours. `choice` is a value of `--masks-as`, `DARK_BACKGROUND`, or None to detect
everything. `find_background` judges by the values at the image `border`.

A histogram's `codes` are the distinct values in ascending order. `pixels` counts each value
everywhere, and `interior` among equal neighbours: objects fill areas, while soft edges are thin
lines. Void pixels are unlabelled. A centre is a colour that fills areas, around which compression
scatters similar colours.

A new convention of values gets no rule here: users name their values with `--class`.
"""

from collections.abc import Sequence
from typing import Literal

import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets.masks import mask_decoding
from vsodpipe.datasets.masks.mask_decoding import MaskEncoding
from vsodpipe.datasets.masks.mask_values import (
    NOISE_LEVELS,
    VOID,
    Histogram,
    MaskStats,
    is_lossy_file,
    merge_histograms,
)
from vsodpipe.errors import DataError
from vsodpipe.runtime.python_call import spell_options

MAX_OBJECT_ID = 31
"""Up to this maximum, levels are object numbers, as no soft mask is so dark."""
MAX_CENTRES = 64
"""Maximum number of colours that fill areas in a mask; natural images have more."""
VOID_GREY = 220
"""Grey level of the PASCAL VOC colour for void."""
MOTS_IDS = range(1000, 3000)
"""The IDs of MOTS: 1000 times the class, car or pedestrian, plus the instance."""
MOTS_VOID = 10000
"""The ID of the ignore region in MOTS."""
VOC_GREYS = frozenset((38, 75, 113, 15, 53, 90, 128, 19, 57, 94, 133, 34, 72, 109, 147))
"""Grey levels of the PASCAL VOC colours of the first 15 objects."""
MIN_INTERIOR_SHARE = 0.3
"""Fraction of their pixels that must be interior for levels to be objects, not soft edges."""
MAX_THIN_INTERIOR_SHARE = 0.1
"""A colour with a smaller fraction of interior pixels occurs only in thin lines."""
MAX_PHOTO_INTERIOR_SHARE = 0.2
"""A natural image has a smaller fraction of its pixels in uniform areas."""
MAX_PHOTO_EXTREME_SHARE = 0.8
"""A natural image has a smaller fraction of its pixels near its lowest and highest level."""
MIN_BACKGROUND_SHARE = 0.1
"""Fraction of the pixels of a noisy colour mask that must have exactly the background colour."""
MIN_CENTRE_SHARE = 0.002
"""Fraction of the interior pixels that a colour needs to count as an object or the background."""
HALF_CONTRAST = 0x808080
"""XORed with a colour, it gives one that is 128 levels away."""
DARK_BACKGROUND = "dark background"
"""Internal choice: detect the encoding, but assume a dark background."""
MIN_USUAL_FOREGROUND = 0.001
"""Fraction of the pixels below which a mask counts as nearly empty."""


def detect_encoding(
    stats: Sequence[MaskStats], choice: str | None, are_saliency_maps: bool
) -> tuple[MaskEncoding, int]:
    """Return (encoding, number of objects or 0 if unknown), given the statistics of some files."""
    alpha = merge_histograms([file.get_histogram("alpha") for file in stats])
    in_alpha = len(alpha.codes) > 1 and not any(file.has_opaque_mask for file in stats)
    by_alpha = choice == "alpha" or (choice in (None, DARK_BACKGROUND) and in_alpha)
    if are_saliency_maps:
        return _detect_saliency_encoding(stats, by_alpha)
    if by_alpha:
        return _detect_level_encoding("alpha", stats, choice=None)
    if any(file.is_coloured for file in stats):
        return _detect_colour_encoding(stats, choice)
    return _detect_level_encoding("grey", stats, choice)


def _detect_saliency_encoding(
    stats: Sequence[MaskStats], by_alpha: bool
) -> tuple[MaskEncoding, int]:
    """Return the encoding of predictions: probabilities, unless they must be object numbers."""
    if not by_alpha and any(file.is_coloured for file in stats):
        merged = merge_histograms([file.get_histogram("colour") for file in stats])
        centres = _find_colour_centres(merged)
        is_image = _has_blended_values(merged) or _has_many_similar_colours(merged, centres)
        if is_image or 0 not in merged.codes:  # a colour map such as viridis has no black
            coloured = next(file.file for file in stats if file.is_coloured)
            raise DataError(
                f"{coloured}: expected a grey map, got a colour image. Save maps in grey, with "
                'matplotlib: imsave(..., cmap="gray", vmin=0, vmax=1).'
            )
        encoding = MaskEncoding("colour", has_varying_palettes=_do_palettes_vary(stats))
        return encoding, int((merged.codes != 0).sum())
    by: Literal["grey", "alpha"] = "alpha" if by_alpha else "grey"
    merged = merge_histograms([file.get_histogram(by) for file in stats])
    high = int(merged.codes[-1])
    # maps with little saliency are dim too, but these levels are not object numbers
    are_numbers = high == 1 or by_alpha or any(file.has_steps for file in stats)
    if 0 < high <= MAX_OBJECT_ID and are_numbers and _fills_areas(merged):
        return MaskEncoding(by), len(merged.codes) - 1
    is_binary = len(merged.codes) == 2 and merged.codes[0] == 0 and high <= mask_decoding.THRESHOLD
    white = 255 if high <= 255 else 2**16 - 1
    return MaskEncoding(by, 0, high if is_binary else white), 0


def _fills_areas(histogram: Histogram) -> bool:
    """Return whether the levels between lowest and highest fill areas, and are thus objects.

    Soft edges and noise are thin lines.
    """
    between = slice(1, -1)
    return bool(
        histogram.interior[between].sum() >= MIN_INTERIOR_SHARE * histogram.pixels[between].sum()
    )


def _is_noisy_binary(histogram: Histogram, stats: Sequence[MaskStats]) -> bool:
    """Return whether the levels are black and white, which compression has shifted in blocks.

    Exact IDs beside a white void have no level just below white.
    """
    levels = histogram.codes[histogram.codes > NOISE_LEVELS]
    is_nearly_white = len(levels) > 0 and 255 - NOISE_LEVELS <= levels[0] < 255
    return bool(is_nearly_white) and all(is_lossy_file(file.file) for file in stats)


def _detect_level_encoding(
    by: Literal["grey", "alpha"], stats: Sequence[MaskStats], choice: str | None
) -> tuple[MaskEncoding, int]:
    """Return the encoding of grey or alpha masks, and the number of objects (0 if unknown)."""
    histograms = [file.get_histogram(by) for file in stats]
    merged = merge_histograms(histograms)
    low, high = int(merged.codes[0]), int(merged.codes[-1])
    if low == high:  # all empty, or all full
        if choice == "black" and low:
            return MaskEncoding(by, low, 0), 0
        return MaskEncoding(by, 0, low or 255), 0
    if choice in (None, DARK_BACKGROUND) and (photo := _find_natural_image(stats, histograms)):
        raise DataError(
            f"{photo.file}: looks like a photograph, not a mask. Check the folder of masks. If it "
            f"is a mask, use {spell_options(masks_as='white')}."
        )

    # Each object may have a level of its own: an exact ID, or a level with soft edges.
    if choice in (None, DARK_BACKGROUND, "objects"):
        if not _has_blended_values(merged):
            is_voc = set(merged.codes.tolist()) - {0, VOID_GREY} <= VOC_GREYS
            has_several_objects = len(merged.codes) > 2 and _fills_areas(merged)
            has_several_objects = has_several_objects or any(file.is_numbered for file in stats)
            has_several_objects = has_several_objects and not _is_noisy_binary(merged, stats)
            if choice == "objects" or high <= MAX_OBJECT_ID or is_voc or has_several_objects:
                return _detect_id_encoding(by, histograms, choice)
        elif high <= 255:
            centres = _find_colour_centres(merged)
            if len(centres) > 2:
                return _detect_soft_objects(by, histograms, centres, choice)

    # Otherwise the mask is binary. Round to the two extremes, and decide which is the background.
    if low <= NOISE_LEVELS and 255 - NOISE_LEVELS <= high <= 255:
        low, high = 0, 255
    binarised = [
        histogram.regroup(np.where(histogram.codes * 2 > low + high, high, low))
        for histogram in histograms
    ]
    background = find_background(binarised, low, choice)
    return MaskEncoding(by, background, low + high - background), 0


def _detect_soft_objects(
    by: Literal["grey", "alpha"],
    histograms: Sequence[Histogram],
    centres: NDArray[np.int64],
    choice: str | None,
) -> tuple[MaskEncoding, int]:
    """Return the encoding and the number of objects with soft edges around the levels `centres`."""
    histograms = [
        histogram.regroup(_snap_to_centres(histogram.codes, centres)) for histogram in histograms
    ]
    background = find_background(histograms, int(centres.min()), choice)
    objects = set(centres.tolist()) - {background}
    nearest = min(objects, key=lambda level: abs(level - background))
    return MaskEncoding(by, background, nearest), len(objects)


def _find_natural_image(
    stats: Sequence[MaskStats], histograms: Sequence[Histogram]
) -> MaskStats | None:
    """Return the first file that looks like a natural image, None if there is none.

    Masks have uniform areas, and most pixels of soft or noisy ones are near their two levels.
    """
    for file, histogram in zip(stats, histograms, strict=True):
        codes = histogram.codes
        total = histogram.pixels.sum()
        margin = (codes[-1] - codes[0]) / 16
        is_extreme = (codes <= codes[0] + margin) | (codes >= codes[-1] - margin)
        is_textured = histogram.interior.sum() < MAX_PHOTO_INTERIOR_SHARE * total
        if is_textured and histogram.pixels[is_extreme].sum() < MAX_PHOTO_EXTREME_SHARE * total:
            return file
    return None


def _detect_id_encoding(
    by: Literal["grey", "alpha"], histograms: Sequence[Histogram], choice: str | None
) -> tuple[MaskEncoding, int]:
    """Return the encoding of masks whose levels are object IDs, and the number of objects."""
    merged = merge_histograms(histograms)
    background = find_background(histograms, int(merged.codes[0]), choice)
    ids = set(merged.codes.tolist()) - {background}
    void = None if choice == "objects" else find_void(ids)
    encoding = MaskEncoding(by, background, None, void if void != background else None)
    return encoding, len(ids - {void})


def find_void(ids: set[int]) -> int | None:
    """Return the number that marks void pixels, given the numbers besides the background.

    Three conventions mark void: white beside small IDs, PASCAL VOC's grey, and MOTS's ID.
    """
    white = 2**16 - 1 if 2**16 - 1 in ids else 255
    if ids - {white} and max(ids - {white}) <= MAX_OBJECT_ID:
        return white
    if ids - {VOID_GREY} and ids - {VOID_GREY} <= VOC_GREYS:
        return VOID_GREY
    if ids - {MOTS_VOID} and all(n in MOTS_IDS for n in ids - {MOTS_VOID}):
        return MOTS_VOID
    return None


def _detect_colour_encoding(
    stats: Sequence[MaskStats], choice: str | None
) -> tuple[MaskEncoding, int]:
    """Return the encoding of colour masks, and the number of objects."""
    histograms = [file.get_histogram("colour") for file in stats]
    merged = unsnapped = merge_histograms(histograms)
    centres = _find_colour_centres(merged)
    is_noisy = _has_blended_values(merged) or _has_many_similar_colours(merged, centres)
    if is_noisy:
        if not 0 < len(centres) <= MAX_CENTRES:
            raise _make_natural_image_error(stats)
        if len(centres) == 1:
            centres = np.append(centres, _find_small_object_colour(merged, int(centres[0])))
        histograms = [
            histogram.regroup(_snap_to_centres(histogram.codes, centres))
            for histogram in histograms
        ]
        merged = merge_histograms(histograms)
    background = find_background(histograms, 0, choice)
    colours_of_entry_0 = {file.palette[0] for file in stats if 0 in file.palette}
    if background not in merged.codes and len(colours_of_entry_0) == 1 and not is_noisy:
        (background,) = colours_of_entry_0  # number 0 need not be black
    # the background of a mask has one colour, that of a natural image many
    has_flat_background = (
        unsnapped.pixels[unsnapped.codes == background].sum()
        > MIN_BACKGROUND_SHARE * unsnapped.pixels.sum()
    )
    if is_noisy and choice in (None, DARK_BACKGROUND) and not has_flat_background:
        raise _make_natural_image_error(stats)
    object_colours = set(merged.codes.tolist()) - {background}
    void = None
    if choice != "objects":
        void_colour = _choose_void_colour(stats)
        if object_colours - {void_colour} and void_colour != background:  # an object must remain
            void = void_colour
    object_colours -= {void}
    nearest = min(
        object_colours,
        key=lambda code: int(mask_decoding.compute_colour_distance(np.array(code), background)),
        default=None,
    )
    if is_noisy:  # without a colour of the foreground, the noise would count as objects
        foreground = background ^ HALF_CONTRAST if nearest is None else nearest
        return MaskEncoding("colour", background, foreground, void), len(object_colours)
    encoding = MaskEncoding("colour", background, None, void, _do_palettes_vary(stats))
    return encoding, len(object_colours)


def _choose_void_colour(stats: Sequence[MaskStats]) -> int:
    """Return the colour of palette entry 255 if all other IDs are small, else PASCAL VOC's void."""
    object_ids = {number for file in stats for number in file.palette} - {0, 255}
    last_colour = max(file.palette.get(255, 0) for file in stats)
    has_small_ids = bool(object_ids) and max(object_ids) <= MAX_OBJECT_ID
    return last_colour if last_colour and has_small_ids else VOID


def _do_palettes_vary(stats: Sequence[MaskStats]) -> bool:
    """Return whether files give a colour different palette entries, or only some have a palette.

    Programs that make PNG files smaller give each file a palette of its own.
    """
    entries = {entry for file in stats for entry in file.palette.items()}
    some_lack_palette = any(file.is_coloured and not file.palette for file in stats)
    return bool(entries) and (
        some_lack_palette or len({colour for _, colour in entries}) < len(entries)
    )


def _make_natural_image_error(stats: Sequence[MaskStats]) -> DataError:
    return DataError(
        f"{stats[0].file}: looks like a photograph, not a mask. Check the folder of masks."
    )


def _has_blended_values(histogram: Histogram) -> bool:
    """Return whether most colours are only in thin lines, from soft edges or compression."""
    thin = int((histogram.interior < MAX_THIN_INTERIOR_SHARE * histogram.pixels).sum())
    return thin > max(3, len(histogram.codes) - thin)


def _has_many_similar_colours(histogram: Histogram, centres: NDArray[np.int64]) -> bool:
    """Return whether many colours are nearly equal, as in natural images and after compression."""
    return len(histogram.codes) > 4 * len(centres) + 4


def _find_colour_centres(histogram: Histogram) -> NDArray[np.int64]:
    """Return the clearly different colours that fill areas, largest area first."""
    order = np.argsort(-histogram.interior)
    order = order[histogram.interior[order] > 0]
    codes = histogram.codes[order]
    interior_counts = histogram.interior[order]
    min_count = MIN_CENTRE_SHARE * interior_counts.sum()
    centres: list[int] = []
    while len(codes) and len(centres) <= MAX_CENTRES:
        is_far = mask_decoding.compute_colour_distance(codes, int(codes[0])) > 2 * NOISE_LEVELS
        if interior_counts[~is_far].sum() > min_count:
            centres.append(int(codes[0]))
        codes = codes[is_far]
        interior_counts = interior_counts[is_far]
    return np.array(centres, np.int64)


def _find_small_object_colour(histogram: Histogram, background: int) -> NDArray[np.int64]:
    """Return the colour (1,) of objects that are too small to fill an area; (0,) without any.

    Compression blurs such an object and rings around it. So this is the median of the pixels that
    have at least half of the largest contrast.
    """
    contrast = mask_decoding.compute_colour_distance(histogram.codes, background)
    order = np.argsort(contrast)
    order = order[contrast[order] > max(2 * NOISE_LEVELS, contrast.max() / 2)]
    counts = histogram.pixels[order].cumsum()
    return histogram.codes[order[counts >= counts.max(initial=0) / 2][:1]]


def _snap_to_centres(codes: NDArray[np.int64], centres: NDArray[np.int64]) -> NDArray[np.int64]:
    """Return the nearest of the colours `centres` for each of `codes`."""
    return centres[
        np.argmin(
            [mask_decoding.compute_colour_distance(codes, int(centre)) for centre in centres],
            axis=0,
        )
    ]


class UnclearMasksError(DataError):
    """The encoding of the masks is ambiguous."""


def find_background(histograms: Sequence[Histogram], default: int, choice: str | None) -> int:
    """Return the value of the background: `default`, unless another one fills the image borders.

    Raises UnclearMasksError if the borders are ambiguous.
    """
    merged = merge_histograms(histograms)
    is_candidate = (merged.codes != default) & (merged.codes != VOID)
    if choice in ("white", DARK_BACKGROUND) or not is_candidate.any():
        return default
    light_value = int(merged.codes[is_candidate][np.argmax(merged.border[is_candidate])])
    if choice == "black":
        return light_value
    border_shares = [
        _measure_border_share(histogram, default, light_value) for histogram in histograms
    ]
    if default not in merged.codes:
        return light_value if np.mean([share for share, _ in border_shares]) > 0.5 else default
    # Each file that shows both values votes, by how much of its border is light. Specks count
    # only if all files that are not blank have just specks, which are then the objects.
    voting_shares = [share for share, rarer in border_shares if rarer > MIN_USUAL_FOREGROUND]
    with_specks = [share for share, rarer in border_shares if rarer]
    if not voting_shares and len(with_specks) == sum(len(h.codes) > 1 for h in histograms):
        voting_shares = with_specks
    if not voting_shares:
        return default
    light_vote = float(np.mean([_vote_for_light_background(share) for share in voting_shares]))
    if 0.25 <= light_vote <= 0.75:
        raise UnclearMasksError(
            "may have large light objects, or dark objects on a light background. Choose with "
            f"{spell_options(masks_as='white')} or {spell_options(masks_as='black')}."
        )
    return light_value if light_vote > 0.75 else default


def _vote_for_light_background(border_share: float) -> float:
    """Return a file's vote from 0 to 1, given the share of its border that is light."""
    if border_share > 0.9:
        return 1.0
    return 0.5 if border_share > 0.7 else 0.0


def _measure_border_share(
    histogram: Histogram, default: int, candidate: int
) -> tuple[float, float]:
    """Return the share of `candidate` at the border, and that of the rarer value in the image."""
    least = min(histogram.pixels[histogram.codes == code].sum() for code in (default, candidate))
    border = histogram.border if histogram.border.any() else histogram.pixels  # it may be all void
    at_border = border[histogram.codes == candidate].sum() / border.sum()
    return float(at_border), float(least / histogram.pixels.sum())
