"""Whether the sources of stored videos still exist, so that an update may drop their frames."""

import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path, PurePath
from typing import Any

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.importing import import_record
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io.files import read_bytes
from vsodpipe.manifest import inheritance
from vsodpipe.pack.maintenance import ledger
from vsodpipe.pack.sources.copied import CopiedSource
from vsodpipe.pack.sources.dataset.file_source import FileSource
from vsodpipe.pack.sources.decoded.decoded_source import DecodedSource
from vsodpipe.pack.sources.decoded.recordings import has_unchanged_source
from vsodpipe.pack.writer.request import PackRequest
from vsodpipe.provenance.records import source_list
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.resolve import stores
from vsodpipe.resolve.store_inputs import hash_stored_frames
from vsodpipe.store import shards, view
from vsodpipe.store.reader import Store


def read_image_hash(attributes: Mapping[str, Any], name: str) -> str:
    """Return what the record of a dataset's store says of a video's images; else ""."""
    with suppress(LookupError, TypeError):
        return str(attributes["packed_from"]["inputs"][f"{name}/img"])
    return ""


@dataclass(frozen=True)
class OldSources:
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

    def is_removed_from_dataset(self, name: str) -> bool:
        """Return whether `import --remove` has given up exactly the stored frames of a video."""
        stored_hash = read_image_hash(self.attributes, name)
        content = self._removed_contents.get(name) if stored_hash else None
        return content is not None and content.frames == stored_hash

    @cached_property
    def _removed_contents(self) -> dict[str, import_record.RemovedContent]:
        root = self.request.root
        with suppress(DataError, UsageError):
            if root is not None:
                return import_record.read_removed_contents(root / self._dataset_name)
        return {}

    @cached_property
    def _dataset_name(self) -> str:
        return inheritance.read_part(self.attributes, "").origin or self._store.dataset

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
        recorded_hash = read_image_hash(self.attributes, name)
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
            name = self._dataset_name
            if root is not None and (root / name).is_dir():
                videos = catalogue.find(name, root).videos
                return {video.name: [frame.img for frame in video.frames] for video in videos}
        return {}
