"""Write the tables of `import --attributes` into the `attributes.csv` of datasets.

Users may edit that file, so `import.json` has a hash of each cell that a table has given. An import
writes only the cells that have changed in their table. If that overwrites or removes an edited
value, the file is set aside first.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from vsodpipe import record_files
from vsodpipe.arrays import get_file_array
from vsodpipe.attribute_table import AttributeRows, AttributeTable
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.attributes import dataset_file, kept_tables
from vsodpipe.datasets.attributes.kept_tables import KeptTable, ReadTable, TableReader
from vsodpipe.datasets.attributes.matching import EMPTY_CELL, VideoList, hash_value
from vsodpipe.datasets.attributes.row_guard import RowGuard
from vsodpipe.datasets.importing import identities, import_record, renaming
from vsodpipe.datasets.importing.import_record import ImportedTable
from vsodpipe.datasets.importing.import_types import ImportedDataset
from vsodpipe.datasets.owners import VideoPlace
from vsodpipe.io.files import shorten_path
from vsodpipe.io.set_aside import FileKeeper, Reason
from vsodpipe.runtime.progress import Reporter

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

    def __init__(
        self, named: str | None, folder: Path, reporter: Reporter, *, force: bool, has_sources: bool
    ) -> None:
        self._reader = TableReader(named, reporter)
        self._reader.names_videos = has_sources
        self._force = force
        self._reporter = reporter
        self._earlier_places = renaming.locate_videos(folder) if self._is_needed(folder) else {}

    def update_datasets(self, datasets: Sequence[ImportedDataset]) -> None:
        """Bring the attributes of the imported datasets up to date. Raises DataError."""
        updates = [self._plan_update(d) for d in datasets if self._is_needed(d.folder, d.replaced)]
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

    def _is_needed(self, folder: Path, replaced: Collection[str] = ()) -> bool:
        if self._reader.has_named_table or import_record.read_tables(folder):
            return True
        has_file = (folder / record_files.ATTRIBUTES).is_file()
        return has_file and bool(replaced or import_record.read_removed_contents(folder))

    def _plan_update(self, imported: ImportedDataset) -> _Update:
        folder = imported.folder
        dataset = catalogue.find(folder.name, folder.parent)
        videos = [video.name for video in dataset.videos]
        listed = self._list_videos(imported, videos)
        earlier = {table.file: table for table in import_record.read_tables(folder)}
        given = {file: _read_cells(record) for file, record in earlier.items()}

        def read_hash(table: KeptTable, attribute: str, video: str) -> str:
            return given[table.file][attribute].get(video, EMPTY_CELL)

        # `--force` forgets the tables, unless only their records tell whose rows they have.
        has_moves = any(place.former_urls for place in listed.places.values())
        kept = [t for t in earlier.values() if not self._force or has_moves or t.held]
        tables = self._reader.read_tables(str(shorten_path(folder)), kept, listed, read_hash)
        old = dataset_file.read_folder(folder, videos)

        def select_replaced(names: Collection[str]) -> list[str]:
            return identities.select_replaced(folder, set(names).difference(imported.written))

        data_option = catalogue.data_option(folder.parent)
        command = ("vsodpipe", "import", "--own", folder.name, *data_option)
        guard = RowGuard(listed.places, old, read_hash, select_replaced, command, self._reporter)
        tables = list(map(guard.withhold_rows, tables))
        file = folder / record_files.ATTRIBUTES
        dataset_file.warn_of_lost_zeros(file, old.list_videos(), videos, self._reporter)
        new = old.select_columns(None)
        new.erase(old.kinds, {place.name for place in listed.left_out}.difference(videos))
        misled_videos = {video for table in tables for video in table.misled_videos}
        for table in tables:
            new.erase(table.earlier_columns, table.misled_videos)
        starts_anew = self._force or not file.is_file()
        records = []
        for table in tables:
            cells = _drop_videos(given.get(table.record.file, {}), misled_videos)
            if table.rows is not None:
                new.erase(set(table.earlier_columns) - {*table.record.columns}, table.rows.videos)
                _write_changed_cells(new, table.rows, {} if starts_anew else cells)
                cells = _hash_cells(table.rows, cells)
            rows = _join_cells(cells, table.record.columns, videos)
            records.append(ImportedTable.model_validate({**dict(table.record), "rows": rows}))
        new = new.sort_columns(old.kinds)
        kinds = {kind for video in dataset.videos for f in video.frames[:1] for kind in f.maps}
        new.check_names(str(shorten_path(folder)), [get_file_array(kind).key for kind in kinds])
        kept_tables.warn_of_kept_values(imported.replaced, old, new, self._reporter)
        has_lost_edits = any(_list_lost_edits(old, new, list(given.values())))
        return _Update(folder, videos, tables, old, new, records, has_lost_edits)

    def _list_videos(self, imported: ImportedDataset, videos: Sequence[str]) -> VideoList:
        known = renaming.locate_videos(imported.folder)
        places = {name: known.get(name) or VideoPlace(name) for name in videos}
        removed = {
            name: VideoPlace(name, contents=(content.source,) if content.source else ())
            for name, content in import_record.read_removed_contents(imported.folder).items()
        }
        urls = {place.url for place in places.values()}
        for name, place in self._earlier_places.items():
            is_taken = place.url in urls
            removed[name] = place._replace(is_gone=place.is_gone or is_taken)
        left_out = [place for name, place in removed.items() if name not in places]
        return VideoList(places, left_out=left_out, replaced=imported.replaced)


def _drop_videos(cells: Cells, videos: Collection[str]) -> Cells:
    return {
        name: {video: cell for video, cell in column.items() if video not in videos}
        for name, column in cells.items()
    }


def _read_cells(record: ImportedTable) -> Cells:
    cells: Cells = {name: {} for name in record.columns}
    for video, row in record.rows.items():
        for name, cell in zip(record.columns, row.split(), strict=False):
            cells[name][video] = cell
    return cells


def _hash_cells(rows: AttributeRows, earlier: Cells) -> Cells:
    """Return the hashes of `rows`, and the `earlier` ones of videos that have no row any longer."""
    return {
        name: earlier.get(name, {}) | {v: hash_value(column.get(v)) for v in rows.videos}
        for name, column in rows.table.columns.items()
    }


def _join_cells(cells: Cells, columns: Sequence[str], videos: Collection[str]) -> dict[str, str]:
    return {
        video: " ".join(cells[name].get(video, EMPTY_CELL) for name in columns)
        for video in videos
        if any(video in column for column in cells.values())
    }


def _write_changed_cells(target: AttributeTable, rows: AttributeRows, earlier: Cells) -> None:
    for name, column in rows.table.columns.items():
        hashes = earlier.get(name, {})
        changed = {v for v in rows.videos if hashes.get(v) != hash_value(column.get(v))}
        # Cells that nobody has edited are written too, so that the column can narrow its type.
        present = target.columns.get(name, {})
        changed.update(v for v in rows.videos if hashes.get(v) == hash_value(present.get(v)))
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
            if new_column.get(video) != value and (cell := hash_value(value)):
                is_same = cell == hash_value(new_column.get(video))
                if not is_same and all(cell != cells.get(name, {}).get(video) for cells in given):
                    yield video
