"""Raise if a user's transform destroys the values of masks or object IDs.

Typical mistakes are dividing a mask of 0 and 1 by 255, normalising it, or interpolating IDs.
`runner.py` passes the first real samples to `ValueCheck.compare`. In doubt, a *trial* runs the
transform again on a test mask. (`probe.py` checks the geometry instead.)
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

import torch
from torch import Tensor

from vsodpipe.errors import UsageError

CHECKED_SAMPLES = 12
"""Samples with foreground that each process checks. A step that runs for half of all samples is
missed once in 4,096 trainings."""
_MAX_DIVIDED = 1.5 / 255
"""The highest value in a mask of 0 and 1 after a division by 255; bicubic resizing overshoots."""
_LOWEST_OVERSHOOT = -0.35
"""The lowest value that interpolation gives a mask of 0 and 1."""
_HIGHEST_TRIAL_LABEL = 250
"""Labels are spread up to this value in a trial, so that they still fit into uint8."""

Sample = Mapping[str, Tensor]
Trial = Callable[[Sample], Sample]
"""Runs a copy of the transform, with the random numbers of the real sample."""


class ValueCheck:
    """Checks on the first samples that a transform keeps the values of masks and labels.

    Args:
        masks: The keys that hold 0 and 1.
        labels: The keys that hold integer labels, such as object IDs.
        message: The text of the error, with a field for the `problem`.
    """

    def __init__(self, masks: Sequence[str], labels: Sequence[str], message: str) -> None:
        self._label_keys = labels
        self._checks_left = dict.fromkeys((*masks, *labels), CHECKED_SAMPLES)
        self._message = message

    def choose_keys(self, sample: Sample) -> list[str]:
        """Return the keys of `sample` that are still to be checked, and have foreground."""
        return [key for key in sample if self._checks_left.get(key) and sample[key].any()]

    def compare(self, key: str, before: Sample, after: Sample, trial: Trial) -> None:
        """Raise UsageError if the transform has destroyed the values of one key.

        Args:
            key: A key from `choose_keys`.
            before: The sample before the transform.
            after: The sample after it.
            trial: Repeats the transform on a test sample.
        """
        new_keys = [name for name in after if name not in before]
        find_problem = _find_label_problem if key in self._label_keys else _find_mask_problem
        # If the key is gone, the transform may have renamed it to any of the new keys.
        result_keys = [key] if key in after else new_keys
        for result_key in result_keys:
            result = after[result_key]
            if result.ndim < 2 or not result.numel():
                continue
            if problem := find_problem(key, result_key, before, result, trial):
                raise UsageError(self._message.format(problem=problem))
        self._checks_left[key] -= 1


def _find_mask_problem(
    key: str, result_key: str, before: Sample, result: Tensor, trial: Trial
) -> str | None:
    """Return the problem if a mask was normalised, divided by 255 or erased; else None.

    `before[key]` is the original mask. `result` is what the transform returned under `result_key`,
    which differs from `key` if the mask may have been renamed.
    """
    lowest, highest = _measure_range(result)
    if lowest < _LOWEST_OVERSHOOT and result_key == key and not (result == 0).any():
        return (
            f"changes the mask {key} from 0 and 1 to {lowest:.3g} and {highest:.3g}. Normalise "
            "only the frames."
        )
    if highest > _MAX_DIVIDED or lowest < _LOWEST_OVERSHOOT:
        return None
    # A crop may have missed the object. It cannot miss a mask that is all foreground.
    full_mask = _run_trial(trial, before, key, torch.ones_like(before[key]), result_key)
    if full_mask is not None:
        highest = _measure_range(full_mask)[1]
    if 0 < highest <= _MAX_DIVIDED:
        return (
            f"turns the foreground of {key} from 1 into {highest:.3f}. Masks come as 0 and 1, and "
            f"ToTensor divides by 255: multiply {key} by 255 before it, or use PILToTensor."
        )
    if highest == 0 and full_mask is not None and result_key == key:
        return (
            f"erases the foreground of {key}. Masks come as 0 and 1, not 0 and 255: multiply "
            f"{key} by 255 first, or compare it with 0."
        )
    return None


def _find_label_problem(
    key: str, result_key: str, before: Sample, result: Tensor, trial: Trial
) -> str | None:
    """Return the problem if integer labels became fractions or were interpolated; else None.

    The arguments are those of `_find_mask_problem`.
    """
    remedy = (
        f"Resize and rotate {key} by nearest neighbour, as torchvision.transforms.v2 does, and "
        "keep it from ToTensor and Normalize."
    )
    if result.is_floating_point() and result.frac().any():
        return (
            f"turns the integers of {key} into fractions. {remedy}" if result_key == key else None
        )
    labels, label_indices = before[key].unique(return_inverse=True)
    if not 1 < len(labels) <= _HIGHEST_TRIAL_LABEL // 2 or labels[-1] < 2:
        return None  # no other integer lies between 0 and 1
    # Between 0 and 2, interpolation gives 1, which may be the ID of another object. Between labels
    # that lie far apart, it gives many new values, while a renumbering of objects gives none.
    spread_labels = label_indices * (_HIGHEST_TRIAL_LABEL // (len(labels) - 1))
    spread_result = _run_trial(trial, before, key, spread_labels, result_key)
    if result_key != key and (spread_result is None or spread_result.equal(result)):
        return None  # another key, such as the renamed frame
    values = (result if spread_result is None else spread_result).unique()
    if len(values[values > 0]) > len(labels):  # padding may add one label
        return f"interpolates {key}, which gives objects a rim of other IDs. {remedy}"
    return None


def _run_trial(
    trial: Trial, sample: Sample, key: str, values: Tensor, result_key: str
) -> Tensor | None:
    """Transform the sample with `values` in place of `key`, and return its `result_key`.

    Returns None if the transform fails.
    """
    copies = {name: value.clone() for name, value in sample.items()}
    with suppress(Exception):  # of the user's code, which need not accept such values
        return trial({**copies, key: values})[result_key]
    return None


def _measure_range(values: Tensor) -> tuple[float, float]:
    return float(values.detach().min()), float(values.detach().max())
