"""Protecting the store of a whole dataset from being replaced by a part of the dataset.

A part is a selection (`manifest --where`), one side of a split (`--hold-out`), or some of the
videos. A store that only skips frames by `--stride` or `--fps` still counts as whole.
"""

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
    """The argument of `pack` that names the part, for the error message."""
    videos: Collection[str]
    frame_count: int
    """The number of frames."""
    selections: Sequence[Selection]


def refuse_replacing_whole(url: str, attributes: Mapping[str, Any], part: DatasetPart) -> None:
    """Raise UsageError if `part` would replace the store of the whole dataset, even with `--force`.

    Args:
        url: An existing store of the same dataset.
        attributes: The attributes of that store.
        part: What the command would write there.
    """
    with suppress(DataError, KeyError, TypeError):  # a corrupt store can be replaced
        stored_part = inheritance.read_part(attributes, url)
        stored_selections = stored_part.selections or ()
        if stored_part.origin or not inheritance.only_lowers_frame_rate(stored_selections):
            return  # the store holds a part itself
        if (
            stored_selections
            and part.selections
            and inheritance.only_lowers_frame_rate(part.selections)
        ):
            return  # both are the whole dataset at a lower frame rate
        if stored_selections:  # count the frames before `--stride` or `--fps`
            whole_frame_count = stored_selections[0].of_frames
        else:
            whole_frame_count = sum(group["frames"] for group in attributes["groups"])
        # Earlier versions did not mark partial stores. So refuse only if the store is larger.
        has_other_videos = not set(attributes["videos"]) <= set(part.videos)
        if whole_frame_count > part.frame_count or has_other_videos:
            raise UsageError(
                f"{url}: holds more of {attributes['dataset']} than {part.name}, which must not "
                "replace it. Choose another store with --out, or delete that one."
            )
