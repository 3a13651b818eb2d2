"""Assign the mask or map files of one video to its frames, by a pattern.

The entry point is `Matcher.match`. Nothing is guessed here: the pattern is the user's, or the one
that `settling` has for the whole source. Only labelling tools tell frames in other ways, which
`positions` reads.
"""

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from itertools import islice
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets.discovery import locations, patterns, positions
from vsodpipe.datasets.discovery.found import FileSet, FoundVideo, derive_video_name
from vsodpipe.datasets.discovery.patterns import PatternFile
from vsodpipe.datasets.importing.annotations.annotation_masks import LABEL_SUFFIXES
from vsodpipe.datasets.pairing.frame_pairing import FileMatch
from vsodpipe.datasets.pairing.matcher import NamedFiles, index_frames, read_offset
from vsodpipe.errors import DataError, UsageError, counted
from vsodpipe.io.files import shorten_location
from vsodpipe.io.text import make_name_key
from vsodpipe.redaction import redact
from vsodpipe.runtime.progress import Reporter

_ULTRALYTICS_NAME = re.compile(r".+_[1-9][0-9]*")
"""Ultralytics calls its predictions VIDEO_1.txt, VIDEO_2.txt and so on."""


class UnfitFileError(DataError):
    """A file does not fit the pattern of its source, or has a number that no frame has."""


@dataclass
class FrameMatch:
    """The files of each frame that has any. The frames of a video file are named as 00007."""

    files: dict[str, tuple[str, ...]]
    object_ids: dict[str, int] = field(default_factory=dict)
    """The ID of the object in each file, if a pattern has {object}."""
    object_names: dict[str, int] = field(default_factory=dict)
    """The ID for each text of {object}."""
    notes: list[str] = field(default_factory=list)
    """Messages that tell the user what was assumed."""
    doubt: str = ""
    """A warning, if the numbers of the frames depend on the decoder."""

    def require_one_per_frame(self) -> dict[str, Path]:
        """Return the local file of each frame. Raises DataError if a frame has two."""
        paths = {name: tuple(map(Path, files)) for name, files in self.files.items()}
        return FileMatch(paths).require_one_per_frame()


@dataclass(frozen=True)
class Matcher:
    """Matches a `file_set` to the video called `name`, whose path or URL is `location`."""

    name: str
    location: str
    file_set: FileSet
    frames: Sequence[str] | int | None
    """The frame names, or the length of a video file; None if that length is unknown."""
    option: str = "--masks "
    """What precedes a pattern for these files on the command line."""
    frame_pattern: str = ""
    """The pattern that has named the video, if any."""
    dropped: int = 0
    """The number of frames that a constant frame rate would add to a video file."""
    is_partial: bool = False
    """Whether `frames` are only a selection, so that the files of other frames are passed over."""

    @classmethod
    def from_video(
        cls, video: FoundVideo, files: FileSet | None = None, option: str = "--masks "
    ) -> Matcher:
        """Return the matcher of a video's masks or other `files`, without a video file's length."""
        frames = [frame.name for frame in video.frames] or None
        location = str(video.path) if video.frames else video.url
        files = files or video.masks or FileSet()
        return cls(video.name, location, files, frames, option, video.pattern)

    @property
    def noun(self) -> str:
        return "file" if self.option.startswith("--map") else "mask"

    @property
    def frame_names(self) -> Sequence[str]:
        """The names of the frames; none for a video file."""
        return () if self.frames is None or isinstance(self.frames, int) else self.frames

    @cached_property
    def paths(self) -> dict[str, Path]:
        """The path or URL of each file -> a path that has its name."""
        return {
            url: Path(locations.to_path(url) if "://" in url else url)
            for url in self.file_set.list_files()
        }

    @cached_property
    def needs_names(self) -> bool:
        """Whether it takes a pattern of file names to tell the frames."""
        return not self.file_set.placed and not positions.has_positions(
            self.location,
            set(self.frame_names),
            [*self.paths.values()],
            self.file_set.is_cvat_video,
        )

    @cached_property
    def named_files(self) -> NamedFiles:
        """What the names of the files and of the frames say."""
        originals = [self.file_set.origins.get(url, url) for url in self.paths]
        names_images = any(file.lower().endswith(LABEL_SUFFIXES) for file in originals)
        first_number = self._find_first_number()
        return NamedFiles(
            {url: make_name_key(path.stem) for url, path in self.paths.items()},
            self.frames,
            (self.name, derive_video_name(self.location)),
            read_offset(self.frame_pattern),
            self.is_partial,
            first_number=first_number,
            may_be_indices=self.noun == "mask" and first_number is None and not names_images,
            is_from_cvat=all(positions.is_named_by_cvat(Path(file)) for file in originals),
        )

    def _find_first_number(self) -> int | None:
        """Return 0 for files that vsodpipe has set aside, and 1 for predictions of Ultralytics."""
        if any(record_files.SET_ASIDE in path.parts for path in islice(self.paths.values(), 1)):
            return 0
        origins = self.file_set.origins.values()
        are_yolo = bool(origins) and all(origin.endswith(".txt") for origin in origins)
        stems = (path.stem for path in self.paths.values())
        return 1 if are_yolo and all(map(_ULTRALYTICS_NAME.fullmatch, stems)) else None

    def match(self, names: str = "") -> FrameMatch:
        """Assign each file to a frame. Raises DataError for a file without a frame.

        `names` is the pattern of the file names, which only counts if the video `needs_names`.
        """
        try:
            match = self._match_names(names) if self.needs_names else self._match_placed()
        except UnfitFileError as error:
            if not self.dropped:
                raise
            raise DataError(
                f"{self.location}: some {self.noun}s match none of its {self.frames} frames. It "
                f"{self._describe_uneven_rate()}"
            ) from error
        is_mask_video = self.file_set.origins and len(match.files) == self.frames
        if self.dropped and not is_mask_video:
            match.doubt = f"{self.name} {self._describe_uneven_rate()}"
        return match

    def _match_names(self, names: str) -> FrameMatch:
        by_name = self.named_files.match(names)
        if unfit := by_name.strays if self.is_partial else by_name.frameless + by_name.strays:
            raise self._make_unfit_error(unfit[0])
        if double := by_name.find_double():
            first, second = double
            raise UnfitFileError(
                f"{self.format_file(second)}: frame {by_name.places[second].frame} has two files "
                f"(also {self.paths[first].name})."
            )
        match = FrameMatch(by_name.group_by_frame())
        files = max(match.files.values(), key=len, default=())
        if len(files) > 1 and self.noun == "mask":
            example = self.format_file(files[1])
            match.notes.append(
                f"up to {len(files)} masks per frame are combined, such as {example}"
            )
        return match

    def _match_placed(self) -> FrameMatch:
        """Match files whose frames the user's pattern or a labelling tool gives."""
        assert self.frames is not None
        names = _name_frames(self.frames) if isinstance(self.frames, int) else self.frames
        if self.file_set.placed:
            if self.is_partial and self.file_set.placed[0].is_index:
                raise DataError(
                    f"{self.name}: is only a selection of frames, so {{index}} does not tell which "
                    f"one is meant. Name the {self.noun}s like their frames, and use {{frame}}."
                )
            match, extra = assign_pattern_files(self.file_set.placed, names)
            if extra and not self.is_partial:
                raise UnfitFileError(
                    f"{self.format_file(extra[0].file)}: would be frame "
                    f"{patterns.strip_zeros(extra[0].frame)} of {self.name}, whose {len(names)} "
                    f"frames are {names[0]} to {names[-1]}. Correct the pattern: {{frame+1}} is "
                    "for files whose number is one more than that of their frame."
                )
            return match
        position_of, notes = positions.place_masks(self.location, names, [*self.paths.values()])
        match = FrameMatch({}, notes=notes)
        for url, path in sorted(self.paths.items()):
            if path not in position_of:
                continue
            if position_of[path] >= len(names):
                raise UnfitFileError(f"{self._make_unfit_error(url)} Correct or remove it.")
            frame = names[position_of[path]]
            match.files[frame] = (*match.files.get(frame, ()), url)
        return match

    def format_file(self, url: str) -> str:
        """Return the user's file for a message: the label file if the mask was converted."""
        origin = self.file_set.origins.get(url, url)
        text = redact(shorten_location(origin))
        stem = self.paths[url].stem
        return text if locations.to_path(origin).stem == stem else f"{stem} in {text}"

    def _make_unfit_error(self, url: str) -> UnfitFileError:
        extent = ""
        if isinstance(self.frames, int):
            extent = f", whose {self.frames} frames are 00000 to {self.frames - 1:05d}"
        elif self.frames:
            extent = f", whose {len(self.frames)} frames are {self.frames[0]} to {self.frames[-1]}"
        return UnfitFileError(f"{self.format_file(url)}: matches no frame of {self.name}{extent}.")

    def _describe_uneven_rate(self) -> str:
        return (
            f"has an uneven frame rate, with about {counted(self.dropped, 'dropped frame')}. "
            "Images from ffmpeg -i VIDEO %05d.jpg fill these gaps, and so have other numbers than "
            f"its frames. If the {self.noun}s were made on such images, name the folder of those "
            "images instead of the video. To label the frames themselves, give ffmpeg -fps_mode "
            "passthrough -start_number 0."
        )


def _name_frames(length: int) -> list[str]:
    return [f"{number:05d}" for number in range(length)]


def assign_pattern_files(
    files: Sequence[PatternFile], names: Sequence[str]
) -> tuple[FrameMatch, list[PatternFile]]:
    """Assign the `files` of a pattern to the frames called `names`.

    Returns:
        The match, and the files that belong to no frame.

    Raises DataError if one file has the name of a frame, and another file its number, and for an
    index that no frame has.
    """
    name_of = index_frames(names)
    match = FrameMatch({})
    unmatched_files = []
    first_files: dict[tuple[str, str], str] = {}
    for entry in files:
        name = name_of.get(entry.frame) or name_of.get(patterns.strip_zeros(entry.frame))
        if entry.is_index:
            if not 0 <= (index := int(entry.frame)) < len(names):
                raise DataError(
                    f"{redact(shorten_location(entry.file))}: would have the index {index}, but "
                    f"its video has the indices 0 to {len(names) - 1}. Correct the pattern: "
                    "{index+1} is for files that count from 1."
                )
            name = names[index]
        if name is None:
            unmatched_files.append(entry)
            continue
        first_file = first_files.setdefault((name, entry.object), entry.file)
        if first_file != entry.file:
            raise DataError(f"{first_file} and {entry.file} are both frame {name}. Remove one.")
        match.files[name] = (*match.files.get(name, ()), entry.file)
    if files and files[0].object:
        match.object_names = {entry.object: entry.object_id or int(entry.object) for entry in files}
        match.object_ids = {entry.file: match.object_names[entry.object] for entry in files}
    return match, unmatched_files


def try_label_pattern(
    text: str,
    aliases: Mapping[str, Sequence[str]],
    list_frames: Callable[[str], Iterable[str]],
    among: Sequence[str] | None = None,
) -> int:
    """Return how many files a pattern with {frame} gives to frames; 0 if it would be refused.

    `PathPattern` explains the arguments. A video without listed frames may have any length.
    """
    with suppress(DataError, UsageError):
        pattern = patterns.PathPattern(text, among)
        files_by_video = pattern.assign_to_videos(aliases, list_frames).files
        for video, files in files_by_video.items():
            names = [*list_frames(video)] or [e.frame for e in files if e.frame.isdecimal()]
            if assign_pattern_files(files, names)[1]:
                return 0
        return sum(map(len, files_by_video.values()))
    return 0


def describe_unlabelled(count: int) -> str:
    """Return the note on `count` frames that a format leaves out, be they empty or unlabelled."""
    return (
        f"no mask for {counted(count, 'frame')} without labels. If such frames show no object, add "
        "--unlabelled empty"
    )


def report_doubts(doubts: Iterable[str], reporter: Reporter) -> None:
    """Print the first non-empty warning in `doubts` (one per video), and count the rest."""
    warnings = [doubt for doubt in doubts if doubt]
    if len(warnings) == 1:
        reporter.warn(warnings[0])
    elif warnings:
        reporter.warn(f"{warnings[0]} (likewise for {counted(len(warnings) - 1, 'more video')})")
