"""Gradient accumulation: if a step runs out of memory, its micro-batches get smaller.

The batch size stays the same.
"""

from collections.abc import Callable
from typing import TypeVar

import torch

from vsodpipe.errors import VsodpipeError, counted
from vsodpipe.runtime import devices
from vsodpipe.stream.readers import Sample
from vsodpipe.train.state import TrainState

T = TypeVar("T")

_SINGLE_VALUE_ERROR = "more than 1 value per channel"
"""Part of the error of a batch norm that gets a single pooled sample."""


def _compute_micro_batch_size(samples: int, accumulate: int) -> int:
    """Return the size of a micro-batch if `samples` are split into `accumulate` parts."""
    return -(-samples // accumulate)


def split_batch(batch: Sample, count: int) -> list[tuple[float, Sample]]:
    """Split `batch` into up to `count` micro-batches, each with its share of the samples."""
    total = len(batch["key"])
    size = _compute_micro_batch_size(total, min(count, total))
    parts = []
    for first in range(0, total, size):
        micro_batch = {key: value[first : first + size] for key, value in batch.items()}
        parts.append((len(micro_batch["key"]) / total, micro_batch))
    return parts


def retry_until_it_fits(
    state: TrainState, samples: int, attempt: Callable[[], T], undo: Callable[[], None]
) -> T:
    """Return `attempt()`, and double `state.accumulate` as long as it runs out of memory.

    `samples` is the batch size of this rank. `undo` is called after each failure. Raises
    VsodpipeError if a single sample does not fit.
    """
    while True:
        try:
            return attempt()
        except (RuntimeError, MemoryError) as error:
            if not devices.is_out_of_memory(error):
                raise
            if state.accumulate >= samples:
                raise _explain_too_large(state, "even with one sample at a time") from error
        except ValueError as error:
            if state.accumulate == state.stage.accumulate or _SINGLE_VALUE_ERROR not in str(error):
                raise
            reason = "with two samples at a time, and its batch norm cannot train on one"
            raise _explain_too_large(state, reason) from error
        # only here are the activations free, which the error's traceback held
        undo()
        devices.free_cache(str(state.device))
        state.accumulate = min(2 * state.accumulate, samples)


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


def describe_fallback(state: TrainState, samples: int) -> str:
    """Return a warning on how the steps of a stage run after it ran out of memory."""
    size = _compute_micro_batch_size(samples, state.accumulate)
    has_norm = any(
        isinstance(module, torch.nn.modules.batchnorm._BatchNorm) and module.training
        for module in state.network.modules()
    )
    return (
        f"stage {state.stage.name}: out of memory on {state.device}; continuing with micro-batches "
        f"of {counted(size, 'sample')} (accumulate={state.accumulate}). The batch size stays "
        f"{state.stage.batch}{'; batch norm sees one micro-batch at a time' if has_norm else ''}."
    )
