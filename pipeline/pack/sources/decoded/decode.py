"""Decoding a range of frames of a video, and computing their flow shot by shot.

`plan_decoded_rows` creates the reader for the frames of one shard, and the reader runs on a worker.
It yields one row for each frame: a dict from array name to pixels; see `pack.writer.rows`.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from functools import lru_cache, partial
from itertools import accumulate, islice
from typing import Any

import numpy as np

from vsodpipe.arrays import get_array
from vsodpipe.datasets.discovery import locations
from vsodpipe.errors import DataError
from vsodpipe.flows import Flow, Image
from vsodpipe.flows.compute.engine_errors import FramePlace
from vsodpipe.flows.compute.pairs import FrameFlow, compute_shot_flows
from vsodpipe.flows.engines.resized import upscale_flow
from vsodpipe.flows.occlusion import find_occlusion
from vsodpipe.flows.still_frames import is_still
from vsodpipe.io import images
from vsodpipe.io.video import video_index
from vsodpipe.io.video.video_index import SeekPoint
from vsodpipe.pack.writer.rows import (
    Cell,
    LazyRow,
    ReadContext,
    Row,
    RowReader,
    make_flow_cells,
    resize_frame,
)
from vsodpipe.provenance.records.scanned import Frames, ScannedVideo, compress, decompress
from vsodpipe.runtime.background import map_in_threads
from vsodpipe.runtime.cores import choose_threads
from vsodpipe.store.settings import Size

DECODER_THREAD_BYTES = 2**26
"""Memory of a thread that decodes image files: three frames of 4K."""


@dataclass(frozen=True, slots=True)
class ShotPart:
    """Consecutive frames of one shot. Flow may need one frame more on either side."""

    count: int
    has_previous: bool
    """Whether the preceding frame is decoded too, for backward flow."""
    has_next: bool
    """Whether the following frame is decoded too. False at the end of the shot."""

    @property
    def decoded_count(self) -> int:
        """The number of frames to decode, including these neighbours."""
        return self.has_previous + self.count + self.has_next


@dataclass(frozen=True, slots=True)
class ComputedRows(RowReader):
    """Computes the flow of the frames that a subclass yields from `decode_frames`."""

    arrays: tuple[str, ...]
    parts: tuple[ShotPart, ...]
    video: str = field(kw_only=True)
    """The name of the video in the store."""

    def list_decoded(self) -> Sequence[int] | Sequence[str]:
        """Return the number in its video, or the file, of each frame of `decode_frames`."""
        raise NotImplementedError

    def _name_frame(self, first: int, position: int) -> int | str:
        frames = self.list_decoded()
        return frames[min(first + position, len(frames) - 1)]

    def read_rows(
        self, context: ReadContext, size: Size, decoded: Iterator[Image]
    ) -> Iterator[LazyRow]:
        """Yield for each frame a function that returns its arrays at `size`."""
        starts = accumulate((part.decoded_count for part in self.parts), initial=0)
        for start, part in zip(starts, self.parts, strict=False):
            frames = islice(decoded, part.decoded_count)
            if context.get_engine is None or self.arrays == ("img",):
                yield from (partial(self._make_row, image, None, size) for image in frames)
                continue
            flows = compute_shot_flows(
                context.get_engine(),
                frames,
                FramePlace(self.video, partial(self._name_frame, start)),
                has_previous=part.has_previous,
                has_next=part.has_next,
                with_reverse="occlusion" in self.arrays,
                with_backward="flow_backward" in self.arrays,
            )
            make_row = partial(self._make_row, is_measured=part.decoded_count > 1)
            yield from (partial(make_row, image, flow, size) for image, flow in flows)

    def _make_row(
        self, image: Image, motion: FrameFlow | None, size: Size, is_measured: bool = False
    ) -> Row:
        """Return the requested arrays of a frame at `size`. Without `motion`, only the image.

        The flow of a shot with one frame is zero, and not `is_measured`.
        """
        row = {"img": Cell(resize_frame(image, size))} if "img" in self.arrays else {}
        if motion is None:
            return row
        native_size = image.shape[:2]
        flow = _restore_size(motion.flow, native_size, size)
        row |= make_flow_cells(flow, [a for a in self.arrays if get_array(a).key == "flow"], size)
        if "flow_picture" in row and is_measured:
            row["flow_picture"] = row["flow_picture"]._replace(is_still=is_still(flow, native_size))
        if motion.backward is not None:
            backward = _restore_size(motion.backward, native_size, size)
            row |= make_flow_cells(backward, ["flow_backward"], size)
        if "occlusion" in self.arrays and motion.reverse is not None:
            reverse = _restore_size(motion.reverse, native_size, size)
            occluded = find_occlusion(flow, reverse, max(flow.shape[:2]) / max(native_size))
            row["occlusion"] = Cell(resize_frame(occluded.view(np.uint8), size, is_discrete=True))
        return row


@dataclass(frozen=True, slots=True)
class DecodedRows(ComputedRows):
    """Decodes frames of a video file or a folder of frames, and computes their flow."""

    url: str
    stamp: str
    frames: str
    """The numbers of the frames to decode, or the files of a folder of frames, compressed."""
    seek_point: SeekPoint | None
    """Where decoding starts in a video file; None for its beginning."""
    needed_size: Size | None = None
    """The stored size, if nothing needs the native one. HDR frames may then come at that size."""

    def list_decoded(self) -> Any:
        return decompress(self.frames)

    def decode_frames(self) -> Iterator[Image]:
        """Yield the RGB frames at their native size, with the neighbours that the flow needs."""
        numbers_or_files = self.list_decoded()
        if isinstance(numbers_or_files[0], str):
            threads = choose_threads(DECODER_THREAD_BYTES)
            with map_in_threads(images.read_image, numbers_or_files, threads) as frames:
                yield from frames
            return
        if "://" not in self.url and locations.read_stamp(self.url) != self.stamp:
            raise DataError(f"{self.url}: has changed while it was packed. Run again.")
        location = locations.locate_file(self.url, self.stamp)
        yield from video_index.read_frames(
            location, numbers_or_files, self.seek_point, self.needed_size
        )


def _restore_size(flow: Flow, native: Size, stored: Size) -> Flow:
    """Upscale flow that `--max-side` has shrunk, unless the store shrinks the frames anyway."""
    is_shrunk = stored[0] < native[0] or stored[1] < native[1]
    return flow if is_shrunk else upscale_flow(flow, native)


def plan_decoded_rows(
    video: ScannedVideo,
    start: int,
    stop: int,
    arrays: Collection[str],
    needed_size: Size | None = None,
) -> DecodedRows:
    """Return a reader for the stored frames `start` to `stop` - 1 of a video.

    `arrays` names what to produce: `img`, and arrays that follow from the flow.
    """
    frames = video.frames
    parts = plan_shots(frames.cuts, frames.count, start, stop, arrays)
    decode_start = start - 1 if parts[0].has_previous else start
    decode_stop = stop + 1 if parts[-1].has_next else stop
    to_decode = _list_frames(frames)[decode_start:decode_stop]
    # Start at the last seek point that is not after the first frame.
    earlier_points = 0
    if frames.seek_points:
        earlier_points = bisect_right(
            frames.seek_points, to_decode[0], key=lambda point: point.frame
        )
    seek_point = frames.seek_points[earlier_points - 1] if earlier_points else None
    return DecodedRows(
        tuple(arrays),
        parts,
        video.url,
        video.stamp,
        compress(to_decode),
        seek_point,
        needed_size,
        video=video.name,
    )


def plan_shots(
    cuts: Sequence[int], video_length: int, start: int, stop: int, arrays: Collection[str]
) -> tuple[ShotPart, ...]:
    """Split the frames `start` to `stop` - 1 at the `cuts`, so that no flow crosses a cut.

    With a cut at 5, the frames 3 to 7 give parts of 2 and 3 frames. If `arrays` is only `img`, no
    flow is computed, and the frames stay in one part.
    """
    if set(arrays) == {"img"}:
        return (ShotPart(stop - start, has_previous=False, has_next=False),)
    with_backward = "flow_backward" in arrays
    shot_bounds = (0, *cuts, video_length)
    parts = []
    for shot in range(bisect_right(shot_bounds, start) - 1, bisect_left(shot_bounds, stop)):
        first = max(shot_bounds[shot], start)
        end = min(shot_bounds[shot + 1], stop)
        # The last frame of a shot has no next frame, and gets its flow to the previous one.
        is_lone_last = first == shot_bounds[shot + 1] - 1
        has_previous = first > shot_bounds[shot] and (with_backward or is_lone_last)
        parts.append(ShotPart(end - first, has_previous, has_next=end < shot_bounds[shot + 1]))
    return tuple(parts)


@lru_cache(maxsize=1)  # the tasks of a long video follow each other
def _list_frames(frames: Frames) -> Sequence[int] | Sequence[str]:
    """Return the image file of each stored frame, or its number in the video file."""
    return [file for _, file in decompress(frames.files)] if frames.files else frames.list_numbers()
