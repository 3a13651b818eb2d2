"""The part of `store --check` that compares a store with its source files.

`SourceChecker` finds the sources on this machine, computes their checksums again, and compares
these with the checksums in the store. Sources that are not available are skipped with a note.
"""

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError, UsageError, counted
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.manifest import inheritance
from vsodpipe.manifest.build import build_folder_split
from vsodpipe.manifest.schema import Split
from vsodpipe.pack.sources.dataset.file_source import FileSource
from vsodpipe.pack.sources.decoded import label_arrays
from vsodpipe.provenance import source_checksums
from vsodpipe.provenance.records import stored_maps
from vsodpipe.provenance.records.scanned import ScannedVideo, decompress
from vsodpipe.provenance.records.source_list import load_videos
from vsodpipe.provenance.records.store_record import DecodeSettings, is_copy, parse_settings
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.resolve.store_inputs import has_mapped_flow, read_mask_reading
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.reader import Store
from vsodpipe.updates.remedy import format_remedy

FrameSources = Mapping[str, Sequence[source_checksums.FrameFile]]
"""Array -> the source of each frame of a video."""


@dataclass
class SourceComparison:
    """What comparing a store with its sources has found so far."""

    sources: int = 0
    """Source files compared; 0 if they are not available."""
    faults: list[str] = field(default_factory=list)


class SourceChecker:
    """Compares the videos of `store` with their source files. `root` is the data root.

    The constructor finds the sources. It raises DataError if the dataset has gained or lost frames
    since packing.
    """

    def __init__(self, store: Store, root: Path, reporter: Reporter) -> None:
        self._store = store
        self._added_maps = stored_maps.read_stored_maps(store.metadata).keys()
        self._file_source: FileSource | None = None
        self._decoded_videos: dict[str, ScannedVideo] = {}
        if isinstance(parse_settings(store.metadata, store.url), DecodeSettings):
            self._decoded_videos = _find_decoded_videos(store, reporter)
        elif is_copy(store):
            reporter.say("note: it was packed from another store, so no source files are compared")
        else:
            self._file_source = _find_file_source(store, root, reporter)

    def compare_video(self, number: int, result: SourceComparison) -> None:
        """Compare video `number` of the store with its sources, and add findings to `result`."""
        store = self._store
        name = store.videos[number]
        files: FrameSources = {}
        if self._file_source is not None:
            # An array whose files are all gone has to be compared too.
            files = {array: [None] * len(store.frames(number)) for array in store.arrays}
            files = {**files, **self._file_source.list_files(name)}
            files = {array: files[array] for array in files.keys() - self._added_maps}
        elif name in self._decoded_videos:
            _compare_decoded_video(self._decoded_videos[name], result)
            files = _list_local_labels(self._decoded_videos[name])
        _compare_frame_sources(store, number, files, result)


def _compare_frame_sources(
    store: Store, video: int, files: FrameSources, result: SourceComparison
) -> None:
    """Compare the checksums of the source `files` of a video with those in the store."""
    vectors = source_checksums.VectorFiles(files.get("flow", ()))
    for frame, name in enumerate(store.frames(video)):
        checksums = store.source_crc32c[store.offsets[video] + frame]
        for array, checksum in zip(store.arrays, checksums, strict=True):
            if array not in files:
                continue
            try:
                crc = source_checksums.compute_source_crc(array, files[array][frame], name, vectors)
            except DataError as error:
                result.faults.append(str(error))
                continue
            if crc != 0:  # 0 stands for a frame without a file
                result.sources += 1
            if crc != checksum:
                frame_path = f"{store.dataset}/{store.videos[video]}/{name}"
                result.faults.append(f"{frame_path}: {array} has changed since packing.")


def _compare_decoded_video(video: ScannedVideo, result: SourceComparison) -> None:
    """Compare the hash of a video file, or of a folder of frames, with the recorded hash."""
    frame_files = [file for _, file in decompress(video.frames.files)] if video.frames.files else []
    try:
        if frame_files:
            files_by_position = {str(n): file for n, file in enumerate(frame_files)}
            (content_hash,) = compute_fingerprints([files_by_position])
        else:
            content_hash = source_checksums.hash_file(video.url)
        result.sources += len(frame_files) or 1
        if content_hash != video.frames.content:
            result.faults.append(f"{video.url}: has changed since packing.")
    except DataError as error:
        result.faults.append(str(error))


def _list_local_labels(video: ScannedVideo) -> FrameSources:
    """Return the mask and map files of a video, except for arrays with files at a URL."""
    sources = label_arrays.collect_source_files(video.labels)
    return {array: files for array, files in sources.items() if "://" not in str(files)}


def _find_decoded_videos(store: Store, reporter: Reporter) -> dict[str, ScannedVideo]:
    """Return the videos of the store whose sources are on this machine, by their names."""
    try:
        videos = load_videos(store.url) if store.container == "zarr" else []
    except DataError as error:
        reporter.warn(f"checking only the store, without its source files: {error}")
        return {}
    present = {v.name: v for v in videos if os.path.isfile(v.url) or os.path.isdir(v.url)}
    if absent := len(store.videos) - len(present):
        reporter.say(f"note: the sources of {counted(absent, 'video')} are not on this machine")
    return present


def _find_file_source(store: Store, root: Path, reporter: Reporter) -> FileSource | None:
    """Return the dataset from which the store was packed; None, with a warning, if it is gone.

    Raises DataError if the dataset's videos or frame names differ from the store's.
    """
    settings = parse_settings(store.metadata, store.url)
    part = inheritance.read_part(store.metadata, store.url)
    try:
        dataset = catalogue.find(part.origin or store.dataset, root)
    except (UsageError, DataError) as error:
        reporter.warn(f"checking only the store, without its source files: {error}")
        return None
    split = build_folder_split(dataset, root, reporter, read_mask_reading(store.metadata))
    if part.as_metadata():  # the store holds only a part of the dataset
        split = _select_stored_frames(split, store)
    with_flow = not has_mapped_flow(store.metadata)
    source = FileSource(Dataset.from_folder(split, root), settings, with_flow=with_flow)
    try:
        source.list_files(split.videos[0].name)  # raises if flow vectors are missing
    except DataError as error:  # raw flow is often deleted after packing
        reporter.warn(f"checking only the store, without its source files: {error}")
        return None
    skipped = {bad["video"] for bad in store.metadata.get("skipped", ())}
    listed = [
        (video.name, [frame.name for frame in video.frames])
        for video in split.videos
        if video.name in store.videos or f"{store.dataset}/{video.name}" not in skipped
    ]
    if listed != [(name, store.frames(number)) for number, name in enumerate(store.videos)]:
        remedy = format_remedy(store.url)
        raise DataError(f"{store.url}: its frames differ from those in {dataset.root}. {remedy}")
    return source


def _select_stored_frames(split: Split, store: Store) -> Split:
    """Return `split` with only the frames that `store` has; unchanged if they share no frame."""
    stored = {name: set(store.frames(number)) for number, name in enumerate(store.videos)}
    videos = []
    for video in split.videos:
        if frames := tuple(f for f in video.frames if f.name in stored.get(video.name, ())):
            videos.append(video.model_copy(update={"frames": frames}))
    return split.model_copy(update={"videos": tuple(videos)}) if videos else split
