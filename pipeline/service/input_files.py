"""What client and server agree on about the local files that `--server` sends."""

import os
from collections import deque
from pathlib import Path, PurePosixPath
from typing import Self

import google_crc32c
from pydantic import BaseModel, ConfigDict, Field, field_validator

from vsodpipe import errors, record_files
from vsodpipe.datasets.naming import folders
from vsodpipe.io import images
from vsodpipe.io.text import LIST_SUFFIXES
from vsodpipe.service.plain_text import is_plain_line

ARCHIVE_SUFFIXES = (".zip", ".tar", ".tgz", ".tar.gz", ".tbz2", ".tar.bz2", ".txz", ".tar.xz")
TEMPORARY = "_flow_"
"""The start of the folders of inputs that no dataset needs later."""
_DATA_SUFFIXES = (
    *images.VIDEO_SUFFIXES,
    *images.IMAGE_SUFFIXES,
    *ARCHIVE_SUFFIXES,
    *LIST_SUFFIXES,
    *(".json", ".xml", ".yaml", ".yml", ".names", ".dat", ".npy", ".npz", ".flo", ".pfm"),
)
_CLOCK_TICKS_NS = (1, 100, 10**3, 10**9)
"""The resolutions to which file systems cut the time of a file."""


def is_data_file(path: str) -> bool:
    """Return whether a server takes a file: no code, and no store, which may name other files."""
    file = PurePosixPath(path.lower())
    if folders.is_hidden(file.name):
        return file.name in (record_files.UNPACKED_ARCHIVE, record_files.INHERITED)
    is_in_store = any(map(is_store_name, file.parts))
    is_shard = file.name.isdecimal()  # of flow vectors
    return (file.name.endswith(_DATA_SUFFIXES) or is_shard) and not is_in_store


def is_store_name(name: str) -> bool:
    """Return whether a file or folder is named like a store. Flow vectors are zarr, but none."""
    return name.endswith(folders.STORE_SUFFIXES) and name != "flow.zarr"


def compute_checksum(*files: Path) -> str:
    """Return the CRC32C of the bytes of all `files`, in hexadecimal."""
    checksum = google_crc32c.Checksum()
    for file in files:
        with open(file, "rb") as opened:
            deque(checksum.consume(opened, 2**20), maxlen=0)
    return str(checksum.digest().hex())


def is_inner_path(path: str) -> bool:
    """Return whether a path with slashes stays inside the folder to which it is appended."""
    if not is_plain_line(path) or (errors.IS_WINDOWS and set(path) & set(":\\")):
        return False
    parts = path.split("/")
    return all(part not in ("", ".", "..") and len(part.encode()) <= 255 for part in parts)


class InputFile(BaseModel):
    """A file in a folder of inputs, with its size, and its time of modification in nanoseconds."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True)
    path: str = Field(max_length=2048)
    bytes: int = Field(ge=0)
    modified: int = Field(gt=-(2**63), lt=2**63)

    @field_validator("path")
    @classmethod
    def _check_path(cls, path: str) -> str:
        if not is_inner_path(path) or not is_data_file(path):
            raise ValueError("expected the relative path of a video, an image, labels or flow")
        return path

    @classmethod
    def describe(cls, path: str, file: Path) -> Self:
        """Return the entry `path` with the size and time of `file`. Raises OSError."""
        status = file.stat()
        return cls(path=path, bytes=status.st_size, modified=status.st_mtime_ns)

    def is_copy_of(self, original: InputFile) -> bool:
        """Return whether size and time are those of `original`."""
        times = (original.modified // tick * tick for tick in _CLOCK_TICKS_NS)
        return self.bytes == original.bytes and self.modified in times


class ServerVideo(BaseModel):
    """A video that a job takes from the server, and for which the client may have masks."""

    name: str
    frames: list[str]
    """The file stems of its frames; empty for a video file."""


class ClientFiles(BaseModel):
    """What a server cannot know about the files of a client before they are sent."""

    model_config = ConfigDict(use_attribute_docstrings=True)
    folder: str = ""
    """The folder of inputs that the client is going to fill."""
    gone: list[str] = []
    """The tables and masks of an earlier answer that the client no longer has."""
    lacks_video_column: bool = False
    """Whether the table of `--segments` is for a single recording."""


class JobInputs(BaseModel):
    """What a client cannot know about the inputs of a job. Paths are those of the copies."""

    model_config = ConfigDict(use_attribute_docstrings=True)
    masks: str | None = None
    """The value of `--masks`: given, or kept by the dataset. So are the next three."""
    classes: list[str] = []
    maps: list[str] = []
    segments: list[str] = []
    sources: list[str] = []
    """Further videos, which the other rows of these tables need."""
    attributes: list[str] = []
    """The tables of `--attributes`: the given one, and those that the dataset keeps."""
    recording_keys: list[str] = []
    """The size or first image of each stored recording that the job looks for under any name."""
    stored_masks: list[str] = []
    """The masks of stored videos, which an update reads again."""
    removed: list[str] = []
    """The videos that an earlier `pack --remove` keeps out of the store."""
    removed_names: list[str] = []
    """The same for `import --remove`, by the names of the videos."""
    is_new: bool = False
    """Whether the server has no dataset of the name that the job writes."""
    is_decoded: bool = False
    """Whether the existing store was made by decoding videos."""
    videos: list[ServerVideo] = []
    """The videos of the arguments that name data of the server."""
    card: str | None = None
    """The text of the dataset card, if that is a private one of the server."""

    def list_label_sources(self) -> list[str]:
        """Return the absolute paths and patterns of the masks, maps and tables."""
        maps = (text.partition("=")[2] for text in self.maps)
        tables = (*self.segments, *self.attributes)
        return list(filter(os.path.isabs, [self.masks or "", *maps, *tables, *self.stored_masks]))
