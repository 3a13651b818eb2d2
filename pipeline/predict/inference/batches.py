"""Frames and their flow as a network gets them in a prediction."""

import math
from collections.abc import Sequence

import torch
from torch import Tensor

from vsodpipe.models.recipe import Data
from vsodpipe.stream import transforms
from vsodpipe.stream.readers import Reader, is_zero, load_clip

Sample = dict[str, Tensor]


def input_size(data: Data, native: tuple[int, int]) -> tuple[int, int]:
    """Return the height and width at which the network sees a video of a `native` size."""
    if not data.keep_shape:
        return data.size
    scale = math.sqrt(math.prod(data.size) / math.prod(native))
    if abs(scale - 1) < 0.05:  # resizing would only blur, and takes time
        scale = 1
    height, width = (max(2, round(side * scale / 2)) * 2 for side in native)
    return height, width


def load_sample(
    files: Reader, video: int, frames: Sequence[int], data: Data, any_flow_size: bool = False
) -> Sample:
    """Return float32 tensors (T, 3, h, w) of some frames, at the input size of the network.

    With `any_flow_size`, flow that is smaller than that is not enlarged.
    """
    keys = dict.fromkeys(("img", *(key.removeprefix("ref_") for key in data.inputs)))
    read = tuple(key for key in keys if not is_zero(key, files, data))
    clip = load_clip(files, video, frames, read, data.flow)
    size = input_size(data, files.size(video))
    is_small = any_flow_size and "flow" in clip and clip["flow"].shape[-1] < size[1]
    small_flow = {"flow": clip.pop("flow")} if is_small else {}
    sample = transforms.to_float(transforms.resize(clip, size, data.resize) | small_flow, data)
    return sample | {key: torch.zeros_like(sample["img"]) for key in keys if key not in read}
