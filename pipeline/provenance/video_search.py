"""Translating between the arguments of `vsodpipe pack` and the videos that they name.

`datasets.discovery` does the search. `pack` runs it through `discover_sources`, and the check for
changed sources does too, so that both find the same videos.
`locate_argument` goes the other way, from a video to the argument that finds it.
"""

import glob
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from vsodpipe.datasets.discovery import roboflow, search
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.discovery.locations import is_image_file
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io import archive
from vsodpipe.runtime.progress import Reporter, SilentReporter
from vsodpipe.store.settings import check_video_count


def discover_sources(
    names: Sequence[str],
    root: Path,
    reporter: Reporter,
    skip_bad: bool = False,
    has_segments: bool = False,
) -> search.Discovery:
    """Search for the videos that the arguments of `pack` name.

    Args:
        names: Datasets, files, folders, globs, patterns or URLs.
        root: The data root.
        reporter: Receives notes and warnings.
        skip_bad: Whether `--skip-bad` was given.
        has_segments: Whether `--segments` was given.

    Raises:
        UsageError: If there are more videos than a store can hold.
    """
    rules = search.PackRules(check_video_count, skip_bad, has_segments)
    return search.discover_videos(names, root, reporter, rules)


def rediscover(argument: str) -> list[FoundVideo]:
    """Return the videos that an argument of an earlier `pack` names now; empty if unreadable."""
    with suppress(DataError, UsageError):
        return discover_sources([argument], Path(), SilentReporter()).videos
    return []


def locate_argument(url: str, pattern: str = "") -> str:
    """Return the argument with which `pack` finds a video again.

    Args:
        url: The video's file or folder. If videos share a folder of images, its first frame.
        pattern: The pattern that found the video, such as `clips/{video}_{frame}.jpg`, if any.
    """
    if pattern:
        return pattern
    if "://" in url or not is_image_file(url):
        return url
    first_frame = Path(url)
    if roboflow.is_exported(first_frame.stem):  # a download from the labelling tool Roboflow
        return str(roboflow.locate_export(first_frame))
    if folders.guess_kind(first_frame.parent) == "img":  # DATASET/RGB/bear_00000.jpg -> DATASET
        return str(first_frame.parents[1])
    return url


def is_archive(name: str) -> bool:
    """Return whether an argument is or matches an archive, which discovery unpacks."""
    paths = [name]
    if "://" not in name:
        paths += glob.glob(name, recursive=True)
    return any(archive.is_archive(file) and file.is_file() for file in map(Path, paths))
