"""The tables of `--attributes` that a store or dataset remembers, and what an update reads of them.

Each update reads all remembered tables again. A table speaks only for the videos that have a row
in it, so other videos keep their attributes, also if the table is gone. A newly named table
replaces the remembered ones with which it shares a cell.
"""

import hashlib
import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import product
from typing import NamedTuple

from pydantic import BaseModel

from vsodpipe.attribute_table import AttributeRows, AttributeTable
from vsodpipe.datasets.attributes import matching, table_file, table_forms
from vsodpipe.datasets.attributes.matching import EarlierRows, HeldRows, TableMatch, VideoList
from vsodpipe.datasets.attributes.table_file import TableFile
from vsodpipe.datasets.video_table import VideoTable
from vsodpipe.errors import DataError, counted, few
from vsodpipe.io.files import read_bytes, shorten_location
from vsodpipe.redaction import redact
from vsodpipe.runtime.progress import Reporter


class KeptTable(BaseModel):
    """A remembered table."""

    file: str
    """Its absolute path, or its URL without secrets."""
    content: str
    """A hash of the file; empty for a URL."""
    columns: list[str]
    held: HeldRows | None = None
    """The rows that stay with their videos; None in earlier releases."""

    def is_edited(self) -> bool:
        return os.path.isfile(self.file) and hash_table(self.file) != self.content


class ReadTable(NamedTuple):
    """A table after an update has read it."""

    record: KeptTable
    rows: AttributeRows | None
    """None if the file is gone."""
    earlier_columns: Sequence[str] = ()
    source: TableFile | None = None
    unused_positions: frozenset[int] = frozenset()
    named_segments: frozenset[str] = frozenset()
    misled_videos: frozenset[str] = frozenset()
    """The videos without a row whose earlier values from this table were another video's."""
    is_correction: bool = False
    """Whether the command names only this table, and does not add it to others with its columns."""
    withheld_videos: frozenset[str] = frozenset()
    """Those whose rows were left out of `rows`; see `row_guard`."""


ReadHash = Callable[[KeptTable, str, str], str]
"""Returns the `matching.hash_value` of what a table has given an attribute of a video."""


def hash_table(file: str) -> str:
    if "://" in file:
        return ""
    return hashlib.sha256(read_bytes(file, limit=table_forms.MAX_BYTES)).hexdigest()[:16]


def record_table(file: str, columns: Iterable[str]) -> KeptTable:
    return KeptTable(file=locate_table(file), content=hash_table(file), columns=list(columns))


def locate_table(file: str) -> str:
    """Return a URL without secrets, or an absolute path. A link may get another target later."""
    folder, name = os.path.split(file)
    return redact(file) if "://" in file else os.path.join(os.path.realpath(folder), name)


class TableReader:
    """Reads the tables of one command. The constructor raises DataError for a bad `named` one."""

    def __init__(self, named: str | None, reporter: Reporter) -> None:
        self._reporter = reporter
        self._named = named and locate_table(named)
        self._hashes: dict[str, str] = {}
        self._tables: dict[str, TableFile] = {}
        self._open_tables: dict[str, VideoTable] = {}
        """Those whose rows depend on the videos, and are parsed for each store or dataset."""
        self.has_several_targets = False
        """Whether the command writes several stores, of which the table need not fit each."""
        self.names_videos = True
        """Whether the command has sources, and so does more than read tables or remove videos."""
        if named:
            self._open_file(named)

    @property
    def has_named_table(self) -> bool:
        return bool(self._named)

    def _open_file(self, file: str) -> None:
        key = locate_table(file)
        self._hashes[key] = hash_table(file)
        table = table_forms.open_table(shorten_location(file), self._reporter.say)
        if not table.needs_videos:
            self._tables[key] = table_file.parse_table(table, (), self._reporter.say)
            return
        self._open_tables[key] = table
        if table.file_column is None:  # then most errors are certain, and should come early
            table_file.parse_table(table, ())

    def _read_file(self, file: str, videos: VideoList) -> TableFile:
        if file not in self._hashes:
            self._open_file(file)
        if table := self._open_tables.get(file):
            places = videos.list_places()
            self._tables[file] = table_file.parse_table(table, places, self._reporter.say)
        return self._tables[file]

    def read_tables(
        self, place: str, kept: Sequence[KeptTable], videos: VideoList, read_hash: ReadHash
    ) -> list[ReadTable]:
        """Return the tables that the store or dataset `place` is to remember, with their rows."""
        records: dict[str, KeptTable | None] = {t.file: t for t in kept if t.file != self._named}
        unread = {t.file: t for t in kept if t.file in records and not self._can_read(place, t)}
        if self._named:
            records[self._named] = next((t for t in kept if t.file == self._named), None)
        earlier = {
            file: EarlierRows(t.columns, t.held, partial(read_hash, t)) if t else EarlierRows()
            for file, t in records.items()
            if file not in unread
        }
        matches = self._match_files(earlier | self._inherit_rows(kept, read_hash), videos)
        tables = [
            ReadTable(unread[file], None)
            if file in unread
            else self._describe_match(file, matches[file], earlier[file])
            for file in records
        ]
        if not self._named:
            return tables
        named = tables.pop()
        staying = []
        for table in tables:
            if not _is_replaced(table, named):
                staying.append(table)
                continue
            old, new = map(shorten_location, (table.record.file, self._named))
            self._reporter.say(
                f"note: {place} reads {new} in place of {old}, whose other values stay"
            )
        is_addition = not named.earlier_columns and any(_share_column(t, named) for t in staying)
        return [*staying, named._replace(is_correction=not (self.names_videos or is_addition))]

    def _inherit_rows(
        self, kept: Sequence[KeptTable], read_hash: ReadHash
    ) -> dict[str, EarlierRows]:
        """Return whose rows a new table has, if it may be a version of a kept one."""
        if not self._named or any(table.file == self._named for table in kept):
            return {}
        # A table that is gone has most likely got the new name.
        for table in sorted(reversed(kept), key=lambda table: os.path.exists(table.file)):
            is_beside = os.path.dirname(table.file) == os.path.dirname(self._named)
            is_moved = table.content == self._hashes[self._named] and not os.path.exists(table.file)
            if table.held is not None and (is_beside or is_moved):
                return {
                    self._named: EarlierRows(table.columns, table.held, partial(read_hash, table))
                }
        return {}

    def _can_read(self, place: str, table: KeptTable) -> bool:
        """Return whether a remembered table is read again, and say so."""
        file = shorten_location(table.file)
        # A URL may need a signature, and one in a foreign store may lead anywhere.
        if "://" in file or not os.path.isfile(file):
            reason = "is only read when it is named" if "://" in file else "is gone"
            self._reporter.say(f"note: {file} {reason}, so its attributes stay as they are")
            return False
        self._reporter.say(f"note: {place} keeps --attributes {file}")
        return True

    def _match_files(
        self, earlier: Mapping[str, EarlierRows], videos: VideoList
    ) -> dict[str, TableMatch]:
        """Match some tables. A video that has moved with its row takes none at its former path."""
        tables = {file: self._read_file(file, videos) for file in earlier}
        matches = {
            file: matching.match_table(tables[file], videos, earlier[file]) for file in tables
        }
        for file, table in tables.items():
            moved = [video for video, is_former in matches[file].is_former.items() if is_former]
            rivals = [matches[f] for f in tables if tables[f].columns.keys() & table.columns.keys()]
            if settled := [v for v in moved if any(m.is_former.get(v) is False for m in rivals)]:
                with_settled = replace(videos, settled=settled)
                matches[file] = matching.match_table(table, with_settled, earlier[file])
        _check_left_rows(tables, matches)
        return matches

    def _describe_match(self, file: str, match: TableMatch, earlier: EarlierRows) -> ReadTable:
        table = self._tables[file]
        content = self._hashes[file]
        if match.doubtful_cells and not earlier.columns:
            self._reporter.warn(
                f"{table.file}: the folders of the videos are unknown, so only the file names of "
                f"{few(match.doubtful_cells, 3)} count. Check that these rows mean these videos."
            )
        if cells := match.withheld_cells:
            respelled = matching.respell_cell(cells[0])
            self._reporter.warn(
                f"{table.file}: the rows of {few(cells, 3)} were written for earlier videos of "
                "these names, so the present ones do not get them. If a row is meant for the "
                f"present video, correct its values, or write its cell as {respelled}"
            )
        return ReadTable(
            KeptTable(file=file, content=content, columns=list(table.columns), held=match.held),
            match.rows,
            earlier.columns,
            table,
            frozenset(match.unused_positions),
            frozenset(match.named_segments),
            frozenset(match.misled_videos),
        )

    def check_named_table(self, tables: Iterable[ReadTable], videos: Sequence[str]) -> None:
        """Raise DataError if the named table is new, and has a row for none of the videos."""
        named = [table for table in tables if table.record.file == self._named]
        is_matched = any(
            t.earlier_columns or t.withheld_videos or (t.rows and t.rows.videos) for t in named
        )
        if self._named and not is_matched and not self.has_several_targets:
            raise matching.make_no_match_error(self._tables[self._named], videos)


def _check_left_rows(tables: Mapping[str, TableFile], matches: Mapping[str, TableMatch]) -> None:
    """Raise DataError if a moved video still has its row, and another one under its new path.

    That one may have been written for an absent video.
    """
    for old_file, new_file in product(tables, tables):
        old, new = tables[old_file], tables[new_file]
        for video, old_position in matches[old_file].left_positions.items():
            position = matches[new_file].positions.get(video)
            if position is not None and any(
                matching.hash_value(old.columns[name].values[old_position])
                != matching.hash_value(new.columns[name].values[position])
                for name in old.columns.keys() & new.columns.keys()
            ):
                raise DataError(
                    f"{new.file}, {new.name_row(position)}: names the new path of {video.name}, "
                    f"but differs from its row so far ({old.file}, {old.name_row(old_position)}). "
                    "Delete the one of the two rows that is not meant for this video."
                )


def _is_replaced(old: ReadTable, new: ReadTable) -> bool:
    assert new.rows is not None
    if old.rows is None:
        return set(old.record.columns) <= set(new.record.columns)
    return _share_column(old, new) and not set(old.rows.videos).isdisjoint(new.rows.videos)


def _share_column(table: ReadTable, other: ReadTable) -> bool:
    return not set(table.record.columns).isdisjoint(other.record.columns)


def warn_of_unmatched(
    tables_by_dataset: Sequence[tuple[Sequence[ReadTable], Sequence[str], AttributeTable]],
    reporter: Reporter,
) -> None:
    """Count in one warning the rows without a video, and the videos without a row.

    Each entry has the tables of a dataset, its videos, and its attributes after the update.
    """
    unused: dict[str, tuple[TableFile, set[int]]] = {}
    lone_videos = []
    kept_count = 0
    for tables, videos, result in tables_by_dataset:
        for table in (table for table in tables if table.source):
            assert table.source is not None
            entry = (table.source, set(table.unused_positions))
            unused.setdefault(table.record.file, entry)[1].intersection_update(entry[1])
        if not any(table.rows for table in tables):
            continue
        # Tables with the same columns complement each other.
        videos_by_column: dict[str, set[str]] = {}
        for table in tables:
            for name in table.record.columns:
                given = table.rows.videos if table.rows else result.columns.get(name, ())
                videos_by_column.setdefault(name, set()).update(given, table.withheld_videos)
        read_columns = {name for table in tables if table.rows for name in table.record.columns}
        for video in videos:
            if lacking := [name for name in read_columns if video not in videos_by_column[name]]:
                lone_videos.append(video)
                if any(video in result.columns.get(name, ()) for name in lacking):
                    kept_count += 1
    if warning := matching.describe_unmatched(list(unused.values()), lone_videos, kept_count):
        reporter.warn(warning)


def warn_of_kept_values(
    videos: Iterable[str], old: AttributeTable, new: AttributeTable, reporter: Reporter
) -> None:
    """Warn if `videos`, which get other frames, keep all their `old` values."""
    names = []
    for video in sorted(videos):
        values = {name: column[video] for name, column in old.columns.items() if video in column}
        if values and all(new.columns.get(name, {}).get(video) == values[name] for name in values):
            names.append(video)
    if names:
        reporter.warn(
            f"the frames of {few(names)} have changed, but not the attributes. If these are other "
            "videos now, correct their rows."
        )


def report_changes(
    place: str, old: AttributeTable, new: AttributeTable, reporter: Reporter
) -> None:
    """Say which attributes there are now, and warn of a column whose type has changed."""
    if old == new:
        return
    changed_videos = {
        video
        for name in {*old.kinds, *new.kinds}
        for video in _list_differences(old.columns.get(name, {}), new.columns.get(name, {}))
    }
    columns = f"the attributes {new.describe_columns()}" if new else "no attributes"
    lost = [name for name in old.kinds if name not in new.kinds]
    without = f", and no longer {', '.join(lost)}" if lost and new else ""
    reporter.say(
        f"{place}: has {columns}{without}; new values for {counted(len(changed_videos), 'video')}"
    )
    for name, kind in new.kinds.items():
        if old.columns.get(name) and old.kinds[name] != kind:
            reporter.warn(
                f"{place}: the attribute {name} was {old.kinds[name]}, and is {kind} now. If that "
                "is not intended, correct its cells."
            )


def _list_differences(old: Mapping[str, object], new: Mapping[str, object]) -> list[str]:
    return [video for video in {*old, *new} if old.get(video) != new.get(video)]
