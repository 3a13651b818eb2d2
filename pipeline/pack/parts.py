"""A part of a dataset, such as a selection or one side of a split, never replaces the whole."""

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError, UsageError
from vsodpipe.manifest import inheritance
from vsodpipe.manifest.schema import Selection, Source, Split
from vsodpipe.resolve import names

_RATE_OPTIONS = ("--stride", "--fps")


def is_part(source: Source, split: Split) -> bool:
    """Return whether a dataset of a manifest is only a part of the one that it is named after."""
    source = source.of(split)
    is_written = source.manifest.made_by is not None
    if not is_written and (split.files is not None or source.store is not None):
        return False  # all of a folder or store, even if that was made from a selection
    if split.selections or split.origin:
        return True
    # lists have no marks, nor have the samples and splits of earlier versions
    if "://" not in source.root and Path(source.root, split.dataset).is_dir():
        with suppress(DataError, UsageError):
            videos = catalogue.find(split.dataset, Path(source.root)).videos
            return split.frames < sum(len(video.frames) for video in videos)
    return False


def find_whole(source: Source, split: Split) -> tuple[Source, Split] | None:
    """Return the local folder that has all files of a part, and reads them alike; else None."""
    source = source.of(split)
    name = split.original_name
    if "://" in source.root or not catalogue.is_dataset(Path(source.root, name)):
        return None
    try:
        dataset = names.open_source(name, data=Path(source.root))
    except (DataError, UsageError):  # it has a bad video, which the part may well lack
        return None
    whole = dataset.split(name)
    frames = {video.name: {frame.name: frame for frame in video.frames} for video in whole.videos}
    has_files = all(
        frames.get(video.name, {}).get(frame.name) == frame
        for video in split.videos
        for frame in video.frames
    )
    is_read_alike = split.masks in (None, whole.masks) and split.flow == whole.flow
    return (dataset, whole) if has_files and is_read_alike else None


def name_store(source: Source, split: Split) -> str:
    """Return the name of a dataset's store without its suffix: DATASET.MANIFEST for a part."""
    return f"{split.dataset}.{source.manifest.name}" if is_part(source, split) else split.dataset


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
        if marks.origin or not _is_only_rate(steps):
            return
        if steps and part.selections and _is_only_rate(part.selections):  # a copy is updated
            return
        frames = steps[0].of_frames if steps else sum(g["frames"] for g in attributes["groups"])
        # earlier versions did not mark the store of a part, which that part may still update
        if frames > part.frames or not set(attributes["videos"]) <= set(part.videos):
            raise UsageError(
                f"{url}: holds more of {attributes['dataset']} than {part.name}, which must not "
                "replace it. Choose another store with --out, or delete that one."
            )


def _is_only_rate(steps: Sequence[Selection]) -> bool:
    """Return whether `steps` at most lower the frame rate, which is a setting of the whole."""
    return all(str(step.option).startswith(_RATE_OPTIONS) for step in steps)
