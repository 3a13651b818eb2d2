"""Finding the damaged shards of a zarr store, so that `pack` rebuilds them from their sources.

Reading a whole store would take too long. So `verify_shards` reads only the files that `store
--check` has reported, and those that `find_wrong_sizes` returns. Damaged metadata needs no source:
`restore_metadata` takes it from a spare copy in the store. Nor do the empty frames that zarr drops
when another program writes an array back; see `restore_empty_frames`.
"""

from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from itertools import product
from typing import Any

import numpy as np

from vsodpipe.arrays import SOFT_MASKS, get_array
from vsodpipe.errors import DataError, few
from vsodpipe.io.output import OutputFolder
from vsodpipe.pack.transaction.journal import PackJournal
from vsodpipe.pack.writer.layout import Damage, Shard, ShardLayout
from vsodpipe.pack.writer.rows import list_copied_arrays
from vsodpipe.store import schema, shards, spare_metadata, zarr_format
from vsodpipe.store.reader import Store


def restore_metadata(output: OutputFolder, say: Callable[[str], None]) -> None:
    """Replace damaged metadata and tables of a store by their spare copies."""
    if repairs := spare_metadata.find_repairs(output.url):
        for name, data in repairs.items():
            output.write(name, data)
        say(f"{output.url}: restored {few(list(repairs))} from its spare copy.")


def restore_empty_frames(output: OutputFolder, say: Callable[[str], None]) -> list[str]:
    """Put the dropped empty frames back into the shards of a store; return the repaired files."""
    names = []
    for name, data in complete_shards(output):
        output.write(name, data)
        names.append(name)
    if names:
        say(f"{output.url}: restored the empty frames of {few(names)}.")
    return names


def complete_shards(output: OutputFolder) -> Iterator[tuple[str, bytes]]:
    """Yield the name and the right content of each shard that lacks only frames of zeros.

    zarr takes such a frame of a sparse array, like an empty mask, for an absent one, and drops it
    when it writes the array. The store's checksums prove each restored frame.
    """
    store = Store(output.url, allow_damage=True)
    sizes = output.measure_files()
    for (group_number, group), array in product(enumerate(store.groups), store.arrays):
        codec = schema.codec(array, store.metadata["compression"], "zarr")
        if codec in shards.LOSSY_CODECS:
            continue
        role = get_array(array).role
        for number, size in enumerate(group.bytes[array]):
            name = zarr_format.name_shard_file(group.named(array), number)
            if sizes.get(name, -1) in (None, size):
                continue
            empty_chunk = shards.encode(np.zeros(role.shape(group.size), role.dtype), codec)
            content = store.describe_shard(array, group_number, number)
            with suppress(shards.CorruptError):  # `pack` rebuilds it from the sources
                data = content.complete_shard(output.read(name), empty_chunk)
                if data is not None and len(data) == size:
                    yield name, data


def locate_shard_file(store: Store, index: int, array: str) -> str:
    """Return the file of a zarr store that holds `array` of the frame `index`."""
    group, number = store.shard_of(index)
    return zarr_format.name_shard_file(store.groups[group].named(array), number)


def has_signs_of_damage(store: Store) -> bool:
    """Return whether `store --check` has reported a shard, or one has a wrong size."""
    if store.container != "zarr":  # no check leaves a report there
        return True
    output = OutputFolder(store.url)
    sizes = output.measure_files()
    return bool(PackJournal(output).load_damaged()) or any(
        sizes.get(zarr_format.name_shard_file(group.named(array), number), -1) not in (None, size)
        for group in store.groups
        for array in store.arrays
        for number, size in enumerate(group.bytes[array])
    )


def find_wrong_sizes(
    metadata: Mapping[str, Any], layout: ShardLayout[Any], sizes: Mapping[str, int | None]
) -> set[str]:
    """Return the shard files that are missing, or have another size than the metadata says.

    `sizes` has the bytes of each file of the store, or None where the server does not tell.
    """
    wrong_size_files = set()
    arrays = layout.arrays
    if SOFT_MASKS in metadata.get("arrays", ()):
        arrays = (*arrays, SOFT_MASKS)
    for shard in layout.shards:
        for array, file in zip(arrays, shard.name_files(arrays), strict=True):
            try:
                (group,) = (g for g in metadata["groups"] if g["path"] == shard.group.path)
                if sizes[file] not in (None, group["bytes"][array][shard.number]):
                    wrong_size_files.add(file)
            except LookupError, TypeError, ValueError:  # also damaged metadata
                wrong_size_files.add(file)
    return wrong_size_files


def verify_shards(
    url: str,
    layout: ShardLayout[Any],
    wrong_size_files: Collection[str],
    suspect_files: Collection[str],
) -> Damage:
    """Read some shard files of the store at `url`, and return their damage.

    Args:
        url: The store.
        layout: Which frames each of its shards holds.
        wrong_size_files: Files that are rewritten in any case; their intact frames can be copied.
        suspect_files: Files that are rewritten only if a frame is unreadable.

    Raises:
        DataError: If the metadata of the store is damaged.
    """
    if not wrong_size_files and not suspect_files:
        return Damage()
    store = Store(url, allow_damage=True)
    arrays_by_shard: dict[str, set[str]] = {}
    indices_by_array: dict[str, set[int]] = {}
    videos: dict[str, None] = {}  # an ordered set
    arrays = list_copied_arrays(store, layout.arrays)
    for shard in layout.shards:
        for array, file in zip(arrays, shard.name_files(arrays), strict=True):
            # Soft masks (grey levels) are rebuilt together with `gt`.
            rebuilt = "gt" if array == SOFT_MASKS else array
            if file in wrong_size_files:
                arrays_by_shard.setdefault(shard.key, set()).add(rebuilt)
            elif file not in suspect_files:
                continue
            for video, indices in _find_unreadable(store, layout, shard, array):
                arrays_by_shard.setdefault(shard.key, set()).add(rebuilt)
                indices_by_array.setdefault(rebuilt, set()).update(indices)
                videos[video] = None
    return Damage(arrays_by_shard, indices_by_array, list(videos))


def _find_unreadable(
    store: Store, layout: ShardLayout[Any], shard: Shard, array: str
) -> Iterator[tuple[str, range]]:
    """Yield each video with an unreadable frame in `shard`, with all its frame indices there."""
    for span in shard.spans:
        offset = layout.offsets[span.video]
        indices = range(offset + span.start, offset + span.stop)
        try:
            for index in indices:
                store.chunk(index, array)
        except DataError:
            yield layout.videos[span.video].name, indices
