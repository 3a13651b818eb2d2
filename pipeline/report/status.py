"""`vsodpipe trace` without an argument: list what a project has, and what is outdated.

`provenance.results` finds the datasets, manifests and stores that need an update.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from rich import filesize

from vsodpipe import record_files
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.hints import manifest_commands
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import VsodpipeError, counted, shell
from vsodpipe.io.files import shorten_path
from vsodpipe.pack.maintenance import ledger
from vsodpipe.provenance import results
from vsodpipe.provenance.change import Change
from vsodpipe.provenance.results import Result, StoreResult
from vsodpipe.report.trace import Status, Step, explain_update
from vsodpipe.report.training_data import inspect_run_data
from vsodpipe.resolve.names import open_source
from vsodpipe.score import saved
from vsodpipe.score.run_inputs import read_run_record
from vsodpipe.store.reader import Store
from vsodpipe.store.updates import refuse_unfinished

RUNS = Path("runs")


def trace_project() -> Status:
    """Return the status of the project in the working directory."""
    root = catalogue.data_root(None)
    graph = results.ResultGraph()
    with refuse_unfinished():
        manifests, unreadable = _open_manifests(graph)
        datasets = [graph.open(root / name) for name in catalogue.list_datasets(root)]
        entries = sorted(folders.list_entries(root))
        stores = [graph.open_store(str(p)) for p in entries if p.suffix in folders.STORE_SUFFIXES]
        stores += _open_stores_here(graph)
        parts = results.sort_inputs_first([*datasets, *manifests, *stores])
        updates = results.find_updates(parts)
    listed = {*datasets, *manifests}
    steps = []
    for part in parts:
        if isinstance(part, StoreResult) and ledger.is_made_by_train(part.url):
            is_older = updates.pop(part, None) is not None
            note = (
                "older than its data; train packs what it needs" if is_older else "packed by train"
            )
            steps.append(Step(part.kind, part.location, f"{part.describe()}, {note}"))
        elif isinstance(part, StoreResult) or part in listed or part in updates:
            steps.append(
                Step(part.kind, part.location, part.describe(), explain_update(updates.get(part)))
            )
    steps += (Step("manifest", str(file), "", change.reason) for file, change in unreadable.items())
    steps += map(_describe_run, sorted(file.parent for file in RUNS.glob(f"*/{record_files.RUN}")))
    steps += _describe_earlier_versions([root, *(Path(part.location).parent for part in parts)])
    return Status(steps, results.join_commands([*updates.values(), *unreadable.values()]))


def _open_stores_here(graph: results.ResultGraph) -> Iterator[Result]:
    """Yield the stores in the working directory, where other programs have zarr arrays too."""
    for path in sorted(Path().glob("[!.]*.zarr")):
        with suppress(VsodpipeError):
            yield graph.open(Store(str(path)))


def _open_manifests(graph: results.ResultGraph) -> tuple[list[Result], dict[Path, Change]]:
    """Return the manifests of the project, and the error of each that cannot be opened."""
    opened = []
    unreadable = {}
    for file in sorted(manifest_commands.MANIFESTS.glob("*.json")):
        try:
            if not file.name.endswith(".schema.json"):
                opened.append(graph.open_manifest(open_source(file)))
        except VsodpipeError as error:
            unreadable[file] = Change(str(error), manifest_commands.list_commands(file))
    return opened, unreadable


def _describe_run(run: Path) -> Step:
    """Return the step of a run. Changed data is no fault, since a run is a finished result."""
    try:
        summary = [str(read_run_record(run).get("model"))]
        if inspect_run_data(run).fault:
            summary.append("trained on older data")
    except VsodpipeError as error:
        return Step("run", str(run), "", str(error))
    if (file := run / record_files.SCORES).is_file() and not _has_current_scores(file):
        summary.append(f"evaluated on older data; see {shell('vsodpipe', 'trace', run)}")
    return Step("run", str(run), ", ".join(summary))


def _has_current_scores(file: Path) -> bool:
    with suppress(VsodpipeError):
        return not saved.find_outdated(file)
    return False


def _describe_earlier_versions(parents: Sequence[Path]) -> Iterator[Step]:
    """Yield a step for each folder in which updates have set something aside, with its size."""
    parents = [*parents, manifest_commands.MANIFESTS, Path()]
    for folder in dict.fromkeys(shorten_path(path / record_files.SET_ASIDE) for path in parents):
        if entries := folders.list_entries(folder):
            size = sum(file.lstat().st_size for file in folder.rglob("*") if not file.is_dir())
            summary = f"{counted(len(entries), 'earlier version')}, {filesize.decimal(size)}"
            yield Step("set aside", str(folder), summary)
