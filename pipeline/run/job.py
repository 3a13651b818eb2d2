"""What `vsodpipe run` does: import, flow, manifest, pack, train, test, eval and report.

    OUT/NETWORK/       an ordinary run folder, with its maps
    OUT/objects/maps/  the maps of the network that comes with vsodpipe
    OUT/baselines/     the maps of the baselines
    OUT/scores/        the result of `vsodpipe eval` for each method
    OUT/table.md, OUT/report.html, and OUT/papers.csv with the figures that they quote

Each step is the job of its own command, which keeps what is done and continues what has begun. So
this job has no state of its own.
"""

from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path

from vsodpipe.curate import import_job
from vsodpipe.errors import DataError, Interrupted, VsodpipeError
from vsodpipe.flows import job as flow_job
from vsodpipe.io.files import remove, write_bytes
from vsodpipe.manifest.source import Source
from vsodpipe.provenance.outdated import require_current
from vsodpipe.report import job as report_job
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.run import baselines, inference, manifests, papers, plan, table, training
from vsodpipe.run.datasets import Splits, find_splits
from vsodpipe.run.evaluation import Evaluation, evaluate_maps
from vsodpipe.run.failures import describe_failure
from vsodpipe.run.flow import choose_flow
from vsodpipe.run.options import Network, RunOptions
from vsodpipe.runtime import cluster, devices
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter


def run(options: RunOptions, reporter: Reporter) -> Outcome:
    """Compare networks on a dataset; the value has the plan, the rows of the table and the files.

    A network that fails is listed under `failed`, and makes a fault of the outcome. Raises the
    errors of `plan.make_plan` and of the steps that all networks share.
    """
    cluster.check_cluster(options.cluster)
    devices.resolve_device(options.device)
    is_archive = options.source is not None and Path(options.source).is_file()
    if is_archive and not options.dry_run:
        _import_download(options, reporter)  # an archive can be planned only when it is unpacked
    steps = plan.make_plan(options, reporter)
    value = {"plan": [asdict(step) for step in steps]}
    if options.dry_run:
        return Outcome(value, shown=tuple(plan.format_plan(steps)))
    reporter.say(f"to do: {', '.join(step.name for step in steps if step.state != 'done')}")

    if not is_archive:
        _import_download(options, reporter)
    flow = choose_flow(options, find_splits(options, options.root), options.root)
    for job in flow.jobs:
        if flow.reason:
            reporter.say(f"note: the engine is {job.engine}, {flow.reason}")
        flow_job.run(job, reporter)
    splits = find_splits(options, options.root)  # now with their flow
    networks = training.choose_networks(options, splits)
    source = manifests.find_manifest(options, splits, networks)
    source = source or manifests.write_manifest(options, splits, reporter)
    splits = splits.follow(source)
    _check_current(source, splits, networks, options, reporter)

    evaluations: list[Evaluation] = []
    rows: list[table.ResultRow] = []
    failed: dict[str, str] = {}
    fault_type: type[VsodpipeError] = DataError
    for network in networks:
        try:
            results = _run_network(network, source, splits, options, reporter)
            rows += [table.describe_network(network, result) for result in results]
            evaluations += results
        except Interrupted:
            raise Interrupted("interrupted. Run the same command again to continue.") from None
        except Exception as error:  # also of the user's own code; the other networks go on
            failed[network.name] = describe_failure(error)
            reporter.warn(f"{network.name} failed: {failed[network.name]}")
            if not isinstance(error, VsodpipeError) or error.exit_code != DataError.exit_code:
                fault_type = VsodpipeError
    results = _run_baselines(source, splits, options, reporter)
    rows += map(table.describe_baseline, results)
    evaluations += results

    markdown = options.folder / "table.md"
    write_bytes(markdown, table.format_markdown(rows).encode())
    report = _write_report(evaluations, rows, source, options, reporter)
    files = {"manifest": str(source.file), "table": str(markdown), "report": str(report)}
    return Outcome(
        {**value, **files, "rows": [asdict(row) for row in rows], "failed": failed},
        (f"wrote {markdown}, {report}",),
        shown=tuple(table.format_terminal(rows)),
        fault=" ".join(f"{name} failed: {reason}" for name, reason in failed.items()),
        fault_type=fault_type,
    )


def _import_download(options: RunOptions, reporter: Reporter) -> None:
    if options.source is not None:
        job = import_job.ImportOptions(
            name=options.name.lower(), source=[options.source], data=options.data
        )
        for line in import_job.run(job, reporter).lines:
            reporter.say(line)


def _check_current(
    source: Source,
    splits: Splits,
    networks: Sequence[Network],
    options: RunOptions,
    reporter: Reporter,
) -> None:
    """Raise DataError for outdated test data, and for training data unless all runs have begun."""
    starts_training = any(n.run and training.read_origin(n) is None for n in networks)
    datasets = list_datasets(source, None if starts_training else splits.test_names)
    keys = {"gt", "flow"}.union(*(stage.data.input_arrays for n in networks for stage in n.stages))
    require_current(datasets, keys, reporter.warn, allow_outdated=options.allow_outdated)


def _run_network(
    network: Network, source: Source, splits: Splits, options: RunOptions, reporter: Reporter
) -> list[Evaluation]:
    """Train, test and evaluate one network. Steps that are done still check their results."""
    if network.run is not None:
        training.check_run(network, source)
        if not training.is_trained(network):
            training.pack_stores(network, source, options, reporter)
        is_done = not inference.count_missing_maps(network, splits.test)
        training.train(network, source, options, Reporter(quiet=True) if is_done else reporter)
    inference.write_maps(network, source, splits.test_names, options, reporter)
    places = [network.maps / name for name in splits.test_names]
    return evaluate_maps(network.name, places, source, options, reporter)


def _run_baselines(
    source: Source, splits: Splits, options: RunOptions, reporter: Reporter
) -> list[Evaluation]:
    """Write and evaluate the maps of the baselines."""
    silent = Reporter(quiet=True)
    silent.console.quiet = True  # it would warn that these maps, poor on purpose, look wrong
    evaluations = []
    for baseline in baselines.choose_baselines(has_flow=splits.tests_videos):
        maps = baseline.locate_maps(options.folder)
        for name in splits.test_names:
            baselines.write_maps(baseline, Dataset.from_name(source, name), maps, reporter)
        places = [maps / name for name in splits.test_names]
        evaluations += evaluate_maps(baseline.name, places, source, options, silent)
    return evaluations


def _write_report(
    evaluations: Sequence[Evaluation],
    rows: Sequence[table.ResultRow],
    source: Source,
    options: RunOptions,
    reporter: Reporter,
) -> Path:
    """Write the HTML report, and return its file."""
    quotes = [row.paper for row in rows if row.paper is not None]
    quoted = options.folder / "papers.csv"
    if quotes:
        write_bytes(quoted, papers.format_csv(quotes).encode())
    else:
        remove(quoted)
    job = report_job.ReportOptions(
        places=[evaluation.folder.path for evaluation in evaluations],
        manifests=[str(source.file)],
        out=options.folder / "report.html",
        quoted=quoted if quotes else None,
        names={e.folder.path.resolve(): e.method for e in evaluations},
        scores={e.folder.path.resolve(): e.scores for e in evaluations},
        allow_outdated=options.allow_outdated,
    )
    report_job.run(job, reporter)
    return job.out
