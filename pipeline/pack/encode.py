"""From the readers of a shard to its encoded frames. Threads decode ahead, and encode behind."""

from collections.abc import Callable, Generator, Iterable, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import partial

from vsodpipe.flows import Image
from vsodpipe.flows.files import to_steps
from vsodpipe.pack.rows import LazyRow, ReadContext, RowReader
from vsodpipe.pack.settings import PackSettings, Size
from vsodpipe.runtime.background import read_ahead, run_behind
from vsodpipe.store import shards

DECODED_AHEAD = 8
"""Maximum decoded frames that wait for the engine."""
ENCODER_THREADS = 2
"""Threads that read files, resize and encode."""
WAITING_FRAMES = 8
"""Maximum frames that wait for these threads."""

EncodedRow = dict[str, tuple[bytes, int]]
"""For each array that a frame has, its chunk and the CRC-32C of its source file."""


@dataclass(frozen=True, slots=True)
class Segment:
    """Consecutive frames of one video in a shard."""

    video: str
    readers: Sequence[RowReader]
    """Each array is read by one of them."""


def encode_segments(
    segments: Sequence[Segment], context: ReadContext, size: Size, advance: Callable[[], None]
) -> list[EncodedRow]:
    """Return the frames of `segments`, encoded at `size`; `advance` is called for each."""
    rows: list[EncodedRow] = []
    with (
        closing(_decode_frames(segments)) as frames,
        read_ahead(frames, DECODED_AHEAD) as decoded,
        run_behind(ENCODER_THREADS, WAITING_FRAMES) as submit,
    ):
        for segment in segments:
            columns = [reader.read_rows(context, size, decoded) for reader in segment.readers]
            for parts in zip(*columns, strict=True):
                rows.append({})
                submit(partial(_encode_row, parts, context.settings, segment.video, rows[-1]))
                advance()
    return rows


def _decode_frames(segments: Iterable[Segment]) -> Generator[Image, None, None]:
    for segment in segments:
        for reader in segment.readers:
            yield from reader.decode_frames()


def _encode_row(
    parts: Iterable[LazyRow], settings: PackSettings, video: str, encoded: EncodedRow
) -> None:
    for read_part in parts:
        for array, (value, source_crc) in read_part().items():
            if not isinstance(value, bytes):
                pixels = to_steps(value, video).transpose(2, 0, 1) if array == "flow" else value
                value = shards.encode(pixels, settings.choose_codec(array))
            encoded[array] = value, source_crc
