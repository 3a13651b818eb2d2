"""Detect how the masks of a dataset are encoded, from several of its files.

A survey examines a few evenly spaced files: their values, whether these fill areas (objects) or
thin lines (soft edges), and which value is at the border (the background). If the result is
ambiguous, it raises an error that names the option to decide. The entry point is `survey_masks`,
and `report_surveys` prints its results. Void pixels are unlabelled. A centre is a colour that fills
areas, around which compression scatters similar colours.

The detection works on histograms. Their `codes` are the distinct values in ascending order, and
`pixels`, `interior` and `border` count each value: everywhere, among equal neighbours, and at the
image border. `choice` is always one of `CHOICES`, `DARK_BACKGROUND`, or None to detect everything.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets.masks import cut_outs, mask_decoding, mask_values
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK, MaskEncoding
from vsodpipe.datasets.masks.mask_values import (
    NOISE_LEVELS,
    VOID,
    Histogram,
    MaskStats,
    compute_stats,
    merge_histograms,
)
from vsodpipe.errors import DataError, UsageError, few
from vsodpipe.io import images
from vsodpipe.runtime.progress import Reporter

CHOICES = ("white", "black", "objects", "alpha")
"""Values of `--masks-as`: foreground is light, dark, all but the background, or opaque."""
DARK_BACKGROUND = "dark background"
"""Internal choice: detect the encoding, but assume a dark background."""
SAMPLE_SIZE = 24
"""Number of files to examine."""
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
MIN_USUAL_FOREGROUND = 0.001
"""Foreground fraction below which a warning is shown."""
MAX_USUAL_FOREGROUND = 0.6
"""Foreground fraction above which a warning is shown."""
MAX_MISSED_SHARE = 0.1
"""Largest fraction of the examined files in which the detected encoding may miss the object."""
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


class UnclearMasksError(DataError):
    """The encoding of the masks is ambiguous."""


@dataclass(frozen=True, slots=True)
class Survey:
    """Result of a survey."""

    reading: MaskEncoding
    """The detected encoding."""
    foreground: float
    """Mean fraction of foreground pixels."""
    frames: int
    """Number of examined files."""
    exact: bool
    """Whether all files were examined."""
    objects: int = 0
    """Number of different objects, if they have their own numbers or colours."""
    doubtful_levels: tuple[int, ...] = ()
    """Grey levels that count as objects beside white, but may mean that a pixel has no label."""


def report_surveys(
    name: str,
    surveys: Sequence[Survey],
    reporter: Reporter,
    what: str = "masks",
    *,
    is_known: bool = False,
) -> None:
    """Print how masks are read, and their fraction of foreground. Warn if either is doubtful.

    Args:
        name: The name of the dataset.
        surveys: One survey of the dataset, or one for each video.
        reporter: Receives the message.
        what: What the message calls the files; `maps` for saliency maps.
        is_known: Whether the user knows the encoding already, so that only warnings are printed.
    """
    if not surveys:
        return
    encodings = _list_encodings(surveys)
    share = float(np.average([s.foreground for s in surveys], weights=[s.frames for s in surveys]))
    words = _describe_share(share, all(part.exact for part in surveys))
    text = f"{name}: {what}: {', '.join(encodings)}, {words if share else 'all empty'}"
    if levels := sorted({level for part in surveys for level in part.doubtful_levels}):
        reporter.warn(
            f"{text}. Besides white, these grey levels count as foreground: "
            f"{few(list(map(str, levels)))}. If they mark shadows or unlabelled pixels, use "
            f"--masks-as white, which takes the levels above {mask_decoding.THRESHOLD}; else "
            "--masks-as objects."
        )
    elif MIN_USUAL_FOREGROUND <= share <= MAX_USUAL_FOREGROUND:
        if not is_known:
            reporter.say(text)
    else:
        mask_remedy = "use vsodpipe manifest --masks-as"
        remedy = "write white objects on black" if what == "maps" else mask_remedy
        reporter.warn(f"{text}. If that is wrong, {remedy}.")


def _list_encodings(surveys: Sequence[Survey]) -> list[str]:
    """Describe each encoding once, also if its videos have different numbers of objects."""
    counts_by_method: dict[str, dict[str, int]] = {}
    for survey in surveys:
        text = describe_encoding(survey.reading, survey.objects)
        method = text.rpartition(" by ")[2]  # `colour` for `3 objects by colour`
        counts_by_method.setdefault(method, {})[text] = survey.objects
    descriptions = []
    for counts in counts_by_method.values():
        text = max(counts, key=counts.__getitem__)  # the description with the most objects
        descriptions.append(f"up to {text}" if len(counts) > 1 else text)
    return descriptions


def report_maps(name: str, survey: Survey, reporter: Reporter, *, are_ours: bool) -> None:
    """Report what is unusual about the saliency maps in the folder `name`.

    `are_ours` says that vsodpipe wrote the maps, so the user is not told to change their encoding.
    """
    is_usual = survey.reading == WHITE_ON_BLACK
    share = survey.foreground
    if not are_ours or MIN_USUAL_FOREGROUND <= share <= MAX_USUAL_FOREGROUND:
        report_surveys(name, [survey], reporter, "maps", is_known=is_usual)
        return
    finding = f"have {_describe_share(share, survey.exact)}, which is unusual"
    if not share:
        finding = f"have no pixel above {mask_decoding.THRESHOLD}"
    reading = "" if is_usual else f" They are read as {describe_encoding(survey.reading)}."
    reporter.warn(f"{name}: the saliency maps {finding}.{reading}")


def _describe_share(share: float, is_exact: bool) -> str:
    about = "" if is_exact else "about "
    decimals = 0 if share >= 0.01 else 2
    return f"{about}{share * 100:.{decimals}f} % foreground"


def describe_encoding(encoding: MaskEncoding, objects: int = 0) -> str:
    """Describe `encoding`; `objects` is the number of different ones, 0 if unknown."""
    if cut_outs.is_lossy(encoding):
        return "the objects themselves, cut out of the frames"
    if encoding.by == "alpha":
        part = "the opaque part" if encoding.background == 0 else "the transparent part"
        return f"{part} (alpha channel)"
    if encoding.by == "grey" and encoding.foreground is not None:
        is_16_bit = (encoding.background, encoding.foreground) == (0, 2**16 - 1)
        if encoding == WHITE_ON_BLACK or is_16_bit:
            return "white on black"
        if encoding.background > encoding.foreground:
            return "black on white"
        if objects > 1:
            return f"{objects} objects by grey level"
        return f"level {encoding.foreground} on {encoding.background}"
    count = f"{objects} object{'s' if objects > 1 else ''}" if objects else "objects"
    return f"{count} by {'colour' if encoding.by == 'colour' else 'number'}"


def survey_masks(
    files: Sequence[str | Path],
    *,
    choice: str | None = None,
    expected: MaskEncoding | None = None,
    official: bool = False,
    maps: bool = False,
    frames: int = SAMPLE_SIZE,
    image_files: Sequence[str | Path] = (),
) -> Survey:
    """Detect how the masks of one dataset or video are encoded.

    Args:
        files: The mask files.
        choice: One of CHOICES, which settles ambiguities.
        expected: An encoding to use, unless it finds no foreground in files that are not empty.
        official: Whether this is a published dataset, and so has a dark background.
        maps: Whether the files are saliency maps, with probabilities as grey levels and no void.
        frames: The number of files to examine; four times as many if these are all empty.
        image_files: The frame of each mask, if known, to detect masks that are cut-outs of frames.

    Raises DataError if the encoding is ambiguous or differs between files, and for images that are
    not masks.
    """
    check_choice(choice)
    if not files:
        return Survey(WHITE_ON_BLACK, 0.0, 0, True)
    stats = [compute_stats(file) for file in images.sample_evenly(files, frames)]
    if len(stats) < len(files) and all(len(file.values.codes) == 1 for file in stats):
        stats = [compute_stats(file) for file in images.sample_evenly(files, 4 * frames)]
    expected_fits = (
        expected is not None and choice is None and not _find_missed_files(stats, expected)
    )
    encoding = expected or WHITE_ON_BLACK
    object_count = 0
    has_many_values = any(len(file.values.codes) > mask_values.MAX_MASK_COLOURS for file in stats)
    cut_out_encoding = None
    if not expected_fits and image_files and choice is None and has_many_values:
        # Masks have few values. These files may be frames whose background was painted over.
        cut_out_encoding = mask_values.detect_cut_outs(files, image_files)
    if cut_out_encoding:
        encoding = cut_out_encoding
        if cut_outs.is_lossy(cut_out_encoding):
            cut_outs.check_readable(files, image_files, cut_out_encoding)
    elif not expected_fits:
        try:
            encoding, object_count = _detect_encoding(
                stats, choice or (DARK_BACKGROUND if official else None), maps
            )
        except UnclearMasksError as error:
            raise UnclearMasksError(f"{Path(files[0]).parent}: the masks {error}") from error
        if not (choice or maps):
            _check_one_encoding(stats, encoding)
    return _summarise_survey(
        encoding, stats, len(files), object_count, is_settled=bool(choice or maps)
    )


def _check_one_encoding(stats: Sequence[MaskStats], encoding: MaskEncoding) -> None:
    """Raise UnclearMasksError if `encoding` misses the object in many files."""
    missed_files = _find_missed_files(stats, encoding)
    if len(missed_files) > MAX_MISSED_SHARE * len(stats):
        kind = describe_encoding(*_detect_encoding(missed_files[:1], choice="white", maps=False))
        raise UnclearMasksError(
            f"{missed_files[0].file}: this mask is {kind}, but others are "
            f"{describe_encoding(encoding)}. Import each kind as its own dataset: vsodpipe import "
            "--own"
        )


def measure_masks(
    files: Sequence[str | Path], encoding: MaskEncoding, *, is_settled: bool = True
) -> Survey:
    """Return the survey of `files` with a known `encoding`.

    Unless the encoding `is_settled`, the survey also lists grey levels that may not be objects.
    """
    stats = [compute_stats(file) for file in images.sample_evenly(files, SAMPLE_SIZE)]
    codes = merge_histograms([file.get_histogram(encoding.by) for file in stats]).codes
    is_foreground = mask_decoding.values_to_levels(codes, encoding) > mask_decoding.THRESHOLD
    objects = int(is_foreground.sum()) if encoding.foreground is None else 0
    return _summarise_survey(encoding, stats, len(files), objects, is_settled)


def _summarise_survey(
    encoding: MaskEncoding,
    stats: Sequence[MaskStats],
    file_count: int,
    object_count: int,
    is_settled: bool,
) -> Survey:
    """Build the Survey from the `stats` of a sample of `file_count` files; see `measure_masks`."""
    share = float(np.mean([file.measure_foreground(encoding) for file in stats]))
    doubtful = () if is_settled else _list_doubtful_levels(encoding, stats)
    return Survey(encoding, share, len(stats), len(stats) == file_count, object_count, doubtful)


def _list_doubtful_levels(encoding: MaskEncoding, stats: Sequence[MaskStats]) -> tuple[int, ...]:
    """Return the greys of masks that also have white objects, as in CDnet and in trimaps."""
    if encoding != MaskEncoding("grey"):
        return ()
    levels = merge_histograms([file.get_histogram("grey") for file in stats]).codes.tolist()
    has_white = levels[-1] == 255
    return tuple(level for level in levels if 0 < level < 255) if has_white else ()


def check_choice(choice: str | None) -> None:
    """Raise UsageError unless `choice` is a value of `--masks-as`."""
    if choice is not None and choice not in CHOICES:
        raise UsageError(f"--masks-as {choice}: expected one of {', '.join(CHOICES)}.")


def _detect_encoding(
    stats: Sequence[MaskStats], choice: str | None, maps: bool
) -> tuple[MaskEncoding, int]:
    """Return (encoding, number of objects). `maps` says that the files are saliency maps."""
    alpha = merge_histograms([file.get_histogram("alpha") for file in stats])
    in_alpha = len(alpha.codes) > 1 and not any(file.has_opaque_mask for file in stats)
    by_alpha = choice == "alpha" or (choice in (None, DARK_BACKGROUND) and in_alpha)
    if maps:
        return _detect_map_encoding(stats, by_alpha)
    if by_alpha:
        return _detect_level_encoding("alpha", stats, choice=None)
    if any(file.is_coloured for file in stats):
        return _detect_colour_encoding(stats, choice)
    return _detect_level_encoding("grey", stats, choice)


def _detect_map_encoding(stats: Sequence[MaskStats], by_alpha: bool) -> tuple[MaskEncoding, int]:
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


def _detect_level_encoding(
    by: Literal["grey", "alpha"], stats: Sequence[MaskStats], choice: str | None
) -> tuple[MaskEncoding, int]:
    """Return the encoding of grey or alpha masks, and the number of objects (0 if unknown)."""
    histograms = [file.get_histogram(by) for file in stats]
    merged = merge_histograms(histograms)
    low, high = int(merged.codes[0]), int(merged.codes[-1])
    if low == high:  # all empty, or all full
        return MaskEncoding(by, 0, low or 255), 0
    if choice in (None, DARK_BACKGROUND) and (photo := _find_natural_image(stats, histograms)):
        raise DataError(
            f"{photo.file}: looks like a photograph, not a mask. Check the folder of masks. If it "
            "is a mask, use --masks-as white."
        )

    # Each object may have a level of its own: an exact ID, or a level with soft edges.
    if choice in (None, DARK_BACKGROUND, "objects"):
        if not _has_blended_values(merged):
            is_voc = set(merged.codes.tolist()) - {0, VOID_GREY} <= VOC_GREYS
            has_several_objects = len(merged.codes) > 2 and _fills_areas(merged)
            has_several_objects = has_several_objects or any(file.is_numbered for file in stats)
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
    background = _find_background(binarised, low, choice)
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
    background = _find_background(histograms, int(centres.min()), choice)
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
    background = _find_background(histograms, int(merged.codes[0]), choice)
    ids = set(merged.codes.tolist()) - {background}
    void = None
    if choice != "objects":
        # Three conventions mark void: white beside small IDs, PASCAL VOC's grey, and MOTS's ID.
        white = 2**16 - 1 if 2**16 - 1 in ids else 255
        if ids - {white} and max(ids - {white}) <= MAX_OBJECT_ID:
            void = white
        elif ids - {VOID_GREY} and ids - {VOID_GREY} <= VOC_GREYS:
            void = VOID_GREY
        elif ids - {MOTS_VOID} and all(n in MOTS_IDS for n in ids - {MOTS_VOID}):
            void = MOTS_VOID
    encoding = MaskEncoding(by, background, None, void if void != background else None)
    return encoding, len(ids - {void})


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
        histograms = [
            histogram.regroup(_snap_to_centres(histogram.codes, centres))
            for histogram in histograms
        ]
        merged = merge_histograms(histograms)
    background = _find_background(histograms, 0, choice)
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
        key=lambda c: int(mask_decoding.compute_colour_distance(np.array(c), background)),
        default=None,
    )
    if is_noisy:
        return MaskEncoding("colour", background, nearest, void), len(object_colours)
    return MaskEncoding("colour", background, None, void, _do_palettes_vary(stats)), len(
        object_colours
    )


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


def _snap_to_centres(codes: NDArray[np.int64], centres: NDArray[np.int64]) -> NDArray[np.int64]:
    """Return the nearest of the colours `centres` for each of `codes`."""
    return centres[
        np.argmin(
            [mask_decoding.compute_colour_distance(codes, int(centre)) for centre in centres],
            axis=0,
        )
    ]


def _find_background(histograms: Sequence[Histogram], default: int, choice: str | None) -> int:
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
    # Each file that shows both values votes, by how much of its border is light.
    voting_shares = [share for share, is_both in border_shares if is_both]
    if not voting_shares:
        return default
    light_vote = float(np.mean([_vote_for_light_background(share) for share in voting_shares]))
    if 0.25 <= light_vote <= 0.75:
        raise UnclearMasksError(
            "may have large light objects, or dark objects on a light background. Choose with "
            "--masks-as white or --masks-as black."
        )
    return light_value if light_vote > 0.75 else default


def _vote_for_light_background(border_share: float) -> float:
    """Return a file's vote from 0 to 1, given the share of its border that is light."""
    if border_share > 0.9:
        return 1.0
    return 0.5 if border_share > 0.7 else 0.0


def _measure_border_share(histogram: Histogram, default: int, candidate: int) -> tuple[float, bool]:
    """Return the share of `candidate` at the border, and whether the image has both values."""
    least = min(histogram.pixels[histogram.codes == code].sum() for code in (default, candidate))
    at_border = histogram.border[histogram.codes == candidate].sum() / histogram.border.sum()
    return float(at_border), least > MIN_USUAL_FOREGROUND * histogram.pixels.sum()


def _find_missed_files(stats: Sequence[MaskStats], encoding: MaskEncoding) -> list[MaskStats]:
    """Return the files that seem to have an object, but in which `encoding` finds no foreground.

    A file seems to have an object if it has two to four values, and none is the void colour.
    """
    with_objects = [file for file in stats if 1 < len(file.get_histogram(encoding.by).codes) <= 4]
    without_void = [f for f in with_objects if not (f.is_coloured and VOID in f.values.codes)]
    return [file for file in without_void if not file.measure_foreground(encoding)]
