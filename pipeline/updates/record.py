"""`VideoEntry`: what a dataset or store knows of one video, and what a command has found of it."""

import os
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

FRAMES = "img"
MASKS = "gt"


@dataclass(frozen=True, slots=True)
class VideoEntry:
    """A whole video, or the recording of some segments."""

    name: str
    path: str
    """The absolute path or URL of its file or folder; empty if that is unknown."""
    content: str = ""
    """A hash of the file, or of all images of the folder; empty if it was not read."""
    stamp: str = ""
    """The size and time of the file. If no other file has them, they stand for `content`."""
    images: Mapping[str, str] = field(default_factory=dict)
    """For a folder: frame name -> a hash of that image. Some images may be missing."""
    positions: Mapping[str, int] = field(default_factory=dict)
    """If `images` has only those of some segments: frame name -> its position in the folder."""
    labels: Mapping[str, str] = field(default_factory=dict)
    """`gt` or the key of a map -> a hash of its files.

    Two hashes have a word in common if they share files. The hash is empty if the source has no
    files for this video. The key is missing if the command reads no such source.
    """
    pixels: Mapping[str, str] = field(default_factory=dict)
    """The same keys -> the `hash_pixels` of these files, if that is known."""
    mask_pixels: str = ""
    """The `hash_all_pixels` of its masks, if that is known."""
    by_position: tuple[str, ...] = ()
    """The keys of the `labels` whose files name the position of their frame, as with {index}."""
    values: Mapping[str, str] = field(default_factory=dict)
    """Attribute -> a hash of its value."""
    written: str = ""
    """In a dataset: a hash of what the last import has read and written for it; see `unchanged`."""
    has_pattern: bool = False
    """Whether a pattern has named it, so that its name need not be that of its file."""
    is_removed: bool = False
    """Whether `--remove` keeps it out."""
    left_behind: Mapping[str, str] = field(default_factory=dict)
    """If it is removed: `img` and each of its labels -> hashes as of then; see `left_labels`."""
    is_absent: bool = False
    """Whether its path no longer has it."""
    is_unchecked: bool = False
    """Whether an earlier release has followed it to this path, perhaps without its labels."""


def shares_files(old: VideoEntry, new: VideoEntry, key: str) -> bool:
    """Return whether two entries have some of the same files under a `key`, even if saved again."""

    def list_words(video: VideoEntry) -> list[str]:
        return [*video.labels.get(key, "").split(), *video.pixels.get(key, "").split()]

    return not set(list_words(old)).isdisjoint(list_words(new))


def list_ambiguous_stamps(stamps: Iterable[tuple[str, str]]) -> set[str]:
    """Return the stamps that several files may have, given pairs of a stamp and its file."""
    owners: dict[str, str] = {}
    return {stamp for stamp, file in stamps if stamp and owners.setdefault(stamp, file) != file}


def get_file_name(path: str) -> str:
    """Return what masks and rows may call the video at `path`: `cat` also for `cat/RGB`."""
    folder, name = os.path.split(path)
    stem = os.path.splitext(name)[0]
    return os.path.basename(folder) if stem == "RGB" else stem


def vacate_path(path: str, name: str) -> str:
    """Return what to record in place of a `path` that the video `name` has lost to another one.

    No file has that path, so that no command reads the other video's files in its place.
    """
    folder = path.rpartition("/")[0] if "://" in path else os.path.dirname(path)
    return path if is_vacated(path) else f"{folder}/.{name}.gone{path.removeprefix(folder)}"


def restore_path(path: str) -> str:
    """Undo `vacate_path`."""
    return re.sub(r"/\.[^/\\]*\.gone(?=[/\\][^/\\]*$)", "", path)


def is_vacated(path: str) -> bool:
    return restore_path(path) != path
