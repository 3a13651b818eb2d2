"""The mask images that `pack` converts from the export of a labelling tool, and keeps.

They lie below `CONVERTED_FOLDER`, as `EXPORT/VIDEO/cat/00000.png`, where EXPORT and VIDEO are
hashes of the paths. Stores share these images, and a dry run writes them too. So a store is never
compared with them, but with the user's own files.
"""

import io
import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import numpy as np
from PIL import Image

from vsodpipe import record_files
from vsodpipe.datasets import source_paths
from vsodpipe.datasets.importing import mask_objects
from vsodpipe.datasets.importing.annotations import annotation_masks
from vsodpipe.datasets.masks import objects
from vsodpipe.errors import DataError
from vsodpipe.io.files import read_bytes
from vsodpipe.io.fingerprints import compute_fingerprints

CONVERTED_FOLDER = Path(record_files.SOURCES_FOLDER, ".labels", annotation_masks.FOLDER)
"""Where converted masks are kept, relative to the data root."""
_VOID_ID = 255
"""The entry of the palette for void pixels, as in DAVIS."""


def fingerprint_export(source: str, label_files: Iterable[str] = ()) -> str:
    """Return a hash of the names and contents of all files of a local source of masks.

    It is empty if the source has no files, or lacks some of the `label_files` that were read.
    """
    files = list(source_paths.list_files(source))
    if files and set(map(os.path.realpath, files)).issuperset(map(os.path.realpath, label_files)):
        start = len(os.path.commonpath([source, *files]))
        with suppress(DataError):  # the conversion reports it
            return compute_fingerprints([{file[start:]: file for file in files}])[0]
    return ""


def encode_converted(mask: Path) -> bytes:
    """Return a newly converted mask as it is kept: with a palette if it has object IDs."""
    file = mask_objects.locate_object_ids(mask)
    if not file.exists():
        return read_bytes(mask)
    ids = objects.decode_labels(file, read_bytes(file))
    is_void = ids == mask_objects.SAVED_VOID
    if ids[~is_void].max(initial=0) >= _VOID_ID:
        raise DataError(
            f"{mask.parent.name}: has {_VOID_ID} objects or more. Use vsodpipe import --own, then "
            "pack its dataset."
        )
    image = Image.fromarray(np.where(is_void, _VOID_ID, ids).astype(np.uint8))
    image.putpalette(objects.PALETTE.tobytes())
    buffer = io.BytesIO()
    image.save(buffer, "PNG")
    return buffer.getvalue()


def is_converted(mask: str) -> bool:
    return str(CONVERTED_FOLDER) in mask
