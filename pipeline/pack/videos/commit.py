"""Committing the new content of a store. Runs on a worker, as it builds the tables of all frames.

Everything that replaces a file of the store is staged first. Once the journal says that all is
staged, the files are moved into place, the root's metadata last. After an interruption, the next
job finishes the moves.
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import DataError, VsodpipeError
from vsodpipe.io.derived import Record
from vsodpipe.io.files import is_leftover
from vsodpipe.io.output import OutputFolder
from vsodpipe.pack import metadata
from vsodpipe.pack.features import outgrown_features
from vsodpipe.pack.shard import Note, Size
from vsodpipe.pack.videos import journal as journal_files
from vsodpipe.pack.videos.journal import Journal
from vsodpipe.pack.videos.layout import Layout, Shard, read_capacities
from vsodpipe.pack.videos.scanned import VIDEOS, BadVideo, ScannedVideo
from vsodpipe.pack.videos.settings import Settings
from vsodpipe.store import features, schema, zarr_format
from vsodpipe.store.reader import Store
from vsodpipe.store.zarr_format import ROOT

SOURCES = "sources/zarr.json"
"""A zarr group whose attributes list the scanned videos. Only `pack` reads it."""
_OWN_FOLDERS = ("has_", "size_", features.PREFIX)
"""Prefixes of the folders of a store that the schema does not list."""


@dataclass(frozen=True)
class Commit:
    """The new content of a store, whose shards are all written."""

    journal: Journal
    owner: bytes
    """The token that this job wrote to the journal."""
    dataset: str
    split: str | None
    settings: Settings
    videos: Sequence[ScannedVideo]
    skipped: Sequence[BadVideo]
    stored: Sequence[ScannedVideo]
    """The videos that the store has now."""
    capacities: Mapping[Size, int]
    """Frames per shard, as the client has planned them."""


def commit_store(commit: Commit) -> None:
    """Write the metadata and move all staged files into place.

    Raises VsodpipeError if another job has taken over the store.
    """
    journal = commit.journal
    output = commit.journal.output
    if output.read(journal_files.OWNER) != commit.owner:
        raise VsodpipeError(f"{output.url}: another process is packing there. Stop one, run again.")
    layout = Layout(commit.videos, commit.settings, commit.capacities)
    old = Store(output.url) if commit.stored else None
    stored = Layout(commit.stored, commit.settings, read_capacities(old.groups if old else ()))
    notes = _collect_notes(journal, layout, stored, old)
    rows = (_list_rows(video, layout) for video in commit.videos)
    attributes, tables = metadata.describe_store(_describe_contents(commit, layout), rows, notes)
    attributes["skipped"] = [{"video": bad.url, "reason": bad.reason} for bad in commit.skipped]
    sources = {"videos": VIDEOS.dump_python(list(commit.videos), mode="json")}
    group = {"zarr_format": 3, "node_type": "group", "attributes": sources}
    files = dict(zarr_format.encode_metadata_files(attributes, tables))
    files[SOURCES] = json.dumps(group).encode()
    existing = output.list_files()
    kept, markers = _keep_features(output, existing, old, tables["stored_crc32c"][:, 0])
    files |= markers
    for name, data in files.items():
        journal.staging.write(name, data)
    current = {
        *files,
        *(name for shard in layout.shards for name in name_files(shard, layout.arrays)),
    }
    obsolete = [
        name
        for name in existing
        if name not in current and name not in kept and _is_array_file(name)
    ]
    output.write(
        journal_files.COMMIT, json.dumps({"keep": [*current], "delete": obsolete}).encode()
    )
    finish_commit(journal)


def finish_commit(journal: Journal) -> None:
    """Move the staged files into place and delete the journal, if it says that all are staged."""
    output = journal.output
    data = output.read(journal_files.COMMIT)
    if data is None:
        return
    plan = json.loads(data)
    staged = set(journal.staging.list_files()) & set(plan["keep"])
    for name in sorted(staged, key=lambda name: name == ROOT):
        output.move(f"{journal_files.STAGED}/{name}", name)
    output.remove([name for name in plan["delete"] if _is_array_file(name)])
    output.remove_empty_folders()
    journal.discard()


def load_videos(output: OutputFolder) -> list[ScannedVideo]:
    """Return the scanned videos of a finished store. Raises DataError if they are unreadable."""
    try:
        return VIDEOS.validate_python(
            json.loads(output.read(SOURCES) or b"")["attributes"]["videos"]
        )
    except (ValueError, KeyError, TypeError) as error:
        raise DataError(
            f"{output.url}/{SOURCES}: missing or corrupt, so no videos can be added. Use --force "
            "to pack all of them again."
        ) from error


def name_files(shard: Shard, arrays: Sequence[str]) -> list[str]:
    """Return the file of a shard in each array."""
    return [zarr_format.name_shard_file(shard.group.named(array), shard.number) for array in arrays]


def _keep_features(
    output: OutputFolder, files: Sequence[str], old: Store | None, checksums: NDArray[np.uint32]
) -> tuple[set[str], dict[str, bytes]]:
    """Return the files of cached features that stay, and new files that mark arrays as outgrown.

    `checksums` are those of the new images.
    """
    if old is None or not outgrown_features.is_prefix(old.checksums("img"), checksums):
        return set(), {}
    cached = [name for name in files if name.startswith(features.PREFIX)]
    if len(checksums) == len(old):
        return set(cached), {}
    markers = outgrown_features.make_markers(output, cached)
    folders = tuple(f"{name.partition('/')[0]}/c/" for name in markers)
    return {name for name in cached if name.startswith(folders)}, markers


def _is_array_file(name: str) -> bool:
    """Return whether a file in the store is part of an array, or left over from writing one."""
    folder, _, rest = name.partition("/")
    is_array = folder in schema.KINDS or folder in schema.TABLES or folder.startswith(_OWN_FOLDERS)
    return (is_array and bool(rest) and ".." not in rest.split("/")) or is_leftover(name)


def _describe_contents(commit: Commit, layout: Layout) -> metadata.Contents:
    settings = commit.settings
    offsets = layout.offsets
    vectors = settings.describe_flow("raw") if "flow" in layout.arrays else None
    # what lies in a data root, so that readers notice when it changes
    inputs = {
        f"{video.name}/{array}": fingerprint
        for video in commit.videos
        if video.frames.files
        for array, fingerprint in (("img", video.frames.content), *video.labels.fingerprints)
    }
    return metadata.Contents(
        dataset=commit.dataset,
        split=commit.split,
        compression=settings.compression,
        arrays=layout.arrays,
        groups=[group for group, _ in layout.groups],
        order=[
            np.concatenate([np.arange(offsets[n], offsets[n + 1]) for n in videos])
            for _, videos in layout.groups
        ],
        flow=settings.describe_flow("png") if "flow_picture" in layout.arrays else vectors,
        vectors=vectors,
        record=Record("vsodpipe pack", {"dataset": commit.dataset, **settings.as_record()}, inputs),
        colors_first=False,
    )


def _list_rows(video: ScannedVideo, layout: Layout) -> metadata.VideoRows:
    count = video.frames.count
    files = video.labels.list_files()
    has = {array: [array in layout.settings.computed_arrays] * count for array in layout.arrays}
    has |= {array: [url is not None for url in urls] for array, urls in files.items()}
    names = video.frames.list_names()
    return metadata.VideoRows(video.name, video.frames.size, names, has, video.frames.cuts)


def _collect_notes(
    journal: Journal, layout: Layout, stored: Layout, old: Store | None
) -> Iterator[Note]:
    """Yield the note of each shard: from the store if the shard stays, else from the journal."""
    unchanged = {shard.key: shard for shard in stored.shards}
    for shard in layout.shards:
        if old is not None and shard.key in unchanged:
            yield _restore_note(old, stored, unchanged[shard.key])
        elif (note := journal.load_note(shard.key)) is not None:
            yield note
        else:
            raise VsodpipeError(f"{journal.output.url}: a shard is missing. Run again.")


def _restore_note(store: Store, layout: Layout, shard: Shard) -> Note:
    starts = [(layout.offsets[span.video], span) for span in shard.spans]
    rows = np.concatenate([np.arange(first + s.start, first + s.stop) for first, s in starts])
    (group,) = (group for group in store.groups if group.path == shard.group.path)
    note: dict[str, Any] = {"bytes": {}, "stored": {}, "source": {}}
    for column, array in enumerate(store.arrays):
        note["bytes"][array] = group.bytes[array][shard.number]
        note["stored"][array] = store.checksums(array)[rows]
        note["source"][array] = store.source_crc32c[rows, column]
    return note
