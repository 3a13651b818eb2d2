"""A part of a dataset, such as a selection or one side of a split, never replaces the whole."""

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError, UsageError
from vsodpipe.manifest import inheritance
from vsodpipe.manifest.schema import Source, Split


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


def name_store(source: Source, split: Split) -> str:
    """Return the name of a dataset's store without its suffix: DATASET.MANIFEST for a part."""
    return f"{split.dataset}.{source.manifest.name}" if is_part(source, split) else split.dataset


def holds_more(attributes: Mapping[str, Any], split: Split) -> bool:
    """Return whether a store with these `attributes` has the whole of which `split` is a part."""
    if attributes.get("dataset") != split.original_name or inheritance.ATTRIBUTE in attributes:
        return False
    with suppress(KeyError, TypeError):  # a corrupt store can be replaced
        return bool(sum(group["frames"] for group in attributes["groups"]) > split.frames)
    return False
