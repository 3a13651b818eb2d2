"""Multi-scale training: vary the image size from step to step, by the recipe's `scales`.

A step calls `choose_sizes`, and then `scale_batch` for each size.
"""

from typing import Any

import numpy as np
import torch
from torch.nn import functional as F

from vsodpipe.models.recipe import Stage
from vsodpipe.stream.transforms.clip_tensors import has_exact_values, resize_exactly

Sample = dict[str, Any]


def choose_sizes(stage: Stage, epoch: int, step: int) -> list[tuple[int, int]]:
    """Return the sizes (H, W) of a step: all scales under the rule "each", else a random one.

    Each size gets its own optimiser step.
    """
    sizes = [scale_size(stage.data.size, scale) for scale in stage.scales]
    if stage.scale_rule == "each":
        return sizes
    # a separate random stream from that of the samples, and the same on every rank
    rng = np.random.default_rng([stage.seed, epoch, step, 2])
    return [sizes[int(rng.integers(len(sizes)))]]


def scale_size(size: tuple[int, int], scale: float) -> tuple[int, int]:
    """Return (H, W) times `scale`, rounded to multiples of 32 unless `scale` is 1."""
    if scale == 1:
        return size
    height, width = (max(1, round(side * scale / 32)) * 32 for side in size)
    return height, width


def scale_batch(sample: Sample, size: tuple[int, int], stage: Stage) -> Sample:
    """Scale a batch by the ratio of `size`, from `choose_sizes`, to the recipe's size.

    Usually the result has exactly `size`. If the user's transform has cropped the batch, the crop
    is scaled by that ratio instead.
    """
    if size == stage.data.size:
        return sample
    loaded_size = sample["img"].shape[-2:]
    if loaded_size != stage.data.size:
        size = scale_size(loaded_size, max(size) / max(stage.data.size))
    return resize_batch(sample, size, stage)


def resize_batch(sample: Sample, size: tuple[int, int], stage: Stage) -> Sample:
    """Return the batch with all images (..., C, H, W) resized to `size`; vectors are scaled."""
    mode = "bicubic" if stage.scale_filter == "bicubic" else "bilinear"
    is_aligned = stage.scale_filter == "aligned"
    resized_arrays = {}
    for key in {*stage.data.inputs, *stage.data.aux_inputs, "gt"} & sample.keys():
        shape = sample[key].shape
        if shape[-2:] != size:
            images = sample[key].flatten(0, -4)  # (N, C, H, W)
            if has_exact_values(images) or key == "ignore":  # labels must not be blended
                images = resize_exactly(images, size)
            else:
                images = F.interpolate(images, size, mode=mode, align_corners=is_aligned)
            if shape[-3] == 2:  # flow vectors, whose unit is pixels
                u, v = images.unbind(1)
                images = torch.stack((u * size[1] / shape[-1], v * size[0] / shape[-2]), 1)
            resized_arrays[key] = images.view(*shape[:-2], *size)
    return {**sample, **resized_arrays}
