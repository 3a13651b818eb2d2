"""Whether the sources of stored videos still exist, so that an update may drop their arrays."""

import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from itertools import compress
from pathlib import Path, PurePath
from typing import Any

from vsodpipe.arrays import Array, get_array
from vsodpipe.datasets import catalogue, source_paths
from vsodpipe.datasets.file_model import FrameFiles
from vsodpipe.datasets.importing import import_record
from vsodpipe.datasets.importing.remaking import ImportSources
from vsodpipe.errors import DataError, UsageError
from vsodpipe.manifest import inheritance
from vsodpipe.pack.maintenance import ledger
from vsodpipe.pack.sources.copied import CopiedSource
from vsodpipe.pack.sources.dataset.file_source import FileSource
from vsodpipe.pack.sources.decoded.decoded_source import DecodedSource
from vsodpipe.pack.sources.decoded.recordings import has_unchanged_source
from vsodpipe.pack.sources.memory.source import MemorySource
from vsodpipe.pack.writer.request import PackRequest
from vsodpipe.provenance.records import label_checksums, source_list
from vsodpipe.provenance.records.relocation import Relocator
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.provenance.records.stored_maps import StoredMap, read_stored_maps
from vsodpipe.provenance.source_checksums import FrameFile, compute_source_crc
from vsodpipe.resolve import stores
from vsodpipe.resolve.store_inputs import VectorFiles, hash_stored_frames, read_mask_reading
from vsodpipe.store import pack_record, shards, view
from vsodpipe.store.reader import Store


def read_image_hash(metadata: Mapping[str, Any], name: str) -> str:
    """Return what the record of a dataset's store says of a video's images; else ""."""
    return pack_record.read_record(metadata).inputs.get(f"{name}/img", "")


@dataclass(frozen=True)
class OldSources:
    """Looks for the sources of stored videos. What cannot be read counts as gone."""

    request: PackRequest[Any]
    metadata: Mapping[str, Any]

    @property
    def is_from_arrays(self) -> bool:
        """Whether `write_store` makes the update."""
        return isinstance(self.request.source, MemorySource)

    def has_frames(self, name: str) -> bool:
        """Return whether the stored frames of a video can be made again."""
        if self.is_cache:
            return True
        source = self.request.source
        with suppress(DataError, UsageError):
            if name in self._scans:
                return has_unchanged_source(self._scans[name])
            if isinstance(source, CopiedSource):
                return self._is_in_store(name, source.listed.store)
            frames = range(len(self.store.frames(name)))
            return not self._find_frames_without_file(name, "img", frames)
        return False

    def keeps_frames(self, store: Store, name: str, frames: Sequence[str]) -> bool:
        """Return whether a copied video with these `frames` has the images that a `store` has."""
        source = self.request.source
        with suppress(DataError):
            stored = label_checksums.index_checksums(store, name, "img")
            if type(source) is FileSource and not stored.keys().isdisjoint(frames):
                files = zip(frames, source.list_files(name)["img"], strict=True)
                return all(
                    label_checksums.compute_checksums("img", [file]) == {stored[frame]}
                    for frame, file in files
                    if frame in stored
                )
        return isinstance(source, FileSource) and self.has_frames(name)

    def find_lost_labels(self, name: str, array: str, frames: Sequence[int]) -> list[int]:
        """Return those of a video's stored `frames` whose mask or map cannot be made again."""
        if self.is_cache or not frames:
            return []
        source = self.request.source
        with suppress(DataError, UsageError):
            if isinstance(source, CopiedSource) and array not in self.stored_maps:
                original = source.listed.store
                all_names = self.store.frames(name)
                names = [all_names[frame] for frame in frames]
                rows = original.rows(*view.locate_names(original, name, names))
                return list(compress(frames, ~original.has(array)[rows]))
        if name in self._scans and self._scans[name].labels.is_filled:
            masks = self._scans[name].labels.list_files().get("gt")
            if masks and get_array(array).origin != "files":  # others are of --unlabelled empty
                frames = [frame for frame in frames if masks[frame]]
        return self._find_frames_without_file(name, array, frames)

    def has_separate_masks(self, name: str) -> bool:
        """Return whether a video has got its masks from `--masks`, and not with its frames."""
        return name in self._scans and not self._scans[name].labels.has_layout_masks

    def has_chosen_reading(self, names: Sequence[str]) -> bool:
        """Return whether options such as `--class` have said how to read masks of these videos."""
        scans = (self._scans[name] for name in names if name in self._scans)
        readings = [read_mask_reading(self.metadata), *(s.labels.chosen_reading for s in scans)]
        return any(reading.reading_arguments for reading in readings)

    def name_recording(self, name: str) -> str:
        """Return the name by which a video finds its masks and maps."""
        segment = self._scans[name].segment if name in self._scans else None
        return segment.recording if segment else name

    def is_removed_from_dataset(self, name: str) -> bool:
        """Return whether `import --remove` has given up exactly the stored frames of a video."""
        stored_hash = read_image_hash(self.metadata, name)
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
    def dataset_folder(self) -> Path | None:
        """The dataset in the data root that the store was packed from, if it is there."""
        root = self.request.root
        return root / self._dataset_name if root and (root / self._dataset_name).is_dir() else None

    @cached_property
    def _dataset_name(self) -> str:
        return inheritance.read_part(self.metadata, "").origin or self.store.dataset

    @cached_property
    def is_cache(self) -> bool:
        """Whether the store is one that `train` makes again when it needs it."""
        url = self.request.url
        is_for_stage = self.request.is_disposable and stores.is_stage_store(url)
        return is_for_stage or ledger.is_made_by_train(url)

    @cached_property
    def store(self) -> Store:
        """The existing store. Raises DataError."""
        return Store(self.request.url, allow_damage=True)

    @cached_property
    def stored_maps(self) -> dict[str, StoredMap]:
        """The arrays of the store that are from `--map`."""
        return read_stored_maps(self.metadata)

    @cached_property
    def _scans(self) -> dict[str, ScannedVideo]:
        """The decoded videos of the store, each at the place where its source is now."""
        source = self.request.source
        with suppress(DataError):  # other stores have no such list
            if isinstance(source, DecodedSource):
                videos = source.locate_sources(source.load_stored(self.request.url, self.metadata))
            else:
                videos = source_list.load_videos(self.request.url)
            return {video.name: video for video in videos}
        return {}

    def _is_in_store(self, name: str, original: Store) -> bool:
        rows = original.rows(*view.locate_names(original, name, self.store.frames(name)))
        recorded_hash = read_image_hash(self.metadata, name)
        return bool(hash_stored_frames(original, "img", rows) == recorded_hash)

    def _find_frames_without_file(self, name: str, array: str, frames: Sequence[int]) -> list[int]:
        """Return the `frames` for which no file has the checksum that is recorded for `array`."""
        store = self.store
        rows = store.rows(view.locate_video(store, name), list(frames))
        checksums = store.source_crc32c[rows, store.arrays.index(array)].tolist()
        missing = set(checksums)
        with suppress(DataError, UsageError):
            for checksum in self._iterate_checksums(name, get_array(array), frames):
                missing.discard(checksum)
                if not missing:
                    break
        return [frame for frame, crc in zip(frames, checksums, strict=True) if crc in missing]

    def _iterate_checksums(self, name: str, array: Array, frames: Sequence[int]) -> Iterator[int]:
        """Yield the checksums of all that may be a source of these frames, the likeliest first."""
        all_names = self.store.frames(name)
        names = [all_names[frame] for frame in frames]
        for file in self._iterate_files(name, array, frames, names):
            if (checksum := _read_checksum(array.name, file)) is not None:
                yield checksum
        if array.name in self.stored_maps:
            yield from self._map_checksums[array.name]
        elif self._import_sources is not None:
            yield from map(shards.crc32c, self._import_sources.remake_files(name, array, {*names}))

    def _iterate_files(
        self, name: str, array: Array, frames: Sequence[int], names: Sequence[str]
    ) -> Iterator[FrameFile]:
        if name in self._scans and (files := self._scans[name].labels.list_files().get(array.kind)):
            yield from (files[frame] for frame in frames)
        source = self.request.source
        if isinstance(source, FileSource):
            # A list or manifest no longer names the files, which may lie beside those it has.
            other = name if source.has_video(name) else source.listed.videos[0].name
            listed = [f for f in source.list_files(other).get(array.name, ()) if isinstance(f, str)]
            yield from listed if other == name else ()
            for file in listed[:1]:
                folder, file_name = os.path.split(file)
                folder = name.join(folder.rsplit(other, 1))
                yield from (f"{folder}/{frame}{PurePath(file_name).suffix}" for frame in names)
        for frame in self._dataset_frames.get(name, ()):
            if path := frame.files().get(array.kind):
                yield str(path)

    @cached_property
    def _map_checksums(self) -> dict[str, set[int]]:
        """Each array of `--map` -> the checksums of all files in its folders."""
        locate = Relocator(self.request.url).locate_argument
        checksums = {}
        for array, stored_map in self.stored_maps.items():
            given = (
                path for key, path in self.request.maps.items() if key.key == get_array(array).key
            )
            sources = {*map(locate, stored_map.folders), *map(str, given)}
            files = (file for source in sources for file in source_paths.list_files(source))
            checksums[array] = {*filter(None, (_read_checksum(array, file) for file in files))}
        return checksums

    @cached_property
    def _import_sources(self) -> ImportSources | None:
        folder = self.dataset_folder
        return ImportSources(folder) if folder and import_record.is_imported(folder) else None

    @cached_property
    def _dataset_frames(self) -> dict[str, Sequence[FrameFiles]]:
        """The frames of each video of the dataset that the store was packed from."""
        with suppress(DataError, UsageError):
            if folder := self.dataset_folder:
                videos = catalogue.find(folder.name, folder.parent).videos
                return {video.name: video.frames for video in videos}
        return {}


def _read_checksum(array: str, file: FrameFile) -> int | None:
    with suppress(DataError):
        return compute_source_crc(array, file, "", VectorFiles(())) if file else None
    return None
