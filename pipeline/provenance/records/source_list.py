"""The file in which a store of decoded videos lists its sources, one `ScannedVideo` each.

`encode_videos` gives the content of the file, and `load_videos` parses all of it. A command that
plans an update needs less, so `SourceList` extracts only the URL of each video with a regular
expression, and parses single entries on demand.
"""

import json
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import numpy as np

from vsodpipe import record_files
from vsodpipe.errors import DataError
from vsodpipe.io.output import OutputFolder
from vsodpipe.provenance.records.relocation import Relocator
from vsodpipe.provenance.records.scanned import VIDEOS, ScannedVideo
from vsodpipe.provenance.records.store_record import DecodeSettings, parse_settings
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.store.reader import Store

_JSON_STRING = rb'"[^"\\]*(?:\\.[^"\\]*)*"'
"""Matches a string in quotes, which may contain backslash escapes."""
# JSON escapes the quotes within a string, so no path or name can match these
_ENTRY_START = re.compile(rb'\{"url": (%b), "name": %b, "stamp": ' % (_JSON_STRING, _JSON_STRING))
"""Matches the start of a video's entry. Group 1 is its URL."""
_CONVENTION = re.compile(rb'"convention": \{"source": "[^"]*"')
_FILE_END = b"]}}"
"""What follows the last entry in the output of `encode_videos`."""
_RARE_KEYS = {
    *("pattern", "object_ids", "is_filled", "has_overlap", "doubt", "shares"),
    *("options", "void_frames", "filling_values", "segment", "span", "dropped", "first_image"),
    *("has_nearest_bounds", "distortion", "times", "former_urls", "samples", "pixel_ratio"),
    *("convention", "images", "hashes", "pixels", "mask_pixels", "export"),
}
"""Fields that are written only if they are set, since every check reads the whole list."""


def encode_videos(videos: Sequence[ScannedVideo], url: str) -> bytes:
    """Serialise `videos` as the JSON content of the source list of the store at `url`."""
    entries = VIDEOS.dump_python(Relocator(url).shorten_videos(list(videos)))
    for entry in entries:
        for values in (entry, entry["frames"], entry["labels"]):
            for key in _RARE_KEYS & values.keys():
                if not values[key]:
                    del values[key]
    # The list is the metadata of a zarr group, so that zarr accepts it in a store.
    metadata = {"videos": entries}
    return json.dumps({"zarr_format": 3, "node_type": "group", "attributes": metadata}).encode()


def load_videos(url: str) -> list[ScannedVideo]:
    """Return the videos of a finished store at their present paths. Raises DataError."""
    with _raise_as_corrupt(url):
        return _decode_videos(OutputFolder(url).read(record_files.SOURCE_LIST) or b"", url)


def _decode_videos(data: bytes, url: str) -> list[ScannedVideo]:
    videos = VIDEOS.validate_python(json.loads(data)["attributes"]["videos"])
    return Relocator(url).locate_videos(videos)


class SourceList:
    """The `urls` of a store's videos, in its order. The rest is parsed on demand.

    Parsing 200,000 videos takes several seconds. Raises DataError if the list is unreadable.
    """

    def __init__(self, url: str, names: Sequence[str]) -> None:
        self._url = url
        self._names = names
        self._data = OutputFolder(url).read(record_files.SOURCE_LIST) or b""
        if not _ENTRY_START.search(self._data) or not self._data.endswith(_FILE_END):
            # Another program has reformatted the JSON. Restore the spacing that the regexes expect.
            self._data = encode_videos(load_videos(url), url)
        self._entry_offsets: list[int] = []
        """The byte at which each entry starts, and finally the end of the last entry."""
        urls = []
        for match in _ENTRY_START.finditer(self._data):
            self._entry_offsets.append(match.start())
            urls.append(match[1])
        self._entry_offsets.append(len(self._data) - len(_FILE_END))
        with _raise_as_corrupt(url):
            # Join the raw JSON strings to an array, to decode all of them in one call.
            self.urls = list(map(Relocator(url).locate, json.loads(b"[%b]" % b",".join(urls))))
            if len(urls) != len(names):
                raise ValueError("it lists other videos than the store has")

    def load_all(self) -> list[ScannedVideo]:
        """Return all videos, as `load_videos` did when the list was read."""
        with _raise_as_corrupt(self._url):
            return _decode_videos(self._data, self._url)

    def sample_conventions(self) -> list[ScannedVideo]:
        """Return one video for each source of masks that has a recorded convention."""
        offsets = {match[0]: match.start() for match in _CONVENTION.finditer(self._data)}
        numbers = np.searchsorted(self._entry_offsets, list(offsets.values())) - 1
        return Relocator(self._url).locate_videos(list(map(self._load_video, numbers.tolist())))

    def _load_video(self, number: int) -> ScannedVideo:
        start, end = self._entry_offsets[number : number + 2]
        entry = self._data[start:end].removesuffix(b", ")
        with _raise_as_corrupt(self._url):
            (video,) = VIDEOS.validate_python([json.loads(entry)])
            if video.name != self._names[number]:
                raise ValueError("it lists other videos than the store has")
        return video


def has_absolute_paths(url: str) -> bool:
    """Return whether an earlier release has recorded the absolute path of the first video."""
    match = _ENTRY_START.search(OutputFolder(url).read(record_files.SOURCE_LIST) or b"")
    path = json.loads(match[1]) if match else ""
    return bool(Relocator(url).shorten_values(path) != path)


@contextmanager
def _raise_as_corrupt(url: str) -> Iterator[None]:
    """Turn a parsing error in the `with` block into a DataError about the store at `url`."""
    try:
        yield
    except (ValueError, KeyError, TypeError) as error:
        raise DataError(
            f"{url}/{record_files.SOURCE_LIST}: missing or corrupt, so no videos can be added. Use "
            f"{spell_options(force=True)} to pack all of them again."
        ) from error


def is_from_videos(store: Store) -> bool:
    """Return whether a store was packed from decoded videos, and so has a source list."""
    settings = parse_settings(store.metadata, store.url)
    return isinstance(settings, DecodeSettings) and not store.is_from_arrays
