"""A part of a dataset, such as a selection or one side of a split, never replaces the whole."""

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from vsodpipe.errors import DataError, UsageError
from vsodpipe.manifest import inheritance
from vsodpipe.manifest.schema import Selection


@dataclass(frozen=True)
class DatasetPart:
    """A part of a dataset that is to be packed."""

    name: str
    """What the user calls it."""
    videos: Collection[str]
    frames: int
    selections: Sequence[Selection]


def protect_whole(url: str, attributes: Mapping[str, Any], part: DatasetPart) -> None:
    """Raise UsageError if `part` is to replace the store of its whole, also with `--force`.

    The store at `url`, with these `attributes`, is of the same dataset.
    """
    with suppress(DataError, KeyError, TypeError):  # a corrupt store can be replaced
        marks = inheritance.read_part(attributes, url)
        steps = marks.selections or ()
        if marks.origin or not inheritance.is_only_rate(steps):
            return
        if steps and part.selections and inheritance.is_only_rate(part.selections):
            return  # a copy is updated
        frames = steps[0].of_frames if steps else sum(g["frames"] for g in attributes["groups"])
        # earlier versions did not mark the store of a part, which that part may still update
        if frames > part.frames or not set(attributes["videos"]) <= set(part.videos):
            raise UsageError(
                f"{url}: holds more of {attributes['dataset']} than {part.name}, which must not "
                "replace it. Choose another store with --out, or delete that one."
            )
