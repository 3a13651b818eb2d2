"""Assign the mask or map files of one video to its frames: by a pattern, or else by their names.

The entry point is `Matcher.match`; `name_rules` has the rules for names. Most of this file detects
ambiguous numbering (from 0 or from 1? frame or object?). The resulting warning, a doubt, proposes a
pattern for each reading. A column is one of the numbers in a file name: `f7_obj1.png` has two.
"""

import os
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from pathlib import Path

from vsodpipe.datasets.discovery import advice, locations, name_rules, patterns
from vsodpipe.datasets.discovery.found import FileSet
from vsodpipe.datasets.discovery.name_rules import match_by_position, match_to_frames
from vsodpipe.datasets.discovery.patterns import PatternFile
from vsodpipe.datasets.naming import folders, frame_names, frame_pairing
from vsodpipe.errors import DataError, UsageError, counted, shell
from vsodpipe.io import images
from vsodpipe.io.files import shorten_location
from vsodpipe.redaction import redact
from vsodpipe.runtime.progress import Reporter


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
    """A warning, if the names can also be read in another way."""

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
    option: str = "--masks "
    """What precedes a pattern for these files on the command line."""
    frame_pattern: str = ""
    """The pattern that has named the video, if any."""

    def match(
        self, frames: Sequence[str] | int, *, assume_zero: bool = False, dropped: int = 0
    ) -> FrameMatch:
        """Assign each file to a frame. Raises DataError for files without a frame.

        Args:
            frames: The frame names, or the number of frames of a video file.
            assume_zero: What to do if the files of a video file start at 1, and may count from 0 or
                from 1. True assumes 0, with a warning. False raises DataError.
            dropped: The number of frames that a constant frame rate would add to a video file.
        """
        if dropped and isinstance(frames, int):
            return self._match_uneven_video(frames, assume_zero, dropped)
        if self.file_set.placed:
            names = _name_frames(frames) if isinstance(frames, int) else frames
            return self._match_pattern_files(names)
        if isinstance(frames, int):
            return self._match_video_file(frames, assume_zero)
        if offset := patterns.read_offset(self.frame_pattern):
            # The pattern has renumbered the frames, but files of the same number stay together.
            frame_of = undo_offset(frames, self.frame_pattern)
            with suppress(DataError):  # then the files may count like the renumbered frames
                match = self._match_names([*frame_of], offset)
                return replace(match, files={frame_of[n]: match.files[n] for n in match.files})
        match = self._match_names(frames)
        match.doubt = match.doubt or self._find_yolo_doubt(frames, match)
        return match

    @property
    def _is_map(self) -> bool:
        return self.option.startswith("--map")

    @property
    def _noun(self) -> name_rules.Noun:
        return "file" if self._is_map else "mask"

    @cached_property
    def _urls(self) -> dict[Path, str]:
        """Each file as a `Path`, which the name rules take -> its original path or URL."""
        return {Path(locations.to_path(url)): url for url in self.file_set.list_files()}

    @cached_property
    def _template(self) -> advice.NameTemplate | None:
        """The common form of the file names, from which messages build patterns.

        None if the names have no numbers, or if converted masks are not named like their label
        files.
        """
        files = [self.file_set.origins.get(url, url) for url in self._urls.values()]
        stems = [locations.to_path(file).stem for file in files]
        if not files or stems != [path.stem for path in self._urls]:
            return None
        aliases = {self.name, locations.to_path(self.location).stem} - folders.KIND_OF.keys()
        source = self.file_set.source
        if not self.file_set.is_named:  # the name of the video may be above the source
            source = os.path.dirname(os.path.dirname(source or os.path.dirname(files[0])))
        template = advice.build_template(files, aliases, source)
        return template if template.columns else None

    def _format_option(
        self, names: Sequence[str], column: int | None = None, offset: int = 0
    ) -> str:
        """Return an option such as `--masks 'gt/{frame}.png'`; empty unless it matches all files.

        Args:
            names: The frames that the pattern is tried with.
            column: Which number in the file names is the frame. None guesses it.
            offset: How much higher that number is than the frame's.
        """
        if self._template is None:
            return ""
        column = self._template.guess_frame_column() if column is None else column
        pattern = self._template.format(column, offset)
        if "{object}" in pattern and self._is_map:
            pattern = pattern.replace("{object}", "*")
        files = [*{self.file_set.origins.get(url, url) for url in self._urls.values()}]
        aliases = {self.name: [self.name, locations.to_path(self.location).stem]}
        if try_label_pattern(pattern, aliases, lambda _: names, files) < len(files):
            return ""
        return self.option + advice.quote_pattern(pattern)

    def _suggest_numberings(self, names: Sequence[str]) -> str:
        """Return the options for files that count from 0 and from 1, as far as these work."""
        from_zero, from_one = (self._format_option(names, offset=offset) for offset in (0, 1))
        if from_zero and from_one:
            return f"If the files count from 0, use {from_zero}; if from 1, {from_one}"
        if from_zero or from_one:
            return f"If the files count from {0 if from_zero else 1}, use {from_zero or from_one}"
        return ""

    def _match_uneven_video(self, length: int, assume_zero: bool, dropped: int) -> FrameMatch:
        """Match the files to a video with dropped frames, whose numbers depend on the decoder."""
        noun = f"{self._noun}s"
        advice = (
            f"has an uneven frame rate, with about {counted(dropped, 'dropped frame')}. Images "
            "from ffmpeg -i VIDEO %05d.jpg fill these gaps, and so have other numbers than its "
            f"frames. If the {noun} were made on such images, name the folder of those images "
            "instead of the video. To label the frames themselves, give ffmpeg -fps_mode "
            "passthrough -start_number 0."
        )
        try:
            match = self.match(length, assume_zero=assume_zero)
        except name_rules.SurplusFilesError as error:
            raise DataError(
                f"{self.location}: some {noun} match none of its {length} frames. It {advice}"
            ) from error
        is_whole_sequence = self.file_set.origins and len(match.files) == length  # as a mask video
        if not is_whole_sequence:
            match.doubt = f"{self.name} {advice} {match.doubt}".rstrip()
        return match

    def _match_pattern_files(self, names: Sequence[str]) -> FrameMatch:
        """Match files whose frames a pattern gives. Raises DataError for an unknown frame."""
        match, extra = assign_pattern_files(self.file_set.placed, names)
        if extra:
            file = shorten_location(self.file_set.origins.get(extra[0].file, extra[0].file))
            raise name_rules.SurplusFilesError(
                f"{file}: would be frame {patterns.strip_zeros(extra[0].frame)} of {self.name}, "
                f"whose {len(names)} frames are {names[0]} to {names[-1]}. Correct the pattern: "
                "{frame+1} is for files whose number is one more than that of their frame."
            )
        return match

    def _name_label_file(self, error: DataError) -> DataError:
        """Return an `error` that names the labels in place of a mask that was drawn from them."""
        message = str(error)
        for path, url in self._urls.items():
            if (origin := self.file_set.origins.get(url)) and f"{path})" in message:
                message = message.replace(str(path), f"{path.stem} in {shorten_location(origin)}")
        return type(error)(message)

    def _match_names(self, names: Sequence[str], offset: int = 0) -> FrameMatch:
        """Match the files by `name_rules`. If that fails, add suggested patterns to the error.

        With an `offset`, the `names` are numbers that are so much higher than those of the frames.
        """
        frames = [f"{int(name) - offset:05d}" for name in names] if offset else names
        format_option = partial(self._format_option, frames, offset=offset)
        try:
            paths_by_frame, notes = match_to_frames(self.location, names, [*self._urls], self._noun)
        except DataError as error:
            if isinstance(error, name_rules.SurplusFilesError) and self._template is None:
                raise self._name_label_file(error) from error
            if self._template is None:
                raise
            columns = self._list_frame_columns(names)
            options = " or ".join(filter(None, map(format_option, columns)))
            remedy = (
                f"Or say what the names mean: {options}"
                if options
                else self._suggest_numberings(frames)
            )
            raise type(error)(f"{error} {remedy}".rstrip()) from error
        files = {
            name: tuple(self._urls[p] for p in paths) for name, paths in paths_by_frame.items()
        }
        doubt = self._find_column_doubt(names, paths_by_frame, format_option)
        return FrameMatch(files, notes=notes, doubt=doubt)

    def _match_video_file(self, length: int, assume_zero: bool) -> FrameMatch:
        """Match the files to a video file's frames, deciding whether they count from 0 or 1."""
        paths = {path.stem: path for path in self._urls}
        position_match, _ = match_by_position(self.location, _name_frames(length), list(self._urls))
        has_frame_numbers = not position_match and not frame_names.are_times(paths)
        numbers = frame_names.parse_frame_numbers(paths) if has_frame_numbers else {}
        first_number = min(numbers.values(), default=0)
        # Only a file whose number equals the length proves that the count starts at 1.
        start = 1 if first_number > 0 and max(numbers.values()) == length else 0
        match = self._match_names(_name_frames(length, start), start)
        match.files = {f"{int(name) - start:05d}": files for name, files in match.files.items()}
        if not first_number or f"{first_number - start:05d}" not in match.files:
            return match

        # No file has the number 0, so tell the user which numbering was assumed.
        stems = list(numbers)
        example = paths[stems[-1] if start == 1 else stems[0]]
        if first_number == 1 and not start and not assume_zero:
            raise self._make_start_error(example, length)
        frame = "the last frame" if start else f"frame {first_number}"
        match.notes = [f"{self._noun}s are numbered from {start}; {example.name} is {frame}"]
        if not start and not match.doubt and self._template is not None:
            match.doubt = (
                f"{self._format_origin(example)} is taken as frame {first_number} of {self.name}, "
                f"numbered from 0. {self._suggest_numberings(_name_frames(length))}"
            ).rstrip()
        return match

    def _format_origin(self, path: Path) -> str:
        """Return the user's file for a message: the label file if the mask was converted."""
        url = self._urls[path]
        return redact(shorten_location(self.file_set.origins.get(url, url)))

    def _make_start_error(self, path: Path, length: int) -> DataError:
        """Return the error for a file with the number 1, which may be the first or second frame."""
        if not (remedy := self._suggest_numberings(_name_frames(length))):
            command = shell("ffmpeg", "-i", self.location, "-start_number", 1, "FRAMES/%05d.png")
            remedy = (
                f"Extract the frames with the numbers of their {self._noun}s, starting at 1 or 0, "
                f"and import that folder: {command}"
            )
        return DataError(
            f"{self._format_origin(path)}: may belong to the first or the second frame of "
            f"{self.location}. {remedy}"
        )

    def _list_frame_columns(self, names: Sequence[str]) -> list[int]:
        """Return the positions of the numbers in the file names that could be frame numbers."""
        numbers = set(frame_names.parse_frame_numbers(names).values())
        columns = self._template.columns if self._template else []
        return [position for position, column in enumerate(columns) if numbers.issuperset(column)]

    def _find_column_doubt(
        self,
        names: Sequence[str],
        paths_by_frame: Mapping[str, Sequence[Path]],
        format_option: Callable[[int], str],
    ) -> str:
        """Return a warning if frame and object may have been swapped, as in `1_2.png`; else ""."""
        frame_of = {path: name for name, paths in paths_by_frame.items() for path in paths}
        is_certain = len(paths_by_frame) == len(names) or all(
            p.stem == frame_of[p] for p in frame_of
        )
        if is_certain or self._template is None or not self._template.is_complete:
            return ""
        number_of = frame_names.parse_frame_numbers(names)
        matched_numbers = [number_of.get(frame_of.get(path, ""), -1) for path in self._urls]
        columns = self._template.columns
        if matched_numbers not in columns:
            return ""
        # Small numbers without gaps, such as 1, 2, 3, look like object IDs.
        may_count_objects = max(matched_numbers) <= len(set(matched_numbers))
        alternative_columns = [
            position
            for position in self._list_frame_columns(names)
            if columns[position] != matched_numbers
            and (may_count_objects or len(set(columns[position])) > 1)
        ]
        current = alternative_columns and format_option(columns.index(matched_numbers))
        alternative = next(filter(None, map(format_option, alternative_columns)), "")
        if not (current and alternative):
            return ""
        return (
            f"{self._format_origin(next(iter(self._urls)))} has two numbers, and is read as by "
            f"{current}. If the other number is the frame, use {alternative}"
        )

    def _find_yolo_doubt(self, names: Sequence[str], match: FrameMatch) -> str:
        """Return a warning if YOLO's labels may be off by one frame; else "".

        Ultralytics numbers its files VIDEO_N.txt from 1, whereas the images may count from 0.
        """
        origins = [Path(file) for file in self.file_set.origins.values()]
        are_predictions = all(
            path.suffix == ".txt" and re.fullmatch(r".+_[1-9][0-9]*", path.stem) for path in origins
        )
        if not origins or not are_predictions:
            return ""
        is_named_like_frame = origins[0].stem in names
        if is_named_like_frame or names[0] in match.files:
            return ""
        if self._template is None or 0 not in frame_names.parse_frame_numbers(names).values():
            return ""
        return (
            f"the labels of {self.name} are matched to frames of the same number, but Ultralytics "
            f"counts from 1. {self._suggest_numberings(names)}"
        ).rstrip()


def undo_offset(frames: Sequence[str], pattern: str) -> dict[str, str]:
    """Return each frame by the number that its file has, if a `pattern` has renumbered them."""
    offset = patterns.read_offset(pattern)
    return {f"{int(name) + offset:05d}" if offset else name: name for name in frames}


def _name_frames(length: int, start: int = 0) -> list[str]:
    return [f"{number:05d}" for number in range(start, start + length)]


def assign_pattern_files(
    files: Sequence[PatternFile], names: Sequence[str]
) -> tuple[FrameMatch, list[PatternFile]]:
    """Assign the `files` of a pattern to the frames called `names`.

    Returns:
        The match, and the files that belong to no frame.

    Raises DataError if one file has the name of a frame, and another file its number.
    """
    name_of = {str(number): name for name, number in frame_names.parse_frame_numbers(names).items()}
    name_of |= {name: name for name in names}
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


def describe_pair(
    video: str,
    files_of: Mapping[str, Sequence[str]],
    file_set: FileSet,
    frame_files: Mapping[str, str | Path] = {},
) -> str:
    """Return an example of the matching: `frame 7 of cat <- gt/0008.png, for rgb/0008.jpg`.

    `frame_files` has the image of each frame, unless the video is a video file.
    """
    (frame,) = images.sample_evenly(sorted(files_of, key=images.natural_key), 1)
    file = file_set.origins.get(files_of[frame][0], files_of[frame][0])
    pair = f"frame {patterns.strip_zeros(frame)} of {video} <- {redact(shorten_location(file))}"
    return (
        f"{pair}, for {shorten_location(str(frame_files[frame]))}" if frame in frame_files else pair
    )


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
