"""Which export of a labelling tool a store's masks came from, and whether the export has changed.

`pack.sources.decoded.label_exports` converts exports to mask images, and keeps them below
`CONVERTED_FOLDER`. EXPORT and VIDEO are hashes of the paths:

    EXPORT/.sources.json          the digests of the export's files
    EXPORT/VIDEO/.origin.json     a `LabelOrigin`
    EXPORT/VIDEO/cat/00000.png    the masks of the video `cat`
"""

import os
from contextlib import suppress
from pathlib import Path

from pydantic import BaseModel, ValidationError

from vsodpipe import record_files
from vsodpipe.datasets.importing import source_record
from vsodpipe.datasets.importing.annotations import annotation_masks
from vsodpipe.errors import DataError
from vsodpipe.io.files import (
    read_bytes,
)

CONVERTED_FOLDER = Path(record_files.SOURCES_FOLDER, ".labels", annotation_masks.FOLDER)
"""Where converted masks are kept, relative to the data root."""


class LabelOrigin(BaseModel):
    """What the masks of a video were converted from; paths may be relative to this file."""

    video: str
    """The argument of `pack` that names the video."""
    masks: str | None
    """The value of `--masks`; None if the labels were found beside the video."""
    version: str
    """A hash of the export's `.sources.json` at the time of the conversion."""


class ExportChanges:
    """Collects the videos of a store whose export has changed."""

    def __init__(self) -> None:
        self._versions: dict[Path, str | None] = {}
        """The current version of each export; None if its files were edited after the record."""
        self.outdated: dict[str | None, list[str]] = {}
        """The value of `--masks` -> the `pack` argument of each video with outdated masks."""

    def add_video(self, folder: Path) -> None:
        """Add a video to `outdated` if its export has changed.

        `folder` is from `find_converted`.
        """
        with suppress(DataError, ValidationError):  # it is gone, which is no change
            origin = LabelOrigin.model_validate_json(read_bytes(folder / record_files.LABEL_ORIGIN))
            if (export := folder.parent) not in self._versions:
                is_changed = source_record.list_changed(export)
                self._versions[export] = None if is_changed else source_record.hash_record(export)
            masks = origin.masks and _resolve_location(origin.masks, folder)
            if origin.version != self._versions[export]:
                self.outdated.setdefault(masks, []).append(_resolve_location(origin.video, folder))


def find_converted(mask: str) -> Path | None:
    """Return the folder EXPORT/VIDEO of a mask file, or None if the mask was not converted."""
    return Path(mask).parents[1] if str(CONVERTED_FOLDER) in mask else None


def _resolve_location(name: str, folder: Path) -> str:
    return name if "://" in name else os.path.normpath(folder / name)
