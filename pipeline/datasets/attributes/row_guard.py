"""Keep changed rows from the videos whose files are no longer those that were read.

If a file is deleted, its new values may be a correction. They may also be those of a later
recording at that path, which no command has seen. The files cannot tell, so the user says it: a
command that names only the table stores them. A new table that is added to others, as for a further
folder of videos, is named in the same way, so only its second command counts.

If a file is replaced, a command has to read it first, since only its content tells whose it is.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass

from vsodpipe.attribute_table import AttributeRows, AttributeTable
from vsodpipe.datasets.attributes.kept_tables import ReadHash, ReadTable
from vsodpipe.datasets.attributes.matching import hash_value
from vsodpipe.datasets.owners import VideoPlace, is_deleted
from vsodpipe.errors import few, shell
from vsodpipe.io.files import shorten_location
from vsodpipe.runtime.progress import Reporter


@dataclass(frozen=True)
class RowGuard:
    """Knows the videos of one store or dataset, and their values before the update."""

    places: Mapping[str, VideoPlace]
    stored: AttributeTable
    read_hash: ReadHash
    select_replaced: Callable[[Collection[str]], Collection[str]]
    """Returns those of some videos whose paths have other recordings, which were not read."""
    command: Sequence[str]
    """The start of the command that updates the store or dataset without naming videos."""
    reporter: Reporter

    def withhold_rows(self, table: ReadTable) -> ReadTable:
        """Return `table` without the changed rows of deleted and replaced videos, and warn."""
        if table.rows is None:
            return table
        changes = self._list_changes(table, table.rows)
        file = shorten_location(table.record.file)
        deleted = sorted(
            video
            for video, loses_value in changes.items()
            if loses_value and not table.is_correction and is_deleted(self.places[video])
        )
        if deleted:
            self.reporter.warn(
                f"{file}: the rows of {few(deleted, 3)} have changed, but the files of these "
                "videos are deleted, so they keep their values. Delete the rows if they were "
                "written for other videos. If they are corrections, confirm them: "
                + shell(*self.command, "--attributes", file)
            )
        if replaced := sorted(self.select_replaced(changes.keys())):
            self.reporter.warn(
                f"{file}: the rows of {few(replaced, 3)} have changed, but so have the files of "
                "these videos, which therefore keep their values. Repeat the command that names "
                "these files."
            )
        if not (withheld := frozenset((*deleted, *replaced))):
            return table
        others = set(table.rows.videos) - withheld
        rows = AttributeRows(table.rows.table.select_videos(others), others)
        # Until the files are read, nothing tells whose these rows are.
        names = {self.places[video].name for video in replaced}
        held = {cell: row for cell, row in (table.record.held or {}).items() if row[0] not in names}
        record = table.record.model_copy(update={"held": held})
        return table._replace(record=record, rows=rows, withheld_videos=withheld)

    def _list_changes(self, table: ReadTable, rows: AttributeRows) -> dict[str, bool]:
        """Return each video that `rows` would change -> whether it would lose a value."""
        changes: dict[str, bool] = {}
        videos = [video for video in rows.videos if video not in table.named_segments]
        for attribute, column in rows.table.columns.items():
            old_column = self.stored.columns.get(attribute, {})
            is_known = attribute in table.earlier_columns
            for video in (v for v in videos if column.get(v) != old_column.get(v)):
                # The user may have edited the value in attributes.csv, which then stays.
                earlier = self.read_hash(table.record, attribute, video) if is_known else None
                if hash_value(column.get(video)) not in (
                    hash_value(old_column.get(video)),
                    earlier,
                ):
                    changes[video] = changes.get(video, False) or video in old_column
        return changes
