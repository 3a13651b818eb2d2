"""Helpers with which `TransformRunner` follows a transform that drops or reorders frames.

A clip has entries with one value per frame, which must follow its images: `valid` (whether the
frame counts in the loss), `frame_index` (its position in the video), `frame_names`, the flags of
its flow, and `time`.

Shapes: T frames of a clip.
"""

from collections.abc import Callable
from contextlib import suppress

import torch
from torch import Tensor

from vsodpipe.errors import UsageError
from vsodpipe.models.recipe import FLOW_FLAGS
from vsodpipe.store.schema import TIME
from vsodpipe.stream.batching.collate import Batch

Replay = Callable[[dict[str, Tensor]], dict[str, Tensor]]

ORDER_TRIALS = 16
"""Clips after which a transform that has kept their order is no longer traced for it."""


def count_kept_frames(result: dict[str, Tensor], channels: dict[str, int]) -> int | None:
    """Return T of a transformed clip; None if it has another layout, such as (C, T, H, W).

    Raises UsageError if its keys have different numbers of frames.
    """
    counts = {
        key: len(value)
        for key, value in result.items()
        if key in channels and value.ndim == 4 and value.shape[1] == channels[key]
    }
    if "gt" in channels and "gt" in result and "gt" not in counts and result["gt"].ndim == 4:
        return None  # a clip of three RGB frames has the same shape in both layouts
    if len(set(counts.values())) > 1:
        count_list = ", ".join(f"{count} of {key}" for key, count in counts.items())
        raise UsageError(
            f"transform: returns different numbers of frames: {count_list}. Pick the same frames "
            "of every key; to keep a single frame of one, drop its time axis."
        )
    return next(iter(counts.values()), None)


def list_frame_values(batch: Batch) -> list[str]:
    """Return the keys of a batch among the flags of flow and `time`, unless that is a map."""
    return [key for key in (*FLOW_FLAGS, TIME) if key in batch and batch[key].ndim <= 2]


class FrameTracer:
    """Finds the frames that a transform keeps of a clip, and their order, without needing masks."""

    def __init__(self) -> None:
        self._transform: object = None
        self._trials_left = ORDER_TRIALS
        self._reorders = False

    def find_positions(
        self, transform: object, replay: Replay, sample: dict[str, Tensor], frame_count: int
    ) -> Tensor:
        """Return the position in `sample` of each of the `frame_count` frames of its result.

        `replay` runs the `transform` with the random numbers that it had for this sample.
        """
        if transform is not self._transform:
            self._transform, self._trials_left, self._reorders = transform, ORDER_TRIALS, False
        in_order = torch.arange(len(next(iter(sample.values()))))
        if frame_count != len(in_order):
            positions = _trace_by_altering(replay, sample, frame_count)
            if positions is None:
                raise UsageError(
                    "transform: changes the number of frames and renames all keys, so it is "
                    "unknown which frames remain. Return img under its name."
                )
            return positions
        if not (self._reorders or self._trials_left):
            return in_order
        self._trials_left = max(0, self._trials_left - 1)
        positions = None
        with suppress(Exception):  # it cannot be copied, or refuses such frames; `probe` warns
            positions = _trace_by_altering(replay, sample, frame_count)
        # Any other result comes from frames that were erased or mixed.
        if positions is None or not positions.sort().values.equal(in_order):
            return in_order
        self._reorders |= not positions.equal(in_order)
        return positions


def _trace_by_altering(
    replay: Replay, sample: dict[str, Tensor], frame_count: int
) -> Tensor | None:
    """Return the positions of the kept frames; None if the result has no key of `sample`.

    For each bit of a position, the frames with that bit are altered, and then the others. A kept
    frame changes more when its own source is altered.
    """
    unaltered = replay({key: value.clone() for key, value in sample.items()})
    keys = [
        key for key in sample if key in unaltered and unaltered[key].shape[:1] == (frame_count,)
    ]
    if not keys:
        return None
    # The key with the most channels, since a transform may choose the frames by their masks.
    key = max(keys, key=lambda name: sample[name].shape[1])
    frames = sample[key]
    is_image = frames.dtype == torch.uint8 and frames.shape[1] > 1
    altered = frames ^ 128 if is_image else frames.eq(0).to(frames.dtype)

    def measure_change(is_altered: Tensor) -> Tensor:
        copies = {name: value.clone() for name, value in sample.items()}
        copies[key] = altered.where(is_altered.view(-1, 1, 1, 1), frames)
        difference = replay(copies)[key].float() - unaltered[key].float()
        return difference.abs().reshape(frame_count, -1).nansum(1)

    positions = torch.zeros(frame_count, dtype=torch.int64)
    for bit in range((len(frames) - 1).bit_length()):
        has_bit = ((torch.arange(len(frames)) >> bit) & 1).bool()
        positions += (measure_change(has_bit) > measure_change(~has_bit)) * 2**bit
    return positions.clamp_max(len(frames) - 1)  # a transform may blend frames


def list_kept_names(batch: Batch, kept_indices: Tensor) -> list[list[str]]:
    """Return the `frame_names` of a batch for the frames that a transform has kept, (B, T)."""
    kept_names = []
    for position, names in enumerate(batch["frame_names"]):
        name_by_index = dict(zip(batch["frame_index"][position].tolist(), names, strict=True))
        kept_names.append([name_by_index[index] for index in kept_indices[position].tolist()])
    return kept_names


def may_be_reordered(result: dict[str, Tensor], valid: Tensor, has_object: Tensor | None) -> bool:
    """Return whether the transform may have moved valid frames, so that `valid` needs a trace.

    `has_object` says which masks were non-empty before. No trace is needed if exactly the valid
    frames have non-empty masks, both before and after. Without masks, none is possible.
    """
    if has_object is None or "gt" not in result or result["gt"].shape[:1] != valid.shape:
        return False
    return not (has_object.equal(valid) and flag_nonempty(result["gt"]).equal(valid))


def flag_nonempty(masks: Tensor) -> Tensor:
    """Return which masks of a clip are not empty, (T,)."""
    return masks.flatten(1).ne(0).any(1)
