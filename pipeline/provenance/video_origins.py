"""The files that the videos of a store were decoded from."""

from collections.abc import Callable
from dataclasses import dataclass

from vsodpipe.provenance.records.decode_settings import DecodeSettings, parse_settings
from vsodpipe.provenance.records.source_list import load_videos
from vsodpipe.store.reader import Store


@dataclass(frozen=True)
class VideoOrigin:
    """A video of a store, and the paths or URLs of the masks that it was packed with."""

    name: str
    masks: list[str]


def find_origin(store: Store, is_wanted: Callable[[str], bool]) -> VideoOrigin | None:
    """Return the first video that was decoded from a wanted path or URL. Raises DataError."""
    settings = parse_settings(store.attributes, store.url)
    if store.is_from_arrays or not isinstance(settings, DecodeSettings):
        return None
    for video in load_videos(store.url):
        if is_wanted(video.url):
            masks: list[str] = []
            for entry in filter(None, video.labels.list_files().get("gt", ())):
                masks += [entry] if isinstance(entry, str) else entry
            return VideoOrigin(video.name, masks)
    return None
