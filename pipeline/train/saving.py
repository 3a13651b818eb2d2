"""Write the checkpoints of a run; `run_folder` lists them. Only rank 0 writes."""

from dataclasses import asdict
from typing import Any

from vsodpipe.io.files import write_bytes
from vsodpipe.models import checkpoint, trained
from vsodpipe.train import divergence
from vsodpipe.train.run_folder import Position
from vsodpipe.train.stage_run import StageRun
from vsodpipe.train.state import TrainState


def save_last(run: StageRun, state: TrainState, resume_at: Position) -> None:
    """Write last.pt, from which a run continues at `resume_at`, and STAGE.pt if the stage ends."""
    job = run.job
    if not job.ranks.is_main:
        return
    divergence.check_weights(job, state)
    if resume_at.stage > [stage.name for stage in job.stages].index(run.stage.name):
        _save_finished_stage(run, state, resume_at)
        return
    training = {
        "position": asdict(resume_at),
        "progress": _describe_progress(run, resume_at, ended=False),
        "stream": asdict(run.clips.state(resume_at.epoch, resume_at.step)),
        **state.state_dict(),
    }
    checkpoint.save(job.last, job.model, run.stage, state.eval_network, training, run.provenance)


def _save_finished_stage(run: StageRun, state: TrainState, resume_at: Position) -> None:
    job = run.job
    progress = _describe_progress(run, Position(epoch=run.stage.epochs), ended=True)
    training = {"position": asdict(resume_at), "progress": progress}
    file = job.last.with_name(f"{run.stage.name}.pt")
    checkpoint.save(file, job.model, run.stage, state.eval_network, training, run.provenance)
    best = job.last.with_name(f"{run.stage.name}-best.pt")
    if best.is_file():
        checkpoint.end(best)
        write_bytes(job.last.with_name("best.pt"), best.read_bytes())
    write_bytes(job.last, file.read_bytes())  # last of all, because it marks the stage as finished


def save_best(run: StageRun, state: TrainState, epoch: int, metrics: dict[str, float]) -> None:
    """Write STAGE-best.pt and best.pt, with the validation `metrics` after `epoch`."""
    job = run.job
    if not job.ranks.is_main:
        return
    file = job.last.with_name(f"{run.stage.name}-best.pt")
    progress = _describe_progress(run, Position(epoch=epoch + 1), ended=False)
    training = {"epoch": epoch, "proxy": metrics, "progress": progress}
    checkpoint.save(file, job.model, run.stage, state.eval_network, training, run.provenance)
    write_bytes(job.last.with_name("best.pt"), file.read_bytes())


def _describe_progress(run: StageRun, position: Position, *, ended: bool) -> dict[str, Any]:
    """Return the training progress at `position`, for the checkpoint."""
    names = [stage.name for stage in run.job.stages]
    later_stages = names[names.index(run.stage.name) + 1 :]
    epoch = position.epoch + position.step / run.clips.steps()
    return trained.describe_progress(epoch, run.stage.epochs, later_stages, ended=ended)
