"""Match the files of one video to its frames, by a pattern of their names. Nothing is guessed here.

A pattern has no folders and no suffix, as in `{video}_{frame+1}_{object}`, and `*` is any text. Its
*offset* is how much higher the number of a file is than that of its frame. In place of {frame},
it may have {index}, the position of the frame in its video, from 0.
"""

import os
import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property, lru_cache
from typing import NamedTuple

from vsodpipe.datasets.naming import file_tree
from vsodpipe.datasets.naming.frame_names import DIGITS, parse_frame_numbers
from vsodpipe.io.text import make_name_key

FRAME = re.compile(r"\{(frame|index)([+-][0-9]+)?\}")
_DIGIT_SPAN = re.compile(r"[0-9]+[^0-9].*(?<=[0-9])")

FilesByFrame = dict[str, tuple[str, ...]]


class Place(NamedTuple):
    """What a file shows. The frames of a video file are named as 00007."""

    frame: str
    object: str


@dataclass
class NameMatch:
    """What a pattern makes of the files of a video."""

    places: dict[str, Place] = field(default_factory=dict)
    frameless: list[str] = field(default_factory=list)
    """The files that do not follow the pattern, or whose frame does not exist."""
    strays: list[str] = field(default_factory=list)
    """The files that only a wildcard would let in, such as `old_3` among `cat_1` and `cat_2`."""

    def group_by_frame(self) -> FilesByFrame:
        files: FilesByFrame = {}
        for file, place in self.places.items():
            files[place.frame] = (*files.get(place.frame, ()), file)
        return files

    def find_double(self) -> tuple[str, str] | None:
        """Return two files that have the same place. Those of two folders show two objects."""
        first_files: dict[tuple[str, Place], str] = {}
        for file, place in self.places.items():
            if (first := first_files.setdefault((os.path.dirname(file), place), file)) != file:
                return first, file
        return None


@dataclass(frozen=True)
class NamedFiles:
    """The files of one kind that a video has, such as its masks."""

    stems: Mapping[str, str]
    """Each file -> the `make_name_key` of its name without the suffix."""
    frames: Sequence[str] | int | None
    """The frame names, or the length of a video file; None if that length is unknown."""
    aliases: tuple[str, ...] = ()
    """The names by which the files may call their video."""
    frame_offset: int = 0
    """That of the pattern which has renumbered the frames, if any."""
    is_partial: bool = False
    """Whether the files may include some that belong to none of the `frames`."""
    are_stills: bool = False
    """Whether the frames are unrelated images, so that their numbers mean nothing."""
    first_number: int | None = None
    """The number from which the program that has named the files is known to count."""
    may_be_indices: bool = False
    """Whether the files may be named by the positions of their frames, as by SAM 2."""
    is_from_cvat: bool = False
    """Whether the files are named as CVAT names the frames of a video, which it counts from 0."""

    @property
    def is_video_file(self) -> bool:
        return self.frames is None or isinstance(self.frames, int)

    @cached_property
    def frame_by_text(self) -> dict[str, str]:
        """What {frame} may be in a file name -> that frame; empty for a video file.

        If a pattern has renumbered the frames, these are still the numbers of their images.
        """
        if self.frames is None or isinstance(self.frames, int):
            return {}
        if self.are_stills:
            return {make_name_key(name): name for name in self.frames}
        offset = self.frame_offset
        frame_of = {f"{int(name) + offset:05d}" if offset else name: name for name in self.frames}
        return {text: frame_of[name] for text, name in index_frames([*frame_of]).items()}

    def match(self, pattern: str) -> NameMatch:
        """Return the frame and the object of each file."""
        offset = read_offset(pattern)
        is_index = has_index(pattern)
        match = NameMatch()
        for file, stem in self.stems.items():
            parses = _parse_stem(pattern, stem)
            places = (Place(self._find_frame(n, offset, is_index), name) for n, name in parses)
            if place := next((place for place in places if place.frame), None):
                match.places[file] = place
            else:
                match.frameless.append(file)
        if "*" in pattern or "{video}" in pattern:
            match.strays = self._list_strays(match.places)
            for file in match.strays:
                del match.places[file]
        return match

    def _find_frame(self, text: str, offset: int, is_index: bool) -> str:
        """Return the frame for the `text` of {frame} or {index}; empty if there is none."""
        if not (offset or is_index) and text in self.frame_by_text:
            return self.frame_by_text[text]
        if self.are_stills or not (text.isascii() and text.isdecimal()):
            return ""
        number = int(text) - offset
        if is_index and isinstance(self.frames, Sequence):
            return self.frames[number] if 0 <= number < len(self.frames) else ""
        if not self.is_video_file:
            return self.frame_by_text.get(str(number), "")
        is_behind = isinstance(self.frames, int) and number >= self.frames
        return "" if number < 0 or is_behind else f"{number:05d}"

    def _list_strays(self, places: Mapping[str, Place]) -> list[str]:
        """Return the files whose names have other text than most."""
        texts = {
            file: DIGITS.sub("", self.stems[file].replace(place.object, ""))
            for file, place in places.items()
        }
        for usual_text, count in Counter(texts.values()).most_common(1):
            if count > len(texts) / 2:
                return [file for file, text in texts.items() if text != usual_text]
        return []


def index_frames(names: Sequence[str]) -> dict[str, str]:
    """Return each text that {frame} may match -> that frame.

    These are its name, its number, and for a time such as `rgb_100.25` the part with the digits.
    Numbers and times count only if no two frames share one.
    """
    numbers = parse_frame_numbers(names)
    by_number = {str(number): name for name, number in numbers.items()}
    by_time = {span[0]: name for name in names if (span := _DIGIT_SPAN.search(name))}
    name_of = by_number if len(by_number) == len(numbers) else {}
    name_of |= by_time if len(by_time) == len(names) else {}
    return name_of | {text: name for name in names for text in (make_name_key(name), name)}


def read_offset(text: str) -> int:
    """Return the N of {frame+N} in a pattern; 0 for any other text."""
    return min((int(offset or 0) for _, offset in FRAME.findall(text)), default=0)


def has_index(text: str) -> bool:
    return any(name == "index" for name, _ in FRAME.findall(text))


def extract_form(text: str) -> str:
    """Return a pattern with a plain {frame} in place of its offset or its {index}."""
    return FRAME.sub("{frame}", text)


def set_offset(text: str, offset: int) -> str:
    """Return a pattern with {frame+N} or {index+N} for this `offset`."""
    return FRAME.sub(rf"{{\1{offset:+}}}" if offset else r"{\1}", text)


def _parse_stem(pattern: str, stem: str) -> Iterator[tuple[str, str]]:
    """Yield each text of {frame} and of {object} that a file's `stem` may have.

    Those with numbers come first, and ambiguous ones are left out.
    """
    for regexes in _compile_pattern(pattern):
        matches = filter(None, (regex.fullmatch(f"{stem}.png") for regex in regexes))
        parses = {(match["frame"], match.groupdict().get("object", "")) for match in matches}
        if len(parses) == 1:
            yield parses.pop()


@lru_cache(maxsize=256)
def _compile_pattern(pattern: str) -> list[list[re.Pattern[str]]]:
    """Return the greedy and the lazy regex for each choice of placeholders that are numbers.

    The video is known already, so {video} matches any text.
    """
    template = f"{extract_form(pattern).replace('{video}', '*')}.png"
    return [
        [
            re.compile(file_tree.pattern_to_regex(template, {}, numeric, is_lazy=is_lazy))
            for is_lazy in (False, True)
        ]
        for numeric in (("frame", "object"), ("frame",), ())
    ]
