"""RAFT over a clip: torchvision's network without redundant computation.

    network = StreamingRaft(torchvision_network, torch.float32)
    before, after = network.encode(image0), network.encode(image1)  # once per frame
    volume = network.allocate_volume(1, before)
    volume.fill([(before, after)])
    flow, _ = network.compute_flow([before], volume, iterations=20)

Differences to `torchvision.models.optical_flow.RAFT`, which only change rounding: the features of a
frame are reused for all its pairs; levels 1 to 3 of the correlation pyramid are products with
pooled features (pooling is linear) instead of a pooled volume; the contribution of the context to
the recurrent block is computed once; only the last flow is upsampled.

Notation of shapes: B pairs, C channels, h w rows and columns of the features (an eighth of the
image's), n = h * w, k a window's 2 * radius + 1. Coordinates and flow are (x, y) in pixels of
the features, up to the last step.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from threading import Lock

import torch
import torch.nn.functional as F
from torch import Tensor, nn
from torch.nn.utils.fusion import fuse_conv_bn_eval
from torchvision.models.optical_flow import RAFT
from torchvision.models.optical_flow.raft import ConvGRU, FeatureEncoder

from vsodpipe.flows.engines.raft.free_memory import release_freed_memory
from vsodpipe.flows.engines.raft.refinement import PairBatch, Refinement, concatenate
from vsodpipe.flows.engines.raft.volume import CorrelationVolume, create_volume
from vsodpipe.flows.engines.raft.winograd import Convolution, replace_convolutions

SCALE = 8
"""Image pixels per feature pixel."""

_MIN_PIXELS_TO_RELEASE = 2**20
"""Frames with more pixels return freed memory to the system between the steps of a pair."""
_MIN_VALUES_TO_RELEASE = 2**24
"""So does each layer of an encoder with more inputs. Unused holes would take 0.5 GB at 1080p."""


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
    """(H, W, 3); kept until the context is computed."""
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
    uses the convolutions of that module, for float32 on a CPU.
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

    def encode(self, image: Tensor) -> EncodedFrame:
        """Return the features of an RGB `image`, (H, W, 3), as uint8 or as floats in 0..1.

        H and W are multiples of 8.
        """
        features = _run_encoder(self._network.feature_encoder, self._normalise_image(image)).float()
        # the factor 1 / sqrt(C) of the product, split between both sides
        features *= features.shape[1] ** -0.25
        size = (features.shape[2], features.shape[3])
        levels = [features]
        for _ in range(self._network.corr_block.num_levels - 1):
            levels.append(F.avg_pool2d(levels[-1], 2))
        return EncodedFrame(image, size, [level[0].flatten(1).t() for level in levels])

    def allocate_volume(
        self, pairs: int, like: EncodedFrame, kind: str = "full"
    ) -> CorrelationVolume:
        """Allocate the correlation volume for that many pairs of frames of one size.

        `kind` is one of `volume.KINDS`.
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

        `volume` must be filled with their pairs. With a `tolerance` in pixels, `iterations` is the
        maximum; see `refinement`.
        """
        contexts = [self._encode_context(source) for source in sources]
        grid = _make_coordinate_grid(sources[0].size, contexts[0].hidden.device)
        batch = PairBatch(
            slots=list(range(len(sources))),
            # the memory layout that an iteration returns, so that each size is compiled only once
            flow=self._to_channels_last(grid.new_zeros(len(sources), *grid.shape[1:])),
            hidden=self._to_channels_last(concatenate([context.hidden for context in contexts])),
            context_terms=[
                concatenate(list(unit))
                for unit in zip(*(context.context_terms for context in contexts), strict=True)
            ],
        )
        _release_memory_if_large(grid[0, 0].numel() * SCALE**2, grid.device)
        refinement = Refinement(self._run_iteration, volume, grid)
        if tolerance is None:
            flow, hidden, counts = refinement.run_fixed(batch, iterations)
        else:
            flow, hidden, counts = refinement.run_until_converged(
                batch, iterations, tolerance / SCALE
            )
        del batch  # memory peaks during the upsampling
        return self._upsample_flow(flow, hidden), counts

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
        motion = block.motion_encoder(self._to_channels_last(flow.to(self._dtype)), correlation)
        for unit, context_term in zip(self._units, context_terms, strict=True):
            hidden = unit(hidden, motion, context_term)
        return flow + block.flow_head(hidden).float(), hidden

    def _to_channels_last(self, tensor: Tensor) -> Tensor:
        return tensor.contiguous(memory_format=torch.channels_last)

    def _normalise_image(self, image: Tensor) -> Tensor:
        """Return the `image` in -1..1, as the network expects."""
        _release_memory_if_large(image.shape[0] * image.shape[1], image.device)
        scaled = image.permute(2, 0, 1)[None].to(torch.float32, copy=True)
        if image.dtype == torch.uint8:
            scaled.div_(255)
        return self._to_channels_last(scaled.mul_(2).sub_(1).to(self._dtype))

    def _encode_context(self, frame: EncodedFrame) -> Context:
        with frame.lock:
            if frame.context is None:
                assert frame.image is not None
                out = _run_encoder(
                    self._network.context_encoder, self._normalise_image(frame.image)
                )
                hidden = torch.tanh(out[:, : self._hidden_size])
                context = F.relu(out[:, self._hidden_size :])
                frame.context = Context(
                    hidden, [unit.convolve_context(context) for unit in self._units]
                )
                frame.image = None
            return frame.context

    def _upsample_flow(self, flow: Tensor, hidden: Tensor) -> Tensor:
        """Upsample `flow` to frame pixels, with the learned mask (large) or bilinearly."""
        flow = flow * SCALE
        batch, _, h, w = flow.shape
        predictor = self._network.mask_predictor
        if predictor is None:
            size = (h * SCALE, w * SCALE)
            return F.interpolate(flow, size=size, mode="bilinear", align_corners=True)
        _release_memory_if_large(h * w * SCALE * SCALE, flow.device)
        mask = predictor.conv(predictor.convrelu(hidden)).float()
        # like torchvision's upsample_flow, with (9, 8, 8) weights per pixel, but one channel at a
        # time, since memory peaks here
        mask = mask.reshape(batch, 9, SCALE * SCALE, h * w)
        mask = mask.mul_(predictor.multiplier).softmax(1)
        window = F.unfold(flow.contiguous(), 3, padding=1).view(batch, 2, 9, 1, h * w)
        fine = torch.stack([(mask * weighted).sum(1) for weighted in window.unbind(1)], 1)
        fine = fine.view(batch, 2, SCALE, SCALE, h, w)
        return fine.permute(0, 1, 4, 2, 5, 3).reshape(batch, 2, h * SCALE, w * SCALE)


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
        """Return the contribution of `context` to z, r and q, (1, 3C, h, w)."""
        return self._context_convolution(context)

    def __call__(self, hidden: Tensor, motion: Tensor, context_term: Tensor) -> Tensor:
        gate_channels = 2 * self._hidden_size
        zr = self._zr(hidden, motion)
        z, r = zr.add_(context_term[:, :gate_channels]).sigmoid_().chunk(2, 1)
        q = self._q(r * hidden, motion)
        # tanh(q) = 2 sigmoid(2 q) - 1, which takes a CPU half the time
        q = q.add_(context_term[:, gate_channels:]).mul_(2).sigmoid_().mul_(2).sub_(1)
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


def _replace_norms(encoder: FeatureEncoder) -> None:
    """Replace instance norm by batch norm, which is equal for one image, and faster."""
    for module in list(encoder.modules()):
        for name, child in module.named_children():
            if isinstance(child, nn.InstanceNorm2d):
                norm = nn.BatchNorm2d(
                    child.num_features, child.eps, affine=False, track_running_stats=False
                )
                setattr(module, name, norm)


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
    """Return a standard convolution that concatenates its inputs and keeps their size."""
    weight = weight.contiguous(memory_format=torch.channels_last)
    padding = [side // 2 for side in weight.shape[2:]]
    return lambda *parts: F.conv2d(torch.cat(parts, 1), weight, bias, padding=padding)
