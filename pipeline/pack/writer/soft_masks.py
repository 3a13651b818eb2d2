"""How the writer handles soft masks, the one array that no plan lists.

Only decoding shows whether a mask file has grey levels, and packing decodes each file once. So the
array `gt.soft` travels with `gt`: whatever reads or copies the mask of a frame also gives its soft
mask, if it has one. A shard without soft masks writes no file for them. The commit adds the array
to the store if any frame has it, and gives the remaining shards an empty file.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any

from vsodpipe.arrays import SOFT_MASKS, sort_names
from vsodpipe.pack.transaction.journal import Note
from vsodpipe.pack.writer.layout import Shard
from vsodpipe.store import shards


def add_soft_array(arrays: Collection[str]) -> tuple[str, ...]:
    """Return the names of `arrays`, with the soft masks if the masks are among them."""
    return sort_names((*arrays, SOFT_MASKS) if "gt" in arrays else arrays)


def complete_note(note: Note, capacity: int) -> Note:
    """Return the note of a shard of `capacity` frames, with entries for soft masks in any case."""
    if note.get("soft_rows"):
        return note
    empty_shard_bytes = shards.count_index_bytes(capacity)
    return Note(
        bytes={**note["bytes"], SOFT_MASKS: empty_shard_bytes},
        stored={**note["stored"], SOFT_MASKS: 0},
        source={**note["source"], SOFT_MASKS: 0},
    )


def build_empty_files(
    attributes: Mapping[str, Any], candidates: Iterable[Shard]
) -> Iterator[tuple[str, bytes]]:
    """Yield name and content of the file of soft masks for each of the `candidates` that has none.

    A store whose `attributes` list no soft masks needs no such files.
    """
    if SOFT_MASKS not in attributes["arrays"]:
        return
    sizes = {group["path"]: group["bytes"][SOFT_MASKS] for group in attributes["groups"]}
    for shard in candidates:
        capacity = shard.group.shard
        if sizes[shard.group.path][shard.number] == shards.count_index_bytes(capacity):
            (name,) = shard.name_files([SOFT_MASKS])
            yield name, shards.build_shard([], capacity)
