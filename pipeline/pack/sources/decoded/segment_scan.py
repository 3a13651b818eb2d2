"""The first pass over a recording, on a worker: finding the frames, cuts and masks of its segments.

The recording is indexed once, and its masks are matched once. Only the segments are decoded.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import cache, partial
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets.discovery import locations
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.found_labels import hash_mask_pixels
from vsodpipe.datasets.naming import frame_names
from vsodpipe.datasets.segments import Segment, SegmentRow
from vsodpipe.errors import DataError, UsageError
from vsodpipe.flows import shots
from vsodpipe.io.video import Location
from vsodpipe.io.video.recording import InexactPacketsError, Recording, count_dropped_frames
from vsodpipe.pack.source import BadVideo
from vsodpipe.pack.sources.decoded import label_hashes, scan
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
    bad_rows: Sequence[BadVideo] = ()
    """The rows without frames that `--skip-bad` has left out."""
    moved: Sequence[str] = ()
    """The stored segments whose unchanged rows now mean other frames, with those frames."""


@dataclass(frozen=True)
class RecordingScanner:
    """Scans one recording. A wrong row raises UsageError; `skip_bad` skips one without frames."""

    settings: DecodeSettings
    masks: MaskSettings
    is_rebuilt: bool
    skip_bad: bool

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
        stored_frames = {video.segment: video.frames for video in unchanged}
        frames_of = {
            segment: frames
            for segment, frames in stored_frames.items()
            if frames.has_nearest_bounds or not (segment and segment.is_timed)
        }
        if source.frames:
            frames_of = {key: scan.add_recorded_times(frames) for key, frames in frames_of.items()}
        elif not all(frames.times for frames in frames_of.values()):  # of an earlier version
            location = locations.locate_file(source.url, stamp)
            times = self._read_times(location, max(frames.total for frames in frames_of.values()))
            frames_of = {
                key: scan.add_times(frames, location, times) for key, frames in frames_of.items()
            }
        locator = RowLocator(self.skip_bad)
        if new_rows := [row for row in rows if row.segment not in frames_of]:
            if source.frames:
                frames_of |= self._index_folder(source, new_rows, locator)
            else:
                content = unchanged[0].frames.content if unchanged else None
                try:
                    frames_of |= dict(self._index_file(source, new_rows, content, locator, True))
                except InexactPacketsError:
                    locator = RowLocator(self.skip_bad)
                    frames_of |= self._index_file(source, new_rows, content, locator, False)

        videos = []
        moved = []
        if good_rows := [row for row in rows if row.segment in frames_of]:
            labels = RecordingLabels(source, frames_of[good_rows[0].segment], self.masks)
        stored_by_name = {video.name: video for video in stored}
        (hashes,) = label_hashes.hash_videos([source])
        hash_pixels = cache(partial(hash_mask_pixels, source))
        for _, name, segment, _ in good_rows:
            frames = frames_of[segment]
            old = label_hashes.outdate_labels(stored_by_name.get(name), hashes)
            if old and old.frames.recording_hash not in ("", frames.recording_hash):
                old = None  # the path holds another recording now, which must not inherit masks
            found = labels.scan_segment(frames, old, self.is_rebuilt)
            found = label_hashes.add_hashes(found, hashes, old, hash_pixels)
            videos.append(
                ScannedVideo(source.url, name, stamp, frames, found, source.pattern, segment)
            )
            if stored_frames.get(segment, frames).span != frames.span:
                moved.append(f"{name} ({frames.candidates[0]} to {frames.candidates[-1]})")
        for _ in rows:
            advance()
        return RecordingScan(videos, locator.notes, None, locator.bad_rows, moved)

    def _read_times(self, location: Location, length: int) -> NDArray[np.float64]:
        """Return the times of a recording that is known to have `length` frames."""
        recording = Recording(location, shots.THUMBNAIL, MAX_RECORDING_FRAMES)
        if len(recording.times) != length:  # its packets do not tell its frames
            recording = Recording(location, shots.THUMBNAIL, MAX_RECORDING_FRAMES, may_seek=False)
        return recording.times

    def _index_file(
        self,
        source: FoundVideo,
        rows: Sequence[SegmentRow],
        content: str | None,
        locator: RowLocator,
        may_seek: bool,
    ) -> Iterator[tuple[Segment, Frames]]:
        location = locations.locate_file(source.url, str(source.stamp))
        recording = Recording(location, shots.THUMBNAIL, MAX_RECORDING_FRAMES, may_seek=may_seek)
        if not recording.is_sought:
            locator.notes.append(
                f"{source.name} is decoded as a whole, since its packets do not tell its frames. "
                "An intact MP4 or MKV file is quicker."
            )
        if recording.clock_offset and any(row.segment.is_timed for row in rows):
            locator.notes.append(
                f"a player shows the first frame of {source.name} at {recording.clock_offset:.3f} "
                "s. The table counts from that frame, so subtract this from times of a player."
            )
        times = recording.times
        spans = locator.locate_rows(rows, times, np.arange(len(times)))
        content = content or hash_file(location)
        dropped = count_dropped_frames(times)
        for segment, span in spans.items():
            index = recording.index_part(span)
            frames = scan.describe_frames(
                content, index, self.settings.select_frames(index.times, source.url)
            )
            frames = scan.add_times(_place_in_recording(frames, span, len(times)), location, times)
            yield segment, replace(frames, dropped=dropped, has_nearest_bounds=segment.is_timed)

    def _index_folder(
        self, source: FoundVideo, rows: Sequence[SegmentRow], locator: RowLocator
    ) -> Iterator[tuple[Segment, Frames]]:
        first_image = hash_file(str(source.frames[0].img))
        for segment, span in locator.locate_in_folder(source, rows).items():
            part = replace(source, frames=source.frames[span.start : span.stop])
            frames = replace(scan.index_frame_folder(part, self.settings), first_image=first_image)
            yield segment, _place_in_recording(frames, span, len(source.frames))


@dataclass
class RowLocator:
    """Finds the positions of the frames of rows, and collects what there is to say about them."""

    skip_bad: bool
    notes: list[str] = field(default_factory=list)
    bad_rows: list[BadVideo] = field(default_factory=list)

    def locate_in_folder(
        self, source: FoundVideo, rows: Sequence[SegmentRow]
    ) -> dict[Segment, range]:
        """Locate rows by the numbers in the names of the images."""
        names = [frame.name for frame in source.frames]
        numbers = np.array([*frame_names.parse_frame_numbers(names).values()])
        if len(numbers) < len(names) or (np.diff(numbers) <= 0).any():
            self.notes.append(
                f"the images of {source.name} have no frame numbers, so they count from 0"
            )
            numbers = np.arange(len(names))
        return self.locate_rows(rows, np.array([np.nan]), numbers)

    def locate_rows(
        self, rows: Sequence[SegmentRow], times: NDArray[Any], numbers: NDArray[Any]
    ) -> dict[Segment, range]:
        """Locate rows by the time and the number of each frame. Skipped rows are left out."""
        if np.isnan(times).any() and (timed := [row for row in rows if row.segment.is_timed]):
            raise UsageError(
                f"{timed[0].place}: the frames of {timed[0].segment.recording} have no times. Use "
                "only the columns start_frame and end_frame."
            )
        spans = {
            r.segment: self._locate_row(r, times if r.segment.is_timed else numbers) for r in rows
        }
        return {segment: span for segment, span in spans.items() if span}

    def _locate_row(self, row: SegmentRow, values: NDArray[Any]) -> range:
        segment = row.segment
        span = segment.locate(values)
        step = values[-1] - values[-2] if len(values) > 1 else 1
        extent = f"has the frames {values[0]} to {values[-1]}"
        if segment.is_timed:
            extent = f"lasts {values[-1] + step:g} s"
        if not span:
            if 0 < span.start < len(values):
                unit = " s" if segment.is_timed else ""
                before, after = (
                    f"{round(v, 3):.10g}{unit}" for v in values[span.start - 1 : span.start + 1]
                )
                extent = f"has a gap between the frames at {before} and {after}"
            reason = f"{row.place}: has no frames; {segment.recording} {extent}."
            if not self.skip_bad:
                raise UsageError(f"{reason} Correct the row, or add --skip-bad.")
            self.bad_rows.append(BadVideo(row.place, reason))
        elif len(span) > MAX_VIDEO_FRAMES:
            raise UsageError(f"{row.place}: has more than {MAX_VIDEO_FRAMES} frames. Split it.")
        elif segment.end is not None and segment.end > values[-1] + 1.5 * step:
            self.notes.append(f"{row.place}: is shortened, as {segment.recording} {extent}")
        return span


def _place_in_recording(frames: Frames, span: range, total: int) -> Frames:
    """Give `frames`, which count from the start of their segment, the recording's numbers."""
    numbers = compress_numbers([span.start + number for number in frames.list_numbers()])
    return replace(frames, numbers=numbers, total=total, span=(span.start, span.stop))
