"""The results of discovery: `FoundVideo`, and the `FileSet` of a video's masks or of one map.

A map is a further per-pixel array, such as depth. A stamp is a file's size and version as text, by
which a later command notices changes. A known layout is a folder structure that `catalogue` reads,
such as VIDEO/RGB with VIDEO/GT.
"""

import json
import os
import zlib
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path, PurePath
from typing import NamedTuple

from vsodpipe.datasets.discovery import locations
from vsodpipe.datasets.discovery.patterns import PatternFile
from vsodpipe.datasets.file_model import FrameFiles, VideoFiles
from vsodpipe.datasets.masks.mask_options import MaskReading
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import UsageError
from vsodpipe.io import conversion_loss
from vsodpipe.io.text import make_name_key
from vsodpipe.redaction import redact
from vsodpipe.runtime.progress import Reporter

_SHAPE_SUFFIXES = (".json", ".xml", ".txt")


@dataclass(frozen=True, slots=True)
class FileSet:
    """The masks of a video, or the files of one map, before `matching` assigns them to frames.

    Exactly one of `folder`, `files` and `placed` is set.
    """

    folder: str | None = None
    """A path or URL that is listed on demand, as a job may have millions of masks."""
    files: tuple[str, ...] = ()
    placed: tuple[PatternFile, ...] = ()
    """Files that are already assigned to a frame and an object, as by a pattern."""
    source: str = ""
    """The folder, file or pattern where the files were found; empty in a known layout."""
    folder_pattern: str = field(default="", compare=False)
    """The pattern of the folders in `source`, as `folder_forms` has settled it."""
    is_named: bool = False
    """True if the user gave the `source` on the command line, False if it was found nearby."""
    is_among_videos: bool = False
    """Whether `source` is the video's parent folder, which may hold unrelated files too."""
    origins: Mapping[str, str] = field(default_factory=dict, hash=False)
    """For masks that were converted from labels: each mask -> the file of its labels."""
    label_files: frozenset[Path] = frozenset()
    """All files that these masks were converted from, also those that name their classes."""
    archive: Path | None = None
    """The archive that the masks or their labels were unpacked from."""
    omits_empty: bool = False
    """Whether the label format cannot tell a frame without objects from an unlabelled frame."""
    has_class_names: bool = False
    """Whether the labels name their classes, so that their conversion has applied `--class`."""
    is_cvat_video: bool = False
    """Whether their export shows that CVAT has numbered them, from 0, as the frames of a video."""
    original_hash: str = field(default="", compare=False)
    """For masks that `pack` has saved under other names: the `hash_labels` of those it found."""
    listing: bytes = field(default=b"", compare=False, repr=False)
    """The stamps of remote files from the listing that has found them; see `add_stamps`."""

    @property
    def is_drawn(self) -> bool:
        """Whether vsodpipe has drawn the masks from shapes, so that their background is 0."""
        is_label_file = (file.lower().endswith(_SHAPE_SUFFIXES) for file in self.origins.values())
        return self.has_class_names or any(is_label_file)

    def add_stamps(self, stamps: Mapping[str, str | None]) -> FileSet:
        """Return the set with the result of `read_stamps`, which then sends no request.

        Nothing is added if a stamp is unknown.
        """
        if None in stamps.values():
            return self
        return replace(self, listing=zlib.compress(json.dumps(stamps).encode()))

    def list_files(self) -> list[str]:
        """Return the path or URL of each file."""
        if self.folder is not None:
            return list(self.read_stamps())
        return [*self.files, *(entry.file for entry in self.placed)]

    def read_stamps(self) -> dict[str, str]:
        """Return the path or URL of each file, with its size and version. Raises DataError."""
        if self.listing:
            return dict(json.loads(zlib.decompress(self.listing)))
        if self.folder is not None:
            return locations.read_mask_stamps(self.folder)
        return {file: locations.read_stamp(file) for file in self.list_files()}

    def list_sources(self) -> list[str]:
        """Return the files, folders and patterns whose change would change these files."""
        if self.is_among_videos:
            return list(dict.fromkeys(self.origins.values()))
        return [self.source] if self.source else []


@dataclass(frozen=True, slots=True)
class Convention:
    """The one way in which a source of masks or maps is read. `settling` decides it."""

    source: str = ""
    """Its absolute path, URL or pattern. One beside each video has {video} for that name."""
    names: str = ""
    """The pattern of its file names without their suffix, such as `mask_{frame+1}`.

    It is empty if the user's pattern, a known layout or a labelling tool tells the frames.
    """
    encoding: str = ""
    """The `MaskEncoding` as text; empty for maps, and if the masks show none."""
    options: MaskReading | None = None
    """The user's options, under which the encoding holds."""
    folders: str = ""
    """The pattern of its folders, such as `{video}/GT/*`; empty for a pattern or a layout."""

    @property
    def is_by_position(self) -> bool:
        """Whether its files have the position of their frame, and not its name."""
        is_placed_by_tool = bool(self.folders) and not self.names
        return is_placed_by_tool or "{index" in self.source + self.names

    @property
    def is_nameless(self) -> bool:
        """Whether the source has the files of only one video, which do not name it."""
        return bool(self.folders) and "{video}" not in self.source + self.folders + self.names


type Conventions = Mapping[Convention, str]
"""What a dataset or store has recorded, each with the path or URL of one video that has it."""


class RecordedFolders(NamedTuple):
    """How the folders of a source have been read."""

    pattern: str = ""
    holder: str = ""
    """The video that has got its files, if these name no video: its key, or its resolved path."""


def recall_folders(conventions: Conventions, source: str) -> RecordedFolders:
    """Return what is recorded for the source at a path or URL."""
    source = resolve_location(source)
    for convention, video in conventions.items():
        if convention.source == source and convention.folders:
            holder = resolve_location(video) if video and convention.is_nameless else ""
            return RecordedFolders(convention.folders, holder)
    return RecordedFolders()


def select_kept(conventions: Conventions, is_forced: bool) -> Conventions:
    """Return those that a command has to keep. `--force` gives no files to another video."""
    return {c: video for c, video in conventions.items() if c.is_nameless or not is_forced}


def resolve_location(location: str) -> str:
    """Return a path or URL as it is recorded: without links, and without a password."""
    return redact(location) if "://" in location else os.path.realpath(location)


@dataclass(frozen=True, slots=True)
class FoundVideo:
    """A video file, or the image files of a video."""

    url: str
    """An absolute path or a URL. Without credentials, this identifies the video in a store.

    For frames that do not have a folder to themselves, this is the first frame's file.
    """
    name: str
    stamp: str | None = None
    """Size and version of the video, if known."""
    frames: tuple[FrameFiles, ...] = ()
    """Empty for a video file. In a known layout, the frames come with maps and perhaps masks."""
    masks: FileSet | None = None
    pattern: str = ""
    """The pattern that has named the video, if any."""
    shares_folder: bool = False
    """Whether the folder of its frames may also have frames of other videos."""
    convention: Convention = Convention()
    """How its masks are read, once `settling.settle_masks` has run."""
    searched: tuple[str, ...] = ()
    """If it has no `masks`: the `Convention.source` of each source that has only other files."""

    @property
    def path(self) -> Path:
        """The video file, or the folder of the first frame. For a URL, see `locations.to_path`."""
        if self.frames:
            return self.frames[0].img.parent
        return Path(locations.to_path(self.url) if "://" in self.url else self.url)

    @property
    def has_masks(self) -> bool:
        """Whether a known layout or `--masks` gave masks. Masks found nearby do not count."""
        if self.masks is not None and (self.masks.is_named or not self.masks.source):
            return True
        return any(frame.gt for frame in self.frames)

    def list_masks(self) -> list[str]:
        """Return its mask files: those that were found, or else those of its layout."""
        if self.masks is not None:
            return self.masks.list_files()
        return [str(frame.gt) for frame in self.frames if frame.gt]

    def locate_outer_path(self) -> Path:
        """Return the outermost path that belongs to this video alone.

        That is `cat` for the frames in `cat/RGB`, and `cat.mp4` for the file `cat.mp4`.
        """
        path = self.path
        is_inner = folders.guess_kind(path) == "img" or is_named_by_folder(self.name, path)
        return path.parent if is_inner else path


def is_named_by_folder(name: str, path: Path) -> bool:
    """Return whether a video such as `cat/video.mp4` has got its `name` from its folder."""
    if name == path.stem or not folders.is_inner_name(path):
        return False
    return f"-{path.parent.name}-" in f"-{name}-"


def list_aliases(name: str, path: Path, is_file: bool) -> list[str]:
    """Return what the masks and maps of the video at `path` may be called, the best name first."""
    plain_name = path.stem if is_file else path.name
    aliases = [name]
    # Videos of the same name have got their parent folders as a prefix, as in `day1-cat`.
    if is_file or name.endswith(f"-{plain_name}"):
        aliases.append(plain_name)
    if is_named_by_folder(name, path):
        aliases.append(path.parent.name)
    return list(dict.fromkeys(aliases))


def derive_video_name(url: str) -> str:
    """Return the name of a video without namesakes: `cat` for `cat.mp4` and for `cat/RGB`."""
    path = locations.to_path(url)
    if folders.is_inner_name(path):
        return path.parent.name
    return path.stem if locations.is_video_file(url) else path.name


def qualify_aliases(
    aliases: Mapping[str, Sequence[str]], paths: Mapping[str, PurePath]
) -> dict[str, list[str]]:
    """Give videos that share a name that name with the folders that differ, such as `day1/cat`.

    Both arguments have an entry for a key of each video; a video without a path gets no such name.
    """
    namesakes: dict[str, list[str]] = {}
    for key in aliases.keys() & paths.keys():
        for name in dict.fromkeys(map(make_name_key, aliases[key])):
            namesakes.setdefault(name, []).append(key)
    qualified = {key: list(names) for key, names in aliases.items()}
    for name, keys in sorted(namesakes.items()):
        if len(keys) > 1:
            shared = set.intersection(*(set(paths[key].parent.parts) for key in keys))
            for key in keys:
                parts = [part for part in paths[key].parent.parts if part not in shared]
                for folder in filter(None, dict.fromkeys(["/".join(parts), *parts])):
                    qualified[key].append(make_name_key(f"{folder}/{name}"))
    return qualified


def make_found_video(url: str, stamp: str | None = None) -> FoundVideo:
    """Create the `FoundVideo` of a video file, given its absolute path or URL."""
    return FoundVideo(url, locations.to_path(url).stem, stamp)


def dataset_to_found_videos(videos: Sequence[VideoFiles]) -> Iterator[FoundVideo]:
    """Convert the videos of a folder to `FoundVideo`s, with absolute paths and without flow."""
    videos_per_folder = Counter(video.frames[0].img.parent for video in videos if video.frames)
    for video in videos:
        if video.file is not None:
            url = os.path.abspath(video.file)
            yield FoundVideo(url, video.name, locations.read_stamp(url), pattern=video.pattern)
            continue
        first_frame = video.frames[0].img
        spans_folders = len({frame.img.parent for frame in video.frames}) > 1
        shares_folder = video.is_flat or videos_per_folder[first_frame.parent] > 1 or spans_folders
        is_whole_folder = len(video.frames) > 1 and not shares_folder and not video.pattern
        masks = tuple(str(mask.absolute()) for mask in video.masks)
        yield FoundVideo(
            os.path.abspath(first_frame.parent if is_whole_folder else first_frame),
            video.name,
            frames=tuple(map(make_absolute, video.frames)),
            masks=FileSet(files=masks) if masks else None,
            pattern=video.pattern,
            shares_folder=shares_folder,
        )


def make_absolute(frame: FrameFiles) -> FrameFiles:
    """Return a frame without flow and with absolute paths, for workers in another directory."""
    files = {kind: file.absolute() for kind, file in frame.files().items() if kind != "flow"}
    return FrameFiles.from_files(frame.name, files)


def list_masks_with_values(videos: Iterable[FoundVideo]) -> list[str]:
    """Return the masks of `videos` in which `--class` selects pixel values."""
    with_values = (video for video in videos if not (video.masks and video.masks.has_class_names))
    return [file for video in with_values for file in video.list_masks()]


def check_void_applies(void: Sequence[str], videos: Sequence[FoundVideo]) -> None:
    """Raise UsageError for values of `--void`, if none of the `videos` has masks with values."""
    if void and videos and not list_masks_with_values(videos):
        raise UsageError(
            f"--void {void[0]}: there are no mask images. Name them with --masks. In a labelling "
            "tool, call the class __ignore__ instead."
        )


def warn_of_conversion(videos: Iterable[FoundVideo | VideoFiles], reporter: Reporter) -> None:
    """Warn once if `videos` look different as 8-bit RGB, or lose most of their contrast."""

    def choose_file(video: FoundVideo | VideoFiles) -> str | Path:
        if video.frames:
            return video.frames[len(video.frames) // 2].img
        return video.url if isinstance(video, FoundVideo) else str(video.file)

    conversion_loss.warn_of_conversion(((v.name, choose_file(v)) for v in videos), reporter.warn)
