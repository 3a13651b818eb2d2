"""`vsodpipe pack STORE`: the commands that read the recorded sources of a store again."""

import os
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import compress
from pathlib import Path

from vsodpipe.datasets.discovery import locations
from vsodpipe.datasets.discovery.patterns import is_pattern
from vsodpipe.errors import DataError, use_slashes
from vsodpipe.io import remote
from vsodpipe.io.files import shorten_location, shorten_path
from vsodpipe.pack.options import PackOptions
from vsodpipe.pack.planner.command import ONLY_TURN, Turn, find_named_store
from vsodpipe.provenance import store_origin
from vsodpipe.provenance.records import mask_choices, store_record
from vsodpipe.provenance.records.recorded_sources import (
    RecordedSource,
    list_returning,
    list_sources,
)
from vsodpipe.provenance.records.source_list import load_videos
from vsodpipe.provenance.records.store_entries import STAMP_THREADS
from vsodpipe.provenance.store_plan import plan_store
from vsodpipe.runtime.background import map_in_threads
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import Container
from vsodpipe.updates.confirmation import refuse_unreached_masks, require_confirmation
from vsodpipe.updates.record import MASKS


def recall_commands(options: PackOptions) -> list[tuple[PackOptions, Turn]]:
    """Return a command for each recorded source if `options` name only a store; else themselves.

    They also stay if all sources are gone: `routes` then updates only maps and tables.
    Raises UnconfirmedError if one of several commands would stop after another has written.
    """
    if options.out:
        further = _spread_class(options) if options.classes else []
        commands = [*_restore(options), options, *further]
        return [(c, Turn(c is not options, is_last=c is commands[-1])) for c in commands]
    if options.more or options.network or options.reads_no_video:
        return [(options, ONLY_TURN)]
    store = find_named_store(options)
    if store is None or options.container not in ("zarr", store.container):
        return [(options, ONLY_TURN)]
    skip_bad = options.skip_bad or bool(store.metadata.get("skipped"))
    container: Container = "hdf5" if store.container == "hdf5" else "zarr"
    update = replace(options, out=store.url, container=container, skip_bad=skip_bad)
    store = Store(store.url)  # with the name of its dataset, not of its file
    returning = _restore(update)
    first, *others = _name_sources(update, store) or [options]
    if options.masks and first is not options:
        refuse_unreached_masks(store.url, _list_unreached(store, [first, *others]))
    if others or returning:
        plan = plan_store(store)
        require_confirmation(store.url, plan.parted, options.confirm, lambda _: ())
        if plan.moves:
            first, *others = _name_sources(update, store, plan.moves)
    gone = _list_deleted(name for command in (first, *others) for name in command.names)
    first, *others = _drop_names([first, *others], gone) or [options]
    # One command rebuilds all videos.
    commands = [*returning, first, *(replace(other, force=False) for other in others)]
    is_recalled = options.masks is None
    return [(command, Turn(is_recalled, command is commands[-1], gone)) for command in commands]


def _list_unreached(store: Store, commands: Sequence[PackOptions]) -> list[str]:
    """Return the absent videos that lie in no source of the `commands`."""
    if store_origin.open_origin(store) is not None:
        return []
    sources = [os.path.abspath(name) for command in commands for name in command.names]
    return [
        video.name
        for video in load_videos(store.url)
        if video.place.is_gone and video.pattern not in sources
        if not any(mask_choices.contains(source, video.url) for source in sources)
    ]


def _list_deleted(names: Iterable[str]) -> set[str]:
    """Return the URLs of video files that are gone. The record omits such local files itself."""
    urls = [name for name in names if "://" in name and locations.is_video_file(name)]
    urls = [url for url in urls if "*" not in url and not is_pattern(url)]
    with map_in_threads(remote.is_file, urls, STAMP_THREADS) as are_files:
        return set(urls).difference(compress(urls, are_files))


def _drop_names(commands: Sequence[PackOptions], gone: Collection[str]) -> list[PackOptions]:
    return [
        replace(command, name=names[0], more=names[1:])
        for command in commands
        if (names := tuple(name for name in command.names if name not in gone))
    ]


def _restore(options: PackOptions) -> list[PackOptions]:
    """Return the commands that bring back the confirmed videos which had masks of their own."""
    if options.masks or not (options.out and options.confirm):
        return []
    url = options.out.rstrip("/")
    plain = replace(options, more=(), remove=(), maps=(), classes=())
    return [
        replace(plain, name=source.names[0], masks=source.masks)
        for source in list_returning(url, store_record.read_metadata(url) or {}, options.confirm)
    ]


def _spread_class(options: PackOptions) -> list[PackOptions]:
    """Return the commands that give a changed `--class` to the other videos that had the old one.

    The first one for new videos is theirs alone, since a source may mix encodings.
    """
    assert options.out is not None
    url = options.out.rstrip("/")
    metadata = store_record.read_metadata(url) or {}
    choices = mask_choices.read_choices(url, metadata)
    named = sorted(name if "://" in name else os.path.abspath(name) for name in options.names)
    earlier = next((choice for choice in reversed(choices) if choice.covers(named)), None)
    if earlier is None or set(earlier.reading.classes) == set(options.classes):
        return []
    others = {
        source
        for choice in choices
        if choice.reading.reads_like(earlier.reading)
        for source in choice.sources
    }.difference(named)
    plain = replace(options, remove=(), attributes=None, maps=(), force=False)
    return [
        replace(plain, name=names[0], more=names[1:], masks=source.masks, segments=source.segments)
        for source in list_sources(url, metadata)
        if (names := [name for name in source.names if name in others])
    ]


def _name_sources(
    update: PackOptions, store: Store, moves: Mapping[str, str] = {}
) -> list[PackOptions]:
    """Return `update` once for each source of the store that still exists."""
    origin = store_origin.open_origin(store)
    try:
        sources = list_sources(store.url, store.metadata, moves=moves)
    except DataError as error:
        raise DataError(f"{error} Name them, and the store with --out.") from error
    if isinstance(origin, Path) and store_origin.mirrors_folder(store):
        return _name_dataset(update, origin, sources)
    if origin is not None and not isinstance(origin, Path):
        return [replace(update, name=use_slashes(str(origin.source.file)))]
    has_classes = any(source.has_classes for source in sources)
    return [
        replace(
            update,
            name=source.names[0],
            more=source.names[1:],
            masks=update.masks or source.masks,
            segments=update.segments or source.segments,
            classes=update.classes if source.has_classes or not has_classes else (),
        )
        for source in _choose_readable(update, store, sources)
    ]


def _name_dataset(
    update: PackOptions, folder: Path, sources: list[RecordedSource]
) -> list[PackOptions]:
    """Return `update` for a dataset, and then for the video files that were added to its store."""
    own_names = {
        name
        for source in sources
        for name in source.names
        if Path(name).resolve() == folder.resolve()
    }
    own_sources = (source for source in reversed(sources) if own_names.intersection(source.names))
    masks = update.masks or next((source.masks for source in own_sources), None)
    commands = [replace(update, name=folder.name, data=shorten_path(folder.parent), masks=masks)]
    for source in sources:
        if names := tuple(name for name in source.names if name not in own_names):
            commands.append(replace(update, name=names[0], more=names[1:], masks=source.masks))
    return commands


def _choose_readable(
    update: PackOptions, store: Store, sources: list[RecordedSource]
) -> list[RecordedSource]:
    """Return the sources that have a table of segments if they need one.

    Raises DataError if a table is gone whose segments would have to be decoded again.
    """
    if not (lacking := [source for source in sources if source.lacks_table]):
        return sources
    if update.segments:  # unless the store knows that table, it takes the place of the lost one
        file = os.path.abspath(update.segments)
        return [source for source in sources if source.segments == file] or lacking
    plan = plan_store(store)
    if update.force or plan.moved or plan.files or plan.list_outdated(keys=(MASKS,)):
        table, recording = lacking[0].segments, shorten_location(lacking[0].names[0])
        raise DataError(
            f"{shorten_location(table)}: is gone, but lists the segments of the store. Name the "
            "table with --segments."
            if table
            else f"{recording}: its table has the segments of another recording now. Pack it with "
            "a table of its own rows, and the store as --out."
        )
    return [source for source in sources if not source.lacks_table]
