"""The rules for flow that users give to `import`, `pack` and `write_store`, in place of an engine.

Each of the `KEYS` belongs to the frame at which its vectors start. So the last frame may lack a
file of forward flow and occlusion, and the first frame a file of backward flow.
"""

from collections.abc import Collection, Generator, Mapping, Sequence
from pathlib import Path
from typing import Any

from vsodpipe.errors import DataError, UsageError
from vsodpipe.io.files import make_read_error
from vsodpipe.runtime.python_call import name_option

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


class PairFlows[T](Generator[T]):
    """The result of `optical_flow`, which is known to have no flow for the last frame."""

    def __init__(self, flows: Generator[T]) -> None:
        self._flows = flows

    def send(self, value: None) -> T:
        return self._flows.send(value)

    def throw(self, *error: Any) -> T:
        return self._flows.throw(*error)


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


def locate_flow(key: str, frame: int, length: int) -> int:
    """Return which of the `length` - 1 flows of a video a frame gets, counted from 0.

    The frame at which no vectors start repeats those of its neighbour.
    """
    return max(frame - 1, 0) if key == "flow_backward" else min(frame, length - 2)


def fill_end[T](key: str, names: Sequence[str], files: Mapping[str, T]) -> dict[str, T]:
    """Return `files` by frame, completed by `locate_flow` if only the end frame has none."""
    pair_names = names[1:] if key == "flow_backward" else names[:-1]
    if not pair_names or [name for name in names if name in files] != list(pair_names):
        return dict(files)
    sources = (pair_names[locate_flow(key, frame, len(names))] for frame in range(len(names)))
    return {**files, **{name: files[source] for name, source in zip(names, sources, strict=True)}}


def complete_files[T](
    key: str, video: str, names: Sequence[str], files: Mapping[str, T]
) -> list[T]:
    """Return the file of each of the frames `names`; the end frame may reuse its neighbour's.

    Raises DataError if any other frame has none.
    """
    filled = fill_end(key, names, files)
    if missing := [name for name in names if name not in filled]:
        end = names[0] if key == "flow_backward" else names[-1]
        if files and end in missing and len(missing) > 1:  # which needs no file
            missing.remove(end)
        remedy = f"Add its files, or leave the video out with {name_option('remove')}."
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
