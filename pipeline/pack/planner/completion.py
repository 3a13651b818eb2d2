"""The plan for `pack DATASET --engine E` if the dataset already has flow files of that engine.

The flow of the remaining videos is written beside the existing files, as `vsodpipe flow` would do.
Then all files are packed.
"""

from pathlib import Path
from typing import Any

from vsodpipe.datasets.catalogue import Dataset
from vsodpipe.datasets.discovery import found
from vsodpipe.errors import counted
from vsodpipe.flows import job as flow_job
from vsodpipe.manifest import build
from vsodpipe.manifest.schema import Split, Video
from vsodpipe.pack import plan
from vsodpipe.pack.plan import PackPlan
from vsodpipe.pack.planner.context import PlanContext, inspect_target
from vsodpipe.pack.planner.engine import to_flow_options
from vsodpipe.pack.planner.inherit import (
    check_settings,
    choose_file_settings,
)
from vsodpipe.pack.planner.listed import (
    choose_manifest_argument,
    choose_target,
    list_cut_warnings,
    make_single_dataset_manifest,
)
from vsodpipe.pack.source import PackSource
from vsodpipe.pack.sources.copied import open_listed_source
from vsodpipe.pack.sources.dataset.dataset_flow import MissingFlow
from vsodpipe.pack.sources.decoded import listing
from vsodpipe.pack.sources.decoded.decoded_source import DecodedSource
from vsodpipe.provenance.pack_options import PackOptions
from vsodpipe.provenance.records.store_record import DecodeSettings
from vsodpipe.store.settings import PackSettings


def plan_with_completed_flow(
    context: PlanContext, options: PackOptions, completion: MissingFlow
) -> PackPlan:
    """Return the plan that computes the missing flow files of a dataset, and then packs all files.

    Args:
        context: The command.
        options: Its options, with those of the engine filled in.
        completion: The jobs of `vsodpipe flow` that write the missing files.
    """
    dataset = context.screened.dataset
    split = _make_stub_split(dataset)
    source = make_single_dataset_manifest(split, context.root, options.name)
    # A job with two formats writes both flow images and vectors.
    has_vectors = any(not job.is_flow_image or len(job.formats) > 1 for job in completion.jobs)
    target = inspect_target(choose_target(context, source, split, lambda: has_vectors))
    settings = choose_file_settings(context, target, {}, lambda: has_vectors)
    pack_settings = check_settings(context, PackSettings(**plan.strip_origins(settings)))

    def open_source() -> PackSource[Any]:
        """Compute the missing flow, and list the dataset again with its new files."""
        if not options.dry_run:
            for job in completion.jobs:
                flow_job.complete_flow(dataset, job, context.reporter)
        screened = context.screen_folder(options.name, context.root)
        completed_split = build.build_folder_split(
            screened.dataset, context.root, context.reporter, options.masks_as
        )
        return open_listed_source(
            completed_split, source.root, pack_settings, options.skip_bad, screened.unreadable
        )

    def open_sample() -> PackSource[Any]:
        """Return a source for a dry run, which computes a little flow and writes no file."""
        engine, _ = flow_job.create_job_engine(to_flow_options(options), context.reporter)
        return DecodedSource(
            dataset=options.name,
            split=None,
            videos=listing.add_stamps(list(found.dataset_to_found_videos(dataset.videos))),
            settings=DecodeSettings(**vars(pack_settings), engine=engine.fingerprint),
            get_engine=lambda: engine,
        )

    flow_origin = "from the flow files"
    notes = []
    if completion.video_count:
        video_count = counted(completion.video_count, "video")
        flow_origin += f"; {options.engine} first computes those of {video_count}"
        notes.append(
            f"the flow files of {options.name} lack {video_count}; the missing flow will be "
            "written beside them"
        )
    return PackPlan(
        source=f"the files of {options.name}",
        url=target.url,
        settings=settings,
        flow=flow_origin,
        open_source=open_source,
        open_sample=open_sample if completion.video_count else None,
        remove=options.remove,
        notes=notes,
        warnings=list_cut_warnings(context),
        manifest=choose_manifest_argument(context, source, target, has_flow=True),
        root=Path(source.root),
        is_disposable=context.stage is not None and options.out is None,
    )


def _make_stub_split(dataset: Dataset) -> Split:
    """Return a stub of a dataset with only its video names, which decide the path of its store."""
    videos = tuple(Video.model_construct(name=video.name) for video in dataset.videos)
    return Split.model_construct(dataset=dataset.name, files="", videos=videos)
