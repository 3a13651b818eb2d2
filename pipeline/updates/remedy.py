"""The one remedy of every stop at outdated data: the command `update`."""

from collections.abc import Sequence
from pathlib import Path

from vsodpipe.errors import shell, use_slashes
from vsodpipe.io.files import shorten_location

_LEAD = "To update it, run: "
UNRECORDED = "To update it, repeat the command that has made it."
"""The remedy for a result that `update` cannot make again."""


def format_update(result: str | Path | None, confirmed: Sequence[str] = ()) -> str:
    """Return the command that updates a dataset, manifest or store; for None, the project."""
    paths = () if result is None else (use_slashes(shorten_location(str(result))),)
    options = (word for video in confirmed for word in ("--confirm", video))
    return shell("vsodpipe", "update", *paths, *options)


def format_remedy(result: str | Path | None, lost: Sequence[str] = ()) -> str:
    """Return the end of a message about an outdated dataset, manifest or store.

    `lost` are the videos whose linked frames are gone, which an update removes only if confirmed.
    """
    if not lost:
        return f"{_LEAD}{format_update(result)}"
    return f"Restore these files. To remove the videos instead, run: {format_update(result, lost)}"


def drop_remedy(message: str) -> str:
    """Return a message without its command, for `trace` and `update` themselves."""
    return message.partition(f". {_LEAD}")[0]
