"""Give each row of the tables of segments its recording and its name in the store.

What the store has comes first: a stored recording keeps its name and its rows, and a stored segment
keeps its name. A newcomer gets the longer name.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import NamedTuple, Self

from vsodpipe.datasets import owners
from vsodpipe.datasets.discovery import locations
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.discovery.recognition import clean_name
from vsodpipe.datasets.owners import Owner, VideoPlace
from vsodpipe.datasets.segments import (
    SegmentRow,
    parse_rows,
)
from vsodpipe.datasets.video_table import VideoTable
from vsodpipe.errors import DataError, counted, few, shell, similar
from vsodpipe.io.files import shorten_location
from vsodpipe.io.table_rows import Say
from vsodpipe.pack.source import BadVideo
from vsodpipe.pack.sources.decoded.naming import name_recordings
from vsodpipe.provenance.records.removed_videos import RemovedVideo
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.provenance.records.segment_tables import SegmentTable
from vsodpipe.redaction import redact

_COUNTER = re.compile(r"|0|[1-9][0-9]{0,3}")
"""An empty cell, or a number such as that of a scene, which only by chance names a recording."""


class OpenTable(NamedTuple):
    """A table that this command reads."""

    file: str
    record: SegmentTable
    source: VideoTable
    is_edited: bool
    """Whether the store remembers this file with another content."""
    rows: Sequence[SegmentRow] = ()
    """Empty until `parse_rows`."""

    @property
    def is_for_one_recording(self) -> bool:
        return self.source.video is None

    def parse_rows(self, recordings: Sequence[VideoPlace], say: Say) -> Self:
        """Return the table with its rows. Raises DataError."""
        source = self.source.fit(recordings, say)
        return self._replace(source=source, rows=parse_rows(source, say))


class AssignedRow(NamedTuple):
    """A row with its final names, the URL of its recording, and the absolute path of its table."""

    url: str
    row: SegmentRow
    table: str


@dataclass(kw_only=True)
class RowAssigner:
    """Assigns the rows of one command. Its methods raise DataError."""

    videos: Mapping[str, FoundVideo]
    """The recordings that the command has found, by URL."""
    named_urls: Collection[str]
    """Those that the user has named. The others are there for the rows of remembered tables."""
    table_by_url: Mapping[str, str]
    """The table of each stored recording."""
    is_table_named: bool
    skip_bad: bool
    stored: Sequence[ScannedVideo] = ()
    removed: Collection[RemovedVideo] = ()
    moved_urls: Collection[str] = ()
    """The stored recordings that this command has found at a new path."""
    notes: list[str] = field(default_factory=list)
    """What was assumed."""
    bad_rows: list[BadVideo] = field(default_factory=list)
    """What `--skip-bad` has left out."""

    def parse_tables(self, tables: Sequence[OpenTable], say: Say) -> list[OpenTable]:
        """Return the tables, also those whose rows depend on the recordings, with their rows."""
        recordings = list(self._places.values())
        return [table if table.rows else table.parse_rows(recordings, say) for table in tables]

    def assign_rows(self, tables: Sequence[OpenTable]) -> list[AssignedRow]:
        """Return the rows that count, of the result of `parse_tables`."""
        table_by_url = {} if self.is_table_named else dict(self.table_by_url)
        entries = []
        for table in tables:
            for url, row in self._find_recordings(table):
                if table_by_url.setdefault(redact(url), table.record.file) != table.record.file:
                    continue  # a later table has taken this recording over
                segment = replace(row.segment, recording=self._names[url])
                name = clean_name(row.name or segment.default_name)
                entries.append(
                    AssignedRow(url, SegmentRow(row.place, name, segment), table.record.file)
                )

        stored_rows = {(video.name, video.segment) for video in self.stored}
        places: dict[str, str] = {}
        assigned = []
        for entry in self._lengthen_shared_names(entries):
            place, name, segment, _ = entry.row
            if entry.url not in self.videos and (name, segment) not in stored_rows:
                reason = f"{place}: {entry.url} is gone or not named."
                if not self.skip_bad:
                    raise DataError(f"{reason} Restore or name it, or add --skip-bad.")
                self.bad_rows.append(BadVideo(place, reason))
                continue
            if (first := places.setdefault(name, place)) != place:
                line = first.removeprefix(f"{place.rpartition(', ')[0]}, ")
                raise DataError(f"{place}: has the name {name} of {line}. Name each segment once.")
            assigned.append(entry)
        return assigned

    @cached_property
    def _names(self) -> dict[str, str]:
        """URL -> name of each recording, also of those that were deleted after packing."""
        kept = {
            v.url: v.recording for v in sorted(self.removed) if v.recording and v.url in self.videos
        }
        kept |= {video.url: video.segment.recording for video in self.stored if video.segment}
        return name_recordings(list(self.videos.values()), kept)

    @cached_property
    def _places(self) -> dict[str, VideoPlace]:
        """The same recordings. Those that the command has not found count as gone."""
        return {
            url: VideoPlace(name, url, is_gone=url not in self.videos)
            for url, name in self._names.items()
        }

    def _lengthen_shared_names(self, entries: Sequence[AssignedRow]) -> Iterator[AssignedRow]:
        """Put the name of its recording before a label that another recording has taken."""
        claims = {(entry.row.name, redact(entry.url)) for entry in entries}
        files = {entry.table for entry in entries}
        rewritten_urls = {url for _, url in claims}
        rewritten_urls.update(url for url, file in self.table_by_url.items() if file in files)
        rewritten_urls &= set(map(redact, self.videos))
        earlier = [(video.name, video.url) for video in self.removed]
        earlier += [(video.name, redact(video.url)) for video in self.stored]
        known = set(earlier)
        owners = {n: url for n, url in earlier if (n, url) in claims or url not in rewritten_urls}
        for entry in entries:
            row, url = entry.row, redact(entry.url)
            long_name = clean_name(f"{row.segment.recording}_{row.name}")
            was_long = (long_name, url) in known and (long_name, url) not in claims
            if was_long or owners.setdefault(row.name, url) != url:
                entry = entry._replace(row=row._replace(name=long_name))
            yield entry

    def _find_recordings(self, table: OpenTable) -> Iterator[tuple[str, SegmentRow]]:
        """Yield each row of a table with the URL of its recording."""
        title = self._find_video_column(table)
        if title is not None:
            raise DataError(
                f"{table.file}: has no column video, but {title!r} seems to name several videos. "
                "Rename that column to video, or add one."
            )
        row_counts = Counter(row.segment.recording for row in table.rows)
        own_urls = {u for u in self._names if self.table_by_url.get(redact(u)) == table.record.file}
        if table.is_for_one_recording:
            url = self._choose_only_recording(table, own_urls)
            found = {"": Owner([self._places[url]], is_assumed=True)}
        else:
            found = self._find_owners(table.file, row_counts, own_urls)
        # The rows of a moved recording may have kept its old name, at which the writer stops.
        with_rows = {owner.videos[0].url for cell, owner in found.items() if cell and owner.videos}
        has_left_rows = any(redact(url) in self.moved_urls for url in own_urls - with_rows)
        if pairs := [
            f"{_show_url(owner.videos[0].url)} for {cell or 'all rows'}"
            for cell, owner in found.items()
            if owner.videos and owner.is_assumed
        ]:
            self.notes.append(f"{table.file}: taking {few(pairs, 2)}")
        for row in table.rows:
            cell = row.segment.recording
            recordings = found[cell].videos
            if len(recordings) == 1:
                yield recordings[0].url, row
            elif recordings:
                choices = owners.describe_choices(table.file, recordings)
                raise DataError(f"{row.place}: {cell or 'an empty cell'} {choices}")
            elif not (self.skip_bad or has_left_rows):
                raise DataError(
                    f"{row.place}: {cell} is not among the recordings. "
                    f"{self._suggest_cell(cell)} To go on without such rows: --skip-bad."
                )
            elif count := row_counts.pop(cell, 0):
                reason = f"{cell} is not among the recordings, and has {counted(count, 'row')}."
                self.bad_rows.append(BadVideo(row.place, f"{row.place}: {reason}"))

    def _find_owners(
        self, file: str, cells: Collection[str], own_urls: set[str]
    ) -> dict[str, Owner]:
        """An absent recording cannot show that its folder has moved, so its file name suffices."""
        places = list(self._places.values())
        found = {"": Owner(places)} | owners.find_owners(file, cells, places)
        for cell, owner in found.items():  # a namesake may have a table of its own
            if len(owner.videos) > 1 and cell:
                free = [v for v in owner.videos if v.url in own_urls or not self._has_table(v)]
                found[cell] = owner._replace(videos=free or owner.videos)
        with_rows = {video.url for cell in cells if cell for video in found[cell].videos}
        absent = defaultdict(list)
        for url in sorted(own_urls - with_rows - self.videos.keys()):
            absent[owners.get_stem(url)].append(self._places[url])
        return {
            cell: owner if owner.videos else Owner(absent[owners.get_stem(cell)])
            for cell, owner in found.items()
        }

    def _has_table(self, recording: VideoPlace) -> bool:
        return redact(recording.url) in self.table_by_url

    def _suggest_cell(self, cell: str) -> str:
        """Return a sentence with what to write instead of a cell that has no recording."""
        names = sorted(self._names.values())
        return (similar(locations.to_path(cell).stem, names) or f"There are {few(names)}.").strip()

    def _choose_only_recording(self, table: OpenTable, own_urls: set[str]) -> str:
        """Return the recording of a table without the column `video`: the one that is named."""
        named = set(self.named_urls)
        if len(named) == 1 and self.is_table_named:
            return named.pop()
        if len(own_urls) == 1:
            # An edited table may have been written for a recording that has no table yet.
            has_rival = any(redact(url) not in self.table_by_url for url in named)
            is_named = own_urls <= named or not self.is_table_named
            if is_named and not (table.is_edited and has_rival):
                return next(iter(own_urls))
        option = "" if self.is_table_named else f", with {shell('--segments', table.file)}"
        raise DataError(
            f"{table.file}: has no column video, but there are {len(named | own_urls)} recordings. "
            f"Name only its recording{option}, or add that column."
        )

    def _find_video_column(self, table: OpenTable) -> str | None:
        """Return the title of a column that names a recording in some rows, but not in all."""
        texts_by_title = defaultdict(set)
        for title, text in (cell for row in table.rows for cell in row.cells):
            if not _COUNTER.fullmatch(text):
                texts_by_title[title].add(text)
        for title, texts in texts_by_title.items():
            found = owners.find_owners(table.file, sorted(texts), [*self._places.values()])
            if len(texts) > 1 and any(owner.videos for owner in found.values()):
                return title
        return None


def _show_url(url: str) -> str:
    return redact(shorten_location(url))
