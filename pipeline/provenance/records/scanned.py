"""`ScannedVideo`: the frames, cuts and masks that `pack` has found for one source video.

`pack` scans each video before it writes a shard, and the store keeps the results in its
`source_list`. One process holds the results of up to 200,000 videos, so every list with an entry
for each frame is kept as compressed text.

A *stamp* is a cheap version of a file, such as its size and modification time. If the stamp is
unchanged, the file is not read again. A *content* hash covers the bytes themselves.
"""

import base64
import json
import os
import zlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import accumulate, pairwise
from typing import Any

from pydantic import TypeAdapter

from vsodpipe.arrays import get_array
from vsodpipe.datasets.discovery.found import Convention
from vsodpipe.datasets.masks.class_values import recall_reading
from vsodpipe.datasets.masks.mask_options import MaskReading
from vsodpipe.datasets.owners import VideoPlace
from vsodpipe.datasets.segments import Segment
from vsodpipe.io.video.video_index import SeekPoint
from vsodpipe.manifest.extent import Extent, measure_span
from vsodpipe.manifest.inheritance import FolderRecord
from vsodpipe.provenance.records.store_record import DecodeSettings
from vsodpipe.store.frame_facts import FrameFacts, encode_times
from vsodpipe.store.settings import PackSettings, Size

_NANOSECONDS = 10**9


def compress(values: Any) -> str:
    """Encode JSON values as compressed ASCII text. `decompress` is the inverse."""
    return base64.b85encode(zlib.compress(json.dumps(values).encode())).decode()


def decompress(text: str) -> Any:
    """Decode the text from `compress` to the original values."""
    return json.loads(inflate(text))


def inflate(text: str) -> bytes:
    """Decode the text from `compress` to JSON bytes, without parsing them."""
    return zlib.decompress(base64.b85decode(text))


def compress_numbers(numbers: Sequence[int]) -> str:
    """Compress ascending numbers as differences, which repeat: [0, 2, 4] becomes [0, 2, 2]."""
    return compress([number - previous for previous, number in pairwise([0, *numbers])])


def compress_times(seconds: Sequence[float]) -> str:
    """Compress the times of frames as whole nanoseconds, whose differences repeat."""
    return compress_numbers([round(time * _NANOSECONDS) for time in seconds])


@dataclass(frozen=True, slots=True)
class Frames:
    """The frames of a video that go into the store."""

    content: str
    """Hash of the video's content."""
    size: Size
    count: int
    """The number of stored frames."""
    total: int
    """The number of frames in the whole video, before `--stride` or `--fps`."""
    numbers: str
    """The number of each stored frame in the video, from `compress_numbers`."""
    cuts: tuple[int, ...]
    """Indices of the stored frames that begin a new shot."""
    seek_points: tuple[SeekPoint, ...] = ()
    """Positions in a video file at which decoding can start."""
    files: str = ""
    """For a folder of images: (name, file) of each stored frame, compressed. Else empty."""
    record: str = ""
    """If the folder is a part of a dataset: the JSON of its `inheritance.FolderRecord`."""
    span: tuple[int, int] | None = None
    """For a segment: its start and stop in its recording, to which `total` and `numbers` refer."""
    dropped: int = 0
    """The number of frames that a constant frame rate would add to a video file."""
    first_image: str = ""
    """For a folder: a hash of its first image, which outlasts its growth. It may be empty."""
    has_nearest_bounds: bool = False
    """For a segment with times: False if version 0.5 has located it, without their tolerance."""
    distortion: str = ""
    """Why the frames have another shape than a player shows; else empty."""
    pixel_ratio: float = 0
    """The width / height of a pixel. 0 means square, or that an earlier version has scanned it."""
    times: str = ""
    """The seconds of the stored frames in their recording, from `compress_times`.

    A video file without timestamps has an empty list. The text itself is empty for a folder
    without times, and in stores of earlier versions.
    """
    ignored_cuts: tuple[int, ...] = ()
    """The detected cuts that do not count, as with `--cuts none`."""
    images: str = ""
    """For a folder: `VideoEntry.images` of all its frames, or of those of a segment; compressed."""
    samples: str = ""
    """What earlier releases have in place of `images`; see `older_records`."""

    @property
    def candidates(self) -> range:
        """The numbers of the frames among which `--stride` or `--fps` selects."""
        return range(*self.span) if self.span else range(self.total)

    @property
    def recording_hash(self) -> str:
        """A hash that all segments of its recording share. It may be empty."""
        return self.first_image if self.files else self.content

    @property
    def inherited(self) -> FolderRecord:
        """What `unpack` or `export` has recorded in the folder of the frames."""
        return FolderRecord.model_validate_json(self.record or "{}")

    def selects_like(self, other: Frames) -> bool:
        """Return whether two scans store the frames of the same positions and names."""
        return self.numbers == other.numbers and self.list_names() == other.list_names()

    def list_numbers(self) -> list[int]:
        """Return the number of each stored frame in its video."""
        return list(accumulate(decompress(self.numbers)))

    def list_times(self) -> list[float]:
        """Return the seconds of each stored frame; empty if they are unknown."""
        nanoseconds = accumulate(decompress(self.times)) if self.times else ()
        return [time / _NANOSECONDS for time in nanoseconds]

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
    """The compressed paths of the masks and maps; read them with `list_files`."""
    reading: str = ""
    """The `MaskEncoding` of the masks, as text."""
    foreground: float = 0.0
    """The mean share of foreground pixels in the masks."""
    note: str = ""
    """A message that tells the user how the masks were matched to the frames."""
    fingerprints: tuple[tuple[str, str], ...] = ()
    """(array, fingerprint) of the files that lie beside the frames, as a manifest has them."""
    left_out: int = 0
    """The number of masks whose frames `--stride` or `--fps` skips."""
    left_out_files: int | None = None
    """The number of skipped mask files, if each object has a separate file.

    None for one file per frame, and in stores of earlier versions.
    """
    ends: tuple[str, ...] | None = None
    """If masks are skipped: the stored frames that have the video's first or last mask."""
    doubtful_levels: tuple[int, ...] = ()
    """Grey levels that were read as objects, but may mark unlabelled pixels."""
    shares: tuple[tuple[str, float], ...] = ()
    """Those of the `mask_survey.Survey`."""
    pattern: str = ""
    """The value of `--masks` if it is a pattern, without passwords; else empty."""
    object_ids: str = ""
    """If the pattern has {object}: the ID for each mask of each stored frame, compressed."""
    object_names: tuple[tuple[str, int], ...] = ()
    """Each text of {object} with its ID, by which `eval` numbers predictions alike."""
    is_filled: bool = False
    """Whether the frames without a file have an empty mask, by `--unlabelled empty`."""
    has_overlap: bool = False
    """Whether the files of different objects overlap."""
    doubt: str = ""
    """A warning, if the numbers of the frames depend on the decoder."""
    options: MaskReading | None = None
    """The options that have chosen `reading`; None without any, and in earlier versions."""
    void_frames: str = ""
    """The positions of the stored frames whose masks are all void, compressed."""
    filling_values: tuple[str, ...] = ()
    """Those of the `mask_survey.Survey`."""
    convention: Convention | None = None
    """How the source of the masks is read; None in earlier versions."""
    hashes: tuple[tuple[str, str], ...] = ()
    """`VideoEntry.labels` of the video or its whole recording. Earlier versions have none."""
    pixels: tuple[tuple[str, str], ...] = ()
    """(kind, `hash_pixels`) of the `files`."""
    mask_pixels: str = ""
    """`VideoEntry.mask_pixels` of the video or its whole recording."""

    @property
    def chosen_reading(self) -> MaskReading:
        return self.options or recall_reading(self.reading)

    def list_void_frames(self) -> set[int]:
        """Return the positions of the frames that have mask files, but no mask in the store."""
        return set(decompress(self.void_frames)) if self.void_frames else set()

    @property
    def has_layout_masks(self) -> bool:
        """Whether the masks came with the frames, as in `VIDEO/GT`, and not from a search."""
        return "gt" in dict(self.fingerprints)

    def list_files(self) -> dict[str, list[str | list[str] | None]]:
        """Return the files of each kind, with one entry for each stored frame.

        In `{"gt": ["0.png", None, ["2_a.png", "2_b.png"]]}`, the first frame has one mask, the
        second has none, and the third has a mask for each of two objects.
        """
        return decompress(self.files) if self.files else {}


@dataclass(frozen=True, slots=True)
class ScannedVideo:
    """One source video with its frames and labels. It implements the protocol `PackVideo`."""

    url: str
    name: str
    stamp: str
    frames: Frames
    labels: Labels = Labels()
    pattern: str = ""
    """The local pattern that has named the video, if any."""
    segment: Segment | None = None
    """The row of `--segments`, if the video is only a part of the recording at `url`."""
    former_urls: tuple[str, ...] = ()
    """Where earlier releases have found it; see `VideoEntry.is_unchecked`."""
    export: str = field(default="", compare=False)
    """If its masks are converted: the `fingerprint_export` of their source when it was last read.

    It only saves readers the conversion, so a new value alone is no reason to write a store.
    """

    @property
    def size(self) -> Size:
        """The native size of its frames."""
        return self.frames.size

    @property
    def pixel_ratio(self) -> float:
        """The width / height of a pixel."""
        return self.frames.pixel_ratio or 1

    @property
    def count(self) -> int:
        """Number of its stored frames."""
        return self.frames.count

    @property
    def cuts(self) -> tuple[int, ...]:
        """The stored frames that begin a new shot."""
        return self.frames.cuts

    @property
    def recording(self) -> str:
        """Its own name, or for a segment that of its recording."""
        return self.segment.recording if self.segment else self.name

    @property
    def place(self) -> VideoPlace:
        """The video or its recording, as a table may name it."""
        is_gone = "://" not in self.url and not os.path.exists(self.url)
        return VideoPlace(self.recording, self.url, is_gone, bool(self.pattern))

    @property
    def facts(self) -> FrameFacts:
        """The times of its stored frames."""
        return FrameFacts(encode_times(self.frames.list_times()))

    @property
    def extent(self) -> Extent:
        """Its recording and its range of frames there."""
        frames = self.frames
        inherited = frames.inherited.extent
        if self.segment is None or frames.span is None:
            return inherited or Extent(self.name)
        span = measure_span(frames.list_names(), default=frames.span)
        if inherited:  # the folder is itself a segment, which was unpacked
            return replace(inherited, span=span)
        return Extent(self.segment.recording, span, frames.recording_hash or None)

    def hash_arrays(self, settings: PackSettings) -> Mapping[str, str]:
        """Return array name -> a hash of its inputs, by which `pack` notices outdated arrays."""
        frames_hash = self.frames.content
        if self.segment or (isinstance(settings, DecodeSettings) and settings.timed_flag):
            # a stored video may have other frames than a new scan of the same file selects
            frames_hash += f" {zlib.crc32(inflate(self.frames.numbers))}"
        # Flow is computed within each shot, so it depends on the cuts. The images do not.
        cuts_hash = zlib.crc32(str(self.cuts).encode())
        hashes = dict.fromkeys(settings.computed_arrays, f"{frames_hash} {cuts_hash}")
        hashes["img"] = frames_hash
        return hashes | dict.fromkeys(self.labels.arrays, self.labels.content)

    def list_names(self) -> list[str]:
        """Return the name of each stored frame."""
        return self.frames.list_names()

    def list_present(self, array: str) -> list[bool]:
        """Return for each stored frame whether it has `array`. The video must have this array."""
        if array not in self.labels.arrays:  # every frame has its image and flow
            return [True] * self.count
        files = self.labels.list_files()
        definition = get_array(array)
        kinds = {definition.kind}
        if definition.origin == "objects":  # object IDs and void pixels also follow from masks
            kinds.add("gt")
        kinds &= files.keys()
        void_frames = self.labels.list_void_frames()
        if self.labels.is_filled and "gt" in kinds:
            return [position not in void_frames for position in range(self.count)]
        for position in void_frames:
            files["gt"][position] = None
        columns = [files[kind] for kind in kinds]
        return [any(frame_files) for frame_files in zip(*columns, strict=True)]


VIDEOS = TypeAdapter(list[ScannedVideo])
"""Converts scanned videos to and from plain values. Use `json` for the text: unlike pydantic, it
takes the surrogates that stand for bytes of a path which the locale cannot decode."""
