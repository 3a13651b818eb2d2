"""Keep `Labels.hashes`, by which edited masks are noticed even if their size and time remain."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace

from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.found_labels import hash_found_labels
from vsodpipe.errors import DataError
from vsodpipe.provenance.records.scanned import Labels, ScannedVideo

Hashes = tuple[tuple[str, str], ...]


def hash_videos(videos: Sequence[FoundVideo]) -> list[Hashes]:
    """Return the hashes of each video; none for one with a file whose fault the scan reports."""
    with suppress(DataError):
        return [
            tuple(item for item in labels.items() if item[1])
            for labels in hash_found_labels(videos)
        ]
    return [hash_videos([video])[0] for video in videos] if len(videos) > 1 else [()]


def outdate_labels(video: ScannedVideo | None, hashes: Hashes) -> ScannedVideo | None:
    """Return a scanned video whose labels are read again if their files have other `hashes`."""
    if video is None or not (hashes and video.labels.hashes) or hashes == video.labels.hashes:
        return video
    return replace(video, labels=replace(video.labels, stamp=""))


def add_hashes(
    labels: Labels, hashes: Hashes, stored: ScannedVideo | None, hash_pixels: Callable[[], str]
) -> Labels:
    """Return scanned `labels` with their hashes. Those of an earlier release stay as they are."""
    is_older = stored is not None and labels == stored.labels and not labels.hashes
    if not hashes or is_older or hashes == labels.hashes:
        return labels
    return replace(labels, hashes=hashes, mask_pixels=hash_pixels())
