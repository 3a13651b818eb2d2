"""Scale the values of a stage that depend on its learning rate and its length.

A user who sets `optim.lr` or `epochs` expects the same schedule, only lower or longer. Each
function takes the stage `before` and `after` the user's changes, and leaves the `keys` that the
user has set.
"""

from collections.abc import Container
from dataclasses import replace

from vsodpipe.models.recipe import Stage

MAX_WARMUP_SHARE = 0.1
"""The share of all steps that a warm-up may take, if the user limits an unlimited epoch."""


def scale_schedule(before: Stage, after: Stage, keys: Container[str]) -> Stage:
    """Return `after` with its final rate, milestones, warm-up, `min_steps` and EMA scaled."""
    stage = _scale_step_epochs(before, after, keys)
    if "optim.min_lr" not in keys and after.optim.lr != before.optim.lr:
        min_lr = before.optim.min_lr * after.optim.lr / before.optim.lr
        stage = replace(stage, optim=replace(stage.optim, min_lr=float(f"{min_lr:.6g}")))
    if (after.epochs, after.steps_per_epoch) == (before.epochs, before.steps_per_epoch):
        return stage
    factor = _compute_length_factor(before, after)
    if "min_steps" not in keys:
        epoch_steps = min(before.min_epoch_steps, after.steps_per_epoch or before.min_epoch_steps)
        stage = replace(stage, min_steps=epoch_steps * after.epochs)
    if "ema" not in keys:
        stage = replace(stage, ema=round(before.ema ** (1 / factor), 8))
    if "optim.warmup_steps" not in keys and before.optim.warmup_steps >= 1:  # not a fraction
        steps = before.optim.warmup_steps * factor
        if after.steps_per_epoch and not before.steps_per_epoch:
            steps = min(steps, MAX_WARMUP_SHARE * after.epochs * after.steps_per_epoch)
        stage = replace(stage, optim=replace(stage.optim, warmup_steps=int(steps)))
    return stage


def scale_as_begun(before: Stage, after: Stage, keys: Container[str]) -> Stage:
    """Return `after` as versions up to 0.9 made it, so that their runs can be resumed."""
    stage = _scale_step_epochs(before, after, keys)
    length_keys = ("epochs", "steps_per_epoch", "data.clips_per_video")
    has_given_length = "min_steps" not in keys and any(key in keys for key in length_keys)
    return replace(stage, min_steps=0) if has_given_length else stage


def _compute_length_factor(before: Stage, after: Stage) -> float:
    """Return how many times as long the stage has become, as far as that holds for any data."""
    factor = after.epochs / before.epochs
    epoch_steps = before.min_epoch_steps or before.steps_per_epoch
    if 0 < after.steps_per_epoch < epoch_steps:
        factor *= after.steps_per_epoch / epoch_steps
    return factor


def _scale_step_epochs(before: Stage, after: Stage, keys: Container[str]) -> Stage:
    if "optim.step_epochs" in keys or after.epochs == before.epochs:
        return after
    drops = [drop * after.epochs // before.epochs for drop in before.optim.step_epochs]
    drops = [drop for drop in drops if drop]  # a drop at epoch 0 makes no sense
    return replace(after, optim=replace(after.optim, step_epochs=tuple(drops)))
