"""Making the new content of a store visible, once all shards are written.

1. `commit_store` builds the metadata from the notes (sizes and checksums) of the shards.
2. Every file that replaces a file of the store is *staged*: written into the journal folder.
3. `commit.json` lists the staged files and the obsolete files. This is the point of no return.
4. `finish_commit` moves the staged files, the root's metadata last, and deletes obsolete files.

If step 4 is interrupted, the next job repeats it. `abandon_work` undoes a job that will not commit.
"""

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np

from vsodpipe import record_files
from vsodpipe.arrays import SOFT_MASKS, find_array
from vsodpipe.errors import VsodpipeError
from vsodpipe.io.files import is_leftover, move_into_place
from vsodpipe.pack.features import outgrown_features
from vsodpipe.pack.source import Provenance
from vsodpipe.pack.transaction.journal import PackJournal, ShardNote
from vsodpipe.pack.writer import metadata, soft_masks
from vsodpipe.pack.writer.layout import Shard, ShardLayout
from vsodpipe.pack.writer.stored_state import StoredState
from vsodpipe.store import features, hdf5_format, schema, spare_metadata, zarr_format
from vsodpipe.store.reader import Store
from vsodpipe.store.zarr_format import COMMIT, METADATA_FILE, STAGED

HDF5_FILE = "store.h5"
"""Name of an HDF5 store while it lies beside the shards that it is assembled from."""
_STORE_FOLDER_PREFIXES = ("has_", "size_", features.PREFIX)
"""Prefixes of the folders of a store that the schema does not list."""


@dataclass(frozen=True)
class Commit:
    """The new content of a store, whose shards are all written."""

    journal: PackJournal
    """The journal, whose folder carries the claim of this job."""
    layout: ShardLayout[Any]
    provenance: Provenance
    stored: StoredState[Any]
    is_resumed: bool
    """Whether an earlier job has left a journal, and so perhaps other files."""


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
        stored_rows = _read_unchanged_tables(old_store, stored.layout, layout)
    notes = _collect_notes(commit.journal, layout, stored, old_store)
    attributes, tables = metadata.describe_store(layout, commit.provenance, notes, stored_rows)
    if layout.settings.container == "hdf5":
        _commit_hdf5(commit, attributes, tables)
    else:
        _commit_zarr(commit, attributes, tables, old_store)


def _commit_hdf5(commit: Commit, attributes: dict[str, Any], tables: schema.Tables) -> None:
    """Assemble the shards into one HDF5 file, which replaces the store with one rename."""
    output = commit.journal.output
    for name, data in soft_masks.build_empty_files(attributes, commit.layout.shards):
        output.write(name, data)
    folder = Path(output.url)
    hdf5_format.assemble(folder / HDF5_FILE, attributes, tables, folder)
    move_into_place(folder / HDF5_FILE, Path(commit.stored.url))
    commit.journal.discard()


def _commit_zarr(
    commit: Commit, attributes: dict[str, Any], tables: schema.Tables, old_store: Store | None
) -> None:
    """Stage the metadata, write `commit.json`, and finish the commit."""
    output = commit.journal.output
    layout = commit.layout
    stored = commit.stored
    if old_store is None or commit.is_resumed or not _only_appends_videos(stored.layout, layout):
        existing_files = output.list_files()
    else:  # no shard becomes obsolete, and listing a large store is slow
        existing_files = output.match_files(f"{features.PREFIX}*/*")
    kept_files, feature_markers = outgrown_features.plan_kept_features(
        output, existing_files, old_store, attributes["videos"], tables
    )

    new_files = dict(zarr_format.encode_metadata_files(attributes, tables))
    new_files |= commit.provenance.files
    new_files[record_files.SPARE_METADATA] = spare_metadata.encode_files(new_files)
    new_files |= feature_markers
    # If any mask has grey levels, each shard needs a file of soft masks, even an empty one.
    shards_to_fill = layout.shards
    if old_store is not None and SOFT_MASKS in old_store.arrays:  # old shards have their file
        shards_to_fill = [shard for shard in layout.shards if shard.key not in stored.shards]
    new_files.update(soft_masks.build_empty_files(attributes, shards_to_fill))
    for name, data in new_files.items():
        commit.journal.staging.write(name, data)

    # The staged files are listed, because an abandoned plan may have staged other shards.
    staged_files = list(new_files)
    kept_files.update(new_files)
    for shard in layout.shards:
        shard_files = shard.name_files(attributes["arrays"])
        kept_files.update(shard_files)
        if shard.key not in stored.shards and stored.is_occupied(shard):
            staged_files += shard_files
    obsolete_files = [
        name for name in existing_files if name not in kept_files and _is_store_file(name)
    ]
    output.write(COMMIT, json.dumps({"keep": staged_files, "delete": obsolete_files}).encode())
    finish_commit(commit.journal)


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


def abandon_work(journal: PackJournal, attributes: Mapping[str, Any]) -> None:
    """Delete the journal and all uncommitted shards.

    `attributes` describe the committed store, whose shards stay. They are empty for a new store.
    """
    try:
        shards = {
            zarr_format.name_shard_file(group.named(array), number)
            for group in (schema.SizeGroup(**values) for values in attributes.get("groups", ()))
            for array in attributes["arrays"]
            for number in range(group.shards)
        }
    except (ValueError, TypeError, KeyError):  # corrupt attributes: any shard may be needed
        journal.discard()
        return
    files = journal.output.list_files()
    journal.discard([name for name in files if _is_shard_file(name) and name not in shards])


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
        before is after or before.hash_arrays(old.settings) == after.hash_arrays(new.settings)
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
        bool(find_array(folder))
        or folder in schema.TABLES
        or folder.startswith(_STORE_FOLDER_PREFIXES)
    )
    return (is_array and bool(rest)) or is_leftover(name)


def _is_shard_file(name: str) -> bool:
    """Return whether `name` is a shard of pixels, with a path like `[GROUP/]ARRAY/c/...`."""
    array, has_chunks, _ = name.partition("/c/")
    return bool(has_chunks and _is_store_file(name) and find_array(array.rpartition("/")[2]))


def _collect_notes(
    journal: PackJournal,
    layout: ShardLayout[Any],
    stored: StoredState[Any],
    old_store: Store | None,
) -> Iterator[ShardNote]:
    """Yield the note of each shard: from the store if the shard stays, else from the journal."""
    notes = journal.load_notes(s.key for s in layout.shards if s.key not in stored.shards)
    for shard in layout.shards:
        if old_store is not None and shard.key in stored.shards:
            yield _restore_note(old_store, stored.layout, stored.shards[shard.key])
        elif (note := next(notes)) is not None:
            yield note
        else:
            raise VsodpipeError(
                f"{journal.output.url}: a shard is missing; another process may be packing there. "
                "Run again."
            )


def _restore_note(store: Store, layout: ShardLayout[Any], shard: Shard) -> ShardNote:
    """Rebuild the note of an unchanged shard from the tables of its store."""
    rows = np.concatenate(
        [layout.offsets[span.video] + np.arange(span.start, span.stop) for span in shard.spans]
    )
    (group,) = (group for group in store.groups if group.path == shard.group.path)
    note: ShardNote = {"bytes": {}, "stored": {}, "source": {}}
    note["soft_rows"] = np.flatnonzero(store.has(SOFT_MASKS)[rows]).tolist()
    for column, array in enumerate(store.arrays):
        note["bytes"][array] = group.bytes[array][shard.number]
        note["stored"][array] = store.checksums(array)[rows]
        note["source"][array] = store.source_crc32c[rows, column]
    return note
