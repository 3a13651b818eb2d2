"""End a training without validation data with J on a few of its training frames.

This J says nothing about other videos. It only shows whether the network has learned at all.
"""

from vsodpipe import models
from vsodpipe.errors import counted
from vsodpipe.io.files import summarise_error
from vsodpipe.io.images import sample_evenly
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.train import validate
from vsodpipe.train.settings import StageRun
from vsodpipe.train.state import TrainState

MEASURED_FRAMES = 8
"""Annotated frames that are predicted; a clip counts with all its frames."""
MIN_LEARNED_J = 0.6
"""The J on training frames below which a network counts as not having learned them."""
MIN_ADVISED_STEPS = 400
"""The least number of steps that the warning proposes."""
MAX_ADVISED_RATE = 1e-2
"""The highest learning rate that the warning proposes."""


def report_training_j(run: StageRun, state: TrainState) -> None:
    """Print J on training frames after the last stage of a run, if that had no validation."""
    stage = run.stage
    if run.data.validation or not stage.data.labels or not run.job.ranks.is_main:
        return
    try:
        overlaps = _measure_overlaps(run, state)
    except Exception as error:  # a network's own objective may need other samples or calls
        run.reporter.say(f"note: J on training frames is not measured: {summarise_error(error)}.")
        return
    if not overlaps:
        return
    j = sum(overlaps) / len(overlaps)
    run.reporter.say(
        f"J on {counted(len(overlaps), 'training frame')}: {j:.3f}. This is no validation: expect "
        "less on other videos."
    )
    if j < MIN_LEARNED_J:
        run.reporter.warn(_describe_failure(run, j))


def _measure_overlaps(run: StageRun, state: TrainState) -> list[float]:
    """Return the IoU of evenly spaced training frames that have foreground, at the input size."""
    clips = validate.open_plain_clips(run)
    sample_count = max(1, MEASURED_FRAMES // run.stage.data.clip)
    overlaps = []
    for index in sample_evenly(range(len(clips.anchors)), sample_count):
        sample = clips.batch([(0, 0, index)])  # (epoch, position in the epoch, sample)
        batch, maps = validate.predict_sample(run.job.model, state, sample)
        masks = batch["gt"].cpu().reshape(-1, *maps.shape[1:]) > 0.5
        for found, mask in zip(maps > 0.5, masks, strict=False):
            if mask.any():
                overlaps.append(float((found & mask).sum() / (found | mask).sum()))
    return overlaps


def _describe_failure(run: StageRun, j: float) -> str:
    stage = run.stage
    steps = run.clips.steps() * stage.epochs
    changes = [f"min_steps={max(MIN_ADVISED_STEPS, 2 * steps)}"]
    if stage.steps_per_epoch:
        changes.append("steps_per_epoch=0")
    # The learning rates of the built-in recipes are known to work.
    if run.job.model not in models.list_built_in() and stage.optim.lr < MAX_ADVISED_RATE:
        changes.append(f"optim.lr={min(10 * stage.optim.lr, MAX_ADVISED_RATE):g}")
    return (
        f"the network has not learned even its training frames (J {j:.2f} after "
        f"{counted(steps, 'step')}). Check that the masks show the objects, and train a new run "
        f"with {spell_options(set=changes)}"
    )
