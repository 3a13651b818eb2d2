"""List the patterns that the file names of a source may follow, for `inference` to choose from.

The entry point is `list_forms`. A *form* is a pattern without an offset, as `{frame}_{object}`.
"""

import os
import re
from collections import Counter
from collections.abc import Callable, Sequence
from functools import lru_cache, partial
from itertools import combinations
from typing import NamedTuple

from vsodpipe.datasets.naming.frame_names import DIGITS
from vsodpipe.datasets.pairing.matcher import NamedFiles
from vsodpipe.io.text import make_name_key

MAX_NUMBERS = 4
"""Numbers at each end of a file name that are tried as the frame."""
_WORD = re.compile(r"\{video\}|[0-9]+|[^\W\d_]+|.")


class _Parts(NamedTuple):
    """A file name that is split at its frame."""

    before: str
    frame: str
    after: str


def list_forms(videos: Sequence[NamedFiles]) -> list[str]:
    """Return a form for each place in the file names at which the frame may stand."""
    if all(stem in video.frame_by_text for video in videos for stem in video.stems.values()):
        return ["{frame}"]
    forms = []
    for split in _list_splitters(videos):
        parts = [
            [*filter(None, (split(video, stem) for stem in dict.fromkeys(video.stems.values())))]
            for video in videos
        ]
        if any(parts):
            before = _generalise([[(p.frame, p.before) for p in v] for v in parts], "{object}")
            placeholder = "*" if "{object}" in before else "{object}"
            after = _generalise([[(p.frame, p.after) for p in v] for v in parts], placeholder)
            forms.append(f"{before}{{frame}}{after}")
    return list(dict.fromkeys(forms)) or ["{frame}"]


def _list_splitters(
    videos: Sequence[NamedFiles],
) -> list[Callable[[NamedFiles, str], _Parts | None]]:
    """Return a function for each place: the name of a frame, and each of the numbers."""
    counts = {len(DIGITS.findall(stem)) for video in videos for stem in video.stems.values()}
    places = [-1 - place for place in range(min(max(counts), MAX_NUMBERS))]
    if len(counts - {0}) > 1:  # else counting from the start gives the same places
        places += range(len(places))
    at_numbers = [partial(_split_at_number, place) for place in places]
    if all(video.is_video_file for video in videos):
        return [*at_numbers]
    return [_split_at_frame_name, *at_numbers]


def _split_at_number(place: int, video: NamedFiles, stem: str) -> _Parts | None:
    """Split a file name at one of its numbers, apart from those in the name of its video."""
    text = insert_video(stem, video.aliases)
    if not DIGITS.search(text):  # as for the frame 001 of the video 001
        text = stem
    numbers = list(DIGITS.finditer(text))
    if not -len(numbers) <= place < len(numbers):
        return None
    number = numbers[place]
    return _Parts(text[: number.start()], number[0], text[number.end() :])


def _split_at_frame_name(video: NamedFiles, stem: str) -> _Parts | None:
    """Split a file name at the longest name of a frame in it, or else at its last number."""
    spans = [(a, b) for a, b in list_word_spans(stem) if stem[a:b] in video.frame_by_text]
    if not spans:
        return None if video.are_stills else _split_at_number(-1, video, stem)
    start, stop = spans[0]
    before, after = (insert_video(text, video.aliases) for text in (stem[:start], stem[stop:]))
    return _Parts(before, stem[start:stop], after)


def _generalise(videos: Sequence[Sequence[tuple[str, str]]], placeholder: str) -> str:
    """Return the pattern for one side of all names, with a `placeholder` if objects differ.

    Each video has the frame and the text on that side for each of its files.
    """
    words = {text: _WORD.findall(text) for video in videos for _, text in video}
    if len(words) == 1:
        return next(iter(words))
    head = os.path.commonprefix([*words.values()])
    tail = os.path.commonprefix([text[len(head) :][::-1] for text in words.values()])[::-1]
    middles = {"".join(text[len(head) : len(text) - len(tail)]) for text in words.values()}
    are_numbers = all(map(str.isdecimal, middles))

    def has_objects(video: Sequence[tuple[str, str]]) -> bool:
        """Return whether frames have several files, and too many for them to be strays."""
        counts = Counter(frame for frame, _ in set(video))
        return sum(count > 1 for count in counts.values()) > (0 if are_numbers else len(counts) / 2)

    is_object = all(middles) and any(map(has_objects, videos))
    return "".join([*head, placeholder if is_object else "*", *tail])


def list_word_spans(text: str) -> list[tuple[int, int]]:
    """Return start and stop of each part that cuts no word and no number, the longest first."""
    bounds = [0, *(word.end() for word in _WORD.finditer(text))]
    return sorted(combinations(bounds, 2), key=lambda span: span[0] - span[1])


def insert_video(text: str, aliases: tuple[str, ...]) -> str:
    """Return a file or folder name with {video} in place of one of the names of a video."""
    return _compile_aliases(aliases).sub("{video}", text, count=1) if any(aliases) else text


@lru_cache(maxsize=64)
def _compile_aliases(aliases: tuple[str, ...]) -> re.Pattern[str]:
    """Return the regex for the names of a video, unless they are part of a word or a number."""
    options = []
    for alias in sorted(map(make_name_key, filter(None, aliases)), key=len, reverse=True):
        before, after = ("[0-9]" if c.isdecimal() else r"[^\W\d_]" for c in (alias[0], alias[-1]))
        options.append(f"(?<!{before}){re.escape(alias)}(?!{after})")
    return re.compile("|".join(options))
