"""Validate the initial weights of a fine-tuning, and make them the first candidate for `best.pt`.

The metrics of this *baseline* are in `run.json`, where a resumed run and the report find them.
"""

from collections.abc import Sequence

from vsodpipe.models import checkpoint
from vsodpipe.models.provenance import read_run_json
from vsodpipe.score.metrics.table import rename_old_keys
from vsodpipe.train import run_folder, validate
from vsodpipe.train.settings import StageRun
from vsodpipe.train.state import TrainState


def validate_initial_weights(run: StageRun, state: TrainState) -> None:
    """Validate before the first step of a run, if it has trained weights and validation data."""
    job = run.job
    if run.data.validation and (job.init or checkpoint.locate_pretrained(run.stage)):
        metrics = validate.compute_metrics(job, state, run.data.validation, run.reporter.say)
        run_folder.record_initial_metrics(job, metrics)
        state.best_metric = metrics[validate.get_key(run.stage)]
        run_folder.save_best(run, state, -1, metrics)


def inherit_best(previous: StageRun, run: StageRun, state: TrainState) -> None:
    """Make the best weights so far the first candidate of a later stage of a fine-tuning.

    That needs the same network and the same validation videos in both stages.
    """
    job = run.job
    is_continued = not (run.stage.from_scratch or run.stage.transfer)
    videos = _list_validation_videos(run)
    if not (is_continued and videos and videos == _list_validation_videos(previous)):
        return

    def copy_best() -> float | None:
        if "initial_metrics" not in read_run_json(job.run):
            return None
        metrics = rename_old_keys(run_folder.copy_best(previous, run))
        return metrics.get(validate.get_key(run.stage))

    state.best_metric = job.ranks.run_on_main(copy_best)


def report_gain(stage_runs: Sequence[StageRun], index: int, state: TrainState) -> None:
    """Compare the best epoch of the finished stage `index` with the baseline, if there is one.

    Of the stages that are validated on the videos of the baseline, only the last one reports.
    """
    run = stage_runs[index]
    if not run.job.ranks.is_main or state.best_metric is None:
        return
    key = validate.get_key(run.stage)
    baseline = rename_old_keys(read_run_json(run.job.run).get("initial_metrics") or {}).get(key)
    videos = [_list_validation_videos(stage_run) for stage_run in stage_runs]
    if baseline is None or videos[index] != videos[0] or videos[0] in videos[index + 1 :]:
        return
    if state.best_metric == baseline:
        run.reporter.say(
            f"stage {run.stage.name}: no epoch beats the initial weights (proxy {key} "
            f"{baseline:.3f}), so they are the result. Annotate frames of more videos, or lower "
            "the learning rate."
        )
    else:
        run.reporter.say(
            f"stage {run.stage.name}: proxy {key} {baseline:.3f} before training, "
            f"{state.best_metric:.3f} after the best epoch"
        )


def _list_validation_videos(run: StageRun) -> set[tuple[str, str]]:
    return {(data.name, video.name) for data in run.data.validation for video in data.videos}
