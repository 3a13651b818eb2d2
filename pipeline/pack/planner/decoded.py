"""The plan for videos that are decoded, and get their flow without flow files in between.

`plan_decoding` serves video files, folders of frames, and datasets with options such as `--stride`.
It chooses the target store, the engine and the settings. The search for videos is slow, so it runs
at most once, and if possible only when the plan's `open_source` is called.

A *frame list* is a txt or CSV file that names the frames to pack.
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
from vsodpipe.pack.planner.engine import attach_engine, choose_engine, list_engine_warnings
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
"""The folder that an error message suggests for `vsodpipe unpack --out`."""


def plan_decoding(context: PlanContext) -> PackPlan:
    """Return the plan that decodes videos and computes their flow, without files in between."""
    _check_decoding(context)
    is_dataset = context.options.is_dataset
    discover = cache(partial(_discover_videos, context))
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
        _refuse_partial_list(context, target, frame_list)
    elif is_dataset or stored_settings is None:  # other videos are added to a store of decoded ones
        _refuse_partial_folders(context, target, discover)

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
        + _list_frame_list_warnings(context, options),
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
    _, split_name = catalogue.group_in(card.load_cards(context.root), dataset)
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


def _refuse_partial_folders(
    context: PlanContext, target: Target, discover: Callable[[], Discovery]
) -> None:
    """Raise UsageError if folders with a part of a dataset would replace the store of the whole.

    The arguments are a part if they lie inside the dataset, or hold the frames of a selection.
    """
    options = context.options
    dataset = target.attributes.get("dataset")
    if not isinstance(dataset, str):
        return
    dataset_dir = Path(os.path.abspath(context.root / dataset))
    paths = [Path(os.path.abspath(name)) for name in options.names]
    names_subfolders = not options.is_dataset and all(dataset_dir in path.parents for path in paths)
    has_dataset_name = len(paths) == 1 and paths[0].name == dataset
    names_dataset_folder = has_dataset_name and (options.is_dataset or paths[0].is_dir())
    if not names_subfolders and not names_dataset_folder:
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
        parts.refuse_replacing_whole(target.url, target.attributes, part)


def _refuse_partial_list(context: PlanContext, target: Target, frame_list: FrameList) -> None:
    """Raise UsageError if a frame list would replace the larger store of its whole dataset."""
    if (
        target.attributes.get("dataset") == frame_list.name
        and (context.root / frame_list.name).is_dir()
    ):
        videos = [video.location.name for video in frame_list.videos]
        frames = sum(len(video.rows) for video in frame_list.videos)
        part = parts.DatasetPart(context.options.name, videos, frames, ())
        parts.refuse_replacing_whole(target.url, target.attributes, part)


def _list_frame_list_warnings(context: PlanContext, options: PackOptions) -> list[str]:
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


def _discover_videos(context: PlanContext) -> Discovery:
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
    """Return the videos with their masks, and print the mask options inherited from the store."""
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
    """Return whether an argument is a manifest or frame list, or NAME of `manifests/NAME.json`."""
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
    manifest_command = manifest_commands.format_rewrite(Path(source.file))
    if not manifest_command:
        return UsageError(f"{reason} Name its dataset or list instead.")
    datasets = dict.fromkeys(split.original_name for split in source.manifest.datasets)
    if options.needs_decoding or "://" in source.root:
        return UsageError(
            f"{reason} Pack {few(list(datasets))} with these options, and select from that store."
        )
    engine_flags = flow_hints.format_settings(options.engine_arguments)
    flow_command = shell(
        "vsodpipe", "flow", *datasets, *engine_flags, *catalogue.data_option(source.root)
    )
    engine_defaults = {
        key: getattr(PackOptions, key) for key in (*options.engine_arguments, "device")
    }
    pack_command = options.format_command(**engine_defaults)
    return UsageError(f"{reason} Run: {flow_command} && {manifest_command} && {pack_command}")


def _make_store_error(options: PackOptions, store: Store) -> UsageError:
    """Return the error for decoding options on a store, with commands that work instead."""
    stored_settings = parse_settings(store.attributes, store.url)
    repack_options = replace(options, name=store.dataset, data=UNPACKED)
    if options.network is None:
        size = options.size or format_size(stored_settings.size)
        repack_options = replace(
            repack_options,
            size=size,
            compression=options.compression or stored_settings.compression,
        )
    unpack_command = shell("vsodpipe", "unpack", store.url, "--out", UNPACKED)
    return UsageError(
        f"{options.name}: is a store, and these options need files. Name its videos instead, or "
        f"run: {unpack_command} && {repack_options.format_command()}"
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
    common_parts = os.path.commonprefix([min(folders), max(folders)])
    return naming.clean_name(common_parts[-1] if len(common_parts) > 1 else "videos")
