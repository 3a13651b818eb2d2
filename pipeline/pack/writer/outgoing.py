"""The videos that the update of a store drops or replaces, as `datasets.keeping` judges them.

`list_outgoing` finds these videos, and `copy_aside` writes some of them to a store of their own.
`release_edited_files` keeps what the user has written into the store.
"""

import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache, partial
from pathlib import Path, PurePath
from typing import Any

from vsodpipe.arrays import get_array
from vsodpipe.datasets import keeping
from vsodpipe.datasets.keeping import OutgoingVideo, SetAside
from vsodpipe.errors import DataError, shell
from vsodpipe.io.files import shorten_location
from vsodpipe.io.output import OutputFolder
from vsodpipe.io.set_aside import FileKeeper, Reason
from vsodpipe.pack.plan import settings_to_dict
from vsodpipe.pack.source import PackVideo
from vsodpipe.pack.sources.copied import open_listed_source
from vsodpipe.pack.sources.old_sources import OldSources, read_image_hash
from vsodpipe.pack.writer.layout import ShardLayout, StoredState
from vsodpipe.pack.writer.outgoing_labels import is_label
from vsodpipe.pack.writer.request import PackRequest, PackResult
from vsodpipe.provenance.records.store_record import (
    MemorySettings,
    list_stored_names,
    parse_settings,
)
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store import hdf5_format
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import PackSettings
from vsodpipe.store.zarr_format import METADATA_FILE
from vsodpipe.updates.name_patterns import NamePatterns


def list_outgoing(
    sources: OldSources,
    stored_videos: Sequence[PackVideo],
    layout: ShardLayout[Any],
) -> list[OutgoingVideo]:
    """Return the stored videos whose frames the planned `layout` lacks, under any name.

    `stored_videos` is empty if the store is damaged, or was packed from another kind of source.
    """
    request, metadata = sources.request, sources.metadata
    settings = layout.settings
    old_hashes = {video.name: video.hash_arrays(settings)["img"] for video in stored_videos}
    new_hashes = {video.name: video.hash_arrays(settings)["img"] for video in layout.videos}
    staying_hashes = set(new_hashes.values())
    removal = NamePatterns(request.remove)
    # `--force` agrees to replace videos. It is often given for new settings, and not to lose any.
    may_replace = request.force or isinstance(settings, MemorySettings)
    outgoing = []
    for name in list_stored_names(metadata):
        is_removed = removal.matches(name)
        old_hash = old_hashes.get(name) or read_image_hash(metadata, name)
        stays = old_hash in staying_hashes if old_hash else name in new_hashes
        if is_removed or not stays:
            is_replaced = may_replace and name in new_hashes
            is_given_up = is_removed or is_replaced or sources.is_removed_from_dataset(name)
            is_recoverable = cache(partial(sources.has_frames, name))
            outgoing.append(OutgoingVideo(name, is_given_up, is_recoverable, name in new_hashes))
    return outgoing


def copy_aside(
    url: str, write_store: Callable[[PackRequest[Any]], PackResult], names: Sequence[str]
) -> SetAside:
    """Copy videos of the store at `url` to a new store beside it, with all their arrays."""
    store = Store(url, allow_damage=True)
    folder, file_name = os.path.split(url if "://" in url else os.path.abspath(url))
    whole = Dataset.from_store(store)
    wanted_names = set(names)
    videos = tuple(video for video in whole.videos if video.name in wanted_names)
    fingerprints = [(video.name, video.fingerprint) for video in videos]
    keeping.prepare_aside_root(folder)
    aside_url = f"{folder}/{keeping.name_aside(file_name, fingerprints)}"

    # Under the name of its old dataset, the copy would count as an outdated store of it.
    part = whole.replace_entry(videos=videos, dataset=PurePath(aside_url).stem, origin=None)
    part.store = store
    stored_settings = parse_settings(store.metadata, url)
    settings = PackSettings(
        **settings_to_dict(stored_settings), container=stored_settings.container
    )
    if "flow" not in store.arrays:
        settings = replace(settings, flow="picture")
    result = write_store(PackRequest(open_listed_source(part, settings), aside_url))

    pattern = keeping.match_old_videos(file_name)
    inner_file = f"/{METADATA_FILE}" if settings.container == "zarr" else ""
    files = OutputFolder(folder).match_files(pattern + inner_file)
    asides = sorted({aside_url, *(f"{folder}/{file.removesuffix(inner_file)}" for file in files)})
    words = (*map(shorten_location, (url, *asides)), "--name", f"all_{PurePath(file_name).stem}")
    return SetAside(aside_url, result.bytes, shell("vsodpipe", "manifest", *words))


def release_edited_files(sources: OldSources, stored: StoredState[Any], reporter: Reporter) -> None:
    """Set aside the files of a local store that the user may have written with zarr or h5py.

    These are an HDF5 file with further content, and the shards of labels that count as damaged.
    """
    url = sources.request.url.rstrip("/")
    if "://" in url or not sources.metadata or sources.is_cache:
        return
    files = []
    if os.path.isfile(url):
        with suppress(DataError):
            files = [Path(url)] if hdf5_format.has_other_content(sources.store.url) else []
    labels = [array for array in stored.damage.frames if is_label(get_array(array))]
    for shard in stored.layout.shards if labels else ():
        if arrays := [a for a in labels if a in stored.damage.shards.get(shard.key, ())]:
            metadata = (f"{shard.group.named(array)}/{METADATA_FILE}" for array in arrays)
            files += (Path(url, name) for name in (*shard.name_files(arrays), *metadata))
    with FileKeeper(Path(url), reporter) as keeper:
        keeper.set_aside([file for file in files if file.is_file()], Reason.EDITED)
