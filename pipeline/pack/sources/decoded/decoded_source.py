"""Video files and folders of frames, which are decoded and get their flow on the way."""

import math
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field, replace
from functools import cached_property, lru_cache

from vsodpipe.arrays import get_array
from vsodpipe.datasets.discovery import locations
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.masks import cut_outs
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK, MaskEncoding
from vsodpipe.errors import DataError
from vsodpipe.flows import Engine
from vsodpipe.io import images
from vsodpipe.io import video as video_files
from vsodpipe.io.derived import Record
from vsodpipe.manifest import inheritance
from vsodpipe.manifest.schema import Selection
from vsodpipe.pack.source import BadVideo, ListContext, Listing, Provenance, SourceSample
from vsodpipe.pack.sources.dataset.file_rows import plan_file_rows
from vsodpipe.pack.sources.decoded import (
    checks,
    decode,
    listing,
    mask_matching,
    mask_rows,
    naming,
    scan,
)
from vsodpipe.pack.sources.decoded.credentials import Credentials, redact_video
from vsodpipe.pack.sources.decoded.mask_matching import MaskSettings
from vsodpipe.pack.writer.rows import ReadContext, RowReader
from vsodpipe.pack.writer.tasks import split_tasks
from vsodpipe.provenance.records import source_list
from vsodpipe.provenance.records.scanned import Labels, ScannedVideo, compress
from vsodpipe.provenance.records.source_list import SOURCES
from vsodpipe.provenance.records.store_record import DecodeSettings
from vsodpipe.redaction import redact
from vsodpipe.runtime.cores import choose_threads
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.settings import Size, check_video_count

MAX_VIDEOS_PER_TASK = 64
"""Maximum videos that one task scans."""
MEASURED_VIDEOS = 16
"""Videos whose headers an estimate reads."""


@dataclass(frozen=True, kw_only=True)
class DecodedSource:
    """Videos that are decoded for a store; a `PackSource`. New ones follow the stored ones."""

    dataset: str
    split: str | None
    videos: Sequence[FoundVideo]
    settings: DecodeSettings
    get_engine: Callable[[], Engine] | None = None
    """See `ReadContext`."""
    engine: Engine | None = None
    """The engine of this process, which on a cluster only stands in for those of the workers."""
    masks: MaskSettings = MaskSettings()
    keep_unlisted: bool = True
    """Whether to keep videos of the store that are not among the `videos`."""
    skip_bad: bool = False
    unreadable: Mapping[str, BadVideo] = field(default_factory=dict)
    """Videos of a dataset that could not even be listed, by name."""
    default_url: str | None = None
    """The store, if it is named after the videos and not by the user."""
    is_cheap: bool = field(default=False, init=False)

    @property
    def context(self) -> ReadContext:
        """The settings and the engine."""
        return ReadContext(self.settings, self.get_engine)

    @cached_property
    def _credentials(self) -> Credentials:
        return Credentials(self.videos)

    def load_stored(self, url: str) -> list[ScannedVideo]:
        """See `PackSource`."""
        return source_list.load_videos(url)

    def list_videos(self, context: ListContext[ScannedVideo]) -> Listing[ScannedVideo]:
        """See `PackSource`. A stored video whose file has gone bad stays as it is."""
        has_secrets = any(redact_video(video) != video for video in context.stored)
        context = replace(
            context, stored=list(map(self._credentials.restore_video, context.stored))
        )
        removed = {video.url for video in context.stored if context.is_removed(video.name)}
        listed = [video for video in self.videos if video.url not in removed]
        good, skipped = self._scan_videos(listed, context, self.skip_bad)
        skipped += self.unreadable.values()
        if self.default_url is not None:
            checks.check_related(self.default_url, good, context.stored)
        videos = naming.merge_videos(context.stored, good, self.keep_unlisted)
        if not self.keep_unlisted and not context.is_rebuilt:
            bad_urls = {bad.url for bad in skipped}
            videos += [v for v in context.stored if v.url in bad_urls or v.name in self.unreadable]
        videos = [video for video in videos if not context.is_removed(video.name)]
        if context.is_rebuilt:
            videos = self._rescan_unlisted(videos, context)
        check_video_count(len(videos))
        videos = mask_matching.complete_arrays(videos)
        if not self.videos and not self.unreadable:
            skipped = [BadVideo(b["video"], b["reason"]) for b in context.attributes["skipped"]]
        skipped = [BadVideo(redact(bad.url), redact(bad.reason)) for bad in skipped]
        is_stored = (
            not context.is_rebuilt
            and not has_secrets
            and videos == context.stored
            and [bad.as_record() for bad in skipped] == context.attributes.get("skipped")
        )
        checks.report_left_out(videos, context.reporter)
        if videos and not is_stored:
            checks.check_masks(videos, context.stored)
            checks.check_moved_masks(videos, context.stored)
            checks.check_reused_names(videos, context.stored, context.reporter)
            checks.report_changes(videos, context.stored, context.reporter)
            context.journal.save_order([redact(video.url) for video in videos])
        listed_urls = {video.url for video in self.videos}
        unlisted = sum(video.url not in listed_urls for video in videos)
        return Listing(videos, skipped, is_stored, unlisted if self.videos else 0)

    def _scan_videos(
        self, listed: Sequence[FoundVideo], context: ListContext[ScannedVideo], skip_bad: bool
    ) -> tuple[list[ScannedVideo], list[BadVideo]]:
        """Return the videos that are good, in the order in which they came, and the bad ones."""
        if not listed:
            return [], []
        journal = context.journal
        scans: dict[str, list[ScannedVideo]] = {}
        saved = scan.load_scans(journal, self.settings, context.files)
        for video in map(self._credentials.restore_video, saved):
            scans.setdefault(video.url, []).append(video)
        stored = {}
        for video in context.stored:
            if context.is_rebuilt:  # it only tells where the masks are
                stored[video.url] = replace(video, labels=replace(video.labels, stamp=""))
            else:
                stored[video.url] = video
                scans.setdefault(video.url, []).append(video)
        results: dict[str, ScannedVideo | BadVideo] = {}
        requests = []
        for source in listed:
            earlier = scans.get(source.url, [])
            known = next((old for old in reversed(earlier) if old.stamp == source.stamp), None)
            old = stored.get(source.url)
            if old and "gt" in dict(old.labels.fingerprints) and not source.has_masks:
                source = listing.add_dataset_masks(source)  # it was packed with its dataset
            has_files = source.masks or source.frames or self.masks.unlabelled
            own_labels = old.labels if old and old.stamp == source.stamp else Labels()
            if known and not has_files and known.labels == own_labels:
                results[source.url] = replace(known, name=source.name, pattern=source.pattern)
            else:
                known = known or (earlier[-1] if earlier else None)
                requests.append(scan.ScanRequest(source, known, old))
        scanner = scan.Scanner(journal, self.settings, self.masks, skip_bad)
        batches = split_tasks(requests, MAX_VIDEOS_PER_TASK)
        title = f"scan {self.dataset}"
        with (
            context.reporter.task(title, len(listed), "video", len(results)) as counter,
            closing(
                context.cluster.map_unordered(
                    scanner,
                    batches,
                    advance=counter.advance,
                    list_files=scan.list_files,
                    threads=choose_threads(scan.THREAD_BYTES),
                )
            ) as scanned,
        ):
            for batch in scanned:
                for result in batch:
                    if isinstance(result, BadVideo) and not skip_bad:
                        raise DataError(f"{result.reason} To go on without bad videos: --skip-bad.")
                    results[result.url] = result
        order = map(self._credentials.restore_url, journal.load_order())
        planned = {url: place for place, url in enumerate(order)}
        urls = sorted((video.url for video in listed), key=lambda u: planned.get(u, math.inf))
        ordered = [results[url] for url in urls]
        good = [result for result in ordered if isinstance(result, ScannedVideo)]
        return good, [result for result in ordered if isinstance(result, BadVideo)]

    def _rescan_unlisted(
        self, videos: Sequence[ScannedVideo], context: ListContext[ScannedVideo]
    ) -> list[ScannedVideo]:
        """Return `videos` with new scans of those that only the store knows, if they are there."""
        stored = {id(video) for video in context.stored}
        unlisted = [video for video in videos if id(video) in stored]
        listed = list(listing.find_again(unlisted))
        scans = {video.url: video for video in self._scan_videos(listed, context, True)[0]}
        return [
            replace(scans[video.url], name=video.name) if id(video) in stored else video
            for video in videos
            if id(video) not in stored or video.url in scans
        ]

    @cached_property
    def _by_url(self) -> dict[str, FoundVideo]:
        return {video.url: video for video in self.videos}

    def list_whole_video(self, video: ScannedVideo) -> Sequence[str] | int | None:
        """See `PackSource`."""
        if not video.frames.files:
            return video.frames.total
        listed = self._by_url.get(video.url)
        return [frame.name for frame in listed.frames] if listed else None

    def plan_readers(
        self, video: ScannedVideo, start: int, stop: int, arrays: Collection[str]
    ) -> list[RowReader]:
        """See `PackSource`."""
        readers: list[RowReader] = []
        if computed := [array for array in arrays if array not in video.labels.arrays]:
            readers.append(decode.plan_decoding(video, start, stop, computed))
        if len(computed) < len(arrays):
            readers += _plan_labels(video, start, stop, arrays)
        return readers

    def check_unchanged(self, url: str) -> None:
        """See `PackSource`. The readers compare each video file with its scan."""

    def describe(self, listing: Listing[ScannedVideo]) -> Provenance:
        """See `PackSource`."""
        settings = self.settings
        arrays = settings.computed_arrays
        vectors = settings.describe_flow("raw") if "flow" in arrays else None
        # what lies in a data root, so that readers notice when it changes
        inputs = {
            f"{video.name}/{array}": fingerprint
            for video in listing.videos
            if video.frames.files
            for array, fingerprint in (("img", video.frames.content), *video.labels.fingerprints)
        }
        return Provenance(
            dataset=self.dataset,
            split=self.split,
            flow=settings.describe_flow("png") if "flow_picture" in arrays else vectors,
            vectors=vectors,
            flow_error=settings.flow_error,
            is_colored_first=False,
            part=_describe_part(listing.videos, settings).as_attribute(),
            record=Record(
                "vsodpipe pack", {"dataset": self.dataset, **settings.as_record()}, inputs
            ),
            skipped=listing.skipped,
            files={SOURCES: source_list.encode_videos(list(map(redact_video, listing.videos)))},
        )

    def report_videos(self, videos: Sequence[ScannedVideo], reporter: Reporter) -> None:
        """See `PackSource`."""
        checks.report_masks(self.dataset, videos, reporter)
        checks.report_pairing(videos, self._by_url, self.masks.unlabelled, reporter)

    def take_sample(self, frames: int) -> SourceSample:
        """See `PackSource`. It reads the headers of a few videos, and leaves out masks."""
        step = -(-len(self.videos) // MEASURED_VIDEOS)
        sample = self.videos[::step]
        counts: dict[Size, float] = defaultdict(float)
        measured: list[tuple[Size, RowReader]] = []
        faults = []
        for video in sample:
            try:
                count, size, reader = self._measure_video(video, frames)
            except DataError as error:
                if not self.skip_bad:
                    raise
                faults.append(error)
                continue
            counts[size] += count * len(self.videos) / len(sample)
            measured.append((size, reader))
        if not measured:
            raise faults[0]
        videos = round(len(self.videos) * len(measured) / len(sample))
        size, reader = measured[0]
        return SourceSample(videos, counts, self.settings.computed_arrays, size, [reader])

    def _measure_video(self, video: FoundVideo, frames: int) -> tuple[float, Size, RowReader]:
        """Return about how many frames are stored, their native size, and a reader of the first."""
        settings = self.settings
        step: float = settings.stride or 1
        stamp = video.stamp or locations.read_stamp(video.url)
        if video.frames:
            length = len(video.frames)
            size = images.image_size(video.frames[0].img)
        else:
            location = locations.locate_file(video.url, stamp)
            length = video_files.length(location)
            size = video_files.size(location)
            if settings.fps:
                step = max(1, video_files.rate(location) / settings.fps)
        # a header may promise more frames than there are
        numbers = range(0, max(1, length // 2), round(step))[:frames]
        first = [str(video.frames[n].img) for n in numbers] if video.frames else list(numbers)
        part = decode.ShotPart(len(first), has_previous=False, has_next=False)
        arrays = settings.computed_arrays
        reader = decode.DecodedRows(arrays, (part,), video.url, stamp, compress(first), None)
        return length / step, size, reader


def _plan_labels(
    video: ScannedVideo, start: int, stop: int, arrays: Collection[str]
) -> list[RowReader]:
    """Return the readers of the masks and maps among `arrays`, for the frames `start` to `stop`."""
    sources = _list_sources(video.labels)
    files = {array: urls[start:stop] for array, urls in sources.items() if array in arrays}
    reading = video.labels.reading
    encoding = MaskEncoding.parse(reading) if reading else WHITE_ON_BLACK
    of_masks = tuple(name for name in files if get_array(name).origin in ("masks", "objects"))
    readers: list[RowReader] = []
    if of_masks and video.labels.is_filled:
        is_missing = {name: [not file for file in files[name]] for name in of_masks}
        readers.append(mask_rows.EmptyRows(is_missing))
    if of_masks and cut_outs.is_lossy(encoding):
        frames = decode.plan_decoding(video, start, stop, ["img"])
        masks = mask_matching.number_masks(video.labels)[start:stop]
        readers.append(mask_rows.CutOutRows(frames, masks, of_masks, encoding))
        files = {name: urls for name, urls in files.items() if name not in of_masks}
    # only vectors are looked up by the name of their frame
    return [*readers, plan_file_rows([""] * (stop - start), files, video.size, encoding)]


def _describe_part(
    videos: Sequence[ScannedVideo], settings: DecodeSettings
) -> inheritance.StoredPart:
    """Return how the frames were selected: before they were unpacked, and by the settings."""
    selections: tuple[Selection, ...] = ()
    ends = {}
    for video in videos:
        record = inheritance.FolderRecord.model_validate_json(video.frames.record or "{}")
        selections = selections or record.selections or ()
        if record.ends is not None:
            ends[video.name] = tuple(name for name in video.list_names() if name in record.ends)
        elif video.labels.ends is not None:
            ends[video.name] = video.labels.ends
    total = sum(video.frames.total for video in videos)
    if total > sum(video.count for video in videos):
        option = f"--stride {settings.stride}" if settings.stride else f"--fps {settings.fps:g}"
        selections += (Selection(option=option, of_frames=total),)
    return inheritance.StoredPart(selections=selections or None, ends=ends)


_list_sources = lru_cache(maxsize=1)(
    mask_matching.list_sources
)  # the tasks of a video follow each other
