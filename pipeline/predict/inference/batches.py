"""Frames and their flow as tensors at the input size of a network, and batches of them."""

import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field

import torch
from torch import Tensor

from vsodpipe.models.recipe import FLOW_FLAGS, Data
from vsodpipe.predict.inference.groups import Group
from vsodpipe.stream import transforms
from vsodpipe.stream.reading.readers import ClipReader, is_zero_flow

Sample = dict[str, Tensor]

MIN_RESIZE = 0.05
"""With `keep_shape`, a smaller change of scale is skipped: it would only blur, and takes time."""


@dataclass
class Batch:
    """Groups of one length, each with its sample."""

    groups: list[Group] = field(default_factory=list)
    samples: list[Sample] = field(default_factory=list)

    @property
    def first(self) -> int:
        """The first frame of this and all later batches."""
        return self.groups[0].first

    @property
    def frames(self) -> list[int]:
        """The frame of each saliency map that the batch gives."""
        return [frame for group in self.groups for frame in group.frames]


def make_batches(
    samples: Iterable[tuple[Group, Sample]], batch_size: Callable[[], int]
) -> Iterator[Batch]:
    """Yield `samples` in batches of up to `batch_size()`, which may change over time."""
    batch = Batch()
    for group, sample in samples:
        if batch.groups and len(group.frames) != len(batch.groups[0].frames):
            yield batch
            batch = Batch()
        batch.groups.append(group)
        batch.samples.append(sample)
        if len(batch.groups) >= batch_size():
            yield batch
            batch = Batch()
    if batch.groups:
        yield batch


def choose_input_size(data: Data, native: tuple[int, int]) -> tuple[int, int]:
    """Return the height and width at which the network sees a video of a `native` size."""
    if not data.keep_shape:
        return data.size
    scale = math.sqrt(math.prod(data.size) / math.prod(native))
    if abs(scale - 1) < MIN_RESIZE:
        scale = 1
    height, width = (max(2, round(side * scale / 2)) * 2 for side in native)
    return height, width


def load_sample(
    files: ClipReader, video: int, frames: Sequence[int], data: Data, any_flow_size: bool = False
) -> Sample:
    """Return float32 tensors (T, 3, h, w) of some `frames`, at the input size of the network.

    With `any_flow_size`, flow that is smaller than that is not upsampled. Its flags are bool (T,).
    """
    keys = dict.fromkeys(("img", *data.input_arrays))
    read = tuple(key for key in keys if not is_zero_flow(key, files, data))
    clip = files.load_clip(video, frames, read, data.flow)
    size = choose_input_size(data, files.size(video))
    is_small = any_flow_size and "flow" in clip and clip["flow"].shape[-1] < size[1]
    small_flow = {"flow": clip.pop("flow")} if is_small else {}
    sample = transforms.to_float(transforms.resize(clip, size, data.resize) | small_flow, data)
    for flag, key in FLOW_FLAGS.items():
        if flag in data.inputs and key in read:
            sample[flag] = torch.from_numpy(files.flag_measured((video, frames), key, data.flow))
        elif flag in data.inputs:
            sample[flag] = torch.zeros(len(frames), dtype=torch.bool)
    flow_channels = 2 if data.flow == "vectors" else 3
    like_flow = sample["img"][:, :flow_channels]
    return sample | {key: torch.zeros_like(like_flow) for key in keys if key not in read}
