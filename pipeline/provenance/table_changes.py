"""Add to the plan of a store what its edited tables of attributes and of segments would change."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from vsodpipe.attribute_table import AttributeTable, Value
from vsodpipe.datasets import owners, segments
from vsodpipe.datasets.attributes.kept_tables import KeptTable, TableReader
from vsodpipe.datasets.attributes.matching import VideoList, hash_value
from vsodpipe.datasets.discovery.recognition import clean_name
from vsodpipe.datasets.owners import VideoPlace
from vsodpipe.errors import DataError, UsageError
from vsodpipe.manifest.inheritance import read_part
from vsodpipe.provenance import video_places
from vsodpipe.provenance.records import attribute_sources, removed_videos, segment_tables
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.provenance.records.segment_tables import SegmentTable
from vsodpipe.runtime.progress import SilentReporter
from vsodpipe.store.reader import Store
from vsodpipe.updates.plan import UpdatePlan
from vsodpipe.updates.record import FRAMES


def add_changed_rows(store: Store, videos: Sequence[ScannedVideo], plan: UpdatePlan) -> None:
    """Enter the changes into `plan`. `videos` are those of a store that has decoded them."""
    sources = attribute_sources.read_sources(store.url, store.metadata)
    tables: list[KeptTable | SegmentTable] = list(sources.tables)
    tables += segment_tables.read_tables(store.url, store.metadata)
    if not (edited := [table for table in tables if table.is_edited()]):
        return
    places = video_places.trace_store(store)
    for name, path in plan.moved.items():
        places[name] = places[name]._replace(url=path, is_gone=False)
    values = store.read_attribute_table()
    for table in edited:
        try:
            if isinstance(table, SegmentTable):
                _compare_segments(store, table, videos, places, values, plan)
            else:
                own_values = values.select_columns(values.kinds.keys() - {*sources.of_segments})
                _compare_attributes(store, table, places, own_values, plan)
        except DataError, UsageError:  # `pack` says what is wrong
            plan.files.append(table.file)


def _compare_attributes(
    store: Store,
    table: KeptTable,
    places: Mapping[str, VideoPlace],
    values: AttributeTable,
    plan: UpdatePlan,
) -> None:
    recordings = read_part(store.metadata, store.url).recordings
    own = {
        name: places.get(name) or VideoPlace(recordings.get(name, name)) for name in store.videos
    }
    left_out = list(set(places.values()).difference(own.values()))
    listed = VideoList(own, set(recordings), left_out)
    (read,) = TableReader(None, SilentReporter()).read_tables(store.url, [table], listed)
    assert read.rows is not None
    new_columns = read.rows.table.columns
    for column in {*table.columns, *new_columns}:
        if column in values.kinds or column not in table.columns:
            for name in read.rows.videos:
                _compare_value(name, column, new_columns.get(column, {}).get(name), values, plan)


def _compare_segments(
    store: Store,
    table: SegmentTable,
    videos: Sequence[ScannedVideo],
    places: Mapping[str, VideoPlace],
    values: AttributeTable,
    plan: UpdatePlan,
) -> None:
    urls = set(table.recordings or (video.url for video in videos))
    own = [video for video in videos if video.segment and video.url in urls]
    recordings = list(dict.fromkeys(places[video.name] for video in own))
    source = segments.open_table(table.file).fit(recordings)
    rows = segments.parse_rows(source)
    further = segments.parse_further_columns(source, lambda _: None)
    cells = (row.segment.recording for row in rows)
    found = {"": owners.Owner(recordings)} | owners.find_owners(table.file, cells, recordings)

    stored_by_bounds: dict[tuple[VideoPlace, str], list[ScannedVideo]] = {}
    for video in own:
        if video.segment:
            key = (places[video.name], video.segment.format_bounds())
            stored_by_bounds.setdefault(key, []).append(video)
    without_row = {video.name for video in own if not places[video.name].is_gone}
    removed = set(removed_videos.list_removed_names(store.metadata))
    for row in rows:
        place = next(iter(found[row.segment.recording].videos), VideoPlace(row.segment.recording))
        if name := _find_stored(
            row, stored_by_bounds.get((place, row.segment.format_bounds()), ())
        ):
            without_row.discard(name)
            for title, column in further.columns.items():
                _compare_value(
                    name, title, column.values[further.positions[row.place]], values, plan
                )
            continue
        recording = place.name if place.url else owners.get_stem(place.name)
        name = clean_name(row.name or replace(row.segment, recording=recording).default_name)
        if removed.isdisjoint((name, f"{recording}_{name}")):
            plan.added.append(row.place)
    for name in sorted(without_row):
        plan.add_change(name, FRAMES)


def _find_stored(row: segments.SegmentRow, candidates: Sequence[ScannedVideo]) -> str | None:
    """Return the name that `pack` gives a row, if one of the stored `candidates` has it."""
    for video in candidates:
        assert video.segment is not None
        name = clean_name(row.name or video.segment.default_name)
        if video.name in (name, clean_name(f"{video.segment.recording}_{name}")):
            return video.name
    return None


def _compare_value(
    name: str, column: str, value: Value | None, stored: AttributeTable, plan: UpdatePlan
) -> None:
    if hash_value(value) != hash_value(stored.columns.get(column, {}).get(name)):
        plan.add_change(name, column)
