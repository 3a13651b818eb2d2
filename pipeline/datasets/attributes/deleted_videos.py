"""Keep the attributes of a video whose file is deleted or replaced, even if its row has changed.

The new values may be a correction. They may also be those of a later recording at that path, which
no command has seen. The files cannot tell, so the user says it: a command that names only the table
stores them.
"""

from collections.abc import Callable, Sequence

from vsodpipe.attribute_table import AttributeRows, AttributeTable, Value
from vsodpipe.datasets.attributes.kept_tables import ReadHash, ReadTable
from vsodpipe.datasets.attributes.matching import hash_value
from vsodpipe.errors import few, shell
from vsodpipe.io.files import shorten_location
from vsodpipe.runtime.progress import Reporter


def withhold_changed_rows(
    table: ReadTable,
    has_lost_source: Callable[[str], bool],
    stored: AttributeTable,
    read_hash: ReadHash,
    command: Sequence[str],
    reporter: Reporter,
) -> ReadTable:
    """Return `table` without the rows that would change a `stored` value of some videos.

    `has_lost_source` tells whether a video's file is deleted, or holds frames that are not stored.
    `command` updates the store or dataset without naming videos.
    """
    if table.rows is None or table.is_alone:
        return table
    rows = table.rows

    def is_changed(attribute: str, video: str, value: Value | None) -> bool:
        old_value = stored.columns.get(attribute, {}).get(video)
        if old_value in (None, value) or hash_value(value) == hash_value(old_value):
            return False
        is_known = attribute in table.earlier_columns  # the user may have edited attributes.csv
        return not (is_known and hash_value(value) == read_hash(table.record, attribute, video))

    changed = {
        video
        for attribute, column in rows.table.columns.items()
        for video in (rows.videos if attribute in stored.columns else ())
        if is_changed(attribute, video, column.get(video))
    }
    videos = sorted(filter(has_lost_source, changed - table.named_segments))
    if not videos:
        return table
    file = shorten_location(table.record.file)
    reporter.warn(
        f"{file}: the rows of {few(videos, 3)} have changed, but the files of these videos are "
        "deleted or replaced, so they keep their values. Delete the rows if they were written for "
        f"absent videos. If they are corrections: {shell(*command, '--attributes', file)}"
    )
    others = set(rows.videos).difference(videos)
    other_rows = AttributeRows(rows.table.select_videos(others), others)
    return table._replace(rows=other_rows, withheld_videos=frozenset(videos))
