"""Recognise the videos of an earlier `pack` or `import` among those that a command lists.

A video that was moved, renamed or edited keeps its name, so that no store or dataset gets it twice.
"""

import re
from collections import deque
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from itertools import combinations, product
from pathlib import PurePath
from typing import NamedTuple

from vsodpipe.datasets.discovery.found import derive_video_name
from vsodpipe.datasets.discovery.locations import get_folder, to_path
from vsodpipe.errors import DataError, counted, few
from vsodpipe.io.text import make_name_key
from vsodpipe.io.validation import MAX_NAME
from vsodpipe.redaction import redact
from vsodpipe.runtime.progress import Reporter

_SUFFIX_CHARACTERS = 8
"""Characters left free in a name for the number that makes it unique."""


class Identity(NamedTuple):
    """What a video is recognised by."""

    name: str
    url: str
    content: str
    """A hash of its files."""
    pattern: str = ""
    """The pattern that has named it, if any."""


_KEYS: tuple[Callable[[Identity], object], ...] = (
    lambda video: (video.content, video.url),
    lambda video: (video.content, clean_name(video.name)),
    lambda video: video.content,
    lambda video: video.url,
    lambda video: (video.pattern, clean_name(video.name)) if video.pattern else video.url,
)
"""Keys by which a listed video is recognised as a known video, the most certain key first.

They find a video that is unchanged, moved, renamed, edited, or matched by the same pattern under
the same name.
"""


def match_videos(known: Sequence[Identity], listed: Sequence[Identity]) -> dict[str, str]:
    """Return the name of each `known` video that is `listed` -> its URL there.

    Each listed video is used at most once. Those that are left over are new.
    """
    unmatched = {video.url: video for video in listed}
    url_by_name: dict[str, str] = {}
    for get_key in _KEYS if known else ():
        candidates: dict[object, deque[Identity]] = {}
        for video in unmatched.values():
            candidates.setdefault(get_key(video), deque()).append(video)
        for video in known:
            if video.name not in url_by_name and (queue := candidates.get(get_key(video))):
                url_by_name[video.name] = unmatched.pop(queue.popleft().url).url
    return url_by_name


def vacate_path(url: str, name: str = "") -> str:
    """Return what to record in place of a `url` that the video `name` has lost to another one.

    No file has that path, so that no command reads the other video's files in its place.
    """
    folder = get_folder(url)
    return f"{folder}/.{name}.gone{url.removeprefix(folder)}"


def undo_vacating(url: str) -> str:
    """Return the argument of `vacate_path` for its result, and any other `url` as it is."""
    return re.sub(r"/\.[^/\\]*\.gone(?=[/\\][^/\\]*$)", "", url)


def note_moved_videos(names: Sequence[str], reporter: Reporter) -> None:
    """Say that these videos, if there are any, were recognised at another path."""
    if names:
        count = counted(len(names), "video")
        reporter.say(f"note: {count} moved or renamed, and not stored again: {few(names)}")


def refuse_masks_of_namesake(url: str, renamed_url: str | None) -> DataError:
    """Return the error for a video that has taken the name of another one, whose masks stayed.

    `renamed_url` is the new path of the other video; None if that video was deleted.
    """
    fate = f"is now {renamed_url}" if renamed_url else "was deleted"
    remedy = "Rename"
    if renamed_url is None:
        remedy = (
            "If it is that video in another format, first take the old one out with --remove. "
            "Otherwise delete these masks, and rename"
        )
    return DataError(
        f"{url}: would get the masks of the video that had this name, and {fate}. {remedy} the "
        "masks as you have renamed the videos."
    )


def list_former_mask_folders(folder: PurePath, urls: Iterable[str]) -> dict[PurePath, str]:
    """Return where a video may have had its masks before they were in `folder`, and its name then.

    The video has moved through the `urls`. `masks/day2/cat` may have been `masks/day1/cat`.
    """
    paths = [to_path(url).parent / derive_video_name(url) for url in map(undo_vacating, urls)]
    names = {}
    for (old, new), depth in product(combinations(paths, 2), (1, 2)):
        former = PurePath(*folder.parts[:-depth], *old.parts[-depth:])
        if folder.parts[-depth:] == new.parts[-depth:] and former != folder:
            names[former] = "/".join(old.parts[-2:]) if old.name == new.name else old.name
    return names


def refuse_other_masks(url: str, old_name: str) -> DataError:
    """Return the error for a moved video that has masks under an old and a newer path."""
    return DataError(
        f"{url}: was called {old_name}, and would get other masks under a newer name. Rename the "
        f"masks as you have renamed the videos, or delete those of {old_name} if the new ones "
        "replace them."
    )


def clean_name(name: str) -> str:
    """Return a name that a store and a manifest accept."""
    with suppress(UnicodeError):  # an ASCII locale has the bytes of accents as surrogates
        name = name.encode(errors="surrogateescape").decode()
    printable = "".join(c if c.isprintable() else "_" for c in name)
    # a colon would look like a drive, as the name starts the paths of a manifest
    cleaned = make_name_key(re.sub(r"[/\\:]", "_", printable))[: MAX_NAME - _SUFFIX_CHARACTERS]
    return cleaned if cleaned.strip(".") else "video"


def choose_name(name: str, url: str, used_names: Collection[str]) -> str:
    """Return the first unused name among `NAME`, `FOLDER-NAME`, `FOLDER-NAME-2` and so on."""
    stem = clean_name(name)
    if stem in used_names:
        stem = clean_name(f"{PurePath(redact(url)).parent.name}-{name}")
    candidate = stem
    number = 1
    while candidate in used_names:
        number += 1
        candidate = f"{stem}-{number}"
    return candidate
