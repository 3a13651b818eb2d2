"""The maps that a user names with `--map KEY[:ROLE]=FOLDER`: their files, and what they hold."""

import os
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path, PurePosixPath

from vsodpipe import arrays
from vsodpipe.arrays import Array
from vsodpipe.datasets import array_files, file_tree, folders, frame_names
from vsodpipe.errors import DataError, UsageError, few, shell
from vsodpipe.io import images
from vsodpipe.io.text import make_name_key
from vsodpipe.runtime.progress import Reporter

SUFFIXES = images.IMAGE_SUFFIXES | {array_files.NUMPY_SUFFIX}
ROLE_WORDS = {
    "image": "RGB in 0..1",
    "mask": "0 and 1",
    "labels": "whole numbers",
    "scalar": "8 bits as 0..1",
    "float": "its values as they are",
}
"""What a sample has of a map with each role."""


@dataclass(frozen=True)
class MapName:
    """The key of a map, and its role if the user has given one."""

    key: str
    role: str | None = None

    @classmethod
    def parse(cls, text: str) -> "MapName":
        """Parse `edge` or `edge:mask`. Raises UsageError if a map cannot have this name or role."""
        key, has_role, role = text.partition(":")
        if key not in arrays.MAP_KINDS:
            arrays.name_own_map(key, role if has_role else "mask")
        elif has_role:
            raise UsageError(f"map {key}: is built in, and has its role. Remove :{role}.")
        return cls(key, role or None)

    def inherit_role(self, names: Iterable[str]) -> "MapName":
        """Return it with the role that it has among the `names` of arrays, unless it has one."""
        known = (array for array in map(arrays.get_array, names) if array.is_own)
        roles = (array.role.name for array in known if array.key == self.key)
        return MapName(self.key, self.role or next(roles, None))

    def choose_array(self, files: Sequence[Path]) -> Array:
        """Return the array that the `files` of the map hold. Raises DataError for a bad file."""
        if self.key in arrays.MAP_KINDS:
            return arrays.get_file_array(self.key)
        role = self.role or array_files.detect_role(files)
        if role == "scalar" and self.role:  # users need not know that 16 bits have another role
            depths = (array_files.decode_values(f, f.read_bytes()).itemsize for f in files[:1])
            role = "float" if max(depths, default=1) > 1 else role
        return arrays.get_array(arrays.name_own_map(self.key, role))


def parse_options(texts: Iterable[str]) -> dict[MapName, Path]:
    """Return the folder of each map that `--map` names. Raises UsageError, and DataError."""
    maps: dict[MapName, Path] = {}
    for text in texts:
        name, _, place = text.partition("=")
        if not place:
            raise UsageError(f"--map {text}: expected NAME=FOLDER, such as edge=edges.")
        if "://" in place or not folders.is_folder(Path(place).expanduser()):
            raise DataError(f"--map {text}: {place} is not a local folder. Check the path.")
        parsed = MapName.parse(name)
        if any(other.key == parsed.key for other in maps):
            raise UsageError(f"--map {parsed.key}: is given twice. Name one folder for each map.")
        maps[parsed] = Path(os.path.abspath(Path(place).expanduser()))
    return maps


class MapFolder:
    """The files of a map below a folder, by video.

    A video's files are in a folder that has its name in its path, or begin with its name. The only
    video needs neither. Of several such folders, the one that is called like the map is taken.

    Raises DataError if no video has a file, or if one has files in several folders.
    """

    def __init__(self, name: MapName, root: Path, videos: Sequence[str]) -> None:
        self.name = name
        self.root = root
        tree = {
            PurePosixPath(folder): [root / folder / file for file in files if _is_map(file)]
            for folder, files in file_tree.scan_folder(root).items()
        }
        tree = {folder: files for folder, files in tree.items() if files}
        tree = {f: tree[f] for f in tree if name.key in map(make_key, f.parts)} or tree
        by_name: dict[str, dict[PurePosixPath, list[Path]]] = {}
        wanted = {make_name_key(video): video for video in videos}
        for folder, files in tree.items():
            named = [wanted[key] for key in map(make_name_key, folder.parts) if key in wanted]
            for file in files:
                stems = map(make_name_key, (frame_names.parse_video_name(file.stem), file.stem))
                for video in named[-1:] or [wanted[stem] for stem in stems if stem in wanted][:1]:
                    by_name.setdefault(video, {}).setdefault(folder, []).append(file)
        if len(videos) == 1 and not by_name and PurePosixPath() in tree:
            by_name = {videos[0]: {PurePosixPath(): tree[PurePosixPath()]}}
        elif len(videos) == 1 and not by_name:  # such as VIDEO/EDGE, if VIDEO is named
            own = {f: files for f, files in tree.items() if make_key(str(f)) == name.key}
            by_name = {videos[0]: own} if own else {}
        self.files = {video: self._choose_folder(video, own) for video, own in by_name.items()}
        """The files of each video that has any."""

    def require_files(self, videos: Sequence[str]) -> None:
        """Raise DataError if none of the `videos` has a file."""
        if not self.files:
            raise DataError(
                f"--map {self.name.key}={self.root}: no files found. Expected a folder of images "
                f"or .npy files for each video ({few(videos)}), or those of the only video."
            )

    def _choose_folder(self, video: str, own: Mapping[PurePosixPath, list[Path]]) -> list[Path]:
        if len(own) > 1:
            raise DataError(
                f"--map {self.name.key}: {video} has files in "
                f"{few([str(self.root / folder) for folder in own])}. Call the right folders "
                f"{self.name.key}, or move the others away."
            )
        return next(iter(own.values()))

    @cached_property
    def array(self) -> Array:
        """What its files hold."""
        return self.name.choose_array([file for files in self.files.values() for file in files])


def _is_map(file: str) -> bool:
    return os.path.splitext(file)[1].lower() in SUFFIXES


def make_key(folder: str) -> str:
    """Return the key that a map gets from the name of its folder, such as edge_gt for Edge-GT."""
    return re.sub(r"[^a-z0-9]+", "_", folder.lower()).strip("_")


def describe_map(array: Array, files: int, frames: int, is_detected: bool) -> str:
    """Return how a map is read, and for how many frames there are `files`."""
    text = f"{array.key}: {files} of {frames} frames"
    if not array.is_own:
        return text
    text += f", with the role {array.role.name} ({ROLE_WORDS[array.role.name]})"
    return f"{text}; --map {array.key}:ROLE=FOLDER sets another" if is_detected else text


def note_unused_folders(
    frames: Path, root: Path, used: Iterable[str], command: Sequence[object], reporter: Reporter
) -> None:
    """Say once how to read the images that lie beside the folder `frames`, and are not used.

    `root` has all videos, `used` are the keys of maps, and `command` takes the option `--map`.
    """
    keys = set(used)
    for folder in folders.list_unknown_folders(frames):
        key = make_key(folder.name)
        if arrays.is_own_key(key) and key not in keys:
            line = shell("vsodpipe", *command, "--map", f"{key}={root}")
            reporter.say(f"note: {folder} is not used. To read it as the key {key}: {line}")
            return
