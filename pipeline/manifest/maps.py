"""List the maps of a manifest's frames.

A map is a per-pixel array besides image, mask and flow, such as depth. Most maps have a file for
each frame. `object_ids` and `ignore` can also be derived from the frame's mask file.
"""

from vsodpipe import arrays
from vsodpipe.arrays import Array
from vsodpipe.datasets.masks import objects
from vsodpipe.datasets.masks.mask_decoding import MaskEncoding
from vsodpipe.manifest.schema import Frame, Split
from vsodpipe.runtime.python_call import spell_options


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
            f"with {spell_options(map='ignore=FOLDER')}."
        )
    return (
        f"Add it with {spell_options(map=f'{key}=FOLDER')}, in vsodpipe import --own; or in "
        "vsodpipe pack, and then name that store."
    )
