"""Opening the source of a VideoDataset: a manifest, store, folder, dataset name, or a list."""

import os
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from vsodpipe.datasets import card, catalogue
from vsodpipe.errors import UsageError
from vsodpipe.manifest import current
from vsodpipe.manifest.build import group_in
from vsodpipe.manifest.open import FILES, open_manifest
from vsodpipe.pack import fit, for_stage
from vsodpipe.store.containers import detect_container
from vsodpipe.store.reader import Store
from vsodpipe.stream.readers import FileReader, Reader

Place = str | os.PathLike[str]


def open_readers(source: Place | Store | Sequence[Any], split: str | None = None) -> list[Reader]:
    """Return a reader for each dataset of `source`.

    See `VideoDataset` for `source` and `split`. Raises UsageError if the split is missing, or not
    given although there are several, and DataError if the files of a store have changed.
    """
    if isinstance(source, (list, tuple)):
        if not source:
            raise UsageError("source: expected at least one dataset, got an empty list.")
        return [reader for part in source for reader in open_readers(part, split)]
    if not isinstance(source, (str, os.PathLike, Store)):
        raise UsageError(
            "source: expected a manifest, a store, a folder or the name of a dataset, got "
            f"{type(source).__name__}."
        )
    if split is not None and not isinstance(split, str):
        raise UsageError(f"split: expected a name, such as 'train', got {split!r}.")
    readers = _open_splits(source)
    title = source.url if isinstance(source, Store) else source
    listed = ", ".join(f"{reader.dataset} (split {name})" for name, reader in readers)
    if split is None and len({name for name, _ in readers}) > 1:
        splits = [name for name, _ in readers if name]
        first = "train" if "train" in splits else splits[0]
        raise UsageError(f"{title}: holds {listed}. Choose one, such as split={first!r}.")
    chosen = [reader for name, reader in readers if split in (None, name, reader.dataset)]
    if not chosen:
        raise UsageError(f"split={split!r}: {title} holds only {listed}.")
    return chosen


def is_store(place: Place) -> bool:
    """Return whether a path or URL is meant as a store: it has the content or the name of one."""
    url = os.fspath(place)
    if "://" in url and url.partition("?")[0].endswith(FILES):  # needs no request
        return False
    return detect_container(url) is not None


def check_current(readers: Sequence[Reader], *, with_flow: bool) -> None:
    """Raise DataError if a manifest is outdated; its flow only matters `with_flow`."""
    for reader in readers:
        if isinstance(reader, FileReader) and current.has_local_files(reader.source, reader.split):
            split = reader.split if with_flow else reader.split.model_copy(update={"flow": None})
            manifest = reader.source.manifest.model_copy(update={"datasets": (split,)})
            current.check_up_to_date(replace(reader.source, manifest=manifest))


def read_weights(readers: Sequence[Reader]) -> list[float]:
    """Return the weight of each dataset in its manifest; validation and test data have 1."""
    return [
        reader.split.weight or 1.0
        if isinstance(reader, FileReader) and reader.split.split not in ("val", "test")
        else 1.0
        for reader in readers
    ]


def _open_splits(source: Place | Store) -> list[tuple[str | None, Reader]]:
    """Return the split and a reader of each dataset."""
    if isinstance(source, Store) or is_store(source):
        store = source if isinstance(source, Store) else Store(str(source))
        fit.check_against_dataset(store)
        return [(group_in(card.load_cards(catalogue.data_root(None)), store.dataset)[1], store)]
    opened = open_manifest(os.fspath(source))
    splits = opened.manifest.datasets
    root = for_stage.open_root_store(opened)
    if root is not None and root.videos == [video.name for video in splits[0].videos]:
        return [(splits[0].split, root)]
    return [(split.split, FileReader(opened, split)) for split in splits]
