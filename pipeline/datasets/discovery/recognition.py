"""The names that videos get in a store or dataset."""

import re
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import PurePath

from vsodpipe.errors import counted, few
from vsodpipe.io.text import make_name_key
from vsodpipe.io.validation import MAX_NAME
from vsodpipe.redaction import redact
from vsodpipe.runtime.progress import Reporter

_SUFFIX_CHARACTERS = 8
"""Characters left free in a name for the number that makes it unique."""


def note_moved_videos(names: Sequence[str], reporter: Reporter) -> None:
    """Say that these videos, if there are any, were recognised at another path."""
    if names:
        count = counted(len(names), "video")
        reporter.say(f"note: {count} moved or renamed, and not stored again: {few(names)}")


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
