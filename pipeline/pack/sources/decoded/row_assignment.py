"""Give each row of the tables of segments its recording and its name in the store.

What the store has comes first: a stored recording keeps its name and its rows, and a stored segment
keeps its name. A newcomer gets the longer name.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache, cached_property
from typing import NamedTuple, NoReturn, Self

from vsodpipe.attribute_table import AttributeTable
from vsodpipe.datasets import owners
from vsodpipe.datasets.attributes.matching import hash_value
from vsodpipe.datasets.discovery import locations
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.discovery.recognition import clean_name, undo_vacating
from vsodpipe.datasets.owners import Owner, VideoPlace
from vsodpipe.datasets.segments import (
    FurtherColumns,
    Segment,
    SegmentRow,
    parse_further_columns,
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
    read_attributes: Callable[[], AttributeTable] = AttributeTable
    """Returns those of the `stored` videos."""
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
        kept = {v.url: v.recording for v in self._removed_segments if v.url in self.videos}
        kept |= {video.url: video.segment.recording for video in self.stored if video.segment}
        return name_recordings(list(self.videos.values()), kept)

    @cached_property
    def _places(self) -> dict[str, VideoPlace]:
        """The same recordings. Those that the command has not found count as gone."""
        former_urls = {video.url: video.former_urls for video in self._removed_segments}
        former_urls |= {video.url: video.former_urls for video in self.stored if video.segment}
        return {
            url: VideoPlace(name, url, former_urls.get(url, ()), is_gone=url not in self.videos)
            for url, name in self._names.items()
        }

    @cached_property
    def _removed_segments(self) -> list[RemovedVideo]:
        """Those of renamed recordings, whose rows a newcomer at the former path must not get."""
        return sorted(video for video in self.removed if video.recording and video.former_urls)

    @cached_property
    def _stored_segments(self) -> dict[tuple[str, Segment], list[str]]:
        """The URL of a recording and some bounds -> the names of such segments."""
        names = defaultdict(list)
        for video in self.stored:
            if video.segment:
                names[video.url, replace(video.segment, recording="")].append(video.name)
        return dict(names)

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
            found = self._find_owners(table, own_urls)
        if pairs := [
            f"{_show_url(owner.videos[0].url)} for {cell or 'all rows'}"
            for cell, owner in found.items()
            if owner.videos and (owner.is_assumed or owner.rivals or _is_moved(owner))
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
            elif not self.skip_bad:
                raise DataError(
                    f"{row.place}: {cell} is not among the recordings. "
                    f"{self._suggest_cell(cell, found)} To go on without such rows: --skip-bad."
                )
            elif count := row_counts.pop(cell, 0):
                reason = f"{cell} is not among the recordings, and has {counted(count, 'row')}."
                self.bad_rows.append(BadVideo(row.place, f"{row.place}: {reason}"))

    def _suggest_cell(self, cell: str, found: Mapping[str, Owner]) -> str:
        """Return a sentence with what to write instead of a cell that has no recording."""
        for other_cell, owner in found.items():
            if other_cell and len(owner.videos) == 1 and owner.videos[0] in found[cell].rivals:
                url = _show_url(owner.videos[0].url)
                return f"If you mean {url}, write {other_cell}, as in its other rows."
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

    def _find_owners(self, table: OpenTable, own_urls: set[str]) -> dict[str, Owner]:
        rows_by_cell = defaultdict(list)
        for row in table.rows:
            rows_by_cell[row.segment.recording].append(row)

        read_columns = cache(lambda: parse_further_columns(table.source, lambda _: None))

        def is_written_for(cell: str, recording: VideoPlace) -> bool:
            if recording.url not in own_urls:
                return False
            rows = rows_by_cell[cell]
            if table.is_edited and self.is_table_named and recording.url not in self.named_urls:
                # A command that names only a namesake does not speak of the earlier recording.
                # A deleted recording cannot be named, so it keeps its unchanged rows.
                return (
                    any(undo_vacating(url) in self.named_urls for url in recording.former_urls)
                    and owners.is_deleted(recording)
                    and self._count_same(rows, recording, read_columns()) > 0
                )
            return any(self._is_stored_or_removed(row, recording) for row in rows)

        places = list(self._places.values())
        found = owners.find_owners(table.file, rows_by_cell, places, is_written_for)
        # Recordings often have segments with the same bounds. Then their names and values tell.
        writers = {}
        for cell, owner in found.items():
            candidates = [v for v in (*owner.videos, *owner.rivals) if is_written_for(cell, v)]
            if len(candidates) > 1:
                rows = rows_by_cell[cell]
                counts = {v: self._count_same(rows, v, read_columns()) for v in candidates}
                best_count = max(counts.values())
                best = [video for video in candidates if counts[video] == best_count]
                writers[cell] = best if len(best) == 1 or best_count == len(rows) else []
        if writers:
            found = owners.find_owners(
                table.file,
                rows_by_cell,
                places,
                lambda cell, v: v in writers[cell] if cell in writers else is_written_for(cell, v),
            )
        moved = {c: o.videos[0] for c, o in found.items() if len(o.videos) == 1 and _is_moved(o)}
        settled = {video for cell, video in moved.items() if is_written_for(cell, video)}
        for cell, video in moved.items():
            # New rows under a second former path may have been written for an absent recording.
            if video in settled and len(video.former_urls) > 1 and not is_written_for(cell, video):
                found[cell] = Owner([], rivals=[video])
        self._check_stored_rows(table, rows_by_cell, found, read_columns)
        return found | ({"": Owner(places)} if "" in rows_by_cell else {})

    def _check_stored_rows(
        self,
        table: OpenTable,
        rows_by_cell: Mapping[str, Sequence[SegmentRow]],
        found: Mapping[str, Owner],
        read_columns: Callable[[], FurtherColumns],
    ) -> None:
        """Stop if a new row leaves open which recording the cell of a stored row means."""
        bounds_by_recording: dict[VideoPlace, set[Segment]] = defaultdict(set)
        for cell, owner in found.items():
            if len(owner.videos) == 1:
                bounds_by_recording[owner.videos[0]].update(map(_get_bounds, rows_by_cell[cell]))
        for cell, owner in found.items():
            if len(owner.videos) != 1:
                continue
            rows, video = rows_by_cell[cell], owner.videos[0]
            newcomers = [rival for rival in owner.rivals if not rival.is_gone]
            known_rows = [row for row in rows if self._is_stored_or_removed(row, video)]
            if owner.is_former and newcomers and 0 < len(known_rows) < len(rows):
                # A new row may mean either recording.
                _refuse_stored_row(table, known_rows[0], [video, *newcomers])
            # A row under the present path of a renamed recording replaces only the same segment.
            for rival in filter(bounds_by_recording.get, owner.rivals):
                for row in rows:
                    if (
                        _get_bounds(row) not in bounds_by_recording[rival]
                        and not self._is_stored_or_removed(row, video)
                        and self._count_same([row], rival, read_columns())
                    ):
                        _refuse_stored_row(table, row, [rival, video])

    def _is_stored_or_removed(self, row: SegmentRow, recording: VideoPlace) -> bool:
        if (recording.url, _get_bounds(row)) in self._stored_segments:
            return True
        name = row.name or replace(row.segment, recording=recording.name).default_name
        return RemovedVideo(clean_name(name), redact(recording.url)) in self.removed

    def _count_same(
        self, rows: Sequence[SegmentRow], recording: VideoPlace, further: FurtherColumns
    ) -> int:
        """Return how many `rows` the store has of a recording, with their names and values."""
        stored = self._stored_values.columns
        columns = {title: c for title, c in further.columns.items() if title in stored}

        def is_same(row: SegmentRow, name: str) -> bool:
            label = clean_name(row.name) if row.name else name
            position = further.positions[row.place]
            return name in (label, f"{recording.name}_{label}") and all(
                hash_value(column.values[position]) == hash_value(stored[title].get(name))
                for title, column in columns.items()
            )

        keys = ((recording.url, _get_bounds(row)) for row in rows)
        return sum(
            any(is_same(row, name) for name in self._stored_segments.get(key, ()))
            for row, key in zip(rows, keys, strict=True)
        )

    @cached_property
    def _stored_values(self) -> AttributeTable:
        return self.read_attributes()


def _get_bounds(row: SegmentRow) -> Segment:
    return replace(row.segment, recording="")


def _refuse_stored_row(
    table: OpenTable, row: SegmentRow, recordings: Sequence[VideoPlace]
) -> NoReturn:
    """Stop at a row of the first of `recordings`, whose cell may now mean the others."""
    choices = owners.describe_choices(table.file, recordings)
    raise DataError(
        f"{row.place}: {row.segment.recording} {choices}. The row was packed for the first video. "
        "To give it to another video, first pack once without the row."
    )


def _is_moved(owner: Owner) -> bool:
    return owner.is_former and not owner.videos[0].is_gone


def _show_url(url: str) -> str:
    return redact(shorten_location(undo_vacating(url)))
