"""The files that a folder or a pattern of `--map` has for each video."""

import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cached_property
from pathlib import Path, PurePosixPath

from vsodpipe.arrays import Array
from vsodpipe.datasets import array_files
from vsodpipe.datasets.discovery import advice, patterns
from vsodpipe.datasets.discovery.found import FileSet
from vsodpipe.datasets.naming import file_tree, frame_names
from vsodpipe.datasets.user_maps import MapName, make_key
from vsodpipe.errors import DataError, UsageError, few
from vsodpipe.io import images
from vsodpipe.io.text import make_name_key
from vsodpipe.runtime.progress import Reporter

SUFFIXES = images.IMAGE_SUFFIXES | {array_files.NUMPY_SUFFIX}


class MapFolder:
    """The files of a map in `source`, a folder or a pattern, by video.

    In a folder, a video's files have its name in their path, or begin with its name. The only video
    needs neither. Of several such subfolders, the one that is called like the map is taken.

    `aliases` and `list_frames` are those of `PathPattern.assign_to_videos`, with the names of the
    videos as keys. Raises DataError if a video has files in several folders.
    """

    def __init__(
        self,
        name: MapName,
        source: Path,
        aliases: Mapping[str, Sequence[str]],
        list_frames: Callable[[str], Iterable[str]],
    ) -> None:
        self.name = name
        self.root = Path(patterns.locate_base(str(source)))
        self._aliases = aliases
        self._pattern = patterns.PathPattern(source) if patterns.is_pattern(source) else None
        self._unused: list[str] = []
        self.files: dict[str, FileSet] = {}
        """The files of each video that has any."""
        if self._pattern is None:
            for video, by_folder in self._group_files().items():
                files = tuple(map(str, self._choose_folder(video, by_folder)))
                self.files[video] = FileSet(files=files, source=str(source), is_named=True)
        elif self._pattern.has("object") or not self._pattern.has("frame"):
            raise UsageError(
                f"--map {name.key}={self._pattern}: a map has one file for each frame. Write "
                "{frame} into the pattern, and no {object}."
            )
        else:
            files_of, self._unused = self._pattern.assign_to_videos(aliases, list_frames)
            self.files = {video: FileSet(placed=tuple(files_of[video])) for video in files_of}

    def _group_files(self) -> dict[str, dict[PurePosixPath, list[Path]]]:
        """Return video -> folder -> its files there."""
        key = self.name.key
        tree = {
            PurePosixPath(folder): [self.root / folder / file for file in files if _is_map(file)]
            for folder, files in file_tree.scan_folder(self.root).items()
        }
        tree = {folder: files for folder, files in tree.items() if files}
        tree = {f: tree[f] for f in tree if key in map(make_key, f.parts)} or tree
        videos_of = patterns.index_aliases(self._aliases)
        video_of = {alias: videos[0] for alias, videos in videos_of.items() if len(videos) == 1}
        groups: dict[str, dict[PurePosixPath, list[Path]]] = {}
        for folder, files in tree.items():
            for file in files:
                names = (
                    *reversed(folder.parts),
                    frame_names.parse_video_name(file.stem),
                    file.stem,
                )
                if video := next(filter(None, map(video_of.get, map(make_name_key, names))), None):
                    groups.setdefault(video, {}).setdefault(folder, []).append(file)
        if groups or len(self._aliases) != 1:
            return groups
        top = PurePosixPath()
        # such as VIDEO/EDGE, if VIDEO is named
        chosen = [top] if top in tree else [f for f in tree if make_key(str(f)) == key]
        return dict.fromkeys(self._aliases, {f: tree[f] for f in chosen}) if chosen else {}

    def _choose_folder(self, video: str, files: Mapping[PurePosixPath, list[Path]]) -> list[Path]:
        if len(files) > 1:
            raise DataError(
                f"--map {self.name.key}: {video} has files in "
                f"{few([str(self.root / folder) for folder in files])}. Call the right folders "
                f"{self.name.key}, or move the others away.{self._propose_pattern()}"
            )
        return next(iter(files.values()))

    def require_files(self, reporter: Reporter) -> None:
        """Raise DataError if no video has a file, and warn of a pattern's files without a video."""
        videos = list(self._aliases)
        if self._pattern is not None and not self.files:
            raise self._pattern.make_no_video_error(videos)
        if not self.files:
            raise DataError(
                f"--map {self.name.key}={self.root}: no files found. Expected a folder of images "
                f"or .npy files for each video ({few(videos)}), or those of the only video."
                f"{self._propose_pattern()}"
            )
        if self._pattern is not None and self._unused:
            reporter.warn(self._pattern.describe_unused(self._unused))

    def _propose_pattern(self) -> str:
        pattern = advice.propose_for_files(self.root, self._aliases, SUFFIXES)
        return pattern and f" A pattern can name other files: --map {self.name.key}={pattern}"

    def list_files(self) -> list[Path]:
        """Return the files of all videos."""
        return [Path(file) for files in self.files.values() for file in files.list_files()]

    @cached_property
    def array(self) -> Array:
        """What the files hold."""
        return self.name.choose_array(self.list_files())


def _is_map(file: str) -> bool:
    return os.path.splitext(file)[1].lower() in SUFFIXES
