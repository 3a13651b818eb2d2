"""The attributes that a store has after an update.

They begin as those of the store. Each of these then overrides the ones before it: the dataset,
store or arrays that the videos come from, the tables of `--attributes`, tables of segments, and
those rows of `--attributes` that name a segment.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from vsodpipe.arrays import get_array
from vsodpipe.attribute_table import AttributeTable
from vsodpipe.datasets.attributes import kept_tables
from vsodpipe.datasets.attributes.kept_tables import ReadTable, TableReader
from vsodpipe.datasets.attributes.matching import VideoList
from vsodpipe.datasets.owners import VideoPlace
from vsodpipe.errors import DataError
from vsodpipe.pack.source import SourceAttributes
from vsodpipe.pack.writer.request import PackRequest
from vsodpipe.pack.writer.turnover import Turnover
from vsodpipe.provenance.records import attribute_sources
from vsodpipe.provenance.records.attribute_sources import AttributeSources
from vsodpipe.redaction import redact
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.store import video_attributes
from vsodpipe.store.reader import Store


@dataclass(frozen=True)
class AttributeUpdate:
    """The attributes of a store's videos before and after an update."""

    old: AttributeTable
    new: AttributeTable
    sources: AttributeSources
    is_stored: bool
    """Whether nothing has to be written for them."""

    def encode(self, videos: Sequence[str]) -> tuple[dict[str, Any], video_attributes.Arrays]:
        """Return the entries for the root of the store, and the arrays of the group."""
        arrays = video_attributes.build_arrays(self.new, videos)
        return video_attributes.describe_arrays(self.new, arrays) | self.sources.dump(), arrays


def plan_attributes(
    request: PackRequest[Any],
    existing: str,
    root: Mapping[str, Any],
    given: SourceAttributes,
    turnover: Turnover,
    arrays: Sequence[str],
    reporter: Reporter,
) -> AttributeUpdate:
    """Return the attributes of the videos of `given`.

    `root` describes the store at `existing`, which is a draft if its first job was killed.
    Raises DataError for a table that cannot be read, or does not fit the videos, and
    UnconfirmedError if the frames and labels of a video may have parted.
    """
    url = request.url.rstrip("/")
    videos = list(given.recordings)
    stored = _read_stored(existing, root, request.force, reporter)
    earlier = attribute_sources.read_sources(url, root)
    reader = request.tables or TableReader(None, reporter)

    listed = None
    if (earlier.tables or reader.has_named_table) and not reader.forgets_tables:
        listed = _list_videos(given, turnover)
    places = listed.places if listed else {}
    if turnover.has_maps and not listed:
        known = given.locate_videos()
        places = {name: known[name] for name in videos if name in known}
    present_names, renamed = _follow_renaming(earlier, turnover.list_copied(places))
    if not (earlier.tables or turnover.has_maps):  # then nothing was found under the old name
        renamed = set()

    kept = stored.select_videos(videos)
    if stored:
        replaced = turnover.list_replaced()
        kept.erase(earlier.inherited, replaced)
        kept_tables.erase_left_rows(kept, earlier.tables, turnover.list_moved() | renamed, replaced)
    if reader.forgets_tables:
        kept.erase({name for table in earlier.tables for name in table.columns}, videos)
    tables = reader.read_tables(url, earlier.tables, listed) if listed else []
    reader.check_named_table(tables, videos)
    new = _merge_sources(kept, earlier, given, tables)

    own_columns = {*earlier.of_segments, *(name for t in earlier.tables for name in t.columns)}
    own_columns.update(name for table in tables for name in table.record.columns)
    turnover.require_confirmed(
        stored.select_columns(own_columns & stored.kinds.keys()),
        new.select_columns(own_columns & new.kinds.keys()),
        places,
        renamed,
        reporter,
    )
    new.check_names(url, [get_array(name).key for name in arrays])
    kept_tables.warn_of_unmatched([(tables, videos, new)], reporter)

    def list_columns(old_names: Sequence[str], *parts: AttributeTable) -> list[str]:
        names = {*old_names, *(name for part in parts for name in part.kinds)}
        return [name for name in new.kinds if name in names]

    sources = AttributeSources(
        tables=[table.record for table in tables],
        dataset_files=earlier.dataset_files if given.files is None else given.files,
        inherited=list_columns(earlier.inherited, *(rows.table for rows in given.inherited)),
        of_segments=list_columns(earlier.of_segments, *(rows.table for rows in given.segments)),
        present_names=present_names,
    )
    is_stored = (stored, earlier) == (new, sources)
    return AttributeUpdate(stored, new, attribute_sources.shorten_paths(url, sources), is_stored)


def _follow_renaming(
    earlier: AttributeSources, places: Mapping[str, VideoPlace]
) -> tuple[dict[str, str], set[str]]:
    """Return the new `present_names` of copied videos, and the videos that have had another."""
    old = earlier.present_names
    names = {}
    for video, place in places.items():
        if not place.url or place.is_gone:
            names[video] = old.get(video, "")
        else:
            names[video] = place.present_name if place.is_renamed else ""
    renamed = {video for video in names if names[video] != old.get(video, "")}
    return {video: name for video, name in names.items() if name}, renamed


def _list_videos(given: SourceAttributes, turnover: Turnover) -> VideoList:
    known = given.locate_videos()
    places = {
        video: known.get(video) or VideoPlace(recording or video)
        for video, recording in given.recordings.items()
    }
    stored_places = set(places.values())
    urls = {redact(place.url) for place in stored_places if place.url}
    left_out = [place for place in dict.fromkeys(known.values()) if place not in stored_places]
    left_out += turnover.list_left_out(urls.union(redact(place.url) for place in left_out))
    return VideoList(places, given.list_segments(), left_out)


def _read_stored(
    url: str, root: Mapping[str, Any], force: bool, reporter: Reporter
) -> AttributeTable:
    if not video_attributes.list_paths(root):
        return AttributeTable()
    try:
        return Store(url, allow_damage=True).read_attribute_table()
    except DataError as error:
        if not force:
            raise DataError(
                f"{error} To rebuild the store without its old attributes, add "
                f"{spell_options(force=True)}."
            ) from error
    reporter.warn(f"{url}: its attributes are damaged, so it gets only those of its sources.")
    return AttributeTable()


def _merge_sources(
    stored: AttributeTable,
    earlier: AttributeSources,
    given: SourceAttributes,
    tables: Sequence[ReadTable],
) -> AttributeTable:
    # What a source that is not read now has overridden stays overridden.
    unread_columns = [name for t in tables if t.rows is None for name in t.record.columns]
    of_unread_tables = stored.select_columns(unread_columns)
    read_segments = {video for rows in given.segments for video in rows.videos}
    unread_segments = given.list_segments() - read_segments
    of_unread_segments = stored.select_columns(earlier.of_segments).select_videos(unread_segments)

    table = stored.select_columns(None)
    for rows in given.inherited:
        table.erase(earlier.inherited, rows.videos)
    for read in (read for read in tables if read.rows):
        assert read.rows is not None
        table.erase(read.earlier_columns, read.rows.videos)
    table.erase(earlier.of_segments, read_segments)

    for rows in given.inherited:
        rows.write_into(table)
    table.update(of_unread_tables.drop_empty_columns())
    for read in tables:
        if read.rows:
            read.rows.write_into(table)
    for part in (of_unread_segments.drop_empty_columns(), *(rows.table for rows in given.segments)):
        table.update(part)
    for read in tables:
        if read.rows and read.named_segments:
            table.update(read.rows.table.select_videos(read.named_segments))
    return table.sort_columns(stored.kinds)
