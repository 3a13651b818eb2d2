"""`DecodedSource`: video files and folders of frames, which get their flow while they are packed.

`list_videos` scans the videos of the command for their length, cuts and masks, and merges them with
the videos of the existing store. A scan is reused if the file's stamp (size and time) is unchanged.
`plan_readers` then creates the readers that decode the missing shards. `pack/source.py` explains
the interface.
"""

import math
import os
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from typing import Any, NamedTuple

from vsodpipe import record_files
from vsodpipe.attribute_table import AttributeTable
from vsodpipe.datasets.attributes import dataset_file, matching, table_file
from vsodpipe.datasets.discovery import settling
from vsodpipe.datasets.discovery.found import FoundVideo, warn_of_conversion
from vsodpipe.datasets.left_out import report_losses
from vsodpipe.errors import DataError
from vsodpipe.flows import Engine
from vsodpipe.io.derived import Record
from vsodpipe.manifest import inheritance
from vsodpipe.manifest.schema import Selection
from vsodpipe.pack.source import (
    BadVideo,
    ListContext,
    Listing,
    Provenance,
    SourceAttributes,
    SourceSample,
    VideoOutline,
)
from vsodpipe.pack.sources.decoded import (
    checks,
    conventions,
    cut_rule,
    decode,
    label_arrays,
    listing,
    naming,
    outlines,
    sampling,
    scan,
)
from vsodpipe.pack.sources.decoded.credentials import Credentials, redact_video
from vsodpipe.pack.sources.decoded.label_readers import plan_label_readers
from vsodpipe.pack.sources.decoded.label_reading import MaskSettings
from vsodpipe.pack.sources.decoded.recordings import (
    drop_left_labels,
    has_other_content,
    has_unchanged_source,
    locate_recordings,
)
from vsodpipe.pack.sources.inherited_attributes import inherit_attributes
from vsodpipe.pack.sources.kept_out import keep_out
from vsodpipe.pack.writer.rows import ReadContext, RowReader
from vsodpipe.provenance import video_places
from vsodpipe.provenance.records import source_list
from vsodpipe.provenance.records.converted_labels import fingerprint_export
from vsodpipe.provenance.records.removed_videos import RemovedVideo
from vsodpipe.provenance.records.scanned import Labels, ScannedVideo
from vsodpipe.provenance.records.store_entries import record_removal
from vsodpipe.provenance.records.store_record import DecodeSettings, read_cuts_setting
from vsodpipe.redaction import redact
from vsodpipe.runtime.cluster import split_tasks
from vsodpipe.runtime.cores import choose_threads
from vsodpipe.runtime.option_fields import NONE
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.settings import check_frame_count, check_video_count
from vsodpipe.updates.name_patterns import check_removal
from vsodpipe.updates.record import MASKS, vacate_path

MAX_VIDEOS_PER_TASK = 64
"""Maximum videos that one task scans."""
_UNDO_REMOVAL = "pack that video alone into the store"


class CollectedVideos(NamedTuple):
    """All videos that the store is to have, the bad ones, and those that `--remove` keeps out."""

    videos: list[ScannedVideo]
    skipped: list[BadVideo]
    removed: set[RemovedVideo]


@dataclass(frozen=True, kw_only=True)
class DecodedSource:
    """Videos that are decoded for a store; a `PackSource`. New ones follow the stored ones."""

    dataset: str
    split: str | None
    url: str
    """The store, relative to which the paths are recorded."""
    videos: Sequence[FoundVideo]
    settings: DecodeSettings
    get_engine: Callable[[], Engine] | None = None
    """Returns the flow engine of the calling process or worker; None if no flow is computed."""
    engine: Engine | None = None
    """The engine of the main process, which is timed for the advice on speed."""
    masks: MaskSettings = MaskSettings()
    keep_unlisted: bool = True
    """Whether to keep videos of the store that are not among the `videos`."""
    reviews_store: bool = True
    """Whether to report the absent videos and the masks of the whole store.

    False if the command looks for no videos, or a further one follows.
    """
    is_recalled: bool = False
    """Whether the store has named the `videos`, so that this restores no removed one."""
    gone_urls: Collection[str] = ()
    """The stored URLs that the listing of their folder no longer has."""
    skip_bad: bool = False
    unreadable: Mapping[str, BadVideo] = field(default_factory=dict)
    """Videos of a dataset that could not even be listed, by name."""
    default_url: str | None = None
    """The URL of the store if it has its default name; None with `--out`."""
    remote_list: source_list.SourceList | None = None
    """The list of sources that the plan has downloaded from a store with `remote_metadata`."""
    remote_metadata: Mapping[str, Any] | None = None
    attribute_file: str | None = None
    """The `attributes.csv` of the dataset that the videos are in."""
    is_cheap: bool = field(default=False, init=False)

    @property
    def context(self) -> ReadContext:
        """The settings and the engine."""
        return ReadContext(self.settings, self.get_engine)

    @cached_property
    def _credentials(self) -> Credentials:
        return Credentials(self.videos)

    def load_stored(self, url: str, metadata: Mapping[str, Any]) -> list[ScannedVideo]:
        """Return the videos of the existing store at `url`."""
        if self.remote_list is not None and metadata == self.remote_metadata:
            return self.remote_list.load_all()
        return source_list.load_videos(url)

    def locate_sources(self, stored: Sequence[ScannedVideo]) -> list[ScannedVideo]:
        """Return stored videos with the paths at which this command finds their recordings."""
        restored = list(map(self._credentials.restore_video, stored))
        return locate_recordings(restored, self.videos).videos

    def _follow_moves(
        self, context: ListContext[ScannedVideo]
    ) -> tuple[ListContext[ScannedVideo], dict[str, str]]:
        """Return the context with the present paths of its videos, and old URL -> new URL."""
        located, removed, moves = locate_recordings(
            context.stored, self.videos, context.removed_earlier
        )
        stored = drop_left_labels(context.stored, located, self.videos)
        if self.masks.masks == NONE:
            stored = [replace(v, labels=Labels()) if v.url in self._by_url else v for v in stored]
        is_removed = naming.add_present_names(context.is_removed, stored)
        return replace(
            context, stored=stored, removed_earlier=removed, is_removed=is_removed
        ), moves

    def list_videos(self, context: ListContext[ScannedVideo]) -> Listing[ScannedVideo]:
        """Return the videos that the store is to have.

        A stored video whose file has gone bad stays as it is.
        """
        # Earlier versions recorded the passwords of URLs, which an update removes.
        has_secrets = any(redact_video(video) != video for video in context.stored)
        context = replace(
            context, stored=list(map(self._credentials.restore_video, context.stored))
        )

        self._check_headers(context)
        exports = _fingerprint_exports(self.videos)
        located, moves = self._follow_moves(context)
        videos, skipped, removed = self._collect_videos(located, moves)
        whole_videos = (video for video in (*located.stored, *videos) if not video.segment)
        check_removal(context.is_removed, {video.name: video.url for video in whole_videos})
        check_video_count(len(videos))
        unread = _select_unread(videos, located.stored) if context.is_rebuilt else []
        failed = context.failed
        skipped += [BadVideo(v.url, failed[v.name]) for v in videos if v.name in failed]
        for position, video in enumerate(videos):
            if (found := (video.url, dict(video.labels.hashes).get(MASKS, ""))) in exports:
                videos[position] = replace(video, export=exports[found])
        old_videos = {} if context.is_rebuilt else {video.name: video for video in context.stored}
        videos = [
            old_videos[video.name] if video.name in failed else video
            for video in videos
            if video.name not in failed or video.name in old_videos
        ]
        videos = [
            scan.add_pixel_ratio(v) if v.url in self._by_url or context.is_rebuilt else v
            for v in videos
        ]
        videos = cut_rule.apply_cut_rule(videos, self.settings, self._by_url, context.reporter)
        if self.reviews_store:
            others = [*self._by_url, *(video.url for video in removed)]
            videos = self._correct_absent(videos, others, context)
        videos = label_arrays.complete_arrays(videos)

        if not self.videos and not self.unreadable:  # `pack STORE --remove` keeps the old list
            skipped = [
                BadVideo(entry["video"], entry["reason"]) for entry in context.metadata["skipped"]
            ]
        skipped = [BadVideo(redact(bad.url), redact(bad.reason)) for bad in skipped]
        is_stored = (
            not context.is_rebuilt
            and not has_secrets
            and videos == context.stored
            and read_cuts_setting(context.metadata) == self.settings.cuts
            and [bad.as_record() for bad in skipped] == context.metadata.get("skipped")
        )

        report_losses(checks.count_arrays(videos, self._by_url), context.reporter)
        if videos and not is_stored:
            checks.check_masks(videos, located.stored, context.is_forced)
            checks.warn_of_lost_masks(videos, located.stored, context.reporter)
            checks.report_changes(videos, context.stored, context.reporter)
            checks.warn_of_gaps(videos, context.stored, self._by_url, context.reporter)
            if self.settings.engine is not None:
                checks.report_uneven_steps(videos, context.stored, self.settings, context.reporter)
            stored_contents = {video.frames.content for video in context.stored}
            new_urls = {v.url for v in videos if v.frames.content not in stored_contents}
            warn_of_conversion((v for v in self.videos if v.url in new_urls), context.reporter)
            context.journal.save_order([redact(video.url) for video in videos])
        if self.reviews_store:
            unlisted = (video for video in videos if video.url not in self._by_url)
            absent = [v.name for v in unlisted if v.url in self.gone_urls or v.place.is_gone]
            checks.report_absent(context.journal.output.url, absent, videos, context.reporter)
        return Listing(videos, skipped, is_stored, removed, moves, {v.name for v in unread})

    def _correct_absent(
        self, videos: list[ScannedVideo], others: Sequence[str], context: ListContext[ScannedVideo]
    ) -> list[ScannedVideo]:
        """Give the absent `videos` their present masks. The videos of a dataset have no others."""
        return videos

    def _check_headers(self, context: ListContext[ScannedVideo]) -> None:
        """Raise UsageError if the headers of the videos promise more frames than a store holds."""
        stored = [] if context.is_rebuilt else context.stored
        if not outlines.has_room(stored, self._bound_new_frames(stored)):
            kept_out = {video.name for video in context.removed_earlier}
            with suppress(DataError):  # the scan reports a bad video or row
                videos = (v for v in self.outline_videos(stored) if v.name not in kept_out)
                check_frame_count(sum(v.count for v in videos if not context.is_removed(v.name)))

    def _bound_new_frames(self, stored: Sequence[ScannedVideo]) -> int:
        return sum(map(outlines.bound_frames, outlines.list_unscanned(self.videos, stored)))

    def outline_videos(self, stored: Sequence[ScannedVideo]) -> list[VideoOutline]:
        """Return the videos that the store is to have, by their headers."""
        stored = list(map(self._credentials.restore_video, stored))
        return outlines.outline_videos(
            self.videos,
            stored,
            self.keep_unlisted,
            lambda video: sampling.measure_video(video, self.settings, 1)[:2],
        )

    def _collect_videos(
        self, context: ListContext[ScannedVideo], moves: Mapping[str, str]
    ) -> CollectedVideos:
        """Scan the videos of the command, and merge them with those of the store.

        The arguments are the results of `_follow_moves`.
        """
        removed = self._list_removed(context)
        removed_urls = {video.url for video in removed}
        named_videos = [video for video in self.videos if redact(video.url) not in removed_urls]
        scanned_videos, skipped = self._scan_videos(named_videos, context, self.skip_bad)
        skipped += self.unreadable.values()
        if self.default_url is not None:
            checks.check_related(self.default_url, scanned_videos, context.stored)
        videos = self._merge_with_stored(scanned_videos, skipped, context)
        # Only now do the new videos have their names.
        removed |= {record_removal(v) for v in videos if context.is_removed(v.name)}
        videos = [video for video in videos if not context.is_removed(video.name)]
        if context.is_rebuilt:
            videos = self._rescan_unlisted(videos, context)
        # A new file at the path of a deleted one is another video.
        removed = {
            replace(v, url=vacate_path(v.url, v.name)) if _is_deleted(v.url) else v for v in removed
        }
        return CollectedVideos(videos, skipped, removed)

    def _list_removed(self, context: ListContext[ScannedVideo]) -> set[RemovedVideo]:
        """Return the videos that this command removes from the store, and those that stay out."""
        stored = (record_removal(v) for v in context.stored if context.is_removed(v.name))
        # A stored video may have moved to the path of a removed one.
        whole_videos = (video for video in context.stored if not video.segment)
        kept_urls = {redact(v.url) for v in whole_videos if not context.is_removed(v.name)}
        earlier = {video for video in context.removed_earlier if video.url not in kept_urls}
        removed = {v for v in (*stored, *earlier) if context.is_removed(v.name)}
        named_urls = {redact(video.url) for video in self.videos}
        named = {video for video in earlier if video.url in named_urls} - removed
        is_alone = not self.is_recalled and named_urls <= {video.url for video in named}
        staying_out = keep_out(
            named, context, _UNDO_REMOVAL, is_alone=is_alone, has_changed=self._has_changed
        )
        return removed | staying_out | (earlier - named)

    def _has_changed(self, removed: RemovedVideo) -> bool:
        source = self._by_url.get(self._credentials.restore_url(removed.url))
        return source is not None and has_other_content(source, removed)

    def _merge_with_stored(
        self,
        scanned_videos: Sequence[ScannedVideo],
        skipped: Sequence[BadVideo],
        context: ListContext[ScannedVideo],
    ) -> list[ScannedVideo]:
        """Return the videos of this command together with the stored videos that stay."""
        videos = naming.merge_videos(context.stored, scanned_videos, self.keep_unlisted)
        if not self.keep_unlisted and not context.is_rebuilt:
            # A video that has gone bad was not scanned, but keeps its stored version.
            bad_urls = {bad.url for bad in skipped}
            videos += [v for v in context.stored if v.url in bad_urls or v.name in self.unreadable]
        return videos

    def _scan_videos(
        self, videos: Sequence[FoundVideo], context: ListContext[ScannedVideo], skip_bad: bool
    ) -> tuple[list[ScannedVideo], list[BadVideo]]:
        """Scan `videos` on the cluster. Return the good videos in order, and the bad videos."""
        if not videos:
            return [], []
        journal = context.journal
        videos = conventions.settle_masks(videos, self.masks, context)
        reused_scans, requests = self._plan_scans(videos, context)
        results: dict[str, ScannedVideo | BadVideo] = {**reused_scans}
        scanner = scan.Scanner(journal, self.settings, self.masks, skip_bad)
        batches = split_tasks(requests, MAX_VIDEOS_PER_TASK)
        title = f"scan {self.dataset}"
        with (
            context.reporter.task(title, len(videos), "video", len(results)) as counter,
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
        # A resumed job keeps its order of videos, so that its finished shards stay valid.
        order = map(self._credentials.restore_url, journal.load_order(context.files))
        positions = {url: position for position, url in enumerate(order)}
        urls = [video.url for video in videos]
        urls.sort(key=lambda url: positions.get(url, math.inf))
        ordered = [results[url] for url in urls]
        good = [result for result in ordered if isinstance(result, ScannedVideo)]
        return good, [result for result in ordered if isinstance(result, BadVideo)]

    def _plan_scans(
        self, videos: Sequence[FoundVideo], context: ListContext[ScannedVideo]
    ) -> tuple[dict[str, ScannedVideo], list[scan.ScanRequest]]:
        """Decide which videos need a scan, given the scans of the store and of an interrupted job.

        Returns:
            The earlier scans that are still valid, by URL; and a request for each other video.
        """
        scans_by_url: dict[str, list[ScannedVideo]] = {}
        journal_scans = scan.load_scans(context.journal, self.settings, context.files)
        for scanned in map(self._credentials.restore_video, journal_scans):
            scans_by_url.setdefault(scanned.url, []).append(scanned)
        stored_by_url = {}
        for scanned in (video for video in context.stored if not video.segment):
            if context.is_rebuilt:  # the stored scan only tells where the masks are
                labels = replace(scanned.labels, stamp="")
                stored_by_url[scanned.url] = replace(scanned, labels=labels)
            else:
                stored_by_url[scanned.url] = scanned
                scans_by_url.setdefault(scanned.url, []).append(scanned)

        reused_scans = {}
        requests = []
        for video in videos:
            scans = scans_by_url.get(video.url, [])
            last_scan = next((old for old in reversed(scans) if old.stamp == video.stamp), None)
            stored_video = stored_by_url.get(video.url)
            if stored_video and stored_video.labels.has_layout_masks and not video.has_masks:
                video = listing.add_dataset_masks(video)  # it was packed with its dataset
            stored_labels = Labels()
            if stored_video and stored_video.stamp == video.stamp:
                stored_labels = stored_video.labels
            may_have_new_labels = video.masks or video.frames or self.masks.mask_arguments
            is_complete = last_scan and last_scan.frames.times and not may_have_new_labels
            if last_scan and is_complete and last_scan.labels == stored_labels:
                reused_scans[video.url] = replace(last_scan, name=video.name, pattern=video.pattern)
                continue
            if last_scan is None and scans:  # the worker reads the stamp, and compares again
                last_scan = scans[-1]
            requests.append(scan.ScanRequest(video, last_scan, stored_video))
        return reused_scans, requests

    def _rescan_unlisted(
        self, videos: Sequence[ScannedVideo], context: ListContext[ScannedVideo]
    ) -> list[ScannedVideo]:
        """Scan again the stored videos that the command has not named.

        An unreadable one stays as it is if its frames can be copied, and is dropped otherwise.
        """
        unlisted = {video.name: video for video in _select_unread(videos, context.stored)}
        whole_videos = [video for video in unlisted.values() if not video.segment]
        found_videos = list(listing.to_found_videos(whole_videos))
        scans, bad_videos = self._scan_videos(found_videos, context, skip_bad=True)
        reasons = {bad.url: bad.reason for bad in bad_videos}
        for video in () if context.can_copy else whole_videos:
            # A video whose file is intact would not be set aside, and so would lose its values.
            if video.url in reasons and has_unchanged_source(video):
                raise DataError(reasons[video.url])
        scan_by_url = {video.url: video for video in scans}
        remaining_videos = []
        for video in videos:
            if video.name in unlisted and video.url in scan_by_url and not video.segment:
                remaining_videos.append(replace(scan_by_url[video.url], name=video.name))
            elif video.name not in unlisted or context.can_copy:
                remaining_videos.append(video)
        return remaining_videos

    @cached_property
    def _by_url(self) -> dict[str, FoundVideo]:
        return {video.url: video for video in self.videos}

    def list_whole_video(self, video: ScannedVideo) -> Sequence[str] | int | None:
        """Return the length of a video file, or all frame names of a folder; None if unknown."""
        if not video.frames.files:
            return video.frames.total
        listed = self._by_url.get(video.url)
        return [frame.name for frame in listed.frames] if listed else None

    def plan_readers(
        self, video: ScannedVideo, start: int, stop: int, arrays: Collection[str]
    ) -> list[RowReader]:
        """Return readers for `arrays` of the stored frames `start` to `stop` - 1."""
        readers: list[RowReader] = []
        if computed := [array for array in arrays if array not in video.labels.arrays]:
            has_engine = self.settings.engine is not None  # which takes the native frames
            stored_size = self.settings.choose_size(video.size, video.pixel_ratio)
            needed_size = None if has_engine else stored_size
            readers.append(decode.plan_decoded_rows(video, start, stop, computed, needed_size))
        if len(computed) < len(arrays):
            readers += plan_label_readers(video, start, stop, arrays)
        return readers

    def check_unchanged(self, url: str) -> None:
        """Do nothing, since a changed source is noticed while it is read.

        The readers compare each video file with its scan.
        """

    def describe(self, listing: Listing[ScannedVideo]) -> Provenance:
        """Return the metadata that the store records about this source."""
        settings = self.settings
        arrays = settings.computed_arrays
        vectors = settings.describe_flow("raw") if "flow" in arrays else None
        # Folders of frames get fingerprints like a dataset's files, so that readers notice edits.
        inputs = {}
        for video in listing.videos:
            if video.frames.files and not video.segment:
                inputs[f"{video.name}/img"] = video.frames.content
                for array, fingerprint in video.labels.fingerprints:
                    inputs[f"{video.name}/{array}"] = fingerprint
        return Provenance(
            dataset=self.dataset,
            split=self.split,
            flow=settings.describe_flow("png") if "flow_picture" in arrays else vectors,
            vectors=vectors,
            flow_error=settings.flow_error,
            is_colored_first=False,
            part=_describe_selection(listing.videos, settings).as_metadata(),
            record=Record(
                "vsodpipe pack", {"dataset": self.dataset, **settings.as_record()}, inputs
            ),
            skipped=listing.skipped,
            files={
                record_files.SOURCE_LIST: source_list.encode_videos(
                    list(map(redact_video, listing.videos)), self.url
                )
            },
        )

    def collect_attributes(
        self, videos: Sequence[ScannedVideo], reporter: Reporter
    ) -> SourceAttributes:
        """Return where the videos came from, and the attributes of their dataset."""
        recordings = {v.name: v.segment.recording if v.segment else "" for v in videos}
        given = SourceAttributes(recordings, partial(video_places.trace_videos, videos))
        if not (file := self.attribute_file):
            return given

        def read() -> AttributeTable:
            listed = matching.VideoList(video_places.describe_places(videos), given.list_segments())
            table = table_file.read_table(file, listed.list_places())
            dataset_file.warn_of_lost_zeros(file, set(table.videos), listed.places, reporter)
            return matching.match_table(table, listed).rows.table

        names = [video.name for video in videos if video.url in self._by_url]
        return inherit_attributes(given, names, [file], read, reporter)

    def report_videos(self, videos: Sequence[ScannedVideo], reporter: Reporter) -> None:
        """Tell the user how the masks were read, and how they were paired with the frames."""
        if self.reviews_store:
            checks.report_masks(self.dataset, videos, reporter)
        checks.report_pairing(videos, self._by_url, self.masks.unlabelled, reporter)
        if self.masks.masks is not None and self.masks.masks != NONE:
            checks.report_kept_masks(videos, self._by_url, self.masks.masks, reporter)

    def take_sample(self, frames: int) -> SourceSample:
        """Return frame counts and readers of the first frames, for the estimate of a dry run.

        It reads the headers of a few videos, and leaves out masks.
        """
        return sampling.take_sample(self.videos, self.settings, frames, skip_bad=self.skip_bad)


def decodes_whole_dataset(source: object) -> bool:
    """Return whether a source of any kind decodes the videos of a dataset, and no others."""
    return isinstance(source, DecodedSource) and not source.keep_unlisted


def _fingerprint_exports(videos: Sequence[FoundVideo]) -> dict[tuple[str, str], str]:
    """Return `ScannedVideo.export` by the URL of a video and the hash of its masks, if any."""
    label_files: dict[str, set[str]] = {}
    sources = {}
    for video in videos:
        if video.masks and video.masks.origins:
            sources[video.url] = source = settling.find_source(video)
            label_files.setdefault(source, set()).update(video.masks.origins.values())
        elif len(video.searched) == 1:
            (sources[video.url],) = video.searched
    by_source = {source: fingerprint_export(source, files) for source, files in label_files.items()}
    return {
        (v.url, v.masks.original_hash if v.masks else ""): by_source[sources[v.url]]
        for v in videos
        if sources.get(v.url) in by_source
    }


def _select_unread(
    videos: Sequence[ScannedVideo], stored: Sequence[ScannedVideo]
) -> list[ScannedVideo]:
    """Return those `videos` that are taken from the store, since no scan has replaced them."""
    stored_ids = set(map(id, stored))
    return [video for video in videos if id(video) in stored_ids]


def _describe_selection(
    videos: Sequence[ScannedVideo], settings: DecodeSettings
) -> inheritance.StoredPart:
    """Return which frames of the original videos the store leaves out.

    The folders may be a selection already, and the `settings` may select again. `ends` names the
    stored frames that have a video's first or last mask, which evaluation protocols skip.
    """
    selections: tuple[Selection, ...] = ()
    ends = {}
    inner_ends = {}
    for video in videos:
        record = video.frames.inherited
        if record.inner_ends:
            inner_ends[video.name] = record.inner_ends
        selections = selections or record.selections or ()
        if record.ends is not None:
            ends[video.name] = tuple(name for name in video.list_names() if name in record.ends)
        elif video.labels.ends is not None:
            ends[video.name] = video.labels.ends
    total = sum(len(video.frames.candidates) for video in videos)
    if total > sum(video.count for video in videos):
        selections += tuple(
            Selection(option=flag, of_frames=total) for flag in settings.frame_flags
        )
    part = inheritance.StoredPart(selections=selections or None, ends=ends, inner_ends=inner_ends)
    return part.add_extents({video.name: video.extent for video in videos})


def _is_deleted(url: str) -> bool:
    """Return whether a local file is gone, but not with all its neighbours, as on another disk."""
    folder = os.path.dirname(url)
    return not os.path.exists(url) and os.path.isdir(folder) and bool(os.listdir(folder))
