"""Apply the `sample_transform` that a user's network class defines to its training batches.

`TrainingTransform.apply` runs after the recipe's augmentation, and then normalises as the recipe
says. Reference frames (extra frames that some networks take) are transformed with separate seeds.

Shapes: B samples of a batch, N reference frames, C channels, H W rows and columns.
"""

from collections.abc import Mapping, Sequence

import torch
from torch import Tensor

from vsodpipe.arrays import Array
from vsodpipe.errors import UsageError
from vsodpipe.models.recipe import Stage
from vsodpipe.stream.batching.collate import Batch
from vsodpipe.stream.flow_colours import describe_recipe_remedy
from vsodpipe.stream.transforms import clip_tensors
from vsodpipe.stream.transforms.runner import Transform, TransformRunner, select_images
from vsodpipe.stream.transforms.state import FlowColours

REFERENCES = "reference frames"
"""The key of a nested batch of reference frames, which become `ref_img` and `ref_flow`."""
_RANGE_MARGIN = 0.75
"""By how much frames may leave 0..1, as with added noise, before they count as normalised."""
_MAX_OUTLIER_SHARE = 0.01
"""Share of the values of a sample that may leave that margin too."""


class TrainingTransform:
    """Applies a network's transform to uint8 batches.

    Args:
        transform: The network's `sample_transform`.
        stage: The stage of the recipe, which gives the normalisation.
        maps: The descriptions of the optional arrays in a sample, such as `object_ids`, by key.
        colours: What flips and rotations do to the colours of flow images.
        is_checked: Whether to refuse a transform that misaligns keys or changes their range.
    """

    def __init__(
        self,
        transform: Transform,
        stage: Stage,
        maps: Mapping[str, Array],
        colours: FlowColours,
        *,
        is_checked: bool,
    ) -> None:
        self._transform = transform
        self._data = stage.data
        self._runner = TransformRunner(
            clips=stage.data.sample != "frame",
            colours=colours,
            colour_remedy=describe_recipe_remedy(),
            flips_vectors=stage.augment.turn_flow,
            maps=maps,
        )
        self._is_checked = is_checked
        if is_checked:
            self._runner.start_checks(
                "sample_transform: {problem} If this is intended, do it in augment_batch, which is "
                "not checked."
            )

    def apply(self, batch: Batch, seeds: Sequence[Sequence[int]] | None) -> Batch:
        """Return the transformed and normalised batch; `seeds` has a seed for each sample."""
        samples = dict(batch)
        references = samples.pop(REFERENCES, None)
        result = self._transform_and_normalise(samples, seeds)
        if references is None:
            return result
        sample_count = len(samples["video"])
        if seeds is not None:
            # Each reference gets the seed of its sample, extended by its own number.
            references_per_sample = len(references["video"]) // sample_count
            numbers = range(1, 1 + references_per_sample)
            seeds = [(*seed, number) for seed in seeds for number in numbers]
        references = self._transform_and_normalise(references, seeds)
        for key in ("img", "flow"):
            if key in references:
                frames = references[key].flatten(0, -4)  # (B * N, C, H, W)
                result[f"ref_{key}"] = frames.unflatten(0, (sample_count, -1))  # (B, N, C, H, W)
        return result

    def _transform_and_normalise(
        self, batch: Batch, seeds: Sequence[Sequence[int]] | None
    ) -> Batch:
        """Transform each sample, check the result, and apply the recipe's mean and std."""
        images = select_images(batch)
        images |= {key: mask.byte() for key, mask in images.items() if mask.dtype == torch.bool}
        if self._data.masks == "soft" and "gt" in images:
            images["gt"] = images["gt"] / 255
        (result,) = self._runner.run_all(self._transform, [batch | images], torch.float32, seeds)
        for key, original in images.items():
            _check_result(key, result.get(key), original)
        if self._is_checked:
            _check_range(result["img"][0])
        for key, original in images.items():
            if original.dtype != torch.int64:  # labels, such as object IDs, stay integers
                result[key] = clip_tensors.normalise(key, result[key].float(), self._data)
        return result


def _check_range(frames: Tensor) -> None:
    """Raise UsageError if the transformed frames of a sample have another range than 0..1."""
    lowest, highest = frames.aminmax()
    if -_RANGE_MARGIN <= lowest and highest <= 1 + _RANGE_MARGIN:
        return
    is_outside = (frames < -_RANGE_MARGIN) | (frames > 1 + _RANGE_MARGIN)
    if is_outside.sum() > _MAX_OUTLIER_SHARE * frames.numel():
        raise UsageError(
            "sample_transform: returns frames outside 0..1, but validation and test do not run it. "
            "Keep the range, and normalise with the recipe keys data.mean and data.std."
        )


def _check_result(key: str, result: Tensor | None, original: Tensor) -> None:
    """Raise UsageError unless a transformed key has the axes and channels that training needs."""
    if result is None:
        raise UsageError(f"sample_transform: does not return {key}. Return every key that it gets.")
    if result.ndim != original.ndim or result.shape[-3] != original.shape[-3]:
        raise UsageError(
            f"sample_transform: turns {key} of shape {tuple(original.shape[1:])} into "
            f"{tuple(result.shape[1:])}. Keep its axes and channels."
        )
