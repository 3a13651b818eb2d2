"""`SegmentedSource`: recordings of which each row of a table becomes a video of the store.

The table describes the recordings of the command completely. So a stored segment of one of them is
dropped once its row is gone, while the store's other videos stay.
"""

import os
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, replace

import numpy as np

from vsodpipe.datasets.discovery import locations, video_lists
from vsodpipe.datasets.segments import SegmentRow
from vsodpipe.errors import DataError, counted, few, similar
from vsodpipe.io import video as video_files
from vsodpipe.io.text import make_name_key
from vsodpipe.pack.source import BadVideo, ListContext, SourceSample
from vsodpipe.pack.sources.decoded import listing, scan, segment_scan
from vsodpipe.pack.sources.decoded.naming import clean_name
from vsodpipe.pack.sources.decoded.segment_scan import RecordingRequest, RecordingScanner
from vsodpipe.pack.sources.decoded.watched_source import WatchedSource
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.runtime.cores import choose_threads

MAX_NOTES = 10
"""Notes on single rows and recordings that are shown."""


@dataclass(frozen=True, kw_only=True)
class SegmentedSource(WatchedSource):
    """`videos` are the recordings, and `rows` those of the file `table`."""

    table: str
    rows: Sequence[SegmentRow]

    def _collect_videos(
        self, context: ListContext[ScannedVideo]
    ) -> tuple[list[ScannedVideo], list[BadVideo]]:
        assigned = list(self._assign_rows(context.stored))
        requests = self._plan_requests(
            [pair for pair in assigned if not context.is_removed(pair[1].name)], context
        )
        scanned, skipped = self._scan_recordings(requests, context)
        used_urls = {url for url, _ in assigned}
        if without_row := [video.name for video in self.videos if video.url not in used_urls]:
            context.reporter.say(
                f"note: {self.table} has no row for {counted(len(without_row), 'recording')}, left "
                f"out: {few(without_row)}"
            )

        described_urls = self._by_url.keys() - {bad.url for bad in skipped}
        rows = {row.name: row for _, row in assigned}
        videos = []
        for stored in (video for video in context.stored if not context.is_removed(video.name)):
            if new := scanned.pop(stored.name, None):
                is_same = stored.url in self._by_url or stored.frames.content == new.frames.content
                if not (is_same and stored.segment) and stored.url != new.url:
                    raise DataError(
                        f"{rows[new.name].place}: the store has another video {new.name}, of "
                        f"{stored.url}. Choose another name."
                    )
                videos.append(new)
            elif not (stored.segment and (stored.url in described_urls or context.is_rebuilt)):
                videos.append(stored)
        videos += [scanned[name] for name in rows if name in scanned]
        if whole := [v.name for v in videos if not v.segment and v.url in self._by_url]:
            context.reporter.warn(
                f"the store also keeps {few(whole)} as a whole. To take a video out, add --remove."
            )
        return self._rescan_unlisted(videos, context) if context.is_rebuilt else videos, skipped

    def _assign_rows(self, stored: Sequence[ScannedVideo]) -> Iterator[tuple[str, SegmentRow]]:
        """Yield the URL of each row's recording, and the row with its names. Raises DataError."""
        # A recording may be deleted once its segments are packed.
        recordings = {v.url: v.segment.recording for v in stored if v.segment}
        name_counts = Counter(video.name for video in self.videos)
        recordings = {url: name for url, name in recordings.items() if name not in name_counts}
        for video in self.videos:
            prefix = f"{video.path.parent.name}-" if name_counts[video.name] > 1 else ""
            recordings[video.url] = clean_name(prefix + video.name)
        urls_by_alias = defaultdict(set)
        for url, name in recordings.items():
            parts = locations.to_path(url).parts
            for alias in (url, name, *("/".join(parts[n:]) for n in range(1, len(parts)))):
                urls_by_alias[make_name_key(alias)].add(url)

        stored_rows = {(video.name, video.segment) for video in stored}
        places: dict[str, str] = {}
        for row in self.rows:
            written = row.segment.recording
            beside_table = video_lists.locate_entry(self.table, written)
            urls = urls_by_alias[
                make_name_key(written.replace("\\", "/").removeprefix("./").rstrip("/"))
            ]
            if beside_table in recordings or (not urls and os.path.abspath(written) in recordings):
                urls = {beside_table if beside_table in recordings else os.path.abspath(written)}
            if len(urls) > 1:
                raise DataError(
                    f"{row.place}: {written} may be {few(sorted(urls))}. Write its folder too."
                )
            if not urls:
                names = sorted(recordings.values())
                hint = similar(locations.to_path(written).stem, names) or f"There are {few(names)}."
                raise DataError(
                    f"{row.place}: {written} is not among the recordings. {hint.strip()}"
                )
            (url,) = urls
            segment = replace(row.segment, recording=recordings[url])
            name = clean_name(row.name or segment.default_name)
            if url not in self._by_url and (name, segment) not in stored_rows:
                raise DataError(f"{row.place}: {url} is gone or not named. Restore or name it.")
            if (first := places.setdefault(name, row.place)) != row.place:
                line = first.rpartition(", ")[2]
                raise DataError(
                    f"{row.place}: has the name {name} of {line}. Name each segment once."
                )
            yield url, SegmentRow(row.place, name, segment)

    def _plan_requests(
        self, assigned: Sequence[tuple[str, SegmentRow]], context: ListContext[ScannedVideo]
    ) -> list[RecordingRequest]:
        rows, stored = defaultdict(list), defaultdict(list)
        for url, row in assigned:
            rows[url].append(row)
        for video in context.stored:
            if video.segment and not context.is_removed(video.name):
                stored[video.url].append(video)
        requests = [
            RecordingRequest(v, rows[v.url], stored[v.url]) for v in self.videos if rows[v.url]
        ]
        if context.is_rebuilt:  # the segments of other tables get the new settings too
            others = [videos[0] for url, videos in stored.items() if url not in self._by_url]
            for source in listing.to_found_videos(others):
                videos = stored[source.url]
                own_rows = [SegmentRow(v.name, v.name, v.segment) for v in videos if v.segment]
                if videos[0].labels.has_layout_masks:
                    source = listing.add_dataset_masks(source)
                requests.append(RecordingRequest(source, own_rows, videos))
        return requests

    def _scan_recordings(
        self, requests: Sequence[RecordingRequest], context: ListContext[ScannedVideo]
    ) -> tuple[dict[str, ScannedVideo], list[BadVideo]]:
        """Scan the recordings on the cluster. Return the segments by name, and bad recordings."""
        videos: dict[str, ScannedVideo] = {}
        skipped = []
        notes: list[str] = []
        count = sum(len(request.rows) for request in requests)
        with context.reporter.task(f"scan {self.dataset}", count, "segment") as counter:
            results = context.cluster.map_unordered(
                RecordingScanner(self.settings, self.masks, context.is_rebuilt),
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
                    skipped += [result.bad] if result.bad else []
                    videos |= {video.name: video for video in result.videos}
                    notes += result.notes
        for note in notes[:MAX_NOTES]:
            context.reporter.say(f"note: {note}")
        if len(notes) > MAX_NOTES:
            context.reporter.say(f"note: {len(notes) - MAX_NOTES} such notes are not shown")
        return videos, sorted(skipped, key=lambda bad: bad.url)

    def take_sample(self, frames: int) -> SourceSample:
        """Return the sample of a dry run. The headers of the recordings give the frame counts."""
        rows_by_url = defaultdict(list)
        for url, row in self._assign_rows(()):
            rows_by_url[url].append(row)
        counts: dict[tuple[int, int], float] = defaultdict(float)
        for url, rows in rows_by_url.items():
            video = self._by_url[url]
            whole_count, size, reader = self._measure_video(video, frames)
            if length := len(video.frames):
                spans = segment_scan.locate_in_folder(video, rows, [])
            else:
                location = locations.locate_file(url, video.stamp or locations.read_stamp(url))
                length = video_files.length(location)
                numbers = np.arange(length)
                times = numbers / video_files.rate(location)
                spans = [r.segment.locate(times if r.segment.is_timed else numbers) for r in rows]
            counts[size] += whole_count * sum(map(len, spans)) / max(1, length)
        return SourceSample(len(self.rows), counts, self.settings.computed_arrays, size, [reader])
