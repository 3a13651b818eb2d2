"""Which export of a labelling tool a store's masks came from, and whether the export has changed.

`pack.sources.decoded.label_exports` converts exports to mask images, and keeps them below
`CONVERTED_FOLDER`. EXPORT and VIDEO are hashes of the paths:

    EXPORT/.sources.json          the digests of the export's files
    EXPORT/VIDEO/.origin.json     a `LabelOrigin`
    EXPORT/VIDEO/cat/00000.png    the masks of the video `cat`

To check a store, get each video's folder from `find_converted`, pass it to
`ExportChanges.check_video`, and then read `ExportChanges.outdated`.
"""

import os
from contextlib import suppress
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
        """The cache of `_read_current_version`, since many videos share an export."""
        self.outdated: dict[str | None, list[str]] = {}
        """The videos to pack again, by their `--masks`, as in `{"labels.json": ["cat.mp4"]}`."""

    def check_video(self, folder: Path) -> None:
        """Add the video of the folder EXPORT/VIDEO to `outdated` if its export has changed."""
        # Users may delete the converted masks after packing, so a missing record is ignored.
        with suppress(DataError, ValidationError):
            origin = LabelOrigin.model_validate_json(read_bytes(folder / record_files.LABEL_ORIGIN))
            if origin.version == self._read_current_version(folder.parent):
                return
            masks_option = origin.masks
            if masks_option:
                masks_option = _resolve_location(masks_option, folder)
            video_argument = _resolve_location(origin.video, folder)
            self.outdated.setdefault(masks_option, []).append(video_argument)

    def _read_current_version(self, cache_folder: Path) -> str | None:
        """Return the hash of `EXPORT/.sources.json`; None if the files in it were edited since."""
        if cache_folder not in self._versions:
            changed_files = source_record.list_changed(cache_folder)
            self._versions[cache_folder] = (
                None if changed_files else source_record.hash_record(cache_folder)
            )
        return self._versions[cache_folder]


def find_converted(mask: str) -> Path | None:
    """Return the folder EXPORT/VIDEO of a mask file, or None if the mask was not converted."""
    return Path(mask).parents[1] if str(CONVERTED_FOLDER) in mask else None


def _resolve_location(name: str, folder: Path) -> str:
    """Resolve a recorded path against `folder`. A URL is returned unchanged."""
    return name if "://" in name else os.path.normpath(folder / name)
