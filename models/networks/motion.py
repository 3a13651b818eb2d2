"""`motion`: a small network that segments what moves, from frames and their optical flow.

It is not a published network. vsodpipe ships its weights, which were trained on synthetic clips
alone: no download, no real image, no manual label. The package `_motion` explains the method.

Legend: B clips, T frames, H W the input, h w the saliency maps: half of the input.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import torch
from torch import Tensor, nn

from vsodpipe.errors import UsageError
from vsodpipe.models import InferenceTraits
from vsodpipe.models.networks._motion.camera import backward_flow
from vsodpipe.models.networks._motion.features import build_features, compare_frames, to_grey
from vsodpipe.models.networks._motion.refinement import predict_iteratively
from vsodpipe.models.networks._motion.resizing import halve_size, resize
from vsodpipe.models.networks._motion.synthetic_clips import TRAINS_ON as TRAINS_ON
from vsodpipe.models.networks._motion.temporal import Shot
from vsodpipe.models.networks._motion.training import loss as loss
from vsodpipe.models.networks._motion.training import objective as objective
from vsodpipe.models.networks._motion.training import predict_perturbed
from vsodpipe.models.networks._motion.unet import UNet
from vsodpipe.models.recipe import read_stages


@dataclass(frozen=True, kw_only=True)
class Options:
    """Constructor options."""

    channels: tuple[int, ...] = (20, 40, 72, 112)
    """Channels of the U-Net at strides 2, 4, 8 and 16."""
    parallax: bool = False
    """Whether it gets the residual flow along the camera's flow, which reveals parallax."""

    def __post_init__(self) -> None:
        if len(self.channels) != 4 or min(self.channels) < 1:
            raise UsageError(
                f"motion option channels: expected 4 numbers above 0, got {self.channels}."
            )


class Motion(nn.Module):
    """Frames and their flow to saliency logits."""

    def __init__(self, options: Options) -> None:
        super().__init__()
        self.unet = UNet(options.channels)
        self.parallax = options.parallax

    def forward(self, img: Tensor, flow: Tensor) -> dict[str, Tensor]:
        """Map `img` (B, T, 3, H, W) in 0..1 and `flow` (B, T, 2, H, W) in pixels to logits.

        The flow leads to the next frame; that of the last frame is not used. H and W are multiples
        of 32. The result `saliency` is (B, T, 1, h, w). In training mode a clip has 3 frames, and
        the result is that of the middle one, (B, 1, 1, h, w).
        """
        if img.ndim != 5 or img.shape[2] != 3 or flow.shape[2] != 2:
            raise UsageError(
                "motion: expected img (B, T, 3, H, W) and flow (B, T, 2, H, W), got "
                f"{tuple(img.shape)} and {tuple(flow.shape)}."
            )
        grey = to_grey(img)
        flow = halve_size(flow.contiguous()) / 2  # in pixels of half the size
        if not self.training:
            forward, backward = _compare_with_neighbours(grey, flow)
            return {"saliency": self._predict(forward, backward, halve_size(img))}
        if img.shape[1] != 3:
            raise UsageError(f"motion: trains on clips of 3 frames, got {img.shape[1]}.")
        forward = compare_frames(grey[:, 1:2], grey[:, 2:], flow[:, 1:2])
        backward = compare_frames(grey[:, 1:2], grey[:, :1], backward_flow(flow[:, :1]))
        middle = halve_size(img[:, 1:2])
        return {"saliency": predict_perturbed(self.unet, forward, backward, middle, self.parallax)}

    def predict_frames(self, shot: Shot, frames: Sequence[int]) -> Tensor:
        """Return logits (*, 1, h, w) of only some `frames` of a `shot`, at the size of its flow."""
        size = shot.flow.shape[-2:]
        full_size = [2 * side for side in size]
        grey = torch.stack([resize(to_grey(img), full_size) for img in shot.img])[None]

        def compare(step: int) -> Tensor:
            neighbours = [_find_neighbour(t, step, len(shot.img)) for t in frames]
            flow = torch.stack(list(map(shot.flow_between, frames, neighbours, strict=True)))
            return compare_frames(grey[:, frames], grey[:, neighbours], flow[None])

        img = torch.stack([resize(shot.img[t], size) for t in frames])
        return self._predict(compare(1), compare(-1), img[None])[0]

    def _predict(self, forward: Tensor, backward: Tensor, img: Tensor) -> Tensor:
        features = build_features(forward, backward, img, self.parallax)
        return predict_iteratively(self.unet, features, img)


def _compare_with_neighbours(grey: Tensor, flow: Tensor) -> tuple[Tensor, Tensor]:
    """Return `compare_frames` of each frame with the next and with the previous one."""
    if grey.shape[1] == 1:  # no neighbour: only colour is left
        comparison = compare_frames(grey, grey, flow * 0)
        return comparison, comparison
    forward = compare_frames(grey[:, :-1], grey[:, 1:], flow[:, :-1])
    backward = compare_frames(grey[:, 1:], grey[:, :-1], backward_flow(flow[:, :-1]))
    # at the ends of a clip, the only neighbour stands for both
    return torch.cat((forward, backward[:, -1:]), 1), torch.cat((forward[:, :1], backward), 1)


def _find_neighbour(t: int, step: int, count: int) -> int:
    """Return frame t + step; at the ends the other neighbour, and t if it is the only frame."""
    if 0 <= t + step < count:
        return t + step
    return t - step if count > 1 else t


def count_loss_terms(batch: Mapping[str, Tensor]) -> int:
    """Return the number of clips whose middle frame has a mask: the loss is their mean."""
    valid = batch["valid"].view(len(batch["valid"]), -1)
    return int(valid[:, valid.shape[1] // 2].sum())


def build(options: Options) -> Motion:
    """Return the network with random weights."""
    return Motion(options).to(memory_format=torch.channels_last)  # a fifth faster on a CPU


SAMPLING = "clip"
INFERENCE_TRAITS = InferenceTraits(parallel_clips=4, background_subtraction=True)
FLOW = {"engine": "dis", "preset": "medium", "max_side": 448}
CHAIN = ("train",)
STAGES = read_stages(__file__, Options)
