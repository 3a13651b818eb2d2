"""Decide by name which folder below a source of masks belongs to which video.

In `masks/train/cat/GT`, the name `cat` identifies the video, and generic names such as `GT` are
ignored. A video's folder may have a subfolder for each object: `cat/1`, `cat/obj_2`. `MaskSource`
builds the index `MaskFolders`, and `MaskFinder` calls its `choose_folder`.
"""

import os
import re
from collections.abc import Collection, Iterable, Sequence
from functools import cached_property
from itertools import chain
from pathlib import PurePath, PurePosixPath

from vsodpipe.datasets.discovery import locations
from vsodpipe.datasets.naming import folders, frame_pairing
from vsodpipe.errors import DataError, few

VOC_CLASS_FOLDER = "SegmentationClass"
"""The folder of masks in exports as PASCAL VOC."""
_OBJECT_FOLDER = re.compile(r"(?i:obj(?:ect)?[_-]?)?[0-9]{1,4}")


def is_object_folder(name: str) -> bool:
    """Return whether a folder inside that of a video is named like one of its objects."""
    return _OBJECT_FOLDER.fullmatch(name) is not None


def read_mask_stamps(folder: str) -> dict[str, str]:
    """Return a dict from each mask of a video's folder to its stamp.

    If the folder has no images itself, the masks come from its object subfolders.
    """
    masks = locations.read_image_stamps(folder)
    if masks or not ("://" in folder or os.path.isdir(folder)):
        return masks
    for subfolder in locations.scan_tree(folder):
        if is_object_folder(name := subfolder.rstrip("/")):
            masks |= locations.read_image_stamps(f"{folder}/{name}")
    return masks


def _may_name_video(folder_name: str, source_name: str) -> bool:
    """Return whether a folder name is neither generic, as GT, nor the name of the source."""
    is_generic = folders.guess_kind(PurePath(folder_name)) is not None
    return not is_generic and folder_name not in (source_name, VOC_CLASS_FOLDER)


class MaskFolders:
    """The folders with masks below `root`, and the names in their paths.

    Args:
        root: The path or URL of the source.
        paths: The folders with images, relative to it.
        source_name: The name of the source, which is not taken for that of a video.
        videos: The names of the videos that get masks.
        neighbours: The names of other videos, whose masks are left out.
    """

    def __init__(
        self,
        root: str,
        paths: Iterable[str],
        source_name: str,
        videos: Sequence[str],
        neighbours: Collection[str] = (),
    ) -> None:
        self._root = root
        names_by_folder = {}
        for path in map(PurePosixPath, paths):
            # exports have the masks of classes and of objects, and sometimes the frames
            if folders.guess_kind(path) in (None, "gt") and "SegmentationObject" not in path.parts:
                names_by_folder[path] = [
                    part for part in path.parts if _may_name_video(part, source_name)
                ]
        all_names = dict.fromkeys(chain.from_iterable(names_by_folder.values()))
        # Folder name -> video name, by the rules that match masks to still images.
        video_of = frame_pairing.match_names([*videos, *neighbours], all_names, stills=True).frames
        for names in names_by_folder.values():
            # In `001/002`, the folder 002 is an object of the video 001, and not the video 002.
            if len(names) > 1 and names[-2] in video_of and is_object_folder(names[-1]):
                names.pop()
        self.names: dict[PurePosixPath, set[str]] = {}
        """Folder -> the names in its path, without generic names such as GT."""
        self._by_name: dict[str, list[PurePosixPath]] = {}
        for path, names in names_by_folder.items():
            matched_names = {video_of.get(name, name) for name in names}
            if matched_names.isdisjoint(neighbours):
                self.names[path] = matched_names
                for name in matched_names:
                    self._by_name.setdefault(name, []).append(path)

    def list_named(self, video: str) -> list[PurePosixPath]:
        """Return the folders that have the name of a video in their path."""
        return self._by_name.get(video, [])

    def are_siblings(self, name: str, other: str) -> bool:
        """Return whether folders with these two names lie in the same folder."""
        return not self._parents.get(name, set()).isdisjoint(self._parents.get(other, ()))

    @cached_property
    def _parents(self) -> dict[str, set[PurePosixPath]]:
        """The name of each folder that has folders of masks -> the folders that it lies in."""
        parents: dict[str, set[PurePosixPath]] = {}
        for folder in {parent for path in self.names for parent in path.parents[:-1]}:
            parents.setdefault(folder.name, set()).add(folder.parent)
        return parents

    def choose_folder(
        self, video: str, named_folders: Sequence[PurePosixPath], is_certain: bool
    ) -> PurePosixPath | None:
        """Return the one folder that holds a video's masks; None if there is none.

        The candidates `cat` and `cat/extra` give the outermost, `cat`. The object folders `cat/1`
        and `cat/2` give their parent. `a/cat` and `b/cat` are ambiguous.

        Args:
            video: The name of the video.
            named_folders: The candidates, as from `list_named`.
            is_certain: Whether the source is known to hold this video's masks. If True, empty
                `named_folders` make all folders candidates, and ambiguity raises DataError.
        """
        candidates = named_folders
        if is_certain and not named_folders:
            candidates = list(self.names)
        outermost = min(candidates, key=lambda path: len(path.parts), default=None)
        if outermost is None or all(path.is_relative_to(outermost) for path in candidates):
            return outermost
        is_named = bool(named_folders) or PurePosixPath(self._root).name == video
        has_one_parent = all(path.parent == outermost.parent for path in candidates)
        if is_named and has_one_parent and all(is_object_folder(path.name) for path in candidates):
            return outermost.parent
        if is_certain:
            listing = few([self.locate(path) for path in candidates])
            raise DataError(f"{video}: has masks in {listing}. Name one of them with --masks.")
        return None

    def locate(self, folder: PurePosixPath) -> str:
        """Return the path or URL of a folder."""
        return "/".join([self._root, *folder.parts])
