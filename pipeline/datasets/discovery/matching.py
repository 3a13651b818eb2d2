"""Assign the mask or map files of one video to its frames, by a pattern.

The entry point is `Matcher.match`. Nothing is guessed here: the pattern is the user's, or the one
that `infer` has settled for the whole source. Only labelling tools tell frames in other ways, which
`positions` reads.
"""

import re
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

from vsodpipe.datasets.discovery import locations, patterns, positions
from vsodpipe.datasets.discovery.found import FileSet
from vsodpipe.datasets.discovery.patterns import PatternFile
from vsodpipe.datasets.naming import frame_names, frame_pairing
from vsodpipe.errors import DataError, UsageError, counted
from vsodpipe.io.files import shorten_location
from vsodpipe.io.text import make_name_key
from vsodpipe.redaction import redact
from vsodpipe.runtime.progress import Reporter

_DIGIT_SPAN = re.compile(r"[0-9]+[^0-9].*(?<=[0-9])")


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
        return frame_pairing.FileMatch(paths, (), 0).require_one_per_frame()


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

    @property
    def noun(self) -> str:
        return "file" if self.option.startswith("--map") else "mask"

    @property
    def is_video_file(self) -> bool:
        return self.frames is None or isinstance(self.frames, int)

    @cached_property
    def paths(self) -> dict[str, Path]:
        """The path or URL of each file -> a path that has its name."""
        return {
            url: Path(locations.to_path(url) if "://" in url else url)
            for url in self.file_set.list_files()
        }

    @cached_property
    def stems(self) -> dict[str, str]:
        """The path or URL of each file -> its name without the suffix."""
        return {url: make_name_key(path.stem) for url, path in self.paths.items()}

    @cached_property
    def needs_names(self) -> bool:
        """Whether it takes a pattern of file names to tell the frames."""
        frames = () if self.frames is None or isinstance(self.frames, int) else set(self.frames)
        return not self.file_set.placed and not positions.has_positions(
            self.location, frames, [*self.paths.values()]
        )

    @cached_property
    def frame_by_text(self) -> dict[str, str]:
        """What {frame} may be in a file name -> that frame; empty for a video file.

        If a pattern has renumbered the frames, these are still the numbers of their images.
        """
        if self.frames is None or isinstance(self.frames, int):
            return {}
        frame_of = undo_offset(self.frames, self.frame_pattern)
        return {text: frame_of[name] for text, name in _index_frames([*frame_of]).items()}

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

    def parse_names(self, names: str) -> list[PatternFile]:
        """Return each file with its frame and object by the pattern `names`.

        Raises UnfitFileError for a file that does not fit, or that has no frame.
        """
        offset = patterns.read_offset(names)
        entries = []
        for url, stem in self.stems.items():
            parses = patterns.parse_name(names, stem)
            frames = ((self._find_frame(text, offset), name) for text, name in parses)
            frame, name = next((parse for parse in frames if parse[0]), ("", ""))
            if frame:
                entries.append(PatternFile(url, frame=frame, object=name))
            elif not self.is_partial:
                raise self._make_unfit_error(url)
        if "*" in names or "{video}" in names:
            self._refuse_strays(entries)
        return entries

    def _find_frame(self, text: str, offset: int) -> str:
        """Return the frame for the `text` of {frame}; empty if there is none."""
        if not offset and text in self.frame_by_text:
            return self.frame_by_text[text]
        if not (text.isascii() and text.isdecimal()):
            return ""
        number = int(text) - offset
        if not self.is_video_file:
            return self.frame_by_text.get(str(number), "")
        is_behind = isinstance(self.frames, int) and number >= self.frames
        return "" if number < 0 or is_behind else f"{number:05d}"

    def _refuse_strays(self, entries: Sequence[PatternFile]) -> None:
        """Raise UnfitFileError if a wildcard has let in a file such as `old_3` among `cat_1`."""
        texts = {
            entry.file: frame_names.DIGITS.sub("", self.stems[entry.file].replace(entry.object, ""))
            for entry in entries
        }
        for usual_text, count in Counter(texts.values()).most_common(1):
            if len(texts) / 2 < count < len(texts):
                raise self._make_unfit_error(next(f for f in texts if texts[f] != usual_text))

    def _match_names(self, names: str) -> FrameMatch:
        match = FrameMatch({})
        first_files: dict[tuple[Path, str, str], str] = {}
        for entry in self.parse_names(names):
            # The files of a frame show different objects if they lie in different folders.
            key = (self.paths[entry.file].parent, entry.frame, entry.object)
            if (first_file := first_files.setdefault(key, entry.file)) != entry.file:
                raise UnfitFileError(
                    f"{self.format_file(entry.file)}: frame {entry.frame} has two files (also "
                    f"{self.paths[first_file].name})."
                )
            match.files[entry.frame] = (*match.files.get(entry.frame, ()), entry.file)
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


def undo_offset(frames: Sequence[str], pattern: str) -> dict[str, str]:
    """Return each frame by the number that its file has, if a `pattern` has renumbered them."""
    offset = patterns.read_offset(pattern)
    return {f"{int(name) + offset:05d}" if offset else name: name for name in frames}


def _name_frames(length: int) -> list[str]:
    return [f"{number:05d}" for number in range(length)]


def _index_frames(names: Sequence[str]) -> dict[str, str]:
    """Return each text that {frame} may match -> that frame.

    These are its name, its number, and for a time such as `rgb_100.25` the part with the digits.
    """
    name_of = {str(number): name for name, number in frame_names.parse_frame_numbers(names).items()}
    times = {span[0]: name for name in names if (span := _DIGIT_SPAN.search(name))}
    name_of |= times if len(times) == len(names) else {}
    return name_of | {text: name for name in names for text in (make_name_key(name), name)}


def assign_pattern_files(
    files: Sequence[PatternFile], names: Sequence[str]
) -> tuple[FrameMatch, list[PatternFile]]:
    """Assign the `files` of a pattern to the frames called `names`.

    Returns:
        The match, and the files that belong to no frame.

    Raises DataError if one file has the name of a frame, and another file its number.
    """
    name_of = _index_frames(names)
    match = FrameMatch({})
    unmatched_files = []
    first_files: dict[tuple[str, str], str] = {}
    for entry in files:
        name = name_of.get(entry.frame) or name_of.get(patterns.strip_zeros(entry.frame))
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
