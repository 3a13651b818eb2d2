"""DBSNet: dense bidirectional propagation of appearance and motion through a clip.

Fan, Su, Zhang, Liu: "Dense Bidirectional Spatio-temporal Feature Propagation Network for
Unsupervised Video Object Segmentation", ACM MM 2022, doi 10.1145/3503161.3548039. The
code was never released, and of the paper we have read only the abstract, besides the README of its
repository. They name the modules and their roles; all equations are our reconstruction.

The option `encoder = "dinov2"` is ours: it replaces the two MobileViTs by those of `_dbsnet`, so
that the network trains on a CPU.

Legend: B clips, T frames, N = B.T frames, H W the input, h w a map, C the common width `dim`,
K recurrent lags. A is appearance (the RGB frame), M motion (the flow image). Levels 1, 2, 3, 4
are maps at strides 4, 8, 16, 32.
"""

import logging
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Any, Literal

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from vsodpipe.errors import UsageError
from vsodpipe.models.networks import _downloads, _timm
from vsodpipe.models.networks._backbones import MOBILEVITS, name_hub_model
from vsodpipe.models.networks._blocks import check_images, conv_bn_relu
from vsodpipe.models.networks._dbsnet import augment, encoders
from vsodpipe.models.networks._dinov2_features import FrozenDino, NetworkWithDino
from vsodpipe.models.networks._losses import Tensors, average_over_annotated, bce_soft_iou
from vsodpipe.models.recipe import Stage, positive, read_stages

log = logging.getLogger(__name__)

SIDES = ("side8", "side16", "side32")
SIDE_WEIGHT = 0.4
POOLS = (4, 2, 1)  # levels 2, 3, 4: keys and values always have stride 32


@dataclass(frozen=True, kw_only=True)
class Options:
    """Constructor options."""

    encoder: Literal["mobilevit", "dinov2"] = "mobilevit"
    """mobilevit: `backbone` for frames and flow; dinov2: a frozen DINOv2-small for
    frames, and a small encoder for the flow that the camera does not explain."""
    backbone: str = "mobilevit_s"
    """A model of timm with features at strides 4 to 32, such as mobilevit_xxs or resnet18."""
    backbone_weights: str | None = None
    """imagenet (downloaded on first use), a local .safetensors or .pth file, or none: random."""
    dim: int = 64
    """Common width C of all maps after the encoders."""
    num_frames: int = 4
    """Frames per training clip; the recurrence looks back over num_frames - 1 of them."""
    heads: int = 4
    """Attention heads of the refinement; dim must be a multiple."""
    depth: int = 2
    """Refinement blocks per level."""
    shared_encoder: bool = False
    """Share one encoder between frames and flow images."""
    use_prop: bool = True
    """Use the dense bi-ConvLSTM; false for an ablation."""
    use_refine: bool = True
    """Use the Transformer refinement; false for an ablation."""
    use_codga: bool = True
    """Use Co-DGA; false merges the streams with one convolution (ablation)."""
    context_stride: Literal[8, 16] = 8
    """Finest stride with propagation and refinement; 16 saves half of their time."""
    subpixel: bool = False
    """Predict 2x2 logits for each pixel at stride 4, for finer edges; all maps have half size."""

    def __post_init__(self) -> None:
        _timm.check_name(self.backbone)
        positive(self, "dim", "num_frames", "heads", "depth")
        if self.dim % self.heads:
            raise UsageError(
                f"dbsnet option dim: expected a multiple of heads={self.heads}, got {self.dim}."
            )
        if self.encoder == "dinov2" and (self.backbone_weights or self.shared_encoder):
            raise UsageError(
                "dbsnet option encoder: dinov2 has its own weights and takes frames only. Remove "
                "--backbone-weights and shared_encoder."
            )


class DenseConvLSTM(nn.Module):
    """ConvLSTM that sees the hidden states of the last K steps, like a DenseNet over time.

    The abstract only says dense; the authors' README credits DenseNet and ConvLSTM.
    """

    def __init__(self, dim: int, lags: int) -> None:
        super().__init__()
        self.lags = lags
        self.wx = nn.Conv2d(dim, 4 * dim, 3, padding=1)
        # no bias, so that zero states contribute nothing and the first step needs no special case,
        # which would leave both without gradient at T = 1 and break DDP
        self.mix = nn.Conv2d(lags * dim, dim, 1, bias=False)
        self.wh = nn.Conv2d(dim, 4 * dim, 3, padding=1, bias=False)

    def forward(self, x: Tensor) -> Tensor:
        """Map (B, T, C, h, w) to hidden states of the same shape; step t sees steps 1..t."""
        from_x = self.wx(x.flatten(0, 1)).unflatten(0, x.shape[:2])  # (B, T, 4C, h, w)
        c = torch.zeros_like(x[:, 0])
        past = [c] * self.lags  # past: h_{t-1}, h_{t-2}, ... h_{t-K}
        states = []
        for gates in from_x.unbind(1):
            i, f, o, u = (gates + self.wh(self.mix(torch.cat(past, 1)))).chunk(4, 1)
            c = torch.sigmoid(f + 1) * c + torch.sigmoid(i) * torch.tanh(u)
            h = torch.sigmoid(o) * torch.tanh(c)
            past = [h, *past[:-1]]
            states.append(h)
        return torch.stack(states, 1)


class BiPropagation(nn.Module):
    """Forward and backward cells in parallel, added to their input."""

    def __init__(self, dim: int, lags: int) -> None:
        super().__init__()
        self.fwd = DenseConvLSTM(dim, lags)
        self.bwd = DenseConvLSTM(dim, lags)
        self.out_f = nn.Conv2d(dim, dim, 1)
        self.out_b = nn.Conv2d(dim, dim, 1, bias=False)

    def forward(self, x: Tensor) -> Tensor:
        """Map (B, T, C, h, w) to the same shape."""
        h_f = self.fwd(x).flatten(0, 1)
        h_b = self.bwd(x.flip(1)).flip(1).flatten(0, 1)
        return x + (self.out_f(h_f) + self.out_b(h_b)).unflatten(0, x.shape[:2])


class RefineBlock(nn.Module):
    """Pre-norm Transformer block over all pixels of all frames of a clip.

    It has no temporal encoding, because the recurrent states already contain the order, so it works
    for any number of frames. The zero padding of the depthwise convolution encodes positions.
    """

    def __init__(self, dim: int, heads: int, pool: int) -> None:
        super().__init__()
        self.heads = heads
        self.norm1 = nn.LayerNorm(dim)
        self.q = nn.Linear(dim, dim)
        self.kv = nn.Linear(dim, 2 * dim)
        self.pool = nn.AvgPool2d(pool, ceil_mode=True, count_include_pad=False)
        self.out = nn.Linear(dim, dim)
        self.norm2 = nn.LayerNorm(dim)
        self.expand = nn.Linear(dim, 2 * dim)
        self.local = nn.Conv2d(2 * dim, 2 * dim, 3, padding=1, groups=2 * dim)
        self.shrink = nn.Linear(2 * dim, dim)

    def forward(self, x: Tensor) -> Tensor:
        """Map (B, T, h, w, C) to the same shape."""
        x = x + self._attend(self.norm1(x))
        f = self.expand(self.norm2(x))
        around = self.local(f.flatten(0, 1).permute(0, 3, 1, 2)).permute(0, 2, 3, 1)
        return x + self.shrink(F.gelu(f + around.unflatten(0, x.shape[:2])))

    def _attend(self, x: Tensor) -> Tensor:
        pooled = self.pool(x.flatten(0, 1).permute(0, 3, 1, 2))  # (B.T, C, h/r, w/r)
        pooled = pooled.unflatten(0, x.shape[:2]).permute(0, 1, 3, 4, 2).flatten(1, 3)
        q = self._split_heads(self.q(x.flatten(1, 3)))
        k, v = (self._split_heads(y) for y in self.kv(pooled).chunk(2, -1))
        # fused attention never stores the matrix of all pixels by all pooled pixels
        y = F.scaled_dot_product_attention(q, k, v)
        return self.out(y.transpose(1, 2).flatten(2)).view_as(x)

    def _split_heads(self, tokens: Tensor) -> Tensor:
        return tokens.unflatten(-1, (self.heads, -1)).transpose(1, 2)  # (B, heads, n, C/heads)


class Refinement(nn.Module):
    """`depth` blocks on maps (B, T, C, h, w)."""

    def __init__(self, dim: int, heads: int, depth: int, pool: int) -> None:
        super().__init__()
        self.blocks = nn.Sequential(*(RefineBlock(dim, heads, pool) for _ in range(depth)))

    def forward(self, x: Tensor) -> Tensor:
        """Map (B, T, C, h, w) to the same shape."""
        refined: Tensor = self.blocks(x.permute(0, 1, 3, 4, 2))
        return refined.permute(0, 1, 4, 2, 3)


def axial_attention(q: Tensor, k: Tensor, v: Tensor) -> Tensor:
    """Attend from each pixel to its row and its column: three (N, C, h, w) -> (N, 2C, h, w).

    Rows (or columns) are used as attention heads.
    """
    messages = []
    for order, back in (((0, 2, 3, 1), (0, 3, 1, 2)), ((0, 3, 2, 1), (0, 3, 2, 1))):
        # the fused kernels need adjacent channels
        query, key, value = (x.permute(order).contiguous() for x in (q, k, v))
        lines = F.scaled_dot_product_attention(query, key, value)
        messages.append(lines.permute(back))
    return torch.cat(messages, 1)


class CoDGA(nn.Module):
    """Co-operative direction-aware graph attention between the two streams of a frame.

    Nodes are the pixels of both streams; each pixel is linked to its row and column in the *other*
    stream. Lists of two modules have appearance first, motion second.
    """

    def __init__(self, dim: int) -> None:
        super().__init__()
        hidden = max(8, 2 * dim // 8)
        self.squeeze = nn.Conv2d(2 * dim, hidden, 1, bias=False)
        self.norm = nn.BatchNorm2d(hidden)
        self.gate_rows = nn.Conv2d(hidden, 2 * dim, 1)
        self.gate_columns = nn.Conv2d(hidden, 2 * dim, 1)
        self.qkv = nn.ModuleList(nn.Conv2d(dim, 3 * dim, 1) for _ in range(2))
        self.message = nn.ModuleList(nn.Conv2d(2 * dim, dim, 1) for _ in range(2))
        self.update = nn.ModuleList(nn.Conv2d(2 * dim, dim, 1) for _ in range(2))

    def forward(self, a: Tensor, m: Tensor) -> tuple[Tensor, Tensor]:
        """Update appearance and motion, each (N, C, h, w), from each other."""
        a, m = self.gate_streams(a, m)
        heard_a, heard_m = self.pass_messages(a, m)
        open_a = torch.sigmoid(self.update[0](torch.cat((a, heard_a), 1)))
        open_m = torch.sigmoid(self.update[1](torch.cat((m, heard_m), 1)))
        return a + open_a * heard_a, m + open_m * heard_m

    def gate_streams(self, a: Tensor, m: Tensor) -> tuple[Tensor, Tensor]:
        """Weight rows and columns of both streams with joint Coordinate Attention."""
        s = torch.cat((a, m), 1)
        strips = torch.cat((s.mean(3, keepdim=True), s.mean(2, keepdim=True).mT), 2)
        u = F.hardswish(self.norm(self.squeeze(strips)))  # (N, 16, h + w, 1)
        u_row, u_col = u.split((s.shape[2], s.shape[3]), 2)
        s = s * torch.sigmoid(self.gate_rows(u_row)) * torch.sigmoid(self.gate_columns(u_col.mT))
        a, m = s.chunk(2, 1)
        return a, m

    def pass_messages(self, a: Tensor, m: Tensor) -> tuple[Tensor, Tensor]:
        """Return the message to each stream from the other, both (N, C, h, w)."""
        qa, ka, va = self.qkv[0](a).chunk(3, 1)
        qm, km, vm = self.qkv[1](m).chunk(3, 1)
        heard_a = self.message[0](axial_attention(qa, km, vm))
        heard_m = self.message[1](axial_attention(qm, ka, va))
        return heard_a, heard_m


class DBSNet(NetworkWithDino):
    """Maps clips of frames and flow images to saliency logits."""

    checkpoint_blocks: tuple[str, ...] = ("encoders.*.stem", "encoders.*.stages_*.*")

    def __init__(self, options: Options) -> None:
        super().__init__(options.encoder, options.backbone)
        dim = options.dim
        lags = max(1, options.num_frames - 1)
        if self.has_dinov2:
            if options.backbone != Options.backbone:
                _warn_of_unused_backbone(options.backbone)
            self.appearance = encoders.AppearanceEncoder(dim)
            self.motion = encoders.MotionEncoder(dim)
        else:
            self._add_backbones(options)
        has_context = [32 // pool >= options.context_stride for pool in POOLS]
        # One module per level for both streams, stacked on the batch axis. Level 1 is not
        # propagated: four times the cost, little context.
        self.propagate = nn.ModuleList(
            BiPropagation(dim, lags) if options.use_prop and is_used else nn.Identity()
            for is_used in has_context
        )
        self.refine = nn.ModuleList(
            Refinement(dim, options.heads, options.depth, pool)
            if options.use_refine and is_used
            else nn.Identity()
            for pool, is_used in zip(POOLS, has_context, strict=True)
        )
        self.codga = nn.ModuleList(CoDGA(dim) for _ in POOLS if options.use_codga)
        self.fuse = nn.ModuleList(conv_bn_relu(2 * dim, dim, 3) for _ in range(4))
        self.decode = nn.ModuleList(
            nn.Sequential(conv_bn_relu(dim, dim, 3), conv_bn_relu(dim, dim, 3)) for _ in POOLS
        )
        self.output_stride = 2 if options.subpixel else 1
        outputs = (4 if options.subpixel else 1, 1, 1, 1)
        self.heads = nn.ModuleList(nn.Conv2d(dim, count, 3, padding=1) for count in outputs)
        self.use_channels_last()

    def _add_backbones(self, options: Options) -> None:
        count = 1 if options.shared_encoder else 2
        self.encoders = nn.ModuleList(_timm.build_encoder(options.backbone) for _ in range(count))
        if options.backbone.partition(".")[0] not in MOBILEVITS:  # its parts may work in place
            self.checkpoint_blocks = ("encoders.*",)
        if options.backbone_weights is not None:
            _timm.load_weights(self.encoders, options.backbone, options.backbone_weights)
        widths = self.encoders[0].feature_info.channels()  # type: ignore[union-attr,operator]
        self.laterals = nn.ModuleList(
            nn.ModuleList(conv_bn_relu(width, options.dim, 1) for width in widths) for _ in range(2)
        )

    def forward(
        self, img: Tensor, flow: Tensor, features: Tensor | None = None
    ) -> dict[str, Tensor]:
        """Map `img` and `flow`, both (B, T, 3, H, W) in 0..1, to float32 logits (B, T, 1, H, W).

        `flow` is the colour image of the flow. H and W are multiples of 32, T is any number.
        Keys: `saliency`, and in training mode `side8`, `side16`, `side32`, all at input size, or
        at half of it with the option `subpixel`. `features` are those of the frozen encoder, if
        they were cached; `flow` may then also be vectors at half the size.
        """
        if features is None:
            check_images("dbsnet", clips=True, multiple=32, img=img, flow=flow)
        levels = zip(*self._encode_streams(img, flow, features), strict=True)
        fused = []
        for level, (a, m) in enumerate(levels):  # each (N, C, h, w)
            if level > 0:
                both = torch.cat((a, m)).unflatten(0, (-1, img.shape[1]))  # (2B, T, C, h, w)
                both = self.refine[level - 1](self.propagate[level - 1](both))
                a, m = both.flatten(0, 1).chunk(2)
            if level > 0 and len(self.codga) > 0:
                a, m = self.codga[level - 1](a, m)
            fused.append(self.fuse[level](torch.cat((a, m), 1)))
        maps = self._decode(fused)
        names = ("saliency", *SIDES) if self.training else ("saliency",)
        # not strict: the side heads are unused in eval mode
        heads = zip(names, self.heads, maps, strict=False)
        return {name: self._predict_logits(head, x, img) for name, head, x in heads}

    def _encode_streams(
        self, img: Tensor, flow: Tensor, features: Tensor | None
    ) -> tuple[list[Tensor], list[Tensor]]:
        """Return the four levels of appearance, and those of motion."""
        if not self.has_dinov2:
            return self._encode(0, img), self._encode(1, flow)
        frames = img.flatten(0, 1)
        tokens = self.dinov2(frames) if features is None else features.flatten(0, 1)
        return self.appearance(frames, tokens), self.motion(flow.flatten(0, 1), tokens)

    def _encode(self, stream: int, x: Tensor) -> list[Tensor]:
        maps = _timm.encode_images(self.encoders[stream % len(self.encoders)], x.flatten(0, 1))
        laterals: Sequence[nn.Module] = self.laterals[stream]  # type: ignore[assignment]
        return [lateral(y) for lateral, y in zip(laterals, maps, strict=True)]

    def _decode(self, fused: list[Tensor]) -> list[Tensor]:
        """Top-down addition and refinement of maps at strides 4, 8, 16, 32."""
        maps = [fused[3]]
        for level in (2, 1, 0):
            up = F.interpolate(maps[0], size=fused[level].shape[-2:], mode="bilinear")
            maps.insert(0, self.decode[level](fused[level] + up))
        return maps

    def _predict_logits(self, head: nn.Module, x: Tensor, img: Tensor) -> Tensor:
        logits = head(x).float()  # resize in float32 even with mixed precision
        logits = F.pixel_shuffle(logits, math.isqrt(logits.shape[1]))
        size = [side // self.output_stride for side in img.shape[-2:]]
        resized = F.interpolate(logits, size=size, mode="bilinear")
        return resized.unflatten(0, img.shape[:2])


@cache
def _warn_of_unused_backbone(backbone: str) -> None:
    log.warning(
        f"dbsnet option backbone: {backbone} is not used, as the encoder is dinov2. To use it, "
        "train the full recipe, without --stage cpu or network.encoder=dinov2."
    )


def loss(logits: Tensors, sample: Tensors, weights: Mapping[str, float] = {}) -> Tensor:
    """Return the mean over annotated frames of BCE + soft IoU, side maps at 0.4.

    `logits` as from forward, `sample["gt"]` (B, T, 1, H, W) in 0..1, `sample["valid"]` (B, T) bool.
    `weights` replace the factors of the heads. Without masks the loss is 0, with a gradient.
    """
    factors = {"saliency": 1.0, **dict.fromkeys(SIDES, SIDE_WEIGHT), **weights}
    present = {name: factor for name, factor in factors.items() if name in logits}
    gt = sample["gt"]
    if (stride := gt.shape[-1] // logits["saliency"].shape[-1]) > 1:
        pooled = F.avg_pool2d(gt.flatten(0, 1), stride)
        sample = {**sample, "gt": pooled.unflatten(0, gt.shape[:2])}
    return average_over_annotated(bce_soft_iou, logits, sample, present)


def augment_batch(sample: Mapping[str, Any], stage: Stage) -> dict[str, Any]:
    """Return a training batch as the network takes it: behind DINOv2, cropped, with distractors."""
    if stage.network.encoder != "dinov2":
        return dict(sample)
    check_images("dbsnet", clips=True, multiple=32, img=sample["img"], flow=sample["flow"])
    if stage.relabel_from is not None:
        raise UsageError("recipe key relabel_from: not with network.encoder=dinov2, which crops.")
    if "features" not in sample:
        features = FrozenDino()(sample["img"].flatten(0, 1))
        sample = {**sample, "features": features.unflatten(0, sample["img"].shape[:2])}
    return {**sample, **augment.augment_clips(sample)}


build = DBSNet
LOSSES = ("saliency", *SIDES)
SAMPLING: Literal["clip"] = "clip"
CHAIN = ("pretrain", "finetune")
CPU_CHAIN = ("cpu",)
DOWNLOADS = (*map(name_hub_model, MOBILEVITS), _downloads.DINO)
STAGES = read_stages(__file__, Options)
