"""`ScannedVideo`: the frames, cuts and masks that `pack` has found for one source video.

`pack` scans each video before it writes a shard, and the store keeps the results in its
`source_list`. One process holds the results of up to 200,000 videos, so every list with an entry
for each frame is kept as compressed text.

A *stamp* is a cheap version of a file, such as its size and modification time. If the stamp is
unchanged, the file is not read again. A *content* hash covers the bytes themselves.
"""

import base64
import json
import zlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import accumulate, pairwise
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
    """Return ascending numbers as compressed differences, which are mostly equal."""
    return compress([number - previous for previous, number in pairwise([0, *numbers])])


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
    """The number of each stored frame in the video, from `compress_numbers`."""
    cuts: tuple[int, ...]
    """Indices of the stored frames that begin a new shot."""
    seek_points: tuple[SeekPoint, ...] = ()
    files: str = ""
    """For a folder of images: (name, file) of each stored frame, compressed. Else empty."""
    record: str = ""
    """If the folder is a selection of a dataset: the JSON of its `inheritance.FolderRecord`."""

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
    """Hash of the content of all files, and of the mask encoding."""
    arrays: tuple[str, ...] = ()
    """The arrays of the store that these files fill, such as `gt` and `depth`."""
    files: str = ""
    """Kind -> the file of each stored frame or None, compressed."""
    reading: str = ""
    """The `MaskEncoding` of the masks, as text."""
    foreground: float = 0.0
    """The mean share of foreground pixels in the masks."""
    note: str = ""
    """What was assumed to match the masks to the frames, for the user."""
    fingerprints: tuple[tuple[str, str], ...] = ()
    """(array, fingerprint) of the files that lie beside the frames, as a manifest has them."""
    left_out: int = 0
    """The number of masks whose frames `--stride` or `--fps` skips."""
    left_out_files: int | None = None
    """The number of skipped files if each object has its own; None otherwise and in old stores."""
    ends: tuple[str, ...] | None = None
    """If masks are skipped: the stored frames that have the video's first or last mask."""
    doubtful_levels: tuple[int, ...] = ()
    """See `mask_survey.Survey`."""
    pattern: str = ""
    """The pattern that has named the masks, if any; redacted."""
    object_ids: str = ""
    """If the pattern has {object}: the ID for each mask of each stored frame, compressed."""
    is_filled: bool = False
    """Whether the frames without a file have an empty mask, by `--unlabelled empty`."""
    has_overlap: bool = False
    """Whether the files of different objects overlap."""
    doubt: str = ""
    """A warning, if the names of the masks can be read in two ways."""

    @property
    def has_layout_masks(self) -> bool:
        """Whether the masks came with the frames, as in `VIDEO/GT`, and not from a search."""
        return "gt" in dict(self.fingerprints)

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
        """Return for each array a hash of the inputs that decide its content; see `PackVideo`."""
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
        definition = get_array(array)
        kinds = {definition.kind}
        if definition.origin == "objects":  # object IDs and void pixels also follow from masks
            kinds.add("gt")
        kinds &= files.keys()
        if self.labels.is_filled and "gt" in kinds:
            return [True] * self.count
        columns = [files[kind] for kind in kinds]
        return [any(frame_files) for frame_files in zip(*columns, strict=True)]


VIDEOS = TypeAdapter(list[ScannedVideo])
"""Converts scanned videos to and from plain values. Use `json` for the text: unlike pydantic, it
takes the surrogates that stand for bytes of a path which the locale cannot decode."""
