"""The videos whose paths have other recordings than those that were packed or imported."""

from collections.abc import Collection, Sequence
from contextlib import suppress

from vsodpipe.datasets.importing import identities
from vsodpipe.errors import DataError
from vsodpipe.pack.sources.decoded.recordings import has_other_recording
from vsodpipe.provenance import video_places
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.store.reader import Store


def select_decoded(videos: Sequence[ScannedVideo]) -> list[str]:
    """Return the names of the decoded `videos` whose files were overwritten."""
    by_url = {video.url: video for video in videos}  # segments share their recording
    urls = {url for url, video in by_url.items() if has_other_recording(video)}
    return [video.name for video in videos if video.url in urls]


def select_copied(origin: Dataset | Store, names: Collection[str]) -> list[str]:
    """Return the `names` of the videos of `origin` whose first sources were overwritten."""
    first = video_places.find_first_origin(origin) if names else None
    with suppress(DataError):  # a copy does not depend on the records of its origin
        if isinstance(first, Store):
            videos = video_places.locate_decoded(first)
            return select_decoded([video for video in videos if video.name in names])
        if first is not None:
            return identities.select_replaced(first, names)
    return []
