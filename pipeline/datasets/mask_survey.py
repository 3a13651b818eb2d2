"""Detect how the masks of a data set are encoded, from several of its files.

A survey examines a few evenly spaced files: their values, whether these fill areas (objects) or
thin lines (soft edges), and which value is at the border (the background). If the result is
ambiguous, it raises an error that names the option to decide.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets import cut_outs, mask_values, masks
from vsodpipe.datasets.mask_values import NEAR, VOID, Look, Table, look, merged
from vsodpipe.datasets.masks import PLAIN, Reading
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io import images
from vsodpipe.runtime.progress import Reporter

CHOICES = ("white", "black", "objects", "alpha")
"""Values of `--masks-as`: foreground is light, dark, all but the background, or opaque."""
DARK = "dark background"
"""Internal choice: detect the encoding, but assume a dark background."""
FRAMES = 24
"""Number of files to examine."""
NUMBERS = 31
"""Up to this maximum, levels are object numbers, as no soft mask is so dark."""
CENTRES = 64
"""Maximum number of colours that fill areas in a mask; photographs have more."""
VOID_GREY = 220
VOC_GREYS = frozenset((38, 75, 113, 15, 53, 90, 128, 19, 57, 94, 133, 34, 72, 109, 147))
"""Grey levels of the PASCAL VOC colours for void and for the first 15 objects."""
FEW, MANY = 0.001, 0.6
"""Usual range of the share of foreground; a warning is shown outside of it."""


class UnclearMasksError(DataError):
    """The encoding of the masks is ambiguous."""


@dataclass(frozen=True, slots=True)
class Survey:
    """Result of a survey."""

    reading: Reading
    foreground: float
    """Mean share of foreground pixels."""
    frames: int
    """Number of examined files."""
    exact: bool
    """Whether all files were examined."""
    objects: int = 0
    """Number of different objects, if they have their own numbers or colours."""


def say(name: str, found: Sequence[Survey], reporter: Reporter, what: str = "masks") -> None:
    """Report how the masks of data set `name` are read, and their share of foreground.

    `found` are the surveys of the data set or of its videos. An unusual share is a warning.
    """
    if not found:
        return
    ways = dict.fromkeys(described(part.reading, part.objects) for part in found)
    share = float(np.average([s.foreground for s in found], weights=[s.frames for s in found]))
    about = "" if all(part.exact for part in found) else "about "
    words = f"{about}{share * 100:.{0 if share >= 0.01 else 2}f} % foreground"
    text = f"{name}: {what}: {', '.join(ways)}, {words if share else 'all empty'}"
    if FEW <= share <= MANY:
        reporter.say(text)
    else:
        of_masks = "use vsodpipe manifest --masks-as"
        remedy = "write white objects on black" if what == "maps" else of_masks
        reporter.warn(f"{text}. If that is wrong, {remedy}.")


def described(reading: Reading, objects: int = 0) -> str:
    """Describe a reading; `objects` is the number of different ones, 0 if unknown."""
    if cut_outs.is_lossy(reading):
        return "the objects themselves, cut out of the frames"
    if reading.by == "alpha":
        way = "the opaque part" if reading.background == 0 else "the transparent part"
        return f"{way} (alpha channel)"
    if reading.by == "grey" and reading.foreground is not None:
        if reading == PLAIN or (reading.background, reading.foreground) == (0, 2**16 - 1):
            return "white on black"
        if reading.background > reading.foreground:
            return "black on white"
        if objects > 1:
            return f"{objects} objects by grey level"
        return f"level {reading.foreground} on {reading.background}"
    count = f"{objects} object{'s' if objects > 1 else ''}" if objects else "objects"
    return f"{count} by {'colour' if reading.by == 'colour' else 'number'}"


def survey(
    files: Sequence[str | Path],
    *,
    choice: str | None = None,
    expected: Reading | None = None,
    official: bool = False,
    maps: bool = False,
    frames: int = FRAMES,
    pictures: Sequence[str | Path] = (),
) -> Survey:
    """Detect how the masks in `files`, of one data set or video, are encoded.

    `choice` (one of CHOICES) settles ambiguities. The `expected` reading is used unless it finds no
    foreground in files that are not empty. `official` data sets have a dark background. `maps` are
    predictions, with probabilities as grey levels and no void. `pictures` are the frames of the
    files, if known: masks may be cut-outs from them. Up to `frames` files are examined,
    and four times as many if these are all empty. Raises DataError if the encoding is ambiguous or
    differs between files, and for images that are not masks.
    """
    check(choice)
    if not files:
        return Survey(PLAIN, 0.0, 0, True)
    looks = [look(file) for file in images.spaced(files, frames)]
    if len(looks) < len(files) and all(len(file.values.codes) == 1 for file in looks):
        looks = [look(file) for file in images.spaced(files, 4 * frames)]
    is_expected = expected is not None and choice is None and not _lost(looks, expected)
    reading, objects = expected or PLAIN, 0
    # masks have few values
    is_varied = any(len(file.values.codes) > mask_values.COLOURS for file in looks)
    may_be_cut = pictures and choice is None and is_varied
    if not is_expected and may_be_cut and (cut := mask_values.cut_out(files, pictures)):
        reading = cut
        if cut_outs.is_lossy(cut):
            cut_outs.check_readable(files, pictures, cut)
    elif not is_expected:
        try:
            reading, objects = _meant(looks, choice or (DARK if official else None), maps)
        except UnclearMasksError as error:
            raise UnclearMasksError(f"{Path(files[0]).parent}: the masks {error}") from error
        if not (choice or maps):
            # files in which `reading` finds no object
            lost = _lost(looks, reading)
            if len(lost) > 0.1 * len(looks):
                kind = described(*_meant(lost[:1], "white", False))
                raise UnclearMasksError(
                    f"{lost[0].file}: this mask is {kind}, but others are {described(reading)}. "
                    "Import each kind as its own data set: vsodpipe import --own"
                )
    return _surveyed(reading, looks, len(files), objects)


def measure(files: Sequence[str | Path], reading: Reading) -> Survey:
    """Return the survey of some files with a known reading."""
    looks = [look(file) for file in images.spaced(files, FRAMES)]
    codes = merged([file.table(reading.by) for file in looks]).codes
    inside = masks.of_values(codes, reading) > masks.CUT
    objects = int(inside.sum()) if reading.foreground is None else 0
    return _surveyed(reading, looks, len(files), objects)


def _surveyed(reading: Reading, looks: Sequence[Look], total: int, objects: int) -> Survey:
    share = float(np.mean([file.foreground(reading) for file in looks]))
    return Survey(reading, share, len(looks), len(looks) == total, objects)


def check(choice: str | None) -> None:
    """Raise UsageError unless `choice` is a value of `--masks-as`."""
    if choice is not None and choice not in CHOICES:
        raise UsageError(f"--masks-as {choice}: expected one of {', '.join(CHOICES)}.")


def _meant(looks: Sequence[Look], choice: str | None, maps: bool) -> tuple[Reading, int]:
    """Return the reading of the files, and the number of different objects."""
    alpha = merged([file.table("alpha") for file in looks])
    in_alpha = len(alpha.codes) > 1 and not any(file.is_drawn for file in looks)
    by_alpha = choice == "alpha" or (choice in (None, DARK) and in_alpha)
    if maps:
        return _of_maps(looks, by_alpha)
    if by_alpha:
        return _by_level("alpha", looks, None)
    if any(file.is_coloured for file in looks):
        return _by_colour(looks, choice)
    return _by_level("grey", looks, choice)


def _of_maps(looks: Sequence[Look], by_alpha: bool) -> tuple[Reading, int]:
    """Return the reading of predictions: probabilities, unless they must be object numbers."""
    if not by_alpha and any(file.is_coloured for file in looks):
        whole = merged([file.table("colour") for file in looks])
        is_picture = _is_mixed(whole) or _is_crowded(whole, _centres(whole))
        if is_picture or 0 not in whole.codes:  # a colour map such as viridis has no black
            coloured = next(file.file for file in looks if file.is_coloured)
            raise DataError(
                f"{coloured}: expected a grey map, got a colour image. Save maps in grey, with "
                'matplotlib: imsave(..., cmap="gray", vmin=0, vmax=1).'
            )
        return Reading("colour"), int((whole.codes != 0).sum())
    by: Literal["grey", "alpha"] = "alpha" if by_alpha else "grey"
    whole = merged([file.table(by) for file in looks])
    high = int(whole.codes[-1])
    # maps with little saliency are dim too, but these levels are not object numbers
    are_numbers = high == 1 or by_alpha or any(file.has_steps for file in looks)
    if 0 < high <= NUMBERS and are_numbers and _in_areas(whole):
        return Reading(by), len(whole.codes) - 1
    binary = len(whole.codes) == 2 and whole.codes[0] == 0 and high <= masks.CUT
    return Reading(by, 0, high if binary else 255 if high <= 255 else 2**16 - 1), 0


def _in_areas(table: Table) -> bool:
    """Return whether the levels between lowest and highest fill areas, and are thus objects.

    Soft edges and noise are thin lines.
    """
    between = slice(1, -1)
    return bool(table.inner[between].sum() >= 0.3 * table.pixels[between].sum())


def _by_level(
    by: Literal["grey", "alpha"], looks: Sequence[Look], choice: str | None
) -> tuple[Reading, int]:
    tables = [file.table(by) for file in looks]
    whole = merged(tables)
    low, high = int(whole.codes[0]), int(whole.codes[-1])
    if low == high:  # all empty, or all full
        return Reading(by, 0, low or 255), 0
    if choice in (None, DARK) and (photo := _photograph(looks, tables)):
        raise DataError(
            f"{photo.file}: looks like a photograph, not a mask. Check the folder of masks. If it "
            "is a mask, use --masks-as white."
        )
    if choice in (None, DARK, "objects"):
        if not _is_mixed(whole):
            coded = set(whole.codes.tolist()) - {0, VOID_GREY} <= VOC_GREYS
            several = len(whole.codes) > 2 and _in_areas(whole)
            several = several or any(file.is_numbered for file in looks)
            if choice == "objects" or high <= NUMBERS or coded or several:
                return _numbers(by, tables, choice)
        elif high <= 255 and len(centres := _centres(whole)) > 2:  # several objects with soft edges
            tables = [t.grouped(_nearest(t.codes, centres)) for t in tables]
            ground = _ground(tables, int(centres.min()), choice)
            objects = set(centres.tolist()) - {ground}
            return Reading(by, ground, min(objects, key=lambda n: abs(n - ground))), len(objects)
    if low <= NEAR and 255 - NEAR <= high <= 255:
        low, high = 0, 255
    halves = [t.grouped(np.where(t.codes * 2 > low + high, high, low)) for t in tables]
    ground = _ground(halves, low, choice)
    return Reading(by, ground, low + high - ground), 0


def _photograph(looks: Sequence[Look], tables: Sequence[Table]) -> Look | None:
    """Return the first file that looks like a photograph, None if there is none.

    Masks have uniform areas, and most pixels of soft or noisy ones are near their two levels.
    """
    for file, table in zip(looks, tables, strict=True):
        codes, total = table.codes, table.pixels.sum()
        margin = (codes[-1] - codes[0]) / 16
        ends = (codes <= codes[0] + margin) | (codes >= codes[-1] - margin)
        if table.inner.sum() < 0.2 * total and table.pixels[ends].sum() < 0.8 * total:
            return file
    return None


def _numbers(
    by: Literal["grey", "alpha"], tables: Sequence[Table], choice: str | None
) -> tuple[Reading, int]:
    whole = merged(tables)
    ground = _ground(tables, int(whole.codes[0]), choice)
    objects = set(whole.codes.tolist()) - {ground}
    void = None
    if choice != "objects":
        last = 2**16 - 1 if 2**16 - 1 in objects else 255
        if objects - {last} and max(objects - {last}) <= NUMBERS:
            void = last
        elif objects - {VOID_GREY} and objects - {VOID_GREY} <= VOC_GREYS:
            void = VOID_GREY
    return Reading(by, ground, None, void if void != ground else None), len(objects - {void})


def _by_colour(looks: Sequence[Look], choice: str | None) -> tuple[Reading, int]:
    tables = [file.table("colour") for file in looks]
    whole = shades = merged(tables)
    centres = _centres(whole)
    mixed = _is_mixed(whole) or _is_crowded(whole, centres)
    if mixed:
        if not 0 < len(centres) <= CENTRES:
            raise _many_colours(looks)
        tables = [t.grouped(_nearest(t.codes, centres)) for t in tables]
        whole = merged(tables)
    ground = _ground(tables, 0, choice)
    # the background of a mask has one colour, that of a photograph many
    even = shades.pixels[shades.codes == ground].sum() > 0.1 * shades.pixels.sum()
    if mixed and choice in (None, DARK) and not even:
        raise _many_colours(looks)
    objects = set(whole.codes.tolist()) - {ground}
    void = None
    if choice != "objects":
        numbers = frozenset[int]().union(*(file.numbers for file in looks)) - {0, 255}
        last = max(file.last for file in looks)
        void = last if last and numbers and max(numbers) <= NUMBERS else VOID
        void = void if objects - {void} and void != ground else None
    objects -= {void}
    nearest = min(objects, key=lambda c: int(masks.distance(np.array(c), ground)), default=None)
    return Reading("colour", ground, nearest if mixed else None, void), len(objects)


def _many_colours(looks: Sequence[Look]) -> DataError:
    return DataError(
        f"{looks[0].file}: looks like a photograph, not a mask. Check the folder of masks."
    )


def _is_mixed(table: Table) -> bool:
    """Return whether most colours are only in thin lines, from soft edges or compression."""
    thin = int((table.inner < 0.1 * table.pixels).sum())
    return thin > max(3, len(table.codes) - thin)


def _is_crowded(table: Table, centres: NDArray[np.int64]) -> bool:
    """Return whether many colours are nearly equal, as in photographs and after compression."""
    return len(table.codes) > 4 * len(centres) + 4


def _centres(table: Table) -> NDArray[np.int64]:
    """Return the clearly different colours that fill areas, largest area first."""
    order = np.argsort(-table.inner)
    order = order[table.inner[order] > 0]
    codes, inner = table.codes[order], table.inner[order]
    least = 0.002 * inner.sum()
    centres: list[int] = []
    while len(codes) and len(centres) <= CENTRES:
        far = masks.distance(codes, int(codes[0])) > 2 * NEAR
        if inner[~far].sum() > least:
            centres.append(int(codes[0]))
        codes, inner = codes[far], inner[far]
    return np.array(centres, np.int64)


def _nearest(codes: NDArray[np.int64], centres: NDArray[np.int64]) -> NDArray[np.int64]:
    return centres[np.argmin([masks.distance(codes, int(centre)) for centre in centres], axis=0)]


def _ground(tables: Sequence[Table], usual: int, choice: str | None) -> int:
    """Return the value of the background: `usual`, unless another one fills the image borders.

    Raises UnclearMasksError if the borders are ambiguous.
    """
    whole = merged(tables)
    rest = (whole.codes != usual) & (whole.codes != VOID)
    if choice in ("white", DARK) or not rest.any():
        return usual
    lighter = int(whole.codes[rest][np.argmax(whole.border[rest])])
    if choice == "black":
        return lighter
    around = [_around(table, usual, lighter) for table in tables]
    if usual not in whole.codes:
        return lighter if np.mean([share for share, _ in around]) > 0.5 else usual
    both = [share for share, is_both in around if is_both]
    if not both:
        return usual
    doubt = float(np.mean([1.0 if share > 0.9 else 0.5 if share > 0.7 else 0.0 for share in both]))
    if 0.25 <= doubt <= 0.75:
        raise UnclearMasksError(
            "may have large light objects, or dark objects on a light background. Choose with "
            "--masks-as white or --masks-as black."
        )
    return lighter if doubt > 0.75 else usual


def _around(table: Table, usual: int, other: int) -> tuple[float, bool]:
    """Return the share of `other` at the border, and whether the image has both values."""
    least = min(table.pixels[table.codes == code].sum() for code in (usual, other))
    at_border = table.border[table.codes == other].sum() / table.border.sum()
    return float(at_border), least > FEW * table.pixels.sum()


def _lost(looks: Sequence[Look], reading: Reading) -> list[Look]:
    """Return the files with an object in which `reading` finds no foreground."""
    drawn = [file for file in looks if 1 < len(file.table(reading.by).codes) <= 4]
    without_void = [f for f in drawn if not (f.is_coloured and VOID in f.values.codes)]
    return [file for file in without_void if not file.foreground(reading)]
