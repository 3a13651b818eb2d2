"""Keep the attributes of a video whose file is deleted, although the row at its path has changed.

The new values may be a correction. They may also be those of a later recording at that path, which
no command has seen. The files cannot tell, so the user says it: a command that names only the table
stores them.
"""

from collections.abc import Mapping, Sequence

from vsodpipe.attribute_table import AttributeRows, AttributeTable, Value
from vsodpipe.datasets.attributes.kept_tables import ReadHash, ReadTable
from vsodpipe.datasets.attributes.matching import hash_value
from vsodpipe.datasets.owners import VideoPlace, is_deleted
from vsodpipe.errors import few, shell
from vsodpipe.io.files import shorten_location
from vsodpipe.runtime.progress import Reporter


def withhold_changed_rows(
    table: ReadTable,
    places: Mapping[str, VideoPlace],
    stored: AttributeTable,
    read_hash: ReadHash,
    command: Sequence[str],
    reporter: Reporter,
) -> ReadTable:
    """Return `table` without the rows that would change a `stored` value of a deleted video.

    `command` updates the store or dataset without naming videos.
    """
    if table.rows is None or table.is_alone:
        return table
    rows = table.rows

    def is_changed(attribute: str, video: str, value: Value | None) -> bool:
        old_value = stored.columns.get(attribute, {}).get(video)
        if old_value is None or hash_value(value) == hash_value(old_value):
            return False
        is_known = attribute in table.earlier_columns  # the user may have edited attributes.csv
        return not (is_known and hash_value(value) == read_hash(table.record, attribute, video))

    videos = [
        video
        for video, place in places.items()
        if place.is_gone and video in rows.videos and video not in table.named_segments
        if any(is_changed(name, video, c.get(video)) for name, c in rows.table.columns.items())
        if is_deleted(place)
    ]
    if not videos:
        return table
    file = shorten_location(table.record.file)
    reporter.warn(
        f"{file}: the rows of {few(videos, 3)} have changed, but the files of these videos are "
        "deleted, so they keep their values. Delete the rows if they were written for other "
        f"videos. If they are corrections: {shell(*command, '--attributes', file)}"
    )
    others = set(rows.videos).difference(videos)
    other_rows = AttributeRows(rows.table.select_videos(others), others)
    return table._replace(rows=other_rows, withheld_videos=frozenset(videos))
