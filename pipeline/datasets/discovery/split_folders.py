"""Keep `import` and `pack` from joining the folders of several splits into one dataset."""

import os
import re
from collections.abc import Sequence
from pathlib import Path

from vsodpipe.datasets.discovery.found import dataset_to_found_videos
from vsodpipe.datasets.file_model import VideoFiles
from vsodpipe.errors import UsageError, shell
from vsodpipe.io.files import shorten_path

_SPLIT = re.compile(
    r"(?i)(?:.*[_-])?(train|val|test)(?:ing|id|idation)?(?:[_-]?(?:set|videos|\d+))?"
)
"""Matches the folder of a split, such as `train`, `my_validation` or `test-set`.

Group 1 is `train`, `val` or `test`.
"""


def check_single_split(names: Sequence[str], videos: Sequence[VideoFiles]) -> None:
    """Raise UsageError if a name finds videos in neighbouring folders such as `train` and `val`.

    A user who names each of these folders means to join them.
    """
    named_paths = {Path(os.path.abspath(name)) for name in names}
    named_folders = {folder for path in named_paths for folder in (path, *path.parents)}
    parents = {video.locate_outer_path().parent for video in dataset_to_found_videos(videos)}
    by_parent: dict[Path, dict[str, Path]] = {}
    for folder in sorted({folder for parent in parents for folder in (parent, *parent.parents)}):
        if folder not in named_folders and (match := _SPLIT.fullmatch(folder.name)):
            by_parent.setdefault(folder.parent, {}).setdefault(match[1].lower(), folder)
    for by_split in by_parent.values():
        if len(by_split) > 1:
            paths = [shell(shorten_path(folder)) for folder in by_split.values()]
            raise UsageError(
                f"{' and '.join(paths)} are splits, whose videos would be mixed. Give each a "
                "command and a result of its own. To join them, name each of these folders."
            )
