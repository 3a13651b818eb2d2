"""The operations of RAFT on an NVIDIA GPU: cuDNN's convolutions, and `kernels` between them.

See `raft.backend` for their meaning.
"""

import math
from collections.abc import Hashable, Iterable, Sequence
from copy import copy
from typing import Self

import torch
import torch.nn.functional as F
from torch import Tensor, nn
from torchvision.models.optical_flow import RAFT

from vsodpipe.flows.engines.raft.backend import (
    SCALE,
    Backend,
    BatchFunction,
    Convolution,
    Size,
    fit_batch_size,
    to_channels_last,
)
from vsodpipe.flows.engines.raft.cuda import kernels
from vsodpipe.flows.engines.raft.cuda.graphs import Graphs
from vsodpipe.flows.engines.raft.volume import CorrelationVolume, Features, list_pyramid_sizes
from vsodpipe.runtime.torch_precision import uses_tf32

_VIDEO_BATCH_SIZES = (1, 2, 4, 8, 24)
"""Pairs of a video that are processed at once. They divide the pairs between checkpoints."""
_VIDEO_PIXELS = 2**22
"""Pixels of these pairs' first frames, at most."""


class CudaBackend(Backend):
    """Use it only with its device as the current one."""

    channel_multiple = kernels.GROUP

    def __init__(self, device: str, precision: str | None = None) -> None:
        super().__init__(device, precision)
        self._graphs = Graphs()
        self._uses_graphs = False

    def choose_batch_size(self, size: Size, pairs: int | None) -> int:
        if pairs is None:
            return fit_batch_size(_VIDEO_BATCH_SIZES, size, _VIDEO_PIXELS)
        return min(pairs, max(1, _VIDEO_PIXELS // math.prod(size)))

    def choose_volume_dtype(self) -> torch.dtype:
        """fp16 has the digits of TF32, to which the next convolution would round the windows."""
        if self.dtype != torch.float32:
            return torch.float16
        tf32 = uses_tf32(torch.device(self.device)) if self.tf32 is None else self.tf32
        return torch.float16 if tf32 else torch.float32

    def adapt_network(self, network: RAFT) -> None:
        for parent in list(network.modules()):
            for name, child in parent.named_children():
                if isinstance(child, nn.Conv2d):
                    padded = _PaddedConvolution(child.weight, child.bias, child.stride[0])
                    setattr(parent, name, padded)

    def make_convolution(self, weight: Tensor, bias: Tensor | None) -> Convolution:
        return _PaddedConvolution(weight, bias, stride=1)

    def create_volume(
        self, kind: str, pairs: int, size: Size, levels: int, radius: int, like: Tensor
    ) -> CorrelationVolume:
        if kind != "full":
            return super().create_volume(kind, pairs, size, levels, radius, like)
        like = like.new_empty(0, dtype=self.choose_volume_dtype())
        return FusedVolume(pairs, size, levels, radius, like, self.dtype)

    def run_layer(
        self,
        layer: Iterable[nn.Module],
        x: Tensor,
        shortcut: Tensor | None = None,
        out: Tensor | None = None,
    ) -> Tensor:
        convolution, *others = layer
        assert isinstance(convolution, _PaddedConvolution) and convolution.bias is not None
        norm = next((module for module in others if isinstance(module, nn.InstanceNorm2d)), None)
        relu = any(isinstance(module, nn.ReLU) for module in others)
        if relu and norm is None and shortcut is None and out is None:
            return convolution.convolve_with_relu(x)
        x = convolution.convolve(x)
        out = x if out is None else out
        if norm is None:
            kernels.add_bias(x, convolution.bias, relu, shortcut, out)
        else:  # which would remove the bias again
            kernels.normalise(x, norm.eps, relu, shortcut, out)
        return out

    def run_gru(
        self, gates: tuple[Convolution, Convolution], hidden: Tensor, inputs: Tensor, term: Tensor
    ) -> Tensor:
        zr = gates[0](inputs)
        kernels.reset_state(hidden, inputs, zr, term)
        return kernels.update_state(hidden, inputs, zr, term, gates[1](inputs))

    def upsample_flow(self, flow: Tensor, mask: Tensor) -> Tensor:
        return kernels.upsample_flow(flow, mask)

    def with_graphs(self) -> Self:
        other = copy(self)
        other._uses_graphs = True
        return other

    def drop_graphs(self) -> None:
        self._graphs.drop()

    def run_batch(
        self, key: Hashable, function: BatchFunction, *batches: Tensor
    ) -> Sequence[Tensor]:
        height, width = batches[0].shape[2:]
        return self._run_graph((height // SCALE, width // SCALE), key, function, batches)

    def run_refinement(
        self, key: Hashable, function: BatchFunction, volume: CorrelationVolume, *batches: Tensor
    ) -> Sequence[Tensor]:
        if not isinstance(volume, FusedVolume):
            return function(volume, *batches)

        def refine_at(addresses: Tensor, *state: Tensor) -> Sequence[Tensor]:
            return function(volume.read_at(addresses), *state)

        addresses = volume.addresses[: len(batches[0])]
        return self._run_graph(volume.size, (key, volume.dtype), refine_at, (addresses, *batches))

    def _run_graph(
        self, size: Size, key: Hashable, function: BatchFunction, batches: Sequence[Tensor]
    ) -> Sequence[Tensor]:
        if not self._uses_graphs:
            return function(*batches)
        return self._graphs.run(size, (key, self.choose_volume_dtype()), function, batches)


class FusedVolume:
    """A full volume in the type of `like`, with all levels in one row for each source pixel.

    Lookups find it by a tensor of addresses. So a graph serves any volume, and holds none.
    """

    def __init__(
        self,
        pairs: int,
        size: Size,
        levels: int,
        radius: int,
        like: Tensor,
        window_dtype: torch.dtype,
    ) -> None:
        self.size = size
        self.dtype = like.dtype
        self._lookup_settings = (levels, radius, window_dtype)
        targets = sum(map(math.prod, list_pyramid_sizes(size, levels)))
        self._padding = -targets % kernels.TILE
        self._products = like.new_empty(pairs, math.prod(size), targets + self._padding)
        first = self._products.data_ptr()
        step = self._products[0].nbytes
        self.addresses = torch.arange(pairs, device=like.device) * step + first

    def read_at(self, addresses: Tensor) -> Self:
        """Return a volume whose lookups read the pairs at `addresses`."""
        other = copy(self)
        other.addresses = addresses
        return other

    def fill(self, pairs: Sequence[tuple[Features, Features]]) -> None:
        """See `CorrelationVolume`."""
        sources = torch.stack([source.levels[0] for source, _ in pairs])
        padding = sources.new_zeros(self._padding, sources.shape[2])
        targets = torch.cat([rows for _, target in pairs for rows in (*target.levels, padding)])
        targets = targets.to(self.dtype).unflatten(0, (len(pairs), -1))
        torch.bmm(sources.to(self.dtype), targets.mT, out=self._products[: len(pairs)])

    def reverse(self, pairs: Sequence[tuple[Features, Features]]) -> None:
        """See `CorrelationVolume`."""
        self.fill([(target, source) for source, target in pairs])

    def lookup(self, centres: Tensor, first_pair: int = 0) -> Tensor:
        """See `CorrelationVolume`. Further channels are zero."""
        volume = (self.addresses[first_pair:], self._products.shape[2], self.dtype)
        return kernels.look_up_windows(*volume, centres, *self._lookup_settings)


class _PaddedConvolution(nn.Module):
    """A convolution with further channels of zeros, up to a multiple of `kernels.GROUP`."""

    def __init__(self, weight: Tensor, bias: Tensor | None, stride: int) -> None:
        super().__init__()
        self._out_channels = len(weight)
        outputs, inputs = (-channels % kernels.GROUP for channels in weight.shape[:2])
        self._weight = to_channels_last(F.pad(weight, (0, 0, 0, 0, 0, inputs, 0, outputs)))
        self.bias = None if bias is None else F.pad(bias, (0, outputs))
        self._geometry = ([stride] * 2, [side // 2 for side in weight.shape[2:]], [1, 1], 1)

    def forward(self, x: Tensor) -> Tensor:
        """Return only the channels of the original convolution."""
        x = self.convolve(x)
        if self.bias is not None:
            kernels.add_bias(x, self.bias, False, None, x)
        return x[:, : self._out_channels]

    def convolve(self, x: Tensor) -> Tensor:
        """Return all channels, without the bias."""
        return to_channels_last(F.conv2d(self._pad(x), self._weight, None, *self._geometry))

    def convolve_with_relu(self, x: Tensor) -> Tensor:
        """Return all channels after bias and ReLU, which cuDNN applies in the same kernel."""
        x = torch.cudnn_convolution_relu(self._pad(x), self._weight, self.bias, *self._geometry)
        return to_channels_last(x)

    def _pad(self, x: Tensor) -> Tensor:
        if missing := self._weight.shape[1] - x.shape[1]:
            return F.pad(x.permute(0, 2, 3, 1), (0, missing)).permute(0, 3, 1, 2)
        return to_channels_last(x)
