"""Storing *soft masks*: the grey levels of mask files that are not purely black and white.

They go into the array `gt.soft`, beside the binary `gt`. Only decoding shows whether a mask is
soft, so this array cannot be planned. Instead, a worker writes its file only for a shard that has
soft masks. If any shard has them, the commit gives the other shards an empty file.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any

from vsodpipe.arrays import SOFT_MASKS, sort_names
from vsodpipe.pack.transaction.journal import ShardNote
from vsodpipe.pack.writer.layout import Shard
from vsodpipe.store import shards


def add_soft_array(arrays: Collection[str]) -> tuple[str, ...]:
    """Return the sorted array names, with `gt.soft` added if `gt` is among them."""
    return sort_names((*arrays, SOFT_MASKS) if "gt" in arrays else arrays)


def complete_note(note: ShardNote, capacity: int) -> ShardNote:
    """Return a shard's note (its sizes and checksums) with entries for `gt.soft`.

    A shard without soft masks gets the entries of an empty file. `capacity` is the number of frames
    per shard.
    """
    if note.get("soft_rows"):
        return note
    empty_shard_bytes = shards.count_index_bytes(capacity)
    return ShardNote(
        bytes={**note["bytes"], SOFT_MASKS: empty_shard_bytes},
        stored={**note["stored"], SOFT_MASKS: 0},
        source={**note["source"], SOFT_MASKS: 0},
    )


def build_empty_files(
    attributes: Mapping[str, Any], candidates: Iterable[Shard]
) -> Iterator[tuple[str, bytes]]:
    """Yield (path, content) of an empty `gt.soft` file for each candidate without soft masks.

    `attributes` describe the new store. If it has no soft masks at all, nothing is yielded.
    """
    if SOFT_MASKS not in attributes["arrays"]:
        return
    sizes = {group["path"]: group["bytes"][SOFT_MASKS] for group in attributes["groups"]}
    for shard in candidates:
        capacity = shard.group.shard
        # An empty shard consists of its index alone.
        if sizes[shard.group.path][shard.number] == shards.count_index_bytes(capacity):
            (name,) = shard.name_files([SOFT_MASKS])
            yield name, shards.build_shard([], capacity)
