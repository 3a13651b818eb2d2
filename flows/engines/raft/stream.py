"""RAFT over a clip: torchvision's network without redundant computation.

    network = StreamingRaft(torchvision_network, torch.float32)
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

from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from threading import Lock

import torch
import torch.nn.functional as F
from torch import Tensor, nn
from torch.nn.utils.fusion import fuse_conv_bn_eval
from torchvision.models.optical_flow import RAFT
from torchvision.models.optical_flow.raft import ConvGRU, FeatureEncoder

from vsodpipe.flows.engines.raft.free_memory import release_freed_memory
from vsodpipe.flows.engines.raft.refinement import PairBatch, Refinement, concatenate
from vsodpipe.flows.engines.raft.thin_convolutions import replace_thin_convolutions
from vsodpipe.flows.engines.raft.volume import CorrelationVolume, create_volume
from vsodpipe.flows.engines.raft.winograd import Convolution, replace_convolutions
from vsodpipe.runtime.torch_precision import rounds_cpu_products

SCALE = 8
"""Image pixels per feature pixel."""

_MIN_PIXELS_TO_RELEASE = 2**20
"""Frames with more pixels return freed memory to the system between the steps of a pair."""
_MIN_VALUES_TO_RELEASE = 2**24
"""So does each layer of an encoder with more inputs. Unused holes would take 0.5 GB at 1080p."""
_CPU_BAND_VALUES = 2**17
"""Values that a CPU squares at once, so that they are still in its cache for their sum."""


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

    `dtype` is that of the convolutions; correlation, coordinates and flow are float32. `winograd`
    uses the convolutions of that module and of `thin_convolutions`, for float32 on a CPU.
    """

    def __init__(self, network: RAFT, dtype: torch.dtype, winograd: bool = False) -> None:
        _replace_norms(network.feature_encoder)
        _fold_norms(network.context_encoder)
        network.requires_grad_(False).to(dtype=dtype, memory_format=torch.channels_last)
        self._network = network
        self._dtype = dtype
        block = network.update_block
        self._hidden_size: int = block.hidden_state_size
        context_size = network.context_encoder.output_dim - self._hidden_size
        units = [unit for unit in block.recurrent_block.children() if isinstance(unit, ConvGRU)]
        make_convolution = Convolution if winograd else _make_direct_convolution
        self._units = [
            _SplitConvGRU(unit, self._hidden_size, context_size, make_convolution) for unit in units
        ]
        del block.recurrent_block
        if winograd:
            replace_convolutions(network)
            replace_thin_convolutions(network)

    def encode(self, images: Tensor) -> list[EncodedFrame]:
        """Return the features of RGB `images`, (B, 3, H, W), as uint8 or as floats in 0..1.

        H and W are multiples of 8.
        """
        encoder = self._network.feature_encoder
        features = _to_channels_last(_run_encoder(encoder, self._normalise_images(images)).float())
        # the factor 1 / sqrt(C) of the product, split between both sides
        features *= features.shape[1] ** -0.25
        size = (features.shape[2], features.shape[3])
        levels = [features]
        for _ in range(self._network.corr_block.num_levels - 1):
            levels.append(F.avg_pool2d(levels[-1], 2))
        pyramids = zip(*(level.flatten(2).mT for level in levels), strict=True)
        return [
            EncodedFrame(image, size, list(pyramid))
            for image, pyramid in zip(images.split(1), pyramids, strict=True)
        ]

    def add_contexts(self, frames: Sequence[EncodedFrame]) -> None:
        """Compute the contexts that distinct `frames` still lack, as one batch."""
        with ExitStack() as locks:
            for frame in frames:
                locks.enter_context(frame.lock)
            images = [frame.image for frame in frames if frame.image is not None]
            if not images:
                return
            encoder = self._network.context_encoder
            out = _run_encoder(encoder, self._normalise_images(concatenate(images)))
            states = torch.tanh(out[:, : self._hidden_size]).split(1)
            context = F.relu(out[:, self._hidden_size :])
            terms = [unit.convolve_context(context).split(1) for unit in self._units]
            lacking = [frame for frame in frames if frame.context is None]
            for frame, hidden, *context_terms in zip(lacking, states, *terms, strict=True):
                frame.context = Context(hidden, context_terms)
                frame.image = None

    def allocate_volume(
        self, pairs: int, like: EncodedFrame, kind: str = "full"
    ) -> CorrelationVolume:
        """Allocate the correlation volume for that many pairs of frames of one size.

        `kind` is "full" or "on demand".
        """
        corr_block = self._network.corr_block
        levels = corr_block.num_levels
        radius = corr_block.radius
        return create_volume(kind, pairs, like.size, levels, radius, like.levels[0])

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
        refinement, batch = self._start_refinement(sources, volume)
        if tolerance is None:
            flow, hidden, counts = refinement.run_fixed(batch, iterations)
        else:
            flow, hidden, counts = refinement.run_until_converged(
                batch, iterations, tolerance / SCALE
            )
        del batch  # memory peaks during the upsampling
        return self._upsample_flow(flow, hidden), counts

    def compute_all_flows(
        self, sources: Sequence[EncodedFrame], volume: CorrelationVolume, iterations: int
    ) -> list[Tensor]:
        """Return the flow of `compute_flow` after each iteration."""
        refinement, batch = self._start_refinement(sources, volume)
        flows = []
        for _ in range(iterations):
            flow, hidden, _counts = refinement.run_fixed(batch, 1)
            flows.append(self._upsample_flow(flow, hidden))
        return flows

    def _start_refinement(
        self, sources: Sequence[EncodedFrame], volume: CorrelationVolume
    ) -> tuple[Refinement, PairBatch]:
        contexts = [source.context for source in sources if source.context is not None]
        assert len(contexts) == len(sources)
        grid = _make_coordinate_grid(sources[0].size, contexts[0].hidden.device)
        batch = PairBatch(
            slots=list(range(len(sources))),
            # the memory layout that an iteration returns, so that each size is compiled only once
            flow=_to_channels_last(grid.new_zeros(len(sources), *grid.shape[1:])),
            hidden=_to_channels_last(concatenate([context.hidden for context in contexts])),
            context_terms=[
                concatenate(list(unit))
                for unit in zip(*(context.context_terms for context in contexts), strict=True)
            ],
        )
        _release_memory_if_large(grid[0, 0].numel() * SCALE**2, grid.device)
        return Refinement(self._run_iteration, volume, grid), batch

    def compile(self) -> None:
        """Compile the update block at its first call for each frame size."""
        # It uses internals of torch, whose changes must not stop RAFT without --compile.
        from vsodpipe.flows.engines.raft.compile import compile_strictly

        self._run_iteration = compile_strictly(self._run_iteration)  # type: ignore[method-assign]

    def _run_iteration(
        self, flow: Tensor, hidden: Tensor, correlation: Tensor, context_terms: list[Tensor]
    ) -> tuple[Tensor, Tensor]:
        """Return flow and hidden state after one iteration of the update block."""
        block = self._network.update_block
        motion = block.motion_encoder(_to_channels_last(flow.to(self._dtype)), correlation)
        for unit, context_term in zip(self._units, context_terms, strict=True):
            hidden = unit(hidden, motion, context_term)
        return flow + block.flow_head(hidden).float(), hidden

    def _normalise_images(self, images: Tensor) -> Tensor:
        """Return the `images` in -1..1, as the network expects."""
        _release_memory_if_large(images.shape[2] * images.shape[3], images.device)
        scaled = images.to(torch.float32, copy=True, memory_format=torch.channels_last)
        if images.dtype == torch.uint8:
            scaled.div_(255)
        return scaled.mul_(2).sub_(1).to(self._dtype)

    def _upsample_flow(self, flow: Tensor, hidden: Tensor) -> Tensor:
        """Upsample `flow` to frame pixels, with the learned mask (large) or bilinearly."""
        flow = (flow * SCALE).contiguous()
        h, w = flow.shape[2:]
        predictor = self._network.mask_predictor
        if predictor is None:
            size = (h * SCALE, w * SCALE)
            return F.interpolate(flow, size=size, mode="bilinear", align_corners=True)
        _release_memory_if_large(h * w * SCALE * SCALE, flow.device)
        mask = predictor.conv(predictor.convrelu(hidden)).float()
        return _combine_neighbours(flow, mask.mul_(predictor.multiplier))


def _combine_neighbours(flow: Tensor, mask: Tensor) -> Tensor:
    """Return the convex upsampling of `flow`; `mask` has (9, 8, 8) logits for each pixel."""
    batch, _, h, w = flow.shape
    weights = mask.permute(0, 2, 3, 1).reshape(-1, 9, SCALE * SCALE).softmax(1)
    windows = F.pad(flow, (1, 1, 1, 1)).unfold(2, 3, 1).unfold(3, 3, 1)
    neighbours = windows.permute(0, 2, 3, 1, 4, 5).reshape(-1, 2, 9)
    if flow.device.type == "cpu" and not rounds_cpu_products():
        fine = torch.bmm(neighbours, weights)
    else:  # where a matrix product may round the flow
        fine = torch.stack([(weights * part[..., None]).sum(1) for part in neighbours.unbind(1)], 1)
    fine = fine.view(batch, h, w, 2, SCALE, SCALE)
    return fine.permute(0, 3, 1, 4, 2, 5).reshape(batch, 2, h * SCALE, w * SCALE)


def _to_channels_last(tensor: Tensor) -> Tensor:
    return tensor.contiguous(memory_format=torch.channels_last)


class _SplitConvGRU:
    """A ConvGRU with separate convolutions for the context, which are computed once."""

    def __init__(
        self,
        unit: ConvGRU,
        hidden_size: int,
        context_size: int,
        make_convolution: Callable[[Tensor, Tensor | None], Callable[..., Tensor]],
    ) -> None:
        gates = (unit.convz, unit.convr, unit.convq)
        # input channels: state, context, motion
        context = slice(hidden_size, hidden_size + context_size)
        recurrent_weights = [
            torch.cat([gate.weight[:, : context.start], gate.weight[:, context.stop :]], 1)
            for gate in gates
        ]
        bias = torch.cat([gate.bias for gate in gates])
        self._context_convolution = make_convolution(
            torch.cat([gate.weight[:, context] for gate in gates]), bias
        )
        self._zr = make_convolution(torch.cat(recurrent_weights[:2]), None)
        self._q = make_convolution(recurrent_weights[2], None)
        self._hidden_size = hidden_size

    def convolve_context(self, context: Tensor) -> Tensor:
        """Return the contribution of `context` to z, r and q, (B, 3C, h, w)."""
        return self._context_convolution(context)

    def __call__(self, hidden: Tensor, motion: Tensor, context_term: Tensor) -> Tensor:
        gate_channels = 2 * self._hidden_size
        inputs = torch.cat([hidden, motion], 1)
        z, r = self._zr(inputs).add_(context_term[:, :gate_channels]).sigmoid_().chunk(2, 1)
        inputs[:, : self._hidden_size].mul_(r)
        q = self._q(inputs).add_(context_term[:, gate_channels:])
        # tanh(q) = 2 sigmoid(2 q) - 1, which takes a CPU half the time
        q = q.mul_(2).sigmoid_().mul_(2).sub_(1) if q.device.type == "cpu" else q.tanh_()
        return torch.lerp(hidden, q, z)


def _release_memory_if_large(pixels: int, device: torch.device) -> None:
    """Return freed memory to the system before large steps, if frames have many `pixels`."""
    if pixels >= _MIN_PIXELS_TO_RELEASE and device.type == "cpu":
        release_freed_memory()


def _run_encoder(encoder: FeatureEncoder, x: Tensor) -> Tensor:
    """Return `encoder(x)` with less memory: at most three of the largest tensors exist at once."""
    x = encoder.convnormrelu(x)
    for block in (*encoder.layer1, *encoder.layer2, *encoder.layer3):
        y = x
        for name, layers in block.named_children():
            if name.startswith("convnormrelu"):
                for layer in layers:
                    if y.numel() >= _MIN_VALUES_TO_RELEASE and y.device.type == "cpu":
                        release_freed_memory()
                    y = layer(y)
        x = block.relu(y.add_(block.downsample(x)))
    return encoder.conv(x)


class _InstanceNorm(nn.InstanceNorm2d):
    """Keeps the memory layout of a single image, and may overwrite that image."""

    def forward(self, input: Tensor) -> Tensor:
        if len(input) > 1:
            return super().forward(input)
        if input.device.type == "cpu" and input.dtype == torch.float32:
            # In this layout, a CPU's batch norm adds up rounding errors over large flat areas.
            centred = input.sub_(input.mean((2, 3), keepdim=True))
            bands = centred.split(max(1, _CPU_BAND_VALUES // centred[:, :, 0].numel()), 2)
            squares = torch.cat([band.square().sum((2, 3), keepdim=True) for band in bands])
            variance = squares.sum(0) / centred[0, 0].numel()
            return centred.mul_(variance.add_(self.eps).rsqrt_())
        return F.batch_norm(input, None, None, training=True, eps=self.eps)


def _replace_norms(encoder: FeatureEncoder) -> None:
    for module in list(encoder.modules()):
        for name, child in module.named_children():
            if isinstance(child, nn.InstanceNorm2d):
                setattr(module, name, _InstanceNorm(child.num_features, child.eps))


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
    return torch.stack(torch.meshgrid(columns, rows, indexing="xy"))[None]


def _make_direct_convolution(weight: Tensor, bias: Tensor | None) -> Callable[..., Tensor]:
    """Return a standard convolution that keeps the size of its input."""
    weight = weight.contiguous(memory_format=torch.channels_last)
    padding = [side // 2 for side in weight.shape[2:]]
    return partial(F.conv2d, weight=weight, bias=bias, padding=padding)
