"""Check whether a `train` command matches an earlier run, which can then be resumed.

`find_interrupted` searches `runs/` for an unfinished run that matches. The `describe_*_mismatch`
functions compare the command with one run, and return text for an error message.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.errors import VsodpipeError, few
from vsodpipe.io import derived
from vsodpipe.models import choose, recipe
from vsodpipe.models.provenance import read_run_json
from vsodpipe.runtime import locks
from vsodpipe.score.metrics.table import get_metric_key
from vsodpipe.train import initial_weights, run_folder, run_provenance
from vsodpipe.train.settings import Job

RUNS = Path("runs")
"""The folder of runs that are started without --run."""


def describe_recipe_mismatch(
    saved_stages: Sequence[recipe.Stage], new_stages: Sequence[recipe.Stage]
) -> str | None:
    """Return how the stages of a command differ from those of a run; None if they do not."""
    old_names = ", ".join(stage.name for stage in saved_stages)
    new_names = ", ".join(stage.name for stage in new_stages)
    if old_names != new_names:
        return f"stages {old_names}, not {new_names}"
    new_stages = choose.keep_precisions(new_stages, saved_stages)
    for old_stage, new_stage in zip(saved_stages, new_stages, strict=True):
        old = recipe.to_dict(old_stage)
        new = recipe.to_dict(new_stage)
        if get_metric_key(old["validate"]["metric"]) == get_metric_key(new["validate"]["metric"]):
            new["validate"]["metric"] = old["validate"]["metric"]
        if changed_keys := derived.list_changed_keys(old, new):
            return few([derived.describe_change(key, old, new) for key in changed_keys])
    return None


def describe_initial_weights_mismatch(job: Job, run: Path) -> str | None:
    """Return how `--init` differs from that of `run`; None if it does not."""
    recorded_weights = read_run_json(run).get("initial_weights")
    # Only weights from --init have the key "file".
    entries = recorded_weights if isinstance(recorded_weights, list) else [recorded_weights]
    init_entries = [entry for entry in entries if isinstance(entry, dict) and "file" in entry]
    if not init_entries or not job.init:
        is_same = not init_entries and not job.init
    elif all(path.exists() for path in job.init):
        digests = [
            run_provenance.hash_file(file) for file in initial_weights.locate_initial_weights(job)
        ]
        is_same = digests == [entry.get("sha256") for entry in init_entries]
    else:  # a started run no longer needs the files, so they may be gone: compare the paths
        is_same = all(_is_below_any(Path(entry["file"]), job.init) for entry in init_entries)
    if is_same:
        return None
    recorded_files = [entry["file"] for entry in init_entries]
    return f"other initial weights: {few(recorded_files) or 'no --init'}"


def _is_below_any(file: Path, paths: Sequence[Path]) -> bool:
    return any(file.is_relative_to(path) for path in paths)


def find_interrupted(job: Job) -> Path | None:
    """Return the latest unfinished run in RUNS with the network, recipe and data of `job`."""
    for run in list_idle_runs(record_files.RUN):
        with suppress(VsodpipeError, OSError):  # a run of something else, or a damaged one
            if (run / "checkpoints" / f"{job.stages[-1].name}.pt").exists():
                continue  # finished
            # This raises for a run of another network or on other data.
            stages = run_folder.read_saved_stages(run, job.model, job.source)
            if not (
                describe_recipe_mismatch(stages, job.stages)
                or describe_initial_weights_mismatch(job, run)
            ):
                return run
    return None


def list_idle_runs(file_name: str) -> Iterator[Path]:
    """Yield the folders in RUNS that have the file `file_name` and are not in use, latest first."""
    runs_with_time = []
    for file in RUNS.glob(f"*/{file_name}"):
        with suppress(OSError):
            runs_with_time.append((file.stat().st_mtime_ns, file.parent))
    for _, run in sorted(runs_with_time, reverse=True):
        try:  # a running training holds the lock
            with locks.hold_lock_or_raise(run, BlockingIOError):
                pass
        except OSError:
            continue
        yield run
