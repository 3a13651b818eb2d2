"""What `vsodpipe report` does: one HTML page about runs and folders of saliency maps.

It has metrics, curves, example images, and the commands to reproduce them.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from vsodpipe import __version__
from vsodpipe.datasets.naming.folders import find_run_folder
from vsodpipe.errors import DataError, UsageError, check_suffix, few
from vsodpipe.io.files import shorten_path, write_bytes
from vsodpipe.manifest.schema import Source
from vsodpipe.provenance import changes
from vsodpipe.report import page, reproduce
from vsodpipe.report import runs as report_runs
from vsodpipe.report import scores as report_scores
from vsodpipe.report import statistics as report_statistics
from vsodpipe.report import strips as report_strips
from vsodpipe.resolve.names import open_source
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter, escape_unprintable
from vsodpipe.score import experiments, match_maps, run_differences, significance
from vsodpipe.score.evaluate import EvalOptions
from vsodpipe.score.match_maps import Folder
from vsodpipe.score.protocols import METRICS


@dataclass(frozen=True, kw_only=True)
class ReportOptions(EvalOptions):
    """What the page is about, and how its saliency maps are evaluated."""

    places: Sequence[Path]
    """Run folders, or folders of maps as for `vsodpipe eval`."""
    manifests: Sequence[str] = ()
    """By default those of the runs."""
    out: Path = Path("report.html")
    workers: int | None = None
    quoted: Path | None = None
    """CSV file with published scores, as `report.scores` describes it."""
    names: Mapping[Path, str] = field(default_factory=dict)
    """Names of methods by the resolved folder of a dataset's maps; by default, that of the run."""
    scores: Mapping[Path, dict[str, Any]] = field(default_factory=dict)
    """Results of `vsodpipe eval` by the same folders, which are then not evaluated again."""


def run(options: ReportOptions, reporter: Reporter) -> Outcome:
    """Write the page. For a run without maps, it only has the curves and the recipe.

    Raises UsageError and DataError if something is missing.
    """
    out = options.out
    check_suffix("--out", out, (".html", ".htm"))
    if out.is_dir():
        raise DataError(f"{out}: is a folder. Choose another file with --out.")
    runs, sources, folders = _find_inputs(options, reporter)
    folders = [replace(f, method=options.names.get(f.path.resolve(), f.method)) for f in folders]
    result: dict[str, Any] = {"methods": {}}
    if folders:
        result = report_scores.load_or_evaluate(folders, options, reporter, options.scores)
    strips, thumbnails, notes = report_strips.build_strips(result, folders, reporter)
    statistics, omissions = report_statistics.describe_videos(folders, reporter)
    notes += omissions
    used = [
        source for source in sources if any(f.source.manifest is source.manifest for f in folders)
    ]
    datasets = {row["name"]: row for row in report_scores.describe_datasets(result, folders)}
    if options.quoted is not None:
        for name, rows in report_scores.read_published_scores(options.quoted, datasets).items():
            datasets[name]["quoted"] = rows
    warnings = _warn_of_older_data(runs, reporter)
    for folder in {folder.split.dataset: folder for folder in folders}.values():
        changes.warn_of_changes(folder.source, [folder.split.dataset], warnings.append)
    names = [*result["methods"], *(str(run) for run in runs if not folders)]
    data: dict[str, Any] = {
        "title": escape_unprintable(few(names, 3)),
        "version": __version__,
        "methods": list(map(escape_unprintable, result["methods"])),
        "metrics": {
            key: {"heading": metric.heading, "less": metric.less} for key, metric in METRICS.items()
        },
        "manifests": [str(source.file) for source in used],
        "datasets": list(datasets.values()),
        "comparison": _compare_methods(result),
        "differences": _compare_runs(runs, folders, reporter),
        "statistics": statistics,
        "strips": strips,
        "notes": [*notes, *warnings],
        "runs": [report_runs.describe_run(run) for run in runs],
        "fingerprints": report_runs.list_fingerprints(folders, used or sources, runs),
        "commands": reproduce.list_commands(folders, used or sources, runs, options.words),
    }
    content = page.render_page(data, thumbnails)
    write_bytes(out, content)
    value = {
        "page": str(out),
        "bytes": len(content),
        "methods": data["methods"],
        "datasets": list(datasets),
        "runs": [run["name"] for run in data["runs"]],
        "videos_shown": len(thumbnails),
        "notes": [*notes, *warnings],
    }
    written = f"wrote {out} ({len(content) / 1e6:.1f} MB). Open it in a browser."
    return Outcome(value, (*(f"note: {note}" for note in notes), written))


def _find_inputs(
    options: ReportOptions, reporter: Reporter
) -> tuple[list[Path], list[Source], list[Folder]]:
    """Return the runs, manifests and folders of maps that the page is about."""
    places = [shorten_path(place) for place in options.places]
    runs = [place for place in places if (place / "run.json").is_file()]
    scored = [place / "maps" if place in runs else place for place in places]
    for place in [place for place in scored if place.parent in runs and not place.is_dir()]:
        reporter.warn(f"{place}: no maps yet, so no scores. Create them with vsodpipe test.")
        scored.remove(place)
    manifests = options.manifests
    if not manifests and scored:  # those that the runs were trained with
        manifests = list(
            dict.fromkeys(str(report_runs.find_training_manifest(run)) for run in runs)
        )
        if not manifests:
            raise UsageError("a manifest is required: --manifest manifests/davis.json")
    sources = [open_source(place, reporter) for place in manifests]
    folders = match_maps.find_folders(scored, sources, reporter) if scored else []
    parent_runs = filter(None, (find_run_folder(shorten_path(folder.root)) for folder in folders))
    return list(dict.fromkeys([*runs, *parent_runs])), sources, folders


def _compare_methods(result: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Compare the first method of each dataset with the others."""
    return [
        {
            "dataset": escape_unprintable(dataset),
            "first": escape_unprintable(pair["first"]),
            "other": escape_unprintable(pair["other"]),
            "rows": pair["rows"],
        }
        for dataset, pairs in significance.compare_methods(result).items()
        for pair in pairs
    ]


def _compare_runs(
    runs: Sequence[Path], folders: Sequence[Folder], reporter: Reporter
) -> list[dict[str, Any]]:
    """Return what differs between the first run and each other one, with or without maps."""
    untested = [run for run in runs if not (run / "maps").is_dir()]
    if len({folder.method for folder in folders}) + len(untested) < 2:
        return []
    by_name = experiments.find_experiments(folders, reporter)
    for run in untested:
        if experiment := experiments.read_experiment(run, reporter):
            by_name[str(run)] = experiment
    return run_differences.compare_runs({escape_unprintable(k): v for k, v in by_name.items()})


def _warn_of_older_data(runs: Sequence[Path], reporter: Reporter) -> list[str]:
    """Warn of runs that the commands on the page would train on other data; return the texts."""
    notes = []
    for run in runs:
        data = report_runs.compare_run_data(run)
        if data.fault:
            notes.append(f"{run} cannot be reproduced from today's {data.manifest}: {data.fault}.")
            reporter.warn(notes[-1])
    return notes
