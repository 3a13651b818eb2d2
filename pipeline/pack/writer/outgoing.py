"""The videos that the update of a store drops or replaces, as `datasets.keeping` judges them.

`list_outgoing` finds these videos, and `copy_aside` writes some of them to a store of their own.
"""

import glob
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property, partial
from pathlib import Path, PurePath
from typing import Any

from vsodpipe.datasets import catalogue, keeping
from vsodpipe.datasets.keeping import OutgoingVideo, SetAside
from vsodpipe.datasets.removal import Removal
from vsodpipe.errors import DataError, UsageError, shell
from vsodpipe.io.files import read_bytes, shorten_location
from vsodpipe.io.output import OutputFolder
from vsodpipe.manifest import inheritance
from vsodpipe.pack.maintenance import ledger
from vsodpipe.pack.plan import settings_to_dict
from vsodpipe.pack.source import PackVideo
from vsodpipe.pack.sources.copied import CopiedSource
from vsodpipe.pack.sources.dataset.file_source import FileSource
from vsodpipe.pack.sources.decoded.decoded_source import DecodedSource
from vsodpipe.pack.sources.decoded.recordings import has_unchanged_source
from vsodpipe.pack.writer.layout import ShardLayout
from vsodpipe.pack.writer.request import PackRequest, PackResult
from vsodpipe.provenance.records import source_list
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.provenance.records.store_record import (
    MemorySettings,
    list_stored_names,
    parse_settings,
)
from vsodpipe.resolve import stores
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.resolve.store_inputs import hash_stored_frames
from vsodpipe.store import shards, view
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import PackSettings
from vsodpipe.store.zarr_format import METADATA_FILE


def list_outgoing(
    request: PackRequest[Any],
    attributes: Mapping[str, Any],
    stored_videos: Sequence[PackVideo],
    layout: ShardLayout[Any],
) -> list[OutgoingVideo]:
    """Return the stored videos whose frames the planned `layout` lacks, under any name.

    `stored_videos` is empty if the store is damaged, or was packed from another kind of source.
    """
    settings = layout.settings
    old_hashes = {video.name: video.hash_arrays(settings)["img"] for video in stored_videos}
    new_hashes = {video.name: video.hash_arrays(settings)["img"] for video in layout.videos}
    staying_hashes = set(new_hashes.values())
    removal = Removal(request.remove)
    # `--force` agrees to replace videos. It is often given for new settings, and not to lose any.
    may_replace = request.force or isinstance(settings, MemorySettings)
    sources = _OldSources(request, attributes)
    outgoing = []
    for name in list_stored_names(attributes):
        is_removed = removal.is_removed(name)
        old_hash = old_hashes.get(name) or _read_image_hash(attributes, name)
        stays = old_hash in staying_hashes if old_hash else name in new_hashes
        if is_removed or not stays:
            is_given_up = is_removed or (may_replace and name in new_hashes)
            outgoing.append(OutgoingVideo(name, is_given_up, partial(sources.has_frames, name)))
    return outgoing


def _read_image_hash(attributes: Mapping[str, Any], name: str) -> str:
    """Return what the record of a dataset's store says of a video's images; else ""."""
    with suppress(LookupError, TypeError):
        return str(attributes["packed_from"]["inputs"][f"{name}/img"])
    return ""


@dataclass(frozen=True)
class _OldSources:
    """Looks for the sources of stored videos. What cannot be read counts as gone."""

    request: PackRequest[Any]
    attributes: Mapping[str, Any]

    def has_frames(self, name: str) -> bool:
        """Return whether the stored frames of a video can be made again."""
        if self._is_cache:
            return True
        source = self.request.source
        with suppress(DataError, UsageError):
            if name in self._scans:
                return has_unchanged_source(self._scans[name])
            if isinstance(source, CopiedSource):
                return self._is_in_store(name, source.listed.store)
            return self._is_in_files(name)
        return False

    @cached_property
    def _is_cache(self) -> bool:
        url = self.request.url
        is_for_stage = self.request.is_disposable and stores.is_stage_store(url)
        return is_for_stage or ledger.is_made_by_train(url)

    @cached_property
    def _store(self) -> Store:
        return Store(self.request.url, allow_damage=True)

    @cached_property
    def _scans(self) -> dict[str, ScannedVideo]:
        """The decoded videos of the store, each at the place where its source is now."""
        source = self.request.source
        with suppress(DataError):  # other stores have no such list
            if isinstance(source, DecodedSource):
                videos = source.locate_sources(source.load_stored(self.request.url))
            else:
                videos = source_list.load_videos(self.request.url)
            return {video.name: video for video in videos}
        return {}

    def _is_in_store(self, name: str, original: Store) -> bool:
        rows = original.rows(*view.locate_names(original, name, self._store.frames(name)))
        recorded_hash = _read_image_hash(self.attributes, name)
        return bool(hash_stored_frames(original, "img", rows) == recorded_hash)

    def _is_in_files(self, name: str) -> bool:
        store = self._store
        number = view.locate_video(store, name)
        rows = slice(store.offsets[number], store.offsets[number + 1])
        missing_checksums = set(store.source_crc32c[rows, store.arrays.index("img")].tolist())
        for file in self._iterate_images(name):
            with suppress(DataError):
                missing_checksums.discard(shards.crc32c(read_bytes(file)))
            if not missing_checksums:
                return True
        return False

    def _iterate_images(self, name: str) -> Iterator[str | Path]:
        """Yield the files that may be frames of a stored video, the likeliest first."""
        source = self.request.source
        if isinstance(source, FileSource) and source.has_video(name):
            files = list(map(str, source.list_files(name)["img"]))
            yield from files
            folder, suffix = os.path.dirname(files[0]), PurePath(files[0]).suffix
            yield from (f"{folder}/{frame}{suffix}" for frame in self._store.frames(name))
        yield from self._dataset_images.get(name, ())

    @cached_property
    def _dataset_images(self) -> dict[str, list[Path]]:
        """The frames of each video of the dataset that the store was packed from."""
        root = self.request.root
        with suppress(DataError, UsageError):
            name = inheritance.read_part(self.attributes, "").origin or self._store.dataset
            if root is not None and (root / name).is_dir():
                videos = catalogue.find(name, root).videos
                return {video.name: [frame.img for frame in video.frames] for video in videos}
        return {}


def copy_aside(
    url: str, write_store: Callable[[PackRequest[Any]], PackResult], names: Sequence[str]
) -> SetAside:
    """Copy videos of the store at `url` to a new store beside it, with all their arrays."""
    store = Store(url, allow_damage=True)
    folder, file_name = os.path.split(url if "://" in url else os.path.abspath(url))
    whole = Dataset.from_store(store)
    wanted_names = set(names)
    videos = tuple(video for video in whole.videos if video.name in wanted_names)
    content_hash = keeping.hash_content([(video.name, video.fingerprint) for video in videos])
    aside_url = f"{folder}/{keeping.name_aside(file_name, content_hash)}"

    # Under the name of its old dataset, the copy would count as an outdated store of it.
    part = whole.replace_entry(videos=videos, dataset=PurePath(aside_url).stem, origin=None)
    part.store = store
    stored_settings = parse_settings(store.attributes, url)
    settings = PackSettings(
        **settings_to_dict(stored_settings), container=stored_settings.container
    )
    if "flow" not in store.arrays:
        settings = replace(settings, flow="picture")
    result = write_store(PackRequest(CopiedSource(part, settings), aside_url))

    pattern = keeping.name_aside(glob.escape(file_name), keeping.ANY_CONTENT)
    inner_file = f"/{METADATA_FILE}" if settings.container == "zarr" else ""
    files = OutputFolder(folder).match_files(pattern + inner_file)
    asides = sorted({aside_url, *(f"{folder}/{file.removesuffix(inner_file)}" for file in files)})
    words = (*map(shorten_location, (url, *asides)), "--name", f"all_{PurePath(file_name).stem}")
    return SetAside(aside_url, result.bytes, shell("vsodpipe", "manifest", *words))
