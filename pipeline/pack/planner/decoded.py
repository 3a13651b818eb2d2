"""The plan for videos that are decoded, and get their flow without flow files in between.

`plan_decoding` serves video files, folders of frames, and datasets with options such as `--stride`.
It chooses the target store, the engine and the settings. The search for videos is slow, so it runs
at most once, and if possible only when the plan's `open_source` is called.

A *frame list* is a txt or CSV file that names the frames to pack.
"""

import os
from collections.abc import Callable
from functools import cache, partial
from pathlib import Path, PurePath, PurePosixPath
from typing import Any

from vsodpipe.datasets import card, catalogue
from vsodpipe.datasets.discovery import locations, patterns
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.discovery.search import Discovery
from vsodpipe.errors import few, shell
from vsodpipe.io.files import shorten_location
from vsodpipe.pack import plan
from vsodpipe.pack.plan import PackPlan
from vsodpipe.pack.planner.context import PlanContext, Target, inspect_target
from vsodpipe.pack.planner.decoded_checks import (
    check_decoding,
    list_frame_list_warnings,
    refuse_partial_folders,
    refuse_partial_list,
)
from vsodpipe.pack.planner.engine import attach_engine, choose_engine, list_engine_warnings
from vsodpipe.pack.planner.inherit import (
    check_settings,
    choose_decode_settings,
    serves_stage,
)
from vsodpipe.pack.source import PackSource
from vsodpipe.pack.sources.decoded import label_exports, listing, naming
from vsodpipe.pack.sources.decoded.label_reading import MaskSettings
from vsodpipe.pack.sources.decoded.watched_source import WatchedSource
from vsodpipe.provenance import video_search
from vsodpipe.provenance.records import mask_choices
from vsodpipe.provenance.records.source_arguments import merge_arguments
from vsodpipe.provenance.records.store_record import DecodeSettings
from vsodpipe.redaction import redact
from vsodpipe.resolve import store_names


def plan_decoding(context: PlanContext) -> PackPlan:
    """Return the plan that decodes videos and computes their flow, without files in between."""
    check_decoding(context)
    is_dataset = context.options.is_dataset
    discover = cache(partial(_discover_videos, context))
    default_url = (
        context.options.out or f"{context.root}/{_choose_store_name(context, discover)}.zarr"
    )
    target = _choose_decoded_target(context, default_url)
    stored_settings = target.settings if isinstance(target.settings, DecodeSettings) else None
    options, engine_origin = choose_engine(context, stored_settings, target.url)
    has_engine = options.engine is not None
    settings = choose_decode_settings(context, target, has_engine)
    # `attach_engine` replaces the empty fingerprint, once the engine is loaded.
    decode_settings = DecodeSettings(
        **plan.strip_origins(settings), engine={} if has_engine else None
    )
    check_settings(context, decode_settings)
    dataset = options.name if is_dataset else naming.clean_name(PurePosixPath(default_url).stem)
    frame_list = context.frame_list
    if frame_list is not None:
        dataset = frame_list.name
        refuse_partial_list(context, target, frame_list)
    elif is_dataset or stored_settings is None:  # other videos are added to a store of decoded ones
        refuse_partial_folders(context, target, discover)

    def open_source() -> PackSource[Any]:
        source = _build_source(context, target, dataset, decode_settings, discover)
        return attach_engine(source, options, context.reporter) if has_engine else source

    if is_dataset or frame_list is not None:
        description = f"the frames of {dataset}"
    else:
        description = f"the videos of {few(options.names, 3)}"
    return PackPlan(
        source=description,
        url=target.url,
        settings=settings,
        flow=f"computed by {options.engine} ({engine_origin})" if has_engine else "",
        open_source=open_source,
        remove=options.remove,
        warnings=list_engine_warnings(context, options, stored_settings, target.url)
        + list_frame_list_warnings(context, options),
        root=context.root,
        is_engine_new=has_engine and not target.has_flow and bool(context.options.engine_arguments),
    )


def _build_source(
    context: PlanContext,
    target: Target,
    dataset: str,
    settings: DecodeSettings,
    discover: Callable[[], Discovery],
) -> WatchedSource:
    """Find the videos and their masks, and return them as a source that has no engine yet."""
    options = context.options
    is_dataset = options.is_dataset
    # A dataset or frame list is the whole content of its store. Other videos are added to a store.
    names_all_videos = is_dataset or context.frame_list is not None
    is_official = names_all_videos and card.find_card(dataset, context.root) is not None

    # A choice is the `--masks` and `--unlabelled` of one command, which the store remembers.
    stored_choices = mask_choices.read_choices(target.url, target.attributes)
    sources = [str(context.root / dataset)] if is_dataset else options.names
    choice = mask_choices.inherit_choice(stored_choices, sources, options.masks, options.unlabelled)
    videos = _find_masks(context, discover(), choice)
    choices = mask_choices.add_choice(stored_choices, choice, videos)

    watched_names = () if names_all_videos else options.names
    _, split_name = catalogue.get_group_and_split(card.load_cards(context.root), dataset)
    return WatchedSource(
        dataset=dataset,
        split=split_name,
        videos=listing.add_stamps(videos),
        settings=settings,
        masks=MaskSettings(options.masks_as, is_official, choice.unlabelled),
        keep_unlisted=not names_all_videos,
        skip_bad=options.skip_bad,
        unreadable=context.screened.unreadable if is_dataset else {},
        default_url=target.url if options.out is None and not is_dataset else None,
        arguments=merge_arguments(target.url, target.attributes, watched_names),
        choices=choices,
        has_new_choices=choices != stored_choices,
    )


def _discover_videos(context: PlanContext) -> Discovery:
    options = context.options
    if context.frame_list is not None:
        return Discovery(context.frame_list.make_listed_dataset(), context.reporter)
    if options.is_dataset and options.skip_bad:
        return Discovery(context.screened.dataset, context.reporter)
    return video_search.discover_sources(
        options.names, context.root, context.reporter, options.skip_bad
    )


def _find_masks(
    context: PlanContext, discovery: Discovery, choice: mask_choices.MaskChoice
) -> list[FoundVideo]:
    """Return the videos with their masks, and print the mask options inherited from the store."""
    options = context.options
    inherited_options = []
    if options.masks is None and choice.pattern is not None:
        inherited_options += ["--masks", shorten_location(choice.pattern)]
    if options.masks is None and choice.ignores_nearby:
        inherited_options += ["--masks", mask_choices.NO_MASKS]
    if options.unlabelled is None and choice.unlabelled == "empty":
        inherited_options += ["--unlabelled", "empty"]
    if inherited_options:
        context.reporter.say(f"note: the store keeps {shell(*inherited_options)}")
    source = mask_choices.NO_MASKS if choice.ignores_nearby else options.masks or choice.pattern
    if source is None and context.frame_list is not None:  # its rows name the masks
        return discovery.videos
    is_named = options.masks is not None
    return label_exports.find_lasting_masks(discovery, source, context.root, is_required=is_named)


def _choose_decoded_target(context: PlanContext, default_url: str) -> Target:
    """Return the default target, or a second store if the existing one does not suit `--for`."""
    target = inspect_target(default_url)
    if context.stage is None or context.options.out is not None or target.settings is None:
        return target
    if isinstance(target.settings, DecodeSettings) and serves_stage(context, target.settings):
        return target
    stem = target.url.removesuffix(".zarr")
    return inspect_target(
        store_names.format_sized_store_path(stem, context.stage.data.size, "decoded")
    )


def _choose_store_name(context: PlanContext, discover: Callable[[], Discovery]) -> str:
    """Return the default name of the store: that of the only argument, or of the common folder."""
    options = context.options
    if options.is_dataset:
        return options.name
    if context.frame_list is not None:
        return context.frame_list.name
    if not options.more and patterns.is_pattern(options.name):
        return naming.clean_name(locations.to_path(redact(patterns.locate_base(options.name))).name)
    if not options.more and not any(sign in options.name for sign in "*?["):
        name = redact(options.name).rstrip("/")
        return naming.clean_name(Path(name if "://" in name else os.path.abspath(name)).stem)
    if any(map(video_search.is_archive, options.names)):  # listing would unpack them
        paths = [name if "://" in name else os.path.abspath(name) for name in options.names]
    else:
        paths = [video.url for video in discover().videos]
    folders = [PurePath(redact(path)).parent.parts for path in paths]
    common_parts = os.path.commonprefix([min(folders), max(folders)])
    return naming.clean_name(common_parts[-1] if len(common_parts) > 1 else "videos")
