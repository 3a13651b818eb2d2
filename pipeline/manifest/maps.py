"""List and read the maps of a manifest's frames.

A map is a per-pixel array besides image, mask and flow, such as depth. Most maps have a file for
each frame. `object_ids` and `ignore` can also be derived from the frame's mask file.
"""

from typing import Any

from numpy.typing import NDArray

from vsodpipe import arrays
from vsodpipe.arrays import Array
from vsodpipe.datasets import array_files
from vsodpipe.datasets.masks import objects
from vsodpipe.datasets.masks.mask_decoding import MaskEncoding
from vsodpipe.io import images
from vsodpipe.manifest.schema import Frame, Split, full_path


def list_maps(split: Split, encoding: MaskEncoding) -> dict[str, Array]:
    """Return the maps that any frame of a dataset has, by key. Masks are read with `encoding`."""
    kinds = split.list_kinds()
    from_masks = objects.list_arrays(encoding) if "gt" in kinds else ()
    file_arrays = map(arrays.get_file_array, arrays.sort_names((*kinds, *from_masks)))
    return {array.key: array for array in file_arrays if array.is_map}


def find_source(frame: Frame, array: Array) -> str | None:
    """Return the file to read a frame's map from: the map file, else the mask, else None."""
    if map_file := frame.get_file(array.kind):
        return map_file
    is_derived_from_mask = array.origin == "objects"
    return frame.gt if is_derived_from_mask else None


def read_map(frame: Frame, array: Array, root: str, encoding: MaskEncoding) -> NDArray[Any] | None:
    """Read one map of a frame. Raises DataError for a missing or invalid file.

    Args:
        frame: The frame's entry in the manifest.
        array: The description of the map, as from `list_maps`.
        root: The folder or URL that the frame's paths are relative to.
        encoding: How the mask is read, if the map is derived from it.

    Returns:
        An array (H, W) or (H, W, 3), or None if the frame has no such map.
    """
    if map_file := frame.get_file(array.kind):
        if array.channels == 3 and array.role.dtype == "uint8":  # depth images may be in colour
            return images.read_image(full_path(root, map_file))
        return array_files.read_array(array, full_path(root, map_file))
    if mask_file := find_source(frame, array):
        return getattr(objects.read_objects(full_path(root, mask_file), encoding), array.key)
    return None


def propose_map(key: str) -> str:
    """Return advice for an error message: how to add the missing map `key` to a dataset."""
    return f"{_propose_map_files(key)} For a store of write_store, pass it as a key of the videos."


def _propose_map_files(key: str) -> str:
    if key == "object_ids":
        return (
            "It comes from masks that tell objects apart: by palette, number, colour, or a file "
            "for each. Import such masks again, or pack them again."
        )
    if key == "ignore":
        return (
            "It comes from masks that have void labels. Import or pack such masks again, or add it "
            "with --map ignore=FOLDER."
        )
    return (
        f"Add it with --map {key}=FOLDER, in vsodpipe import --own; or in vsodpipe pack, and then "
        "name that store."
    )
