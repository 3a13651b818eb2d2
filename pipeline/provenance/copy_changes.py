"""Comparing a store with its origin; see `store_origin`.

A store records a fingerprint for each video and kind of file, under keys such as `bear/img` and
`bear/gt`. These are computed again, and the videos and attributes of both sides are compared.
"""

import os
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from vsodpipe.arrays import TABLE
from vsodpipe.attribute_table import AttributeTable
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.attributes import dataset_file
from vsodpipe.datasets.importing import import_record
from vsodpipe.datasets.lists.videos import is_list
from vsodpipe.errors import DataError, UsageError, few
from vsodpipe.io.files import shorten_location
from vsodpipe.manifest import inheritance
from vsodpipe.manifest.hashing import hash_file_names
from vsodpipe.manifest.schema import Split, Video
from vsodpipe.provenance import stale_flow
from vsodpipe.provenance.change import Change
from vsodpipe.provenance.records import attribute_sources
from vsodpipe.provenance.records.mask_choices import read_choices
from vsodpipe.provenance.records.removed_videos import list_removed_names
from vsodpipe.resolve import snapshot, source_files
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.resolve.differences import (
    Difference,
    InputHashes,
    Kind,
    StoreRequirements,
    compare_inputs,
    find_store_differences,
    is_decoded,
)
from vsodpipe.resolve.store_inputs import get_input_kind, has_mapped_flow
from vsodpipe.store.reader import Store
from vsodpipe.updates.plan import UpdatePlan

_FILE_KINDS = (Kind.CHANGED_FILES, Kind.OTHER_FILES, Kind.OTHER_VECTORS)
"""The differences whose names are inputs, such as `bear/gt`."""
_KEYS_OF_ALL_VIDEOS = {
    Kind.FEWER_FRAMES: "img",
    Kind.MORE_FRAMES: "img",
    Kind.OTHER_MASKS: "gt",
    Kind.OTHER_FLOW: "flow",
}
"""The other differences that an edit of the origin causes, with the key that each outdates."""
_FLOW_KINDS = {get_input_kind(name) for name, array in TABLE.items() if array.origin == "engine"}


def compare_with_dataset(store: Store, origin: Dataset, update: Sequence[str]) -> Iterator[Change]:
    """Yield how a store differs from a list, a manifest or another store.

    `update` has the command that packs the store again, if there is one.
    """
    name = shorten_location(str(origin.source.file))
    if is_list(name) and store.metadata.get("flow"):
        update = [*stale_flow.list_flow_commands(Path(name)), *update]
    if reference := origin.source.store:
        if snapshot.describe_changes(Store(reference.url), reference.fingerprint, origin.split):
            yield Change(f"{shorten_location(reference.url)} has changed since packing", update)
            return
    listed = {video.name for video in origin.videos}
    listed -= _list_removed(store, _locate_folder(origin)) if origin.has_local_files else set()
    if removed := [video for video in store.videos if video not in listed]:
        yield _describe_removal(name, removed, update)
    if shared := [v for v in origin.videos if v.name in store.video_numbers and v.name in listed]:
        differences = _compare_shared_videos(store, origin.select_videos(shared), bool(removed))
        yield from (_describe_difference(store, difference, update) for difference in differences)
        if origin.has_local_files and origin.split.files:
            yield from _compare_unlisted_files(store, origin, update)
        yield from _compare_attributes(store, origin.read_attributes(), listed, update)
    if not store.metadata.get("skipped"):
        yield from _describe_addition(store, listed, update)


def _compare_shared_videos(store: Store, shared: Dataset, has_more: bool) -> list[Difference]:
    """Return the edits of the videos that both sides have. The store `has_more` videos."""
    kinds = {*_FILE_KINDS, *_KEYS_OF_ALL_VIDEOS}
    # The checksums of a store's frames cover its flow, and `--map flow` replaces the origin's.
    if shared.is_stored or has_mapped_flow(store.metadata):
        kinds.remove(Kind.OTHER_FLOW)
    # The store's file may be named differently from the dataset, which is no edit.
    split = shared.split.model_copy(update={"dataset": store.dataset})
    try:
        inputs = source_files.read_inputs(store, shared)
    except DataError:
        files = source_files.list_files(shared) if shared.has_local_files else {}
        if all(map(_has_all_files, files.values())):
            raise
        # Users delete what they have packed.
        hashes = _fingerprint_folder(store, _drop_deleted(files), _locate_folder(shared))
        return list(compare_inputs(hashes))
    differences = find_store_differences(store, split, has_more, inputs, StoreRequirements())
    return [difference for difference in differences if difference.kind in kinds]


def _compare_unlisted_files(
    store: Store, origin: Dataset, update: Sequence[str]
) -> Iterator[Change]:
    """Yield a change for the masks and frames that the dataset of a manifest has gained."""
    folder = _locate_folder(origin)
    if not catalogue.is_dataset(folder):
        return
    dataset = catalogue.find(folder.name, folder.parent, faults={})
    if hash_file_names(dataset) == origin.split.files:
        return
    files = source_files.list_dataset_files(dataset)
    for difference in compare_inputs(_fingerprint_folder(store, files, folder)):
        yield _describe_difference(store, difference, update)
    if not origin.split.selections:
        yield from _describe_growth(store, files, update)


def _describe_growth(
    store: Store, files: source_files.Files, update: Sequence[str]
) -> Iterator[Change]:
    lengths = dict(zip(store.videos, store.offsets[1:] - store.offsets[:-1], strict=True))
    if grown := [name for name in files if 0 < lengths.get(name, 0) < len(files[name])]:
        plan = UpdatePlan(changed=dict.fromkeys(grown, ("img",)))
        yield Change(f"lacks some of the frames of {few(grown)}", update, plan)


def _locate_folder(dataset: Dataset) -> Path:
    return Path(dataset.root, dataset.split.original_name)


def _list_removed(store: Store, folder: Path) -> set[str]:
    """Return the videos of a store that `import --remove` has taken out of a dataset folder."""
    return import_record.read_removed_contents(folder).keys() & set(store.videos)


def _drop_deleted(files: source_files.Files) -> source_files.Files:
    """Return the `files` that exist, of the videos that have all their frames."""
    return {
        video: {
            name: {kind: path for kind, path in paths.items() if os.path.exists(path)}
            for name, paths in frames.items()
        }
        for video, frames in files.items()
        if all(os.path.exists(paths["img"]) for paths in frames.values())
    }


def compare_with_folder(store: Store, folder: Path, update: Sequence[str]) -> Iterator[Change]:
    """Do the same for a dataset folder. Deleted files are no difference, except masks."""
    unreadable: dict[str, str] = {}
    if not (files := _list_files(folder, unreadable)):
        return
    for difference in compare_inputs(_fingerprint_folder(store, files, folder)):
        yield _describe_difference(store, difference, update)
    attributes = dataset_file.read_folder(folder, list(files))
    yield from _compare_attributes(store, attributes, files, update)
    if removed := sorted(_list_removed(store, folder) - {*files, *unreadable}):
        yield _describe_removal(shorten_location(str(folder)), removed, update)
    part = inheritance.read_part(store.metadata, store.url)
    if part.origin or not inheritance.only_lowers_frame_rate(part.selections or ()):
        return  # the store of a selection or split lacks frames on purpose
    if not part.selections:
        yield from _describe_growth(store, files, update)
    skipped = (Path(entry["video"]) for entry in store.metadata.get("skipped") or ())
    skipped_names = {name for path in skipped for name in path.parts[-2:]}  # VIDEO, or VIDEO/RGB
    yield from _describe_addition(store, files.keys() - skipped_names, update)


def shares_frames(store: Store, folder: Path) -> bool:
    """Return whether a store and a dataset folder have the same frames for at least one video."""
    packed, current = _fingerprint_folder(store, _list_files(folder, {}), folder)
    return any(packed[key] == current.get(key) for key in packed if key.endswith("/img"))


def _list_files(folder: Path, unreadable: dict[str, str]) -> source_files.Files:
    """Return the files of a dataset. Videos that cannot be listed are added to `unreadable`."""
    with suppress(DataError, UsageError):  # the frames were deleted once they were packed
        dataset = catalogue.find(folder.name, folder.parent, faults=unreadable)
        return source_files.list_dataset_files(dataset)
    return {}


def _fingerprint_folder(store: Store, files: source_files.Files, folder: Path) -> InputHashes:
    """Return the packed and the current fingerprints of the videos in both store and folder."""
    # `fingerprint_files` takes a Split. It gets the paths from `files`, so video names suffice.
    videos = tuple(Video.model_construct(name=video) for video in store.videos if video in files)
    split = Split.model_construct(dataset=folder.name, files="", videos=videos)
    try:
        packed, current = source_files.fingerprint_files(store, files, split, str(folder.parent))
    except DataError:  # an imported dataset may link to files that have been deleted
        files = {video: frames for video, frames in files.items() if _has_all_files(frames)}
        packed, current = source_files.fingerprint_files(store, files, split, str(folder.parent))
    packed_keys = [key for key in packed if key in current or key.endswith("/gt")]
    # A video without a recorded `VIDEO/img` did not come from this folder.
    current_keys = [key for key in current if f"{key.rpartition('/')[0]}/img" in packed]
    if any(choice.ignores_nearby for choice in read_choices(store.url, store.metadata)):
        left_out = ("/gt", "/object_ids", "/ignore")  # by --masks none
        current_keys = [key for key in current_keys if key in packed or not key.endswith(left_out)]
    return InputHashes(
        {key: packed[key] for key in packed_keys}, {key: current[key] for key in current_keys}
    )


def _has_all_files(frames: Mapping[str, Mapping[str, Path | str]]) -> bool:
    return all(os.path.exists(path) for paths in frames.values() for path in paths.values())


def _describe_difference(store: Store, difference: Difference, update: Sequence[str]) -> Change:
    changed: dict[str, tuple[str, ...]] = {}
    if difference.kind in _FILE_KINDS:
        for video, _, kind in (name.rpartition("/") for name in difference.names):
            key = "flow" if kind in _FLOW_KINDS else kind.partition(".")[0]  # KEY.ROLE of own maps
            changed[video] = (*changed.get(video, ()), key)
    else:
        changed = dict.fromkeys(store.videos, (_KEYS_OF_ALL_VIDEOS[difference.kind],))
    if update and difference.kind is Kind.OTHER_FILES and not is_decoded(store):
        update = [*update[:-1], f"{update[-1]} --force"]  # since the store may lose an array
    return Change(str(difference), update, UpdatePlan(changed=changed))


def _describe_removal(origin: str, videos: Sequence[str], update: Sequence[str]) -> Change:
    plan = UpdatePlan(changed=dict.fromkeys(videos, ("img",)))
    return Change(f"has {few(videos)}, which {origin} no longer has", update, plan)


def _describe_addition(
    store: Store, videos: Collection[str], update: Sequence[str]
) -> Iterator[Change]:
    """Yield a change if the store lacks some of `videos`, other than those of `--remove`."""
    if added := sorted(set(videos).difference(store.videos, list_removed_names(store.metadata))):
        yield Change(f"lacks the new videos {few(added)}", update, UpdatePlan(added=added))


def _compare_attributes(
    store: Store, current: AttributeTable, videos: Collection[str], update: Sequence[str]
) -> Iterator[Change]:
    """Yield a change if the values that the store has inherited for `videos` are others now."""
    sources = attribute_sources.read_sources(store.url, store.metadata)
    own_columns = {*sources.of_segments, *(c for table in sources.tables for c in table.columns)}
    if not (columns := sorted({*current.kinds, *sources.inherited} - own_columns)):
        return
    stored = store.read_attribute_table(columns)
    changed: dict[str, tuple[str, ...]] = {}
    recordings = inheritance.read_part(store.metadata, store.url).recordings
    for video in store.videos:
        owner = video if video in videos else recordings.get(video, video)
        if owner in videos and (
            names := tuple(
                name
                for name in columns
                if stored.columns.get(name, {}).get(video)
                != current.columns.get(name, {}).get(owner)
            )
        ):
            changed[video] = names
    if changed:
        reason = f"the attributes of {few(list(changed))} have changed since packing"
        yield Change(reason, update, UpdatePlan(changed=changed))
