"""Helpers with which `TransformRunner` follows a transform that drops or reorders frames.

A clip has entries with one value per frame, which must follow its images: `valid` (whether the
frame counts in the loss), `frame_index` (its position in the video) and `frame_names`.

Shapes: T frames of a clip.
"""

from torch import Tensor

from vsodpipe.errors import UsageError
from vsodpipe.stream.batching.collate import Batch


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
