"""The first pass over a recording, on a worker: finding the frames, cuts and masks of its segments.

The recording is indexed once, and its masks are matched once. Only the segments are decoded.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets.discovery import locations
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.naming import frame_names
from vsodpipe.datasets.segments import SegmentRow
from vsodpipe.errors import DataError, UsageError
from vsodpipe.flows import shots
from vsodpipe.io.video.recording import InexactPacketsError, Recording, count_dropped_frames
from vsodpipe.pack.source import BadVideo
from vsodpipe.pack.sources.decoded import scan
from vsodpipe.pack.sources.decoded.label_reading import MaskSettings
from vsodpipe.pack.sources.decoded.mask_matching import RecordingLabels
from vsodpipe.provenance.records.scanned import Frames, ScannedVideo, compress_numbers
from vsodpipe.provenance.records.store_record import DecodeSettings
from vsodpipe.provenance.source_checksums import hash_file
from vsodpipe.store.settings import MAX_VIDEO_FRAMES

MAX_RECORDING_FRAMES = 10 * MAX_VIDEO_FRAMES
"""A week at 30 frames a second. Indexing takes about 40 bytes for each frame."""


class RecordingRequest(NamedTuple):
    """A recording to scan, with its rows of the table and its segments in the store."""

    source: FoundVideo
    rows: Sequence[SegmentRow]
    stored: Sequence[ScannedVideo]


class RecordingScan(NamedTuple):
    videos: Sequence[ScannedVideo] = ()
    notes: Sequence[str] = ()
    bad: BadVideo | None = None


@dataclass(frozen=True)
class RecordingScanner:
    """Scans one recording. A wrong row raises UsageError, which `--skip-bad` does not hide."""

    settings: DecodeSettings
    masks: MaskSettings
    is_rebuilt: bool

    def __call__(self, request: RecordingRequest, advance: Callable[[], None]) -> RecordingScan:
        try:
            return self._scan_recording(*request, advance)
        except DataError as error:
            return RecordingScan(bad=BadVideo(request.source.url, str(error)))

    def _scan_recording(
        self,
        source: FoundVideo,
        rows: Sequence[SegmentRow],
        stored: Sequence[ScannedVideo],
        advance: Callable[[], None],
    ) -> RecordingScan:
        stamp = source.stamp or locations.read_stamp(source.url)
        source = replace(source, stamp=stamp)
        unchanged = [
            video
            for video in stored
            if video.stamp == stamp and not self.is_rebuilt and scan.has_same_files(video, source)
        ]
        frames_of = {video.segment: video.frames for video in unchanged}
        notes: list[str] = []
        if new_rows := [row for row in rows if row.segment not in frames_of]:
            if source.frames:
                indexed = list(self._index_folder(source, new_rows, notes))
            else:
                content = unchanged[0].frames.content if unchanged else None
                try:
                    indexed = list(self._index_file(source, new_rows, content, notes, True))
                except InexactPacketsError:
                    notes.clear()
                    indexed = list(self._index_file(source, new_rows, content, notes, False))
            frames_of |= dict(zip((row.segment for row in new_rows), indexed, strict=True))

        labels = RecordingLabels(source, frames_of[rows[0].segment], self.masks)
        stored_by_name = {video.name: video for video in stored}
        videos = []
        for _, name, segment in rows:
            frames = frames_of[segment]
            found = labels.scan_segment(frames, stored_by_name.get(name), self.is_rebuilt)
            videos.append(
                ScannedVideo(source.url, name, stamp, frames, found, source.pattern, segment)
            )
            advance()
        return RecordingScan(videos, notes)

    def _index_file(
        self,
        source: FoundVideo,
        rows: Sequence[SegmentRow],
        content: str | None,
        notes: list[str],
        may_seek: bool,
    ) -> Iterator[Frames]:
        location = locations.locate_file(source.url, str(source.stamp))
        recording = Recording(location, shots.THUMBNAIL, MAX_RECORDING_FRAMES, may_seek=may_seek)
        if not recording.is_sought:
            notes.append(
                f"{source.name} is decoded as a whole, since its packets do not tell its frames. "
                "An intact MP4 or MKV file is quicker."
            )
        times = recording.times
        numbers = np.arange(len(times))
        spans = [locate_row(row, times if row.segment.is_timed else numbers, notes) for row in rows]
        content = content or hash_file(location)
        dropped = count_dropped_frames(times)
        for span in spans:
            index = recording.index_part(span)
            frames = scan.describe_frames(
                content, index, self.settings.select_frames(index.times, source.url)
            )
            yield replace(_place_in_recording(frames, span, len(times)), dropped=dropped)

    def _index_folder(
        self, source: FoundVideo, rows: Sequence[SegmentRow], notes: list[str]
    ) -> Iterator[Frames]:
        first_image = hash_file(str(source.frames[0].img))
        for span in locate_in_folder(source, rows, notes):
            part = replace(source, frames=source.frames[span.start : span.stop])
            frames = replace(scan.index_frame_folder(part, self.settings), first_image=first_image)
            yield _place_in_recording(frames, span, len(source.frames))


def locate_in_folder(
    source: FoundVideo, rows: Sequence[SegmentRow], notes: list[str]
) -> list[range]:
    """Return the positions of each row's frames, by the numbers in the names of the images."""
    names = [frame.name for frame in source.frames]
    numbers = np.array([*frame_names.parse_frame_numbers(names).values()])
    if len(numbers) < len(names) or (np.diff(numbers) <= 0).any():
        notes.append(f"the images of {source.name} have no frame numbers, so they count from 0")
        numbers = np.arange(len(names))
    no_times = np.array([np.nan])
    return [locate_row(row, no_times if row.segment.is_timed else numbers, notes) for row in rows]


def locate_row(row: SegmentRow, values: NDArray[Any], notes: list[str]) -> range:
    """Return the positions of a row's frames, given the time or the number of each frame."""
    segment = row.segment
    if np.isnan(values).any():
        raise UsageError(
            f"{row.place}: the frames of {segment.recording} have no times. Use the columns "
            "start_frame and end_frame."
        )
    span = segment.locate(values)
    step = values[-1] - values[-2] if len(values) > 1 else 1
    extent = f"has the frames {values[0]} to {values[-1]}"
    if segment.is_timed:
        extent = f"lasts {values[-1] + step:g} s"
    if not span:
        raise UsageError(
            f"{row.place}: has no frames; {segment.recording} {extent}. Correct or delete the row."
        )
    if len(span) > MAX_VIDEO_FRAMES:
        raise UsageError(f"{row.place}: has more than {MAX_VIDEO_FRAMES} frames. Split it.")
    if segment.end is not None and segment.end > values[-1] + 1.5 * step:
        notes.append(f"{row.place}: is shortened, as {segment.recording} {extent}")
    return span


def _place_in_recording(frames: Frames, span: range, total: int) -> Frames:
    """Give `frames`, which count from the start of their segment, the recording's numbers."""
    numbers = compress_numbers([span.start + number for number in frames.list_numbers()])
    return replace(frames, numbers=numbers, total=total, span=(span.start, span.stop))
