"""`VideoNames`: the names by which the files of a source may refer to videos.

A video has several aliases: `cat/video.mp4` may be `cat` or `video`. A neighbour lies beside the
videos, but is not among them. The files of a neighbour must never be taken for those of a video.
"""

import os
import re
from collections.abc import Mapping, Sequence
from functools import cache, cached_property
from pathlib import Path

from vsodpipe.datasets.discovery import found, locations, patterns
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.naming import folders
from vsodpipe.datasets.pairing.forms import list_word_spans
from vsodpipe.io.text import make_name_key

_SMALL_NUMBER = re.compile(r"[0-9]{1,2}")


class VideoNames:
    """An index of some videos, each of which has a key, such as its URL.

    Args:
        aliases: The names of each video, the best first.
        paths: The path or URL of each video, as far as known.
        absent_paths: Those of deleted or unlisted videos, which count as neighbours.
        has_neighbours: False for a source that cannot have files of other videos.
    """

    def __init__(
        self,
        aliases: Mapping[str, Sequence[str]],
        paths: Mapping[str, str | Path] = {},
        absent_paths: Sequence[str] = (),
        *,
        has_neighbours: bool = True,
    ) -> None:
        self.absent_paths = absent_paths
        self._own_names = aliases
        self._locations = paths
        self._has_neighbours = has_neighbours
        self._has_frames = cache(lambda folder: folders.find_frame_folder(folder) is not None)

    @classmethod
    def from_videos(
        cls,
        videos: Sequence[FoundVideo],
        absent_paths: Sequence[str] = (),
        *,
        has_neighbours: bool = True,
    ) -> VideoNames:
        """Return the index of `videos` by their URLs."""
        aliases = {v.url: found.list_aliases(v.name, v.path, not v.frames) for v in videos}
        # The frames of a pattern may lie in any folders.
        paths = {
            v.url: v.path if v.frames else v.url for v in videos if not (v.pattern and v.frames)
        }
        return cls(aliases, paths, absent_paths, has_neighbours=has_neighbours)

    @cached_property
    def paths(self) -> dict[str, Path]:
        return {key: Path(locations.to_path(str(path))) for key, path in self._locations.items()}

    @cached_property
    def aliases(self) -> dict[str, list[str]]:
        """The names of each video, with one such as `day1/cat` if it shares a name."""
        return found.qualify_aliases(self._own_names, self.paths)

    @cached_property
    def index(self) -> dict[str, list[str]]:
        """Each of the `aliases` -> the keys of the videos that have it."""
        return patterns.index_aliases(self.aliases)

    @cached_property
    def neighbours(self) -> dict[str, Path | None]:
        """The name of each neighbour -> its file or folder; None for one of the absent videos."""
        if not self._has_neighbours:
            return {}
        paths = [path for key, path in self.paths.items() if self._is_local(key)]
        parents = {path.parent for path in paths if folders.guess_kind(path) != "img"}
        parents |= {path.parent.parent for path in paths if folders.is_inner_name(path)}
        ancestors = {folder for parent in parents for folder in (parent, *parent.parents)}
        entries = (path for parent in parents for path in folders.list_entries(parent))
        by_name: dict[str, Path | None] = {
            make_name_key(locations.strip_video_suffix(path).name): path
            for path in entries
            if path not in ancestors
        }
        by_name |= {make_name_key(found.derive_video_name(p)): None for p in self.absent_paths}
        return {name: path for name, path in by_name.items() if name not in self.index}

    def is_other_video(self, name: str, outside: str = "") -> bool:
        """Return whether a neighbour of this `name` is a video that does not lie in `outside`."""
        path = self.neighbours.get(name)
        if path is None:
            return name in self.neighbours
        is_inside = bool(outside) and path.is_relative_to(outside)
        if is_inside or folders.is_mask_or_result(path) or folders.guess_kind(path):
            return False
        return locations.is_video_file(str(path)) or self._has_frames(path)

    def find_name(self, text: str, outside: str = "") -> str:
        """Return the longest name of a video or of a neighbour in `text`; empty if there is none.

        `cat_seg` and `of_cat` name the video `cat`. `cattle` does not, and `cat_2` is another take.
        A small number after other text counts something else, as in `day1` and `sam_2`.
        """
        text = make_name_key(text)
        for start, stop in list_word_spans(text):
            name, rest = text[start:stop], text[:start] + text[stop:]
            if start and _SMALL_NUMBER.fullmatch(name):
                continue
            is_video = name in self.index or self.is_other_video(name, outside)
            if is_video and (not rest or any(map(str.isalpha, rest))):
                return name
        return ""

    def is_other_group(self, key: str, name: str, is_mirror: bool) -> bool:
        """Return whether a folder in a source stands for one that the video `key` does not lie in.

        That is so for `dogs` in `masks/dogs/a` and the video `cats/a.mp4`, if `dogs` has videos, or
        if `masks` `is_mirror`, as it has a folder of the `group_names`.
        """
        path = self.paths.get(key)
        if path is None or name in path.parts:
            return False
        group = _locate_group(path)
        namesakes = (p.parent / name / path.relative_to(p) for p in (group, group.parent))
        has_namesake = self._is_local(key) and any(map(os.path.exists, namesakes))
        return has_namesake or is_mirror or name in self._parent_names

    def _is_local(self, key: str) -> bool:
        return "://" not in str(self._locations[key])

    @cached_property
    def group_names(self) -> set[str]:
        """The names of the folders that the videos lie in."""
        return {_locate_group(path).name for path in self.paths.values()}

    @cached_property
    def _parent_names(self) -> set[str]:
        """The names of all folders above the videos, such as those of classes."""
        paths = (*self.paths.values(), *map(locations.to_path, self.absent_paths))
        return {name for parent in {path.parent for path in paths} for name in parent.parts}


def _locate_group(video: Path) -> Path:
    """Return `cats` for `cats/a.mp4` and for `cats/a/RGB`."""
    return video.parent.parent if folders.guess_kind(video) == "img" else video.parent
