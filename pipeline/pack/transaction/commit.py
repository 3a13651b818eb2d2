"""Making the new content of a store visible, once all shards are written.

1. `commit_store` has `store_metadata` describe the shards, from their notes (sizes and checksums).
2. Every file that replaces a file of the store is *staged*: written into the journal folder.
3. `commit.json` lists the staged files and the obsolete files. This is the point of no return.
4. `finish_commit` moves the staged files, the root's metadata last, and deletes obsolete files.

If step 4 is interrupted, the next job repeats it. `abandon_work` undoes a job that will not commit.
Readers see the new store from step 3 on; see `store/updates.py`.
"""

import json
import re
import shutil
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np

from vsodpipe import record_files
from vsodpipe.arrays import SOFT_MASKS, find_array
from vsodpipe.errors import VsodpipeError, unwritable
from vsodpipe.io.files import is_leftover, move_into_place
from vsodpipe.io.output import OutputFolder
from vsodpipe.pack.features import outgrown_features
from vsodpipe.pack.source import Provenance
from vsodpipe.pack.transaction import store_metadata, user_arrays
from vsodpipe.pack.transaction.journal import PackJournal, ShardNote
from vsodpipe.pack.writer.layout import (
    Shard,
    ShardChange,
    ShardLayout,
    StoredState,
    add_soft_array,
)
from vsodpipe.pack.writer.rows import list_copied_arrays
from vsodpipe.provenance.records import attribute_sources
from vsodpipe.provenance.records.relocation import Relocator
from vsodpipe.store import (
    features,
    hdf5_format,
    optional_tables,
    pack_record,
    schema,
    shards,
    spare_metadata,
    video_attributes,
    zarr_format,
)
from vsodpipe.store.reader import Store
from vsodpipe.store.updates import COMMIT, STAGED
from vsodpipe.store.zarr_format import METADATA_FILE

HDF5_FILE = "store.h5"
"""Name of an HDF5 store while it lies beside the shards that it is assembled from."""
_SIZE_GROUP = re.compile(r"size_\d+x\d+")
_CHUNK_FILE = re.compile(r".*/c(/\d+)+")
_METADATA_NAMES = (
    *(METADATA_FILE, record_files.OUTGROWN_FEATURES),
    record_files.SPARE_METADATA.rpartition("/")[2],
)
"""The files that an array may have besides its chunks."""
_ATTRIBUTE_KEYS = (video_attributes.GROUP, attribute_sources.RECORD_KEY)


@dataclass(frozen=True)
class Commit:
    """The new content of a store, whose shards are all written."""

    journal: PackJournal
    """The journal, whose folder carries the claim of this job."""
    layout: ShardLayout[Any]
    provenance: Provenance
    stored: StoredState[Any]
    changes: Sequence[ShardChange]
    """The files that were written. All other shard files stay as they are."""
    is_resumed: bool
    """Whether an earlier job has left a journal, and so perhaps other files."""
    old_metadata: Mapping[str, Any]
    """Empty for a new store."""
    user_nodes: Mapping[str, Any]
    """The metadata of the arrays and groups that the user has added, by path."""
    attribute_entries: Mapping[str, Any]
    """What the root says of the attributes of the videos."""
    attribute_arrays: video_attributes.Arrays


def commit_store(commit: Commit) -> None:
    """Write the metadata, and move all staged files into place or assemble the HDF5 file.

    Raises VsodpipeError if another job has taken over the store.
    """
    layout = commit.layout
    stored = commit.stored
    old_store = None
    stored_rows = {}
    if stored.layout.videos and stored.occupied:  # an existing zarr store is updated
        old_store = Store(stored.url, allow_damage=True)
        if not optional_tables.has_ignored_tables(commit.old_metadata, old_store.metadata):
            stored_rows = _read_unchanged_tables(old_store, stored.layout, layout)
    notes = _collect_notes(commit, old_store)
    metadata, tables = store_metadata.describe_store(layout, commit.provenance, notes, stored_rows)
    record = metadata[pack_record.KEY]
    record["made"] = Relocator(commit.journal.output.url).shorten_values(record["made"])
    metadata |= commit.attribute_entries
    for key, value in commit.old_metadata.items():
        if key not in schema.OPTIONAL_KEYS:
            metadata.setdefault(key, value)
    if layout.settings.container == "hdf5":
        _commit_hdf5(commit, metadata, tables)
    else:
        _commit_zarr(commit, metadata, tables, old_store)


def _commit_hdf5(commit: Commit, metadata: dict[str, Any], tables: schema.Tables) -> None:
    """Assemble the shards into one HDF5 file, which replaces the store with one rename."""
    output = commit.journal.output
    for name, data in _build_empty_files(metadata, commit.layout.shards):
        output.write(name, data)
    folder = Path(output.url)
    hdf5_format.assemble(folder / HDF5_FILE, metadata, tables, commit.attribute_arrays, folder)
    move_into_place(folder / HDF5_FILE, Path(commit.stored.url))
    commit.journal.discard()


def commit_hdf5_attributes(
    journal: PackJournal,
    file: Path,
    old_metadata: Mapping[str, Any],
    entries: Mapping[str, Any],
    arrays: video_attributes.Arrays,
) -> None:
    """Replace an HDF5 store with a copy in which only the attributes of the videos differ."""
    copy = Path(journal.output.url, HDF5_FILE)
    kept = {key: value for key, value in old_metadata.items() if key not in _ATTRIBUTE_KEYS}
    try:
        shutil.copyfile(file, copy)
        hdf5_format.replace_attributes(copy, {**kept, **entries}, arrays)
    except OSError as error:
        journal.discard([HDF5_FILE])
        raise unwritable(file, error) from error
    move_into_place(copy, file)
    journal.discard()


def _commit_zarr(
    commit: Commit, metadata: dict[str, Any], tables: schema.Tables, old_store: Store | None
) -> None:
    """Stage the metadata, write `commit.json`, and finish the commit."""
    output = commit.journal.output
    layout = commit.layout
    stored = commit.stored
    has_leftovers = commit.is_resumed or optional_tables.is_from_earlier_version(
        commit.old_metadata
    )
    if old_store is None or has_leftovers or not _only_appends_videos(stored.layout, layout):
        existing_files = output.list_files()
    else:  # no shard becomes obsolete, and listing a large store is slow
        existing_files = output.match_files(f"{features.PREFIX}*/*")
        existing_files = [*existing_files, *zarr_format.list_attribute_files(commit.old_metadata)]
    own_paths = user_arrays.list_own_paths(commit.old_metadata) | user_arrays.list_own_paths(
        metadata
    )
    user_files = user_arrays.select_user_files(output, existing_files, own_paths)
    existing_files = [name for name in existing_files if name not in user_files]
    kept_files, feature_markers = outgrown_features.plan_kept_features(
        output, existing_files, old_store, metadata["videos"], tables
    )

    new_files = dict(
        zarr_format.encode_metadata_files(
            metadata, tables, commit.user_nodes, commit.attribute_arrays
        )
    )
    new_files |= commit.provenance.files
    new_files[record_files.SPARE_METADATA] = spare_metadata.encode_files(new_files)
    new_files |= feature_markers
    # If any mask has grey levels, each shard needs a file of soft masks, even an empty one.
    shards_to_fill = layout.shards
    if old_store is not None and SOFT_MASKS in old_store.arrays:  # old shards have their file
        shards_to_fill = [change.shard for change in commit.changes if "gt" in change.arrays]
    new_files.update(_build_empty_files(metadata, shards_to_fill))

    # The staged files are listed, because an abandoned plan may have staged other shards.
    staged_files = _list_changed_files(output, new_files, metadata, old_store)
    for name in staged_files:
        commit.journal.staging.write(name, new_files[name])
    kept_files.update(new_files)
    for shard in layout.shards:
        kept_files.update(shard.name_files(metadata["arrays"]))
    for change in commit.changes:
        if stored.is_occupied(change.shard):
            arrays = (a for a in add_soft_array(change.arrays) if a in metadata["arrays"])
            staged_files += change.shard.name_files(arrays)
    obsolete_files = [
        name for name in existing_files if name not in kept_files and _is_store_file(name)
    ]
    output.write(COMMIT, json.dumps({"keep": staged_files, "delete": obsolete_files}).encode())
    finish_commit(commit.journal)


def _list_changed_files(
    output: OutputFolder,
    files: Mapping[str, bytes],
    metadata: Mapping[str, Any],
    old_store: Store | None,
) -> list[str]:
    """Return the names of `files`, except those that an unchanged group of one size has already.

    A dataset of images may have hundreds of such groups, of which an update touches few.
    """
    old_groups = {g["path"]: g for g in old_store.metadata["groups"]} if old_store else {}
    same_groups = {g["path"] for g in metadata["groups"] if g == old_groups.get(g["path"])}
    candidates = [name for name in files if name.partition("/")[0] in same_groups]
    old_files = dict(zip(candidates, output.read_many(candidates), strict=True))
    return [name for name, data in files.items() if old_files.get(name) != data]


def finish_commit(journal: PackJournal) -> None:
    """Carry out `commit.json` and delete the journal. Without that file, do nothing."""
    output = journal.output
    data = output.read(COMMIT)
    if data is None:
        return
    plan = json.loads(data)
    staged = set(journal.staging.list_files()) & set(plan["keep"])
    # The metadata of the root is moved last.
    for names in (staged - {METADATA_FILE}, staged & {METADATA_FILE}):
        output.move_many((f"{STAGED}/{name}", name) for name in sorted(names))
    output.remove([name for name in plan["delete"] if _is_store_file(name)])
    journal.discard()


def abandon_work(journal: PackJournal, metadata: Mapping[str, Any]) -> None:
    """Delete the journal and all uncommitted shards.

    `metadata` describes the committed store, whose shards stay. It is empty for a new store.
    """
    try:
        committed_files = {
            zarr_format.name_shard_file(group.named(array), number)
            for group in (schema.SizeGroup(**values) for values in metadata.get("groups", ()))
            for array in metadata["arrays"]
            for number in range(group.shards)
        }
    except ValueError, TypeError, KeyError:  # corrupt metadata: any shard may be needed
        journal.discard()
        return
    files = journal.output.list_files()
    own_paths = user_arrays.list_own_paths(metadata)
    committed_files |= user_arrays.select_user_files(journal.output, files, own_paths)
    journal.discard(
        [name for name in files if _is_shard_file(name) and name not in committed_files]
    )


def _read_unchanged_tables(
    store: Store, old: ShardLayout[Any], new: ShardLayout[Any]
) -> dict[str, schema.Tables]:
    """Return video name -> its per-frame metadata in `store`, for each unchanged video."""
    videos = {video.name: video for video in new.videos}
    return {
        video.name: store.slice_tables(number)
        for number, video in enumerate(old.videos)
        if videos.get(video.name) == video
    }


def _only_appends_videos(old: ShardLayout[Any], new: ShardLayout[Any]) -> bool:
    """Return whether `new` has all frames and arrays of `old` in the same places."""
    paths = {group.path for group, _ in new.groups}
    if old.arrays != new.arrays or any(group.path not in paths for group, _ in old.groups):
        return False
    return len(old.videos) <= len(new.videos) and all(
        before is after
        or (
            before.hash_arrays(old.settings) == after.hash_arrays(new.settings)
            and old.choose_size(before) == new.choose_size(after)
        )
        for before, after in zip(old.videos, new.videos, strict=False)
    )


def _is_store_file(name: str) -> bool:
    """Return whether a commit may delete this file of the store once it is obsolete.

    That is true of arrays, tables, temporary files and the list of sources, but not of files that a
    user has put there.
    """
    if name == record_files.SOURCE_LIST:
        return True
    if name == record_files.LOCK:  # this job holds it
        return False
    if ".." in name.split("/") or "\\" in name:  # a foreign journal may list any name
        return False
    folder, _, rest = name.partition("/")
    is_array = (
        find_array(folder.removeprefix("has_"))
        or folder in (*schema.TABLES, video_attributes.GROUP)
        or _SIZE_GROUP.fullmatch(folder)
        or features.is_array_name(folder)
    )
    file_name = rest.rpartition("/")[2]
    is_ours = _CHUNK_FILE.fullmatch(name) or file_name in _METADATA_NAMES or is_leftover(file_name)
    return bool(is_array and is_ours) or is_leftover(name)


def _is_shard_file(name: str) -> bool:
    """Return whether `name` is a shard of pixels, with a path like `[GROUP/]ARRAY/c/...`."""
    array, has_chunks, _ = name.partition("/c/")
    return bool(has_chunks and _is_store_file(name) and find_array(array.rpartition("/")[2]))


def _collect_notes(commit: Commit, old_store: Store | None) -> Iterator[ShardNote]:
    """Yield the note of each shard: from the journal for written files, else from the store."""
    journal = commit.journal
    written_arrays = {change.shard.key: change.arrays for change in commit.changes}
    written_notes = journal.load_notes(change.key for change in commit.changes)
    for shard in commit.layout.shards:
        note: ShardNote | None = {"bytes": {}, "stored": {}, "source": {}, "soft_rows": []}
        if shard.key in written_arrays:
            note = next(written_notes)
        if note is None:
            raise VsodpipeError(
                f"{journal.output.url}: a shard is missing; another process may be packing there. "
                "Run again."
            )
        if kept := [a for a in commit.layout.arrays if a not in written_arrays.get(shard.key, ())]:
            assert old_store is not None
            old_shard = commit.stored.shards[shard.group.path, shard.number]
            _add_kept_files(note, kept, old_store, commit.stored.layout, old_shard)
        yield note


def _add_kept_files(
    note: ShardNote, arrays: Sequence[str], store: Store, layout: ShardLayout[Any], shard: Shard
) -> None:
    """Complete the `note` of a shard with what the tables of its `store` say of these `arrays`."""
    rows = np.concatenate(
        [layout.offsets[span.video] + np.arange(span.start, span.stop) for span in shard.spans]
    )
    (group,) = (group for group in store.groups if group.path == shard.group.path)
    if "gt" in arrays:
        note["soft_rows"] = np.flatnonzero(store.has(SOFT_MASKS)[rows]).tolist()
    for array in list_copied_arrays(store, arrays):
        note["bytes"][array] = group.bytes[array][shard.number]
        note["stored"][array] = store.checksums(array)[rows]
        note["source"][array] = store.source_crc32c[rows, store.arrays.index(array)]


def _build_empty_files(
    metadata: Mapping[str, Any], candidates: Iterable[Shard]
) -> Iterator[tuple[str, bytes]]:
    """Yield (path, content) of an empty `gt.soft` file for each candidate without soft masks.

    `metadata` describes the new store. If it has no soft masks at all, nothing is yielded.
    """
    if SOFT_MASKS not in metadata["arrays"]:
        return
    sizes = {group["path"]: group["bytes"][SOFT_MASKS] for group in metadata["groups"]}
    for shard in candidates:
        capacity = shard.group.shard
        # An empty shard consists of its index alone.
        if sizes[shard.group.path][shard.number] == shards.count_index_bytes(capacity):
            (name,) = shard.name_files([SOFT_MASKS])
            yield name, shards.build_shard([], capacity)
