"""Write down the patterns that the files of a source of masks or maps may follow.

`list_forms` returns the candidates for their names, such as `mask_{frame}_{object}`, among which
`infer` decides. `format_pattern` puts the folders before such a form, for the user to read or type.
"""

import os
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache, partial
from itertools import chain, combinations

from vsodpipe.datasets.discovery import found, locations, patterns
from vsodpipe.datasets.discovery.matching import Matcher
from vsodpipe.datasets.naming import file_tree
from vsodpipe.datasets.naming.frame_names import DIGITS
from vsodpipe.errors import use_slashes
from vsodpipe.io.text import make_name_key

MAX_NUMBERS = 4
"""Numbers at each end of a file name that are tried as the frame."""
_WORD = re.compile(r"\{video\}|[0-9]+|[^\W\d_]+|.")

Parts = tuple[str, str, str]
"""The text of a file name before its frame, the frame, and the text after it."""


def list_forms(videos: Sequence[Matcher]) -> list[str]:
    """Return a pattern of file names for each place in them at which the frame may stand."""
    if all(stem in video.frame_by_text for video in videos for stem in video.stems.values()):
        return ["{frame}"]
    counts = {len(DIGITS.findall(stem)) for video in videos for stem in video.stems.values()}
    places = [-1 - place for place in range(min(max(counts), MAX_NUMBERS))]
    if len(counts - {0}) > 1:  # else counting from the start gives the same places
        places += range(len(places))
    splitters: list[Callable[[Matcher, str], Parts | None]] = [
        partial(_split_at_number, place) for place in places
    ]
    if not all(video.is_video_file for video in videos):
        splitters.insert(0, _split_at_frame_name)
    forms = []
    for split in splitters:
        parts = [
            [*filter(None, (split(video, stem) for stem in dict.fromkeys(video.stems.values())))]
            for video in videos
        ]
        if any(parts):
            before = _generalise(parts, side=0, placeholder="{object}")
            after = _generalise(parts, 2, "*" if "{object}" in before else "{object}")
            forms.append(f"{before}{{frame}}{after}")
    return list(dict.fromkeys(forms)) or ["{frame}"]


def _split_at_number(place: int, video: Matcher, stem: str) -> Parts | None:
    """Split a file name at one of its numbers, apart from those in the name of its video."""
    text = insert_video(stem, video.name, video.location)
    if not DIGITS.search(text):  # as for the frame 001 of the video 001
        text = stem
    numbers = list(DIGITS.finditer(text))
    if not -len(numbers) <= place < len(numbers):
        return None
    number = numbers[place]
    return text[: number.start()], number[0], text[number.end() :]


def _split_at_frame_name(video: Matcher, stem: str) -> Parts | None:
    """Split a file name at the longest name of a frame in it, or else at its last number."""
    bounds = [0, *(word.end() for word in _WORD.finditer(stem))]
    spans = [(a, b) for a, b in combinations(bounds, 2) if stem[a:b] in video.frame_by_text]
    if not spans:
        return _split_at_number(-1, video, stem)
    start, stop = max(spans, key=lambda span: span[1] - span[0])
    insert = partial(insert_video, name=video.name, location=video.location)
    return insert(stem[:start]), stem[start:stop], insert(stem[stop:])


def _generalise(videos: Sequence[Sequence[Parts]], side: int, placeholder: str) -> str:
    """Return the pattern for one `side` of all names, with a `placeholder` if objects differ."""
    words = {parts[side]: _WORD.findall(parts[side]) for video in videos for parts in video}
    if len(words) == 1:
        return next(iter(words))
    head = os.path.commonprefix([*words.values()])
    tail = os.path.commonprefix([text[len(head) :][::-1] for text in words.values()])[::-1]
    middles = {"".join(text[len(head) : len(text) - len(tail)]) for text in words.values()}
    are_numbers = all(map(str.isdecimal, middles))

    def has_objects(video: Sequence[Parts]) -> bool:
        """Return whether frames have several files, and too many for them to be strays."""
        counts = Counter(frame for frame, _ in {(parts[1], parts[side]) for parts in video})
        return sum(count > 1 for count in counts.values()) > (0 if are_numbers else len(counts) / 2)

    is_object = all(middles) and any(map(has_objects, videos))
    return "".join([*head, placeholder if is_object else "*", *tail])


def insert_video(text: str, name: str, location: str) -> str:
    """Return a file or folder name with {video} in place of the name of this video."""
    return _compile_aliases(name, location).sub("{video}", text, count=1)


@lru_cache(maxsize=64)
def _compile_aliases(name: str, location: str) -> re.Pattern[str]:
    """Return the regex for the names of a video, unless they are part of a word or a number."""
    aliases = {make_name_key(alias) for alias in (name, found.derive_video_name(location))}
    options = []
    for alias in sorted(filter(None, aliases), key=len, reverse=True):
        before, after = ("[0-9]" if c.isdecimal() else r"[^\W\d_]" for c in (alias[0], alias[-1]))
        options.append(f"(?<!{before}){re.escape(alias)}(?!{after})")
    return re.compile("|".join(options))


def insert_video_in_path(path: str, name: str, location: str) -> str:
    """Return a path with {video} in its last part that has the name of this video."""
    parts = use_slashes(path).split("/")
    for position in reversed(range(max(0, len(parts) - 3), len(parts))):
        if (part := insert_video(parts[position], name, location)) != parts[position]:
            return "/".join([*parts[:position], part, *parts[position + 1 :]])
    return "/".join(parts)


def extract_names(pattern: str, frame_pattern: str = "") -> str:
    """Return the `names` for which `format_pattern` gives a user's `pattern`; empty for a path."""
    names = file_tree.split_extension(use_slashes(pattern).rpartition("/")[2])[0]
    if not patterns.is_pattern(pattern) or "{frame" not in names:
        return ""
    offset = patterns.read_offset(names) - patterns.read_offset(frame_pattern)
    return patterns.set_offset(names, offset)


def format_pattern(videos: Sequence[Matcher], names: str) -> str:
    """Return the whole pattern of the files of `videos`, whose file names follow `names`.

    It is empty if the files were converted from one that has several frames.
    """
    folders_by_video = []
    suffixes = set()
    for video in videos:
        files = {url: video.file_set.origins.get(url, url) for url in video.paths}
        for url in video.file_set.origins.keys() & files.keys():
            if locations.to_path(files[url]).stem != video.paths[url].stem:
                return ""
        suffixes |= {os.path.splitext(file)[1].lower() for file in files.values()}
        folders_by_video.append(_describe_folders(video, map(locations.get_folder, files.values())))
    depth = len(folders_by_video[0])
    folder = "/".join(_unite([parts for parts in folders_by_video if len(parts) == depth], "*"))
    offset = patterns.read_offset(names) + patterns.read_offset(videos[0].frame_pattern)
    suffix = suffixes.pop() if len(suffixes) == 1 else ".*"
    return f"{folder}/{patterns.set_offset(names, offset)}{suffix}"


def _describe_folders(video: Matcher, folders: Iterable[str]) -> list[str]:
    """Return the parts of the pattern for a video's `folders`; several are those of objects."""
    parts = _unite([use_slashes(folder).split("/") for folder in set(folders)], "{object}")
    return insert_video_in_path("/".join(parts), video.name, video.location).split("/")


def _unite(paths: Sequence[Sequence[str]], wildcard: str) -> Iterator[str]:
    """Yield the parts of `paths`, and a `wildcard` where they differ."""
    for level in map(set, zip(*paths, strict=False)):
        placeholders = (part for part in ("{video}", "{object}") if part in level)
        yield next(chain(level if len(level) == 1 else (), placeholders), wildcard)
