"""Detecting that the sources of an imported dataset or of a store have changed.

Data forms a chain: the user's files, an imported dataset, its flow, a store, and copies of the
store. `find_changes` checks the chain behind a manifest, and `find_earliest_change` the chain
behind a store. Each finding is a `Change`, with the shell commands that update the outdated data.
The other public `find_*` functions each check one link.
The *origin* of a store is the list, manifest or other store that it was packed from, if any.

Only local sources are compared. A deleted source is no change, since users may delete what they
have packed. If a function gets the callback `on_timeout`, it stops after `CHECK_SECONDS` and passes
the callback a warning that counts the unchecked files. Without the callback, it checks everything.
"""

import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path

from vsodpipe.datasets.hints import manifest_commands
from vsodpipe.datasets.hints.pack_commands import format_pack_command
from vsodpipe.datasets.importing import repair
from vsodpipe.errors import DataError, few, shell, use_slashes
from vsodpipe.io.files import shorten_location
from vsodpipe.manifest.source import Source
from vsodpipe.provenance import (
    attribute_changes,
    dataset_changes,
    origin_changes,
    readings,
    video_changes,
)
from vsodpipe.provenance.finding import Change
from vsodpipe.provenance.records import stored_maps
from vsodpipe.provenance.records.segment_tables import read_tables
from vsodpipe.provenance.stale_flow import find_stale_flow
from vsodpipe.provenance.update_commands import (
    MAX_NAMED_VIDEOS,
    propose_dataset_commands,
    propose_pack_commands,
)
from vsodpipe.resolve import source_files
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.runtime.python_call import name_option
from vsodpipe.runtime.time_limit import NO_LIMIT, TimeLimit
from vsodpipe.store.reader import Store

CHECK_SECONDS = 4.2
"""The time limit for the sources of one store or dataset. The check ends within five seconds."""
MAX_MAP_FILES = 50_000
"""The number of `--map` files that can be compared within `CHECK_SECONDS`."""
Warn = Callable[[str], None]


def warn_of_changes(source: Source, datasets: Sequence[str] | None, warn: Warn) -> None:
    """Warn if some `datasets` of a manifest, by default all, are older than their sources."""
    for change in find_changes(source, datasets, warn):
        warn(str(change))


def find_changes(
    source: Source,
    datasets: Iterable[str] | None,
    on_timeout: Warn | None = None,
    visited_stores: Sequence[str] = (),
) -> Iterator[Change]:
    """Yield a change for each outdated list, flow folder, dataset and store behind a manifest.

    Args:
        source: The opened manifest.
        datasets: The names of the datasets to check; None for all.
        on_timeout: Enables the time limit, and gets its warning.
        visited_stores: See `find_earliest_change`.
    """
    if list_change := find_changed_list(source):
        yield list_change

    seen = set()
    is_store_by_path: dict[str, bool] = {}  # several datasets may share a store or folder
    for dataset in list_datasets(source, None if datasets is None else [*datasets]):
        change = find_stale_flow(dataset) or find_outdated_selection(dataset)
        if change and str(change) not in seen:  # both sides of a split have the same
            seen.add(str(change))
            yield change
        if dataset.is_stored:
            is_store_by_path[dataset.location] = True
        else:
            is_store_by_path[f"{dataset.root}/{dataset.split.original_name}"] = False

    for path, is_store in is_store_by_path.items():
        if "://" in path:
            continue
        try:
            if is_store:
                change = find_earliest_change(Store(path), on_timeout, visited_stores)
            else:
                change = find_dataset_change(Path(path), on_timeout)
        except DataError as error:
            change = describe_failed_check(path, error)
        if change is not None:
            yield change


def describe_failed_check(path: str, error: DataError) -> Change:
    """Return the Change for damaged records of sources, which no reader of frames would notice."""
    reason = f"cannot be compared with its sources: {error}"
    return Change(shorten_location(path), reason, [], has_remedy=True)


def find_dataset_change(folder: Path, on_timeout: Warn | None = None) -> Change | None:
    """Return how the sources of an imported dataset have changed, if at all."""
    location = shorten_location(str(folder))
    with _limit_time(location, on_timeout) as limit:
        repair_plan = repair.plan_repair(folder, limit)
    if repair_plan is None:
        return None
    reason, commands, removed = repair_plan
    return Change(location, reason, commands, removed=removed, has_remedy=not commands)


def find_outdated_selection(dataset: Dataset) -> Change | None:
    """Return a Change if a selection was made from other masks, readings or attributes."""
    with suppress(DataError):  # the reader reports missing and damaged files
        reason = readings.explain_outdated_selection(dataset)
        if reason := reason or attribute_changes.explain_outdated_selection(dataset):
            file = Path(dataset.source.file)
            return Change(str(file), reason, manifest_commands.list_commands(file))
    return None


def find_changed_list(source: Source) -> Change | None:
    """Return a Change if a manifest was made from a txt or CSV list that has been edited since."""
    for frame_list in source_files.open_lists(source):
        list_file = Path(frame_list.file)
        for dataset in list_datasets(source):
            is_in_list = dataset.split.original_name in frame_list.names()
            if is_in_list and not _agrees_with_list(dataset, frame_list):
                commands = origin_changes.propose_flow(list_file) if dataset.split.flow else []
                commands += manifest_commands.list_commands(Path(source.file))
                return Change(str(source.file), f"{list_file} has changed since", commands)
    return None


def _agrees_with_list(dataset: Dataset, frame_list: Source) -> bool:
    """Return whether `dataset` still agrees with the txt or CSV list that it was made from.

    The list must contain every frame of `dataset`, and have as many rows as it had back then.
    """
    split = dataset.split
    listed = Dataset.from_name(frame_list, split.original_name)
    original_length = split.selections[0].of_frames if split.selections else split.frames
    # One side of a hold-out split does not record the length of the whole.
    is_length_known = split.origin is None or bool(split.selections)
    if is_length_known and original_length != listed.split.frames:
        return False
    return _collect_frame_paths(dataset) <= _collect_frame_paths(listed)


def _collect_frame_paths(dataset: Dataset) -> set[tuple[str | None, str | None]]:
    """Return the full paths (image, mask) of each frame, without symbolic links to folders."""
    resolve_folder = cache(os.path.realpath)

    def resolve_file(relative_path: str | None) -> str | None:
        if not relative_path:
            return None
        path = dataset.locate_file(relative_path)
        folder, name = os.path.split(path)
        return path if "://" in path else os.path.join(resolve_folder(folder), name)

    frames = (frame for video in dataset.videos for frame in video.frames)
    return {(resolve_file(frame.img), resolve_file(frame.gt)) for frame in frames}


def find_earliest_change(
    store: Store, on_timeout: Warn | None = None, visited_stores: Sequence[str] = ()
) -> Change | None:
    """Return the first outdated step between the user's files and `store`, else None.

    `visited_stores` are the real paths of the copies through which the recursion has come. They
    end the recursion if two stores name each other as their origin.
    """
    store_path = os.path.realpath(store.url)
    if store_path in visited_stores:
        return None

    if origin := origin_changes.compare_with_origin(store):
        datasets = [store.metadata["dataset"]]
        visited_stores = [*visited_stores, store_path]
        upstream_changes = find_changes(origin.source, datasets, on_timeout, visited_stores)
        if change := next(upstream_changes, None):
            # That flag is about the upstream store, and must not keep this store from loading.
            return change._replace(contradicts_folder=False)
        if change := _describe_origin_change(store, origin):
            return change
        return _find_changed_sources(store, folder_comparison=None, on_timeout=on_timeout)

    folder_comparison = dataset_changes.compare_with_folder(store)
    store_change = _find_changed_sources(store, folder_comparison, on_timeout)
    if folder_comparison is None:
        return store_change
    import_change = find_dataset_change(folder_comparison.folder, on_timeout)
    if import_change is None:
        return store_change
    # The import has to be updated first, but a wrong store must still refuse to load.
    return import_change._replace(
        contradicts_folder=store_change is not None and store_change.contradicts_folder
    )


def find_store_change(store: Store) -> Change | None:
    """Return a Change if the direct sources of a store have changed since packing, else None."""
    if origin := origin_changes.compare_with_origin(store):
        return _describe_origin_change(store, origin) or _find_changed_sources(
            store, folder_comparison=None
        )
    return _find_changed_sources(store, dataset_changes.compare_with_folder(store))


def _describe_origin_change(store: Store, origin: origin_changes.OriginComparison) -> Change | None:
    """Return the first difference between a store and its origin as a Change; None if equal."""
    if not origin.differences:
        return None
    name = shorten_location(str(origin.source.file))
    reason = f"differs from {name}, its source: {origin.differences[0]}"
    return Change(shorten_location(store.url), reason, origin.update_commands)


def _find_changed_sources(
    store: Store,
    folder_comparison: dataset_changes.FolderComparison | None,
    on_timeout: Warn | None = None,
) -> Change | None:
    """Return a Change if a store's dataset folder, videos, labels or maps have changed.

    `folder_comparison` is None for a store that was not packed from a dataset folder.
    """
    if "://" in store.url:
        return None
    location = shorten_location(store.url)
    if folder_comparison is not None and folder_comparison.differences:
        folder, differences, contradicts_folder = folder_comparison
        commands = dataset_changes.propose_update(store, differences, folder.parent)
        return Change(location, str(differences[0]), commands, contradicts_folder)

    for table in read_tables(store.url, store.metadata):
        if table.is_edited():
            file = shorten_location(table.file)
            command = format_pack_command(
                *map(shorten_location, table.sources), segments=file, out=location
            )
            return Change(location, f"{file} has changed since packing", [command])
    with _limit_time(location, on_timeout) as limit:
        changed_map_folders = _find_changed_maps(store, limit)
        video_comparison = video_changes.compare_videos(store, limit)
    if video_comparison.outdated_exports:
        commands = propose_pack_commands(store, video_comparison)
        return Change(location, "its labels have changed since packing", commands)
    video_files = dict.fromkeys(file for video in video_comparison.changed for file in video.files)
    changed_paths = [*video_files, *video_comparison.added, *changed_map_folders]
    if not changed_paths:
        return None

    if folder_comparison is None:
        commands = propose_pack_commands(store, video_comparison)
    else:
        commands = propose_dataset_commands(
            store, video_comparison, folder_comparison.folder.parent
        )
    if changed_map_folders and not commands:  # every update of a store reads its maps again
        commands = [format_pack_command(use_slashes(location))]
    # Shortening is slow, and the message shows only the first paths.
    changed_paths[:MAX_NAMED_VIDEOS] = map(shorten_location, changed_paths[:MAX_NAMED_VIDEOS])
    reason = f"its sources have changed since packing: {few(changed_paths)}"
    if not commands and (names := [video.name for video in video_comparison.changed if video.name]):
        removal = format_pack_command(use_slashes(location), remove=names)
        remedy = f"Restore the video of {few(names)} and pack again, or take it out: {removal}"
        return Change(location, f"{reason}. {remedy}", [], has_remedy=True)
    return Change(location, reason, commands)


@contextmanager
def _limit_time(location: str, on_timeout: Warn | None) -> Iterator[TimeLimit]:
    """Yield the time limit of a check. Afterwards, warn of the files that were not reached."""
    limit = NO_LIMIT if on_timeout is None else TimeLimit(CHECK_SECONDS)
    yield limit
    if on_timeout is not None and limit.left_out:
        left_out = " and ".join(f"{count:,} {noun}" for noun, count in limit.left_out.items())
        on_timeout(
            f"{location}: to save time, {left_out} were not checked for changes. "
            f"To check all, run: {shell('vsodpipe', 'trace', location)}"
        )


def _find_changed_maps(store: Store, limit: TimeLimit) -> list[str]:
    """Return the folders of `--map` that have changed.

    A map has one fingerprint for all its files. So under a time limit, maps with too many files are
    skipped altogether, and counted in `limit.left_out`.
    """
    arrays = stored_maps.read_stored_maps(store.metadata)
    file_count = sum(int(store.has(array).sum()) for array in arrays)
    if limit.is_set and file_count > MAX_MAP_FILES:
        limit.left_out[f"files of {name_option('map')}"] = file_count
        return []
    return stored_maps.find_changed_folders(store)
