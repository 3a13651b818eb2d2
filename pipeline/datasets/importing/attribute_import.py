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
from vsodpipe.datasets.attributes.kept_tables import ReadTable, TableReader
from vsodpipe.datasets.attributes.matching import EMPTY_CELL, VideoList, hash_value
from vsodpipe.datasets.importing import import_record
from vsodpipe.datasets.importing.dataset_record import describe_place
from vsodpipe.datasets.importing.import_record import ImportedTable
from vsodpipe.datasets.importing.import_types import ImportedDataset
from vsodpipe.io.files import shorten_path
from vsodpipe.io.set_aside import FileKeeper, Reason
from vsodpipe.runtime.progress import Reporter
from vsodpipe.updates.plan import UpdatePlan
from vsodpipe.updates.record import VideoEntry

Cells = dict[str, dict[str, str]]
"""Attribute -> video -> hash."""


class AttributeUpdate(NamedTuple):
    """The attributes of a dataset before and after an import."""

    folder: Path
    videos: list[str]
    tables: list[ReadTable]
    old: AttributeTable
    new: AttributeTable
    records: list[ImportedTable]
    has_lost_edits: bool


class AttributeImport:
    """The attributes of one command. The methods raise DataError for a table that does not fit."""

    def __init__(
        self,
        named: str | None,
        reporter: Reporter,
        *,
        force: bool = False,
        has_sources: bool = True,
    ) -> None:
        self._reader = TableReader(named, reporter)
        self._reader.names_videos = has_sources
        self._force = force
        self._reporter = reporter

    @property
    def is_correction(self) -> bool:
        return self._reader.is_correction

    def update_benchmark(self, datasets: Sequence[ImportedDataset]) -> None:
        """Bring the attributes of the splits of a benchmark up to date."""
        updates = []
        for folder in (dataset.folder for dataset in datasets):
            if self._reader.has_named_table or import_record.read_tables(folder):
                videos = catalogue.find(folder.name, folder.parent).videos
                kinds = {kind for video in videos for f in video.frames[:1] for kind in f.maps}
                labels = {get_file_array(kind).key: "" for kind in kinds}
                entries = [VideoEntry(video.name, "", labels=labels) for video in videos]
                updates.append(self.plan_update(folder, entries, (), UpdatePlan()))
        self.check_updates(updates)
        for update in updates:
            self.write_update(update)

    def plan_update(
        self,
        folder: Path,
        entries: Sequence[VideoEntry],
        recorded: Sequence[VideoEntry],
        plan: UpdatePlan,
    ) -> AttributeUpdate:
        """Return the attributes of a dataset that is to have `entries`, given its `plan`."""
        videos = [entry.name for entry in entries if not entry.is_removed]
        earlier = import_record.read_tables(folder)
        given = {table.file: _read_cells(table) for table in earlier}
        tables = []
        if earlier or self._reader.has_named_table:
            place = str(shorten_path(folder))
            tables = self._reader.read_tables(place, earlier, _list_places(entries))

        file = folder / record_files.ATTRIBUTES
        old = dataset_file.read_folder(folder, videos)
        dataset_file.warn_of_lost_zeros(file, old.list_videos(), videos, self._reporter)
        new = old.select_columns(None)
        new.erase(old.kinds, [entry.name for entry in entries if entry.is_removed])
        if self._reader.forgets_tables:
            new.erase({name for table in earlier for name in table.columns}, videos)
        # A moved video that has a row keeps the values that the user has edited in the dataset.
        with_row = {video for table in tables if table.rows for video in table.rows.videos}
        without_row = plan.list_unsettled(recorded) - with_row
        kept_tables.erase_left_rows(new, earlier, without_row, plan.replaced)

        starts_anew = self._force or not file.is_file()
        records = []
        for table in tables:
            cells = _drop_videos(given.get(table.record.file, {}), {*without_row, *plan.replaced})
            if table.rows is not None:
                new.erase(set(table.earlier_columns) - {*table.record.columns}, table.rows.videos)
                _write_changed_cells(new, table.rows, {} if starts_anew else cells)
                cells = _hash_cells(table.rows, cells)
            rows = _join_cells(cells, table.record.columns, videos)
            records.append(ImportedTable.model_validate({**dict(table.record), "rows": rows}))
        new = new.sort_columns(old.kinds)

        keys = {key for entry in entries for key in entry.labels}
        new.check_names(str(shorten_path(folder)), sorted(keys))
        has_lost_edits = any(_list_lost_edits(old, new, list(given.values())))
        return AttributeUpdate(folder, videos, tables, old, new, records, has_lost_edits)

    def check_updates(self, updates: Sequence[AttributeUpdate]) -> None:
        """Raise DataError if a new table names no video, and warn of rows that name none."""
        tables = [table for update in updates for table in update.tables]
        self._reader.check_named_table(tables, [v for update in updates for v in update.videos])
        kept_tables.warn_of_unmatched(
            [(u.tables, u.videos, u.new) for u in updates], self._reporter
        )

    def write_update(self, update: AttributeUpdate) -> None:
        with FileKeeper(update.folder, self._reporter) as keeper:
            if update.has_lost_edits:
                keeper.set_aside([update.folder / record_files.ATTRIBUTES], Reason.EDITED)
            if update.new != update.old:
                dataset_file.write_folder(update.folder, update.new, update.videos)
        import_record.replace_tables(update.folder, update.records)
        place = str(shorten_path(update.folder))
        kept_tables.report_changes(place, update.old, update.new, self._reporter)


def _list_places(entries: Sequence[VideoEntry]) -> VideoList:
    places = {entry.name: describe_place(entry) for entry in entries if not entry.is_removed}
    return VideoList(places, left_out=[describe_place(v) for v in entries if v.is_removed])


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
