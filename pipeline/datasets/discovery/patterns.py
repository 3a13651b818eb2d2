"""Path patterns that say which file is which video, frame and object.

    labels/{video}_{frame+1}.txt
    sam/*/{video}/frame_{frame}_obj_{object}.png

The syntax is that of dataset cards (`file_tree`). A pattern may also be a URL. `PathPattern`
lists the matching files and parses each path into a `PatternFile`. A parse is one way to split
a path: `a_b_1` has two for `{video}_*`. A file with several plausible parses is an error.
"""

import glob
import os
import re
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from functools import cache, cached_property, lru_cache, partial
from itertools import combinations, islice
from pathlib import Path
from typing import NamedTuple

from vsodpipe.datasets.discovery import locations
from vsodpipe.datasets.masks import objects
from vsodpipe.datasets.naming import file_tree, folders
from vsodpipe.datasets.pairing.matcher import FRAME, extract_form, has_index, read_offset
from vsodpipe.errors import DataError, UsageError, counted, few, use_slashes
from vsodpipe.io import images, remote
from vsodpipe.io.files import shorten_location
from vsodpipe.io.remote import url_listing
from vsodpipe.io.text import make_name_key
from vsodpipe.redaction import redact

_PLACEHOLDER = re.compile(r"\{(?:video|frame|index|object)[^{}/]*\}")
"""Anything that is meant as a placeholder, even if misspelt, such as {frames}."""
_VALID_PLACEHOLDER = re.compile(r"\{(?:video|object|(?:frame|index)([+-][0-9]{1,9})?)\}")
_FLOW_FOLDER = re.compile(r"_FLOW(_[A-Z_]+)?$")
_OVERLAY_MARK = ".vsod."
"""These two are in the names of what vsodpipe writes beside videos."""


class PatternFile(NamedTuple):
    """A file with the values of the placeholders; these are empty if the pattern lacks them."""

    file: str
    video: str = ""
    frame: str = ""
    """The name of the frame, or its number without the offset of the pattern."""
    object: str = ""
    object_id: int = 0
    """The ID of `object`, which is the same in all videos of the pattern."""
    is_index: bool = False
    """Whether `frame` is the position of the frame in its video, from 0."""


class Assignment(NamedTuple):
    """The files of a pattern, by video."""

    files: dict[str, list[PatternFile]]
    unused: list[str]
    """Files that match the pattern, but belong to none of the videos."""


def is_pattern(text: str | Path) -> bool:
    """Return whether a path or URL has placeholders. A path that exists is never a pattern."""
    text = str(text)
    return bool(_PLACEHOLDER.search(text) and _PLACEHOLDER.search(_split_base(text)[1]))


def locate_base(text: str) -> str:
    """Return the folder that has all files of a pattern; any other path as it is."""
    return _split_base(text)[0] if is_pattern(text) else text


def _split_base(text: str) -> tuple[str, str]:
    """Return the absolute folder before the first placeholder or `*`, and the rest."""
    is_url = "://" in text
    parts = (text if is_url else use_slashes(os.path.abspath(os.path.expanduser(text)))).split("/")
    for count, part in enumerate(parts):
        if re.search(r"\*|\{.*\}", part) and not os.path.lexists("/".join(parts[: count + 1])):
            return "/".join(parts[:count]) or "/", "/".join(parts[count:])
    return "/".join(parts), ""


class PathPattern:
    """A pattern and its matching files. Raises UsageError for an unknown placeholder.

    `parse_path` parses one match. `assign_to_videos` parses all, given the names of the videos.
    With `among`, only these files can match, and nothing is listed.
    """

    def __init__(self, text: str | Path, among: Sequence[str] | None = None) -> None:
        self._among = among
        self.stamps: dict[str, str] = {}
        """The stamps of remote `files`, as far as their listing has told them."""
        self.base, rest = _split_base(str(text))
        self.text = f"{self.base.removesuffix('/')}/{rest}"
        """The pattern as an absolute path or a URL."""
        for placeholder in re.findall(r"\{[^{}/]*\}", rest):
            if not _VALID_PLACEHOLDER.fullmatch(placeholder):
                raise UsageError(
                    f"{self}: unknown placeholder {placeholder}. Use {{video}}, {{frame}}, "
                    "{frame+1}, {index} and {object}, and * for any other text."
                )
        if "**" in rest:
            raise UsageError(f"{self}: a pattern has no **. Write one * for each folder.")
        if len({(name, int(offset or 0)) for name, offset in FRAME.findall(rest)}) > 1:
            raise UsageError(f"{self}: has two numbers for a frame. Replace one with *.")
        self.offset = read_offset(rest)
        """How much higher the number of a file is than that of its frame."""
        self._is_index = has_index(rest)
        self._template = extract_form(rest)

    def __str__(self) -> str:
        return redact(shorten_location(self.text))

    def has(self, placeholder: str) -> bool:
        """Return whether the pattern has the placeholder `video`, `frame` or `object`.

        {index} counts as `frame`.
        """
        return f"{{{placeholder}}}" in self._template

    @cached_property
    def files(self) -> dict[str, str]:
        """Each matching file -> its path below `base`, in natural order.

        A pattern without {frame} also matches folders. Hidden files, and the flow and overlays
        that vsodpipe writes beside videos, never match. Nor does `7.json` match `.*` if it only
        accompanies an image or video, such as `7.png`.
        """
        stem, extension = file_tree.split_extension(self._template)
        # List candidates with a glob that has * for each placeholder; then filter them by regex.
        literals = re.split(r"(?:\{\w+\}|\*)+", stem)
        wildcards = "*".join(map(glob.escape, literals)) + (".*" if extension else "")
        if self._among is not None or "://" in self.base:
            start = len(locations.to_path(self.base).parts)
            urls = self._among or self._list_urls(wildcards)
            paths = {url: "/".join(locations.to_path(url).parts[start:]) for url in urls}
        else:
            names = glob.glob(wildcards, root_dir=self.base)
            paths = {os.path.join(self.base, name): use_slashes(name) for name in names}
        regex = self._compile(numeric=(), is_lazy=False)
        matches = [
            file
            for file, path in paths.items()
            if regex.fullmatch(path) and not self._is_ignored(path)
        ]
        if extension == "*":
            stems = {os.path.splitext(paths[file])[0] for file in matches if is_media(file)}
            matches = [
                f for f in matches if is_media(f) or os.path.splitext(paths[f])[0] not in stems
            ]
        return {file: paths[file] for file in sorted(matches, key=images.natural_key)}

    def _list_urls(self, wildcards: str) -> list[str]:
        *folder_globs, _ = wildcards.split("/")
        if self.has("frame") and set(folder_globs) == {"*"} and not remote.is_web_url(self.base):
            listing = url_listing.list_tree(self.base)  # rather than each of its folders
        else:
            listing = url_listing.match_files(f"{self.base}/{wildcards}")
        self.stamps = {url: status.stamp for url, status in listing.items() if status}
        return list(listing)

    def _is_ignored(self, path: str) -> bool:
        names = path.split("/")
        for depth, name in enumerate(names, 1):
            if folders.is_hidden(name) or _OVERLAY_MARK in name:
                return True
            # A video may be called TRAFFIC_FLOW, but only our flow has a record.
            if _FLOW_FOLDER.search(name) and folders.has_record(Path(self.base, *names[:depth])):
                return True
        return False

    def make_no_video_error(self, videos: Sequence[str]) -> DataError:
        """Return the error for a pattern that has no file of the `videos` with these names."""
        if not self.files:
            return self.make_no_match_error()
        return DataError(
            f"{self}: its files, such as {shorten_location(next(iter(self.files)))}, belong to no "
            f"frame of {few(videos)}. Correct the pattern."
        )

    def describe_unused(self, files: Sequence[str]) -> str:
        """Return the warning for the `unused` files of an assignment."""
        return (
            f"{self}: left out {counted(len(files), 'file')} of no known video or frame, such as "
            f"{redact(shorten_location(files[0]))}"
        )

    def make_no_match_error(self) -> DataError:
        """Return the error for a pattern without files."""
        base = shorten_location(self.base)
        if "://" in base:
            examples = list(url_listing.list_tree(base))[:3]
        else:
            examples = self._list_examples()
        if not examples:
            return DataError(f"{self}: no file matches, as {base} has none. Check the path.")
        return DataError(
            f"{self}: no file matches. There are files such as {few(examples)}. "
            "Correct the pattern."
        )

    def _list_examples(self) -> list[str]:
        """Return a few local files below `base`, if possible as deep as the pattern expects."""
        for depth in (self._template.count("/"), *range(file_tree.MAX_DEPTH)):
            paths = glob.iglob(f"{glob.escape(self.base)}/{'*/' * depth}*")
            if files := list(islice(filter(os.path.isfile, paths), 3)):
                return sorted(map(shorten_location, files))
        return []

    def parse_path(self, file: str) -> PatternFile | None:
        """Parse the path of one of the `files`; None unless {frame} is a number.

        Raises DataError if the path can be parsed in two ways.
        """
        return self._require_unambiguous(self._list_parses(file, numeric=("frame",)))

    def assign_to_videos(
        self,
        aliases: Mapping[str, Sequence[str]],
        list_frames: Callable[[str], Iterable[str]],
        neighbours: Container[str] = (),
    ) -> Assignment:
        """Return the files of each video.

        Args:
            aliases: The names that {video} may match, by a key of each video, such as
                `{"/day1/cat.mp4": ["day1-cat", "cat"]}`. The first name is the main one.
            list_frames: Returns the names of the frames for a key. {frame} is a number, or else
                one of these names.
            neighbours: The names of other videos, whose files are passed over.

        Raises:
            UsageError: If there are several videos, but no {video}.
            DataError: If a file has two parses, or two files have the same one.
        """
        if len(aliases) > 1 and not self.has("video"):
            names = few([names[0] for names in aliases.values()])
            raise UsageError(f"{self}: is for one video, but there are {names}. Add {{video}}.")
        # Without {video}, every file has the empty video name, and belongs to the only video.
        keys_by_name = index_aliases(aliases) if self.has("video") else {"": list(aliases)}
        get_frames = cache(lambda key: set(list_frames(key)))
        look_up = cache(partial(look_up_videos, keys_by_name))

        def has_frame(entry: PatternFile) -> bool:
            keys = look_up(entry.video, locations.get_folder(entry.file))
            return any(entry.frame in get_frames(key) for key in keys)

        def is_video_name(name: str) -> bool:
            return name in keys_by_name or name in neighbours

        assignment = Assignment({}, [])
        object_names: set[str] = set()
        for file in self.files:
            entry = self._parse_for_known_video(file, is_video_name, has_frame)
            if entry is None:
                assignment.unused.append(file)
                # Videos of other splits count too, so that all splits get the same IDs.
                texts = {parse.object for parse in self._list_parses(file, numeric=("frame",))}
                object_names |= texts if len(texts) == 1 else set()
                continue
            object_names.add(entry.object)
            keys = look_up(entry.video, locations.get_folder(file))  # none for a neighbour
            if len(keys) > 1:
                raise DataError(
                    f"{self}: {shorten_location(file)} fits {few(keys)}, which have the same name. "
                    "Use one command for each, with its folder in the pattern."
                )
            if keys:
                assignment.files.setdefault(keys[0], []).append(entry)
        for files in assignment.files.values():
            self.check_distinct(files)
        if self.has("object") and assignment.files:
            entries = (entry for files in assignment.files.values() for entry in files)
            if all(entry.object.isdecimal() for entry in entries):  # a stray file renumbers none
                object_names = set(filter(str.isdecimal, object_names))
            id_of = objects.number_names(object_names)
            for files in assignment.files.values():
                files[:] = [entry._replace(object_id=id_of[entry.object]) for entry in files]
        return assignment

    def _parse_for_known_video(
        self,
        file: str,
        is_video_name: Callable[[str], bool],
        has_frame: Callable[[PatternFile], bool],
    ) -> PatternFile | None:
        """Parse a path so that {video} is a known video; None if that is impossible.

        {frame} and {object} are read as numbers if possible, and otherwise as names.
        """
        numeric: tuple[str, ...] = ("frame", "object")
        if not self._compile(numeric, is_lazy=False).fullmatch(self.files[file]):
            numeric = ("frame",)
        parses = self._list_known_parses(file, numeric, is_video_name)
        if not (parses or self.offset or self._is_index):
            numeric_without_frame = tuple(name for name in numeric if name != "frame")
            name_parses = self._list_known_parses(file, numeric_without_frame, is_video_name)
            parses = list(filter(has_frame, name_parses))
        return self._require_unambiguous(parses)

    def check_distinct(self, files: list[PatternFile]) -> None:
        """Raise DataError if two `files` of a video have the same frame and object."""
        seen: dict[tuple[str, str], PatternFile] = {}
        for entry in files:
            first = seen.setdefault((strip_zeros(entry.frame), entry.object), entry)
            if first is not entry:
                raise DataError(
                    f"{self}: {shorten_location(first.file)} and {shorten_location(entry.file)} "
                    f"are both {_describe_values(entry)}. Put what tells them apart into the "
                    "pattern, as text or as a placeholder."
                )

    def _list_known_parses(
        self, file: str, numeric: tuple[str, ...], is_video_name: Callable[[str], bool]
    ) -> list[PatternFile]:
        """Return the parses of a path in which {video} is a known video."""
        parses = self._list_parses(file, numeric)
        if len(parses) > 1 and self.has("video"):
            # The path is ambiguous, so try each video name that occurs in it as {video}.
            candidates = dict.fromkeys(_list_substrings(self.files[file]))
            videos = (text for text in candidates if is_video_name(make_name_key(text)))
            return [r for video in videos for r in self._list_parses(file, numeric, video)]
        return [parse for parse in parses if is_video_name(parse.video)]

    def _list_parses(
        self, file: str, numeric: tuple[str, ...], video: str = ""
    ) -> list[PatternFile]:
        """Return the greedy and the lazy parse of a path; only one if both are the same.

        Args:
            file: One of the `files`.
            numeric: The placeholders that match only digits.
            video: If not empty, the text that {video} must be.
        """
        parses = {}
        for is_lazy in (False, True):
            if match := self._compile(numeric, is_lazy, video).fullmatch(self.files[file]):
                values = match.groupdict()
                frame = values.get("frame", "")
                group_spans = match.regs
                parses[group_spans] = PatternFile(
                    file,
                    make_name_key(values.get("video", video)),
                    str(int(frame) - self.offset) if self.offset else frame,
                    strip_zeros(values.get("object", "")),
                    is_index=self._is_index,
                )
        return list(parses.values())

    def _require_unambiguous(self, parses: list[PatternFile]) -> PatternFile | None:
        """Return the only parse, or None. Raises DataError if there are different parses."""
        distinct = list(dict.fromkeys(parses))
        if len(distinct) > 1:
            first, second = map(_describe_values, distinct[:2])
            raise DataError(
                f"{self}: {shorten_location(distinct[0].file)} may be {first}, or {second}. "
                "Write more of its name into the pattern."
            )
        return distinct[0] if distinct else None

    def _compile(self, numeric: tuple[str, ...], is_lazy: bool, video: str = "") -> re.Pattern[str]:
        """Return the pattern as a regex, with lazy or greedy wildcards; see `_list_parses`."""
        return _compile_template(self._template, numeric, is_lazy, video)


@lru_cache(maxsize=256)
def _compile_template(
    template: str, numeric: tuple[str, ...], is_lazy: bool, video: str
) -> re.Pattern[str]:
    fixed_values = {"video": video} if video else {}
    return re.compile(
        file_tree.pattern_to_regex(
            template, fixed_values, numeric, is_lazy=is_lazy, any_extension="[^/.]*"
        )
    )


def index_aliases(aliases: Mapping[str, Sequence[str]]) -> dict[str, list[str]]:
    """Invert a dict from video key to names, giving a dict from name to video keys.

    The first name of a video is its main name, which hides equal aliases of other videos.
    """
    by_name: dict[str, list[str]] = {}
    by_alias: dict[str, list[str]] = {}
    for key, (name, *further_names) in aliases.items():
        by_name.setdefault(make_name_key(name), []).append(key)
        for alias in further_names:
            by_alias.setdefault(make_name_key(alias), []).append(key)
    return by_alias | by_name


def look_up_videos(index: Mapping[str, list[str]], name: str, folder: str) -> list[str]:
    """Return the videos to which a file in `folder` may belong, if it has this video `name`.

    `index` is from `index_aliases`. An alias such as `day1/cat` decides between namesakes.
    """
    parts = make_name_key(use_slashes(folder)).split("/")
    spans = combinations(range(len(parts) + 1), 2)
    # The longest run of folders counts, and of equally long ones the innermost.
    for start, stop in sorted(spans, key=lambda span: (span[0] - span[1], -span[1])):
        if keys := index.get("/".join([*parts[start:stop], name])):
            return keys
    return index.get(name, [])


def is_media(file: str) -> bool:
    return locations.is_image_file(file) or locations.is_video_file(file)


def strip_zeros(text: str) -> str:
    """Return a number without its leading zeros, and any other text as it is."""
    return str(int(text)) if text.isascii() and text.isdecimal() else text


def _list_substrings(path: str) -> Iterator[str]:
    for name in path.split("/"):
        for start, stop in combinations(range(len(name) + 1), 2):
            yield name[start:stop]


def _describe_values(entry: PatternFile) -> str:
    """Return a text such as `object 1 of frame 7 of video cat`."""
    values = {"object": entry.object, "frame": strip_zeros(entry.frame), "video": entry.video}
    return " of ".join(f"{name} {value}" for name, value in values.items() if value)
