"""Show whether fine-tuning helps: validate the initial weights, and compare the result with them.

The metrics of this *baseline* are in `run.json`, where a resumed run and the report find them. The
baseline is no candidate for `best.pt`.
"""

from collections.abc import Sequence

from vsodpipe.errors import few, shell
from vsodpipe.models import checkpoint
from vsodpipe.models.provenance import INIT_STAGE, read_run_json
from vsodpipe.score.metrics.table import add_old_keys, rename_old_keys
from vsodpipe.train import run_folder, validate
from vsodpipe.train.settings import StageRun
from vsodpipe.train.state import TrainState


def validate_initial_weights(run: StageRun, state: TrainState) -> None:
    """Validate before the first step of a run, if it has trained weights and validation data."""
    job = run.job
    if run.data.validation and (job.init or checkpoint.locate_pretrained(run.stage)):
        metrics = validate.compute_metrics(job, state, run.data.validation, run.reporter.say)
        run.reporter.say(f"before training: {validate.format_metrics(metrics)}")
        run_folder.record_initial_metrics(job, add_old_keys(metrics))
        _warn_of_seen_videos(run)


def _warn_of_seen_videos(run: StageRun) -> None:
    seen = run.provenance.get("trained_on", {}).get(INIT_STAGE, {}).values()
    fingerprints = {fingerprint for videos in seen for fingerprint in videos.values()} - {None}
    validated = run.provenance.get("validated_on", {}).get(run.stage.name, {}).values()
    if names := [name for videos in validated for name in videos if videos[name] in fingerprints]:
        run.reporter.warn(
            f"the initial weights were trained on the validation videos {few(names)}, so the "
            "metrics before and after training are optimistic. Validate on other videos."
        )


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
    run.reporter.say(
        f"stage {run.stage.name}: proxy {key} {baseline:.3f} before training, "
        f"{state.best_metric:.3f} after the best epoch"
    )
    if not validate.is_better(run.stage, state.best_metric, baseline):
        initial = run.job.init[0] if run.job.init else stage_runs[0].stage.pretrained
        run.reporter.warn(
            f"stage {run.stage.name}: no epoch beats the initial weights on the validation data. "
            "Annotate frames of more videos, or predict such videos with "
            f"{shell('--checkpoint', initial)}"
        )


def _list_validation_videos(run: StageRun) -> set[tuple[str, str]]:
    return {(data.name, video.name) for data in run.data.validation for video in data.videos}
