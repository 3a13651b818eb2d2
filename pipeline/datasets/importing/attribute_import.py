"""Write the tables of `import --attributes` into the `attributes.csv` of datasets.

Users may edit that file, so `import.json` has a hash of each cell that a table has given. An import
writes only the cells that have changed in their table. If that overwrites or removes an edited
value, the file is set aside first.
"""

import json
import zlib
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from vsodpipe import record_files
from vsodpipe.arrays import get_file_array
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.attributes import dataset_file, kept_tables
from vsodpipe.datasets.attributes.kept_tables import ReadTable, TableReader
from vsodpipe.datasets.attributes.matching import VideoPlace
from vsodpipe.datasets.importing import import_record, renaming
from vsodpipe.datasets.importing.import_record import ImportedTable
from vsodpipe.io.attribute_table import AttributeRows, AttributeTable, Value, format_value
from vsodpipe.io.files import shorten_path
from vsodpipe.io.set_aside import FileKeeper, Reason
from vsodpipe.runtime.progress import Reporter

_EMPTY = "-"
"""The hash of an empty cell."""
Cells = dict[str, dict[str, str]]
"""Attribute -> video -> hash."""


class _Update(NamedTuple):
    folder: Path
    videos: list[str]
    tables: list[ReadTable]
    old: AttributeTable
    new: AttributeTable
    records: list[ImportedTable]
    has_lost_edits: bool


class AttributeImport:
    """The attributes of one command. Create it before the videos change; that raises DataError."""

    def __init__(self, named: str | None, force: bool, reporter: Reporter) -> None:
        self._reader = TableReader(named, reporter)
        self._force = force
        self._reporter = reporter

    def update_datasets(self, folders: Sequence[Path]) -> None:
        """Bring the attributes of the imported datasets up to date. Raises DataError."""
        updates = [self._plan_update(folder) for folder in folders if self._is_needed(folder)]
        tables = [table for update in updates for table in update.tables]
        self._reader.check_named_table(tables, [v for update in updates for v in update.videos])
        kept_tables.warn_of_unmatched(
            [(u.tables, u.videos, u.new) for u in updates], self._reporter
        )
        for update in updates:
            with FileKeeper(update.folder, self._reporter) as keeper:
                if update.has_lost_edits:
                    keeper.set_aside([update.folder / record_files.ATTRIBUTES], Reason.EDITED)
                if update.new != update.old:
                    dataset_file.write_folder(update.folder, update.new, update.videos)
            import_record.replace_tables(update.folder, update.records)
            place = str(shorten_path(update.folder))
            kept_tables.report_changes(place, update.old, update.new, self._reporter)

    def _is_needed(self, folder: Path) -> bool:
        if self._reader.has_named_table or import_record.read_tables(folder):
            return True
        has_file = (folder / record_files.ATTRIBUTES).is_file()
        return has_file and bool(import_record.read_removed_contents(folder))

    def _plan_update(self, folder: Path) -> _Update:
        dataset = catalogue.find(folder.name, folder.parent)
        videos = [video.name for video in dataset.videos]
        urls = renaming.locate_sources(folder)
        places = [VideoPlace(name, urls.get(name, "")) for name in videos]
        earlier = {table.file: table for table in import_record.read_tables(folder)}
        kept = [] if self._force else list(earlier.values())
        tables = self._reader.read_tables(str(shorten_path(folder)), kept, places)

        old = dataset_file.read_folder(folder, videos)
        removed = import_record.read_removed_contents(folder).keys() - set(videos)
        new = old.select_columns(None)
        if removed:
            new = old.select_videos({v for c in old.columns.values() for v in c} - removed)
        starts_anew = self._force or not (folder / record_files.ATTRIBUTES).is_file()
        records = []
        for table in tables:
            record = earlier.get(table.record.file)
            cells = _read_cells(record) if record else {}
            if table.rows is not None:
                new.erase(set(table.earlier_columns) - {*table.record.columns}, table.rows.videos)
                _write_changed_cells(new, table.rows, {} if starts_anew else cells)
                cells = _hash_cells(table.rows, cells)
            rows = _join_cells(cells, table.record.columns, videos)
            records.append(ImportedTable(**dict(table.record), rows=rows))
        new = new.sort_columns(old.kinds)
        kinds = {kind for video in dataset.videos for f in video.frames[:1] for kind in f.maps}
        new.check_names(str(shorten_path(folder)), [get_file_array(kind).key for kind in kinds])
        given = [_read_cells(record) for record in earlier.values()]
        has_lost_edits = any(_list_lost_edits(old, new, given))
        return _Update(folder, videos, tables, old, new, records, has_lost_edits)


def _hash_value(value: Value | None) -> str:
    """Return a hash that stays the same if the column gets a wider type."""
    if value is None:
        return _EMPTY
    is_whole = isinstance(value, float) and value.is_integer()
    text = format_value(int(value) if is_whole else value)
    return f"{zlib.crc32(json.dumps(text).encode()):x}"


def _read_cells(record: ImportedTable) -> Cells:
    cells: Cells = {name: {} for name in record.columns}
    for video, row in record.rows.items():
        for name, cell in zip(record.columns, row.split(), strict=False):
            cells[name][video] = cell
    return cells


def _hash_cells(rows: AttributeRows, earlier: Cells) -> Cells:
    """Return the hashes of `rows`, and the `earlier` ones of videos that have no row any longer."""
    return {
        name: earlier.get(name, {}) | {v: _hash_value(column.get(v)) for v in rows.videos}
        for name, column in rows.table.columns.items()
    }


def _join_cells(cells: Cells, columns: Sequence[str], videos: Collection[str]) -> dict[str, str]:
    return {
        video: " ".join(cells[name].get(video, _EMPTY) for name in columns)
        for video in videos
        if any(video in column for column in cells.values())
    }


def _write_changed_cells(target: AttributeTable, rows: AttributeRows, earlier: Cells) -> None:
    for name, column in rows.table.columns.items():
        hashes = earlier.get(name, {})
        changed = {v for v in rows.videos if hashes.get(v) != _hash_value(column.get(v))}
        # Cells that nobody has edited are written too, so that the column can narrow its type.
        present = target.columns.get(name, {})
        changed.update(v for v in rows.videos if hashes.get(v) == _hash_value(present.get(v)))
        if changed:
            part = rows.table.select_columns([name]).select_videos(changed)
            AttributeRows(part, changed).write_into(target)


def _list_lost_edits(
    old: AttributeTable, new: AttributeTable, given: Sequence[Mapping[str, Mapping[str, str]]]
) -> Iterator[str]:
    """Yield the videos that lose a value which no table has given."""
    for name, column in old.columns.items():
        new_column = new.columns.get(name, {})
        for video, value in column.items():
            if new_column.get(video) != value and (cell := _hash_value(value)):
                is_same = cell == _hash_value(new_column.get(video))
                if not is_same and all(cell != cells.get(name, {}).get(video) for cells in given):
                    yield video
