"""Infer path patterns from a user's files, to propose them in error messages and warnings.

From `gt/cat_001.png` and `gt/dog_002.png`, `build_template` infers `gt/{video}_{frame}.png`. The
`propose_` functions help where discovery found nothing, and `list_grouping_warnings` where frames
could be grouped into videos in another way. `patterns.py` explains the syntax.
"""

import os
import re
from collections import Counter
from collections.abc import Container, Iterator, Sequence
from itertools import combinations, islice
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets.discovery import locations, roboflow
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.naming import flat, folders, frame_names
from vsodpipe.errors import few, shell, use_slashes
from vsodpipe.io import images
from vsodpipe.io.files import shorten_location

MAX_EXAMINED_FILES = 5000
"""Maximum number of files from which a pattern is inferred."""
_NUMBER = re.compile(r"([0-9]+)")
_SPLITS = ("train", "val", "valid", "test")


class NameTemplate:
    """The most common form of some `paths` below the folder `base`: fixed texts and numbers.

    Each number is a column. `f7_obj1.png` and `f8_obj2.png` have the columns [7, 8] and [1, 2].
    """

    def __init__(self, base: str, paths: Sequence[str]) -> None:
        self._base = base
        numbers_by_texts: dict[tuple[str, ...], list[list[str]]] = {}
        for path in paths:
            stem, extension = os.path.splitext(path)
            pieces = _NUMBER.split(stem)
            texts = (*pieces[::2], extension)  # texts and numbers alternate
            numbers_by_texts.setdefault(texts, []).append(pieces[1::2])
        self._texts = max(numbers_by_texts, key=lambda texts: len(numbers_by_texts[texts]))
        rows = numbers_by_texts[self._texts]
        self._example = rows[0]
        self.columns = [list(map(int, column)) for column in zip(*rows, strict=True)]
        """For each number in the paths, its value in each path."""
        self.is_complete = len(rows) == len(paths)
        """Whether all paths have this form."""

    def guess_frame_column(self) -> int | None:
        """Return the position of the number with the widest range; None without numbers."""
        positions = reversed(range(len(self.columns)))
        ranges = [max(column) - min(column) for column in self.columns]
        return max(positions, key=lambda position: ranges[position], default=None)

    def format(
        self, frame_column: int | None, frame: str = "{frame}", second_number: str = "{object}"
    ) -> str:
        """Return the pattern, quoted for a shell.

        Args:
            frame_column: The position of the frame number among the columns.
            frame: The placeholder for the frame number.
            second_number: The placeholder for the next varying number. Further numbers become `*`.
        """
        pieces = [self._texts[0]]
        for position, column in enumerate(self.columns):
            if position == frame_column:
                pieces.append(frame)
            elif len(set(column)) > 1:
                pieces.append("*" if second_number in pieces else second_number)
            else:
                pieces.append(self._example[position])
            pieces.append(self._texts[position + 1])
        pattern = f"{self._base}/{''.join(pieces)}{self._texts[-1]}"
        return shell(use_slashes(shorten_location(pattern)))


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
    # A word is a number, a sequence of letters, or any other single character.
    words = re.findall(r"[0-9]+|[^\W\d_]+|.", stem)
    spans = combinations(range(len(words) + 1), 2)
    substrings = ("".join(words[start:stop]) for start, stop in spans)
    names = (substring for substring in substrings if substring in videos)
    name = max(names, key=len, default="")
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


def propose_label_pattern(source: Path, videos: Container[str], suffixes: Container[str]) -> str:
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
        pattern = shell(shorten_location(f"{folder}/{'*/' * depth}*{Path(videos[0]).suffix}"))
    elif files:
        pattern = _infer_frame_pattern(jpegs or files, folder)  # masks are rarely JPEG
    else:
        return ""
    return f" To say which files to read, name them as in {pattern}" if pattern else ""


def _infer_frame_pattern(files: Sequence[str], folder: Path) -> str:
    """Return a pattern for the image `files` below `folder`; empty if they have no numbers.

    {video} is the start of the file names if that varies, as in `cat_001.jpg`. Otherwise it is the
    folder level with the most names. Other folder levels that vary become `*`.
    """
    paths = [Path(file).relative_to(folder) for file in files]
    # Ignore mask folders, and files at another depth than the first file.
    paths = [p for p in paths if "gt" not in map(folders.guess_kind, p.parents)] or paths
    paths = [path for path in paths if len(path.parts) == len(paths[0].parts)]
    names_by_depth = [
        set(names) for names in zip(*(path.parent.parts for path in paths), strict=True)
    ]
    videos = {flat.strip_number(path.stem) for path in paths} - {""}
    if len(videos) < 2:
        videos = max(reversed(names_by_depth), key=len, default=set())
    wildcard_paths = []
    for path in paths:
        pairs = zip(path.parent.parts, names_by_depth, strict=True)
        parents = [name if name in videos or len(level) == 1 else "*" for name, level in pairs]
        wildcard_paths.append(str(Path(folder, *parents, path.name)))
    template = build_template(wildcard_paths, videos, str(folder))
    column = template.guess_frame_column()
    return "" if column is None else template.format(column, second_number="*")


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


def list_grouping_warnings(videos: Sequence[FoundVideo]) -> Iterator[str]:
    """Yield warnings if the frames may have been grouped into the wrong videos.

    One folder may hold two series of frames, or the folders train and test may be parts of one
    video. Videos that the user named with a pattern are not checked.
    """
    guessed_videos = [video for video in videos if video.frames and not video.pattern]
    for video in guessed_videos:
        if boundary := frame_names.find_series_boundary([frame.name for frame in video.frames]):
            template = build_template([str(frame.img) for frame in video.frames], ())
            varying_columns = [
                n for n, column in enumerate(template.columns) if len(set(column)) > 1
            ]
            alternatives = [
                template.format(column, second_number="{video}")
                for column in reversed(varying_columns)
            ]
            yield (
                f"{video.path}: frame {boundary[0]} is followed by {boundary[1]}. If these are two "
                f"videos, name them as {' or as '.join(alternatives)}"
            )
    splits = [video for video in guessed_videos if video.name.lower() in _SPLITS]
    frame_counts = Counter(frame.name for video in splits for frame in video.frames)
    if len(splits) > 1 and max(frame_counts.values()) == 1:
        yield _describe_splits(splits)


def _describe_splits(splits: Sequence[FoundVideo]) -> str:
    """Return the warning that folders such as train and test may hold parts of one video."""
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
            arguments.append(
                option + template.format(template.guess_frame_column(), second_number="*")
            )
    separating_args = " ".join(arguments)
    return (
        f"{few(names)} are read as separate videos, as by {separating_args}. If the frames of one "
        "clip are dealt out to these splits, join them with "
        f"{separating_args.replace('{video}', '*')}"
    )
