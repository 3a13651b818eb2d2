"""Comparing a store with its origin: the list, manifest or other store that it was packed from.

`pack` records the path from `compute_origin_path` in the store. The entry point
`compare_with_origin` opens that path again. A store of a dataset folder needs no origin; see
`dataset_changes`.
"""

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
from vsodpipe.manifest.source import Source
from vsodpipe.provenance import remedies
from vsodpipe.provenance.records.removed_videos import list_removed_names
from vsodpipe.provenance.records.store_record import ORIGIN
from vsodpipe.resolve import names, snapshot, source_files
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.resolve.differences import Difference, Kind, StoreRequirements, find_store_differences
from vsodpipe.resolve.store_inputs import has_mapped_flow
from vsodpipe.store.reader import Store

_EDIT_KINDS = {
    Kind.FEWER_FRAMES,
    Kind.CHANGED_FILES,
    Kind.OTHER_MASKS,
    Kind.OTHER_FLOW,
    Kind.OTHER_FILES,
}
"""The kinds of difference that an edit of the origin causes, unlike an option of `pack`.

Kinds describe the store: it has FEWER_FRAMES if the origin has grown, and MORE_FRAMES if it shrank.
"""


class OriginComparison(NamedTuple):
    """How a store differs from its origin `source`."""

    source: Source
    differences: list[Difference]
    update_commands: list[str]
    """The shell commands that pack the store from its origin again."""


def compute_origin_path(dataset: Dataset, url: str) -> str | None:
    """Return the path of a dataset's origin, relative to the parent of the store at `url`.

    Returns None for a dataset folder, which is found by its name, and for a remote store or origin.
    """
    source = dataset.source
    if "://" in url or dataset.is_remote or not os.path.exists(source.file):
        return None
    if source.store is None and catalogue.is_dataset(
        Path(source.root, dataset.split.original_name)
    ):
        return None
    if source.store is None and os.path.isdir(source.file):  # a published layout
        return None
    with suppress(ValueError):  # Windows has no relative path to another drive
        folder = os.path.dirname(os.path.realpath(url))
        return Path(os.path.relpath(os.path.realpath(source.file), folder)).as_posix()
    return None


def locate_origin(store: Store) -> Path | None:
    """Return the origin of a local store; None if no origin is recorded, or if it was deleted."""
    relative_origin = store.record.read_detail(ORIGIN, str)
    if "://" in store.url or relative_origin is None:
        return None
    store_parent = Path(os.path.realpath(store.url)).parent
    path = Path(os.path.normpath(store_parent / relative_origin))
    return shorten_path(path) if os.path.exists(path) else None


def compare_with_origin(store: Store) -> OriginComparison | None:
    """Compare a store with the current state of its origin; None without a readable origin."""
    if (path := locate_origin(store)) is None:
        return None
    with suppress(DataError, UsageError):  # its files may be deleted once they are packed
        source = names.open_source(path)
        dataset = Dataset.from_name(source, store.metadata["dataset"])
        origin_store = _open_store_if_repacked(dataset)
        if origin_store is not None:
            # The origin is the outdated manifest of another store, and has to be rewritten first.
            changed = Difference(Kind.CHANGED_FILES, (shorten_location(origin_store.url),))
            differences = [changed, *_find_removed(store, origin_store.videos)]
            commands_before_pack = manifest_commands.list_commands(path)
        else:
            differences = _list_differences(store, dataset)
            needs_flow = is_list(path) and store.metadata.get("flow")  # for the list's new rows
            commands_before_pack = propose_flow(path) if needs_flow else []
        pack_command = _format_update(store, dataset, differences)
        return OriginComparison(source, differences, [*commands_before_pack, pack_command])
    return None


def _open_store_if_repacked(dataset: Dataset) -> Store | None:
    """Return the store that a manifest lists, if videos of the manifest have changed in it."""
    if not (reference := dataset.source.store):
        return None
    store = Store(reference.url)
    return store if snapshot.describe_changes(store, reference.fingerprint, dataset.split) else None


def propose_flow(file: Path) -> list[str]:
    """Return the `vsodpipe flow` command for a list `file`; none unless vsodpipe made its flow."""
    if not flow_hints.has_computed_flow(file):
        return []
    return [shell("vsodpipe", "flow", file, *flow_hints.propose_options(file.stem, file))]


def _list_differences(store: Store, dataset: Dataset) -> list[Difference]:
    """Return how a store differs from `dataset`: edited videos, then removed and added ones."""
    stored_names = set(store.videos)
    shared_videos = tuple(video for video in dataset.videos if video.name in stored_names)
    video_differences = _find_removed(store, [video.name for video in shared_videos])
    # After `--remove` or `--skip-bad`, a store lacks videos on purpose.
    known_names = stored_names.union(list_removed_names(store.metadata))
    if any(video.name not in known_names for video in dataset.videos) and not store.metadata.get(
        "skipped"
    ):
        video_differences.append(Difference(Kind.FEWER_FRAMES))
    if not shared_videos:
        return video_differences
    shared = dataset.select_videos(shared_videos)
    inputs = source_files.read_inputs(store, shared)
    # The store's file may be named differently from the dataset, which is no edit.
    renamed_split = shared.split.model_copy(update={"dataset": store.dataset})
    kinds = set(_EDIT_KINDS)
    if not video_differences:  # then surplus frames were removed from within a video
        kinds.add(Kind.MORE_FRAMES)
    # The checksums of a store's frames cover its flow, and `--map flow` replaces the origin's.
    if dataset.is_stored or has_mapped_flow(store.metadata):
        kinds -= {Kind.OTHER_FLOW}
    content_differences = find_store_differences(
        store, renamed_split, is_part=False, inputs=inputs, need=StoreRequirements()
    )
    edits = [difference for difference in content_differences if difference.kind in kinds]
    return edits + video_differences


def _find_removed(store: Store, videos: Iterable[str]) -> list[Difference]:
    """Return one difference that names the stored videos outside `videos`, or an empty list."""
    removed = sorted(set(store.videos).difference(videos))
    return [Difference(Kind.MORE_FRAMES, tuple(removed))] if removed else []


def _format_update(store: Store, dataset: Dataset, differences: Sequence[Difference]) -> str:
    """Return the `pack` command that updates `store` from its origin `dataset`."""
    name = dataset.source.file
    if len(dataset.source.names()) == 1:
        # Without a default name, the command names the store with --out.
        default_root = catalogue.data_root(None)
        return remedies.format_update(store, differences, name, default_root, default_stem=None)
    # Several datasets cannot share one --out, so their stores have the default paths.
    return remedies.format_update(store, differences, name, dataset.root, dataset.name_store())
