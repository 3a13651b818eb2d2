"""The attributes that a store has after an update.

They begin as those of the store. Each of these then overrides the ones before it: the dataset,
store or arrays that the videos come from, the tables of `--attributes`, tables of segments, and
those rows of `--attributes` that name a segment.
"""

from collections.abc import Collection, Mapping, Sequence, Set
from dataclasses import dataclass
from typing import Any

from vsodpipe.arrays import get_array
from vsodpipe.attribute_table import AttributeTable
from vsodpipe.datasets.attributes import kept_tables
from vsodpipe.datasets.attributes.kept_tables import KeptTable, ReadTable, TableReader
from vsodpipe.datasets.attributes.matching import VideoList, hash_value
from vsodpipe.datasets.attributes.row_guard import RowGuard
from vsodpipe.datasets.discovery.found import derive_video_name
from vsodpipe.datasets.owners import VideoPlace
from vsodpipe.errors import DataError
from vsodpipe.io.files import shorten_location
from vsodpipe.pack.source import Listing, PackVideo, SourceAttributes
from vsodpipe.pack.sources import overwritten
from vsodpipe.pack.sources.mapped_video import get_place, get_scan
from vsodpipe.pack.writer.request import PackRequest
from vsodpipe.provenance.records import attribute_sources
from vsodpipe.provenance.records.attribute_sources import AttributeSources
from vsodpipe.redaction import redact
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.store import video_attributes
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import PackSettings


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


@dataclass(frozen=True)
class Turnover:
    """The videos of a store before and after an update."""

    stored: Sequence[PackVideo]
    listing: Listing[Any]

    def list_replaced(self, settings: PackSettings) -> set[str]:
        """Return the videos that get the frames of what may be another recording."""

        def list_contents(video: PackVideo) -> set[str]:
            if place := get_place(video):
                return set(place.contents)
            return {video.hash_arrays(settings)["img"]}

        old_by_name = {video.name: video for video in self.stored}
        return {
            video.name
            for video in self.listing.videos
            if (old := old_by_name.get(video.name)) is not None
            and old is not video
            and old.hash_arrays(settings)["img"] != video.hash_arrays(settings)["img"]
            and list_contents(old).isdisjoint(list_contents(video))
        }

    def select_overwritten(self, names: Collection[str]) -> list[str]:
        """Return those of some videos that stay as they are, though their files are others now."""
        stored_names = {video.name for video in self.stored}.intersection(names)
        videos = (video for video in self.listing.videos if video.name in stored_names)
        return overwritten.select_decoded(list(filter(None, map(get_scan, videos))))

    def list_left_out(self, used_urls: Set[str]) -> list[VideoPlace]:
        """Return the removed and skipped videos, except those whose paths other videos have."""
        names = {video.name for video in self.listing.videos}
        leaving = (video for video in self.stored if video.name not in names)
        places = [place for video in leaving if (place := get_place(video))]
        places += (video.place for video in sorted(self.listing.removed))
        places += (VideoPlace(derive_video_name(bad.url), bad.url) for bad in self.listing.skipped)
        by_path = {redact(place.url) or place.name: place for place in reversed(places)}
        return [place for path, place in by_path.items() if path not in used_urls]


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
    Raises DataError for a table that cannot be read, or does not fit the videos.
    """
    url = request.url.rstrip("/")
    videos = list(given.recordings)
    stored = _read_stored(existing, root, request.force, reporter)
    earlier = attribute_sources.read_sources(url, root)
    reader = request.tables or TableReader(None, reporter)
    replaced = turnover.list_replaced(request.source.context.settings) if stored else set()

    def read_hash(_: KeptTable, attribute: str, video: str) -> str:
        return hash_value(stored.columns.get(attribute, {}).get(video))

    tables = []
    if earlier.tables or reader.has_named_table:
        listed = _list_videos(given, turnover, replaced)
        guard = RowGuard(
            listed.places,
            stored.select_columns(stored.kinds.keys() - {*earlier.of_segments}),
            read_hash,
            given.select_overwritten or turnover.select_overwritten,
            ("vsodpipe", "pack", redact(shorten_location(url))),
            reporter,
        )
        tables = [
            *map(guard.withhold_rows, reader.read_tables(url, earlier.tables, listed, read_hash))
        ]
    reader.check_named_table(tables, videos)
    kept = stored.select_videos(videos)
    kept.erase(earlier.inherited, replaced)
    for table in tables:
        kept.erase(table.earlier_columns, table.misled_videos)
    new = _merge_sources(kept, earlier, given, tables)
    own_columns = {*earlier.of_segments, *(name for t in earlier.tables for name in t.columns)}
    kept_tables.warn_of_kept_values(replaced, stored.select_columns(own_columns), new, reporter)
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
    )
    return AttributeUpdate(stored, new, sources, (stored, earlier) == (new, sources))


def _list_videos(given: SourceAttributes, turnover: Turnover, replaced: Set[str]) -> VideoList:
    known = given.locate_videos()
    places = {
        video: known.get(video) or VideoPlace(recording or video)
        for video, recording in given.recordings.items()
    }
    stored_places = set(places.values())
    urls = {redact(place.url) for place in stored_places if place.url}
    left_out = [place for place in dict.fromkeys(known.values()) if place not in stored_places]
    left_out += turnover.list_left_out(urls.union(redact(place.url) for place in left_out))
    return VideoList(places, given.list_segments(), left_out, replaced)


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
