"""Translating between the arguments of `vsodpipe pack` and the videos that they name.

`datasets.discovery` does the search. `pack` runs it through `discover_sources`, and the check for
changed sources repeats it through `rediscover`, so that both find the same videos.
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
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.settings import check_video_count


class SilentReporter(Reporter):
    """For a repeated discovery, whose warnings the user has seen."""

    def __init__(self) -> None:
        super().__init__(quiet=True)

    def warn(self, text: str) -> None:
        """Print nothing."""


def discover_sources(
    names: Sequence[str], root: Path, reporter: Reporter, skip_bad: bool = False
) -> search.Discovery:
    """Return the videos that `names` stand for. Raises UsageError for more than `MAX_VIDEOS`."""
    rules = search.PackRules(check_video_count, skip_bad)
    return search.discover_videos(names, root, reporter, rules)


def rediscover(argument: str) -> list[FoundVideo]:
    """Return the videos that an argument of an earlier `pack` names now; empty if unreadable."""
    with suppress(DataError, UsageError):
        return discover_sources([argument], Path(), SilentReporter()).videos
    return []


def locate_argument(url: str, pattern: str = "") -> str:
    """Return the argument with which `pack` finds a video again.

    `url` and `pattern` are those of its `FoundVideo`. If several videos share a folder of images,
    the URL is the first frame, and the argument is the Roboflow export or the flat dataset.
    """
    if pattern or "://" in url or not is_image_file(url):
        return pattern or url
    first_frame = Path(url)
    if roboflow.is_exported(first_frame.stem):
        return str(roboflow.locate_export(first_frame))
    is_flat = folders.guess_kind(first_frame.parent) == "img"
    return str(first_frame.parents[1]) if is_flat else url


def is_archive(name: str) -> bool:
    """Return whether an argument is or matches an archive, which discovery unpacks."""
    paths = [name]
    if "://" not in name:
        paths += glob.glob(name, recursive=True)
    return any(archive.is_archive(file) and file.is_file() for file in map(Path, paths))
