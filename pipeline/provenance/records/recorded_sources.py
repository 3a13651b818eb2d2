"""The commands that a store of decoded videos has to repeat to read all its sources again."""

import os
from collections.abc import Container, Mapping, Sequence
from dataclasses import replace
from functools import cache, partial
from typing import Any, NamedTuple

from vsodpipe.datasets.discovery.patterns import is_pattern
from vsodpipe.datasets.source_paths import has_any_file, has_match, list_files
from vsodpipe.provenance.records import mask_choices, older_records, source_arguments
from vsodpipe.provenance.records.mask_choices import MaskChoice, contains
from vsodpipe.provenance.records.relocation import Relocator
from vsodpipe.provenance.records.removed_videos import read_removed
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.provenance.records.segment_tables import SegmentTable, read_tables
from vsodpipe.provenance.records.source_list import load_videos
from vsodpipe.provenance.records.store_record import DecodeSettings, parse_settings
from vsodpipe.provenance.video_search import locate_argument


class RecordedSource(NamedTuple):
    """The arguments of one `pack` command."""

    names: tuple[str, ...]
    masks: str | None = None
    segments: str | None = None
    """Its table; empty for segments whose table was given to another recording."""
    overruled: Container[str] = ()
    """The URLs of the videos that a later source gives their masks."""
    has_classes: bool = False
    """Whether its masks are read with `--class`."""

    @property
    def lacks_table(self) -> bool:
        """Whether its table of segments is gone: it can then be compared, but not packed."""
        return self.segments is not None and not (self.segments and _exists(self.segments))


def list_sources(
    url: str,
    metadata: Mapping[str, Any],
    videos: Sequence[ScannedVideo] | None = None,
    moves: Mapping[str, str] = {},
) -> list[RecordedSource]:
    """Return the sources of a store, as far as they still exist. Raises DataError if it is corrupt.

    The `videos` of the store, at their present paths, are loaded unless they are given.
    `moves` are those of its plan.
    """
    if type(parse_settings(metadata, url)) is not DecodeSettings:
        return []
    videos = load_videos(url) if videos is None else videos
    if tables := read_tables(url, metadata):
        return _list_segment_sources(tables, videos)
    stored_choices = mask_choices.read_choices(url, metadata)
    arguments = source_arguments.read_arguments(url, metadata)
    choices = mask_choices.follow_choices(stored_choices, arguments, moves)
    if choices != stored_choices:
        videos = [replace(video, url=moves.get(video.url, video.url)) for video in videos]
    by_name: dict[str, list[MaskChoice]] = {}
    for choice in choices:
        for name in choice.sources:
            by_name.setdefault(name, []).append(choice)
    list_overruled = cache(partial(mask_choices.list_overruled, choices, videos))
    groups: dict[tuple[str | None, str | None, bool, str], list[str]] = {}
    for name, own in _list_arguments(url, metadata, videos, choices).items():
        covering = (choice for choice in reversed(choices) if choice.covers([name]))
        *earlier, latest = by_name.get(name) or [next(covering, MaskChoice(sources=[]))]
        used_sources = set(map(mask_choices.get_mask_source, own)) - {mask_choices.NO_MASKS}
        for choice in (*(c for c in earlier if c.mask_source in used_sources), latest):
            overruled = list_overruled(choice.mask_source)
            if name not in overruled:
                masks = _recall_masks(choice, [v for v in own if v.url not in overruled])
                options = choice.model_dump_json(exclude={"sources"})
                key = masks, choice.mask_source, bool(choice.reading.classes), options
                groups.setdefault(key, []).append(name)
    return [
        RecordedSource(
            tuple(dict.fromkeys(names)), masks, None, list_overruled(source), has_classes
        )
        for (masks, source, has_classes, _), names in groups.items()
    ]


def list_returning(
    url: str, metadata: Mapping[str, Any], names: Container[str]
) -> list[RecordedSource]:
    """Return a source for each removed video of these `names` that has masks of its own command."""
    choices = mask_choices.read_choices(url, metadata)
    are_inner = mask_choices.mark_inner(choices, source_arguments.read_arguments(url, metadata))
    removed = (video for video in read_removed(metadata) if video.name in names and video.url)
    sources = []
    for path in filter(_exists, (Relocator(url).locate(video.url) for video in removed)):
        own = [n for n, choice in enumerate(choices) if choice.covers([path])]
        if own and are_inner[own[-1]] and (masks := _keep_existing(choices[own[-1]].masks)):
            sources.append(RecordedSource((path,), masks))
    return sources


def _recall_masks(choice: MaskChoice, videos: Sequence[ScannedVideo]) -> str | None:
    """Return the value of `--masks` that updates the `videos` of a choice."""
    masks = choice.masks or older_records.recall_mask_source(videos)
    if masks == mask_choices.NO_MASKS and any("gt" in video.labels.arrays for video in videos):
        return None  # a later command has given them masks, which `none` would drop
    return _keep_existing(masks)


def _list_segment_sources(
    tables: Sequence[SegmentTable], videos: Sequence[ScannedVideo]
) -> list[RecordedSource]:
    """Return a source for each table, and for each recording whose table has another one now."""
    sources = [
        RecordedSource(tuple(filter(_exists, t.sources)), _keep_existing(t.masks), t.file)
        for t in tables
        if _exists(t.file) or t.recordings != []
    ]
    if all(table.recordings is not None for table in tables):
        listed = {url for table in tables for url in table.recordings or ()}
        without_table = {v.url: v for v in videos if v.segment and v.url not in listed}
        for url, video in without_table.items():
            masks = None if video.labels.has_layout_masks else mask_choices.get_mask_source(video)
            masks = None if masks == mask_choices.NO_MASKS else _keep_existing(masks)
            sources.append(RecordedSource(tuple(filter(_exists, [url])), masks, segments=""))
    return [source for source in sources if source.names]


def _list_arguments(
    url: str,
    metadata: Mapping[str, Any],
    videos: Sequence[ScannedVideo],
    choices: Sequence[MaskChoice],
) -> dict[str, list[ScannedVideo]]:
    """Return each folder, glob, pattern, list or single video file with its stored videos."""
    recorded = source_arguments.read_arguments(url, metadata)
    # Those of a dataset are recorded only with its options for masks.
    folders = [source for choice in choices for source in choice.sources if os.path.isdir(source)]
    arguments: dict[str, list[ScannedVideo]] = {name: [] for name in (*recorded, *folders)}
    named_alone = {source for choice in choices for source in choice.sources}
    shared = list(arguments)
    for video in (video for video in videos if "://" in video.url or os.path.exists(video.url)):
        holders = [name for name in shared if name == video.pattern or contains(name, video.url)]
        if not video.frames.files and (not holders or video.url in named_alone):
            holders = [locate_argument(video.url, video.pattern)]
        for name in holders:
            arguments.setdefault(name, []).append(video)

    # A command that names only removed videos would bring them back.
    removed = [Relocator(url).locate(video.url) for video in read_removed(metadata) if video.url]
    stored = {video.url for video in videos}

    def may_add_videos(name: str) -> bool:
        is_local_pattern = is_pattern(name) and "://" not in name
        is_replaced = is_local_pattern and not stored.isdisjoint(list_files(name))  # by another
        has_removed = any(contains(name, path) for path in removed)
        has_only_removed = has_removed and not any(contains(name, path) for path in stored)
        return _has_files(name) and not (is_replaced or has_only_removed)

    return {name: own for name, own in arguments.items() if own or may_add_videos(name)}


def _keep_existing(masks: str | None) -> str | None:
    return masks if masks and (masks == mask_choices.NO_MASKS or _exists(masks)) else None


def _exists(name: str) -> bool:
    return "://" in name or has_match(name)


def _has_files(name: str) -> bool:
    return "://" in name or has_any_file(name)
