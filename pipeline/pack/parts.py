"""A part of a dataset, such as a selection or one side of a split, never replaces the whole."""

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError, UsageError
from vsodpipe.manifest import inheritance
from vsodpipe.manifest.schema import Source, Split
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


def holds_more(attributes: Mapping[str, Any], split: Split) -> bool:
    """Return whether a store with these `attributes` has the whole of which `split` is a part."""
    if attributes.get("dataset") != split.original_name:
        return False
    with suppress(DataError, KeyError, TypeError):  # a corrupt store can be replaced
        part = inheritance.read_part(attributes, "")
        steps = part.selections or ()
        # a lower frame rate is a setting of the whole
        if part.origin is None and all(str(s.option).startswith(_RATE_OPTIONS) for s in steps):
            stored = sum(group["frames"] for group in attributes["groups"])
            return bool((steps[0].of_frames if steps else stored) > split.frames)
    return False
