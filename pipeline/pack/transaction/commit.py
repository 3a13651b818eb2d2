"""Committing the new content of a store.

Everything that replaces a file of the store is staged first. Once the journal says that all is
staged, the files are moved into place, the root's metadata last. After an interruption, the next
job finishes the moves.
"""

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np

from vsodpipe.arrays import SOFT_MASKS, find_array
from vsodpipe.errors import VsodpipeError
from vsodpipe.io.files import is_leftover, move_into_place
from vsodpipe.pack.features import outgrown_features
from vsodpipe.pack.source import Provenance
from vsodpipe.pack.transaction.journal import Note, PackJournal
from vsodpipe.pack.writer import metadata, soft_masks
from vsodpipe.pack.writer.layout import Shard, ShardLayout
from vsodpipe.pack.writer.stored_state import StoredState
from vsodpipe.provenance.records.source_list import SOURCES
from vsodpipe.runtime import locks
from vsodpipe.store import features, hdf5_format, schema, spare_metadata, zarr_format
from vsodpipe.store.reader import Store
from vsodpipe.store.zarr_format import COMMIT, ROOT, STAGED

HDF5_FILE = "store.h5"
"""Name of an HDF5 store while it lies beside the shards that it is assembled from."""
_OWN_FOLDERS = ("has_", "size_", features.PREFIX)
"""Prefixes of the folders of a store that the schema does not list."""


@dataclass(frozen=True)
class Commit:
    """The new content of a store, whose shards are all written."""

    journal: PackJournal
    """With the claim of this job."""
    layout: ShardLayout[Any]
    provenance: Provenance
    stored: StoredState[Any]
    is_resumed: bool
    """Whether an earlier job has left a journal, and so perhaps other files."""


def commit_store(commit: Commit) -> None:
    """Write the metadata, and move all staged files into place or assemble the HDF5 file.

    Raises VsodpipeError if another job has taken over the store.
    """
    journal = commit.journal
    output = journal.output
    layout = commit.layout
    stored = commit.stored
    old = Store(stored.url, allow_damage=True) if stored.layout.videos and stored.occupied else None
    notes = _collect_notes(journal, layout, stored, old)
    stored_rows = {} if old is None else _slice_unchanged(old, stored.layout, layout)
    attributes, tables = metadata.describe_store(layout, commit.provenance, notes, stored_rows)
    if layout.settings.container == "hdf5":
        for name, data in soft_masks.build_empty_files(attributes, layout.shards):
            output.write(name, data)
        folder = Path(output.url)
        hdf5_format.assemble(folder / HDF5_FILE, attributes, tables, folder)
        move_into_place(folder / HDF5_FILE, Path(stored.url))
        journal.discard()
        return
    files = dict(zarr_format.encode_metadata_files(attributes, tables))
    if old is None or commit.is_resumed or not _is_appended(stored.layout, layout):
        existing = output.list_files()
    else:  # no shard becomes obsolete, and listing them all takes the longer the more there are
        existing = output.match_files(f"{features.PREFIX}*/*")
    kept, markers = outgrown_features.plan_survival(
        output, existing, old, attributes["videos"], tables
    )
    files |= commit.provenance.files
    files[spare_metadata.FILE] = spare_metadata.encode_files(files)
    files |= markers
    has_soft_files = old is not None and SOFT_MASKS in old.arrays
    complete = stored.shards if has_soft_files else {}
    incomplete = (shard for shard in layout.shards if shard.key not in complete)
    files.update(soft_masks.build_empty_files(attributes, incomplete))
    for name, data in files.items():
        journal.staging.write(name, data)
    staged = list(files)  # only these: an earlier plan may have staged other shards
    kept.update(files)
    for shard in layout.shards:
        kept.update(shard.name_files(attributes["arrays"]))
        if shard.key not in stored.shards and stored.is_occupied(shard):
            staged += shard.name_files(attributes["arrays"])
    obsolete = [name for name in existing if name not in kept and _is_own_file(name)]
    output.write(COMMIT, json.dumps({"keep": staged, "delete": obsolete}).encode())
    finish_commit(journal)


def finish_commit(journal: PackJournal) -> None:
    """Move the staged files into place and delete the journal, if it says that all are staged."""
    output = journal.output
    data = output.read(COMMIT)
    if data is None:
        return
    plan = json.loads(data)
    staged = set(journal.staging.list_files()) & set(plan["keep"])
    for names in (staged - {ROOT}, staged & {ROOT}):
        output.move_many((f"{STAGED}/{name}", name) for name in sorted(names))
    output.remove([name for name in plan["delete"] if _is_own_file(name)])
    journal.discard()


def abandon_work(journal: PackJournal, attributes: Mapping[str, Any]) -> None:
    """Delete the journal, and the shards that the store with these `attributes` does not have."""
    try:
        shards = {
            zarr_format.name_shard_file(group.named(array), number)
            for group in (schema.SizeGroup(**values) for values in attributes.get("groups", ()))
            for array in attributes["arrays"]
            for number in range(group.shards)
        }
    except (ValueError, TypeError, KeyError):  # nothing tells which are the store's
        journal.discard()
        return
    files = journal.output.list_files()
    journal.discard([name for name in files if _is_shard_file(name) and name not in shards])


def _slice_unchanged(
    store: Store, old: ShardLayout[Any], new: ShardLayout[Any]
) -> dict[str, schema.Tables]:
    """Return the rows in the tables of `store` of each video that both layouts have."""
    videos = {video.name: video for video in new.videos}
    return {
        video.name: store.slice_tables(number)
        for number, video in enumerate(old.videos)
        if videos.get(video.name) == video
    }


def _is_appended(old: ShardLayout[Any], new: ShardLayout[Any]) -> bool:
    """Return whether `new` has all frames and arrays of `old` in the same places."""
    paths = {group.path for group, _ in new.groups}
    if old.arrays != new.arrays or any(group.path not in paths for group, _ in old.groups):
        return False
    return len(old.videos) <= len(new.videos) and all(
        before is after or before.hash_arrays(old.settings) == after.hash_arrays(new.settings)
        for before, after in zip(old.videos, new.videos, strict=False)
    )


def _is_own_file(name: str) -> bool:
    """Return whether `pack` wrote a file in the store, other than its root and its journal."""
    if name == SOURCES:
        return True
    if name == locks.SUFFIX:  # this job holds it
        return False
    if ".." in name.split("/") or "\\" in name:  # a foreign journal may list any name
        return False
    folder, _, rest = name.partition("/")
    is_array = (
        bool(find_array(folder)) or folder in schema.TABLES or folder.startswith(_OWN_FOLDERS)
    )
    return (is_array and bool(rest)) or is_leftover(name)


def _is_shard_file(name: str) -> bool:
    array, has_chunks, _ = name.partition("/c/")
    return bool(has_chunks and _is_own_file(name) and find_array(array.rpartition("/")[2]))


def _collect_notes(
    journal: PackJournal, layout: ShardLayout[Any], stored: StoredState[Any], old: Store | None
) -> Iterator[Note]:
    """Yield the note of each shard: from the store if the shard stays, else from the journal."""
    notes = journal.load_notes(s.key for s in layout.shards if s.key not in stored.shards)
    for shard in layout.shards:
        if old is not None and shard.key in stored.shards:
            yield _restore_note(old, stored.layout, stored.shards[shard.key])
        elif (note := next(notes)) is not None:
            yield note
        else:
            raise VsodpipeError(
                f"{journal.output.url}: a shard is missing; another process may be packing there. "
                "Run again."
            )


def _restore_note(store: Store, layout: ShardLayout[Any], shard: Shard) -> Note:
    starts = [(layout.offsets[span.video], span) for span in shard.spans]
    rows = np.concatenate([np.arange(first + s.start, first + s.stop) for first, s in starts])
    (group,) = (group for group in store.groups if group.path == shard.group.path)
    note: dict[str, Any] = {"bytes": {}, "stored": {}, "source": {}}
    note[soft_masks.SOFT_ROWS] = np.flatnonzero(store.has(SOFT_MASKS)[rows]).tolist()
    for column, array in enumerate(store.arrays):
        note["bytes"][array] = group.bytes[array][shard.number]
        note["stored"][array] = store.checksums(array)[rows]
        note["source"][array] = store.source_crc32c[rows, column]
    return note
