"""Write down the whole pattern of a source, for the user to read or to type.

The inference settles only the pattern of the file names, here called `names`. `format_pattern` puts
the folders and the suffix around it, and `format_options` offers such patterns as a remedy.
"""

import os
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from pathlib import Path

from vsodpipe.datasets.discovery import advice, locations, patterns
from vsodpipe.datasets.discovery.found import derive_video_name, list_aliases, qualify_aliases
from vsodpipe.datasets.discovery.matching import Matcher, try_label_pattern
from vsodpipe.datasets.naming import file_tree
from vsodpipe.datasets.pairing.forms import insert_video
from vsodpipe.datasets.pairing.inference import Reading, list_fitting_patterns
from vsodpipe.datasets.pairing.matcher import FRAME, has_index, read_offset, set_offset
from vsodpipe.errors import DataError, shell, use_slashes
from vsodpipe.io.files import shorten_location
from vsodpipe.redaction import redact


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
    offset = read_offset(names) + (0 if has_index(names) else read_offset(videos[0].frame_pattern))
    suffix = suffixes.pop() if len(suffixes) == 1 else ".*"
    return f"{folder}/{set_offset(names, offset)}{suffix}"


def _describe_folders(video: Matcher, folders: Iterable[str]) -> list[str]:
    """Return the parts of the pattern for a video's `folders`; several are those of objects."""
    parts = _unite([use_slashes(folder).split("/") for folder in set(folders)], "{object}")
    return insert_video_in_path("/".join(parts), video.name, video.location).split("/")


def _unite(paths: Sequence[Sequence[str]], wildcard: str) -> Iterator[str]:
    """Yield the parts of `paths`, and a `wildcard` where they differ."""
    for level in map(set, zip(*paths, strict=False)):
        placeholders = (part for part in ("{video}", "{object}") if part in level)
        yield next(chain(level if len(level) == 1 else (), placeholders), wildcard)


def insert_video_in_path(path: str, name: str, location: str) -> str:
    """Return a path with {video} in its last part that has the name of this video."""
    aliases = (name, derive_video_name(location))
    parts = use_slashes(path).split("/")
    for position in reversed(range(max(0, len(parts) - 3), len(parts))):
        if (part := insert_video(parts[position], aliases)) != parts[position]:
            return "/".join([*parts[:position], part, *parts[position + 1 :]])
    return "/".join(parts)


def extract_names(pattern: str, frame_pattern: str = "") -> str:
    """Return the `names` for which `format_pattern` gives a user's `pattern`; empty for a path."""
    names = file_tree.split_extension(use_slashes(pattern).rpartition("/")[2])[0]
    if not patterns.is_pattern(pattern) or not FRAME.search(names):
        return ""
    offset = read_offset(names) - (0 if has_index(names) else read_offset(frame_pattern))
    return set_offset(names, offset)


def shorten_pattern(pattern: str) -> str:
    return use_slashes(redact(shorten_location(pattern)))


def format_fitting_options(videos: Sequence[Matcher]) -> str:
    """Return an option for each pattern by which all `videos` can be read; empty without one."""
    choices = list_fitting_patterns([video.named_files for video in videos])
    return format_options(videos, choices[: advice.MAX_PROPOSED])


def format_options(videos: Sequence[Matcher], choices: Iterable[str]) -> str:
    """Return an option such as `--masks 'gt/{frame}.png'` for each of the `choices` that works."""
    files = [*{video.file_set.origins.get(url, url) for video in videos for url in video.paths}]
    paths = {video.name: Path(locations.to_path(video.location)) for video in videos}
    aliases = {v.name: list_aliases(v.name, paths[v.name], not v.frame_names) for v in videos}
    aliases = qualify_aliases(aliases, paths)
    frames = {video.name: video.frame_names for video in videos}
    options = []
    for names in choices:
        pattern = format_pattern(videos, names)
        if videos[0].noun != "mask":  # a map has no objects
            pattern = pattern.replace("{object}", "*")
        if pattern and try_label_pattern(pattern, aliases, frames.__getitem__, files) == len(files):
            options.append(videos[0].option + advice.quote_pattern(redact(pattern)))
    return " or ".join(options)


def make_choice_error(
    videos: Sequence[Matcher], readings: Sequence[Reading], *, has_earlier_videos: bool = False
) -> DataError:
    """Return the error for files that fit several `readings`.

    If the source `has_earlier_videos`, these keep the first reading.
    """
    first, second = readings[:2]
    is_part = has_earlier_videos or second.files.keys() < first.files.keys()
    is_partly_by_index = is_part and has_index(second.pattern)
    candidates = second.files if is_partly_by_index else first.files
    position = next((n for n in candidates if first.files[n] != second.files.get(n)), 0)
    video = videos[position]
    frames = [
        {file: frame for frame, files in reading.files.get(position, {}).items() for file in files}
        for reading in (first, second)
    ]
    file = next((f for f in video.paths if frames[0].get(f) != frames[1].get(f)), [*video.paths][0])
    numbers = (patterns.strip_zeros(frame_of.get(file, "none")) for frame_of in frames)
    cause = (
        f"{video.format_file(file)}: may belong to frame {' or '.join(numbers)} of {video.name}."
    )
    choices = [reading.pattern for reading in readings]
    own = format_options([video], choices[1:]) if is_partly_by_index else ""
    if own and (common := format_options(videos, choices[:1])):
        return DataError(
            f"{cause} If its {video.noun}s count from 0, unlike those of other videos, give it a "
            f"command of its own, with {own}. Otherwise, add {common}"
        )
    if options := format_options(videos, choices):
        return DataError(f"{cause} Say which, with {options}")
    if options := format_options([video], choices):
        return DataError(f"{cause} Give that video a command of its own, with {options}")
    location = shorten_location(str(Path(video.location)))
    command = shell("ffmpeg", "-i", location, "-start_number", 1, "FRAMES/%05d.png")
    return DataError(
        f"{cause} Name the {video.noun}s like their frames. Or extract the frames with the numbers "
        f"of their {video.noun}s, starting at 1 or 0, and use that folder: {command}"
    )
