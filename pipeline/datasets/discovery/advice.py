"""Infer path patterns from a user's files, to propose them in error messages and warnings.

From `gt/cat_001.png` and `gt/dog_002.png`, `build_template` infers `gt/{video}_{frame}.png`. The
`propose_` functions help where discovery found nothing. A pattern is only printed after a trial on
the files. `patterns.py` explains the syntax.
"""

import os
import re
from collections import Counter
from collections.abc import Callable, Container, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets.discovery import locations, patterns, roboflow, video_patterns
from vsodpipe.datasets.discovery.patterns import PathPattern, PatternFile
from vsodpipe.datasets.naming import flat, folders
from vsodpipe.datasets.pairing.forms import list_word_spans
from vsodpipe.errors import DataError, UsageError, shell, use_slashes
from vsodpipe.io import images
from vsodpipe.io.files import shorten_location
from vsodpipe.runtime.progress import Reporter

MAX_EXAMINED_FILES = 5000
"""Maximum number of files from which a pattern is inferred."""
MAX_TRIED_FORMS = 8
MAX_PROPOSED = 3
"""Of the most common forms of names, so many are tried, and so many are printed."""
_NUMBER = re.compile(r"([0-9]+)")


class TrialReporter(Reporter):
    """Prints nothing, since the user has not typed the pattern that is tried."""

    def __init__(self) -> None:
        super().__init__(quiet=True)

    def warn(self, text: str) -> None:
        pass


class NameTemplate:
    """The most common form of some `paths` below the folder `base`: fixed texts and numbers.

    Each number is a column. `f7_obj1.png` and `f8_obj2.png` have the columns [7, 8] and [1, 2].
    """

    def __init__(self, base: str, paths: Sequence[str]) -> None:
        self._base = base
        rows_by_form: dict[tuple[str, ...], list[list[str]]] = {}
        for path in paths:
            numbers = _NUMBER.findall(os.path.splitext(path)[0])
            rows_by_form.setdefault(_split_texts(path), []).append(numbers)
        self._texts, rows = max(rows_by_form.items(), key=lambda item: len(item[1]))
        self._other_paths = [path for path in paths if _split_texts(path) != self._texts]
        self._example = rows[0]
        self.columns = [list(map(int, column)) for column in zip(*rows, strict=True)]
        """For each number in the paths, its value in each path."""

    def list_forms(self) -> list[NameTemplate]:
        """Return this form and the next most common ones, as for `rgb_7.png` and `seg_7.png`."""
        forms = [self]
        while forms[-1]._other_paths and len(forms) < MAX_TRIED_FORMS:
            forms.append(NameTemplate(self._base, forms[-1]._other_paths))
        return forms

    def guess_frame_column(self) -> int | None:
        """Return the position of the number with the widest range; None without numbers."""
        positions = reversed(range(len(self.columns)))
        ranges = [max(column) - min(column) for column in self.columns]
        return max(positions, key=lambda position: ranges[position], default=None)

    def format(
        self, frame_column: int | None, offset: int = 0, second_number: str = "{object}"
    ) -> str:
        """Return the pattern.

        Args:
            frame_column: The position of the frame number among the columns.
            offset: How much higher that number is than the frame's.
            second_number: The placeholder for the next varying number. Further numbers become `*`.
        """
        pieces = [self._texts[0]]
        for position, column in enumerate(self.columns):
            if position == frame_column:
                pieces.append(f"{{frame{offset:+}}}" if offset else "{frame}")
            elif len(set(column)) > 1:
                pieces.append("*" if second_number in pieces else second_number)
            else:
                pieces.append(self._example[position])
            pieces.append(self._texts[position + 1])
        return f"{self._base}/{''.join(pieces)}{self._texts[-1]}"


def _split_texts(path: str) -> tuple[str, ...]:
    stem, extension = os.path.splitext(path)
    return (*_NUMBER.split(stem)[::2], extension)  # texts and numbers alternate


def quote_pattern(pattern: str) -> str:
    return shell(use_slashes(shorten_location(pattern)))


def try_frame_pattern(text: str) -> dict[str, list[PatternFile]]:
    """Return the frames of each video that a pattern names; nothing if it would be refused."""
    if "{frame}" not in text:
        return {}
    with suppress(DataError, UsageError):
        videos = video_patterns.group_files(PathPattern(text), TrialReporter())
        samples = (images.sample_evenly(files, 5) for files in islice(videos.values(), 20))
        if all(len({images.image_size(entry.file) for entry in files}) == 1 for files in samples):
            return videos
    return {}


def build_template(files: Sequence[str], videos: Container[str], source: str = "") -> NameTemplate:
    """Infer the common form of some file paths.

    Args:
        files: The paths or URLs.
        videos: Video names, which are replaced by {video} where a path contains them.
        source: The folder below which video names are searched. Default: the files' common folder.
    """
    files = list(map(use_slashes, files))
    base = os.path.commonprefix(files).rpartition("/")[0]
    top_folder = use_slashes(source) if source and base.startswith(use_slashes(source)) else base
    paths = [_insert_video(file[len(top_folder) + 1 :], videos) for file in files]
    paths = [path for path in paths if "{video}" in path] or paths
    shared_folder = os.path.commonprefix(paths).rpartition("/")[0]  # has no frame numbers
    if not shared_folder:
        return NameTemplate(top_folder, paths)
    return NameTemplate(
        f"{top_folder}/{shared_folder}", [path[len(shared_folder) + 1 :] for path in paths]
    )


def _insert_video(path: str, videos: Container[str]) -> str:
    """Replace the longest video name in a path: `gt/cat_001.png` -> `gt/{video}_001.png`."""
    stem, extension = os.path.splitext(path)
    parts = (stem[start:stop] for start, stop in list_word_spans(stem))
    name = next((part for part in parts if part in videos), "")
    if not name:
        return path
    # The name, without a letter or digit on either side.
    whole_word = rf"(?<![^\W_]){re.escape(name)}(?![^\W_])"
    # Replace a numeric name only once, as a frame may have the same number. 0 replaces all.
    count = 1 if name.isdecimal() else 0
    new_stem = re.sub(whole_word, "{video}", stem, count=count)
    if new_stem == stem:  # no separator around the name, as in cat0001
        new_stem = stem.replace(name, "{video}", 1)
    return new_stem + extension


def propose_label_pattern(
    source: Path, videos: Container[str], suffixes: Container[str], works: Callable[[str], object]
) -> str:
    """Return the patterns for the masks or maps of `videos` in the folder `source`, or nothing.

    `works` tries a pattern as the command would use it.
    """
    files = _sample_files(source, suffixes)
    proposals = []
    remark = ""
    for template in build_template(files, videos, str(source)).list_forms() if files else ():
        column = template.guess_frame_column()
        candidates = dict.fromkeys(template.format(column, offset) for offset in (0, 1))
        working = [text for text in candidates if "{" in text and works(text)]
        proposals += working[:1]
        if len(working) > 1:
            remark = ", with {frame+1} if their numbers are one higher than the frames'"
    return " or ".join(map(quote_pattern, proposals[:MAX_PROPOSED])) + remark


def propose_video_pattern(folder: Path) -> str:
    """Return a sentence with a pattern for the videos below `folder`, or nothing."""
    files = _sample_files(folder, images.IMAGE_SUFFIXES | images.VIDEO_SUFFIXES)
    is_export = any(roboflow.is_exported(Path(file).stem) for file in files)
    is_unfinished = os.path.exists(folder / record_files.UNFINISHED_IMPORT)
    if is_export or is_unfinished:  # a pattern would not help
        return ""
    jpegs = [file for file in files if file.lower().endswith(images.JPEG_SUFFIXES)]
    videos = list(filter(locations.is_video_file, files))
    if videos:
        depth = len(Path(videos[0]).relative_to(folder).parents) - 1
        wildcards = f"{'*/' * depth}*{Path(videos[0]).suffix}"
        matches = [*folder.glob(wildcards)]
        names = {path.parent.name if folders.is_inner_name(path) else path.stem for path in matches}
        pattern = quote_pattern(f"{folder}/{wildcards}") if len(names) == len(matches) else ""
        pattern = pattern or _name_videos_by_folder(folder, matches, wildcards)
    elif files:
        working = _infer_frame_patterns(jpegs or files, folder)  # masks are rarely JPEG
        pattern = " or ".join(map(quote_pattern, working[:MAX_PROPOSED]))
    else:
        return ""
    return f" To say which files to read, name them as in {pattern}" if pattern else ""


def _name_videos_by_folder(folder: Path, files: Sequence[Path], wildcards: str) -> str:
    """Return a pattern for video `files` whose names repeat, as for each camera of a robot.

    {video} is a folder that tells all apart. Without one, a glob names the videos of one folder.
    """
    parts = wildcards.split("/")
    for level in reversed(range(len(parts) - 1)):
        if len({file.relative_to(folder).parts[level] for file in files}) == len(files):
            text = "/".join([str(folder), *parts[:level], "{video}", *parts[level + 1 :]])
            if len(patterns.PathPattern(text).files) == len(files):
                return quote_pattern(text)
    return f"{quote_pattern(f'{min(files).parent}/{parts[-1]}')} for each folder of videos"


def _infer_frame_patterns(files: Sequence[str], folder: Path) -> list[str]:
    """Return the patterns that read all videos among the image `files` below `folder`.

    {video} is the start of the file names, as in `cat_001.jpg`, or else the folder level with the
    most names. Other folder levels that vary become `*`.
    """
    paths = [Path(file).relative_to(folder) for file in files]
    # Ignore mask folders, and files at another depth than most, such as a video's cover.
    paths = [p for p in paths if "gt" not in map(folders.guess_kind, p.parents)] or paths
    ((depth, _),) = Counter(len(path.parts) for path in paths).most_common(1)
    paths = [path for path in paths if len(path.parts) == depth]
    names_by_depth = [
        set(names) for names in zip(*(path.parent.parts for path in paths), strict=True)
    ]
    prefixes = {flat.strip_number(path.stem) for path in paths} - {""}
    kinds = {prefix: folders.KIND_OF.get(prefix.lower()) for prefix in prefixes}
    paths = [p for p in paths if kinds.get(flat.strip_number(p.stem)) in (None, "img")] or paths
    readings: list[set[str]] = [max(reversed(names_by_depth), key=len, default=set())]
    if len(prefixes) > 1 and not any(kinds.values()):  # `depth_7.png` names no video
        readings.insert(0, prefixes)
    for videos in readings:
        wildcard_paths = []
        for path in paths:
            pairs = zip(path.parent.parts, names_by_depth, strict=True)
            parents = [name if name in videos or len(level) == 1 else "*" for name, level in pairs]
            wildcard_paths.append(str(Path(folder, *parents, path.name)))
        forms = build_template(wildcard_paths, videos, str(folder)).list_forms()
        candidates = (form.format(form.guess_frame_column(), second_number="*") for form in forms)
        if working := [c for c in candidates if len(try_frame_pattern(c)) >= max(1, len(videos))]:
            return sorted(working, key=lambda text: "rgb" not in os.path.basename(text).lower())
    return []


def _sample_files(folder: Path, suffixes: Container[str]) -> list[str]:
    """Return some files with these `suffixes` below `folder`, in a fixed order."""
    files: list[str] = []
    for parent, subfolders, names in islice(os.walk(folder), MAX_EXAMINED_FILES):
        subfolders[:] = sorted(name for name in subfolders if not folders.is_hidden(name))
        visible_names = sorted(name for name in names if not folders.is_hidden(name))
        matching_names = [
            name for name in visible_names if os.path.splitext(name)[1].lower() in suffixes
        ]
        files += (os.path.join(parent, name) for name in matching_names)
        if len(files) >= MAX_EXAMINED_FILES:
            break
    return images.sample_evenly(files, MAX_EXAMINED_FILES)
