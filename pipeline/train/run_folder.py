"""The folder of a training run: open it, save checkpoints in it, and read what resuming needs.

Only rank 0 has the folder, which holds:

    recipe.toml        the effective recipe of every stage
    run.json           model, stages, videos, samples, fingerprints of data and initial weights
    events.jsonl       one row per step and validation
    bad_batch.json     the samples of a batch with a NaN or infinite loss
    checkpoints/
        last.pt        what resuming needs (`save_last`, `read_last`)
        STAGE.pt       the final weights of a stage (`save_last`)
        STAGE-best.pt  the weights with the best validation metric (`save_best`)
        best.pt        a copy of the latest STAGE-best.pt
"""

import json
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import asdict
from pathlib import Path
from typing import Any

import torch

from vsodpipe import __version__, models, record_files
from vsodpipe.errors import DataError, UsageError, WeightsError, few, shell
from vsodpipe.io import derived, sync
from vsodpipe.io.files import is_leftover, remove, write_bytes
from vsodpipe.io.text import read_toml
from vsodpipe.manifest.source import Source
from vsodpipe.models import checkpoint, recipe, trained, weights_io
from vsodpipe.models.provenance import RunRecord, TrainingProvenance, read_run_json
from vsodpipe.runtime import locks
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.python_call import name_option
from vsodpipe.train import checks, data_hashes, logs, own_videos
from vsodpipe.train.distributed import (
    Distributed,
    explain_independence,
    is_communication_error,
    parse_stage,
    share_checkpoints,
)
from vsodpipe.train.own_videos import OtherDataError
from vsodpipe.train.settings import Job, Position, StageRun
from vsodpipe.train.state import TrainState

_FIRST_FILES = ("checkpoints", "checkpoints/last.pt", record_files.RECIPE)
"""Files that `train` writes before run.json."""


@contextmanager
def open_run_folder(
    first_stage: StageRun, state: TrainState, start: Position, *, resume: bool
) -> Iterator[list[logs.Logger]]:
    """Lock and prepare the run folder on rank 0, and yield its loggers; other ranks get none.

    If a new run fails before its first step, its folder is removed.
    """
    job = first_stage.job
    loggers: list[logs.Logger] = []

    def prepare_folder() -> None:
        stack.enter_context(lock_run_folder(job))
        if not resume:
            check_new(job.run)  # again, now that the folder is locked
            # save before the first step, so that a run killed there can be resumed
            save_last(first_stage, state, Position())
            write_metadata(job, first_stage.provenance)
        config = {stage.name: recipe.to_dict(stage) for stage in job.stages}
        loggers.extend(stack.enter_context(logs.open_loggers(job.logs, job.run, config)))
        if resume:
            truncate_events(job.run, [stage.name for stage in job.stages], start)

    with ExitStack() as after_unlocking, ExitStack() as stack:
        job.ranks.run_on_main(prepare_folder)
        try:
            yield loggers
        except Exception as error:
            if job.ranks.is_main and not (resume or is_communication_error(error)):
                after_unlocking.callback(remove_unless_started, job.run)
            raise


@contextmanager
def lock_run_folder(job: Job) -> Iterator[None]:
    """Create the run folder and lock it during the block.

    The lock ends with the process. Raises UsageError if another process trains in the folder.
    """
    sync.make_folders(job.run)

    def explain_busy(holder: object) -> UsageError:
        remedy = f"Wait for it, or stop it. {explain_independence()}".rstrip()
        return UsageError(f"{job.run}: {holder} is training in it. {remedy}")

    with locks.hold_lock_or_raise(job.run, explain_busy):
        yield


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
        "listed": own_videos.record_videos(job.source, job.stages),
    }
    _write_record(job, record)


def record_accumulate(job: Job, stage: recipe.Stage, accumulate: int) -> None:
    """Record in `run.json` that a stage ran out of memory and now has more micro-batches."""
    if job.ranks.is_main:
        record = read_run_json(job.run)
        record.setdefault("accumulate_after_out_of_memory", {})[stage.name] = accumulate
        _write_record(job, record)


def record_initial_metrics(job: Job, metrics: dict[str, float]) -> None:
    """Record the validation metrics of the initial weights in `run.json`."""
    if job.ranks.is_main:
        _write_record(job, {**read_run_json(job.run), "initial_metrics": metrics})


def _write_record(job: Job, record: RunRecord) -> None:
    write_bytes(job.run / record_files.RUN, json.dumps(record, indent=1).encode() + b"\n")


def save_last(
    run: StageRun,
    state: TrainState,
    resume_at: Position,
    write: weights_io.Write = weights_io.write_atomically,
) -> None:
    """Write last.pt, from which a run continues at `resume_at`, and STAGE.pt if the stage ends.

    `write` is used only within a stage, so it may finish later.
    """
    job = run.job
    if not job.ranks.is_main:
        return
    checks.check_weights(job, state)
    # The log must reach the disk first, since a resumed run does not log these steps again.
    sync.sync_paths([job.events, job.run])
    stage_index = [stage.name for stage in job.stages].index(run.stage.name)
    if resume_at.stage > stage_index:
        _save_finished_stage(run, state, resume_at)
        return
    training_state = {
        "position": asdict(resume_at),
        "progress": _describe_progress(run, resume_at, ended=False),
        "stream": asdict(run.clips.state(resume_at.epoch, resume_at.step)),
        **state.state_dict(),
    }
    checkpoint.save(
        job.last, job.model, run.stage, state.eval_network, training_state, run.provenance, write
    )


def _save_finished_stage(run: StageRun, state: TrainState, resume_at: Position) -> None:
    """Write STAGE.pt, without the optimiser's state, and copy it to last.pt."""
    job = run.job
    progress = _describe_progress(run, Position(epoch=run.stage.epochs), ended=True)
    training_state = {"position": asdict(resume_at), "progress": progress}
    file = job.last.with_name(f"{run.stage.name}.pt")
    checkpoint.save(file, job.model, run.stage, state.eval_network, training_state, run.provenance)
    best = job.last.with_name(f"{run.stage.name}-best.pt")
    if best.is_file():
        checkpoint.end(best)  # notes in the file that its stage has finished
        write_bytes(job.last.with_name("best.pt"), best.read_bytes())
    write_bytes(job.last, file.read_bytes())  # last of all, because it marks the stage as finished


def save_best(run: StageRun, state: TrainState, epoch: int, metrics: dict[str, float]) -> None:
    """Write STAGE-best.pt and best.pt, with the `metrics` after `epoch`; -1: before training."""
    job = run.job
    if not job.ranks.is_main:
        return
    file = job.last.with_name(f"{run.stage.name}-best.pt")
    progress = _describe_progress(run, Position(epoch=epoch + 1), ended=False)
    training_state = {"epoch": epoch, "proxy": metrics, "progress": progress}
    checkpoint.save(file, job.model, run.stage, state.eval_network, training_state, run.provenance)
    write_bytes(job.last.with_name("best.pt"), file.read_bytes())


def copy_best(previous: StageRun, run: StageRun) -> dict[str, float]:
    """Copy the best weights of the `previous` stage to STAGE-best.pt; return their metrics."""
    last = run.job.last
    content = weights_io.load(last.with_name(f"{previous.stage.name}-best.pt"))
    content["training"]["progress"] = _describe_progress(run, Position(), ended=False)
    weights_io.write_atomically(content, last.with_name(f"{run.stage.name}-best.pt"))
    return dict(content["training"]["proxy"])


def _describe_progress(run: StageRun, position: Position, *, ended: bool) -> trained.Progress:
    """Return the training progress at `position`, for the checkpoint."""
    names = [stage.name for stage in run.job.stages]
    later_stages = names[names.index(run.stage.name) + 1 :]
    epoch = position.epoch + position.step / run.clips.steps()
    return trained.describe_progress(epoch, run.stage.epochs, later_stages, ended=ended)


def read_last(job: Job) -> checkpoint.Checkpoint:
    """Return the checkpoint to resume from, as rank 0 has it."""
    (saved,) = share_checkpoints(job.ranks, lambda: [_read_last_file(job)])
    return saved


def _read_last_file(job: Job) -> checkpoint.Checkpoint:
    """Read last.pt. If it is corrupt, raise WeightsError that suggests another checkpoint."""
    try:
        return checkpoint.read(job.last, job.model)
    except weights_io.DamagedCheckpointError as error:
        stage_files = [job.last.with_name(f"{stage.name}.pt") for stage in job.stages]
        remedy = "Start a new run in another folder."
        if finished := [file for file in stage_files if file.is_file()]:
            remedy = f"To continue after stage {finished[-1].stem}, copy {finished[-1]} over it."
        elif (best := job.last.with_name("best.pt")).is_file():
            remedy += f" {shell('--init', best)} keeps the best weights."
        raise WeightsError(f"{job.last}: is corrupt. {remedy}") from error


def share_saved_run(
    ranks: Distributed, run: Path, model: str, source: Source, reporter: Reporter
) -> tuple[tuple[recipe.Stage, ...], Source]:
    """Return the stages and the data of the run on rank 0. Errors as in `read_saved_stages`."""
    payloads, record, is_finished = ranks.run_on_main(lambda: _read_run(run, model))
    stages = tuple(parse_stage(model, values) for values in payloads)
    with ranks.fail_together():
        own_source = source if is_finished else own_videos.restore_videos(run, record, source)
    ranks.run_on_main(lambda: _check_data(run, stages, own_source))
    if new_videos := own_videos.list_new_videos(source, own_source):
        reporter.say(
            f"note: {run} continues on its own videos, without {few(new_videos)}. To train on all "
            f"of {source.file}, start a new run with {shell('--init', run)}"
        )
    return stages, own_source


def _read_run(run: Path, model: str) -> tuple[list[dict[str, Any]], RunRecord, bool]:
    """Return the stages of a run as plain values, its `run.json`, and whether it is finished."""
    stages = read_recipe(run, model)
    return [*map(recipe.to_dict, stages)], read_run_json(run), _is_finished(run, stages)


def read_held_out(run: Path) -> dict[str, dict[str, list[str]]]:
    """Return stage -> dataset -> the validation videos with which a run has begun."""
    is_recorded = (run / record_files.RUN).is_file()
    return read_run_json(run).get("best_chosen_on", {}) if is_recorded else {}


def _propose_new_run() -> str:
    return f"For a new run, choose another folder with {name_option('run')}."


def check_new(run: Path) -> None:
    """Raise UsageError if `run` exists and has contents.

    Leftovers of a run that was killed before it started are ignored.
    """
    if run.exists() and (not run.is_dir() or _has_contents(run)):
        remedy = f"Choose another folder with {name_option('run')}."
        if (run / record_files.RUN).is_file():
            remedy += f" Continue it with --resume {shell(run)}."
        raise UsageError(f"{run}: already exists. {remedy} {explain_independence()}".rstrip())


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


def read_saved_stages(run: Path, model: str, source: Source) -> tuple[recipe.Stage, ...]:
    """Return the saved stages of a run folder.

    Raises DataError if `run` is not a valid run folder, or has another model or other
    training data. Test data may change, and validation data once the run has finished. Until then,
    the manifest may get further videos.
    """
    stages = read_recipe(run, model)
    if not _is_finished(run, stages):
        source = own_videos.restore_videos(run, read_run_json(run), source)
    _check_data(run, stages, source)
    return stages


def _is_finished(run: Path, stages: Sequence[recipe.Stage]) -> bool:
    return bool(stages) and (run / "checkpoints" / f"{stages[-1].name}.pt").is_file()


def _check_data(run: Path, stages: Sequence[recipe.Stage], source: Source) -> None:
    record = read_run_json(run)
    if not data_hashes.has_same_data(record, source, stages, _is_finished(run, stages)):
        changes = own_videos.describe_other_videos(record, source)
        raise OtherDataError(
            f"{source.file} is not the manifest that {run} was started with"
            f"{changes and f': {changes}'}. {_propose_new_run()}"
        )


def read_recipe(run: Path, model: str) -> tuple[recipe.Stage, ...]:
    """Return the stages of a run, whatever its data. Raises DataError if it is none of `model`."""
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
        raise DataError(f"{run} is a run of {trained_model}, not {model}. {_propose_new_run()}")
    return tuple(recipe.stage_from_dict(s, models.load(model).Options) for s in stage_tables)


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
        except ValueError, KeyError, TypeError, RecursionError:  # an incomplete row, after a kill
            continue
        if row_position < position:
            rows.append(line + "\n")
    write_bytes(file, "".join(rows).encode())
