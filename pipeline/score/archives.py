"""Archives of saliency maps or masks, as authors publish them.

MATNet.zip is unpacked once, to MATNet.zip_FILES/MATNet beside it.
"""

import os
import tempfile
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.errors import DataError
from vsodpipe.io import archive
from vsodpipe.io.fingerprints import compute_digests
from vsodpipe.runtime.progress import Reporter

OTHER_FORMATS = (".rar", ".7z")
"""Archives that are recognised, but not read."""


def unpack(file: Path, reporter: Reporter) -> Path:
    """Unpack the archive `file` once, and return its folder. Raises DataError for other files."""
    if file.suffix.lower() in OTHER_FORMATS:
        raise DataError(
            f"{file}: only zip and tar archives are read. Unpack it, and name the folder."
        )
    if not archive.is_archive(file):
        raise DataError(
            f"{file}: expected a folder of maps, or a zip or tar archive of one. If it is a "
            "download, it may be incomplete."
        )
    folder = archive.locate_unpacked(file)
    if not os.access(folder if folder.exists() else file.parent, os.W_OK):
        folder = Path(
            tempfile.gettempdir(), f"vsodpipe-{compute_digests([file])[0][-16:]}", folder.name
        )
    # the inner folder has the name of the archive, which may be that of the method or the dataset
    target = folder / archive.strip_suffixes(file)
    if not target.exists():
        reporter.say(f"{file}: unpacking to {folder}")
    archive.extract_archive(file, target, reporter)
    return target


def find_origin(path: Path) -> Path | None:
    """Return the archive, without its suffix, that `path` was unpacked from; None if it was not."""
    for folder in (path, *path.parents):
        if folder.name.endswith(archive.UNPACKED_SUFFIX):
            name = archive.strip_suffixes(Path(folder.name.removesuffix(archive.UNPACKED_SUFFIX)))
            if (folder / name / record_files.UNPACKED_ARCHIVE).is_file():
                return folder.with_name(name)
    return None
