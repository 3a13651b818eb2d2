"""The status of a project: its datasets, stores, manifests and runs, and what is outdated."""

from collections.abc import Iterator
from pathlib import Path

from vsodpipe.datasets import catalogue, folders, manifest_commands
from vsodpipe.errors import VsodpipeError, counted, shell
from vsodpipe.io.files import shorten_path
from vsodpipe.manifest import current
from vsodpipe.pack.sources import changes
from vsodpipe.report.runs import compare_run_data, read_run_record
from vsodpipe.report.trace import Step
from vsodpipe.resolve import stores
from vsodpipe.resolve.names import open_source
from vsodpipe.score import saved
from vsodpipe.store.reader import Store

RUNS = Path("runs")


def trace_project() -> list[Step]:
    """Return the parts of the project in the working directory, in the order of their updates."""
    root = catalogue.data_root(None)
    entries = sorted(folders.list_entries(root))
    parts = (
        ("dataset", _inspect_dataset, [root / name for name in catalogue.present(root)]),
        ("store", _inspect_store, [path for path in entries if path.suffix in (".zarr", ".h5")]),
        ("manifest", _inspect_manifest, _list_manifests()),
        ("run", _inspect_run, sorted(file.parent for file in RUNS.glob("*/run.json"))),
    )
    steps = []
    for what, inspect, paths in parts:
        for path in paths:
            try:
                about, fault = inspect(path)
            except VsodpipeError as error:
                about, fault = "", str(error)
            steps.append(Step(what, str(shorten_path(path)), about, fault))
    return steps


def _list_manifests() -> Iterator[Path]:
    files = sorted(manifest_commands.MANIFESTS.glob("*.json"))
    return (file for file in files if not file.name.endswith(".schema.json"))


def _inspect_dataset(folder: Path) -> tuple[str, str | None]:
    change = changes.compare_dataset(folder)
    return counted(len(catalogue.find(folder.name, folder.parent).videos), "video"), _format(change)


def _inspect_store(path: Path) -> tuple[str, str | None]:
    store = Store(str(path))
    about = f"{store.dataset}, {counted(len(store.videos), 'video')}"
    return about, _format(changes.compare_store(store))


def _inspect_manifest(file: Path) -> tuple[str, str | None]:
    source = open_source(file)
    local = [split for split in source.manifest.datasets if "://" not in source.of(split).location]
    for split in local:
        stores.open_store(source, split)
    names = [split.dataset for split in local if current.has_local_files(source, split)]
    return ", ".join(source.names()), current.describe_outdated(source, names)


def _inspect_run(run: Path) -> tuple[str, str | None]:
    """Name a run on older data; only its scores can be brought up to date."""
    record = read_run_record(run)
    training = compare_run_data(run)
    about = f"{record.get('model')}{', trained on older data' if training.fault else ''}"
    file = run / saved.NAME
    reasons = saved.find_outdated(file).values() if file.is_file() else ()
    fault = next((f"{reason}. See: {shell('vsodpipe', 'trace', run)}" for reason in reasons), None)
    return about, fault


def _format(change: changes.Change | None) -> str | None:
    return None if change is None else str(change).removeprefix(f"{change.place}: ")
