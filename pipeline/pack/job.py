"""The command `vsodpipe pack`, and `write_store`.

`run` asks the planner for one `PackPlan` for each store, and reports the plans. It then writes each
store, or estimates it in a dry run, and proposes the next command. Other commands call `pack`,
which skips the planner.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from vsodpipe.datasets import user_maps
from vsodpipe.datasets.hints import next_step
from vsodpipe.errors import DataError, UsageError, shell, use_slashes
from vsodpipe.flows.timing import advice
from vsodpipe.io import archive
from vsodpipe.io.files import shorten_location
from vsodpipe.manifest.schema import Split
from vsodpipe.models.recipe import Stage
from vsodpipe.pack import summary
from vsodpipe.pack.estimate import estimate_pack
from vsodpipe.pack.maintenance import ledger
from vsodpipe.pack.plan import PackPlan
from vsodpipe.pack.planner import workload
from vsodpipe.pack.planner.choose import plan_packs
from vsodpipe.pack.planner.context import PlanContext
from vsodpipe.pack.planner.memory import plan_arrays
from vsodpipe.pack.source import PackSource
from vsodpipe.pack.sources import pixels
from vsodpipe.pack.sources.copied import open_listed_source
from vsodpipe.pack.sources.memory.columns import Videos
from vsodpipe.pack.transaction.interrupted import open_after_finishing
from vsodpipe.pack.writer import manifest
from vsodpipe.pack.writer.layout import ShardLayout
from vsodpipe.pack.writer.tasks import ShardTask
from vsodpipe.pack.writer.write import PackRequest, PackResult, pack_store
from vsodpipe.provenance import video_changes
from vsodpipe.provenance.pack_options import PackOptions
from vsodpipe.runtime.cluster import Cluster, check_cluster, parse_local_workers
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.settings import PackSettings


class _PackedStore(NamedTuple):
    """A finished store, for choosing the next command."""

    plan: PackPlan
    progress: next_step.DatasetProgress
    manifest: str
    """The value for `--manifest`: a manifest file, or the store if no manifest has its flow."""


def run(options: PackOptions, reporter: Reporter) -> Outcome:
    """Pack a dataset, all of a manifest, or videos; or estimate it. Errors as in `pack_store`."""
    with archive.unpack_temporarily() if options.dry_run else nullcontext():
        return _pack_stores(options, lambda stage: plan_packs(options, stage, reporter), reporter)


def write_arrays(options: PackOptions, videos: Videos, reporter: Reporter) -> Outcome:
    """Do the same as `run` for the arrays of `vsodpipe.write_store`."""

    def plan_stores(stage: Stage | None) -> list[PackPlan]:
        return [plan_arrays(PlanContext(options, stage, reporter), videos)]

    return _pack_stores(options, plan_stores, reporter)


def _pack_stores(
    options: PackOptions, plan_stores: Callable[[Stage | None], list[PackPlan]], reporter: Reporter
) -> Outcome:
    """Plan and write all stores. `plan_stores` gets the training stage of `--for`, or None."""
    check_cluster(options.cluster)
    maps = user_maps.parse_options(options.maps)
    stage = _choose_stage(options)
    if stage is not None:
        reporter.say(f"packing for stage {stage.name} of {options.network}")
    make_plans = partial(plan_stores, stage)
    plans = make_plans() if options.dry_run else open_after_finishing(make_plans, reporter.say)
    if maps:  # only the store has them, and no manifest of files
        plans = [replace(plan, manifest=plan.manifest and plan.url) for plan in plans]
    for plan in plans:
        _report_plan(plan, reporter)
    lines = []
    json_by_dataset = {}
    packed_stores = []
    for plan in plans:
        source = plan.open_sample() if options.dry_run and plan.open_sample else plan.open_source()
        proposal = _propose_max_side(source, options.dry_run) if plan.is_engine_new else None
        if proposal is not None:
            reporter.say(proposal.format_line())
        if options.dry_run:
            store_json, store_lines = _summarize_dry_run(plan.url, source)
        else:
            result = _write_store(plan, source, options, maps, reporter)
            store_json, store_lines = _report_result(plan, result, reporter)
            manifest_argument = use_slashes(
                str(plan.manifest or store_json["manifest"] or result.path)
            )
            packed_stores.append(
                _PackedStore(plan, _describe_store(source.dataset, result), manifest_argument)
            )
        store_json["plan"] = plan.as_record()
        if proposal is not None:
            store_json["proposal"] = asdict(proposal)
        if stage is not None and stage.data.features:
            store_json["features"] = _pack_features(options, plan.url, stage, reporter)
            store_lines[0] += (
                f", and {store_json['features'] or 'the features of the frozen encoder'}"
            )
        json_by_dataset[source.dataset] = store_json
        lines += store_lines
    if maps and options.dry_run:
        lines.append("note: the estimate leaves out the maps of --map, so the store will be larger")
    command = _propose_next(options, packed_stores, stage)
    return Outcome(
        json_by_dataset if len(json_by_dataset) > 1 else store_json, tuple(lines), command
    )


def _write_store(
    plan: PackPlan,
    source: PackSource[Any],
    options: PackOptions,
    maps: Mapping[user_maps.MapName, Path],
    reporter: Reporter,
) -> PackResult:
    """Carry out one plan, and check the pairing of frames and masks in the result."""
    request = PackRequest(
        source,
        plan.url,
        force=options.force,
        remove=plan.remove,
        root=plan.root,
        is_disposable=plan.is_disposable,
        announce=partial(_announce_duration, source, options.cluster, reporter),
        maps=maps,
    )
    started = time.monotonic()
    with Cluster(options.cluster, reporter.say) as cluster:
        result = pack_store(request, cluster, reporter)
    ledger.disown(plan.url)  # the user has packed this store, so `train` must not delete it
    video_changes.fill_cache(result.path, len(result.layout.videos), started)
    pixels.warn_of_pixels(source, result, reporter)
    return result


def pack(
    split: Split,
    root: str,
    target: str | Path,
    settings: PackSettings,
    reporter: Reporter,
    *,
    where: str | None = None,
    force: bool = False,
) -> PackResult:
    """Give the store `target`, a path or URL, exactly the files of `split` below `root`.

    This is for commands that pack a store for their own use. `where` is a cluster as in
    `cluster.map_unordered`. Errors as in `pack_store`.
    """
    source = open_listed_source(split, root, settings)
    with Cluster(where, reporter.say) as cluster:
        request = PackRequest(source, str(target), force, is_disposable=True)
        return pack_store(request, cluster, reporter)


def _propose_max_side(source: PackSource[Any], is_timed: bool) -> advice.SizeProposal | None:
    """Return a `--max-side` that suits the store, if any. `is_timed` computes some flow."""
    if (engine := workload.get_raft(source)) is None:
        return None
    try:
        work = workload.describe_source(source)
    except DataError:
        return None  # packing reports the video, with its remedy
    proposal = advice.propose_max_side(engine, work)
    return advice.time_proposal(engine, work, proposal) if proposal and is_timed else proposal


def _summarize_dry_run(url: str, source: PackSource[Any]) -> summary.Summary:
    """Return the estimate for a store, with the settings of RAFT that were tried."""
    timing = None
    if (engine := workload.get_raft(source)) is not None:
        timing = advice.advise(engine, workload.describe_source(source), is_dry_run=True)
    estimate = estimate_pack(source)
    if timing is None:
        return summary.summarize_estimate(url, estimate)
    if timing.seconds > advice.LONG_SECONDS:  # the other threads work meanwhile
        estimate = replace(estimate, seconds=timing.seconds)
    value, lines = summary.summarize_estimate(url, estimate)
    return {**value, "advice": asdict(timing)}, [*lines, *timing.format_lines()]


def _announce_duration(
    source: PackSource[Any],
    cluster: str | None,
    reporter: Reporter,
    tasks: Sequence[ShardTask],
    layout: ShardLayout[Any],
) -> None:
    """Say how long RAFT takes for `tasks` on this machine, and what would be faster."""
    engine = workload.get_raft(source)
    workers = 1 if cluster is None else parse_local_workers(cluster)
    if engine is not None and workers and not reporter.quiet:
        if work := workload.describe_tasks(tasks, layout):
            advice.announce_duration(engine, work, reporter.say, workers)


def _report_plan(plan: PackPlan, reporter: Reporter) -> None:
    for line in (*plan.format_lines(), *(f"note: {note}" for note in plan.notes)):
        reporter.say(line)
    for warning in plan.warnings:
        reporter.warn(warning)


def _report_result(plan: PackPlan, result: PackResult, reporter: Reporter) -> summary.Summary:
    """Return the summary of a store, and write its manifest if it has no other."""
    if plan.manifest is not None:
        return summary.summarize_result(result, None, reporter)
    file = None
    line = f"no manifest, as it has over {manifest.MAX_FRAMES} frames: name the store itself"
    if result.frames <= manifest.MAX_FRAMES:
        file = manifest.write_manifest(result.path)
        line = f"wrote {file}"
    value, lines = summary.summarize_result(result, file, reporter)
    return value, [*lines, line]


def _describe_store(dataset: str, result: PackResult) -> next_step.DatasetProgress:
    arrays = result.layout.arrays
    return next_step.DatasetProgress(
        dataset,
        result.attributes["split"],
        has_videos=result.frames > len(result.layout.videos),
        has_masks="gt" in arrays,
        flow="images" if {"flow", "flow_picture"} & set(arrays) else "none",
        store=result.path,
    )


def _propose_next(
    options: PackOptions, packed_stores: list[_PackedStore], stage: Stage | None
) -> str:
    """Return the command to run next: a training, a manifest for it, or else a preview."""
    train_arguments = []
    if stage is not None:
        from vsodpipe.pack.features import for_network

        name = str(options.network)
        train_arguments = [
            name,
            *(for_network.list_stage_flags(name, stage) if options.stage else []),
        ]
    # the manifest of several datasets serves only if it has the flow of all training videos
    stores_without_manifest = [
        store
        for store in packed_stores
        if store.progress.split in ("train", None)
        and store.progress.has_videos
        and store.manifest == store.plan.url
    ]
    if len(packed_stores) > 1 and stores_without_manifest:
        without_flow = [store for store in stores_without_manifest if store.progress.lacks_flow]
        if not without_flow:
            return _propose_joining(packed_stores, f"{Path(options.name).stem}-stores")
        packed_stores = without_flow
    commands = (
        next_step.propose_command(
            [store.progress], next_step.ManifestProgress(store.manifest), network=train_arguments
        )
        for store in packed_stores
    )
    return next(filter(None, commands), "")


def _propose_joining(packed_stores: list[_PackedStore], name: str) -> str:
    """Return the command that writes a manifest of the stores, with their sampling weights."""
    words = [shorten_location(store.plan.url) for store in packed_stores]
    for store in packed_stores:
        if store.plan.weight is not None:
            words += ["--weight", f"{store.progress.name}={store.plan.weight}"]
    return shell("vsodpipe", "manifest", *words, "--name", name)


def _choose_stage(options: PackOptions) -> Stage | None:
    """Return the stage of `--for`, None without that option."""
    if options.network is None:
        if options.stage is not None:
            raise UsageError("--stage names a stage of a network. Add --for NETWORK.")
        return None
    if options.size is not None or options.flow is not None:
        raise UsageError("--for takes size and flow from the recipe. Remove --size and --flow.")
    from vsodpipe.pack.features import for_network  # imports torch

    stage = for_network.choose_stage(options.network, options.stage, options.device)
    for_network.check_container(options.container, options.network, stage)
    return stage


def _pack_features(options: PackOptions, url: str, stage: Stage, reporter: Reporter) -> str | None:
    """Add a stage's features to its store and return the name of their array; None in a dry run."""
    if options.dry_run:
        return None
    from vsodpipe.pack.features import for_network

    compute = for_network.Compute(options.device, options.cluster)
    return for_network.pack_features(url, str(options.network), stage, compute, reporter)
