"""`SegmentedSource`: recordings of which each row of a table becomes a video of the store.

A table speaks only for the recordings that it names, or has named before. A stored segment of one
of these is dropped once its row is gone, while the store's other videos stay. Each recording has
one table: the last that was given with `--segments` and names it. A table without the column
`video` has one recording; if it is given for another, the first one keeps its rows without a table.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace

import numpy as np

from vsodpipe.datasets import segments
from vsodpipe.datasets.attributes import table_file
from vsodpipe.datasets.discovery import locations
from vsodpipe.datasets.segments import SegmentRow
from vsodpipe.errors import DataError, UsageError, counted, few
from vsodpipe.io import video as video_files
from vsodpipe.io.files import shorten_location
from vsodpipe.pack.source import (
    BadVideo,
    ListContext,
    Listing,
    SourceAttributes,
    SourceSample,
    VideoOutline,
)
from vsodpipe.pack.sources.decoded import (
    conventions,
    listing,
    outlines,
    recordings,
    sampling,
    scan,
    segment_scan,
)
from vsodpipe.pack.sources.decoded.decoded_source import CollectedVideos
from vsodpipe.pack.sources.decoded.row_assignment import AssignedRow, OpenTable, RowAssigner
from vsodpipe.pack.sources.decoded.segment_scan import RecordingRequest, RecordingScanner
from vsodpipe.pack.sources.decoded.watched_source import WatchedSource
from vsodpipe.pack.sources.kept_out import keep_out
from vsodpipe.pack.writer.rows import RowReader
from vsodpipe.provenance.records.mask_choices import contains
from vsodpipe.provenance.records.removed_videos import RemovedVideo
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.provenance.records.segment_tables import SegmentTable
from vsodpipe.provenance.records.store_entries import record_removal
from vsodpipe.redaction import redact
from vsodpipe.runtime.cores import choose_threads
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.settings import Size

MAX_NOTES = 10
"""Notes on single rows and recordings that are shown."""


@dataclass(frozen=True, kw_only=True)
class SegmentedSource(WatchedSource):
    """`videos` are the recordings, of which the `opened` tables name the segments."""

    opened: Sequence[OpenTable]
    is_table_named: bool
    """Whether the command has `--segments`, whose table may take recordings from other tables."""
    is_named: Callable[[str], bool]
    """Returns whether the user has named the recording at a URL, rather than a remembered table."""
    _new_tables: list[SegmentTable] = field(default_factory=list, init=False, compare=False)
    """What `describe` records in place of `tables`."""
    _parsed: list[OpenTable] = field(default_factory=list, init=False, compare=False)
    _assigned: list[AssignedRow] = field(default_factory=list, init=False, compare=False)

    def list_videos(self, context: ListContext[ScannedVideo]) -> Listing[ScannedVideo]:
        listing = super().list_videos(context)
        has_same_tables = self._new_tables == self._complete_old_tables(context.stored)
        return replace(listing, is_stored=listing.is_stored and has_same_tables)

    def collect_attributes(
        self, videos: Sequence[ScannedVideo], reporter: Reporter
    ) -> SourceAttributes:
        """Add the further columns of the tables to the attributes of the recordings."""
        stored = {(video.name, video.segment) for video in videos}
        rows = [e.row for e in self._assigned if (e.row.name, e.row.segment) in stored]
        parts = []
        for table in self._parsed:
            columns, positions, conflict = segments.parse_further_columns(
                table.source, reporter.say
            )
            if conflict:
                reporter.warn(conflict)
            by_video = {row.name: positions[row.place] for row in rows if row.place in positions}
            parts.append(table_file.select_rows(columns, by_video))
        return replace(super().collect_attributes(videos, reporter), segments=parts)

    def _list_tables(self) -> Sequence[SegmentTable]:
        return self._new_tables

    def _collect_videos(
        self, context: ListContext[ScannedVideo], moves: Mapping[str, str]
    ) -> CollectedVideos:
        tables = [
            table.follow_moves(moves) for table in self._complete_old_tables(context.stored, moves)
        ]
        table_by_url = {url: table.file for table in tables for url in table.recordings or ()}
        assigner = self._make_assigner(table_by_url, context.stored, context.removed_earlier)
        assigner.moved_urls = set(moves.values())
        self._parsed[:] = assigner.parse_tables(self.opened, context.reporter.say)
        assigned = assigner.assign_rows(self._parsed)
        self._assigned[:] = assigned
        for note in assigner.notes:
            context.reporter.say(f"note: {note}")
        single_files = {t.record.file for t in self.opened if t.is_for_one_recording}
        assigned_urls = {redact(entry.url) for entry in assigned}
        table_by_url = {
            url: file
            for url, file in table_by_url.items()
            if url in assigned_urls or not (self.is_table_named and file in single_files)
        }
        opened_files = {table.record.file for table in self.opened}
        described_urls = {entry.url for entry in assigned} | {
            url for url in self._by_url if table_by_url.get(redact(url)) in opened_files
        }
        described_urls &= self._by_url.keys()

        removed = self._list_removed_rows(assigned, described_urls, context)
        wanted = [e for e in assigned if RemovedVideo(e.row.name, redact(e.url)) not in removed]
        requests = self._plan_requests(wanted, described_urls, table_by_url, context)
        scanned, skipped = self._scan_recordings(requests, context)
        described_urls -= {bad.url for bad in skipped}
        videos = self._merge_segments(scanned, wanted, described_urls, context)

        self._report_unused(videos, assigned, context.reporter)
        self._check_takeovers(videos, table_by_url, context)
        table_by_url |= {redact(entry.url): entry.table for entry in assigned}
        used_urls = [*(video.url for video in videos if video.segment), *(e.url for e in assigned)]
        self._new_tables[:] = self._update_tables(tables, table_by_url, map(redact, used_urls))
        if context.is_rebuilt:
            videos = self._rescan_unlisted(videos, context)
        return CollectedVideos(videos, [*skipped, *assigner.bad_rows], removed)

    def _make_assigner(
        self,
        table_by_url: Mapping[str, str],
        stored: Sequence[ScannedVideo] = (),
        removed: Collection[RemovedVideo] = (),
    ) -> RowAssigner:
        return RowAssigner(
            videos=self._by_url,
            named_urls=set(filter(self.is_named, self._by_url)),
            table_by_url=table_by_url,
            is_table_named=self.is_table_named,
            skip_bad=self.skip_bad,
            stored=stored,
            removed=removed,
        )

    def _complete_old_tables(
        self, stored: Sequence[ScannedVideo], moves: Mapping[str, str] = {}
    ) -> list[SegmentTable]:
        """Return the stored tables. Those of earlier releases get recordings by their sources."""
        old_urls = {new: old for old, new in moves.items()}
        urls = {old_urls.get(url := redact(v.url), url) for v in stored if v.segment}
        urls -= {url for table in self.tables for url in table.recordings or ()}
        opened_files = {table.record.file for table in self.opened}
        tables = []
        for table in reversed(self.tables):
            if table.recordings is None:
                own = {url for url in urls if any(contains(s, url) for s in table.sources)}
                if not own and table.file in opened_files:  # its sources are lists or patterns
                    own = urls.intersection(map(redact, self._by_url))
                urls -= own
                table = table.model_copy(update={"recordings": sorted(own) or None})
            tables.append(table)
        return tables[::-1]

    def _update_tables(
        self, tables: Sequence[SegmentTable], table_by_url: Mapping[str, str], urls: Iterable[str]
    ) -> list[SegmentTable]:
        """Return the tables to record, each with its recordings among `urls`, if it has any."""
        urls_by_file = defaultdict(list)
        for url in sorted(table_by_url.keys() & urls):
            urls_by_file[table_by_url[url]].append(url)
        by_file = {table.file: table for table in (*tables, *(t.record for t in self.opened))}
        updated = []
        for file, table in by_file.items():
            if urls_by_file[file]:
                updated.append(table.model_copy(update={"recordings": urls_by_file[file]}))
            elif table.recordings is None:
                updated.append(table)
        return updated

    def _list_removed_rows(
        self,
        assigned: Sequence[AssignedRow],
        described_urls: Collection[str],
        context: ListContext[ScannedVideo],
    ) -> set[RemovedVideo]:
        """Return the videos that stay out. A segment is forgotten once its row is gone."""
        rows = {RemovedVideo(entry.row.name, redact(entry.url)) for entry in assigned}
        stored = {
            record_removal(v) if context.is_removed(v.name) else RemovedVideo(v.name, redact(v.url))
            for v in context.stored
        }
        earlier = {video for video in context.removed_earlier if video in rows}
        # A set keeps the first of equal videos, and a row does not know its content.
        removed = {v for v in (*stored, *earlier, *rows) if context.is_removed(v.name)}
        removed |= keep_out(earlier - removed, context, has_changed=self._has_changed)

        described = set(map(redact, described_urls))
        without_row = set(context.removed_earlier) - rows
        removed |= {video for video in without_row if video.url not in described}
        _warn_of_edited_rows(without_row - removed, rows - stored - removed, context.reporter)
        return {video for video in removed if video in rows or video.url not in described}

    def _merge_segments(
        self,
        scanned: dict[str, ScannedVideo],
        assigned: Sequence[AssignedRow],
        described_urls: Collection[str],
        context: ListContext[ScannedVideo],
    ) -> list[ScannedVideo]:
        """Return the stored videos that stay or were scanned again, and then the new segments."""
        rows = {entry.row.name: entry.row for entry in assigned}
        videos = []
        for stored in (video for video in context.stored if not context.is_removed(video.name)):
            if new := scanned.pop(stored.name, None):
                is_same = (
                    stored.url in described_urls or stored.frames.content == new.frames.content
                )
                if not (is_same and stored.segment) and stored.url != new.url:
                    raise DataError(
                        f"{rows[new.name].place}: the store has another video {new.name}, of "
                        f"{stored.url}. Choose another name."
                    )
                videos.append(new)
            elif not (stored.segment and stored.url in described_urls):
                videos.append(stored)
        return videos + [scanned[name] for name in rows if name in scanned]

    def _report_unused(
        self, videos: Sequence[ScannedVideo], assigned: Sequence[AssignedRow], reporter: Reporter
    ) -> None:
        """Name the recordings that no table has, and those that the store also has as a whole."""
        used_urls = {entry.url for entry in assigned} | {v.url for v in videos if v.segment}
        if without_row := [video.name for video in self.videos if video.url not in used_urls]:
            files = [table.file for table in self.opened]
            reporter.say(
                f"note: {few(files)} {'has' if len(files) == 1 else 'have'} no row for "
                f"{counted(len(without_row), 'recording')}, left out: {few(without_row)}"
            )
        if whole := [v.name for v in videos if not v.segment and v.url in self._by_url]:
            reporter.warn(
                f"the store also keeps {few(whole)} as a whole. To take a video out, add --remove."
            )

    def _check_takeovers(
        self,
        videos: Sequence[ScannedVideo],
        table_by_url: Mapping[str, str],
        context: ListContext[ScannedVideo],
    ) -> None:
        """Raise UsageError if segments would go because another table names their recording."""
        names = {video.name for video in videos}
        dropped = defaultdict(list)
        for video in context.stored:
            if video.segment and video.name not in names and not context.is_removed(video.name):
                dropped[table_by_url.get(redact(video.url))].append(video.name)
        opened_files = {table.record.file for table in self.opened}
        for file, lost in dropped.items():
            if file is not None and file not in opened_files:
                raise UsageError(
                    f"{self.opened[-1].file} would replace the segments {few(lost)} of "
                    f"{shorten_location(file)}, as it names their recording too. Put the rows of "
                    "one recording into one table, or give these segments up with --remove."
                )

    def _plan_requests(
        self,
        assigned: Sequence[AssignedRow],
        described_urls: Collection[str],
        table_by_url: Mapping[str, str],
        context: ListContext[ScannedVideo],
    ) -> list[RecordingRequest]:
        rows, stored = defaultdict(list), defaultdict(list)
        for url, row, _ in assigned:
            rows[url].append(row)
        for video in context.stored:
            if video.segment and not context.is_removed(video.name):
                stored[video.url].append(video)
        for url in stored.keys() & self._by_url.keys():
            has_table = url in described_urls or redact(url) in table_by_url
            if not has_table and recordings.has_unchanged_source(stored[url][0]):
                rows[url] = _restore_rows(stored[url])  # its masks may have been corrected
        requests = [
            RecordingRequest(v, rows[v.url], stored[v.url]) for v in self.videos if rows[v.url]
        ]
        if context.is_rebuilt:  # the segments of other tables get the new settings too
            others = [
                videos[0]
                for url, videos in stored.items()
                if url not in described_urls and not (url in self._by_url and rows[url])
            ]
            for unlabelled in listing.to_found_videos(others):
                source = self._by_url.get(unlabelled.url, unlabelled)
                needs_frames = rows[source.url] and not context.can_copy
                if not (needs_frames or recordings.is_available(source)):
                    continue  # its segments are copied, or set aside
                videos = stored[source.url]
                if videos[0].labels.has_layout_masks:
                    source = listing.add_dataset_masks(source)
                requests.append(RecordingRequest(source, _restore_rows(videos), videos))
        return requests

    def _scan_recordings(
        self, requests: Sequence[RecordingRequest], context: ListContext[ScannedVideo]
    ) -> tuple[dict[str, ScannedVideo], list[BadVideo]]:
        """Scan the recordings on the cluster. Return the segments by name, and bad recordings."""
        videos: dict[str, ScannedVideo] = {}
        skipped: list[BadVideo] = []
        notes: list[str] = []
        moved: list[str] = []
        count = sum(len(request.rows) for request in requests)
        sources = conventions.settle_masks([r.source for r in requests], self.masks, context)
        requests = [r._replace(source=s) for r, s in zip(requests, sources, strict=True)]
        with context.reporter.task(f"scan {self.dataset}", count, "segment") as counter:
            results = context.cluster.map_unordered(
                RecordingScanner(self.settings, self.masks, context.is_rebuilt, self.skip_bad),
                requests,
                advance=counter.advance,
                list_files=lambda r: scan.list_files([scan.ScanRequest(r.source, None, None)]),
                threads=choose_threads(scan.THREAD_BYTES),
            )
            with closing(results):
                for result in results:
                    if result.bad and not self.skip_bad:
                        raise DataError(
                            f"{result.bad.reason} To go on without bad videos: --skip-bad."
                        )
                    skipped += [result.bad] if result.bad else result.bad_rows
                    for video in result.videos:
                        if (other := videos.setdefault(video.name, video)) is not video:
                            raise DataError(
                                f"{video.name}: names segments of both {other.url} and "
                                f"{video.url}. Choose another name in one table."
                            )
                    notes += result.notes
                    moved += result.moved
        if moved:
            context.reporter.say(
                f"note: {counted(len(moved), 'stored row')} now get other frames, as a time within "
                f"a millisecond of a frame means that frame: {few(moved, MAX_NOTES)}"
            )
        for note in notes[:MAX_NOTES]:
            context.reporter.say(f"note: {note}")
        if len(notes) > MAX_NOTES:
            context.reporter.say(f"note: {len(notes) - MAX_NOTES} such notes are not shown")
        return videos, sorted(skipped, key=lambda bad: bad.url)

    def take_sample(self, frames: int) -> SourceSample:
        """Return the sample of a dry run. The headers of the recordings give the frame counts."""
        rows_by_url = self._group_rows(stored=())
        if not rows_by_url:
            raise DataError(
                f"{self.opened[-1].file}: names none of the recordings. Check its rows."
            )
        counts: dict[tuple[int, int], float] = defaultdict(float)
        for url, rows in rows_by_url.items():
            count_by_name, size, reader = self._measure_rows(url, rows, frames)
            counts[size] += sum(count_by_name.values())
        row_count = sum(map(len, rows_by_url.values()))
        return SourceSample(row_count, counts, self.settings.computed_arrays, size, [reader])

    def _bound_new_frames(self, stored: Sequence[ScannedVideo]) -> int:
        longest = max(map(outlines.bound_frames, self.videos), default=0)
        return longest * sum(len(table.rows or table.source.rows) for table in self.opened)

    def outline_videos(self, stored: Sequence[ScannedVideo]) -> list[VideoOutline]:
        """Return the segments that the store is to have, by the headers of their recordings."""
        stored = self.locate_sources(stored)
        segments = {video.name: video.segment for video in stored}
        rows_by_url = self._group_rows(stored)
        names = {row.name for rows in rows_by_url.values() for row in rows}
        by_name = {
            video.name: VideoOutline(video.name, video.size, video.count, is_stored=True)
            for video in stored
            if video.name in names or video.url not in rows_by_url
        }
        for url, rows in rows_by_url.items():
            if new_rows := [row for row in rows if row.segment != segments.get(row.name)]:
                with suppress(DataError):  # the scan reports a bad recording
                    counts, size, _ = self._measure_rows(url, new_rows, 1)
                    by_name |= {n: VideoOutline(n, size, round(counts[n])) for n in counts}
        return [outline for outline in by_name.values() if outline.count]

    def _group_rows(self, stored: Sequence[ScannedVideo]) -> dict[str, list[SegmentRow]]:
        """Return the rows of the opened tables by the URL of their recording."""
        rows_by_url: dict[str, list[SegmentRow]] = {}
        table_by_url = {url: t.file for t in self.tables for url in t.recordings or ()}
        assigner = self._make_assigner(table_by_url, stored)
        for url, row, _ in assigner.assign_rows(assigner.parse_tables(self.opened, lambda _: None)):
            rows_by_url.setdefault(url, []).append(row)
        return rows_by_url

    def _measure_rows(
        self, url: str, rows: Sequence[SegmentRow], max_frames: int
    ) -> tuple[dict[str, float], Size, RowReader]:
        """Do the same as `measure_video`, but return the number of frames of each row."""
        video = self._by_url[url]
        whole_count, size, reader = sampling.measure_video(video, self.settings, max_frames)
        if length := len(video.frames):
            spans = segment_scan.RowLocator(self.skip_bad).locate_in_folder(video, rows)
        else:
            location = locations.locate_file(url, video.stamp or locations.read_stamp(url))
            length = video_files.length(location)
            numbers = np.arange(length)
            times = numbers / video_files.rate(location)
            segments = (row.segment for row in rows)
            spans = {s: s.locate(times if s.is_timed else numbers) for s in segments}
        share = whole_count / max(1, length)
        return {row.name: share * len(spans.get(row.segment, ())) for row in rows}, size, reader


def _restore_rows(videos: Sequence[ScannedVideo]) -> list[SegmentRow]:
    return [SegmentRow(video.name, video.name, video.segment) for video in videos if video.segment]


def _warn_of_edited_rows(
    forgotten: Collection[RemovedVideo], added: Collection[RemovedVideo], reporter: Reporter
) -> None:
    """Warn if a removed segment may return, since its default name changes with its bounds."""
    urls = {video.url for video in forgotten} & {video.url for video in added}
    old, new = (sorted(v.name for v in videos if v.url in urls) for videos in (forgotten, added))
    if urls:
        reporter.warn(
            f"the table no longer has {few(old)}, which --remove had taken out, but adds "
            f"{few(new)} from the same recording. To keep a row out, delete it or repeat --remove."
        )
