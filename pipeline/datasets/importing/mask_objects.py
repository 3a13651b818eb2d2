"""Read which object each pixel of a frame's masks belongs to, for an import.

A frame has either one mask with all object IDs (`read_ids_and_void`), or one mask for each object
(`read_region_per_file`). Binary masks that were rendered from labels keep their IDs in a hidden
file (`save_object_ids`). Void pixels are unlabelled. A `rule` says how mask files are read (see
`mask_rules`).
"""

from pathlib import Path

import cv2
import numpy as np

from vsodpipe.datasets.importing.fbms import read_foreground_regions, read_regions
from vsodpipe.datasets.importing.mask_rules import Rule, read_frame_mask
from vsodpipe.datasets.masks import mask_decoding, objects
from vsodpipe.io.files import read_bytes

SAVED_VOID = objects.MAX_ID
"""What stands for void pixels among the IDs of `save_object_ids`."""


def tells_objects_apart(rule: Rule, mask: Path) -> bool:
    """Return whether a single `mask` has the IDs of its objects."""
    if isinstance(rule, mask_decoding.MaskEncoding):
        return bool(objects.list_arrays(rule)) or locate_object_ids(mask).exists()
    return rule == "fbms"


def read_ids_and_void(rule: Rule, files: tuple[Path, ...]) -> objects.Objects:
    """Return a frame's object IDs and void pixels. Requires that `tells_objects_apart` is true."""
    if rule == "fbms":
        regions = read_regions(files[0])
        ids = np.zeros(regions.shape, np.uint16)
        for number, region in enumerate(read_foreground_regions(files[1]), 1):
            ids[regions == region] = number
    elif (ids_file := locate_object_ids(files[0])).exists():
        ids = objects.decode_labels(ids_file, read_bytes(ids_file))
        is_void = ids == SAVED_VOID
        return objects.Objects(ids * ~is_void, is_void.view(np.uint8))
    else:
        assert isinstance(rule, mask_decoding.MaskEncoding)
        return objects.join_objects(dict.fromkeys(files, 0), rule)
    return objects.Objects(ids, np.zeros(ids.shape, np.uint8))


def read_region_per_file(rule: Rule, files: tuple[Path, ...], frame: Path) -> list[objects.Region]:
    """Return the flat indices of the foreground pixels in each of a frame's mask `files`."""
    levels = (read_frame_mask(rule, (file,), frame) for file in files)
    return [np.flatnonzero(level > mask_decoding.THRESHOLD) for level in levels]


def save_object_ids(mask: Path, ids: objects.IDs) -> None:
    """Save object IDs in a hidden file beside a binary mask, merged with IDs saved before."""
    file = locate_object_ids(mask)
    if file.exists():
        ids = np.where(ids > 0, ids, objects.decode_labels(file, read_bytes(file)))
    file.write_bytes(cv2.imencode(".png", ids)[1].tobytes())


def locate_object_ids(mask: Path) -> Path:
    """Return the file that `save_object_ids` writes for a mask."""
    return mask.with_name(f".{mask.name}.ids")
