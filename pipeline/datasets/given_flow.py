"""The rules for flow that users give to `import`, `pack` and `write_store`, in place of an engine.

Each of the `KEYS` belongs to the frame at which its vectors start. So the last frame may lack a
file of forward flow and occlusion, and the first frame a file of backward flow.
"""

from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import TypeVar

from vsodpipe.errors import DataError, UsageError
from vsodpipe.io.files import make_read_error

T = TypeVar("T")

FOLDER_SUFFIXES = {"flow": "", "flow_backward": "_BACKWARD", "occlusion": "_OCCLUSION"}
"""Key -> what its folder in a dataset adds to the name FLOW."""
KEYS = tuple(FOLDER_SUFFIXES)
VECTOR_FORMATS = {".flo": "Middlebury flo", ".npy": "npy", ".npz": "npz", ".pfm": "pfm"}
"""Extensions of vector files and their names in flow.json; KITTI uses PNG."""
KITTI = "KITTI png"
SKIPS_FRAMES = (
    "the given flow would lead to frames that are left out. Keep all frames, and load clips with "
    "frame_step and compose_flow=True; or give only the frames to keep, with the flow between them."
)
"""Why given flow does not go with a stride."""


def detect_format(file: Path) -> str:
    """Return the format name of a vector file; empty for other files."""
    if file.suffix.lower() != ".png":
        return VECTOR_FORMATS.get(file.suffix.lower(), "")
    try:
        with open(file, "rb") as stream:
            header = stream.read(26)
    except OSError as error:
        raise make_read_error(file, error) from error
    return KITTI if header[24:] == b"\x10\x02" else ""  # bit depth 16, colour type RGB


def check_keys(keys: Collection[str], *, has_vectors: bool) -> None:
    """Raise UsageError for backward flow or occlusion without given forward vectors."""
    for key in KEYS[1:]:
        if key in keys and not has_vectors:
            raise UsageError(
                f"{key}: needs the forward vectors of the same source. Give these as flow, too."
            )


def complete_files(key: str, video: str, names: Sequence[str], files: Mapping[str, T]) -> list[T]:
    """Return the file of each of the frames `names`; the end frame may reuse its neighbour's.

    Raises DataError if any other frame has none.
    """
    filled = dict(files)
    end, *others = names if key == "flow_backward" else names[::-1]
    if others and others[0] in files:
        filled.setdefault(end, files[others[0]])
    if missing := [name for name in names if name not in filled]:
        remedy = "Add its files, or leave the video out with --remove."
        if files:
            remedy = (
                "Add their files, or correct the numbers by a pattern: {frame} is the frame at "
                "which the vectors start, and {frame+1} is for files whose number is one more."
            )
        raise DataError(
            f"{video}: {len(missing)} of {len(names)} frames have no {key} (first: {missing[0]}). "
            f"{remedy}"
        )
    return [filled[name] for name in names]
