"""The plan that decodes videos or folders of frames, and computes their flow into the store."""

import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache, partial
from pathlib import Path, PurePosixPath
from typing import Any

from vsodpipe import record_files
from vsodpipe.arrays import get_file_array
from vsodpipe.datasets import card, catalogue
from vsodpipe.datasets.discovery import found, locations, split_folders
from vsodpipe.datasets.discovery.recognition import clean_name
from vsodpipe.datasets.discovery.search import Discovery
from vsodpipe.datasets.file_model import FrameFiles
from vsodpipe.datasets.found_labels import require_same_class
from vsodpipe.errors import DataError, few
from vsodpipe.pack.default_name import choose_store_name
from vsodpipe.pack.options import PackOptions
from vsodpipe.pack.plan import PackPlan
from vsodpipe.pack.planner import mask_sources, review
from vsodpipe.pack.planner.command import PackCommand, Target
from vsodpipe.pack.planner.engine import attach_engine
from vsodpipe.pack.planner.kept_segments import choose_tables
from vsodpipe.pack.source import PackSource
from vsodpipe.pack.sources.decoded import label_exports, listing
from vsodpipe.pack.sources.decoded.label_reading import MaskSettings
from vsodpipe.pack.sources.decoded.segmented_source import SegmentedSource
from vsodpipe.pack.sources.decoded.watched_source import WatchedSource
from vsodpipe.pack.transaction import destination
from vsodpipe.provenance import readings, video_search
from vsodpipe.provenance.records import mask_choices
from vsodpipe.provenance.records.segment_tables import read_tables
from vsodpipe.provenance.records.source_arguments import merge_arguments, read_arguments
from vsodpipe.provenance.records.source_list import SourceList
from vsodpipe.provenance.records.store_record import (
    ORIGIN,
    DecodeSettings,
    list_stored_names,
)
from vsodpipe.provenance.store_origin import compute_folder_path
from vsodpipe.redaction import redact
from vsodpipe.resolve import store_names
from vsodpipe.store.pack_record import read_record
from vsodpipe.store.reader import Store


def plan_decoding(command: PackCommand) -> PackPlan:
    """Return the plan for video files, folders of frames, and options such as `--stride`."""
    review.check_decoding(command)
    url = command.options.out or f"{command.root}/{_choose_store_name(command)}.zarr"
    target = _choose_target(command, url)
    options, flow_origin = _choose_flow(command, target)
    stored_tables = read_tables(target.url, target.metadata)
    has_tables = bool(options.segments or stored_tables)
    make_source: Callable[..., WatchedSource] = WatchedSource
    if has_tables:
        command, make_source = _open_tables(command, target)
        options = replace(command.options, **options.engine_arguments)

    has_engine = options.engine is not None
    chosen = command.choose_decode_settings(target, has_engine)
    settings = DecodeSettings(**chosen.values, engine={} if has_engine else None)
    review.check_settings(command, settings, target)
    review.refuse_decoding_a_part(command, target)

    # A dataset or frame list is the whole content of its store. Other videos are added to a store.
    is_whole = (options.is_dataset or command.frame_list is not None) and not has_tables
    dataset = _choose_store_name(command) if is_whole else clean_name(PurePosixPath(url).stem)
    make_source = partial(make_source, settings=settings, tables=stored_tables)
    open_source = partial(
        _open_source,
        command,
        options,
        target,
        dataset,
        make_source,
        is_whole=is_whole,
        has_tables=has_tables,
    )

    arguments = [redact(name) if "://" in name else os.path.abspath(name) for name in options.names]
    named = f"the {'segments' if has_tables else 'videos'} of {few(options.names, 3)}"
    return PackPlan(
        source=f"the frames of {dataset}" if is_whole else named,
        url=target.url,
        settings=chosen,
        flow=flow_origin,
        open_source=open_source,
        remove=options.remove,
        arguments=["*"] if command.turn.is_recalled else arguments,
        warnings=review.warn_of_decoding(command, target, has_engine),
        root=command.root,
        is_engine_new=has_engine and not target.has_flow and bool(command.options.engine_arguments),
    )


def _choose_target(command: PackCommand, url: str) -> Target:
    """Return the store at `url`, or one beside it if that cannot serve the stage of `--for`."""
    target = Target.inspect(url)
    destination.check_name(target.url, command.options.container)
    if command.stage is None or command.options.out is not None or target.settings is None:
        return target
    if target.decoded and command.serves_stage(target.decoded):
        return target
    stem, size = target.url.removesuffix(".zarr"), command.stage.data.size
    return Target.inspect(store_names.format_sized_store_path(stem, size, "decoded"))


def _choose_flow(command: PackCommand, target: Target) -> tuple[PackOptions, str]:
    """Return the options with the engine of the store, and where its flow comes from."""
    if command.maps_flow(target):
        return command.options, "as given"
    options, engine_origin = command.choose_engine(target.decoded, target.url)
    return options, f"computed by {options.engine} ({engine_origin})" if options.engine else ""


def _open_tables(
    command: PackCommand, target: Target
) -> tuple[PackCommand, Callable[..., WatchedSource]]:
    """Return the command with the sources of its tables of segments, and a maker of its source."""
    tables = choose_tables(command, target)
    return tables.command, partial(
        SegmentedSource,
        opened=tables.open_tables(),
        is_table_named=bool(command.options.segments),
        is_named=tables.is_named,
    )


def _open_source(
    command: PackCommand,
    options: PackOptions,
    target: Target,
    dataset: str,
    make_source: Callable[..., WatchedSource],
    *,
    is_whole: bool,
    has_tables: bool,
) -> PackSource[Any]:
    """Find the videos of a command and their masks. `options` have the engine of the store."""
    is_official = is_whole and card.find_card(dataset, command.root) is not None
    # A choice is the `--masks` and `--unlabelled` of one command, which the store remembers.
    stored_choices = mask_choices.read_choices(target.url, target.metadata)
    discovery = command.discovery
    if not is_whole:
        split_folders.check_single_split(options.names, discovery.dataset.videos)
    entries = None if is_whole else _read_source_list(target)
    absent_paths = []
    if entries is not None:
        listed = {video.url for video in discovery.videos}
        absent_paths = [path for path in dict.fromkeys(entries.urls) if path not in listed]
        discovery = replace(discovery, absent_paths=absent_paths) if absent_paths else discovery
    load_stored = cache(entries.load_all if entries else list)
    moves = {} if has_tables or is_whole else mask_sources.find_moves(command, target, load_stored)
    earlier_arguments = read_arguments(target.url, target.metadata)
    stored_choices = mask_choices.follow_choices(stored_choices, earlier_arguments, moves)
    conventions = _list_conventions(entries)
    choice = command.choose_masks(target, stored_choices, conventions)
    if absent_paths and not has_tables:
        stored_choices = mask_sources.hand_over_choice(command, choice, stored_choices, load_stored)
        choice = command.choose_masks(target, stored_choices, conventions)
    videos = _find_masks(command, discovery, choice, found.select_kept(conventions, options.force))
    mask_sources.check_new_reading(command, target.url, choice, stored_choices, load_stored)
    if is_whole or has_tables:
        choices = mask_choices.add_choice(stored_choices, choice)
    else:
        videos, choices = mask_sources.apply_choice(
            command, choice, stored_choices, videos, load_stored, moves
        )
    review.check_classes(command, choice, stored_choices, videos)
    if options.classes and not any(old.covers(choice.sources) for old in stored_choices):
        earlier = [old.reading for old in stored_choices if old.reading.classes]
        if earlier and entries and {video.url for video in videos}.isdisjoint(entries.urls):
            require_same_class(target.url, videos, choice.reading, earlier, options.confirm)
    own_masks = (f.gt for video in videos if not video.masks for f in video.frames if f.gt)
    if is_whole and (mask := next(own_masks, None)):
        readings.check_mask_file(mask, choice.reading, target.url)
    if choice.ignores_nearby:
        videos = _drop_layout_masks(videos, None if options.masks else target)
    _, split = catalogue.get_group_and_split(card.load_cards(command.root), dataset)
    inherited = replace(options, unlabelled=choice.unlabelled)
    watched_names = () if options.is_dataset or has_tables else options.names
    origin = read_record(target.metadata).read_detail(ORIGIN, str) if target.decoded else None
    if is_whole and options.is_dataset:
        origin = compute_folder_path(command.root / options.name, target.url)
    source = make_source(
        dataset=dataset,
        split=split,
        url=target.url,
        root=command.root,
        origin=origin,
        videos=listing.add_stamps(videos),
        masks=MaskSettings(
            is_official=is_official, for_new_masks=choice.reading, **inherited.mask_arguments
        ),
        keep_unlisted=not is_whole,
        reviews_store=command.turn.is_last,
        is_recalled=command.turn.is_recalled,
        gone_urls={*_list_gone_urls(absent_paths, options.names), *command.turn.gone_urls},
        skip_bad=options.skip_bad,
        unreadable=command.screened.unreadable if options.is_dataset else {},
        default_url=target.url if options.out is None and not options.is_dataset else None,
        remote_list=entries if "://" in target.url else None,
        remote_metadata=target.metadata,
        attribute_file=_find_attribute_file(command),
        arguments=merge_arguments(target.url, target.metadata, watched_names),
        choices=choices,
        has_new_choices=not mask_choices.have_same_options(stored_choices, choices),
    )
    return attach_engine(source, options, command.reporter)


def _read_source_list(target: Target) -> SourceList | None:
    if target.decoded:
        with suppress(DataError):  # packing reports a damaged list
            return SourceList(target.url, list_stored_names(target.metadata))
    return None


def _list_gone_urls(unlisted: Sequence[str], names: Sequence[str]) -> set[str]:
    """Return those `unlisted` URLs that lie in the remote folders which a command has listed."""
    folders = [name for name in names if "://" in name and not locations.is_video_file(name)]
    return {url for url in unlisted if any(mask_choices.contains(f, url) for f in folders)}


def _list_conventions(entries: SourceList | None) -> found.Conventions:
    """Return the convention that a store has recorded for each of its sources of masks."""
    videos = entries.sample_conventions() if entries else []
    return {video.labels.convention: video.url for video in videos if video.labels.convention}


def _find_attribute_file(command: PackCommand) -> str | None:
    """Return the `attributes.csv` of the dataset that the command names, if it names one."""
    options = command.options
    folder = command.root / options.name if options.is_dataset else Path(options.name)
    file = folder / record_files.ATTRIBUTES
    is_found = not options.more and os.path.isfile(file) and catalogue.is_dataset(folder)
    return str(file) if is_found else None


def _choose_store_name(command: PackCommand) -> str:
    """Return the default name of the store: that of the only argument, or of the common folder."""
    options = command.options
    if options.is_dataset:
        return options.name
    if command.frame_list is not None:
        return command.frame_list.name

    def list_videos() -> list[str]:
        if any(map(video_search.is_archive, options.names)):  # listing would unpack them
            return [name if "://" in name else os.path.abspath(name) for name in options.names]
        return [video.url for video in command.discovery.videos]

    return choose_store_name(options.names, list_videos)


def _find_masks(
    command: PackCommand,
    discovery: Discovery,
    choice: mask_choices.MaskChoice,
    conventions: found.Conventions,
) -> list[found.FoundVideo]:
    options = command.options
    review.report_inherited_masks(command, choice)
    masks = command.locate_masks(choice)
    if masks is None and command.frame_list is not None:  # its rows name the masks
        return discovery.videos
    is_named = options.masks is not None and not command.turn.is_recalled
    return label_exports.find_lasting_masks(
        discovery,
        masks,
        command.root,
        choice.reading.classes,
        is_required=is_named,
        conventions=conventions,
    )


def _drop_layout_masks(
    videos: list[found.FoundVideo], target: Target | None
) -> list[found.FoundVideo]:
    """Apply `--masks none` to the masks beside the frames, except those that `target` has."""
    annotated = set()
    with suppress(DataError):  # a new store has none, and packing reports a damaged one
        if target is not None:
            store = Store(target.url, allow_damage=True)
            annotated = {name for n, name in enumerate(store.videos) if any(store.annotated(n))}

    def drop_masks(frame: FrameFiles) -> FrameFiles:
        maps = {k: f for k, f in frame.maps.items() if get_file_array(k).origin != "objects"}
        return replace(frame, gt=None, maps=maps)

    return [
        video
        if video.name in annotated
        else replace(video, masks=None, frames=tuple(map(drop_masks, video.frames)))
        for video in videos
    ]
