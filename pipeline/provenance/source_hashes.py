"""The hashes of the files that `pack` has decoded into a store, to find them in other data."""

from collections.abc import Iterator
from contextlib import suppress

from vsodpipe.errors import DataError
from vsodpipe.io.fingerprints import compute_digests, compute_fingerprints, read_time_stamp
from vsodpipe.manifest.schema import Video
from vsodpipe.provenance.records import source_list
from vsodpipe.provenance.records.scanned import ScannedVideo, decompress
from vsodpipe.resolve.dataset import Dataset


def hash_whole_sources(dataset: Dataset, *, with_digests: bool) -> Iterator[tuple[Video, str]]:
    """Yield each stored video with the recorded hash of its video file or folder.

    `with_digests` adds the hash that `import` takes of a video file, if that is unchanged.
    """
    for video, scanned in _list_scans(dataset):
        yield video, scanned.frames.content
        if with_digests and read_time_stamp(scanned.url) == scanned.stamp:
            with suppress(DataError):
                yield video, compute_digests([scanned.url])[0]


def hash_source_images(dataset: Dataset) -> Iterator[tuple[Video, set[str]]]:
    """Yield each stored video with the digests of its image files, if these are unchanged."""
    for video, scanned in _list_scans(dataset):
        files = dict(decompress(scanned.frames.files)) if scanned.frames.files else {}
        by_position = {str(position): file for position, file in enumerate(files.values())}
        with suppress(DataError):
            if files and compute_fingerprints([by_position]) == [scanned.frames.content]:
                names = (name for name in video.list_names() if name in files)
                yield video, set(compute_digests(files[name] for name in names))


def _list_scans(dataset: Dataset) -> list[tuple[Video, ScannedVideo]]:
    """Return the videos that `pack` has decoded, with their entries in the source list."""
    with suppress(DataError):
        if source_list.is_from_videos(dataset.store):
            scans = {scan.name: scan for scan in source_list.load_videos(dataset.store.url)}
            return [(video, scans[video.name]) for video in dataset.videos if video.name in scans]
    return []
