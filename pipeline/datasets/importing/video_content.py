"""Recognise the videos of an imported dataset by their content, whatever their names."""

import os
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError
from vsodpipe.io import derived
from vsodpipe.io.fingerprints import compute_digests, compute_fingerprints


def list_source_files(video: FoundVideo) -> list[Path]:
    """Return the images of a video, or else its video file."""
    return [frame.img for frame in video.frames] or [video.path]


def lacks_digest(video: FoundVideo, digest: str) -> bool:
    """Return whether no source file of a video has this `digest`; False if that is unknown."""
    with suppress(DataError):
        files = list_source_files(video)
        return bool(digest and digest_sample(files)) and digest not in compute_digests(files)
    return False


def digest_sample(files: Sequence[Path]) -> str:
    """Return the digest of the middle one of `files`; empty if it cannot be read.

    A server has only empty files in place of a removed video, which tell nothing either.
    """
    with suppress(DataError, IndexError, OSError):
        file = files[len(files) // 2]
        return compute_digests([file])[0] if file.stat().st_size else ""
    return ""


def digest_source(video_dir: Path) -> str:
    """Return the digest of the decoded video file, or else of one frame; empty if unknown."""
    with suppress(DataError):
        if record := derived.read_record(video_dir / "RGB" / record_files.DECODED_FRAMES):
            return next(iter(record.inputs.values()), "")
    return digest_sample(folders.list_images(video_dir / "RGB"))


def fingerprint_frames(video_dir: Path) -> str:
    """Return the fingerprint that a store records of all frames; empty if one is unreadable."""
    with suppress(DataError):
        files = folders.index_frames(video_dir / "RGB").values()
        return compute_fingerprints([{str(n): file for n, file in enumerate(files)}])[0]
    return ""


def find_copies(
    dataset: Path, old_videos: Sequence[str], new_videos: Sequence[str]
) -> Iterator[tuple[str, str]]:
    """Yield each pair of an old and a new video that have the same frames."""
    old_by_digest = defaultdict(list)
    for old in old_videos:
        old_by_digest[digest_source(dataset / old)].append(old)
    for new in new_videos if old_videos else ():
        for old in old_by_digest[digest_source(dataset / new)]:
            if fingerprint_frames(dataset / old) == fingerprint_frames(dataset / new):
                yield old, new


def sample_masks(video_dir: Path) -> str:
    """Return `removal.sample_masks` as the import has recorded it; empty if it has not."""
    with suppress(DataError, OSError, ValueError):
        if record := derived.read_record(video_dir / "GT" / record_files.CONVERTED_MASKS):
            largest = max(folders.list_images(video_dir / "GT"), key=os.path.getsize)
            return record.inputs.get(largest.name, "")
    return ""
