"""Recognise the run that a command has started before, so that the same command continues it."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from vsodpipe.errors import VsodpipeError, few
from vsodpipe.io import derived
from vsodpipe.io.files import read_json
from vsodpipe.models import recipe
from vsodpipe.runtime import locks
from vsodpipe.train.outputs import run_folder
from vsodpipe.train.outputs.run_folder import Job

RUNS = Path("runs")
"""The folder of runs that are started without --run."""


def compare_recipes(saved: Sequence[recipe.Stage], asked: Sequence[recipe.Stage]) -> str | None:
    """Return how the stages of a command differ from those of a run; None if they do not."""
    old_names = ", ".join(stage.name for stage in saved)
    new_names = ", ".join(stage.name for stage in asked)
    if old_names != new_names:
        return f"stages {old_names}, not {new_names}"
    for old_stage, new_stage in zip(saved, asked, strict=True):
        old = recipe.to_dict(old_stage)
        new = recipe.to_dict(new_stage)
        if changed := derived.list_changed_keys(old, new):
            return few([derived.describe_change(key, old, new) for key in changed])
    return None


def compare_initial_weights(job: Job, run: Path) -> str | None:
    """Return how `--init` differs from that of `run`; None if it does not."""
    noted: Any = read_json(run / "run.json").get("initial_weights")
    entries = noted if isinstance(noted, list) else [noted]
    files = [entry for entry in entries if isinstance(entry, dict) and "file" in entry]
    if not files or not job.init:
        same = not files and not job.init
    elif all(path.exists() for path in job.init):
        digests = [run_folder.hash_file(file) for file in run_folder.locate_initial_weights(job)]
        same = digests == [entry.get("sha256") for entry in files]
    else:  # a run that has started no longer needs them
        same = all(any(Path(e["file"]).is_relative_to(path) for path in job.init) for e in files)
    if same:
        return None
    return f"other initial weights: {few([entry['file'] for entry in files]) or 'no --init'}"


def find_interrupted(job: Job) -> Path | None:
    """Return the latest unfinished run in RUNS with the network, recipe and data of `job`."""
    for run in list_idle_runs("run.json"):
        with suppress(VsodpipeError, OSError):  # a run of something else, or a damaged one
            if (run / "checkpoints" / f"{job.stages[-1].name}.pt").exists():
                continue
            stages = run_folder.read_saved_stages(run, job.model, job.source)
            if not (compare_recipes(stages, job.stages) or compare_initial_weights(job, run)):
                return run
    return None


def list_idle_runs(record: str) -> Iterator[Path]:
    """Yield the folders in RUNS that have the file `record` and are not in use, latest first."""
    started = []
    for file in RUNS.glob(f"*/{record}"):
        with suppress(OSError):
            started.append((file.stat().st_mtime_ns, file.parent))
    for _, run in sorted(started, reverse=True):
        try:
            with locks.hold_lock_or_raise(run, BlockingIOError):
                pass
        except OSError:
            continue
        yield run
