"""The hashes by which `leaks.py` recognises the same frames in files and in stores.

The pixels of a store depend on its size and compression, so its videos are also identified by what
it records of their sources. No stored frame is read. A store that cannot be opened has only the
hashes of its manifest; the command that reads its frames reports the cause.
"""

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from vsodpipe import record_files
from vsodpipe.errors import DataError
from vsodpipe.io import derived
from vsodpipe.io.files import read_bytes
from vsodpipe.manifest.schema import Video
from vsodpipe.provenance import source_hashes
from vsodpipe.provenance.records.store_record import COPY_OF
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.store import pack_record, shards

FrameHashes = set[str] | set[int]
"""One kind of hash for each frame of a video: digests, or checksums of 32 bits."""


def hash_frames(dataset: Dataset, *, with_checksums: bool) -> Iterator[tuple[Video, FrameHashes]]:
    """Yield each video once for each kind of hash that its frames have.

    Without local frames, the hash that its manifest has saved stands for all of them.
    `with_checksums` reads all files, to compare them with those from which a store was packed.
    """
    if _has_readable_files(dataset):
        digests = dataset.hash_images_per_frame()
        for video in dataset.videos:
            yield video, set(digests[video.name].values())
            if with_checksums and len(video.frames) > 1:
                files = (dataset.locate_file(frame.img) for frame in video.frames)
                yield video, {shards.crc32c(read_bytes(file)) for file in files}
        return
    for video in dataset.videos:
        if digest := (video.contents or {}).get("img"):
            yield video, {digest}
    if dataset.is_stored:
        with suppress(DataError):
            yield from _list_checksums(dataset)
        yield from source_hashes.hash_source_images(dataset)


def has_source_checksums(dataset: Dataset) -> bool:
    """Return whether a dataset is in a store that has the checksums of image files."""
    with suppress(DataError):
        return dataset.is_stored and bool(_get_source_checksums(dataset).any())
    return False


def hash_sources(dataset: Dataset, *, with_digests: bool) -> Iterator[tuple[Video, str]]:
    """Yield each video with each hash of the whole video file or folder that it comes from.

    `import` and `pack` hash video files differently. `with_digests` adds the hash of `import` for
    the video files of a store, if they are still there.
    """
    if _has_readable_files(dataset):
        fingerprints = dataset.fingerprint_videos(("img",))
        for video in dataset.videos:
            yield video, fingerprints[video.name]["img"]
            yield from ((video, digest) for digest in _read_decoded_digests(dataset, video))
        return
    for video in dataset.videos:
        # In a store, this is a hash of checksums, of which a single one is too short.
        if (digest := (video.contents or {}).get("img")) and len(video.frames) > 1:
            yield video, digest
    if dataset.is_stored:
        with suppress(DataError):
            yield from _list_packed_fingerprints(dataset)
        yield from source_hashes.hash_whole_sources(dataset, with_digests=with_digests)


def _has_readable_files(dataset: Dataset) -> bool:
    return dataset.has_local_files and dataset.is_available()


def _get_source_checksums(dataset: Dataset) -> NDArray[np.uint32]:
    return dataset.store.source_crc32c[:, dataset.store.arrays.index("img")]


def _list_checksums(dataset: Dataset) -> Iterator[tuple[Video, set[int]]]:
    """Yield each stored video with the checksums of its image files, or else of its pixels."""
    of_sources = _get_source_checksums(dataset)
    checksums = np.where(of_sources, of_sources, dataset.store.checksums("img"))
    for video in dataset.videos:
        if len(video.frames) > 1:
            yield video, set(checksums[dataset.locate_rows(video)].tolist())


def _list_packed_fingerprints(dataset: Dataset) -> Iterator[tuple[Video, str]]:
    """Yield the videos that were packed from a dataset or store, with their fingerprint there."""
    record = pack_record.read_record(dataset.store.metadata)
    is_of_checksums = record.is_from_arrays or COPY_OF in record.made
    for video in dataset.videos:
        fingerprint = record.inputs.get(f"{video.name}/img")
        if fingerprint and not (is_of_checksums and len(video.frames) == 1):
            yield video, fingerprint


def _read_decoded_digests(dataset: Dataset, video: Video) -> list[str]:
    """Return the digest of the video file from which `import` has decoded a video, if any."""
    if len(video.frames) > 1:  # still images are too many to follow
        image = Path(os.path.realpath(dataset.locate_file(video.frames[0].img)))
        with suppress(DataError):
            if record := derived.read_record(image.with_name(record_files.DECODED_FRAMES)):
                return list(record.inputs.values())
    return []
