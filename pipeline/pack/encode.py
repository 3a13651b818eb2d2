"""From the readers of a shard to its encoded frames. Threads decode ahead, and encode behind."""

from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from itertools import groupby
from operator import attrgetter, call
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.flows import Image
from vsodpipe.flows.files import to_steps
from vsodpipe.flows.motion_limit import MotionLimiter
from vsodpipe.pack.rows import LazyRow, ReadContext, Row, RowReader, StoredRows, fetch_stored_rows
from vsodpipe.pack.settings import PackSettings, Size
from vsodpipe.runtime.background import map_ahead, read_ahead, run_behind
from vsodpipe.store import bounded_flow, h264, schema, shards

DECODED_AHEAD = 8
"""Maximum decoded frames that wait for the engine."""
ENCODER_THREADS = 2
"""Threads that read files, resize and encode."""
WAITING_FRAMES = 8
"""Maximum frames that wait for these threads."""
WAITING_GROUPS = 2
"""Maximum groups of frames that wait to be encoded as video."""

EncodedRow = dict[str, tuple[bytes, int]]
"""For each array that a frame has, its chunk and the CRC-32C of its source file."""


@dataclass(frozen=True, slots=True)
class Segment:
    """Consecutive frames of one video in a shard."""

    video: str
    readers: Sequence[RowReader]
    stored: Sequence[StoredRows] = ()
    """Each array is read by one of the `readers`, or copied with one of these."""


@dataclass(frozen=True, slots=True)
class _Frame:
    """A frame on its way into a shard."""

    group: tuple[int, int]
    """The numbers of its segment, and of its group of frames there."""
    encoded: EncodedRow = field(default_factory=dict)
    waiting: Row = field(default_factory=dict)
    """The images that are encoded as video, together with the others of the group."""


def encode_segments(
    segments: Sequence[Segment], context: ReadContext, size: Size, advance: Callable[[], None]
) -> list[EncodedRow]:
    """Return the frames of `segments`, encoded at `size`; `advance` is called for each."""
    if context.settings.compression == "video":
        h264.check_encoder(size)
    rows: list[EncodedRow] = []
    limiters = [MotionLimiter(segment.video) for segment in segments]
    with (
        closing(_decode_frames(segments)) as frames,
        read_ahead(frames, DECODED_AHEAD) as decoded,
        ThreadPoolExecutor(ENCODER_THREADS) as pool,
        run_behind(ENCODER_THREADS, WAITING_GROUPS) as submit,
    ):
        tasks = _plan_frames(segments, limiters, context, size, decoded)
        with closing(map_ahead(call, tasks, pool, WAITING_FRAMES)) as finished:
            for _, members in groupby(finished, attrgetter("group")):
                group = []
                for frame in members:
                    group.append(frame)
                    rows.append(frame.encoded)
                    advance()
                if any(frame.waiting for frame in group):
                    submit(partial(_encode_group, group))
    for limiter in limiters:
        limiter.warn("pack it at a smaller --size, or with --flow images")
    return rows


def _decode_frames(segments: Iterable[Segment]) -> Generator[Image, None, None]:
    for segment in segments:
        for reader in segment.readers:
            yield from reader.decode_frames()


def _plan_frames(
    segments: Sequence[Segment],
    limiters: Sequence[MotionLimiter],
    context: ReadContext,
    size: Size,
    decoded: Iterator[Image],
) -> Iterator[Callable[[], _Frame]]:
    """Yield for each frame the function that reads and encodes it."""
    group_frames = h264.choose_group_frames(size)
    fetched = fetch_stored_rows([part for segment in segments for part in segment.stored])
    for number, segment in enumerate(segments):
        readers = [*segment.readers, *(fetched[part] for part in segment.stored)]
        columns = [reader.read_rows(context, size, decoded) for reader in readers]
        for position, parts in enumerate(zip(*columns, strict=True)):
            frame = _Frame((number, position // group_frames))
            yield partial(_encode_frame, parts, context.settings, limiters[number], frame)


def _encode_frame(
    parts: Iterable[LazyRow], settings: PackSettings, limiter: MotionLimiter, frame: _Frame
) -> _Frame:
    for read_part in parts:
        for array, cell in read_part().items():
            if isinstance(cell.value, bytes):
                frame.encoded[array] = cell.value, cell.source_crc
            elif settings.choose_codec(array) == "h264":
                frame.waiting[array] = cell
            else:
                chunk = _encode_pixels(cell.value, array, settings, limiter)
                frame.encoded[array] = chunk, cell.source_crc
    return frame


def _encode_pixels(
    pixels: NDArray[Any], array: str, settings: PackSettings, limiter: MotionLimiter
) -> bytes:
    if array not in schema.VECTOR_ARRAYS:
        return shards.encode(pixels, settings.choose_codec(array))
    pixels = limiter.limit(pixels)
    steps = to_steps(pixels, f"video {limiter.video}")  # also refuses NaN
    if settings.flow_error is None:
        return shards.encode(steps.transpose(2, 0, 1), settings.choose_codec(array))
    return bounded_flow.encode_flow(pixels.transpose(2, 0, 1), settings.flow_error)


def _encode_group(group: Sequence[_Frame]) -> None:
    """Encode the waiting images of consecutive frames as video."""
    for array in {array for frame in group for array in frame.waiting}:
        frames = [frame for frame in group if array in frame.waiting]
        chunks = h264.encode_group([np.asarray(frame.waiting[array].value) for frame in frames])
        for frame, chunk in zip(frames, chunks, strict=True):
            frame.encoded[array] = chunk, frame.waiting[array].source_crc
