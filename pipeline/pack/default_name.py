"""The name of a store of videos for which the user has given no `--out`."""

import os
from collections.abc import Callable, Sequence
from pathlib import Path, PurePath

from vsodpipe.datasets.discovery import locations, patterns
from vsodpipe.datasets.discovery.recognition import clean_name
from vsodpipe.redaction import redact


def choose_store_name(names: Sequence[str], list_videos: Callable[[], Sequence[str]]) -> str:
    """Return the name of the only argument, or else that of the common folder of the videos.

    `list_videos` returns their absolute paths or URLs, and is called only if these are needed.
    """
    first, *more = names
    if not more and patterns.is_pattern(first):
        return clean_name(locations.to_path(redact(patterns.locate_base(first))).name)
    if not more and not any(sign in first for sign in "*?["):
        name = redact(first).rstrip("/")
        return clean_name(Path(name if "://" in name else os.path.abspath(name)).stem)
    folders = [PurePath(redact(path)).parent.parts for path in list_videos()]
    common_parts = os.path.commonprefix([min(folders), max(folders)])
    return clean_name(common_parts[-1] if len(common_parts) > 1 else "videos")
