"""What a scan finds out about a video. Lists of frames are compressed, as the client keeps all."""

import base64
import json
import zlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import Any

from pydantic import TypeAdapter

from vsodpipe.arrays import get_array
from vsodpipe.io.video.video_index import SeekPoint
from vsodpipe.provenance.records.store_record import DecodeSettings
from vsodpipe.store.settings import PackSettings, Size


def compress(values: Any) -> str:
    """Return JSON values as short text."""
    return base64.b85encode(zlib.compress(json.dumps(values).encode())).decode()


def decompress(text: str) -> Any:
    """Return the values that `compress` was given."""
    return json.loads(inflate(text))


def inflate(text: str) -> bytes:
    """Return the JSON of the values that `compress` was given."""
    return zlib.decompress(base64.b85decode(text))


def compress_numbers(numbers: Sequence[int]) -> str:
    """Return ascending numbers as text, whose length hardly depends on how many there are."""
    return compress([b - a for a, b in zip([0, *numbers], numbers, strict=False)])


@dataclass(frozen=True, slots=True)
class Frames:
    """The frames of a video that go into the store."""

    content: str
    """Hash of the video's content."""
    size: Size
    count: int
    total: int
    """Frames of the whole video, before `--stride` or `--fps`."""
    numbers: str
    """Their numbers in the video, from `compress_numbers`."""
    cuts: tuple[int, ...]
    """Indices of the stored frames that begin a new shot."""
    seek_points: tuple[SeekPoint, ...] = ()
    files: str = ""
    """For a folder of frames, name and file of each stored one, compressed."""
    record: str = ""
    """If these are a part of a dataset, the JSON of their `inheritance.FolderRecord`."""

    def list_numbers(self) -> list[int]:
        """Return the number of each stored frame in its video."""
        return list(accumulate(decompress(self.numbers)))

    def list_names(self) -> list[str]:
        """Return the name of each stored frame."""
        if self.files:
            return [name for name, _ in decompress(self.files)]
        return [f"{number:05d}" for number in self.list_numbers()]


@dataclass(frozen=True, slots=True)
class Labels:
    """The masks of a video, and the maps beside its frames."""

    stamp: str = ""
    """Hash of the names and versions of all files."""
    content: str = ""
    """Hash of their content, and of how the masks are read."""
    arrays: tuple[str, ...] = ()
    """Those of the store; see `labels.complete_arrays`."""
    files: str = ""
    """Kind -> the file of each stored frame or None, compressed."""
    reading: str = ""
    """How the masks are read; see `masks.MaskEncoding`."""
    foreground: float = 0.0
    """Their mean share of foreground."""
    note: str = ""
    """What was assumed to match them to the frames."""
    fingerprints: tuple[tuple[str, str], ...] = ()
    """(array, fingerprint) of the files that lie beside the frames, as a manifest has them."""
    left_out: int = 0
    """Masks of frames that are not stored."""
    left_out_files: int | None = None
    """Their files, if objects have files of their own. Earlier versions did not count them."""
    ends: tuple[str, ...] | None = None
    """If there are such masks: the stored frames that have the video's first or last mask."""
    doubtful_levels: tuple[int, ...] = ()
    """See `mask_survey.Survey`."""
    pattern: str = ""
    """The pattern that has named the masks, if any; redacted."""
    object_ids: str = ""
    """If that has {object}: the ID for each mask of each stored frame, compressed."""
    is_filled: bool = False
    """Whether the frames without a file have an empty mask, by `--unlabelled empty`."""
    has_overlap: bool = False
    """Whether the files of different objects overlap."""
    doubt: str = ""
    """A warning, if the names of the masks can be read in two ways."""

    def list_files(self) -> dict[str, list[str | list[str] | None]]:
        """Return kind -> the file of each stored frame, the masks of its objects, or None."""
        return decompress(self.files) if self.files else {}


@dataclass(frozen=True, slots=True)
class ScannedVideo:
    """A video that can be packed; a `PackVideo`."""

    url: str
    name: str
    stamp: str
    frames: Frames
    labels: Labels = Labels()
    pattern: str = ""
    """The local pattern that has named the video, if any."""

    @property
    def size(self) -> Size:
        """The native size of its frames."""
        return self.frames.size

    @property
    def count(self) -> int:
        """Number of its stored frames."""
        return self.frames.count

    @property
    def cuts(self) -> tuple[int, ...]:
        """The stored frames that begin a new shot."""
        return self.frames.cuts

    def hash_arrays(self, settings: PackSettings) -> Mapping[str, str]:
        """Return for each of its arrays a hash of all that it depends on, besides `settings`."""
        content = self.frames.content
        if isinstance(settings, DecodeSettings) and settings.fps is not None:
            # a stored video may have other frames than a new scan of the same file selects
            content += f" {zlib.crc32(inflate(self.frames.numbers))}"
        shots = zlib.crc32(str(self.cuts).encode())
        hashes = dict.fromkeys(settings.computed_arrays, f"{content} {shots}")
        return hashes | {"img": content} | dict.fromkeys(self.labels.arrays, self.labels.content)

    def list_names(self) -> list[str]:
        """Return the name of each stored frame."""
        return self.frames.list_names()

    def list_present(self, array: str) -> list[bool]:
        """Return whether each stored frame has `array`, which is one of the video's."""
        if array not in self.labels.arrays:
            return [True] * self.count
        files = self.labels.list_files()
        own = get_array(array)
        kinds = {own.kind, "gt" if own.origin == "objects" else own.kind} & files.keys()
        if self.labels.is_filled and "gt" in kinds:
            return [True] * self.count
        return list(map(any, zip(*(files[kind] for kind in kinds), strict=True)))


VIDEOS = TypeAdapter(list[ScannedVideo])
"""Converts scanned videos to and from plain values. Use `json` for the text: unlike pydantic, it
takes the surrogates that stand for bytes of a path which the locale cannot decode."""
