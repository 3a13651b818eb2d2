"""Fit a training step into memory: first by gradient checkpointing, then by smaller micro-batches.

`step.py` wraps the forward and backward pass in `retry_until_it_fits`. `accumulate` is the number
of micro-batches whose gradients are accumulated, so the batch size and the loss stay the same.
"""

import math
from collections.abc import Callable
from typing import TypeVar

from torch import nn

from vsodpipe import models
from vsodpipe.errors import VsodpipeError, counted
from vsodpipe.models.recipe import Stage
from vsodpipe.runtime import devices
from vsodpipe.stream.reading.readers import Sample
from vsodpipe.stream.sampling.order import REMOTE_WINDOW
from vsodpipe.train.optimisation.state import TrainState
from vsodpipe.train.stage_run import StageRun

T = TypeVar("T")

_BATCH_NORMS = (nn.BatchNorm1d, nn.BatchNorm2d, nn.BatchNorm3d, nn.SyncBatchNorm)
_SINGLE_VALUE_ERROR = "more than 1 value per channel"
"""Part of the error of a batch norm that gets a single pooled sample."""


def _compute_micro_batch_size(batch_size: int, accumulate: int) -> int:
    """Return the size of a micro-batch if a batch is split into `accumulate` parts."""
    return math.ceil(batch_size / accumulate)


def split_batch(batch: Sample, count: int) -> list[Sample]:
    """Split `batch` into up to `count` micro-batches."""
    total = len(batch["key"])
    size = _compute_micro_batch_size(total, min(count, total))
    return [
        {key: value[first : first + size] for key, value in batch.items()}
        for first in range(0, total, size)
    ]


def count_loss_terms(model: str, stage: Stage, batch: Sample) -> int:
    """Return how many terms the loss of `batch` averages, by which micro-batches are weighted.

    These are the annotated frames, or all samples if the network trains without labels or has its
    own `objective`. The network's module may override this with its own `count_loss_terms`.
    """
    module = models.load(model)
    if custom_counter := getattr(module, "count_loss_terms", None):
        return int(custom_counter(batch))
    if stage.data.labels and not hasattr(module, "objective"):
        return int(batch["valid"].sum())
    return len(batch["key"])


def retry_until_it_fits(
    state: TrainState, batch_size: int, attempt: Callable[[], T], undo: Callable[[], None]
) -> T:
    """Return `attempt()`. If memory runs out, make `state` use less memory, and try again.

    `batch_size` is the batch size of this rank. `undo` is called after each failure. Raises
    VsodpipeError if a single sample does not fit.
    """
    while True:
        try:
            return attempt()
        except (RuntimeError, MemoryError) as error:
            if not devices.is_out_of_memory(error):
                raise
            if state.accumulate >= batch_size and not state.can_start_checkpointing:
                reason = f"even with one sample at a time{devices.quote_ambiguous_error(error)}"
                raise _explain_too_large(state, reason) from error
        except ValueError as error:
            # Batch norm refuses a single sample. Explain that only if our splitting has caused it.
            has_split_further = state.accumulate != state.stage.accumulate
            if not has_split_further or _SINGLE_VALUE_ERROR not in str(error):
                raise
            reason = "with two samples at a time, and its batch norm cannot train on one"
            raise _explain_too_large(state, reason) from error
        # Outside of `except`, because the error's traceback keeps the activations alive.
        undo()
        devices.free_cache(str(state.device))
        if state.can_start_checkpointing:
            state.is_checkpointing = True
        else:
            state.accumulate = min(2 * state.accumulate, batch_size)


def _explain_too_large(state: TrainState, reason: str) -> VsodpipeError:
    """Return the error for a step that smaller micro-batches do not make fit."""
    data = state.stage.data
    # two thirds, as a multiple of 32
    height, width = (max(32, side * 2 // 3 // 32 * 32) for side in data.size)
    shorter = ", shorter clips (data.clip)" if data.clip > 1 else ""
    return VsodpipeError(
        f"stage {state.stage.name}: out of memory on {state.device} {reason}, so a higher "
        f"accumulate does not help. Use smaller frames (--set 'data.size=[{height},{width}]')"
        f"{shorter}, or a device with more free memory."
    )


def describe_checkpointing(state: TrainState) -> str:
    """Return a note that a stage has turned gradient checkpointing on."""
    return (
        f"stage {state.stage.name}: memory is short on {state.device}; continuing with gradient "
        "checkpointing, which is slower and does not change the result."
    )


def describe_fallback(state: TrainState, batch_size: int) -> str:
    """Return a warning on how the steps of a stage run after it ran out of memory."""
    size = _compute_micro_batch_size(batch_size, state.accumulate)
    has_norm = any(
        isinstance(module, _BATCH_NORMS) and module.training for module in state.network.modules()
    )
    return (
        f"stage {state.stage.name}: out of memory on {state.device}; continuing with micro-batches "
        f"of {counted(size, 'sample')} (accumulate={state.accumulate}). The batch size stays "
        f"{state.stage.batch}{'; batch norm sees one micro-batch at a time' if has_norm else ''}."
    )


def warn_of_narrow_batch_norm(run: StageRun, network: nn.Module) -> None:
    """Warn if batch norm sees few videos, because each micro-batch comes from few shards.

    This happens when shuffling is limited to a window of shards, which the ranks and micro-batches
    divide among themselves; see `stream.sampling.lanes`.
    """
    window = run.clips.shard_window
    unsynchronised_norms = (nn.BatchNorm1d, nn.BatchNorm2d, nn.BatchNorm3d)
    has_batch_norm = any(
        isinstance(layer, unsynchronised_norms) and layer.training for layer in network.modules()
    )
    if window is None or not run.provenance.get("has_lanes") or not has_batch_norm:
        return
    micro_batch_count = run.job.ranks.world * run.stage.accumulate
    # A whole batch draws on twice as many shards as the window's size.
    shard_count = max(2, 2 * window.size // micro_batch_count)
    min_shards = min(REMOTE_WINDOW, run.stage.batch // micro_batch_count)
    if micro_batch_count > 1 and shard_count < min_shards:
        run.reporter.warn(
            f"stage {run.stage.name}: batch norm sees few videos, as each micro-batch comes from "
            f"{shard_count} shards. For {min_shards}, start a run with "
            f"--set data.window={math.ceil(min_shards * micro_batch_count / 2)}."
        )
