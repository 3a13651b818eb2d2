"""Which export of a labelling tool a store's masks came from, and whether the export has changed.

`pack.sources.decoded.label_exports` converts exports to mask images, and keeps them below
`CONVERTED_FOLDER`. EXPORT and VIDEO are hashes of the paths:

    EXPORT/.sources.json          the digests of the export's files
    EXPORT/VIDEO/.origin.json     a `LabelOrigin`
    EXPORT/VIDEO/cat/00000.png    the masks of the video `cat`
"""

from collections.abc import Iterable
from contextlib import suppress
from functools import cache
from pathlib import Path

from pydantic import BaseModel, ValidationError

from vsodpipe import record_files
from vsodpipe.datasets.importing import source_record
from vsodpipe.datasets.importing.annotations import annotation_masks
from vsodpipe.errors import DataError
from vsodpipe.io.files import read_bytes

CONVERTED_FOLDER = Path(record_files.SOURCES_FOLDER, ".labels", annotation_masks.FOLDER)
"""Where converted masks are kept, relative to the data root."""


class LabelOrigin(BaseModel):
    """What the masks of a video were converted from."""

    version: str
    """A hash of the export's `.sources.json` at the time of the conversion."""


def has_changed_export(folders: Iterable[Path]) -> bool:
    """Return whether the masks in any of some folders EXPORT/VIDEO are older than their export."""
    read_version = cache(_read_version)
    for folder in folders:
        # Users may delete the converted masks after packing, so a missing record is ignored.
        with suppress(DataError, ValidationError):
            origin = LabelOrigin.model_validate_json(read_bytes(folder / record_files.LABEL_ORIGIN))
            if origin.version != read_version(folder.parent):
                return True
    return False


def _read_version(export: Path) -> str | None:
    """Return the hash of `EXPORT/.sources.json`; None if the files in it were edited since."""
    return None if source_record.list_changed(export) else source_record.hash_record(export)


def find_converted(mask: str) -> Path | None:
    """Return the folder EXPORT/VIDEO of a mask file, or None if the mask was not converted."""
    return Path(mask).parents[1] if str(CONVERTED_FOLDER) in mask else None
