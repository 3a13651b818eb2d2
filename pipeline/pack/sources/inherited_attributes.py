"""The attributes that a store takes over from the dataset or store that it is packed from."""

from collections.abc import Callable, Sequence
from dataclasses import replace

from vsodpipe.attribute_table import AttributeRows, AttributeTable
from vsodpipe.datasets.attributes import dataset_file, kept_tables
from vsodpipe.errors import DataError
from vsodpipe.pack.source import SourceAttributes
from vsodpipe.runtime.progress import Reporter


def inherit_attributes(
    given: SourceAttributes,
    videos: Sequence[str],
    files: Sequence[str],
    read: Callable[[], AttributeTable],
    reporter: Reporter,
) -> SourceAttributes:
    """Add to `given` what `read` returns for the `videos` of a source. A dataset has it in `files`.

    A source without attributes deletes none. Raises DataError for a faulty file.
    """
    try:
        table = read()
    except DataError as error:
        if not files:
            raise
        raise DataError(f"{error} If it is no table of attributes, rename it.") from error
    if files:
        dataset_file.warn_of_lost_zeros(files[0], table.list_videos(), videos, reporter)
    table = table.select_videos(videos)
    inherited = [AttributeRows(table, videos)] if table else []
    records = [kept_tables.record_table(file, table.kinds) for file in files]
    return replace(given, inherited=inherited, files=records)
