"""`vsodpipe pack`: from its options to the stores that it writes, and the command that follows."""

from functools import partial
from pathlib import Path
from typing import Any

from vsodpipe.datasets import catalogue, next_step
from vsodpipe.errors import UsageError
from vsodpipe.flows import record as flow_record
from vsodpipe.manifest.schema import MANIFEST_SUFFIXES, Split
from vsodpipe.models.recipe import Stage
from vsodpipe.pack import manifest, summary
from vsodpipe.pack.estimate import estimate_pack
from vsodpipe.pack.interrupted import open_after_finishing
from vsodpipe.pack.options import PackOptions
from vsodpipe.pack.request import plan_requests
from vsodpipe.pack.settings import PackSettings
from vsodpipe.pack.sources.files import FileSource
from vsodpipe.pack.write import PackRequest, PackResult, pack_store
from vsodpipe.runtime.cluster import Cluster, check_cluster
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter


def run(options: PackOptions, reporter: Reporter) -> Outcome:
    """Pack a dataset, all of a manifest, or videos; or estimate it. Errors as in `pack_store`."""
    check_cluster(options.cluster)
    stage = _choose_stage(options)
    if stage is not None:
        reporter.say(f"packing for stage {stage.name} of {options.network}")
    plan = partial(plan_requests, options, stage, reporter)
    requests = plan() if options.dry_run else open_after_finishing(plan, reporter.say)
    lines = []
    values = {}
    command = ""
    for request in requests:
        if options.dry_run:
            value, own_lines = summary.summarize_estimate(
                request.url, estimate_pack(request.source)
            )
        else:
            with Cluster(options.cluster, reporter.say) as cluster:
                result = pack_store(request, cluster, reporter)
            value, own_lines = _report_result(request, result, reporter)
            command = command or _propose_next(options, request, result, value["manifest"], stage)
        if stage is not None and stage.data.features:
            value["features"] = _pack_features(options, request.url, stage, reporter)
            own_lines[0] += f", and {value['features'] or 'the features of the frozen encoder'}"
        values[request.source.dataset] = value
        lines += own_lines
    return Outcome(values if len(values) > 1 else value, tuple(lines), command)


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
    source = FileSource(split, root, settings)
    with Cluster(where, reporter.say) as cluster:
        request = PackRequest(source, str(target), force, is_disposable=True)
        return pack_store(request, cluster, reporter)


def _report_result(
    request: PackRequest[Any], result: PackResult, reporter: Reporter
) -> summary.Summary:
    """Return the summary of a store. Decoded videos get a manifest, as they have no other."""
    source = request.source
    layout = result.layout
    if isinstance(source, FileSource) and source.split.flow is None:
        if layout.settings.flow == "picture":
            remedy = flow_record.format_remedy(source.dataset, source.root)
            reporter.warn(f"{source.dataset} has no flow, so its store has none. {remedy}")
    if layout.settings.source == "files":
        return summary.summarize_result(result, None, reporter)
    summary.report_masks(source.dataset, layout.videos, reporter)
    file = None
    line = f"no manifest, as it has over {manifest.MAX_FRAMES} frames: use VideoDataset"
    if result.frames <= manifest.MAX_FRAMES:
        file = manifest.write_manifest(result.path)
        line = f"wrote {file}"
    value, lines = summary.summarize_result(result, file, reporter)
    return value, [*lines, line]


def _propose_next(
    options: PackOptions,
    request: PackRequest[Any],
    result: PackResult,
    file: Path | None,
    stage: Stage | None,
) -> str:
    """Return the command to run next: a training if the data allows one, else a preview."""
    source = request.source
    arrays = result.layout.arrays
    name = str(file or result.path)
    if isinstance(source, FileSource) and options.out is None and (stage or source.split.flow):
        name = _name_manifest(options, source)
    progress = next_step.DatasetProgress(
        source.dataset,
        result.attributes["split"],
        has_videos=result.frames > len(result.layout.videos),
        has_masks="gt" in arrays,
        flow="images" if {"flow", "flow_picture"} & set(arrays) else "none",
        store=result.path,
    )
    network = []
    if stage is not None:
        network = [str(options.network), *(["--stage", stage.name] if options.stage else [])]
    return next_step.propose_command([progress], next_step.ManifestProgress(name), network=network)


def _name_manifest(options: PackOptions, source: FileSource) -> str:
    """Return what `--manifest` takes for the files that were packed."""
    if options.name.endswith(MANIFEST_SUFFIXES) or not options.is_dataset:
        return options.name
    root = Path(source.root)
    file = (
        manifest.FOLDER / f"{catalogue.group_in(catalogue.load_cards(root), options.name)[0]}.json"
    )
    if file.is_file():
        return str(file)
    return str(root / options.name) if catalogue.data_option(root) else options.name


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
