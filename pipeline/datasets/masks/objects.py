"""Read object IDs and void (unlabelled) pixels from masks that tell objects apart.

`read_objects` decodes one mask. An ID is the object's palette entry, grey level or colour number,
so it is the same in every frame, in every selection and on every machine. Where each object has a
separate file, `number_files` assigns the IDs and `join_objects` merges the files.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import zip_longest
from pathlib import Path, PurePath
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets.masks import mask_decoding
from vsodpipe.datasets.masks.mask_decoding import MaskEncoding
from vsodpipe.errors import DataError, few
from vsodpipe.io import images
from vsodpipe.io.files import read_bytes

IDs = NDArray[np.uint16]
Region = NDArray[np.intp]
"""The pixels of an object, as indices into its flattened frame."""

MAX_ID = 2**16 - 1
FIRST_COLOUR_ID = 256
"""Colours outside the palette get IDs from here on."""


def _make_palette() -> NDArray[np.uint8]:
    """Return the palette (256, 3) of PASCAL VOC and DAVIS.

    Bits 0, 1 and 2 of an ID become the highest bit of red, green and blue, bits 3 to 5 the second
    highest, and so on. So ID 1 is (128, 0, 0), and ID 2 is (0, 128, 0).
    """
    ids = np.arange(256)
    palette = np.zeros((256, 3), np.int64)
    for bit in range(8):
        rank, channel = divmod(bit, 3)
        palette[:, channel] += ((ids >> bit) & 1) * (128 >> rank)
    return palette.astype(np.uint8)


PALETTE = _make_palette()
"""The RGB colour of the IDs 0 to 255."""
_PALETTE_IDS = {int(r) << 16 | int(g) << 8 | int(b): n for n, (r, g, b) in enumerate(PALETTE)}
"""Colour 0xRRGGBB -> its ID in `PALETTE`."""


class Objects(NamedTuple):
    """The annotation of a frame; both arrays are (H, W), and named like their keys in a sample."""

    object_ids: IDs
    """0 for the background, and for void pixels."""
    ignore: NDArray[np.uint8]
    """1 for void pixels."""


def list_arrays(encoding: MaskEncoding) -> tuple[str, ...]:
    """Return the names of the fields of `Objects` that masks of this `encoding` provide."""
    if encoding.named_void:
        return Objects._fields
    if encoding.foreground is not None:  # two levels, or soft edges between objects
        return ()
    return ("object_ids",) if encoding.void is None else ("object_ids", "ignore")


def read_objects(path: str | Path, encoding: MaskEncoding) -> Objects:
    """Return the objects in a mask file. Raises DataError if it is not a mask."""
    return decode_objects(path, read_bytes(path), encoding)


def decode_objects(path: str | Path, data: bytes, encoding: MaskEncoding) -> Objects:
    """Return the objects in `data`, the content of `path`. A binary mask has the object 1."""
    return pixels_to_objects(path, mask_decoding.decode_pixels(path, data), encoding)


def pixels_to_objects(
    path: str | Path, pixels: mask_decoding.Pixels, encoding: MaskEncoding
) -> Objects:
    if encoding.named_void:
        is_named = encoding.named_void.locate(pixels)
        found = pixels_to_objects(path, pixels, replace(encoding, named_void=None))
        return Objects(found.object_ids * ~is_named, found.ignore | is_named)
    if encoding.foreground is not None:
        mask = mask_decoding.pixels_to_levels(pixels, encoding) > mask_decoding.THRESHOLD
        return Objects(mask.astype(np.uint16), np.zeros(mask.shape, np.uint8))

    # Treat every file like a palette image: `values` is a table, and `index` has each pixel's row.
    values = mask_decoding.extract_values(pixels, encoding.by)
    index: NDArray[Any] | None = pixels.index
    if index is None and encoding.by == "colour":
        values, index = _index_colours(values)
    elif index is None:
        index, values = values, np.arange(np.iinfo(values.dtype).max + 1)
    is_void = values == encoding.void
    is_object = mask_decoding.values_to_levels(values, encoding) > 0

    # Give each row of the table an ID.
    if encoding.by != "colour":
        numbers = values.astype(np.int64)  # the level or number
    elif pixels.index is not None and not (encoding.has_varying_palettes or encoding.classes):
        numbers = np.arange(len(values))  # the palette index
    else:
        numbers = _number_colours(values)
        _check_distinct_ids(path, values * is_object, numbers * is_object, index)
    if is_object[numbers == 0].any():  # an object has the number 0, so it takes the background's
        background_number = numbers[~is_object & ~is_void].min(initial=MAX_ID)
        numbers = np.where(numbers == 0, background_number, numbers)
    ids = np.where(is_object, numbers, 0).astype(np.uint16)
    return Objects(ids[index], is_void.view(np.uint8)[index])


def _index_colours(colours: NDArray[Any]) -> tuple[NDArray[Any], NDArray[np.intp]]:
    """Return the distinct colours of an image, and each pixel's index into these colours."""
    pixels = colours.ravel()
    differs_from_previous = np.diff(pixels, prepend=-1) != 0  # leaves far fewer pixels to sort
    distinct = np.unique(pixels[differs_from_previous])
    return distinct, np.searchsorted(distinct, colours)


def _number_colours(colours: NDArray[Any]) -> NDArray[np.int64]:
    """Return the ID of each colour 0xRRGGBB: its index in `PALETTE`, or else a hash of it."""
    free_id_count = MAX_ID - FIRST_COLOUR_ID
    return np.array(
        [_PALETTE_IDS.get(c, FIRST_COLOUR_ID + c % free_id_count) for c in colours.tolist()]
    )


def _check_distinct_ids(
    path: str | Path, colours: NDArray[Any], ids: NDArray[np.int64], index: NDArray[Any]
) -> None:
    """Raise DataError if two objects have one ID. `index` has each pixel's row in the tables."""
    if len(np.unique(ids)) == len(np.unique(colours)):
        return
    # The many colours along a smoothed outline are no objects, and fill no square of four pixels.
    corner = index[:-1, :-1]
    is_solid = (corner == index[1:, :-1]) & (corner == index[:-1, 1:]) & (corner == index[1:, 1:])
    rows = np.unique(corner[is_solid])
    if len(np.unique(ids[rows])) < len(np.unique(colours[rows])):
        raise DataError(f"{path}: two colours get the same object ID. Save masks with a palette.")


def decode_labels(path: str | Path, data: bytes) -> IDs:
    """Return the numbers in an image of labels: palette entries, grey levels, or IDs of colours."""
    pixels = mask_decoding.decode_pixels(path, data)
    if pixels.index is not None:
        return pixels.index.astype(np.uint16)
    if not pixels.is_rgb:
        return pixels.values.astype(np.uint16)
    if not np.ptp(pixels.values, axis=2).any():  # grey, saved as RGB
        return pixels.values[..., 0].astype(np.uint16)
    return decode_objects(path, data, MaskEncoding("colour")).object_ids


def number_files[P: PurePath](frames: Iterable[Sequence[P]]) -> dict[P, int]:
    """Assign object IDs to the masks of a video that has a separate file for each object.

    The parts of folder and name that differ within a frame name the object: `cat` and `dog` for
    `cat/007.png` and `dog/007.png`. `number_names` turns these names into IDs.

    Args:
        frames: The mask files of each frame.

    Returns:
        Mask file -> object ID; empty if no frame has several masks.
    """
    parts_of: dict[P, tuple[str, ...]] = {}
    varying_positions = set()
    for files in frames:
        for file in files:
            parts_of[file] = (file.parent.name, *re.findall(r"\d+|\D+", file.stem))
        columns = zip_longest(*(parts_of[file] for file in files))
        for position, column in enumerate(columns):
            if len(set(column)) > 1:
                varying_positions.add(position)
    if not varying_positions:
        return {}
    names = {}
    for file, parts in parts_of.items():
        names[file] = "".join(part for n, part in enumerate(parts) if n in varying_positions)
    ids = number_names(names.values())
    return {file: ids[name] for file, name in names.items()}


def number_names(names: Iterable[str]) -> dict[str, int]:
    """Return object name -> ID.

    Distinct numbers are kept (`2`, `5` -> 2, 5), plus one if they start at 0. Any other names are
    counted in natural order (`cat`, `dog` -> 1, 2).
    """
    distinct = sorted(set(names), key=images.natural_key)
    numbers = [int(name) for name in distinct if name.isascii() and name.isdigit()]
    if len(set(numbers)) < len(distinct) or max(numbers) >= MAX_ID:
        numbers = list(range(len(distinct)))
    offset = 1 if numbers[0] == 0 else 0  # the ID 0 is the background
    return {name: n + offset for name, n in zip(distinct, numbers, strict=True)}


def paint_objects(regions: Iterable[tuple[int, Region]], size: tuple[int, ...]) -> IDs:
    """Return an image of IDs of this (height, width), given the ID and the pixels of each object.

    Where objects overlap, the smaller one keeps its pixels, so that a shirt survives its wearer.
    """
    ids = np.zeros(size, np.uint16)
    largest_first = sorted(regions, key=lambda pair: (-len(pair[1]), pair[0]))  # ties by ID
    for object_id, region in largest_first:
        ids.put(region, object_id)
    return ids


def have_overlap(regions: Sequence[Region]) -> bool:
    """Return whether a pixel belongs to several of the `regions`."""
    return len(regions) > 1 and bool(np.bincount(np.concatenate(regions)).max(initial=0) > 1)


def describe_overlap(names: Sequence[str]) -> str:
    """Return the warning for the videos or frames with these `names`, whose objects overlap."""
    return f"objects overlap in {few(names, 3)}. In object_ids, the smaller one keeps its pixels."


def join_objects(files: Mapping[Any, int], encoding: MaskEncoding) -> Objects:
    """Merge the mask files of one frame into one annotation.

    Args:
        files: Mask file -> the ID of its object; see `paint_objects` for overlaps. If any ID is 0,
            the IDs within the files are used instead, and the highest wins.
        encoding: The encoding of the files.
    """
    parts = [read_objects(file, encoding) for file in files]
    if all(files.values()):
        regions = [np.flatnonzero(part.object_ids) for part in parts]
        ids = paint_objects(zip(files.values(), regions, strict=True), parts[0].object_ids.shape)
    else:
        ids = np.max([part.object_ids for part in parts], axis=0)
    void_in_any_file = np.max([part.ignore for part in parts], axis=0)
    return Objects(ids, ignore=void_in_any_file * (ids == 0))  # an object's pixel is never void


def colour_objects(ids: NDArray[Any]) -> NDArray[np.uint8]:
    """Return an RGB image (H, W, 3) with a colour for each ID; the background is black."""
    # Objects cycle through the entries 1 to 254, since 0 is the background and 255 is void.
    return PALETTE[np.where(ids > 0, (ids - 1) % 254 + 1, 0)]
