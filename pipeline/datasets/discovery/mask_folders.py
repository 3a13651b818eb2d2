"""Which of the folders below a source of masks belongs to which video."""

import os
import re
from collections.abc import Collection, Iterable, Sequence
from itertools import chain
from pathlib import PurePath, PurePosixPath

from vsodpipe.datasets.discovery import locations
from vsodpipe.datasets.naming import folders, frame_names
from vsodpipe.errors import DataError, few

VOC_CLASS_FOLDER = "SegmentationClass"
"""The folder of masks in exports as PASCAL VOC."""
_OBJECT_FOLDER = re.compile(r"(?i:obj(?:ect)?[_-]?)?[0-9]{1,4}")


def is_object_folder(name: str) -> bool:
    """Return whether a folder inside that of a video is named like one of its objects."""
    return _OBJECT_FOLDER.fullmatch(name) is not None


def list_masks(folder: str) -> dict[str, str]:
    """Return path and stamp of the masks in a video's folder, or else in those of its objects."""
    masks = locations.list_images(folder)
    if masks or not ("://" in folder or os.path.isdir(folder)):
        return masks
    for subfolder in locations.scan_tree(folder):
        if is_object_folder(name := subfolder.rstrip("/")):
            masks |= locations.list_images(f"{folder}/{name}")
    return masks


class MaskFolders:
    """The folders with masks below `root`, and the names in their paths.

    Args:
        root: The path or URL of the source.
        paths: The folders with images, relative to it.
        stem: The name of the source, which is not taken for that of a video.
        videos: The names of the videos that get masks.
        neighbours: The names of other videos, whose masks are left out.
    """

    def __init__(
        self,
        root: str,
        paths: Iterable[str],
        stem: str,
        videos: Sequence[str],
        neighbours: Collection[str] = (),
    ) -> None:
        self._root = root
        parts = {
            path: [
                part
                for part in path.parts
                if folders.guess_kind(PurePath(part)) is None
                and part not in (stem, VOC_CLASS_FOLDER)
            ]
            for path in map(PurePosixPath, paths)
            # exports have the masks of classes and of objects, and sometimes the frames
            if folders.guess_kind(path) in (None, "gt") and "SegmentationObject" not in path.parts
        }
        distinct = dict.fromkeys(chain.from_iterable(parts.values()))
        video_of = frame_names.match_names([*videos, *neighbours], distinct, stills=True).frames
        for names in parts.values():  # the object 002 of the video 001 is not the video 002
            if len(names) > 1 and names[-2] in video_of and is_object_folder(names[-1]):
                names.pop()
        named = {path: {video_of.get(n, n) for n in names} for path, names in parts.items()}
        self.names = {path: own for path, own in named.items() if own.isdisjoint(neighbours)}
        """Folder -> the names in its path: of videos or others, but not usual ones such as GT."""
        self._by_name: dict[str, list[PurePosixPath]] = {}
        for path, own in self.names.items():
            for name in own:
                self._by_name.setdefault(name, []).append(path)

    def list_named(self, video: str) -> list[PurePosixPath]:
        """Return the folders that have the name of a video in their path."""
        return self._by_name.get(video, [])

    def choose_folder(
        self, video: str, named: Sequence[PurePosixPath], belongs: bool
    ) -> PurePosixPath | None:
        """Return the folder of a video's masks: among those `named` like it, the outermost.

        If they are the folders of its objects, it is the one that has them.
        If all masks of the source belong to the video, it may also have another name. Raises
        DataError if there are several then.
        """
        chosen = named or (list(self.names) if belongs else [])
        outermost = min(chosen, key=lambda path: len(path.parts), default=None)
        if outermost is None or all(path.is_relative_to(outermost) for path in chosen):
            return outermost
        is_named = bool(named) or PurePosixPath(self._root).name == video
        has_one_parent = all(path.parent == outermost.parent for path in chosen)
        if is_named and has_one_parent and all(is_object_folder(path.name) for path in chosen):
            return outermost.parent
        if belongs:
            inside = few([self.locate(path) for path in chosen])
            raise DataError(f"{video}: has masks in {inside}. Name one of them with --masks.")
        return None

    def locate(self, folder: PurePosixPath) -> str:
        """Return the path or URL of a folder."""
        return "/".join([self._root, *folder.parts])
