"""The tables of `--attributes` that a store or dataset remembers, and what an update reads of them.

Each update reads all remembered tables again. A table speaks only for the videos that have a row
in it, so other videos keep their attributes, also if the table is gone. A newly named table
replaces the remembered ones with which it shares a cell.
"""

import hashlib
import os
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from pydantic import BaseModel

from vsodpipe.attribute_table import AttributeRows, AttributeTable
from vsodpipe.datasets.attributes import matching, table_file, table_forms
from vsodpipe.datasets.attributes.matching import VideoList
from vsodpipe.datasets.attributes.table_file import TableFile
from vsodpipe.datasets.owners import VideoPlace
from vsodpipe.datasets.video_table import VideoTable
from vsodpipe.errors import counted, few
from vsodpipe.io import remote
from vsodpipe.io.files import read_bytes, shorten_location
from vsodpipe.redaction import redact
from vsodpipe.runtime.option_fields import NONE
from vsodpipe.runtime.progress import Reporter


class KeptTable(BaseModel):
    """A remembered table."""

    file: str
    """Its absolute path, or its URL without secrets."""
    content: str
    """A hash of the file; empty for a URL."""
    columns: list[str]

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


def erase_left_rows(
    values: AttributeTable,
    kept: Sequence[KeptTable],
    moved: Collection[str],
    replaced: Collection[str],
) -> None:
    """Erase what the `kept` tables have given videos that now need a row under their own path.

    A `moved` video keeps the columns of a table that cannot be read, as it may have moved too.
    """
    columns = {name for table in kept for name in table.columns}
    unread = {name for table in kept if not os.path.isfile(table.file) for name in table.columns}
    values.erase(columns - unread, moved)
    values.erase(columns, replaced)


class TableReader:
    """Reads the tables of one command. The constructor raises DataError for a bad `named` one."""

    def __init__(self, named: str | None, reporter: Reporter) -> None:
        self._reporter = reporter
        self.forgets_tables = named == NONE
        """Whether the result is to lose its tables, and the values that they have given."""
        named = None if self.forgets_tables else named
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

    @property
    def is_correction(self) -> bool:
        """Whether the command names only a table, whose rows then count for absent videos too."""
        return (self.has_named_table or self.forgets_tables) and not self.names_videos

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
        self, place: str, kept: Sequence[KeptTable], videos: VideoList
    ) -> list[ReadTable]:
        """Return the tables that the store or dataset `place` is to remember, with their rows."""
        tables = [
            self._match_file(table.file, table.columns, videos)
            if self._can_read(place, table, videos)
            else ReadTable(table, None)
            for table in kept
            if table.file != self._named and not self.forgets_tables
        ]
        if not self._named:
            return tables
        earlier_columns = next((table.columns for table in kept if table.file == self._named), [])
        named = self._match_file(self._named, earlier_columns, videos)
        staying = []
        for table in tables:
            if not _is_replaced(table, named):
                staying.append(table)
                continue
            old, new = map(shorten_location, (table.record.file, self._named))
            self._reporter.say(
                f"note: {place} reads {new} in place of {old}, whose other values stay"
            )
        return [*staying, named]

    def _can_read(self, place: str, table: KeptTable, videos: VideoList) -> bool:
        """Return whether a remembered table is read again, and say so."""
        file = shorten_location(table.file)
        # Any other URL may need a signature, and one in a foreign store may lead anywhere.
        is_beside_videos = self.names_videos and _shares_bucket(file, videos.list_places())
        if not (remote.is_visible_file(file) if is_beside_videos else os.path.isfile(file)):
            is_skipped = "://" in file and not is_beside_videos
            reason = "is only read when it is named" if is_skipped else "is gone"
            self._reporter.say(f"note: {file} {reason}, so its attributes stay as they are")
            return False
        self._reporter.say(f"note: {place} keeps --attributes {file}")
        return True

    def _match_file(
        self, file: str, earlier_columns: Sequence[str], videos: VideoList
    ) -> ReadTable:
        table = self._read_file(file, videos)
        match = matching.match_table(table, videos)
        if match.doubtful_cells and not earlier_columns:
            self._reporter.warn(
                f"{table.file}: the folders of the videos are unknown, so only the file names of "
                f"{few(match.doubtful_cells, 3)} count. Check that these rows mean these videos."
            )
        return ReadTable(
            KeptTable(file=file, content=self._hashes[file], columns=list(table.columns)),
            match.rows,
            earlier_columns,
            table,
            frozenset(match.unused_positions),
            frozenset(match.named_segments),
        )

    def check_named_table(self, tables: Iterable[ReadTable], videos: Sequence[str]) -> None:
        """Raise DataError if the named table is new, and has a row for none of the videos."""
        named = [table for table in tables if table.record.file == self._named]
        is_matched = any(t.earlier_columns or (t.rows and t.rows.videos) for t in named)
        if self._named and not is_matched and not self.has_several_targets:
            raise matching.make_no_match_error(self._tables[self._named], videos)


def _shares_bucket(file: str, videos: Iterable[VideoPlace]) -> bool:
    if "://" not in file or remote.is_web_url(file):
        return False
    bucket = "/".join(file.split("/")[:3])
    return any(video.url.startswith(f"{bucket}/") for video in videos)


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
                videos_by_column.setdefault(name, set()).update(given)
        read_columns = {name for table in tables if table.rows for name in table.record.columns}
        for video in videos:
            if lacking := [name for name in read_columns if video not in videos_by_column[name]]:
                lone_videos.append(video)
                if any(video in result.columns.get(name, ()) for name in lacking):
                    kept_count += 1
    if warning := matching.describe_unmatched(list(unused.values()), lone_videos, kept_count):
        reporter.warn(warning)


def report_changes(
    place: str, old: AttributeTable, new: AttributeTable, reporter: Reporter
) -> None:
    """Say which attributes there are now, and warn of a column whose type has changed."""
    if old == new:
        return
    changed_videos = matching.list_other_rows(old, new)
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
