"""Parse `--map KEY[:ROLE]=FOLDER`, by which a user adds a per-pixel array to each frame.

The key, such as `edge`, names the array in a sample. The role says what the values mean; see
`ROLE_WORDS`. Built-in maps, such as depth, have a fixed role. `parse_options` parses the option,
and `MapName.choose_array` detects a missing role from the files. `describe_map` and
`note_unused_folders` tell the user which maps are read. An *own* map is one that is not built in.
The option also takes flow; see `given_flow`.
"""

import os
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from vsodpipe import arrays
from vsodpipe.arrays import Array
from vsodpipe.datasets import array_files, given_flow
from vsodpipe.datasets.discovery import patterns
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError, UsageError, shell
from vsodpipe.io.files import read_bytes
from vsodpipe.runtime.option_fields import NONE
from vsodpipe.runtime.progress import Reporter

ROLE_WORDS = {
    "image": "RGB in 0..1",
    "mask": "0 and 1",
    "labels": "whole numbers",
    "scalar": "8 bits as 0..1",
    "float": "its values as they are",
    "float3": "three channels with their values as they are",
}
"""Role -> the values of such a map in a sample, in words for messages."""


@dataclass(frozen=True)
class MapName:
    """The key of a map, and its role if the user has given one."""

    key: str
    role: str | None = None
    is_inherited: bool = field(default=False, compare=False)
    """Whether the role is that of the existing map, and not one that the command names."""

    @classmethod
    def parse(cls, text: str) -> MapName:
        """Parse `edge` or `edge:mask`. Raises UsageError if a map cannot have this name or role."""
        key, has_role, role = text.partition(":")
        if key not in (*arrays.MAP_KINDS, *given_flow.KEYS):
            # Called only to raise for a bad key or role. "mask" stands in for an omitted role.
            arrays.name_own_map(key, role if has_role else "mask")
        elif has_role:
            raise UsageError(f"map {key}: is built in, and has its role. Remove :{role}.")
        return cls(key, role or None)

    def inherit_role(self, names: Iterable[str]) -> MapName:
        """Return a copy whose role, if omitted, is that of an existing map with the same key.

        `names` are the names of the existing arrays, such as `img` and `edge.mask`.
        """
        user_arrays = (array for array in map(arrays.get_array, names) if array.is_own)
        roles = (array.role.name for array in user_arrays if array.key == self.key)
        role = None if self.role else next(roles, None)
        return MapName(self.key, role, is_inherited=True) if role else self

    def choose_array(self, files: Sequence[Path]) -> Array:
        """Return the array definition for this map. An omitted role is detected from its `files`.

        Warns if a built-in map loses precision. Raises DataError for an unreadable file.
        """
        if self.key in arrays.VECTOR_ARRAYS and files and not given_flow.detect_format(files[0]):
            if self.key == "flow":
                return arrays.get_array("flow_picture")
            raise DataError(f"{files[0]}: is an image. For {self.key}, name files of vectors.")
        if self.key in given_flow.KEYS:
            return arrays.get_array(self.key)
        if self.key in arrays.MAP_KINDS:
            array = arrays.get_file_array(self.key)
            array_files.warn_of_lost_precision(array, files[:1])
            return array
        role = self.role or array_files.detect_role(files)
        # Users need not know that maps with 16 bits or three channels have separate roles.
        if self.role == "scalar" and files:
            if array_files.decode_values(files[0], files[0].read_bytes()).itemsize > 1:
                role = "float"
        if role == "float" and files:
            if array_files.decode_values(files[0], read_bytes(files[0])).ndim == 3:
                role = "float3"
        return arrays.get_array(arrays.name_own_map(self.key, role))


def is_present(source: str) -> bool:
    """Return whether the folder of a map exists; for a pattern, the folder that it begins with."""
    return folders.is_folder(Path(patterns.locate_base(source)))


def parse_options(texts: Iterable[str]) -> dict[MapName, Path]:
    """Parse the values of `--map`, and return each map's absolute folder or pattern.

    `KEY=none` is left out. Raises UsageError for a malformed or repeated map, and DataError for a
    missing folder.
    """
    maps: dict[MapName, Path] = {}
    for text in texts:
        name, _, source = text.partition("=")
        if source == NONE:
            continue
        if not source:
            raise UsageError(f"--map {text}: expected NAME=FOLDER, such as edge=edges.")
        if "://" in source or not is_present(os.path.expanduser(source)):
            raise DataError(f"--map {text}: {source} is not a local folder. Check the path.")
        map_name = MapName.parse(name)
        if any(earlier_map.key == map_name.key for earlier_map in maps):
            raise UsageError(f"--map {map_name.key}: is given twice. Name one folder for each map.")
        maps[map_name] = Path(os.path.abspath(Path(source).expanduser()))
    return maps


def get_key(text: str) -> str:
    """Return KEY of a `--map` value `KEY[:ROLE]=FOLDER`."""
    return text.partition("=")[0].partition(":")[0]


def list_dropped_keys(masks: str | None, texts: Iterable[str]) -> set[str]:
    """Return the labels that `--masks none` (`gt`) and `--map KEY=none` take out of a result."""
    keys = {get_key(text) for text in texts if text.partition("=")[2] == NONE}
    return keys | {"gt"} if masks == NONE else keys


def make_key(folder: str) -> str:
    """Return the key that a map gets from the name of its folder, such as edge_gt for Edge-GT."""
    return re.sub(r"[^a-z0-9]+", "_", folder.lower()).strip("_")


def describe_map(array: Array, files: int, frames: int, is_detected: bool) -> str:
    """Return a line for the user, such as `edge: 40 of 50 frames, with the role mask (0 and 1)`.

    Args:
        array: The definition of the map.
        files: The number of frames that have the map.
        frames: The number of all frames.
        is_detected: Whether the role was guessed. The line then says how to set another.
    """
    text = f"{array.key}: {files} of {frames} frames"
    if not array.is_own:
        return text
    text += f", with the role {array.role.name} ({ROLE_WORDS[array.role.name]})"
    return f"{text}; --map {array.key}:ROLE=FOLDER sets another" if is_detected else text


def note_unused_folders(
    frames: Path, root: Path, used: Iterable[str], command: Sequence[object], reporter: Reporter
) -> None:
    """Propose `--map` for the first folder of images beside the frames that is not read.

    Args:
        frames: The frame folder of one video.
        root: The folder with all videos, which the proposed `--map` names.
        used: The keys of the maps that are read already.
        command: The arguments of the vsodpipe command to which `--map` is added.
        reporter: Receives the note.
    """
    keys = set(used)
    for folder in folders.list_unknown_folders(frames):
        key = make_key(folder.name)
        if arrays.is_own_key(key) and key not in keys:
            line = shell("vsodpipe", *command, "--map", f"{key}={root}")
            reporter.say(f"note: {folder} is not used. To read it as the key {key}: {line}")
            return
