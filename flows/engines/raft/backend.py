"""The operations of RAFT that a device may do in its own way, in plain torch.

`Backend` is the reference, and serves every device without a backend of its own. Those in `cpu`
and `cuda` override its methods, and differ from it only by rounding.

See `stream` for the notation of shapes. All images are channels-last.
"""

import math
from collections.abc import Callable, Hashable, Iterable, Sequence
from functools import partial
from typing import Self

import torch
import torch.nn.functional as F
from torch import Tensor, nn
from torchvision.models.optical_flow import RAFT

from vsodpipe.flows.engines.raft.volume import CorrelationVolume, FullVolume, OnDemandVolume

SCALE = 8
"""Image pixels per feature pixel."""

PRECISIONS = {
    "fp32": torch.float32,
    "tf32": torch.float32,
    "bf16": torch.bfloat16,
    "fp16": torch.float16,
}
"""The type of the convolutions in each precision."""

Size = tuple[int, int]
"""Height and width."""
Convolution = Callable[[Tensor], Tensor]
BatchFunction = Callable[..., Sequence[Tensor]]
"""Has no effects, and computes each item of its resulting batches from that item of its inputs."""

_VIDEO_BATCH_SIZES = (4, 6, 8, 12, 24)
"""Pairs of a video that a GPU may process at once. They divide the pairs between checkpoints."""
_VIDEO_PIXELS = 2**21
"""Pixels of these pairs' first frames, at most, unless the smallest batch has more."""
_BATCH_PIXELS = 2**22
"""The same limit for pairs that are already in memory. An encoder takes both frames of as many."""
_SINGLE_FRAME_PIXELS = 2**20
"""Larger frames are encoded one by one, which leaves the memory to their correlation volume."""


class Backend:
    """Runs RAFT on `device`, in one of the `PRECISIONS`; with None, in float32 as torch is set."""

    channel_multiple = 1
    """The number of channels that convolutions are padded to a multiple of."""
    poll_interval = 3
    """Iterations between two questions which pairs have converged. Each empties a GPU's queue."""
    prefers_threads = False
    """Whether each thread should have pairs of its own."""
    keeps_windows = False
    """Whether a volume keeps the windows of its last lookup."""
    max_full_volume_pixels = math.inf
    """Pixels of a frame above which correlation on demand is faster than a full volume."""

    def __init__(self, device: str, precision: str | None = None) -> None:
        self.device = device
        self.dtype = PRECISIONS[precision or "fp32"]
        self.tf32 = {"fp32": False, "tf32": True}.get(precision or "")
        """Whether float32 convolutions on a GPU use TF32; None follows the setting of torch."""

    def choose_batch_size(self, size: Size, pairs: int | None) -> int:
        """Return the fastest batch size, out of so many `pairs` in memory or for a video."""
        if pairs is None:
            return fit_batch_size(_VIDEO_BATCH_SIZES, size, _VIDEO_PIXELS)
        return min(pairs, max(_VIDEO_BATCH_SIZES[0], _BATCH_PIXELS // math.prod(size)))

    def choose_encoder_batch(self, size: Size) -> int:
        """Return the most frames that an encoder should take at once."""
        pixels = math.prod(size)
        return 1 if pixels > _SINGLE_FRAME_PIXELS else 2 * _BATCH_PIXELS // pixels

    def choose_volume_dtype(self) -> torch.dtype:
        """Return the type of a full volume."""
        return torch.float32

    def adapt_network(self, network: RAFT) -> None:
        """Replace modules of `network` by faster ones. Its batch norms are already folded."""
        replace_instance_norms(network, InstanceNorm)

    def make_convolution(self, weight: Tensor, bias: Tensor | None) -> Convolution:
        """Return a convolution that keeps the size of its input."""
        weight = to_channels_last(weight)
        padding = [side // 2 for side in weight.shape[2:]]
        return partial(F.conv2d, weight=weight, bias=bias, padding=padding)

    def create_volume(
        self, kind: str, pairs: int, size: Size, levels: int, radius: int, like: Tensor
    ) -> CorrelationVolume:
        """Allocate a volume, "full" or "on demand", for `pairs` pairs with features of `size`."""
        if kind == "full":
            return FullVolume(pairs, size, levels, radius, like)
        return OnDemandVolume(size, levels, radius, like)

    def run_layer(
        self,
        layer: Iterable[nn.Module],
        x: Tensor,
        shortcut: Tensor | None = None,
        out: Tensor | None = None,
    ) -> Tensor:
        """Return the result of a convolution with its norm and ReLU, in `out` if that is given.

        A `shortcut` is added afterwards, and followed by another ReLU.
        """
        for module in layer:
            self.release_memory(values=x.numel())
            x = module(x)
        if shortcut is not None:
            x = x.add_(shortcut).relu_()
        return x if out is None else out.copy_(x)

    def run_gru(
        self, gates: tuple[Convolution, Convolution], hidden: Tensor, inputs: Tensor, term: Tensor
    ) -> Tensor:
        """Return the next state of a recurrent unit.

        `gates` give z and r, and q; `term` is the context's part of the three. The first channels
        of `inputs` hold a copy of the state, before and after the call.
        """
        channels = hidden.shape[1]
        z, r = gates[0](inputs).add_(term[:, : 2 * channels]).sigmoid_().chunk(2, 1)
        inputs[:, :channels].mul_(r)
        q = self._apply_tanh(gates[1](inputs).add_(term[:, 2 * channels :]))
        hidden = torch.lerp(hidden, q, z)
        inputs[:, :channels] = hidden
        return hidden

    def _apply_tanh(self, x: Tensor) -> Tensor:
        return x.tanh_()

    def upsample_flow(self, flow: Tensor, mask: Tensor) -> Tensor:
        """Return the convex upsampling of `flow`; `mask` has (9, 8, 8) logits for each pixel."""
        batch, _, h, w = flow.shape
        weights = mask.permute(0, 2, 3, 1).reshape(-1, 9, SCALE * SCALE).softmax(1, torch.float32)
        windows = F.pad(flow * SCALE, (1, 1, 1, 1)).unfold(2, 3, 1).unfold(3, 3, 1)
        fine = self._sum_neighbours(windows.permute(0, 2, 3, 1, 4, 5).reshape(-1, 2, 9), weights)
        fine = fine.view(batch, h, w, 2, SCALE, SCALE)
        return fine.permute(0, 3, 1, 4, 2, 5).reshape(batch, 2, h * SCALE, w * SCALE)

    def _sum_neighbours(self, neighbours: Tensor, weights: Tensor) -> Tensor:
        """Return `neighbours @ weights`, but not as a matrix product, which may round the flow."""
        return torch.stack([(weights * part[..., None]).sum(1) for part in neighbours.unbind(1)], 1)

    def release_memory(self, pixels: int = 0, values: int = 0) -> None:
        """Free unused memory before a step on so many `pixels`, or a layer on `values`."""

    def with_graphs(self) -> Self:
        """Return a backend that may keep memory between batches, to launch them faster."""
        return self

    def drop_graphs(self) -> None:
        """Free the memory that was kept for `with_graphs`."""

    def run_batch(
        self, key: Hashable, function: BatchFunction, *batches: Tensor
    ) -> Sequence[Tensor]:
        """Return `function(*batches)`. Functions with the same `key` must be equal."""
        return function(*batches)

    def run_refinement(
        self, key: Hashable, function: BatchFunction, volume: CorrelationVolume, *batches: Tensor
    ) -> Sequence[Tensor]:
        """Do the same as `run_batch`, for a function that takes `volume` first."""
        return function(volume, *batches)


class InstanceNorm(nn.InstanceNorm2d):
    """Keeps the memory layout of a single image, and may overwrite that image."""

    def forward(self, input: Tensor) -> Tensor:
        if len(input) > 1:
            return super().forward(input)
        return F.batch_norm(input, None, None, training=True, eps=self.eps)


def replace_instance_norms(network: RAFT, norm: type[nn.InstanceNorm2d]) -> None:
    """Give all instance norms of `network` the class `norm`."""
    for module in list(network.modules()):
        for name, child in module.named_children():
            if isinstance(child, nn.InstanceNorm2d):
                setattr(module, name, norm(child.num_features, child.eps))


def fit_batch_size(choices: Sequence[int], size: Size, pixels: int) -> int:
    """Return the largest of `choices` whose frames have at most `pixels`, or else the first."""
    fitting = (batch for batch in choices if batch * math.prod(size) <= pixels)
    return max(fitting, default=choices[0])


def to_channels_last(tensor: Tensor) -> Tensor:
    return tensor.contiguous(memory_format=torch.channels_last)


def allocate_image(like: Tensor, channels: int) -> Tensor:
    """Return an uninitialised batch such as `like`, with another number of channels."""
    return like.new_empty(len(like), *like.shape[2:], channels).permute(0, 3, 1, 2)


def round_up(number: int, multiple: int) -> int:
    return number + -number % multiple
