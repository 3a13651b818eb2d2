"""`vsodpipe report`: write one HTML page with metrics, curves, example images and commands.

The entry point is `run`. The inputs are run folders, which `vsodpipe train` writes, and folders of
saliency maps. A `Folder` is the maps of one method on one dataset; a `Source` is an open manifest.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from rich import filesize

from vsodpipe import __version__
from vsodpipe.datasets.naming.folders import find_run_folder
from vsodpipe.errors import DataError, check_suffix, few
from vsodpipe.io.files import shorten_path, write_bytes
from vsodpipe.manifest.source import Source
from vsodpipe.report import page, reproduce, training_data
from vsodpipe.report import runs as report_runs
from vsodpipe.report import scores as report_scores
from vsodpipe.report import statistics as report_statistics
from vsodpipe.report import strips as report_strips
from vsodpipe.resolve.names import open_source
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter, escape_unprintable
from vsodpipe.score import (
    experiments,
    match_maps,
    published_scores,
    run_differences,
    run_inputs,
    significance,
)
from vsodpipe.score.evaluate import EvalOptions, require_current_masks
from vsodpipe.score.match_maps import Folder
from vsodpipe.score.metrics.table import METRICS
from vsodpipe.score.results import DatasetResult, EvalResult, RunComparison


@dataclass(frozen=True, kw_only=True)
class ReportOptions(EvalOptions):
    """What the page is about, and how its saliency maps are evaluated."""

    places: Sequence[Path]
    """Run folders, or folders of maps as for `vsodpipe eval`."""
    manifests: Sequence[str] = ()
    """Manifests with the ground truth; by default, the training manifests of the runs."""
    out: Path = Path("report.html")
    workers: int | None = None
    quoted: Path | None = None
    """CSV file with published scores, as `score.published_scores` describes it."""
    names: Mapping[Path, str] = field(default_factory=dict)
    """Resolved folder of a dataset's maps -> name of the method; by default the run's name."""
    scores: Mapping[Path, DatasetResult] = field(default_factory=dict)
    """Resolved folder of a dataset's maps -> a result of `vsodpipe eval` to reuse."""


def run(options: ReportOptions, reporter: Reporter) -> Outcome:
    """Evaluate the saliency maps, collect all sections, and write the page to `options.out`.

    A training run without saliency maps contributes only its curves and recipe. Raises UsageError
    or DataError if an input is missing.
    """
    out = options.out
    check_suffix("--out", out, (".html", ".htm"))
    if out.is_dir():
        raise DataError(f"{out}: is a folder. Choose another file with --out.")
    runs, sources, folders = _find_inputs(options, reporter)
    folders = [
        replace(folder, method=options.names.get(folder.path.resolve(), folder.method))
        for folder in folders
    ]
    require_current_masks(folders, options, reporter)
    quoted = {}
    if options.quoted:
        evaluated = [folder.dataset for folder in folders]
        quoted = published_scores.read_published_scores(options.quoted, evaluated, reporter)
    evaluation: EvalResult = {"manifests": [], "methods": {}}
    if folders:
        evaluation = report_scores.load_or_evaluate(folders, options, reporter, options.scores)
    strips, thumbnails, notes = report_strips.build_strips(evaluation, folders, reporter)
    statistics, omissions = report_statistics.build_statistics_section(folders, reporter)
    notes += omissions
    evaluated_sources = [source for source in sources if _has_maps(source, folders)]
    datasets = {row["name"]: row for row in report_scores.build_score_tables(evaluation, folders)}
    for name, rows in quoted.items():
        datasets[escape_unprintable(name)]["quoted"] = rows
    warnings = _warn_of_older_data(runs, reporter)

    scoring = replace(options, allow_outdated=False).words  # the commands first update the data
    title_names = list(evaluation["methods"]) if folders else [str(run) for run in runs]
    # `report.js` renders these keys. "less" means that lower values of a metric are better.
    page_data: dict[str, Any] = {
        "title": escape_unprintable(few(title_names, 3)),
        "version": __version__,
        "methods": list(map(escape_unprintable, evaluation["methods"])),
        "metrics": {
            key: {"heading": metric.heading, "less": metric.less} for key, metric in METRICS.items()
        },
        "manifests": [str(report_runs.locate_manifest(source)) for source in evaluated_sources],
        "datasets": list(datasets.values()),
        "comparison": _test_significance(evaluation),
        "differences": _list_run_differences(runs, folders, reporter),
        "statistics": statistics,
        "strips": strips,
        "notes": [*notes, *warnings],
        "runs": [report_runs.read_run_description(run) for run in runs],
        "fingerprints": report_runs.list_fingerprints(folders, evaluated_sources or sources, runs),
        "commands": reproduce.list_commands(folders, evaluated_sources or sources, runs, scoring),
    }
    content = page.render_page(page_data, thumbnails)
    write_bytes(out, content)
    summary = {
        "page": str(out),
        "bytes": len(content),
        "methods": page_data["methods"],
        "datasets": list(datasets),
        "runs": [run["name"] for run in page_data["runs"]],
        "videos_shown": len(thumbnails),
        "notes": [*notes, *warnings],
    }
    message = f"wrote {out} ({filesize.decimal(len(content))}). Open it in a browser."
    return Outcome(summary, (*(f"note: {note}" for note in notes), message))


def _has_maps(source: Source, folders: Sequence[Folder]) -> bool:
    """Return whether any of the `folders` of saliency maps is evaluated against this manifest."""
    return any(folder.dataset.source.manifest is source.manifest for folder in folders)


def _find_inputs(
    options: ReportOptions, reporter: Reporter
) -> tuple[list[Path], list[Source], list[Folder]]:
    """Return the runs, manifests and folders of maps that the page is about."""
    paths = [shorten_path(path) for path in options.places]
    runs = [path for path in paths if run_inputs.is_run(path)]
    map_dirs = []
    for map_dir in map(run_inputs.locate_maps, paths):
        if map_dir.parent in runs and not map_dir.is_dir():
            reporter.warn(f"{map_dir}: no maps yet, so no scores. Create them with vsodpipe test.")
        else:
            map_dirs.append(map_dir)

    manifests = options.manifests
    if not manifests and map_dirs:
        manifests = run_inputs.require_default_manifests(paths)
    sources = [open_source(manifest, reporter) for manifest in manifests]
    folders = match_maps.find_folders(map_dirs, sources, reporter) if map_dirs else []

    # If the user has named RUN/maps, the page shows RUN, too.
    for folder in folders:
        if parent_run := find_run_folder(shorten_path(folder.root)):
            runs.append(parent_run)
    return list(dict.fromkeys(runs)), sources, folders


def _test_significance(result: EvalResult) -> list[dict[str, Any]]:
    """Return significance tests of each dataset's first method against each other method."""
    return [
        {
            "dataset": escape_unprintable(dataset),
            "first": escape_unprintable(pair["first"]),
            "other": escape_unprintable(pair["other"]),
            "rows": pair["rows"],
            "has_p": significance.can_be_significant(pair),
        }
        for dataset, pairs in significance.compare_methods(result).items()
        for pair in pairs
    ]


def _list_run_differences(
    runs: Sequence[Path], folders: Sequence[Folder], reporter: Reporter
) -> list[RunComparison]:
    """Return what differs between the first run and each other one, with or without maps."""
    runs_without_maps = [run for run in runs if not (run / "maps").is_dir()]
    if len({folder.method for folder in folders}) + len(runs_without_maps) < 2:
        return []
    by_name = experiments.find_experiments(folders, reporter)
    for run in runs_without_maps:
        if experiment := experiments.read_experiment(run, reporter):
            by_name[str(run)] = experiment
    return run_differences.compare_runs(
        {escape_unprintable(name): experiment_of_run for name, experiment_of_run in by_name.items()}
    )


def _warn_of_older_data(runs: Sequence[Path], reporter: Reporter) -> list[str]:
    """Warn of each run whose training data has changed since, and return the warnings."""
    notes = []
    for run in runs:
        data = training_data.inspect_run_data(run)
        if data.fault:
            notes.append(f"{run} cannot be reproduced from today's {data.manifest}: {data.fault}.")
            reporter.warn(notes[-1])
    return notes
