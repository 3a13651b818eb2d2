"""Which kind of source serves a command: a store, the files of a dataset, or decoded videos."""

import os
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from vsodpipe.datasets.catalogue import Dataset
from vsodpipe.datasets.discovery import found
from vsodpipe.errors import DataError, UsageError, counted, few
from vsodpipe.flows import job as flow_job
from vsodpipe.manifest import build
from vsodpipe.manifest.layouts.read import NoLayoutError
from vsodpipe.manifest.schema import Split, Video
from vsodpipe.models.recipe import Stage
from vsodpipe.pack import plan
from vsodpipe.pack.plan import PackPlan
from vsodpipe.pack.planner.context import Place, PlanContext, inspect_place
from vsodpipe.pack.planner.decoded import plan_decoding
from vsodpipe.pack.planner.engine import choose_engine, follows_flow_files, to_flow_options
from vsodpipe.pack.planner.inherit import (
    DECODE_KEYS,
    check_settings,
    choose_file_settings,
    serves_stage,
)
from vsodpipe.pack.planner.listed import (
    choose_target,
    name_manifest,
    plan_listed,
    warn_of_cuts,
    wrap_split,
)
from vsodpipe.pack.planner.memory import open_stored_arrays
from vsodpipe.pack.source import PackSource
from vsodpipe.pack.sources.copied import open_listed_source
from vsodpipe.pack.sources.dataset.dataset_flow import Completion
from vsodpipe.pack.sources.decoded import listing
from vsodpipe.pack.sources.decoded.decoded_source import DecodedSource
from vsodpipe.pack.sources.decoded.watched_source import WatchedSource
from vsodpipe.pack.sources.remainder import RemainderSource
from vsodpipe.pack.writer.rows import ReadContext
from vsodpipe.provenance.pack_options import PackOptions
from vsodpipe.provenance.records.mask_choices import read_choices
from vsodpipe.provenance.records.source_arguments import choose_places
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
from vsodpipe.store.settings import PackSettings


def plan_packs(options: PackOptions, stage: Stage | None, reporter: Reporter) -> list[PackPlan]:
    """Return the plan of each store to write; `reporter` gets the progress of reading.

    Raises UsageError for options that do not fit the source, and DataError for bad data.
    """
    context = PlanContext(options, stage, reporter)
    is_bare = _is_plain(options) and options.container == "zarr" and "://" not in options.name
    if (options.remove or is_bare) and not options.more and options.out is None:
        store = context.find_named_store()
        if store is not None and (options.remove or read_stored_maps(store.attributes)):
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
    except NoLayoutError:
        if options.container != "zarr":
            raise
    return [plan_decoding(context)]


def _adds_folder_to_videos(context: PlanContext) -> bool:
    """Return whether a folder of files updates a store of decoded videos."""
    options = context.options
    if options.out is None or options.force or not os.path.isdir(options.name):
        return False
    if names.is_store(options.name) or names.is_in_data_root(options.name, context.root):
        return False
    return isinstance(inspect_place(options.out).settings, DecodeSettings)


def _is_plain(options: PackOptions) -> bool:
    """Return whether the options change no setting of a store."""
    plain = PackOptions(
        options.name, remove=options.remove, cluster=options.cluster, data=options.data
    )
    return replace(options, more=(), container="zarr") == plain


def _plan_update(context: PlanContext, named: Store) -> PackPlan:
    """Return the plan that removes videos from a store and reads its folders of `--map` again."""
    options = context.options
    if not _is_plain(options):
        raise UsageError(
            f"{options.name}: is a store, from which --remove only removes videos. Leave out "
            "the other options, or name the videos to pack and the store with --out."
        )
    store = Store(named.url)  # with the name of its dataset, not of its file
    settings = parse_settings(store.attributes, store.url)
    source: PackSource[Any] = RemainderSource(store, ReadContext(settings))
    if isinstance(settings, MemorySettings):
        source = open_stored_arrays(store, settings)
    elif isinstance(settings, DecodeSettings):
        split = store.attributes.get("split")
        places = choose_places(store.url, store.attributes, ())
        source = WatchedSource(
            dataset=store.dataset,
            split=split,
            videos=(),
            settings=settings,
            places=places,
            choices=read_choices(store.url, store.attributes),
        )
    return PackPlan(
        source=f"its videos without {few(options.remove)}" if options.remove else "its maps",
        url=store.url,
        settings=plan.merge_layers([(plan.STORE, plan.list_stored(settings))]),
        flow="",
        open_source=lambda: source,
        remove=options.remove,
        manifest=None if isinstance(settings, DecodeSettings) else store.url,
    )


def _plan_dataset(context: PlanContext) -> list[PackPlan]:
    """Return the plan for a dataset. Its store keeps the kind of source that it was made of."""
    options = context.options
    suffix = ".h5" if options.container == "hdf5" else ".zarr"
    place = inspect_place(options.out or f"{context.root}/{options.name}{suffix}")
    if options.needs_decoding or context.needs_backward_flow or _stays_decoded(context, place):
        return [plan_decoding(context)]
    if options.engine is None and not options.needs_engine:
        return plan_listed(context)
    options, _ = choose_engine(context, None, place.url)
    files = context.flow_files
    settings = choose_file_settings(context, place, {}, lambda: True)  # the engine gives vectors
    flow = settings["flow"].value
    misfit = None
    if files.exists:
        dry_run_options = to_flow_options(replace(options, dry_run=True))
        engine, _ = flow_job.create_job_engine(dry_run_options, Reporter(quiet=True))
        misfit = files.find_misfit(flow, engine.fingerprint)
    if options.container == "hdf5":
        if misfit is not None:
            raise UsageError(
                f"the flow files of {options.name} {misfit}, and HDF5 is packed from files "
                "only. Remove --format hdf5, or the options of the engine."
            )
    elif not files.exists:
        return [plan_decoding(context)]
    elif misfit is not None:
        return [_plan_recomputing(context, misfit)]
    elif with_cuts := files.find_cut_videos():
        return [_plan_recomputing(context, f"cross the cuts of {few(with_cuts)}")]
    return [
        _plan_completed(context, options, files.plan_completion(flow, to_flow_options(options)))
    ]


def _plan_recomputing(context: PlanContext, reason: str) -> PackPlan:
    name = context.options.name
    note = f"the flow files of {name} {reason}, so the flow of all videos is computed"
    return replace(plan_decoding(context), notes=[note])


def _stays_decoded(context: PlanContext, place: Place) -> bool:
    stored = place.settings
    if not isinstance(stored, DecodeSettings):
        return False
    if context.options.engine is not None:
        return True
    if context.stage is not None and not serves_stage(context, stored):
        return False
    return not follows_flow_files(context, stored) or _has_own_content(place.url, stored)


def _has_own_content(url: str, settings: DecodeSettings) -> bool:
    """Return whether a store of decoded videos has what the files of its dataset cannot give it."""
    if any(plan.list_stored(settings, DECODE_KEYS).values()):
        return True
    with suppress(DataError):  # packing reports it
        labels = (video.labels for video in load_videos(url))
        return any(
            entry.is_filled or ("gt" in entry.arrays and "gt" not in dict(entry.fingerprints))
            for entry in labels
        )
    return False


def _plan_completed(context: PlanContext, options: PackOptions, completion: Completion) -> PackPlan:
    """Return the plan for the files of a dataset, once the engine has completed their flow."""
    dataset = context.screened.dataset
    split = _outline_split(dataset)
    source = wrap_split(split, context.root, options.name)
    has_vectors = any(not job.is_flow_image or len(job.formats) > 1 for job in completion.jobs)
    place = inspect_place(choose_target(context, source, split, lambda: has_vectors))
    settings = choose_file_settings(context, place, {}, lambda: has_vectors)
    chosen = check_settings(context, PackSettings(**plan.list_values(settings)))

    def open_source() -> PackSource[Any]:
        for job in completion.jobs if not options.dry_run else ():
            flow_job.complete_flow(dataset, job, context.reporter)
        screened = context.screen_folder(options.name, context.root)
        own = build.split_of(screened.dataset, context.root, context.reporter, options.masks_as)
        return open_listed_source(own, source.root, chosen, options.skip_bad, screened.unreadable)

    def open_sample() -> PackSource[Any]:
        engine, _ = flow_job.create_job_engine(to_flow_options(options), context.reporter)
        return DecodedSource(
            dataset=options.name,
            split=None,
            videos=listing.add_stamps(list(found.describe_local(dataset.videos))),
            settings=DecodeSettings(**vars(chosen), engine=engine.fingerprint),
            get_engine=lambda: engine,
        )

    lacking = counted(completion.videos, "video")
    note = (
        f"the flow files of {options.name} lack {lacking}; the missing flow will be written "
        "beside them"
    )
    return PackPlan(
        source=f"the files of {options.name}",
        url=place.url,
        settings=settings,
        flow=f"from the flow files; {options.engine} first computes those of {lacking}"
        if completion.videos
        else "from the flow files",
        open_source=open_source,
        open_sample=open_sample if completion.videos else None,
        remove=options.remove,
        notes=[note] if completion.videos else [],
        warnings=warn_of_cuts(context),
        manifest=name_manifest(context, source, place, has_flow=True),
        root=Path(source.root),
        is_disposable=context.stage is not None and options.out is None,
    )


def _outline_split(dataset: Dataset) -> Split:
    """Return just the names of a folder's videos, all that the place of its store depends on."""
    videos = tuple(Video.model_construct(name=video.name) for video in dataset.videos)
    return Split.model_construct(dataset=dataset.name, files="", videos=videos)
