"""The list, manifest or store that a store was packed from, if no dataset folder stands for it."""

import os
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.hints import flow_hints, manifest_commands
from vsodpipe.datasets.lists.videos import is_list
from vsodpipe.errors import DataError, UsageError, shell
from vsodpipe.io.files import shorten_location, shorten_path
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.provenance import remedies
from vsodpipe.provenance.records.store_record import ORIGIN
from vsodpipe.resolve import names, source_files, store_names
from vsodpipe.resolve.differences import Difference, Kind, Need, compare
from vsodpipe.store.reader import Store

_CHANGES = {
    Kind.FEWER_FRAMES,
    Kind.CHANGED_FILES,
    Kind.OTHER_MASKS,
    Kind.OTHER_FLOW,
    Kind.OTHER_FILES,
}
"""The differences that an edit causes, and no option of `pack`."""


class Comparison(NamedTuple):
    """How a store differs from its origin `source`."""

    source: Source
    differences: list[Difference]
    update: list[str]
    """The commands that pack it from its origin again."""


def name_origin(source: Source, split: Split, url: str) -> str | None:
    """Return the path of what `split` is read from, relative to the folder of the store at `url`.

    None for a dataset folder, which is found by its name, and if either is remote.
    """
    if "://" in url or "://" in source.location or not os.path.exists(source.file):
        return None
    if source.store is None and catalogue.is_dataset(Path(source.root, split.original_name)):
        return None
    if source.store is None and os.path.isdir(source.file):  # a published layout
        return None
    with suppress(ValueError):  # Windows has no relative path to another drive
        folder = os.path.dirname(os.path.realpath(url))
        return Path(os.path.relpath(os.path.realpath(source.file), folder)).as_posix()
    return None


def locate_origin(store: Store) -> Path | None:
    """Return the origin of a local store; None if it has none, or that is gone."""
    recorded = (store.attributes.get("packed_from", {}).get("made") or {}).get(ORIGIN)
    if "://" in store.url or not isinstance(recorded, str):
        return None
    path = Path(os.path.normpath(Path(os.path.realpath(store.url)).parent / recorded))
    return shorten_path(path) if os.path.exists(path) else None


def compare_with_origin(store: Store) -> Comparison | None:
    """Compare a store with what packing would read today; None if that cannot be read."""
    if (path := locate_origin(store)) is None:
        return None
    with suppress(DataError, UsageError):  # its files may be deleted once they are packed
        source = names.open_source(path)
        split = source.split(store.attributes["dataset"])
        own = source.of(split)
        if own.store and (latest := Store(own.store[0])).fingerprint != own.store[1]:
            changed = Difference(Kind.CHANGED_FILES, (shorten_location(latest.url),))
            differences = [changed, *_find_removed(store, latest.videos)]
            rewrite = manifest_commands.list_commands(path)
        else:
            differences = _list_differences(store, own, split)
            rewrite = propose_flow(path) if is_list(path) and store.attributes.get("flow") else []
        pack = _format_update(store, source, split, differences)
        return Comparison(source, differences, [*rewrite, pack])
    return None


def propose_flow(file: Path) -> list[str]:
    """Return the command that completes the flow of a list; none unless vsodpipe computed that."""
    if not flow_hints.has_computed_flow(file):
        return []
    return [shell("vsodpipe", "flow", file, *flow_hints.propose_options(file.stem, file))]


def _list_differences(store: Store, source: Source, split: Split) -> list[Difference]:
    stored = set(store.videos)
    kept = tuple(video for video in split.videos if video.name in stored)
    found = _find_removed(store, [video.name for video in kept])
    if len(kept) < len(split.videos) and not store.attributes.get("skipped"):
        found.append(Difference(Kind.FEWER_FRAMES))
    if not kept:
        return found
    shared = split.model_copy(update={"videos": kept})
    inputs = source_files.read_inputs(store, source, shared)
    named = shared.model_copy(update={"dataset": store.dataset})  # its file may have another name
    kinds = _CHANGES | (set() if found else {Kind.MORE_FRAMES})
    if source.store is not None:  # the checksums of its frames cover the flow
        kinds -= {Kind.OTHER_FLOW}
    return [
        own for own in compare(store, named, False, inputs, Need()) if own.kind in kinds
    ] + found


def _find_removed(store: Store, videos: Iterable[str]) -> list[Difference]:
    """Return the difference of a store that has other videos than these, if it has any."""
    removed = sorted(set(store.videos).difference(videos))
    return [Difference(Kind.MORE_FRAMES, tuple(removed))] if removed else []


def _format_update(
    store: Store, source: Source, split: Split, differences: Sequence[Difference]
) -> str:
    name = source.file
    if len(source.names()) == 1:
        return remedies.format_update(store, differences, name, catalogue.data_root(None), "")
    # --out names one store, so these stores have their usual places
    usual = store_names.name_store(source, split)
    return remedies.format_update(store, differences, name, source.of(split).root, usual)
