"""List and test-read the files of a finished flow folder.

`compute.video_plan.is_intact` uses this to decide whether existing flow can be kept. `form` is a
file format, a key of `OUTPUT_FORMATS`.
"""

from collections.abc import Collection, Mapping
from pathlib import Path

from vsodpipe.errors import DataError
from vsodpipe.flows.files import read_flo, read_kitti
from vsodpipe.flows.output.formats import OUTPUT_FORMATS
from vsodpipe.io import images


def index_flow_files(folder: Path, form: str, frame_names: Collection[str]) -> dict[str, Path]:
    """Return the existing flow files of a video, by their path relative to `folder`.

    `frame_names` is empty for a video file; then all numbered files are listed. The format "raw" is
    a zarr store, of which all files but hidden ones are listed.
    """
    suffix = OUTPUT_FORMATS[form].extension
    if form == "raw":
        paths = list(folder.glob("*.zarr/**/[!.]*"))
    elif frame_names:
        paths = [folder / f"{frame}{suffix}" for frame in frame_names]
    else:
        paths = list(folder.glob(f"[0-9]*{suffix}"))
    return {path.relative_to(folder).as_posix(): path for path in paths if path.is_file()}


def is_decodable(folder: Path, form: str, files: Mapping[str, Path]) -> bool:
    """Return whether all flow in these `files` of a folder can be read."""
    try:
        if form == "raw" and files:
            from vsodpipe.flows.output import raw  # zarr takes half a second to import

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
