"""The operations of RAFT on a CPU. See `raft.backend` for their meaning."""

import ctypes
from functools import cache
from typing import Any

import torch
from torch import Tensor
from torchvision.models.optical_flow import RAFT

from vsodpipe.flows.engines.raft.backend import (
    Backend,
    Convolution,
    InstanceNorm,
    Size,
    fit_batch_size,
    replace_instance_norms,
)
from vsodpipe.flows.engines.raft.cpu import winograd
from vsodpipe.flows.engines.raft.cpu.thin_convolutions import replace_thin_convolutions
from vsodpipe.flows.engines.raft.cpu.volume import CachedOnDemandVolume, CachedVolume
from vsodpipe.flows.engines.raft.volume import CorrelationVolume
from vsodpipe.runtime.torch_precision import rounds_cpu_products

_BATCH_SIZES = (1, 2, 4, 8)
"""Pairs that one thread may process at once. They divide the pairs between checkpoints."""
_BATCH_PIXELS = 2**18
"""Pixels of these pairs' first frames, at most. Fewer do not outweigh the fixed cost of an
operation, and more leave the cache."""
_MIN_PIXELS_TO_RELEASE = 2**20
"""Frames with more pixels return freed memory to the system between the steps of a pair."""
_MIN_VALUES_TO_RELEASE = 2**24
"""So does each layer of an encoder with more inputs. Unused holes would take 0.5 GB at 1080p."""
_BAND_VALUES = 2**17
"""Values that are squared at once, so that they are still in the cache for their sum."""


class CpuBackend(Backend):
    """Its own convolutions are for float32. With them, a thread for each pair is the fastest."""

    poll_interval = 1
    keeps_windows = True
    max_full_volume_pixels = 300_000

    def __init__(self, device: str, precision: str | None = None) -> None:
        super().__init__(device, precision)
        self._is_float32 = self.prefers_threads = self.dtype == torch.float32

    def choose_batch_size(self, size: Size, pairs: int | None) -> int:
        """Return the fastest number of pairs for one thread."""
        return fit_batch_size(_BATCH_SIZES, size, _BATCH_PIXELS) if self.prefers_threads else 1

    def choose_encoder_batch(self, size: Size) -> int:
        return 1

    def adapt_network(self, network: RAFT) -> None:
        if not self._is_float32:
            return super().adapt_network(network)
        replace_instance_norms(network, _CentredNorm)
        winograd.replace_convolutions(network)
        replace_thin_convolutions(network)

    def make_convolution(self, weight: Tensor, bias: Tensor | None) -> Convolution:
        if not self._is_float32:
            return super().make_convolution(weight, bias)
        return winograd.Convolution(weight, bias)

    def create_volume(
        self, kind: str, pairs: int, size: Size, levels: int, radius: int, like: Tensor
    ) -> CorrelationVolume:
        volume = CachedVolume if kind == "full" else CachedOnDemandVolume
        return volume(pairs, size, levels, radius, like)

    def _apply_tanh(self, x: Tensor) -> Tensor:
        return x.mul_(2).sigmoid_().mul_(2).sub_(1)  # in half the time of tanh

    def _sum_neighbours(self, neighbours: Tensor, weights: Tensor) -> Tensor:
        if rounds_cpu_products():
            return super()._sum_neighbours(neighbours, weights)
        return torch.bmm(neighbours, weights)

    def release_memory(self, pixels: int = 0, values: int = 0) -> None:
        """glibc keeps freed blocks of up to 32 MB: 0.2 to 0.3 GB for 1080p frames."""
        is_large = pixels >= _MIN_PIXELS_TO_RELEASE or values >= _MIN_VALUES_TO_RELEASE
        if is_large and (trim := _find_malloc_trim()):
            trim(0)


@cache
def _find_malloc_trim() -> Any:
    try:
        return getattr(ctypes.CDLL(None), "malloc_trim", None)
    except OSError, TypeError:  # not Linux
        return None


class _CentredNorm(InstanceNorm):
    """In this layout, a CPU's batch norm would add up rounding errors over large flat areas."""

    def forward(self, input: Tensor) -> Tensor:
        if len(input) > 1:
            return super().forward(input)
        centred = input.sub_(input.mean((2, 3), keepdim=True))
        bands = centred.split(max(1, _BAND_VALUES // centred[:, :, 0].numel()), 2)
        squares = torch.cat([band.square().sum((2, 3), keepdim=True) for band in bands])
        variance = squares.sum(0) / centred[0, 0].numel()
        return centred.mul_(variance.add_(self.eps).rsqrt_())
