"""What `test`, `eval` and `report` take from a run folder: its manifest and its saliency maps."""

from collections.abc import Sequence
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io.files import resolve_recorded_path, shorten_path
from vsodpipe.manifest.source import Source
from vsodpipe.models.provenance import RunRecord, read_run_json


def is_run(path: Path) -> bool:
    """Return whether `path` is the folder of a training run."""
    return (path / record_files.RUN).is_file()


def locate_maps(path: Path) -> Path:
    """Return `RUN/maps` for a run, and any other path unchanged."""
    return path / "maps" if is_run(path) else path


def read_run_record(run: Path) -> RunRecord:
    """Return the content of a run's `run.json`. Raises DataError if it is invalid."""
    record = read_run_json(run)
    if not isinstance(record, dict):
        raise DataError(f"{run / record_files.RUN}: expected an object. Restore the file.")
    return record


def find_training_manifest(run: Path) -> Path | str:
    """Return the manifest of a run, relative to the working directory."""
    name = str(read_run_record(run).get("manifest"))
    return (
        name if "://" in name else shorten_path(resolve_recorded_path(name, run / record_files.RUN))
    )


def _list_default_manifests(paths: Sequence[Path]) -> list[str]:
    """Return the manifests of those `paths` that are a run or lie directly in one."""
    runs = (folder for path in paths for folder in (path, path.parent) if is_run(folder))
    return list(dict.fromkeys(str(find_training_manifest(run)) for run in runs))


def require_default_manifests(paths: Sequence[Path], option: str = "--manifest") -> list[str]:
    """Return the manifests of the runs among `paths`. Else a UsageError asks for `option`."""
    if manifests := _list_default_manifests(paths):
        return manifests
    raise UsageError(f"{paths[0]}: is no run folder. Name the data with {option}.")


def list_manifest_option(path: Path, source: Source) -> list[str]:
    """Return the `--manifest` that a command on `path` needs to read `source`, if it needs one."""
    is_default = _list_default_manifests([path]) == [str(source.file)]
    return [] if is_default else ["--manifest", str(source.file)]
