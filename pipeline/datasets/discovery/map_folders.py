"""Find each video's files in the folder or pattern of `--map NAME=SOURCE`.

A map is a further per-pixel array with a file for each frame, such as depth or edges.
`Discovery.find_map` creates the `MapFolder`, and `matching` later assigns the files to frames.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache, cached_property, partial
from pathlib import Path, PurePosixPath

from vsodpipe.arrays import VECTOR_ARRAYS, Array
from vsodpipe.datasets import array_files, given_flow
from vsodpipe.datasets.discovery import advice, matching, patterns
from vsodpipe.datasets.discovery.found import FileSet
from vsodpipe.datasets.naming import file_tree, frame_names
from vsodpipe.datasets.user_maps import MapName, make_key
from vsodpipe.errors import DataError, UsageError, few
from vsodpipe.io import images
from vsodpipe.io.text import make_name_key
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.python_call import name_option, spell_options

SUFFIXES = images.IMAGE_SUFFIXES | {array_files.NUMPY_SUFFIX}


class MapFolder:
    """The files of one map, by video.

    The files of the video `cat` are `SOURCE/cat/0001.png` or `SOURCE/cat_0001.png`. If there is
    only one video, `SOURCE/0001.png` works too. If some subfolders are named like the map, as in
    `SOURCE/cat/depth`, the other subfolders are ignored.

    Args:
        name: The name and role of the map.
        source: A folder or a pattern.
        aliases: Video name -> the names by which files may refer to the video.
        list_frames: Returns the frame names of a video, given its name.

    Raises DataError if a video has files in several folders.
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
        self._suffixes = SUFFIXES
        if name.key in VECTOR_ARRAYS:
            self._suffixes = SUFFIXES | set(given_flow.VECTOR_FORMATS)
        self._list_frames = list_frames
        self._pattern = patterns.PathPattern(source) if patterns.is_pattern(source) else None
        self._unused: list[str] = []
        """Files that match the pattern, but belong to no video."""
        self.files: dict[str, FileSet] = {}
        """The files of each video that has any."""
        if self._pattern is None:
            for video, by_folder in self._group_files().items():
                files = tuple(map(str, self._require_single_folder(video, by_folder)))
                self.files[video] = FileSet(files=files, source=str(source), is_named=True)
        elif self._pattern.has("object") or not (
            self._pattern.has("frame") or all(len([*list_frames(v)]) == 1 for v in aliases)
        ):
            raise UsageError(
                f"{spell_options(map=f'{name.key}={self._pattern}')}: a map has one file for each "
                "frame. Write {frame} into the pattern, and no {object}."
            )
        else:
            files_of, self._unused = self._pattern.assign_to_videos(aliases, list_frames)
            if not self._pattern.has("frame"):  # each still image is a video of its own
                for video, (entry,) in files_of.items():
                    (frame,) = list_frames(video)
                    files_of[video] = [entry._replace(frame=frame)]
            self.files = {video: FileSet(placed=tuple(files_of[video])) for video in files_of}

    def _scan_folders(self) -> dict[PurePosixPath, list[Path]]:
        """Return subfolder -> map files; only the folders named like the map, if there are any."""
        tree = {}
        for folder, names in file_tree.scan_folder(self.root).items():
            files = [self.root / folder / name for name in names]
            files = [file for file in files if file.suffix.lower() in self._suffixes]
            if files:
                tree[PurePosixPath(folder)] = files
        if self.name.key in VECTOR_ARRAYS:  # programs save flow images beside their vectors
            vectors = {key: [*filter(given_flow.detect_format, tree[key])] for key in tree}
            tree = {folder: files for folder, files in vectors.items() if files} or tree
        map_folders = [folder for folder in tree if self.name.key in map(make_key, folder.parts)]
        return {folder: tree[folder] for folder in map_folders} or tree

    def _group_files(self) -> dict[str, dict[PurePosixPath, list[Path]]]:
        """Return video -> folder -> the video's files in that folder."""
        tree = self._scan_folders()
        look_up = cache(partial(patterns.look_up_videos, patterns.index_aliases(self._aliases)))
        groups: dict[str, dict[PurePosixPath, list[Path]]] = {}
        for folder, files in tree.items():
            location = str(self.root / folder)
            for file in files:
                prefix = frame_names.parse_video_name(file.stem)
                # Try the folders from the innermost outwards, and then the file name.
                for name in (*reversed(folder.parts), prefix, file.stem):
                    videos = look_up(make_name_key(name), location)
                    if len(videos) == 1:
                        groups.setdefault(videos[0], {}).setdefault(folder, []).append(file)
                        break
        if groups or len(self._aliases) != 1:
            return groups

        # The only video gets the files at the top, or else in a subfolder named like the map.
        (only_video,) = self._aliases
        top = PurePosixPath()
        if top in tree:
            return {only_video: {top: tree[top]}}
        by_folder = {
            folder: tree[folder] for folder in tree if make_key(str(folder)) == self.name.key
        }
        return {only_video: by_folder} if by_folder else {}

    def _require_single_folder(
        self, video: str, files_by_folder: Mapping[PurePosixPath, list[Path]]
    ) -> list[Path]:
        """Return the files of a video's only folder. Raises DataError if it has several folders."""
        if len(files_by_folder) > 1:
            raise DataError(
                f"{spell_options(map=self.name.key)}: {video} has files in "
                f"{few([str(self.root / folder) for folder in files_by_folder])}. Call the right "
                f"folders {self.name.key}, or move the others away.{self._propose_pattern()}"
            )
        return next(iter(files_by_folder.values()))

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
        """Return a sentence for error messages that suggests a pattern; empty if none fits."""

        def works(text: str) -> int:
            is_valid = "{object}" not in text
            return is_valid and matching.try_label_pattern(text, self._aliases, self._list_frames)

        pattern = advice.propose_label_pattern(self.root, self._aliases, self._suffixes, works)
        if not pattern:
            return ""
        return f" A pattern can name other files: {name_option('map')} {self.name.key}={pattern}"

    def list_files(self) -> list[Path]:
        """Return the files of all videos."""
        return [Path(file) for files in self.files.values() for file in files.list_files()]

    @cached_property
    def array(self) -> Array:
        """The description of the array that the files hold, with its role."""
        return self.name.choose_array(self.list_files())


def has_vector_files(source: Path) -> bool:
    """Return whether the folder or pattern of `--map flow` has vectors, and not only images."""
    if patterns.is_pattern(source):
        pattern = patterns.PathPattern(source)
        if not pattern.files:
            raise pattern.make_no_match_error()
        files = list(map(Path, pattern.files))
    else:
        tree = file_tree.scan_folder(source)
        files = [source / folder / name for folder, names in tree.items() for name in names]
    return any(map(given_flow.detect_format, files))
