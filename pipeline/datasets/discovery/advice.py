"""Patterns that are made from a user's files, for refusals and for names with two readings."""

import os
import re
from collections import Counter
from collections.abc import Container, Iterator, Sequence
from itertools import combinations, islice
from pathlib import Path

from vsodpipe.datasets.discovery import locations, roboflow
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.naming import flat, folders, frame_names
from vsodpipe.errors import few, shell, use_slashes
from vsodpipe.io import images
from vsodpipe.io.files import shorten_location

MAX_EXAMINED_FILES = 5000
"""Files from which a pattern is made."""
_NUMBER = re.compile(r"([0-9]+)")
_SPLITS = ("train", "val", "valid", "test")


class NameTemplate:
    """The most common form of some `paths` below the folder `base`, which differ in numbers."""

    def __init__(self, base: str, paths: Sequence[str]) -> None:
        self._base = base
        rows_of: dict[tuple[str, ...], list[list[str]]] = {}
        for path in paths:
            stem, extension = os.path.splitext(path)
            pieces = _NUMBER.split(stem)
            rows_of.setdefault((*pieces[::2], extension), []).append(pieces[1::2])
        self._texts = max(rows_of, key=lambda texts: len(rows_of[texts]))
        rows = rows_of[self._texts]
        self._example = rows[0]
        self.columns = [list(map(int, column)) for column in zip(*rows, strict=True)]
        """For each number in the paths, its value in each path."""
        self.is_complete = len(rows) == len(paths)
        """Whether all paths have this form."""

    def guess_frame_column(self) -> int | None:
        """Return the position of the number with the widest range; None without numbers."""
        positions = reversed(range(len(self.columns)))
        return max(
            positions, key=lambda n: max(self.columns[n]) - min(self.columns[n]), default=None
        )

    def format(
        self, frame_column: int | None, frame: str = "{frame}", other: str = "{object}"
    ) -> str:
        """Return the pattern, quoted for a shell. `other` stands for a second varying number."""
        pieces = [self._texts[0]]
        for position, column in enumerate(self.columns):
            if position == frame_column:
                pieces.append(frame)
            elif len(set(column)) > 1:
                pieces.append("*" if other in pieces else other)
            else:
                pieces.append(self._example[position])
            pieces.append(self._texts[position + 1])
        pattern = f"{self._base}/{''.join(pieces)}{self._texts[-1]}"
        return shell(use_slashes(shorten_location(pattern)))


def build_template(files: Sequence[str], videos: Container[str], source: str = "") -> NameTemplate:
    """Return the form of some `files`, with {video} for the `videos` below the folder `source`."""
    files = list(map(use_slashes, files))
    base = os.path.commonprefix(files).rpartition("/")[0]
    top = use_slashes(source) if source and base.startswith(use_slashes(source)) else base
    paths = [_insert_video(file[len(top) + 1 :], videos) for file in files]
    paths = [path for path in paths if "{video}" in path] or paths
    shared = os.path.commonprefix(paths).rpartition("/")[0]  # numbers in it are no frames
    if not shared:
        return NameTemplate(top, paths)
    return NameTemplate(f"{top}/{shared}", [path[len(shared) + 1 :] for path in paths])


def _insert_video(path: str, videos: Container[str]) -> str:
    """Return `path` with {video} for the longest name of a video that is made of whole words."""
    stem, extension = os.path.splitext(path)
    words = re.findall(r"[0-9]+|[^\W\d_]+|.", stem)
    spans = combinations(range(len(words) + 1), 2)
    names = (name for start, stop in spans if (name := "".join(words[start:stop])) in videos)
    name = max(names, key=len, default="")
    if not name:
        return path
    word = rf"(?<![^\W_]){re.escape(name)}(?![^\W_])"
    count = 1 if name.isdecimal() else 0  # a frame may have the same number
    marked = re.sub(word, "{video}", stem, count=count)
    return (marked if marked != stem else stem.replace(name, "{video}", 1)) + extension


def propose_for_files(source: Path, videos: Container[str], suffixes: Container[str]) -> str:
    """Return a pattern for the masks or maps of `videos` in the folder `source`, or nothing."""
    files = _sample_files(source, suffixes)
    if not files:
        return ""
    template = build_template(files, videos, str(source))
    column = template.guess_frame_column()
    pattern = template.format(column)
    if column is not None and min(template.columns[column]) > 0:
        return f"{pattern}, with {{frame+1}} if their numbers are one higher than the frames'"
    return pattern if "{" in pattern else ""


def propose_for_frames(folder: Path) -> str:
    """Return a sentence with a pattern for the videos below `folder`, or nothing."""
    files = _sample_files(folder, images.IMAGE_SUFFIXES | images.VIDEO_SUFFIXES)
    is_export = any(roboflow.is_exported(Path(file).stem) for file in files)
    if is_export or os.path.exists(folder / folders.UNFINISHED):  # its names are not the fault
        return ""
    jpegs = [file for file in files if file.lower().endswith(images.JPEG_SUFFIXES)]
    videos = list(filter(locations.is_video_file, files))
    if videos:
        depth = len(Path(videos[0]).relative_to(folder).parents) - 1
        pattern = shell(shorten_location(f"{folder}/{'*/' * depth}*{Path(videos[0]).suffix}"))
    elif files:
        pattern = _propose_for_images(jpegs or files, folder)  # masks are rarely JPEG
    else:
        return ""
    return f" To say which files to read, name them as in {pattern}" if pattern else ""


def _propose_for_images(files: Sequence[str], folder: Path) -> str:
    """Return a pattern in which the prefix of the files, or else a folder, is the video."""
    paths = [Path(file).relative_to(folder) for file in files]
    paths = [p for p in paths if "gt" not in map(folders.guess_kind, p.parents)] or paths
    paths = [path for path in paths if len(path.parts) == len(paths[0].parts)]
    levels = [set(names) for names in zip(*(path.parent.parts for path in paths), strict=True)]
    videos = {flat.strip_number(path.stem) for path in paths} - {""}
    if len(videos) < 2:
        videos = max(reversed(levels), key=len, default=set())
    general = []
    for path in paths:
        pairs = zip(path.parent.parts, levels, strict=True)
        parents = [name if name in videos or len(level) == 1 else "*" for name, level in pairs]
        general.append(str(Path(folder, *parents, path.name)))
    template = build_template(general, videos, str(folder))
    column = template.guess_frame_column()
    return "" if column is None else template.format(column, other="*")


def _sample_files(folder: Path, suffixes: Container[str]) -> list[str]:
    """Return some files with these `suffixes` below `folder`, in a fixed order."""
    files: list[str] = []
    for parent, subfolders, names in islice(os.walk(folder), MAX_EXAMINED_FILES):
        subfolders[:] = sorted(name for name in subfolders if not folders.is_hidden(name))
        visible = sorted(name for name in names if not folders.is_hidden(name))
        chosen = [name for name in visible if os.path.splitext(name)[1].lower() in suffixes]
        files += (os.path.join(parent, name) for name in chosen)
        if len(files) >= MAX_EXAMINED_FILES:
            break
    return images.spaced(files, MAX_EXAMINED_FILES)


def list_doubts(videos: Sequence[FoundVideo]) -> Iterator[str]:
    """Yield a warning for each way in which the frames may form other videos than were guessed."""
    guessed = [video for video in videos if video.frames and not video.pattern]
    for video in guessed:
        if series := frame_names.find_series_boundary([frame.name for frame in video.frames]):
            template = build_template([str(frame.img) for frame in video.frames], ())
            varying = [n for n, column in enumerate(template.columns) if len(set(column)) > 1]
            readings = [template.format(column, other="{video}") for column in reversed(varying)]
            yield (
                f"{video.path}: frame {series[0]} is followed by {series[1]}. If these are two "
                f"videos, name them as {' or as '.join(readings)}"
            )
    splits = [video for video in guessed if video.name.lower() in _SPLITS]
    frame_counts = Counter(frame.name for video in splits for frame in video.frames)
    if len(splits) > 1 and max(frame_counts.values()) == 1:
        yield _describe_splits(splits)


def _describe_splits(splits: Sequence[FoundVideo]) -> str:
    """Return the warning for folders such as train and test, which share no name of a frame."""
    names = [video.name for video in splits]
    frames = [str(frame.img) for video in splits for frame in video.frames]
    masks = [
        video.masks.origins.get(file, file)
        for video in splits
        if video.masks is not None
        for file in video.masks.list_files()
    ]
    arguments = []
    for option, files in (("", frames), ("--masks ", masks)):
        if files and len(set(files)) == len(files):  # else an export has several frames
            template = build_template(files, names)
            arguments.append(option + template.format(template.guess_frame_column(), other="*"))
    apart = " ".join(arguments)
    return (
        f"{few(names)} are read as separate videos, as by {apart}. If the frames of one clip are "
        f"dealt out to these splits, join them with {apart.replace('{video}', '*')}"
    )
