"""Writing shards on a worker. While the engine works, threads decode, encode and upload."""

from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import lru_cache, partial
from itertools import islice
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets.masks import WHITE_ON_BLACK, MaskEncoding
from vsodpipe.errors import DataError
from vsodpipe.flows import Engine, Flow, Image
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.flows.occlusion import find_occlusion
from vsodpipe.io import images, video_index
from vsodpipe.pack import shard
from vsodpipe.pack.shard import Chunk, Size
from vsodpipe.pack.videos import scan, sources
from vsodpipe.pack.videos.journal import Journal
from vsodpipe.pack.videos.network import retry_network
from vsodpipe.pack.videos.scanned import decompress
from vsodpipe.pack.videos.settings import Settings
from vsodpipe.pack.videos.tasks import Run, Segment, ShardTask
from vsodpipe.runtime.background import read_ahead, run_behind
from vsodpipe.store import schema, shards
from vsodpipe.store.reader import Store

DECODED_AHEAD = 8
"""Maximum decoded frames that wait for the engine."""
ENCODER_THREADS = 2
"""Threads that resize and encode frames."""
WAITING_FRAMES = 8
"""Maximum frames with their flow that wait for these threads."""

Row = dict[str, Chunk]
"""The encoded arrays of one frame."""
Motion = tuple[Flow, Flow | None]
"""The flow of a frame, and for its occlusion the flow back from its target."""


@dataclass(frozen=True)
class ShardWriter:
    """Writes the shards of tasks to a store, and their notes to its journal."""

    journal: Journal
    settings: Settings
    arrays: tuple[str, ...]
    get_engine: Callable[[], Engine] | None
    """Returns the engine of this worker; None for a store without flow."""
    stored: str
    """Fingerprint of the store as it is, from which unchanged frames are copied."""

    def __call__(self, tasks: Sequence[ShardTask], advance: Callable[[], None]) -> None:
        """Write the shards of `tasks`; `advance` is called for each frame."""
        with run_behind(1, 1) as upload:
            for task in tasks:
                # a worker may have died after some of them
                if len(tasks) == 1 or self.journal.load_note(task.key) is None:
                    url = task.segments[0].url
                    rows = retry_network(partial(self._encode_shard, task, advance), url)
                    upload(partial(self._write_shard, task, rows))

    def _write_shard(self, task: ShardTask, rows: list[Row]) -> None:
        output = self.journal.staging if task.is_staged else self.journal.output
        arrays = ((array, [row.get(array, (None, 0)) for row in rows]) for array in self.arrays)
        self.journal.save_note(
            task.key, shard.write_chunks(output, task.group, task.number, arrays)
        )

    def _encode_shard(self, task: ShardTask, advance: Callable[[], None]) -> list[Row]:
        """Return the encoded frames of a shard, computed or copied from the existing store."""
        rows: list[Row] = []
        size = task.group.size
        with (
            closing(_decode_segments(task.segments)) as decoded,
            read_ahead(decoded, DECODED_AHEAD) as frames,
            run_behind(ENCODER_THREADS, WAITING_FRAMES) as submit,
        ):
            for segment in task.segments:
                own: list[Row] = [{} for _ in range(segment.count)]
                rows += own
                submit(partial(self._add_labels, segment, size, own))
                if segment.decoding is None:
                    for index, row in enumerate(own, segment.stored_at):
                        submit(
                            partial(self._copy_arrays, index, self.settings.computed_arrays, row)
                        )
                        advance()
                    continue
                computed = (
                    pair for run in segment.decoding.runs for pair in self._add_motion(run, frames)
                )
                for row, (image, motion) in zip(own, computed, strict=True):
                    submit(partial(self._encode_frame, segment.url, image, motion, size, row))
                    advance()
        return rows

    def _add_motion(
        self, run: Run, frames: Iterator[Image]
    ) -> Iterator[tuple[Image, Motion | None]]:
        """Yield each frame of a run with its motion, taking what the run needs from `frames`."""
        own = islice(frames, run.has_previous + run.count + run.has_next)
        if self.get_engine is None:
            return ((image, None) for image in own)
        return compute_motion(self.get_engine(), own, run, self.settings.occlusion)

    def _encode_frame(
        self, url: str, image: Image, motion: Motion | None, size: Size, row: Row
    ) -> None:
        arrays: dict[str, NDArray[Any]] = {"img": shard.resize_frame(image, size)}
        if motion is not None:
            flow, reverse = motion
            resized = shard.resize_frame(flow, size)
            if "flow" in self.arrays:
                arrays["flow"] = shard.quantize_flow(resized, flow.shape[:2], url)
            if "flow_picture" in self.arrays:  # before scaling, which would change directions
                arrays["flow_picture"] = flow_to_picture(resized)
            if reverse is not None:
                occluded = find_occlusion(flow, reverse).view(np.uint8)
                arrays["occlusion"] = shard.resize_frame(occluded, size, is_mask=True)
        for array, values in arrays.items():
            row[array] = shards.encode(values, self._choose_codec(array)), 0

    def _add_labels(self, segment: Segment, size: Size, rows: list[Row]) -> None:
        """Add masks, depth and thermal images to `rows`, from their files or from the store."""
        arrays = [array for array in self.arrays if array not in self.settings.computed_arrays]
        if segment.label_files is None:
            for index, row in enumerate(rows, segment.stored_at):
                self._copy_arrays(index, arrays, row)
            return
        files: Mapping[str, list[str | None]] = decompress(segment.label_files)
        reading = MaskEncoding.parse(segment.reading) if segment.reading else WHITE_ON_BLACK
        for array, urls in files.items():
            codec = self._choose_codec(array)
            for url, row in zip(urls, rows, strict=True):
                if url is not None:
                    row[array] = shard.encode_file(url, array, segment.native, size, codec, reading)

    def _copy_arrays(self, index: int, arrays: Iterable[str], row: Row) -> None:
        store = open_stored(self.journal.output.url, self.stored)
        for array in set(arrays) & set(store.arrays):
            source = int(store.source_crc32c[index, store.arrays.index(array)])
            row[array] = store.chunk(index, array), source

    def _choose_codec(self, array: str) -> shards.Codec:
        return schema.codec(array, self.settings.compression, "zarr")


def compute_motion(
    engine: Engine, frames: Iterator[Image], run: Run, with_reverse: bool
) -> Iterator[tuple[Image, Motion]]:
    """Yield each frame of `run` with its flow; `frames` also have its neighbours, if it says so.

    The last frame of a shot has its flow back to the one before it, or zero if there is none.
    """
    waiting: deque[Image] = deque()

    def feed_engine() -> Iterator[Image]:
        previous = next(frames) if run.has_previous else None
        last = None
        for image in frames:
            previous = previous if last is None else last
            last = image
            waiting.append(image)
            yield image
        if not run.has_next and previous is not None:
            yield previous

    if run.count == 1 and not run.has_previous and not run.has_next:
        (image,) = frames
        zero = np.zeros((*image.shape[:2], 2), np.float32)
        yield image, (zero, zero if with_reverse else None)
        return
    for flow in engine.clip(feed_engine(), "both" if with_reverse else "forward"):
        yield waiting.popleft(), (flow[0], flow[1]) if with_reverse else (flow, None)


@lru_cache(maxsize=1)
def open_stored(url: str, fingerprint: str) -> Store:
    """Open the store that is being replaced. Raises DataError if it has another fingerprint."""
    store = Store(url)
    if store.fingerprint != fingerprint:
        raise DataError(f"{url}: another process has packed it meanwhile. Run again.")
    return store


def _decode_segments(segments: Iterable[Segment]) -> Generator[Image, None, None]:
    """Yield the frames that the runs of all segments need, in order."""
    for segment in segments:
        if segment.decoding is None:
            continue
        to_decode = decompress(segment.decoding.frames)
        if isinstance(to_decode[0], str):
            yield from map(images.read_image, to_decode)
            continue
        stamp = segment.decoding.stamp
        if "://" not in segment.url and sources.read_stamp(segment.url) != stamp:
            raise DataError(f"{segment.url}: has changed while it was packed. Run again.")
        location = scan.locate_file(segment.url, stamp)
        yield from video_index.read_frames(location, to_decode, segment.decoding.seek_point)
