"""Whether the files of finished flow are still those that were written."""

from collections.abc import Collection, Mapping
from pathlib import Path

from vsodpipe.errors import DataError
from vsodpipe.flows.files import read_flo, read_kitti
from vsodpipe.flows.output.formats import OUTPUT_FORMATS
from vsodpipe.io import images

CONTENT = "content"
"""Key in a record's `made`: the fingerprint of the flow files. Not every record has it."""


def list_files(folder: Path, form: str, frames: Collection[str]) -> dict[str, Path]:
    """Return the files of flow in the format `form` by name; with `frames`, only theirs."""
    suffix = OUTPUT_FORMATS[form].suffix
    if form == "raw":
        paths = list(folder.glob("*.zarr/**/[!.]*"))
    elif frames:
        paths = [folder / f"{frame}{suffix}" for frame in frames]
    else:
        paths = list(folder.glob(f"[0-9]*{suffix}"))
    return {path.relative_to(folder).as_posix(): path for path in paths if path.is_file()}


def is_decodable(folder: Path, form: str, files: Mapping[str, Path]) -> bool:
    """Return whether all flow in these `files` of a folder can be read."""
    try:
        if form == "raw" and files:
            from vsodpipe.flows.output import raw

            names, array = raw.open_raw_flow(folder)
            for number in range(len(names)):
                raw.read_entry(folder, array, number)
        else:
            for file in files.values():
                if form == "flo":
                    read_flo(file)
                elif form == "kitti":
                    read_kitti(file)
                else:
                    images.read_image(file)
    except DataError:
        return False
    return True
