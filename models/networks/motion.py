"""The small embedded network: finds what moves on its own, from frames and their optical flow.

It is not a published network. vsodpipe ships its weights, which were trained on synthetic clips
alone: no download, no real picture, no manual label.

Each frame is compared with the one before and the one after it. The network looks at the motion
that a moving camera does not explain, and at how badly flow and camera predict the neighbours. It
looks three times: from the second time on it also sees its last map, and which colours in the clip
belong to the object.

Legend: B clips, T frames, N frames of all clips, H W the input, h w the maps: half of the input.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from vsodpipe.errors import UsageError
from vsodpipe.models.networks._blocks import conv_bn_relu
from vsodpipe.models.networks._losses import Tensors, soft_iou
from vsodpipe.models.networks._motion import synthetic_clips as _moving_photos
from vsodpipe.models.networks._motion.camera import backward_flow, camera_flow, warp
from vsodpipe.models.networks._motion.colour_model import colour_bins, colour_evidence
from vsodpipe.models.networks._motion.components import resized
from vsodpipe.models.networks._motion.synthetic_clips import TRAINS_ON as TRAINS_ON
from vsodpipe.models.networks._motion.temporal import Shot
from vsodpipe.models.recipe import Stage, read_stages

SAMPLING = "clip"
AT_ONCE = 4
"""Clips that a CPU with as many cores predicts at once."""
FIXED_CAMERA = True
WIDTH = 448
"""Flow is measured in pixels of a frame of this width."""
COLOURS, FOUND = slice(15, 18), slice(18, 20)
"""Channels of `features`: the colours of the frame, and what the last look found."""
LOOKS = 3
"""How often the network looks at a clip."""
CORRECTION = 1.1
"""Added to the logits. Trained on synthetic clips, the network marks too little of the objects in
real videos: without this, what it marks of a car is right, but a third of the car is missing."""


@dataclass(frozen=True, kw_only=True)
class Options:
    """Constructor options."""

    channels: tuple[int, ...] = (20, 40, 72, 112)
    """Channels of the U-Net at strides 2, 4, 8 and 16."""
    parallax: bool = False
    """Whether it sees what moves along with the camera, as near things at rest do."""

    def __post_init__(self) -> None:
        if len(self.channels) != 4 or min(self.channels) < 1:
            raise UsageError(
                f"motion option channels: expected 4 numbers above 0, got {self.channels}."
            )


class Residual(nn.Module):
    """Two 3x3 convolutions and a shortcut."""

    def __init__(self, width: int, dilation: int = 1) -> None:
        super().__init__()
        self.first = conv_bn_relu(width, width, 3, dilation=dilation)
        conv = nn.Conv2d(width, width, 3, padding=1, bias=False)
        self.second = nn.Sequential(conv, nn.BatchNorm2d(width))

    def forward(self, x: Tensor) -> Tensor:
        """Map (N, width, h, w) to the same shape."""
        return torch.relu(x + self.second(self.first(x)))


def halved(c_in: int, c_out: int) -> nn.Sequential:
    """Return convolution with stride 2, batch norm, ReLU."""
    conv = nn.Conv2d(c_in, c_out, 3, 2, 1, bias=False)
    return nn.Sequential(conv, nn.BatchNorm2d(c_out), nn.ReLU(inplace=True))


class UNet(nn.Module):
    """A small U-Net with a summary of the whole frame at its deepest level."""

    def __init__(self, channels: tuple[int, ...]) -> None:
        super().__init__()
        a, b, c, d = channels
        self.down = nn.ModuleList(
            (
                nn.Sequential(halved(FOUND.stop, a), conv_bn_relu(a, a, 3)),
                nn.Sequential(halved(a, b), conv_bn_relu(b, b, 3)),
                nn.Sequential(halved(b, c), Residual(c)),
                nn.Sequential(halved(c, d), Residual(d, dilation=2), Residual(d, dilation=4)),
            )
        )
        self.whole_frame = nn.Sequential(nn.Linear(d, d), nn.ReLU(), nn.Linear(d, d))
        widths = ((d, c), (c, b), (b, a))
        self.narrow = nn.ModuleList(nn.Conv2d(c_in, c_out, 1) for c_in, c_out in widths)
        self.up = nn.ModuleList(conv_bn_relu(c_out, c_out, 3) for _, c_out in widths)
        self.head = nn.Conv2d(a, 4, 3, padding=1)

    def forward(self, x: Tensor) -> Tensor:
        """Map (N, 20, h, w) to logits (N, 1, h, w); h and w are multiples of 16."""
        levels = []
        for down in self.down:
            x = down(x)
            levels.append(x)
        x = x + self.whole_frame(x.mean((2, 3)))[..., None, None]
        for narrow, up, level in zip(self.narrow, self.up, levels[-2::-1], strict=True):
            x = up(F.interpolate(narrow(x), level.shape[-2:], mode="bilinear") + level)
        return F.pixel_shuffle(self.head(x), 2)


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
        count, grey = img.shape[1], greyed(img)
        flow = half(flow.contiguous()) / 2  # in pixels of half the size
        if self.training:
            if count != 3:
                raise UsageError(f"motion: trains on clips of 3 frames, got {count}.")
            after = compared(grey[:, 1:2], grey[:, 2:], flow[:, 1:2])
            before = compared(grey[:, 1:2], grey[:, :1], backward_flow(flow[:, :1]))
            return {"saliency": self._practise(after, before, half(img[:, 1:2]))}
        if count == 1:  # nothing to compare with: what is left is colour
            after = before = compared(grey, grey, flow * 0)
        else:
            after = compared(grey[:, :-1], grey[:, 1:], flow[:, :-1])
            before = compared(grey[:, 1:], grey[:, :-1], backward_flow(flow[:, :-1]))
            # at the ends of a clip the only neighbour stands for both
            after, before = (
                torch.cat((after, before[:, -1:]), 1),
                torch.cat((after[:, :1], before), 1),
            )
        return {"saliency": self._look_again(after, before, half(img))}

    def at(self, shot: Shot, frames: Sequence[int]) -> Tensor:
        """Return logits (*, 1, h, w) of only some `frames` of a shot, at the size of its flow."""
        size, last = shot.flow.shape[-2:], len(shot.img) - 1
        full = [2 * side for side in size]
        grey = torch.stack([resized(greyed(img), full) for img in shot.img])[None]
        sides = []
        for step in (1, -1):
            # at the ends the only neighbour stands for both; a single frame has none
            others = [t + step if 0 <= t + step <= last else t - step * bool(last) for t in frames]
            flow = torch.stack(list(map(shot.way, frames, others)))
            sides.append(compared(grey[:, frames], grey[:, others], flow[None]))
        img = torch.stack([resized(shot.img[t], size) for t in frames])
        return self._look_again(sides[0], sides[1], img[None])[0]

    def _look(self, seen: Tensor, found: Tensor, colours: Tensor) -> Tensor:
        """Return float32 logits (B, T, 1, h, w) from `features`, the map so far and
        `colour_evidence`.
        """
        seen = seen.clone() if torch.is_grad_enabled() else seen
        seen[:, :, FOUND] = torch.stack((2 * found - 1, colours / 2), 2)
        logits: Tensor = self.unet(seen.flatten(0, 1)).float()
        return logits.unflatten(0, seen.shape[:2])

    def _look_again(self, after: Tensor, before: Tensor, img: Tensor) -> Tensor:
        """Return logits (B, T, 1, h, w) after `LOOKS` looks."""
        seen, bins = features(after, before, img, self.parallax), colour_bins(img)
        logits: Tensor = self.unet(seen.flatten(0, 1)).float().unflatten(0, seen.shape[:2])
        for _ in range(LOOKS - 1):
            saliency = logits[:, :, 0].sigmoid()
            logits = self._look(seen, saliency, colour_evidence(saliency, bins))
        return logits + CORRECTION

    def _practise(self, after: Tensor, before: Tensor, img: Tensor) -> Tensor:
        """Return logits for training: half of the batch is a second look.

        What the network sees varies: time may run backwards, colours may mislead or be hidden, and
        parts of the first map may be wrong.
        """
        draw = torch.rand(6, len(img), 1, 1, 1, 1, device=img.device).unbind()
        after, before = (
            torch.where(draw[0] < 0.47, before, after),
            torch.where(draw[0] < 0.53, after, before),
        )
        other = torch.where(draw[1] < 0.35, 0.1 + 0.4 * draw[2], 0)
        img = torch.lerp(img, img.roll(1, 0), other)
        img = torch.lerp(img.mean(2, keepdim=True), img, draw[5])
        seen = features(after, before, img, self.parallax)
        # colours are hidden from a quarter of the batch, and negative in a tenth
        sign = (draw[3] > 0.25).float() - 2 * (draw[3] > 0.9).float()
        seen[:, :, COLOURS] *= sign
        last = torch.full_like(seen[:, :, 0], 0.5)
        colours = torch.zeros_like(last)
        self.unet.eval()
        with torch.no_grad():
            for count in filter(None, (len(img) // 2, len(img) // 6)):  # some take a third look
                first = self._look(seen[:count], last[:count], colours[:count])[:, :, 0].sigmoid()
                trust = draw[4][:count, :, 0].clamp_max(0.85) / 0.85
                known = colour_evidence(first, colour_bins(img[:count])) * (1 - trust)
                last = torch.cat((spoilt(first), last[count:]))
                colours = torch.cat((known, colours[count:]))
        self.unet.train()
        return self._look(seen, last, colours)


def greyed(img: Tensor) -> Tensor:
    """Map (..., 3, H, W) to (..., 1, H, W)."""
    red, green, blue = img.chunk(3, -3)
    return (0.2989 * red).add_(green, alpha=0.587).add_(blue, alpha=0.114)


def half(x: Tensor) -> Tensor:
    """Return (..., H, W) at half the size, the mean of 2x2 pixels."""
    rows = x[..., ::2, :] + x[..., 1::2, :]  # several times faster than `avg_pool2d` on a CPU
    return (rows[..., ::2] + rows[..., 1::2]).div_(4)


def compared(now: Tensor, other: Tensor, flow: Tensor) -> Tensor:
    """Return (B, T, 6, h, w): flow, flow less the camera's, and how badly both predict `other`.

    `now` and `other` are grey frames (B, T, 1, H, W) in 0..1; `flow` (B, T, 2, h, w) leads from one
    to the other, in pixels of its own size. The result counts in pixels of frames of width `WIDTH`;
    its errors are differences of grey levels in 0..1.
    """
    clips, flow = flow.shape[:2], flow.flatten(0, 1)
    camera = camera_flow(flow)
    source, target = now.flatten(0, 1), other.flatten(0, 1)
    errors = []
    for motion in (flow, camera):
        full = F.interpolate(2 * motion, scale_factor=2, mode="bilinear")
        errors.append(half(warp(target, full).sub_(source).abs_()))
    motions = torch.cat((flow, flow - camera), 1) * (WIDTH / flow.shape[-1])
    return torch.cat((motions, *errors), 1).unflatten(0, clips)


def features(after: Tensor, before: Tensor, img: Tensor, parallax: bool = False) -> Tensor:
    """Return what the U-Net sees of each frame, (B, T, 20, h, w); the channels `FOUND` are 0.

    `after` and `before` come from `compared`, `img` is (B, T, 3, h, w) in 0..1. Each kind of map is
    brought to the same scale in every frame.
    """
    rest = torch.cat((after[:, :, 2:4], before[:, :, 2:4]), 2)
    length = torch.hypot(rest[:, :, ::2], rest[:, :, 1::2])  # (B, T, 2, h, w)
    ranked = length[..., ::4, ::4].flatten(2).sort(-1).values[..., None, None]
    most = ranked[:, :, int(0.98 * ranked.shape[2])][:, :, None] + 0.2
    usual = ranked[:, :, ranked.shape[2] // 2][:, :, None]
    plain = along(after) / most if parallax else _scaled(after[:, :, :2], 1.5, 0.2)
    errors = torch.cat((after[:, :, 4:], before[:, :, 4:]), 2)
    worst = errors[..., ::4, ::4].flatten(3).sort(-1).values
    worst = worst[..., int(0.98 * worst.shape[-1]), None, None] + 6 / 255
    colours = _scaled(img, 1, 8 / 255)
    height, width = img.shape[-2:]
    y = torch.linspace(-1, 1, height, device=img.device)[:, None].expand(height, width)
    x = torch.linspace(-1, 1, width, device=img.device).expand(height, width)
    place = torch.stack((x, y)).expand(*img.shape[:2], 2, height, width)
    parts = (
        (rest / most).clamp(-2, 2),
        torch.tanh(length / (4 * usual + 0.2)),
        plain.clamp(-2, 2),
        (errors / worst).clamp(0, 2),
        place,
        (most.log() / 3).expand(-1, -1, 1, height, width),
        colours.clamp(-3, 3),
    )
    # as convolutions want it in memory
    seen = img.new_zeros((*img.shape[:2], height, width, FOUND.stop)).permute(0, 1, 4, 2, 3)
    channel = 0
    for part in parts:
        seen[:, :, channel : channel + part.shape[2]] = part
        channel += part.shape[2]
    return seen


def along(after: Tensor) -> Tensor:
    """Return how far things move by themselves along the camera's flow, and across it."""
    (x, y), camera = after[:, :, 2:4].unbind(2), after[:, :, :2] - after[:, :, 2:4]
    right, down = (camera / (torch.hypot(*camera.split(1, 2)) + 1)).unbind(2)
    return torch.stack((x * right + y * down, y * right - x * down), 2)


def _scaled(x: Tensor, spread: float, least: float) -> Tensor:
    """Return `x` less its mean, over `spread` times its standard deviation in a frame."""
    x = x - x.mean((3, 4), keepdim=True)
    return x / (spread * x.square().mean((2, 3, 4), keepdim=True).sqrt() + least)


def spoilt(found: Tensor) -> Tensor:
    """Return maps (B, T, h, w) in 0..1, in three of ten of which a rectangle is wrong."""
    height, width = found.shape[-2:]
    draw = torch.rand(6, len(found), 1, 1, 1, device=found.device).unbind()
    y = torch.arange(height, device=found.device)[:, None] / height
    x = torch.arange(width, device=found.device) / width
    inside = (y - draw[0]).abs() < 0.05 + 0.15 * draw[1]
    inside = inside & ((x - draw[2]).abs() < 0.03 + 0.12 * draw[3])
    factor = torch.where(inside & (draw[4] < 0.3), 1.5 * draw[5] - 1, 1)
    return 0.5 + (found - 0.5) * factor


def build(options: Options) -> Motion:
    """Return the network with random weights."""
    return Motion(options).to(memory_format=torch.channels_last)  # a fifth faster on a CPU


def loss(logits: Tensors, sample: Tensors, weights: Mapping[str, float] = {}) -> Tensor:
    """Return cross-entropy, heavier at edges, plus half the soft IoU loss, mean over the batch.

    `logits` are of the middle frames, (B, 1, 1, h, w); `sample` holds `gt` (B, T, 1, H, W) in 0..1
    and `valid` (B, T).
    """
    saliency = logits["saliency"][:, 0].float()
    middle = sample["gt"].shape[1] // 2
    valid = sample["valid"][:, middle].float()
    mask = half(sample["gt"].float())[:, middle]
    edges = 1 + 4 * (F.avg_pool2d(mask, 5, 1, 2) - mask).abs()
    entropy = F.binary_cross_entropy_with_logits(saliency, mask, reduction="none")
    overlap = soft_iou(saliency.sigmoid(), mask, smooth=5)
    each = (entropy * edges).mean((1, 2, 3)) + 0.5 * (1 - overlap)
    return (each * valid).sum() / valid.sum().clamp_min(1)


def objective(network: nn.Module, sample: Mapping[str, Any], stage: Stage, epoch: int) -> Tensor:
    """Return the loss; the stage `photographs` first sets its pictures in motion."""
    if stage.name == "photographs":
        sample = _moving_photos.clips(sample, drawn=0.2)
    return loss(network(sample["img"], sample["flow"]), sample, stage.loss_weights)


FLOW = {"engine": "dis", "preset": "medium", "max_side": 448}
CHAIN = ("train",)
STAGES = read_stages(__file__, Options)
