"""The one remedy of every stop at outdated data: the command `update`."""

from pathlib import Path

from vsodpipe.errors import shell, use_slashes
from vsodpipe.io.files import shorten_location

_LEAD = "To update it, run: "


def format_update(result: str | Path | None, *options: str) -> str:
    """Return the command that updates a dataset, manifest or store; for None, the project."""
    paths = () if result is None else (use_slashes(shorten_location(str(result))),)
    return shell("vsodpipe", "update", *paths, *options)


def format_remedy(result: str | Path) -> str:
    """Return the last sentence of a message about an outdated dataset, manifest or store."""
    return f"{_LEAD}{format_update(result)}"


def drop_remedy(message: str) -> str:
    """Return a message without that sentence, for `trace` and `update` themselves."""
    return message.partition(f". {_LEAD}")[0]
