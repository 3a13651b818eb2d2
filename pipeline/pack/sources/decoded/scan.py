"""The first pass over videos, on a worker: counting frames, and finding cuts and masks.

`Scanner` returns a `ScannedVideo` or a `BadVideo` for each video. It saves its results in the
journal of the store, so that an interrupted job does not decode the videos again.
"""

import json
import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets.discovery import locations
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.found_labels import hash_mask_pixels
from vsodpipe.datasets.naming.neighbours import NeighbourIndex
from vsodpipe.errors import DataError, UsageError
from vsodpipe.flows import shots
from vsodpipe.io import images
from vsodpipe.io import video as video_files
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.io.video import Location, video_index
from vsodpipe.io.video.recording import count_dropped_frames, measure_times
from vsodpipe.manifest import inheritance
from vsodpipe.pack.source import BadVideo
from vsodpipe.pack.sources.decoded import label_hashes, label_reading, mask_matching, recordings
from vsodpipe.pack.sources.decoded.credentials import redact_video
from vsodpipe.pack.transaction.journal import PackJournal
from vsodpipe.provenance.records.scanned import (
    VIDEOS,
    Frames,
    Labels,
    ScannedVideo,
    compress,
    compress_numbers,
    compress_times,
    decompress,
)
from vsodpipe.provenance.records.store_record import DecodeSettings
from vsodpipe.provenance.source_checksums import hash_file
from vsodpipe.store.settings import MAX_VIDEO_FRAMES
from vsodpipe.updates.hashes import hash_folders

THREAD_BYTES = 2**28
"""Memory of a thread that scans videos; its decoder has threads and frames of its own."""


class ScanRequest(NamedTuple):
    """A video to scan."""

    source: FoundVideo
    last_scan: ScannedVideo | None
    """The result of an earlier scan, which is reused if the file's size and time are unchanged."""
    stored: ScannedVideo | None
    """The video at this URL in the store."""


@dataclass(frozen=True)
class Scanner:
    """Scans batches of videos; the results are also kept in the journal."""

    journal: PackJournal
    settings: DecodeSettings
    masks: label_reading.MaskSettings
    skip_bad: bool

    def __call__(
        self, batch: Sequence[ScanRequest], advance: Callable[[], None]
    ) -> list[ScannedVideo | BadVideo]:
        """Scan each video, and call `advance` after it. Without `skip_bad`, stop at a bad one."""
        results: list[ScannedVideo | BadVideo] = []
        batch = [request._replace(source=_list_masks(request.source)) for request in batch]
        all_hashes = label_hashes.hash_videos([request.source for request in batch])
        for request, hashes in zip(batch, all_hashes, strict=True):
            try:
                results.append(self._scan_video(request, hashes))
            except DataError as error:
                results.append(BadVideo(request.source.url, str(error)))
                if not self.skip_bad:
                    break
            advance()
        new_scans = [
            result
            for result, request in zip(results, batch, strict=False)
            if isinstance(result, ScannedVideo) and result != request.last_scan
        ]
        if new_scans:
            data = json.dumps(VIDEOS.dump_python(list(map(redact_video, new_scans)))).encode()
            self.journal.save_scans(self.settings.frame_key, data)
        return results

    def _scan_video(self, request: ScanRequest, hashes: label_hashes.Hashes) -> ScannedVideo:
        """Find the frames and masks of one video, whose label files have these `hashes`."""
        source = request.source
        last_scan = label_hashes.outdate_labels(request.last_scan, hashes)
        stored = label_hashes.outdate_labels(request.stored, hashes)
        stamp = source.stamp or locations.read_stamp(source.url)
        if last_scan is not None and last_scan.stamp == stamp and has_same_files(last_scan, source):
            frames = last_scan.frames
            if frames.files:
                frames = add_recorded_times(frames)
            elif not frames.times:  # an earlier version has scanned it
                location = locations.locate_file(source.url, stamp)
                times = [time for time, _ in video_files.decode_lazily(location, None)]
                frames = add_times(frames, location, video_index.read_frame_times(times, location))
        elif source.frames:
            frames = index_frame_folder(source, self.settings)
        else:
            frames = _index_video_file(locations.locate_file(source.url, stamp), self.settings)
        if stored and stored.stamp != stamp and stored.frames.content != frames.content:
            stored = None  # the path holds another video now, which must not inherit masks
        cached = last_scan.labels if last_scan else Labels()
        if stored and _is_renamed(stored.frames, frames):
            # Masks are matched again, and the stored ones belong to their images, not to the names.
            stored = replace(stored, frames=frames, labels=replace(stored.labels, stamp=""))
        source = replace(source, stamp=stamp)
        scanned_labels = mask_matching.scan_labels(source, frames, self.masks, stored, cached)
        hash_pixels = partial(hash_mask_pixels, source)
        scanned_labels = label_hashes.add_hashes(scanned_labels, hashes, stored, hash_pixels)
        return ScannedVideo(source.url, source.name, stamp, frames, scanned_labels, source.pattern)


def _list_masks(video: FoundVideo) -> FoundVideo:
    """Return a video whose folder of masks is listed once, for hashing and for matching."""
    with suppress(DataError):  # the scan of that video reports it
        if video.masks and video.masks.folder and not video.masks.listing:
            return replace(video, masks=video.masks.add_stamps(video.masks.read_stamps()))
    return video


def _is_renamed(old: Frames, new: Frames) -> bool:
    """Return whether the same image files have other frame names, as from a corrected pattern."""
    if old.files == new.files or not (old.files and new.files):
        return False
    return [file for _, file in decompress(old.files)] == [
        file for _, file in decompress(new.files)
    ]


def has_same_files(last_scan: ScannedVideo, source: FoundVideo) -> bool:
    """Return whether a video and its frames have kept their names, which no stamp covers."""
    if last_scan.url != source.url:
        return False
    if not last_scan.frames.files:  # a video file
        return True
    current_files = {(frame.name, str(frame.img)) for frame in source.frames}
    return current_files.issuperset(map(tuple, decompress(last_scan.frames.files)))


def list_files(batch: Sequence[ScanRequest]) -> Iterator[object]:
    """Yield the paths that a worker has to reach to scan `batch`; None for an absent mask."""
    for source, _, stored in batch:
        yield source.url
        if source.masks is not None:
            yield from [source.masks.folder] if source.masks.folder else source.masks.list_files()
        for frame in source.frames:
            yield from frame.files().values()
        if stored is None:
            continue
        for files in stored.labels.list_files().get("gt", ()):
            yield from files if isinstance(files, list) else [files]


def load_scans(
    journal: PackJournal, settings: DecodeSettings, files: Iterable[str]
) -> list[ScannedVideo]:
    """Return the scans of an interrupted job; `files` are those of the journal."""
    scans = []
    for data in journal.load_scans(settings.frame_key, files):
        with suppress(ValueError):  # it is only a cache
            scans += VIDEOS.validate_python(json.loads(data))
    return scans


def _index_video_file(location: Location, settings: DecodeSettings) -> Frames:
    """Decode a video file once, and describe the frames to store."""
    index = video_index.index_video(location, shots.THUMBNAIL, MAX_VIDEO_FRAMES)
    numbers = settings.select_frames(index.times, str(location))
    frames = describe_frames(hash_file(location), index, numbers)
    return replace(
        add_times(frames, location, index.times), dropped=count_dropped_frames(index.times)
    )


def add_times(
    frames: Frames, location: Location, timestamps: Sequence[float] | NDArray[np.float64]
) -> Frames:
    """Return `frames` with their times, given the timestamps of all frames of their recording."""
    times = measure_times(location, timestamps, frames.list_numbers())
    return replace(frames, times=compress_times(times))


def add_pixel_ratio(video: ScannedVideo) -> ScannedVideo:
    """Return `video` with the shape of its pixels, unless they are square or that is known."""
    frames = video.frames
    ratio = 1.0
    if frames.files and not frames.pixel_ratio:
        ratio = inheritance.find_pixel_ratio(decompress(frames.files)[0][1])
    elif frames.distortion and not frames.pixel_ratio and recordings.has_unchanged_source(video):
        stamp = locations.read_stamp(video.url)
        ratio = video_files.read_pixel_ratio(locations.locate_file(video.url, stamp))
    return video if ratio == 1 else replace(video, frames=replace(frames, pixel_ratio=ratio))


def add_recorded_times(frames: Frames) -> Frames:
    """Return the `frames` of a folder with the times that `import` or `unpack` has left there."""
    times = inheritance.find_times([file for _, file in decompress(frames.files)])
    return replace(frames, times=compress_times(times) if times else "")


def index_frame_folder(source: FoundVideo, settings: DecodeSettings) -> Frames:
    """Decode a folder of images once, and describe the frames to store."""
    if flag := settings.timed_flag:
        raise UsageError(
            f"{flag}: {source.url} is a folder of frames, without a frame rate. Use --stride."
        )
    # (timestamp, reader) for each image; images have no timestamps
    frames = ((math.nan, partial(images.read_image, frame.img)) for frame in source.frames)
    try:
        index = video_index.index_images(frames, shots.THUMBNAIL)
    except DataError as error:
        raise DataError(f"{source.name}: {error}") from error
    numbers = settings.select_frames(index.times, source.url)
    files = [(source.frames[n].name, str(source.frames[n].img)) for n in numbers]
    (content,) = compute_fingerprints(
        [{str(position): file for position, (_, file) in enumerate(files)}]
    )
    # A folder from `vsodpipe unpack` may hold a selection of frames. Its gaps count as cuts.
    record = inheritance.read_folder_record(source.frames[0].img.parent)
    gaps = [n for n, frame in enumerate(source.frames) if n and frame.img.stem in record.cuts]
    extent = record.find_extent([frame.img.stem for frame in source.frames])
    inner_ends = tuple(dict.fromkeys((*record.inner_ends, *_list_inner_ends(source))))
    kept = inheritance.FolderRecord(
        selections=record.selections, ends=record.ends, inner_ends=inner_ends, extent=extent
    )
    scanned = describe_frames(content, index, numbers, gaps)
    first_image = hash_file(str(source.frames[0].img))
    scanned = replace(scanned, files=compress(files), record=kept.dump(), first_image=first_image)
    ((_, image_hashes),) = hash_folders([{frame.name: frame.img for frame in source.frames}])
    return add_recorded_times(replace(scanned, images=compress(image_hashes)))


def describe_frames(
    content_hash: str,
    index: video_index.VideoIndex,
    numbers: list[int],
    known_cuts: Sequence[int] = (),
) -> Frames:
    """Return the record of the frames to store, which have these `numbers` in the whole video.

    `known_cuts` count like the detected ones.
    """
    # cuts are found among all frames: with a stride, every change would look like one
    cuts = (*shots.find_cuts(index.changes), *known_cuts)
    return Frames(
        content=content_hash,
        size=index.size,
        count=len(numbers),
        total=len(index.times),
        numbers=compress_numbers(numbers),
        cuts=shots.move_cuts(cuts, numbers),
        seek_points=tuple(index.seek_points),
        distortion=index.distortion,
    )


def _list_inner_ends(source: FoundVideo) -> list[str]:
    """Return the first and last frame if their folder goes on beyond them, as for a txt list."""
    ends = source.frames[0], source.frames[-1]
    if len(source.frames) == 1 and source.name == ends[0].name:  # a still image
        return []
    neighbours = NeighbourIndex()
    return [frame.name for frame in ends if neighbours.is_inner(frame.img.as_posix())]
