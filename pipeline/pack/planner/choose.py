"""Choosing how a `pack` command reads its input. `plan_packs` picks one of three ways:

- *Update*: the argument is a store, which loses videos (`--remove`) or reads its maps again.
- *Listed*: the existing frame, mask and flow files of a dataset or manifest are copied (`listed`).
  If the flow files of some videos are missing, `completion` computes these files first.
- *Decoded*: videos are decoded, and their flow is computed straight into the store (`decoded`).
"""

import os
from contextlib import suppress
from dataclasses import replace
from typing import Any

from vsodpipe.errors import DataError, UsageError, few
from vsodpipe.flows import job as flow_job
from vsodpipe.manifest.layouts.read import NoLayoutError
from vsodpipe.models.recipe import Stage
from vsodpipe.pack import plan
from vsodpipe.pack.plan import PackPlan
from vsodpipe.pack.planner.completion import plan_with_completed_flow
from vsodpipe.pack.planner.context import PlanContext, Target, inspect_target
from vsodpipe.pack.planner.decoded import plan_decoding
from vsodpipe.pack.planner.engine import choose_engine, follows_flow_files, to_flow_options
from vsodpipe.pack.planner.inherit import (
    DECODE_KEYS,
    choose_file_settings,
    serves_stage,
)
from vsodpipe.pack.planner.listed import plan_listed
from vsodpipe.pack.planner.memory import open_stored_arrays
from vsodpipe.pack.source import PackSource
from vsodpipe.pack.sources.decoded import listing
from vsodpipe.pack.sources.decoded.watched_source import WatchedSource
from vsodpipe.pack.sources.remainder import RemainderSource
from vsodpipe.pack.writer.rows import ReadContext
from vsodpipe.provenance.pack_options import PackOptions
from vsodpipe.provenance.records.mask_choices import read_choices
from vsodpipe.provenance.records.source_arguments import merge_arguments
from vsodpipe.provenance.records.source_list import load_videos
from vsodpipe.provenance.records.store_record import (
    DecodeSettings,
    MemorySettings,
    parse_settings,
)
from vsodpipe.provenance.records.stored_maps import read_stored_maps
from vsodpipe.resolve import names
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.reader import Store


def plan_packs(options: PackOptions, stage: Stage | None, reporter: Reporter) -> list[PackPlan]:
    """Return the plan of each store to write; `reporter` gets the progress of reading.

    Raises UsageError for options that do not fit the source, and DataError for bad data.
    """
    context = PlanContext(options, stage, reporter)
    if (store := _find_store_to_update(context)) is not None:
        return [_plan_update(context, store)]
    if options.is_dataset:
        return _plan_dataset(context)
    has_engine = options.engine is not None or options.needs_engine
    if options.needs_decoding or has_engine or listing.is_video_argument(options.name):
        return [plan_decoding(context)]
    if _adds_folder_to_videos(context):
        return [plan_decoding(context)]
    try:
        return plan_listed(context)
    except NoLayoutError:  # a folder of frames that is no dataset
        if options.container != "zarr":
            raise
    return [plan_decoding(context)]


def _find_store_to_update(context: PlanContext) -> Store | None:
    """Return the store of `pack STORE --remove ...`, or of `pack STORE` if the store has maps."""
    options = context.options
    if options.more or options.out is not None:
        return None
    if options.remove:
        return context.find_named_store()
    is_local_zarr = options.container == "zarr" and "://" not in options.name
    if not is_local_zarr or not _has_only_update_options(options):
        return None
    store = context.find_named_store()
    return store if store is not None and read_stored_maps(store.attributes) else None


def _adds_folder_to_videos(context: PlanContext) -> bool:
    """Return whether the command is `pack FOLDER --out STORE`, and STORE was made by decoding."""
    options = context.options
    if options.out is None or options.force or not os.path.isdir(options.name):
        return False
    if names.is_store(options.name) or names.is_in_data_root(options.name, context.root):
        return False
    return isinstance(inspect_target(options.out).settings, DecodeSettings)


def _has_only_update_options(options: PackOptions) -> bool:
    """Return whether the only options are `--remove`, `--cluster`, `--data` and `--format`."""
    plain = PackOptions(
        options.name, remove=options.remove, cluster=options.cluster, data=options.data
    )
    return replace(options, more=(), container="zarr") == plain


def _plan_update(context: PlanContext, named_store: Store) -> PackPlan:
    """Return the plan that removes videos from a store and reads its folders of `--map` again."""
    options = context.options
    if not _has_only_update_options(options):
        raise UsageError(
            f"{options.name}: is a store, from which --remove only removes videos. Leave out "
            "the other options, or name the videos to pack and the store with --out."
        )
    store = Store(named_store.url)  # with the name of its dataset, not of its file
    settings = parse_settings(store.attributes, store.url)
    # The source adds no videos, and is of the kind that wrote the store: files, arrays or videos.
    source: PackSource[Any] = RemainderSource(store, ReadContext(settings))
    if isinstance(settings, MemorySettings):
        source = open_stored_arrays(store, settings)
    elif isinstance(settings, DecodeSettings):
        split = store.attributes.get("split")
        arguments = merge_arguments(store.url, store.attributes, ())
        source = WatchedSource(
            dataset=store.dataset,
            split=split,
            videos=(),
            settings=settings,
            arguments=arguments,
            choices=read_choices(store.url, store.attributes),
        )
    return PackPlan(
        source=f"its videos without {few(options.remove)}" if options.remove else "its maps",
        url=store.url,
        settings=plan.merge_layers([(plan.STORE, plan.settings_to_dict(settings))]),
        flow="",
        open_source=lambda: source,
        remove=options.remove,
        manifest=None if isinstance(settings, DecodeSettings) else store.url,
    )


def _plan_dataset(context: PlanContext) -> list[PackPlan]:
    """Return the plan for a dataset of the data root.

    Its flow files are used if they fit the requested engine, and otherwise its videos are decoded.
    """
    options = context.options
    suffix = ".h5" if options.container == "hdf5" else ".zarr"
    target = inspect_target(options.out or f"{context.root}/{options.name}{suffix}")
    if options.needs_decoding or context.needs_backward_flow or _stays_decoded(context, target):
        return [plan_decoding(context)]
    if options.engine is None and not options.needs_engine:
        return plan_listed(context)
    return [_plan_dataset_with_engine(context, target)]


def _plan_dataset_with_engine(context: PlanContext, target: Target) -> PackPlan:
    """Return the plan for `pack DATASET --engine E`.

    Existing flow files of that engine are completed and copied. Otherwise a zarr store gets its
    flow by decoding. HDF5 is always packed from files.
    """
    options, _ = choose_engine(context, stored_settings=None, url=target.url)
    flow_files = context.flow_files
    settings = choose_file_settings(context, target, source_settings={}, has_vectors=lambda: True)
    flow_kind = settings["flow"].value
    mismatch = None
    if flow_files.exists:
        dry_run_options = to_flow_options(replace(options, dry_run=True))
        engine, _ = flow_job.create_job_engine(dry_run_options, Reporter(quiet=True))
        mismatch = flow_files.find_mismatch(flow_kind, engine.fingerprint)
    if options.container == "hdf5":
        if mismatch is not None:
            raise UsageError(
                f"the flow files of {options.name} {mismatch}, and HDF5 is packed from files "
                "only. Remove --format hdf5, or the options of the engine."
            )
    elif not flow_files.exists:
        return plan_decoding(context)
    elif mismatch is not None:
        return _plan_recomputing(context, mismatch)
    elif cut_videos := flow_files.find_cut_videos():
        return _plan_recomputing(context, f"cross the cuts of {few(cut_videos)}")
    completion = flow_files.plan_completion(flow_kind, to_flow_options(options))
    return plan_with_completed_flow(context, options, completion)


def _plan_recomputing(context: PlanContext, reason: str) -> PackPlan:
    """Return the plan that decodes a dataset, with a note on why its flow files are not used."""
    name = context.options.name
    note = f"the flow files of {name} {reason}, so the flow of all videos is computed"
    return replace(plan_decoding(context), notes=[note])


def _stays_decoded(context: PlanContext, target: Target) -> bool:
    """Return whether the existing store was made by decoding, and its update has to decode too."""
    stored_settings = target.settings
    if not isinstance(stored_settings, DecodeSettings):
        return False
    if context.options.engine is not None:
        return True
    if context.stage is not None and not serves_stage(context, stored_settings):
        return False  # `--for` needs another store anyway
    if not follows_flow_files(context, stored_settings):
        return True  # the store keeps its own engine
    return _would_copy_lose_content(target.url, stored_settings)


def _would_copy_lose_content(url: str, settings: DecodeSettings) -> bool:
    """Return whether a copy of the dataset's files would lack some content of a decoded store."""
    if any(plan.settings_to_dict(settings, DECODE_KEYS).values()):  # such as a stride
        return True
    with suppress(DataError):  # packing reports a damaged list of sources
        for video in load_videos(url):
            has_external_masks = "gt" in video.labels.arrays and not video.labels.has_layout_masks
            if has_external_masks or video.labels.is_filled:  # --masks, or --unlabelled empty
                return True
    return False
