"""The plan for videos that are decoded, and get their flow without flow files in between.

`plan_decoding` serves video files, folders of frames, and datasets with options such as `--stride`.
It chooses the target store, the engine and the settings. The search for videos is slow, so it runs
at most once, and if possible only when the plan's `open_source` is called.
"""

import os
from collections.abc import Callable
from dataclasses import replace
from functools import cache, partial
from pathlib import Path, PurePath, PurePosixPath
from typing import Any

from vsodpipe.datasets import card, catalogue
from vsodpipe.datasets.discovery import locations, patterns
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.discovery.search import Discovery
from vsodpipe.datasets.hints import flow_hints, manifest_commands
from vsodpipe.datasets.lists.videos import FrameList, is_list
from vsodpipe.errors import UsageError, few, shell
from vsodpipe.io.files import shorten_location
from vsodpipe.manifest import inheritance
from vsodpipe.manifest.schema import MANIFEST_SUFFIXES
from vsodpipe.pack import plan
from vsodpipe.pack.plan import PackPlan
from vsodpipe.pack.planner import parts
from vsodpipe.pack.planner.context import PlanContext, Target, inspect_target
from vsodpipe.pack.planner.engine import attach_engine, choose_engine, warn_of_engine
from vsodpipe.pack.planner.inherit import (
    check_settings,
    choose_decode_settings,
    serves_stage,
)
from vsodpipe.pack.source import PackSource
from vsodpipe.pack.sources.decoded import label_exports, listing, naming
from vsodpipe.pack.sources.decoded.mask_matching import MaskSettings
from vsodpipe.pack.sources.decoded.watched_source import WatchedSource
from vsodpipe.provenance import video_search
from vsodpipe.provenance.pack_options import PackOptions
from vsodpipe.provenance.records import mask_choices
from vsodpipe.provenance.records.source_arguments import merge_arguments
from vsodpipe.provenance.records.store_record import DecodeSettings, parse_settings
from vsodpipe.redaction import redact
from vsodpipe.resolve import names, store_names
from vsodpipe.store import hdf5_format
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import format_size

UNPACKED = Path("unpacked")
"""The data root into which a store is advised to be unpacked."""


def plan_decoding(context: PlanContext) -> PackPlan:
    """Return the plan that decodes videos and computes their flow, without files in between."""
    _check_decoding(context)
    is_dataset = context.options.is_dataset
    discover = cache(partial(_discover, context))
    default_url = context.options.out or f"{context.root}/{_name_store(context, discover)}.zarr"
    target = _choose_decoded_target(context, default_url)
    stored_settings = target.settings if isinstance(target.settings, DecodeSettings) else None
    options, engine_origin = choose_engine(context, stored_settings, target.url)
    has_engine = options.engine is not None
    settings = choose_decode_settings(context, target, has_engine)
    # `attach_engine` replaces the empty fingerprint, once the engine is loaded.
    decode_settings = DecodeSettings(
        **plan.list_values(settings), engine={} if has_engine else None
    )
    check_settings(context, decode_settings)
    dataset = options.name if is_dataset else naming.clean_name(PurePosixPath(default_url).stem)
    frame_list = context.frame_list
    if frame_list is not None:
        dataset = frame_list.name
        _protect_from_list(context, target, frame_list)
    elif is_dataset or stored_settings is None:  # other videos are added to a store of decoded ones
        _protect_whole(context, target, discover)

    names_all_videos = is_dataset or frame_list is not None

    def open_source() -> PackSource[Any]:
        is_official = names_all_videos and card.find_card(dataset, context.root) is not None
        stored_choices = mask_choices.read_choices(target.url, target.attributes)
        sources = [str(context.root / dataset)] if is_dataset else options.names
        choice = mask_choices.inherit_choice(
            stored_choices, sources, options.masks, options.unlabelled
        )
        videos = _find_masks(context, discover(), choice)
        choices = mask_choices.add_choice(stored_choices, choice, videos)
        watched_names = () if names_all_videos else options.names
        source = WatchedSource(
            dataset=dataset,
            split=catalogue.group_in(card.load_cards(context.root), dataset)[1],
            videos=listing.add_stamps(videos),
            settings=decode_settings,
            masks=MaskSettings(options.masks_as, is_official, choice.unlabelled),
            keep_unlisted=not names_all_videos,
            skip_bad=options.skip_bad,
            unreadable=context.screened.unreadable if is_dataset else {},
            default_url=target.url if options.out is None and not is_dataset else None,
            arguments=merge_arguments(target.url, target.attributes, watched_names),
            choices=choices,
            has_new_choices=choices != stored_choices,
        )
        return attach_engine(source, options, context.reporter) if has_engine else source

    if names_all_videos:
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
        warnings=warn_of_engine(context, options, stored_settings, target.url)
        + _warn_of_list(context, options),
        root=context.root,
        is_engine_new=has_engine and not target.has_flow and bool(context.options.engine_arguments),
    )


def _protect_whole(context: PlanContext, target: Target, discover: Callable[[], Discovery]) -> None:
    """Raise UsageError if a selection or some videos of a dataset are to replace its store."""
    options = context.options
    dataset = target.attributes.get("dataset")
    if not isinstance(dataset, str):
        return
    dataset_dir = Path(os.path.abspath(context.root / dataset))
    paths = [Path(os.path.abspath(name)) for name in options.names]
    names_subfolders = not options.is_dataset and all(dataset_dir in path.parents for path in paths)
    has_dataset_name = len(paths) == 1 and paths[0].name == dataset
    if not names_subfolders and not (
        has_dataset_name and (options.is_dataset or paths[0].is_dir())
    ):
        return
    videos = discover().videos
    folders = dict.fromkeys(video.frames[0].img.parent for video in videos if video.frames)
    selections_by_folder = (inheritance.read_folder(folder).selections for folder in folders)
    selections = next(filter(None, selections_by_folder), ())
    if names_subfolders or selections:
        frame_count = sum(len(video.frames) for video in videos)
        part = parts.DatasetPart(
            few(options.names, 3), [v.name for v in videos], frame_count, selections
        )
        parts.protect_whole(target.url, target.attributes, part)


def _protect_from_list(context: PlanContext, target: Target, frame_list: FrameList) -> None:
    """Raise UsageError if a list of a part of a dataset is to replace the store of the whole."""
    if (
        target.attributes.get("dataset") == frame_list.name
        and (context.root / frame_list.name).is_dir()
    ):
        videos = [video.location.name for video in frame_list.videos]
        frames = sum(len(video.rows) for video in frame_list.videos)
        part = parts.DatasetPart(context.options.name, videos, frames, ())
        parts.protect_whole(target.url, target.attributes, part)


def _warn_of_list(context: PlanContext, options: PackOptions) -> list[str]:
    """Return warnings if the flow for a list of frames will differ from `vsodpipe flow`."""
    frame_list = context.frame_list
    if frame_list is None:
        return []
    warnings = [f"{options.name}: its column of flow is not used."] if frame_list.has_flow else []
    videos_with_gaps = []
    for listed_video, whole_video in zip(
        frame_list.videos, frame_list.describe_whole().videos, strict=True
    ):
        positions = [
            n for n, frame in enumerate(whole_video.frames) if frame.name in listed_video.rows
        ]
        if positions[-1] - positions[0] >= len(positions):
            videos_with_gaps.append(whole_video.name)
    if videos_with_gaps and options.engine is not None:
        warnings.append(
            f"{options.name}: skips frames of {few(videos_with_gaps)}, and the flow leads to the "
            "next listed frame. For flow to the next frame of the video, give the list to vsodpipe "
            "flow, and pack it without --engine."
        )
    return warnings


def _discover(context: PlanContext) -> Discovery:
    options = context.options
    if context.frame_list is not None:
        return Discovery(context.frame_list.describe_listed(), context.reporter)
    if options.is_dataset and options.skip_bad:
        return Discovery(context.screened.dataset, context.reporter)
    return video_search.discover_sources(
        options.names, context.root, context.reporter, options.skip_bad
    )


def _find_masks(
    context: PlanContext, discovery: Discovery, choice: mask_choices.MaskChoice
) -> list[FoundVideo]:
    """Return the videos with their masks, and say which options the store has supplied."""
    options = context.options
    inherited_options = []
    if options.masks is None and choice.pattern is not None:
        inherited_options += ["--masks", shorten_location(choice.pattern)]
    if options.unlabelled is None and choice.unlabelled == "empty":
        inherited_options += ["--unlabelled", "empty"]
    if inherited_options:
        context.reporter.say(f"note: the store keeps {shell(*inherited_options)}")
    source = options.masks or choice.pattern
    if source is None and context.frame_list is not None:  # its rows name the masks
        return discovery.videos
    is_named = options.masks is not None
    return label_exports.find_lasting_masks(discovery, source, context.root, is_required=is_named)


def _check_decoding(context: PlanContext) -> None:
    """Raise UsageError if the arguments cannot be decoded, or the options contradict each other."""
    options = context.options
    path_arguments = () if options.is_dataset else options.names
    for name in path_arguments:
        if context.frame_list is not None:
            if (selection := names.find_selection(Path(name))) is not None:
                raise _make_manifest_error(context, str(selection))
        elif _is_manifest(name, context.root):
            if is_list(name):
                raise UsageError(
                    f"{name}: a list of frames gets a store of its own. Name it alone."
                )
            raise _make_manifest_error(context, name)
        if not options.more and (store := context.find_named_store()) is not None:
            raise _make_store_error(options, store)
    if options.container != "zarr" or (options.out or "").endswith(hdf5_format.SUFFIXES):
        if options.is_dataset and options.container == "hdf5":
            raise UsageError(
                "--masks, --stride, --fps, --direction and --occlusion are for zarr stores. "
                "Remove --format hdf5; the finished store can be packed again as HDF5."
            )
        raise UsageError("videos are packed into zarr stores only. Use --out NAME.zarr.")
    if options.stride is not None and options.fps is not None:
        raise UsageError("--stride and --fps both select frames. Remove one.")


def _is_manifest(name: str, root: Path) -> bool:
    if name.endswith(MANIFEST_SUFFIXES):
        return not listing.is_video_argument(name)
    if not catalogue.is_bare(name) or os.path.exists(name) or names.is_in_data_root(name, root):
        return False
    return (manifest_commands.MANIFESTS / f"{name}.json").is_file()


def _make_manifest_error(context: PlanContext, name: str) -> UsageError:
    """Return the error for decoding options on a manifest, with commands that work instead."""
    options = context.options
    reason = f"{name}: a manifest is packed as it is."
    source = names.open_source(name, data=options.data)
    rewrite = manifest_commands.format_rewrite(Path(source.file))
    if not rewrite:
        return UsageError(f"{reason} Name its dataset or list instead.")
    datasets = dict.fromkeys(split.original_name for split in source.manifest.datasets)
    if options.needs_decoding or "://" in source.root:
        return UsageError(
            f"{reason} Pack {few(list(datasets))} with these options, and select from that store."
        )
    words = flow_hints.format_settings(options.engine_arguments)
    flow = shell("vsodpipe", "flow", *datasets, *words, *catalogue.data_option(source.root))
    unset = {key: getattr(PackOptions, key) for key in (*options.engine_arguments, "device")}
    return UsageError(f"{reason} Run: {flow} && {rewrite} && {options.format_command(**unset)}")


def _make_store_error(options: PackOptions, store: Store) -> UsageError:
    """Return the error for decoding options on a store, with commands that work instead."""
    stored_settings = parse_settings(store.attributes, store.url)
    changed = replace(options, name=store.dataset, data=UNPACKED)
    if options.network is None:
        size = options.size or format_size(stored_settings.size)
        changed = replace(
            changed, size=size, compression=options.compression or stored_settings.compression
        )
    unpack = shell("vsodpipe", "unpack", store.url, "--out", UNPACKED)
    return UsageError(
        f"{options.name}: is a store, and these options need files. Name its videos instead, or "
        f"run: {unpack} && {changed.format_command()}"
    )


def _choose_decoded_target(context: PlanContext, default_url: str) -> Target:
    """Return the default target, or a second store if the existing one does not suit `--for`."""
    target = inspect_target(default_url)
    if context.stage is None or context.options.out is not None or target.settings is None:
        return target
    if isinstance(target.settings, DecodeSettings) and serves_stage(context, target.settings):
        return target
    stem = target.url.removesuffix(".zarr")
    return inspect_target(store_names.name_sized_store(stem, context.stage.data.size, "decoded"))


def _name_store(context: PlanContext, discover: Callable[[], Discovery]) -> str:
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
    shared = os.path.commonprefix([min(folders), max(folders)])
    return naming.clean_name(shared[-1] if len(shared) > 1 else "videos")
