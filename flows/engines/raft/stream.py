"""RAFT over a clip: torchvision's network without redundant computation.

    network = StreamingRaft(torchvision_network, choose_backend("cuda"))
    before, after = network.encode(images)  # once per frame
    network.add_contexts([before])
    volume = network.allocate_volume(1, before)
    volume.fill([(before, after)])
    flow, _ = network.compute_flow([before], volume, iterations=20)

Differences to `torchvision.models.optical_flow.RAFT`, which only change rounding: the features of a
frame are reused for all its pairs; levels 1 to 3 of the correlation pyramid are products with
pooled features (pooling is linear) instead of a pooled volume; the contribution of the context to
the recurrent block is computed once; only the flows that are asked for are upsampled.

Notation of shapes: B pairs, C channels, h w rows and columns of the features (an eighth of the
image's), n = h * w, k a window's 2 * radius + 1. Coordinates and flow are (x, y) in pixels of
the features, up to the last step.
"""

from collections.abc import Sequence
from contextlib import ExitStack
from copy import copy
from dataclasses import dataclass, field
from functools import partial
from threading import Lock
from typing import Self

import torch
import torch.nn.functional as F
from torch import Tensor, nn
from torch.nn.utils.fusion import fuse_conv_bn_eval
from torchvision.models.optical_flow import RAFT
from torchvision.models.optical_flow.raft import ConvGRU, FeatureEncoder

from vsodpipe.flows.engines.raft.backend import (
    PRECISIONS,
    SCALE,
    Backend,
    allocate_image,
    round_up,
    to_channels_last,
)
from vsodpipe.flows.engines.raft.cpu.backend import CpuBackend
from vsodpipe.flows.engines.raft.cuda.trial import can_use_kernels
from vsodpipe.flows.engines.raft.refinement import PairBatch, Refinement, concatenate
from vsodpipe.flows.engines.raft.volume import CorrelationVolume


def choose_backend(device: str, precision: str | None = None, compile: bool = False) -> Backend:
    """Return the backend for `device`. That for CUDA needs `compile`, and has to work there."""
    kind = torch.device(device).type
    if kind == "cuda" and compile and can_use_kernels(device, PRECISIONS[precision or "fp32"]):
        from vsodpipe.flows.engines.raft.cuda.backend import CudaBackend  # imports Triton

        return CudaBackend(device, precision)
    return (CpuBackend if kind == "cpu" else Backend)(device, precision)


@dataclass
class Context:
    """Context features of a source frame."""

    hidden: Tensor
    """Initial state of the recurrent block, (1, C, h, w)."""
    context_terms: list[Tensor]
    """The context's part of each recurrent unit's z, r and q before activation, (1, 3C, h, w)."""


@dataclass
class EncodedFrame:
    """An encoded frame, from `StreamingRaft.encode`."""

    image: Tensor | None
    """(1, 3, H, W); kept until the context is computed."""
    size: tuple[int, int]
    """h and w."""
    levels: list[Tensor]
    """Features in float32, then pooled by 2, 4 and 8: (n, C), (n / 4, C), ..."""
    context: Context | None = None
    lock: Lock = field(default_factory=Lock)
    """Guards the context, which two threads may request at once."""


class StreamingRaft:
    """The rearranged network. `network` is modified and must not be used afterwards.

    Convolutions have the type of the `backend`. Coordinates and flow are float32.
    """

    def __init__(self, network: RAFT, backend: Backend) -> None:
        _fold_norms(network.context_encoder)
        network.requires_grad_(False).to(dtype=backend.dtype, memory_format=torch.channels_last)
        self._network = network
        self.backend = backend
        block = network.update_block
        self._hidden_size: int = block.hidden_state_size
        context = slice(self._hidden_size, network.context_encoder.output_dim)
        units = [unit for unit in block.recurrent_block.children() if isinstance(unit, ConvGRU)]
        self._units = [_SplitConvGRU(unit, context, backend) for unit in units]
        del block.recurrent_block
        motion = block.motion_encoder
        self._motion_size: int = motion.conv[0].out_channels
        self._mixed_size: int = motion.conv[0].in_channels
        self._flow_size: int = motion.convflow2[0].out_channels
        if predictor := network.mask_predictor:  # exact, since the multiplier is a power of two
            predictor.conv.weight.mul_(predictor.multiplier)
            predictor.conv.bias.mul_(predictor.multiplier)
        backend.adapt_network(network)

    def with_graphs(self) -> Self:
        """Return the same network with `Backend.with_graphs`."""
        other = copy(self)
        other.backend = self.backend.with_graphs()
        return other

    def encode(self, images: Tensor) -> list[EncodedFrame]:
        """Return the features of RGB `images`, (B, 3, H, W), as uint8 or as floats in 0..1.

        H and W are multiples of 8.
        """
        levels = self.backend.run_batch("features", self._compute_features, images)
        size = (levels[0].shape[2], levels[0].shape[3])
        pyramids = zip(*(level.flatten(2).mT for level in levels), strict=True)
        return [
            EncodedFrame(image, size, list(pyramid))
            for image, pyramid in zip(images.split(1), pyramids, strict=True)
        ]

    def _compute_features(self, images: Tensor) -> list[Tensor]:
        encoder = self._network.feature_encoder
        features = _run_encoder(encoder, self._normalise_images(images), self.backend)
        # the factor 1 / sqrt(C) of the product, split between both sides
        levels = [to_channels_last(features.float()).mul_(features.shape[1] ** -0.25)]
        for _ in range(self._network.corr_block.num_levels - 1):
            levels.append(F.avg_pool2d(levels[-1], 2))
        return levels

    def add_contexts(self, frames: Sequence[EncodedFrame]) -> None:
        """Compute the contexts that distinct `frames` still lack, as one batch."""
        with ExitStack() as locks:
            for frame in frames:
                locks.enter_context(frame.lock)
            images = [frame.image for frame in frames if frame.image is not None]
            if not images:
                return
            parts = self.backend.run_batch("contexts", self._compute_contexts, concatenate(images))
            lacking = [frame for frame in frames if frame.context is None]
            by_frame = zip(lacking, *(part.split(1) for part in parts), strict=True)
            for frame, hidden, *context_terms in by_frame:
                frame.context = Context(hidden, context_terms)
                frame.image = None

    def _compute_contexts(self, images: Tensor) -> list[Tensor]:
        """Return the fields of `Context`, as batches."""
        encoder = self._network.context_encoder
        out = _run_encoder(encoder, self._normalise_images(images), self.backend)
        context = F.relu(out[:, self._hidden_size :])
        terms = [unit.convolve_context(context) for unit in self._units]
        return [to_channels_last(torch.tanh(out[:, : self._hidden_size])), *terms]

    def allocate_volume(
        self, pairs: int, like: EncodedFrame, kind: str = "full"
    ) -> CorrelationVolume:
        """Allocate the correlation volume for that many pairs of frames of one size.

        `kind` is "full" or "on demand".
        """
        corr_block = self._network.corr_block
        levels = corr_block.num_levels
        radius = corr_block.radius
        return self.backend.create_volume(kind, pairs, like.size, levels, radius, like.levels[0])

    def compute_flow(
        self,
        sources: Sequence[EncodedFrame],
        volume: CorrelationVolume,
        iterations: int,
        tolerance: float | None = None,
    ) -> tuple[Tensor, list[int]]:
        """Return the flow from `sources`, (B, 2, H, W) in pixels, and the iterations of each pair.

        The sources must have their contexts, and `volume` must be filled with their pairs. With a
        `tolerance` in pixels, `iterations` is the maximum; see `refinement`.
        """
        if tolerance is None:
            (flow,) = self.compute_flows_after(sources, volume, (iterations,))
            return flow, [iterations] * len(sources)
        refinement, batch = self._start_refinement(volume, *_stack_contexts(sources))
        flow, hidden, counts = refinement.run_until_converged(
            batch, iterations, tolerance / SCALE, self.backend.poll_interval
        )
        del batch  # memory peaks during the upsampling
        return self._upsample_flow(flow, hidden), counts

    def compute_flows_after(
        self, sources: Sequence[EncodedFrame], volume: CorrelationVolume, steps: tuple[int, ...]
    ) -> Sequence[Tensor]:
        """Return the flow of `compute_flow` after each of some `steps` of so many iterations."""
        refine = partial(self._refine_in_steps, steps)
        return self.backend.run_refinement(steps, refine, volume, *_stack_contexts(sources))

    def _refine_in_steps(
        self, steps: tuple[int, ...], volume: CorrelationVolume, *context: Tensor
    ) -> list[Tensor]:
        refinement, batch = self._start_refinement(volume, *context)
        flows = []
        for iterations in steps:
            refinement.run_fixed(batch, iterations)
            flows.append(self._upsample_flow(batch.flow, batch.hidden))
        return flows

    def _start_refinement(
        self, volume: CorrelationVolume, hidden: Tensor, *context_terms: Tensor
    ) -> tuple[Refinement, PairBatch]:
        grid = _make_coordinate_grid((hidden.shape[2], hidden.shape[3]), hidden.device)
        flow = allocate_image(grid.expand(len(hidden), -1, -1, -1), 2).zero_()
        batch = PairBatch(list(range(len(hidden))), flow, hidden, list(context_terms))
        self.backend.release_memory(pixels=flow.shape[2:].numel() * SCALE**2)
        return Refinement(self._run_iteration, volume, grid), batch

    def _run_iteration(
        self, flow: Tensor, hidden: Tensor, correlation: Tensor, context_terms: list[Tensor]
    ) -> tuple[Tensor, Tensor]:
        """Return flow and hidden state after one iteration of the update block."""
        inputs = self._encode_motion(flow, hidden, correlation)
        for unit, context_term in zip(self._units, context_terms, strict=True):
            hidden = self.backend.run_gru(unit.gates, hidden, inputs, context_term)
        head = self._network.update_block.flow_head
        return flow + head.conv2(self.backend.run_layer((head.conv1, head.relu), hidden)), hidden

    def _encode_motion(self, flow: Tensor, hidden: Tensor, correlation: Tensor) -> Tensor:
        """Return the inputs of the recurrent units: `hidden`, the motion features, and `flow`.

        Layers write into their channels of a tensor, so nothing has to be concatenated.
        """
        encoder = self._network.update_block.motion_encoder
        run_layer = self.backend.run_layer
        multiple = self.backend.channel_multiple
        mixed = allocate_image(hidden, self._mixed_size)
        of_correlation, of_flow = mixed[:, : -self._flow_size], mixed[:, -self._flow_size :]
        if isinstance(encoder.convcorr2, nn.Identity):
            run_layer(encoder.convcorr1, correlation, out=of_correlation)
        else:
            correlation = run_layer(encoder.convcorr1, correlation)
            run_layer(encoder.convcorr2, correlation, out=of_correlation)
        run_layer(encoder.convflow2, run_layer(encoder.convflow1, flow.to(mixed)), out=of_flow)
        start = self._hidden_size
        end = start + self._motion_size
        inputs = allocate_image(hidden, round_up(end + 2, multiple))
        inputs[:, :start] = hidden
        run_layer(encoder.conv, mixed, out=inputs[:, start : round_up(end, multiple)])
        inputs[:, end : end + 2] = flow
        inputs[:, end + 2 :] = 0
        return inputs

    def _normalise_images(self, images: Tensor) -> Tensor:
        """Return the `images` in -1..1, as the network expects."""
        self.backend.release_memory(pixels=images.shape[2:].numel())
        scaled = images.to(torch.float32, copy=True, memory_format=torch.channels_last)
        if images.dtype == torch.uint8:
            scaled.div_(255)
        return scaled.mul_(2).sub_(1).to(self.backend.dtype)

    def _upsample_flow(self, flow: Tensor, hidden: Tensor) -> Tensor:
        """Upsample `flow` to frame pixels, with the learned mask (large) or bilinearly."""
        predictor = self._network.mask_predictor
        if predictor is None:
            size = (flow.shape[2] * SCALE, flow.shape[3] * SCALE)
            flow = (flow * SCALE).contiguous()
            return F.interpolate(flow, size=size, mode="bilinear", align_corners=True)
        self.backend.release_memory(pixels=flow.shape[2:].numel() * SCALE**2)
        mask = predictor.conv(self.backend.run_layer(predictor.convrelu, hidden))
        return self.backend.upsample_flow(flow, mask)


def _stack_contexts(sources: Sequence[EncodedFrame]) -> list[Tensor]:
    """Return the hidden state and the context terms of `sources`, as batches."""
    contexts = [source.context for source in sources if source.context is not None]
    assert len(contexts) == len(sources)
    parts = zip(*((context.hidden, *context.context_terms) for context in contexts), strict=True)
    return [to_channels_last(concatenate(list(part))) for part in parts]


class _SplitConvGRU:
    """The convolutions of a ConvGRU, with those of the `context` channels apart from the others."""

    def __init__(self, unit: ConvGRU, context: slice, backend: Backend) -> None:
        gates = (unit.convz, unit.convr, unit.convq)
        # input channels: state, context, motion
        recurrent_weights = [
            torch.cat([gate.weight[:, : context.start], gate.weight[:, context.stop :]], 1)
            for gate in gates
        ]
        self.convolve_context = backend.make_convolution(
            torch.cat([gate.weight[:, context] for gate in gates]),
            torch.cat([gate.bias for gate in gates]),
        )
        """Returns the contribution of the context to z, r and q, (B, 3C, h, w)."""
        self.gates = (
            backend.make_convolution(torch.cat(recurrent_weights[:2]), None),
            backend.make_convolution(recurrent_weights[2], None),
        )
        """They return that of the other inputs to z and r, and to q."""


def _run_encoder(encoder: FeatureEncoder, x: Tensor, backend: Backend) -> Tensor:
    """Return `encoder(x)` with less memory: at most three of the largest tensors exist at once."""
    x = backend.run_layer(encoder.convnormrelu, x)
    for block in (*encoder.layer1, *encoder.layer2, *encoder.layer3):
        *layers, last = (layer for name, layer in block.named_children() if "convnorm" in name)
        y = x
        for layer in layers:
            y = backend.run_layer(layer, y)
        if not isinstance(block.downsample, nn.Identity):
            x = backend.run_layer(block.downsample, x)
        x = backend.run_layer(last, y, shortcut=x)
    return encoder.conv(x)


def _fold_norms(encoder: FeatureEncoder) -> None:
    """Fold batch norm into the preceding convolutions (raft_small's context has none)."""
    for module in list(encoder.modules()):
        if isinstance(module, nn.Sequential):
            for first in range(len(module) - 1):
                convolution = module[first]
                norm = module[first + 1]
                if isinstance(convolution, nn.Conv2d) and isinstance(norm, nn.BatchNorm2d):
                    module[first] = fuse_conv_bn_eval(convolution, norm)
                    module[first + 1] = nn.Identity()


def _make_coordinate_grid(size: tuple[int, int], device: torch.device) -> Tensor:
    """Return each pixel's (x, y), (1, 2, h, w)."""
    rows, columns = (torch.arange(side, dtype=torch.float32, device=device) for side in size)
    return torch.stack(torch.meshgrid(columns, rows, indexing="xy"), -1)[None].permute(0, 3, 1, 2)
