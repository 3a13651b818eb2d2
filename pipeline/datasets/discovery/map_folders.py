"""Read the folder or pattern of `--map NAME=SOURCE`, by the same code as a source of masks.

A map is a further per-pixel array with a file for each frame, such as depth, edges or flow.
"""

import os
from collections.abc import Callable, Iterable
from functools import cached_property
from pathlib import Path

from vsodpipe.arrays import VECTOR_ARRAYS, Array
from vsodpipe.datasets import array_files, given_flow
from vsodpipe.datasets.discovery import advice, matching, patterns
from vsodpipe.datasets.discovery.folder_forms import SourceTree
from vsodpipe.datasets.discovery.found import FileSet, RecordedFolders
from vsodpipe.datasets.discovery.video_names import VideoNames
from vsodpipe.datasets.masks.mask_survey import SAMPLE_SIZE
from vsodpipe.datasets.masks.source_encoding import FEW_MASKS
from vsodpipe.datasets.naming import file_tree
from vsodpipe.datasets.user_maps import ROLE_WORDS, MapName, make_key
from vsodpipe.errors import DataError, UsageError, few
from vsodpipe.io import images
from vsodpipe.io.files import shorten_location
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.python_call import name_option, spell_options

SUFFIXES = images.IMAGE_SUFFIXES | {array_files.NUMPY_SUFFIX}
_ROLES_BY_RANGE = ("mask", "labels", "scalar", "image", "float", "float3")
"""Each role keeps the values of those before it."""


class MapFolder:
    """The files of one map, by video. Raises DataError as `SourceTree` does.

    Args:
        name: The name and role of the map.
        source: A folder or a pattern.
        videos: The index of the videos.
        list_frames: Returns the frame names of a video, given its key.
        recorded: How an earlier command has read the `folders`.
        owner: The video that gets files which name none; by default, an only video.
    """

    def __init__(
        self,
        name: MapName,
        source: Path,
        videos: VideoNames,
        list_frames: Callable[[str], Iterable[str]],
        recorded: RecordedFolders,
        owner: str = "",
    ) -> None:
        self.name = name
        self.root = Path(patterns.locate_base(str(source)))
        self.source = str(source)
        self._videos = videos
        self._list_frames = list_frames
        self._suffixes = SUFFIXES.union(
            given_flow.VECTOR_FORMATS if name.key in VECTOR_ARRAYS else ()
        )
        self._pattern = patterns.PathPattern(source) if patterns.is_pattern(source) else None
        self._unused: list[str] = []
        """Files that match the pattern, but belong to no video."""
        self.folders = ""
        """The pattern of the folders, unless the user has given one."""
        self.files: dict[str, FileSet]
        """The files of each video that has any."""
        if self._pattern is None:
            owner = next(iter(videos.aliases)) if len(videos.aliases) == 1 else owner
            self.folders, self.files = self._read_folder(self.root, videos, owner, recorded)
        else:
            if owner and not self._pattern.has("video"):
                self._videos = VideoNames({owner: videos.aliases[owner]})
            self.files = self._read_pattern(self._pattern)

    def _read_folder(
        self, root: Path, videos: VideoNames, owner: str, recorded: RecordedFolders
    ) -> tuple[str, dict[str, FileSet]]:
        """Return the pattern of the folders below `root`, and the files of each video."""
        key = self.name.key
        tree = SourceTree(
            str(root),
            str(root),
            self._scan(root),
            videos,
            lambda folder: make_key(folder) == key,
            f"--map {key}=",
            owner,
        )
        pattern, groups = tree.assign(recorded)
        paths = {video: tree.list_files(group) for video, group in groups.items()}
        return pattern, {
            video: FileSet(files=tuple(str(root / p) for p in paths[video]), is_named=True)
            for video in paths
        }

    def _scan(self, root: Path) -> file_tree.Tree:
        """Return the files that may be maps. Programs save flow images beside their vectors."""
        all_files = file_tree.scan_folder(root)

        def select(is_map: Callable[[Path], object]) -> file_tree.Tree:
            tree = {f: [n for n in all_files[f] if is_map(root / f / n)] for f in all_files}
            return {folder: names for folder, names in tree.items() if names}

        vectors = select(given_flow.detect_format) if self.name.key in VECTOR_ARRAYS else {}
        return vectors or select(lambda file: file.suffix.lower() in self._suffixes)

    def _read_pattern(self, pattern: patterns.PathPattern) -> dict[str, FileSet]:
        """Return the files of each video. Without {frame}, a match is a folder or a still image."""
        if pattern.has("object"):
            raise self._make_pattern_error()
        files_of, self._unused = pattern.assign_to_videos(self._videos.aliases, self._list_frames)
        files = {}
        for video, entries in files_of.items():
            frames = [*self._list_frames(video)]
            if pattern.has("frame"):
                files[video] = FileSet(placed=tuple(entries))
            elif os.path.isdir(entries[0].file):
                own_names = VideoNames({video: self._videos.aliases[video]})
                folder = Path(entries[0].file)
                files |= self._read_folder(folder, own_names, video, RecordedFolders())[1]
            elif len(frames) == 1:
                files[video] = FileSet(placed=(entries[0]._replace(frame=frames[0]),))
            else:
                raise self._make_pattern_error()
        return files

    def _make_pattern_error(self) -> UsageError:
        return UsageError(
            f"{spell_options(map=f'{self.name.key}={self._pattern}')}: a map has one file for each "
            "frame. Write {frame} into the pattern, and no {object}."
        )

    def require_files(self, reporter: Reporter) -> None:
        """Raise DataError if no video has a file, and warn of a pattern's files without a video."""
        videos = [aliases[0] for aliases in self._videos.aliases.values()]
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
        """Return a sentence for error messages that suggests a pattern; empty if none fits."""

        def works(text: str) -> int:
            aliases, is_valid = self._videos.aliases, "{object}" not in text
            return is_valid and matching.try_label_pattern(text, aliases, self._list_frames)

        pattern = advice.propose_label_pattern(self.root, self._videos.index, self._suffixes, works)
        if not pattern:
            return ""
        return f" A pattern can name other files: {name_option('map')} {self.name.key}={pattern}"

    def check_role(self, videos: Iterable[str]) -> None:
        """Raise DataError if the role of the existing map would lose values of these `videos`."""
        key, role = self.name.key, self.name.role
        if not (role and self.name.is_inherited):
            return
        others = images.sample_evenly(self.list_files(), FEW_MASKS)
        for files in (self.files[video].list_files() for video in videos if video in self.files):
            sample = images.sample_evenly(files, SAMPLE_SIZE - FEW_MASKS)
            detected = array_files.detect_role([*sample, *others])
            if _ROLES_BY_RANGE.index(detected) > _ROLES_BY_RANGE.index(role):
                source = advice.quote_pattern(self.source)
                raise DataError(
                    f"{shorten_location(files[0])}: with these files, the map {key} looks like the "
                    f"role {detected}, but it has the role {role} ({ROLE_WORDS[role]}). Say which, "
                    f"with --map {key}:{detected}={source} or --map {key}:{role}={source}"
                )

    def list_files(self) -> list[Path]:
        """Return the files of all videos."""
        return [Path(file) for files in self.files.values() for file in files.list_files()]

    @cached_property
    def array(self) -> Array:
        """The description of the array that the files hold, with its role."""
        return self.name.choose_array(self.list_files())


def has_vector_files(source: Path) -> bool:
    """Return whether the folder or pattern of `--map flow` has vectors, and not only images."""
    paths = [source]
    if patterns.is_pattern(source):
        pattern = patterns.PathPattern(source)
        if not pattern.files:
            raise pattern.make_no_match_error()
        paths = list(map(Path, pattern.files))
    files = (file for path in paths for file in (_list_files(path) if path.is_dir() else [path]))
    return any(map(given_flow.detect_format, files))


def _list_files(root: Path) -> list[Path]:
    tree = file_tree.scan_folder(root)
    return [root / folder / name for folder, names in tree.items() for name in names]
