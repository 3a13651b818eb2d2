"""Stop a training whose loss or weights have become NaN or infinite."""

import json
import math

import torch

from vsodpipe import record_files
from vsodpipe.errors import VsodpipeError, shell
from vsodpipe.io.files import write_bytes
from vsodpipe.stream.loader import Sample
from vsodpipe.train.optimisation.state import TrainState
from vsodpipe.train.settings import Job, Position


def check_loss(job: Job, state: TrainState, batch: Sample, position: Position, loss: float) -> None:
    """Raise VsodpipeError for a NaN or infinite loss, and list the samples in bad_batch.json."""
    if math.isfinite(loss):
        return
    stage = state.stage
    keys = ["/".join(key) for rank_keys in job.ranks.gather(batch["key"]) for key in rank_keys]
    file = job.run / record_files.BAD_BATCH
    details = {
        "stage": stage.name,
        "epoch": position.epoch,
        "step": position.step,
        "loss": str(loss),
    }
    if job.ranks.is_main:
        write_bytes(file, json.dumps({**details, "keys": keys}, indent=1).encode() + b"\n")
    remedy = _propose_remedy(job, state, has_stepped=position.epoch + position.step > 0)
    raise VsodpipeError(
        f"stage {stage.name}: the loss is {loss} for {keys[0]} (all samples: {file}). {remedy}"
    )


def check_weights(job: Job, state: TrainState) -> None:
    """Raise VsodpipeError for NaN or infinite weights, which a finite loss can cause too."""
    finite = [value.isfinite().all() for value in state.eval_network.state_dict().values()]
    if not torch.stack(finite).all():
        raise VsodpipeError(
            f"stage {state.stage.name}: the weights became NaN or infinite and are not saved. "
            f"{_propose_remedy(job, state, has_stepped=True)}"
        )


def _propose_remedy(job: Job, state: TrainState, *, has_stepped: bool) -> str:
    """Return the remedy for a NaN loss, which resuming would not fix."""
    if not state.is_mixed_precision and not has_stepped:  # so the learning rate is not the cause
        return "This was the first step: check these frames and the initial weights."
    lr_option = f"--set optim.lr={state.stage.optim.lr / 3:.1g}"
    in_fp32 = ", or with --set precision=fp32" if state.is_mixed_precision else ""
    return (
        f"Start again with a lower learning rate, such as {lr_option}{in_fp32}; to keep its "
        f"weights, add --stage {state.stage.name} --init {shell(job.run)}."
    )
