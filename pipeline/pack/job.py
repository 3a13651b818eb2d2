"""`vsodpipe pack`: from its options to the stores to write, and from the result to a summary.

The files of a dataset or manifest are packed by `write`. If videos have to be decoded or all flow
computed, `vsodpipe.pack.videos` does the work.
"""

from dataclasses import asdict, replace
from typing import Any

from vsodpipe.errors import UsageError, counted, shell
from vsodpipe.flows import job as flow_job
from vsodpipe.flows import record as flow_record
from vsodpipe.manifest.open import open_manifest
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.models.recipe import Stage
from vsodpipe.pack import dataset_flow, for_stage, next_step
from vsodpipe.pack import settings as pack_settings
from vsodpipe.pack.estimate import estimate_pack
from vsodpipe.pack.options import JobOptions as JobOptions
from vsodpipe.pack.settings import PackSettings
from vsodpipe.pack.videos import job as video_job
from vsodpipe.pack.videos import sources as video_sources
from vsodpipe.pack.write import pack as pack
from vsodpipe.runtime import cluster
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter, format_duration


def run(options: JobOptions, reporter: Reporter) -> Outcome:
    """Pack a dataset, all of a manifest, or videos; or estimate it. See `pack` for the errors."""
    cluster.check_cluster(options.cluster)
    stage = _choose_stage(options)
    size = pack_settings.parse_size(options.size or "384")
    how = PackSettings(size, options.compression, options.container, options.flow or "picture")
    if stage is not None:
        recipe = for_stage.choose_options(stage.data)
        how = replace(how, size=recipe.size, flow=recipe.flow)
        reporter.say(f"packing for stage {stage.name} of {options.network}")
    names_videos = not options.is_dataset and video_sources.is_video_argument(options.name)
    if options.needs_decoding or names_videos:
        return _pack_videos(options, how, stage, reporter)
    if options.engine is None and not options.needs_engine:
        return _pack_files(options, how, stage, reporter)
    if options.is_dataset and options.engine is not None:
        if completion := dataset_flow.plan_completion(options, how.flow, reporter):
            return _complete_and_pack(completion, options, how, stage, reporter)
    return _pack_videos(options, how, stage, reporter)


def _pack_videos(
    options: JobOptions, how: PackSettings, stage: Stage | None, reporter: Reporter
) -> Outcome:
    """Decode videos and compute their flow, without intermediate files."""
    if options.flow is None and stage is None and options.engine is not None:
        how = replace(how, flow="both")  # the engine computes the vectors anyway
    outcome = video_job.run(options, how, reporter)
    if stage is not None and stage.data.features and not options.dry_run:
        outcome.value["features"] = _pack_features(options, outcome.value["path"], stage, reporter)
    return outcome


def _complete_and_pack(
    completion: dataset_flow.Completion,
    options: JobOptions,
    how: PackSettings,
    stage: Stage | None,
    reporter: Reporter,
) -> Outcome:
    """Compute the flow files that a dataset lacks or has outdated, and pack all its files."""
    if completion.videos:
        reporter.say(
            f"note: the flow files of {options.name} lack {counted(completion.videos, 'video')}; "
            "the missing flow will be written beside them"
        )
    if not options.dry_run:
        for job in completion.jobs:
            flow_job.run(job, reporter)
    elif completion.videos:  # there are no files yet to measure
        return video_job.run(options, how, reporter)
    return _pack_files(options, how, stage, reporter)


def _pack_files(
    options: JobOptions, how: PackSettings, stage: Stage | None, reporter: Reporter
) -> Outcome:
    """Pack the frames, masks and flow that a manifest lists."""
    source = open_manifest(options.name, reporter, data=options.data, masks_as=options.masks_as)
    splits = source.manifest.datasets
    if stage is not None:
        splits = for_stage.select_training_splits(splits)
    if options.out is not None and len(splits) > 1:
        raise UsageError(f"--out: {options.name} has {len(splits)} datasets. Pack them one by one.")
    lines = []
    values = {}
    for split in splits:
        target = _choose_target(options, source, split, how, stage)
        step = _estimate_split if options.dry_run else _pack_split
        value, line = step(options, source.root, split, target, how, reporter)
        if stage is not None and stage.data.features:
            value["features"] = _pack_features(options, target, stage, reporter)
            line += f", and {value['features'] or 'the features of the frozen encoder'}"
        values[split.dataset] = value
        lines.append(line)
    result = values if len(values) > 1 else next(iter(values.values()))
    if options.dry_run:
        return Outcome(result, tuple(lines))
    return Outcome(
        result, tuple(lines), _propose_next(options, source, splits[0], target, how, stage)
    )


def _propose_next(
    options: JobOptions,
    source: Source,
    first: Split,
    target: str,
    how: PackSettings,
    stage: Stage | None,
) -> str:
    """Return the command to run next: a training if the data allows one, else `vsodpipe store`."""
    training = next_step.name_training(first, first.flow is not None and how.flow != "raw")
    if stage is not None:
        training = [str(options.network), *(["--stage", stage.name] if options.stage else [])]
    if options.out is not None or not training:
        return shell("vsodpipe", "store", target)
    return next_step.propose_training(options.name, source.root, first, training)


def _choose_stage(options: JobOptions) -> Stage | None:
    """Return the stage of `--for`, None without that option."""
    if options.network is None:
        if options.stage is not None:
            raise UsageError("--stage names a stage of a network. Add --for NETWORK.")
        if options.device != "auto" and options.engine is None:
            raise UsageError("--device is for --engine or --for. Add one, or remove --device.")
        return None
    if options.size is not None or options.flow is not None:
        raise UsageError("--for takes size and flow from the recipe. Remove --size and --flow.")
    from vsodpipe.pack.features import for_network  # imports torch

    stage = for_network.choose_stage(options.network, options.stage, options.device)
    for_network.check_container(options.container, options.network, stage)
    return stage


def _choose_target(
    options: JobOptions, source: Source, split: Split, how: PackSettings, stage: Stage | None
) -> str:
    """Return the path or URL of the store of a dataset."""
    if options.out is not None:
        return options.out
    if options.container == "hdf5":
        return f"{for_stage.locate_stores(source)}/{split.dataset}.h5"
    if stage is None and source.store is not None:
        raise UsageError(f"{source.file}: is the manifest of a store. Name the new one with --out.")
    if stage is None:
        return f"{source.root}/{split.dataset}.zarr"
    return for_stage.choose_target(source, split, stage.data, how)


def _estimate_split(
    options: JobOptions, root: str, split: Split, target: str, how: PackSettings, reporter: Reporter
) -> tuple[dict[str, Any], str]:
    """Return the JSON result and the summary line of a dry run."""
    estimate = estimate_pack(split, root, how)
    line = (
        f"{target}: {counted(estimate.frames, 'frame')} of {', '.join(estimate.arrays)}, about "
        f"{estimate.bytes / 1e6:.0f} MB in {counted(estimate.files, 'file')}, "
        f"{format_duration(estimate.seconds)} in one process "
        f"(measured on {estimate.measured} frames)"
    )
    return asdict(estimate), line


def _pack_split(
    options: JobOptions, root: str, split: Split, target: str, how: PackSettings, reporter: Reporter
) -> tuple[dict[str, Any], str]:
    """Pack one dataset; return the JSON result and the summary line."""
    store = pack(split, root, target, how, reporter, where=options.cluster, force=options.force)
    if split.flow is None and how.flow == "picture":
        remedy = flow_record.format_remedy(split.dataset, root)
        reporter.warn(f"{split.dataset} has no flow, so its store has none. {remedy}")
    size = options.size or "x".join(map(str, how.size or ()))
    line = (
        f"{store.path}: {counted(store.frames, 'frame')} at {size}, "
        f"{store.bytes / 1e6:.0f} MB in {counted(store.shards, 'shard')} per array"
        f"{' (already up to date)' if store.kept else ''}"
    )
    return asdict(store), line


def _pack_features(options: JobOptions, url: str, stage: Stage, reporter: Reporter) -> str | None:
    """Add a stage's features to its store and return the name of their array; None in a dry run."""
    if options.dry_run:
        return None
    from vsodpipe.pack.features import for_network

    compute = for_network.Compute(options.device, options.cluster)
    return for_network.pack_features(url, str(options.network), stage, compute, reporter)
