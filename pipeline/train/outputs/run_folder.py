"""Create, lock and check the folder of a training run, for `train.loop`.

A new run calls `check_new` and `write_metadata`; a resumed run `read_saved_stages`, `check_recipe`
and `truncate_events`. The folder holds:

recipe.toml      the effective recipe of every stage
run.json         model, stages, videos, samples, fingerprints of manifest, flow and initial weights
events.jsonl     one row per step and validation
checkpoints/     last.pt; STAGE.pt after each stage; STAGE-best.pt by the recipe's metric;
                 best.pt is that of the latest stage
bad_batch.json   the samples of a batch with a NaN or infinite loss
"""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import torch

from vsodpipe import __version__, models, record_files
from vsodpipe.errors import DataError, UsageError, few, shell
from vsodpipe.io import derived, sync
from vsodpipe.io.files import is_leftover, remove, write_bytes
from vsodpipe.io.text import read_toml
from vsodpipe.manifest.schema import Source
from vsodpipe.models import checkpoint, recipe
from vsodpipe.models.provenance import RunRecord, TrainingProvenance, read_run_json
from vsodpipe.runtime import locks
from vsodpipe.runtime.progress import Reporter
from vsodpipe.train.inputs import data_hashes
from vsodpipe.train.settings import Job, Position


class OtherDataError(DataError):
    """A run was started with other training or validation data."""


def check_new(run: Path) -> None:
    """Raise UsageError if `run` exists and has contents.

    Leftovers of a run that was killed before it started are ignored.
    """
    if run.exists() and (not run.is_dir() or _has_contents(run)):
        remedy = "Choose another folder with --run."
        if (run / record_files.RUN).is_file():
            remedy += f" Continue it with --resume {shell(run)}."
        raise UsageError(f"{run}: already exists. {remedy}")


_NEW_RUN_REMEDY = "For a new run, choose another folder with --run."
_FIRST_FILES = ("checkpoints", "checkpoints/last.pt", record_files.RECIPE)
"""Files that `train` writes before run.json."""


def _has_contents(run: Path) -> bool:
    """Return whether a folder has more than leftovers of a killed run."""
    paths = [path for path in run.rglob("*") if not is_leftover(path.name)]
    names = {path.relative_to(run).as_posix() for path in paths}
    if not names:
        return False
    is_killed_run = "checkpoints" in names and names.issubset(_FIRST_FILES)
    return not is_killed_run


def check_recipe(job: Job, saved: checkpoint.Checkpoint, reporter: Reporter) -> None:
    """Raise UsageError if recipe.toml has changed since the stage in last.pt was trained.

    If the code of the user's own network has changed, a warning is enough.
    """
    if changed_code := models.describe_code_change(job.model, saved.provenance.get("network")):
        is_finished = saved.training["position"]["stage"] >= len(job.stages)
        effect = "its weights come from the old code" if is_finished else "using the new version"
        reporter.warn(f"{changed_code} has changed since this run began; {effect}.")
    old = recipe.to_dict(saved.stage)
    new = next(recipe.to_dict(stage) for stage in job.stages if stage.name == saved.stage.name)
    if changed := derived.list_changed_keys(old, new):
        changes = few([derived.describe_change(key, old, new) for key in changed])
        raise UsageError(
            f"{job.run}: recipe.toml has changed since this run was trained: {changes}. "
            "Restore it, or start a new run: "
            f"{shell('--recipe', job.run / record_files.RECIPE, '--init', job.run)}"
        )


def write_metadata(job: Job, provenance: TrainingProvenance) -> None:
    """Write `recipe.toml` and `run.json`."""
    stage_tables = {stage.name: recipe.to_dict(stage) for stage in job.stages}
    write_bytes(job.run / record_files.RECIPE, recipe.to_toml(stage_tables).encode())
    record: RunRecord = {
        "model": job.model,
        "stages": [stage.name for stage in job.stages],
        "device": job.device,
        "processes": job.ranks.world,
        "vsodpipe": __version__,
        "torch": str(torch.__version__),
        **provenance,
    }
    write_bytes(job.run / record_files.RUN, json.dumps(record, indent=1).encode() + b"\n")


def record_accumulate(job: Job, stage: recipe.Stage, accumulate: int) -> None:
    """Record in `run.json` that a stage ran out of memory and now has more micro-batches."""
    if job.ranks.is_main:
        record = read_run_json(job.run)
        record.setdefault("accumulate_after_out_of_memory", {})[stage.name] = accumulate
        write_bytes(job.run / record_files.RUN, json.dumps(record, indent=1).encode() + b"\n")


def read_saved_stages(run: Path, model: str, source: Source) -> tuple[recipe.Stage, ...]:
    """Return the saved stages of a run folder.

    Raises DataError if `run` is not a valid run folder, or has another model or other
    training data. Test data may change, and validation data once the run has finished.
    """
    record_file = run / record_files.RUN
    recipe_file = run / record_files.RECIPE
    if not record_file.is_file() or not recipe_file.is_file():
        raise DataError(f"{run} is not a run folder (no run.json). Start one with vsodpipe train.")
    record = read_run_json(run)
    recipes = read_toml(recipe_file)
    try:
        trained_model = record["model"]
        stage_tables = [recipes[name] for name in record["stages"]]
    except (TypeError, KeyError) as error:
        raise DataError(f"{run}: run.json or recipe.toml is corrupt. Start a new run.") from error
    if trained_model != model:
        raise DataError(f"{run} is a run of {trained_model}, not {model}. {_NEW_RUN_REMEDY}")
    stages = tuple(recipe.stage_from_dict(s, models.load(model).Options) for s in stage_tables)
    is_finished = bool(stages) and (run / "checkpoints" / f"{stages[-1].name}.pt").is_file()
    if not data_hashes.has_same_data(record, source, stages, is_finished):
        raise OtherDataError(
            f"{source.file} is not the manifest that {run} was started with. {_NEW_RUN_REMEDY}"
        )
    return stages


@contextmanager
def lock_run_folder(job: Job) -> Iterator[None]:
    """Create the run folder and lock it during the block.

    The lock ends with the process. Raises UsageError if another process trains in the folder.
    """
    sync.make_folders(job.run)

    def explain_busy(holder: object) -> UsageError:
        return UsageError(f"{job.run}: {holder} is training in it. Wait for it, or stop it.")

    with locks.hold_lock_or_raise(job.run, explain_busy):
        yield


def remove_unless_started(run: Path) -> None:
    """Remove the folder of a failed run, unless it has logged a step or a bad batch."""
    events = run / record_files.EVENTS
    has_steps = events.is_file() and events.stat().st_size > 0
    if not has_steps and not (run / record_files.BAD_BATCH).is_file():
        remove(run)


def truncate_events(run: Path, stages: list[str], position: Position) -> None:
    """Remove rows of `events.jsonl` that a resumed run will repeat."""
    file = run / record_files.EVENTS
    rows = []
    text = file.read_text(encoding="utf-8", errors="replace") if file.is_file() else ""
    for line in text.splitlines():
        try:
            row = json.loads(line)
            row_position = Position(stages.index(row["stage"]), row["epoch"], row["step"])
        except (ValueError, KeyError, TypeError, RecursionError):  # an incomplete row, after a kill
            continue
        if row_position < position:
            rows.append(line + "\n")
    write_bytes(file, "".join(rows).encode())
