"""The errors and warnings of `decoded.plan_decoding`, which plans a store of decoded videos.

`check_decoding` refuses arguments that cannot be decoded. The `refuse_partial_*` functions keep a
part of a dataset from replacing the store of the whole dataset. A *frame list* is a txt or CSV file
that names the frames to pack.
"""

import os
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.discovery.search import Discovery
from vsodpipe.datasets.hints import flow_hints, manifest_commands
from vsodpipe.datasets.lists.videos import FrameList, is_list
from vsodpipe.errors import UsageError, few, shell
from vsodpipe.manifest import inheritance
from vsodpipe.manifest.schema import MANIFEST_SUFFIXES
from vsodpipe.pack.planner import parts
from vsodpipe.pack.planner.context import PlanContext, Target
from vsodpipe.pack.sources.decoded import listing
from vsodpipe.provenance.pack_options import PackOptions
from vsodpipe.provenance.records.store_record import parse_settings
from vsodpipe.resolve import names
from vsodpipe.store import hdf5_format
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import format_size

UNPACKED = Path("unpacked")
"""The folder that an error message suggests for `vsodpipe unpack --out`."""


def check_decoding(context: PlanContext) -> None:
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


def refuse_partial_folders(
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
    selections_by_folder = (inheritance.read_folder_record(folder).selections for folder in folders)
    selections = next(filter(None, selections_by_folder), ())
    if names_subfolders or selections:
        frame_count = sum(len(video.frames) for video in videos)
        part = parts.DatasetPart(
            few(options.names, 3), [v.name for v in videos], frame_count, selections
        )
        parts.refuse_replacing_whole(target.url, target.attributes, part)


def refuse_partial_list(context: PlanContext, target: Target, frame_list: FrameList) -> None:
    """Raise UsageError if a frame list would replace the larger store of its whole dataset."""
    if (
        target.attributes.get("dataset") == frame_list.name
        and (context.root / frame_list.name).is_dir()
    ):
        videos = [video.location.name for video in frame_list.videos]
        frames = sum(len(video.rows) for video in frame_list.videos)
        part = parts.DatasetPart(context.options.name, videos, frames, ())
        parts.refuse_replacing_whole(target.url, target.attributes, part)


def list_frame_list_warnings(context: PlanContext, options: PackOptions) -> list[str]:
    """Return warnings if the flow for a list of frames will differ from `vsodpipe flow`."""
    frame_list = context.frame_list
    if frame_list is None:
        return []
    warnings = [f"{options.name}: its column of flow is not used."] if frame_list.has_flow else []
    videos_with_gaps = []
    for listed_video, whole_video in zip(
        frame_list.videos, frame_list.make_whole_dataset().videos, strict=True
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


def _is_manifest(name: str, root: Path) -> bool:
    """Return whether an argument is a manifest or frame list, or NAME of `manifests/NAME.json`."""
    if name.endswith(MANIFEST_SUFFIXES):
        return not listing.is_video_argument(name)
    if (
        not catalogue.is_plain_name(name)
        or os.path.exists(name)
        or names.is_in_data_root(name, root)
    ):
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
