"""Write the checkpoints of a run, and read the one to resume from. Only rank 0 does so.

last.pt          what resuming needs (`save_last`, `read_last`)
STAGE.pt         the final weights of a stage (`save_last`)
STAGE-best.pt    the weights with the best validation metric (`save_best`)
best.pt          a copy of the latest STAGE-best.pt
"""

from dataclasses import asdict

from vsodpipe.errors import WeightsError, shell
from vsodpipe.io import sync
from vsodpipe.io.files import write_bytes
from vsodpipe.models import checkpoint, trained
from vsodpipe.train.optimisation import divergence
from vsodpipe.train.optimisation.state import TrainState
from vsodpipe.train.settings import Job, Position
from vsodpipe.train.stage_run import StageRun


def read_last(job: Job) -> checkpoint.Checkpoint:
    """Read last.pt. If it is corrupt, raise WeightsError that suggests another checkpoint."""
    try:
        return checkpoint.read(job.last, job.model)
    except checkpoint.DamagedCheckpointError as error:
        stage_files = [job.last.with_name(f"{stage.name}.pt") for stage in job.stages]
        remedy = "Start a new run in another folder."
        if finished := [file for file in stage_files if file.is_file()]:
            remedy = f"To continue after stage {finished[-1].stem}, copy {finished[-1]} over it."
        elif (best := job.last.with_name("best.pt")).is_file():
            remedy += f" {shell('--init', best)} keeps the best weights."
        raise WeightsError(f"{job.last}: is corrupt. {remedy}") from error


def save_last(run: StageRun, state: TrainState, resume_at: Position) -> None:
    """Write last.pt, from which a run continues at `resume_at`, and STAGE.pt if the stage ends."""
    job = run.job
    if not job.ranks.is_main:
        return
    divergence.check_weights(job, state)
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
        job.last, job.model, run.stage, state.eval_network, training_state, run.provenance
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
    """Write STAGE-best.pt and best.pt, with the validation `metrics` after `epoch`."""
    job = run.job
    if not job.ranks.is_main:
        return
    file = job.last.with_name(f"{run.stage.name}-best.pt")
    progress = _describe_progress(run, Position(epoch=epoch + 1), ended=False)
    training_state = {"epoch": epoch, "proxy": metrics, "progress": progress}
    checkpoint.save(file, job.model, run.stage, state.eval_network, training_state, run.provenance)
    write_bytes(job.last.with_name("best.pt"), file.read_bytes())


def _describe_progress(run: StageRun, position: Position, *, ended: bool) -> trained.Progress:
    """Return the training progress at `position`, for the checkpoint."""
    names = [stage.name for stage in run.job.stages]
    later_stages = names[names.index(run.stage.name) + 1 :]
    epoch = position.epoch + position.step / run.clips.steps()
    return trained.describe_progress(epoch, run.stage.epochs, later_stages, ended=ended)
