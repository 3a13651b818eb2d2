"""Predictions with a file for each object, as SAM 2 saves them, merged into images of IDs."""

import re
from collections.abc import Mapping, Sequence
from pathlib import Path

import numpy as np

from vsodpipe import arrays
from vsodpipe.datasets import array_files
from vsodpipe.datasets.discovery.locations import is_object_folder
from vsodpipe.datasets.masks import mask_decoding, objects
from vsodpipe.errors import DataError
from vsodpipe.io import images
from vsodpipe.io.files import read_bytes
from vsodpipe.score.map_names import Title

_NUMBERED_FILE = re.compile(r"(.*[0-9][_-][a-z_]*)[0-9]+")


def are_of_objects(first: Path, second: Path) -> bool:
    """Return whether two maps of one frame are named like those of two objects."""
    if first.parent != second.parent:
        are_numbered = is_object_folder(first.parent.name) and is_object_folder(second.parent.name)
        return are_numbered and first.parent.parent == second.parent.parent
    one, other = (_NUMBERED_FILE.fullmatch(path.stem) for path in (first, second))
    return bool(one and other and one[1] == other[1] and first.stem != second.stem)


def guess_ids(files: Mapping[Title, Sequence[Path]]) -> dict[Path, int]:
    """Return the ID of the object in each of the `files` of the frames, by their names."""
    by_video: dict[str, list[Sequence[Path]]] = {}
    for (video, _), paths in files.items():
        by_video.setdefault(video, []).append(paths)
    return {f: n for frames in by_video.values() for f, n in objects.number_files(frames).items()}


def merge_maps(
    files: Mapping[Title, Sequence[Path]], ids: Mapping[Path, int], target: Path
) -> dict[Title, Path]:
    """Write the objects of each frame as one image in the folder `target`; return these.

    Overlaps are settled as in the ground truth. Raises DataError for maps that are not binary, or
    differ in size.
    """
    merged = {}
    for number, (title, paths) in enumerate(files.items()):
        parts = {file: _read_object(file) for file in paths}
        size = parts[paths[0]].shape
        for file, part in parts.items():
            images.check_size(file, part.shape, size, f"like {paths[0]}", "Resize it.")
        regions = [(ids.get(file, 1), np.flatnonzero(part)) for file, part in parts.items()]
        object_ids = objects.paint_objects(regions, size)
        suffix, data = array_files.encode_array(arrays.TABLE["object_ids"], object_ids)
        merged[title] = target / f"{number}{suffix}"
        merged[title].write_bytes(data)
    return merged


def _read_object(file: Path) -> objects.IDs:
    pixels = mask_decoding.decode_pixels(file, read_bytes(file))
    values = (
        mask_decoding.extract_values(pixels, "colour") if pixels.index is None else pixels.index
    )
    is_object = values > 0
    if (values[is_object] != values.max()).any():
        raise DataError(
            f"{file}: expected a binary mask, as there is a file for each object. Threshold these "
            "files and save them as PNG, or save one saliency map for each frame."
        )
    return is_object.astype(np.uint16)
