"""The note for a list of videos whose further columns, such as labels, have not reached a store."""

from collections.abc import Sequence
from contextlib import suppress

from vsodpipe.datasets.attributes import matching, table_file
from vsodpipe.datasets.discovery import video_lists
from vsodpipe.errors import DataError, few, shell
from vsodpipe.io.files import shorten_location
from vsodpipe.pack.sources.mapped_video import get_place
from vsodpipe.pack.writer.request import PackResult
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.reader import Store


def propose_attributes(names: Sequence[str], result: PackResult, reporter: Reporter) -> None:
    """For each list among the sources `names`, say how to store the values that the store lacks."""
    for name in names:
        if "://" in name or not video_lists.is_video_list(name):
            continue
        with suppress(DataError):  # the command would refuse this list
            if columns := _list_missing_columns(name, result):
                store = shorten_location(result.path)
                reporter.say(
                    f"note: {name}: has values that are not stored. To store them as "
                    f"{few(columns)}: {shell('vsodpipe', 'pack', store, '--attributes', name)}"
                )


def _list_missing_columns(list_file: str, result: PackResult) -> list[str]:
    places = {video.name: place for video in result.listing.videos if (place := get_place(video))}
    videos = matching.VideoList(places)
    table = table_file.read_table(list_file, videos.list_places())
    listed = matching.match_table(table, videos).rows.table
    stored = Store(result.path).read_attribute_table(listed.kinds).columns
    return [name for name, column in listed.columns.items() if column.keys() - stored.get(name, {})]
