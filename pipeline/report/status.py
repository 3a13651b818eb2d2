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
from vsodpipe.io.files import locate_project, shorten_path
from vsodpipe.pack.maintenance import ledger, store_list
from vsodpipe.provenance import results
from vsodpipe.provenance.results import Result, StoreResult
from vsodpipe.report.trace import Status, Step, explain_update, merge_steps
from vsodpipe.report.training_data import inspect_run_data
from vsodpipe.score import saved
from vsodpipe.score.run_inputs import read_run_record
from vsodpipe.store.reader import Store
from vsodpipe.store.updates import UnfinishedUpdateError, refuse_unfinished

RUNS = Path("runs")


def trace_project() -> Status:
    """Return the status of the project in the working directory."""
    status = trace_data()
    runs = sorted(file.parent for file in RUNS.glob(f"*/{record_files.RUN}"))
    parents = [catalogue.data_root(None), *(Path(r.location).parent for r in status.results)]
    steps = [*status.steps, *map(_describe_run, runs), *_describe_earlier_versions(parents)]
    return status._replace(steps=steps)


def trace_data() -> Status:
    """Return the status of its datasets, manifests and stores. `train` updates its own stores."""
    root = catalogue.data_root(None)
    graph = results.ResultGraph()
    with refuse_unfinished():
        files = sorted(manifest_commands.MANIFESTS.glob("[!.]*.json"))
        files = [file for file in files if not file.name.endswith(".schema.json")]
        manifests = [part for file in files for part in graph.open_manifest(file)]
        datasets = [graph.open(root / name) for name in catalogue.list_datasets(root)]
        entries = sorted(folders.list_entries(root))
        stores = [graph.open_store(str(p)) for p in entries if p.suffix in folders.STORE_SUFFIXES]
        stores += _open_stores_here(graph)
        stores += filter(_is_of_project, map(graph.open_store, store_list.list_noted_stores()))
        parts = results.sort_inputs_first([*datasets, *manifests, *stores])
        updates = results.find_updates(parts)
    listed = {*datasets, *manifests}
    of_train = {p for p in parts if isinstance(p, StoreResult) and ledger.is_made_by_train(p.url)}
    steps = []
    for part in parts:
        if part in of_train:
            is_older = updates.pop(part, None) is not None
            note = (
                "older than its data; train packs what it needs" if is_older else "packed by train"
            )
            steps.append(Step(part.kind, part.location, f"{part.describe()}, {note}"))
        elif isinstance(part, StoreResult) or part in listed or part in updates:
            steps.append(
                Step(part.kind, part.location, part.describe(), explain_update(updates.get(part)))
            )
    return Status(merge_steps(steps), [part for part in parts if part not in of_train], updates)


def _is_of_project(store: Result) -> bool:
    """Return False for an outside store whose data comes from another project, as after a copy."""
    here = Path.cwd().resolve()
    origin = results.sort_inputs_first([store])[0]
    is_inside = Path(store.location).resolve().is_relative_to(here)
    return is_inside or locate_project(Path(origin.location).resolve()) in (None, here)


def _open_stores_here(graph: results.ResultGraph) -> Iterator[Result]:
    """Yield the stores in the working directory, where other programs have zarr arrays too."""
    for path in sorted(Path().glob("[!.]*.zarr")):
        try:
            yield graph.open(Store(str(path)))
        except UnfinishedUpdateError:
            yield graph.open_store(str(path))
        except VsodpipeError:
            continue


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
