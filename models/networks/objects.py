"""Whole objects: completes what `motion` marks, with DINOv2's knowledge of what belongs together.

The embedded network `motion` marks what moves: half a car, the neck of a swan. A small head looks
at this map, at the frame and at the tokens of a fixed backbone (`_dinov2`), and marks the object
that the moving parts belong to. It was trained on photographs with masks, never on a video.

A look costs much time. So only some frames of a clip are looked at, small objects through a window
around them. SAM 2 outlines what is marked there (`_outlines`), and follows it through the clip and
into the next one (`_tracking`).

Legend: T frames, N frames or windows, H W the input, h w the map of `motion`, r c the tokens.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from functools import cache, partial
from itertools import pairwise
from pathlib import Path
from typing import Any, cast

import torch
import torch.nn.functional as F
from torch import Tensor, nn
from torch.nn.utils.fusion import fuse_conv_bn_eval

from vsodpipe.errors import WeightsError
from vsodpipe.io import torch_file
from vsodpipe.models.networks import _dinov2, _downloads, motion
from vsodpipe.models.networks._losses import soft_iou
from vsodpipe.models.networks._motion import synthetic_clips as _moving_photos
from vsodpipe.models.networks._motion import temporal as _over_time
from vsodpipe.models.networks._motion.camera import backward_flow
from vsodpipe.models.networks._motion.components import resized
from vsodpipe.models.networks._motion.synthetic_clips import TRAINS_ON as TRAINS_ON
from vsodpipe.models.networks._motion.temporal import Shot, resized_flow
from vsodpipe.models.networks._objects import mask_corruption as _still_motion
from vsodpipe.models.networks._objects import sam2 as _sam
from vsodpipe.models.networks._objects.crops import WHOLE, Window, window
from vsodpipe.models.networks._objects.distractors import own_motion, without_bystanders
from vsodpipe.models.networks._objects.mask_corruption import FINE, Photo
from vsodpipe.models.networks._objects.prompting import Sighting, outline
from vsodpipe.models.networks._objects.tracking import Key, agreed, filled
from vsodpipe.models.networks._objects.training_cache import remembered
from vsodpipe.models.networks._pooling import adaptive_avg_pool
from vsodpipe.models.recipe import Stage, positive, read_stages

TOKENS, CLOSE_TOKENS = 720, 440
"""Tokens of a first look, 20 rows of 36 for a frame of 16:9, and of a closer look."""
MOTION_PIXELS = 320 * 544
"""Size at which `motion` sees the frames: finer than in its training, which finds more."""
APART_MOTION, APART_LOOKS = 2, 4
"""`motion` sees every second frame, and the head every fourth of those."""
STEADY = 0.35
"""Share of the frames around in the map of what moves."""
NEARER = 0.7
"""A window is looked at if it is smaller than this share of the last one."""
THIN = 0.25
"""Added to the logits, as every mean of two maps wears thin parts away."""
SHARP = 2
"""Factor of the final logits: cut-outs are opaque inside, and clear outside."""
NOTHING, BACKGROUND = 0.01, math.log(0.01 / 0.99)
"""Saliency of the surest background, and its logit."""


class Head(nn.Module):
    """Tokens, colours and the map of what moves to logits of the whole object."""

    def __init__(self, width: int) -> None:
        super().__init__()
        self.reduce = nn.Sequential(
            nn.Conv2d(len(_dinov2.LAYERS) * _dinov2.WIDTH, width, 1), nn.GELU()
        )
        self.coarse = nn.Sequential(
            nn.PixelUnshuffle(FINE), nn.Conv2d(FINE**2, 32, 3, padding=1), nn.GELU()
        )
        self.mix = conv(width + 32, width)
        self.blocks = nn.ModuleList(
            nn.Sequential(conv(width, width, dilation), nn.Conv2d(width, width, 1))
            for dilation in (1, 2, 4)
        )
        self.glob = nn.Linear(width, width)
        self.fine, self.fine2 = conv(4, 12), conv(48, 32)
        self.up1, self.up2, self.out = conv(width, 32), conv(32, 12), nn.Conv2d(12, 1, 3, padding=1)

    def forward(self, tokens: Tensor, img: Tensor, moving: Tensor) -> Tensor:
        """Map tokens (N, C, r, c), img (N, 3, 4r, 4c) and `moving` (N, 1, 4r, 4c) to logits."""
        x = self.mix(torch.cat((self.reduce(tokens), self.coarse(moving)), 1))
        for block in self.blocks:
            x = x + block(x)
        x = x + self.glob(x.mean((2, 3)))[..., None, None]
        quarter = self.fine(torch.cat(((img - 0.5) * 3, moving), 1))
        x = self.up1(doubled(x)) + self.fine2(F.pixel_unshuffle(quarter, 2))
        logits: Tensor = self.out(self.up2(doubled(x)) + quarter)
        return logits


def conv(c_in: int, c_out: int, dilation: int = 1) -> nn.Sequential:
    layer = nn.Conv2d(c_in, c_out, 3, padding=dilation, dilation=dilation, bias=False)
    return nn.Sequential(layer, nn.BatchNorm2d(c_out), nn.GELU())


def doubled(x: Tensor) -> Tensor:
    return F.interpolate(x, scale_factor=2, mode="bilinear")


@dataclass(frozen=True, kw_only=True)
class Options:
    """Constructor options."""

    width: int = 64
    """Channels of the head."""

    def __post_init__(self) -> None:
        positive(self, "width")


class Objects(nn.Module):
    """Frames and their flow to saliency logits; only the head is trained and saved."""

    def __init__(self, options: Options) -> None:
        super().__init__()
        self.head = Head(options.width)

    def forward(
        self,
        img: Tensor,
        flow: Tensor,
        tokens: Tensor | None = None,
        *,
        before: Future[Any] | None = None,
        after: Future[Any] | None = None,
    ) -> dict[str, Tensor]:
        """Map `img` (B, T, 3, H, W) in 0..1 and `flow` (B, T, 2, *, *) to logits.

        The flow leads to the next frame, in pixels of its own size; that of the last frame is not
        used. The result `saliency` is (B, T, 1, H, W). In training, the arguments are those of the
        head: `tokens`, and instead of the flow a map of what moves.

        A single clip can go on from one that ended with its first frame: `before` is the `after` of
        that one, which may still be at work in another thread.
        """
        if tokens is not None:
            return {"saliency": self.head(tokens, img, as_input(flow))}
        clips = [self._clip(*clip, before, after) for clip in zip(img, flow, strict=True)]
        return {"saliency": torch.stack(clips)}

    def fixed_networks(self) -> tuple[nn.Module, ...]:
        """Return the networks that work with the head; they are no part of a checkpoint."""
        try:
            _downloads.weights(*_downloads.ALL)  # one line names both
        except WeightsError as error:
            raise WeightsError(
                f"{error} Or use --checkpoint motion, which needs no download."
            ) from error
        device = self.head.out.weight.device
        return embedded(device), _dinov2.backbone(device), _sam.tracker(device)

    def pretrained_weights(self) -> dict[str, str]:
        """Return the SHA-256 of each downloaded network, by its id on the hub."""
        return {hub_id: _downloads.SHA256[hub_id] for hub_id in _downloads.ALL}

    def _clip(
        self, img: Tensor, flow: Tensor, before: Future[Any] | None, after: Future[Any] | None
    ) -> Tensor:
        """Return the logits (T, 1, H, W) of one clip."""
        if self.training:  # tracking has no gradient: the maps of the head alone
            looks = map(self._look, img, moving_parts(img, flow, MOTION_PIXELS))
            return resized(torch.cat(list(looks)), img.shape[-2:])
        size, maps = [side // 2 for side in motion_size(img, MOTION_PIXELS)], []
        sam = _sam.tracker(img.device)
        for frames in _over_time.shots(img):
            shot = Shot(img[frames], resized_flow(flow[frames], size).contiguous())
            sightings = self._sightings(shot, own_motion(shot), goes_on=before is not None)
            outlines = {t: outline(sam, shot, t, sighting) for t, sighting in sightings.items()}
            past = [Key.from_plain(key, img.device) for key in before.result()] if before else []
            keys, past = agreed(sam, shot, outlines, past)
            if after and frames.stop == len(img):
                after.set_result([key.plain() for key in past])
            maps.append(filled(sam, shot, keys))
            before = None  # a cut follows
        return torch.cat(maps)[:, None].add_(THIN).mul_(SHARP)

    def _sightings(self, shot: Shot, own: Tensor, goes_on: bool = False) -> dict[int, Sighting]:
        """Return what the head marks in some frames of a shot with this `own_motion`.

        If it `goes_on` from another clip, its first frame is known.
        """
        moving, img = steady_motion(shot, own), shot.img
        frames = [list(moving)[n] for n in _over_time.spread(len(moving), APART_LOOKS)]
        # first some whole frames, then what is in them, from nearer by
        overviews = {t: self._look(img[t], moving[t])[0] for t in frames[1::2] or frames}
        sightings = {}
        for t in frames[goes_on:]:
            nearest = min(overviews, key=lambda frame: abs(frame - t))
            look = shot.carried(overviews[nearest][0], nearest, t)[None]
            look = without_bystanders(look, own[t], 0, BACKGROUND)
            part: Window | None = window((look > 0) | (moving[t] > 0.5)) or WHOLE
            side = math.inf  # of the last look at this frame: none yet
            if part is WHOLE and t in overviews:
                part, side = window(look > 0), 1.0
            # what moves may lie far around the object: then look from nearer still
            while part and part.side < NEARER * side:
                look, side = look.clone(), part.side
                look[:, *part.slices(*look.shape[-2:])] = self._look(img[t], moving[t], part)[0]
                look = without_bystanders(look, own[t], 0, BACKGROUND)
                part = window(look > 0)
            sightings[t] = Sighting(look[0], logit(moving[t][0], NOTHING), own[t])
        return sightings

    def _look(self, img: Tensor, moving: Tensor, closer: Window | None = None) -> Tensor:
        """Return the logits (1, 1, *, *) of a frame, or of a window, at its size in `moving`."""
        view, tokens = (closer, CLOSE_TOKENS) if closer else (WHOLE, TOKENS)
        img = img[None, :, *view.slices(*img.shape[-2:])]
        height, width = img.shape[-2:]
        patches, small = patches_of(img, grid(height, width, tokens))
        levels = resized(moving[None, :, *view.slices(*moving.shape[-2:])], small.shape[-2:])
        logits = self.head(_dinov2.tokens(patches), small, as_input(levels))
        rows, cols = view.slices(*moving.shape[-2:])
        size = (rows.stop - rows.start, cols.stop - cols.start)
        return F.interpolate(logits, size, mode="bilinear")


def steady_motion(shot: Shot, own: Tensor) -> dict[int, Tensor]:
    """Return what moves in some frames, (1, h, w) in 0..1, averaged with the frames around."""
    frames = _over_time.spread(len(shot.img), APART_MOTION)
    pairs = zip(embedded(shot.img.device).at(shot, frames).sigmoid(), own[frames], strict=True)
    moving = torch.stack([without_bystanders(*pair, 0.5, 0, parts=True) for pair in pairs])
    flow = torch.stack([shot.way(*pair) for pair in pairwise((*frames, frames[-1]))])
    steady = _over_time.smoothed(logit(moving, NOTHING), flow, backward_flow(flow), STEADY)
    return dict(zip(frames, steady.sigmoid(), strict=True))


def patches_of(img: Tensor, tokens: tuple[int, int]) -> tuple[Tensor, Tensor]:
    """Return pictures at the size of the backbone, and at that of the head."""
    rows, cols = tokens
    patches = resized(img, (_dinov2.PATCH * rows, _dinov2.PATCH * cols))
    return patches, resized(patches, (FINE * rows, FINE * cols))


def as_input(saliency: Tensor) -> Tensor:
    """Return a saliency map as the head wants it."""
    return logit(saliency, NOTHING) / 3


def logit(saliency: Tensor, least: float) -> Tensor:
    """Return the logits of a map whose levels are kept from `least` to 1 - `least`."""
    return torch.logit(saliency.clamp(least, 1 - least))


def grid(height: int, width: int, tokens: int = TOKENS, least: int = 4) -> tuple[int, int]:
    """Return the rows, at `least` that many, and columns of tokens for a frame or window."""
    rows = max(least, round((tokens * height / width) ** 0.5))
    return rows, max(4, round(tokens / rows))


def motion_size(img: Tensor, pixels: int) -> list[int]:
    """Return a size for `motion` with the shape of `img` and about so many `pixels`."""
    scale = (pixels / img.shape[-2:].numel()) ** 0.5
    return [32 * max(1, round(side * scale / 32)) for side in img.shape[-2:]]


def moving_parts(img: Tensor, flow: Tensor, pixels: int) -> Tensor:
    """Return the map of `motion`, (T, 1, *, *) in 0..1, which sees frames of so many `pixels`."""
    size = motion_size(img, pixels)
    small, flow = resized(img, size), resized_flow(flow, size)
    logits: Tensor = embedded(img.device)(small[None], flow[None])["saliency"][0]
    return logits.sigmoid()


@cache
@torch.random.fork_rng(devices=[])
def embedded(device: torch.device) -> motion.Motion:
    """Return the network `motion` with the weights that it learned from photographs."""
    saved = torch_file.load(Path(__file__).with_name("motion_photos.pt"))
    network = motion.build(motion.Options(**saved["stage"]["network"]))
    network.load_state_dict(saved["state_dict"])
    for layers in network.float().eval().modules():  # a fifth faster without its batch norms
        if isinstance(layers, nn.Sequential) and isinstance(layers[1], nn.BatchNorm2d):
            convolution = cast(nn.Conv2d, layers[0])
            layers[0], layers[1] = fuse_conv_bn_eval(convolution, layers[1]), nn.Identity()
    return network.to(device).requires_grad_(False)


def build(options: Options) -> Objects:
    """Return the network with a random head."""
    return Objects(options).to(memory_format=torch.channels_last)  # a quarter faster on a CPU


def objective(network: nn.Module, sample: dict[str, Any], stage: Stage, epoch: int) -> Tensor:
    """Return the loss of the head for clips, or for pictures with masks, one scene for each."""
    if "flow" in sample:
        return _loss(network, list(clips(sample)))
    pictures = zip(sample["img"].flatten(0, 1), sample["gt"].flatten(0, 1).float(), strict=True)
    photos = []
    for picture, size in zip(pictures, sample["size"], strict=True):
        look = partial(views, *picture, size)  # takes a second on a CPU
        photos += look() if picture[0].is_cuda else remembered(torch.cat(picture)[None], look)
    scenes = [_still_motion.scene(photos) for _ in sample["size"]]
    if stage.name == "crowds":
        scenes = [*scenes[::2], *in_motion(sample)]
    return _loss(network, scenes)


def in_motion(sample: Mapping[str, Any]) -> Iterator[tuple[Photo, Tensor]]:
    """Yield a scene for each photograph of a batch, set in motion; half of them are mirrored."""
    pictures = torch.cat((sample["img"], sample["gt"].float()), 2)
    draw = partial(_moving_photos.clips, sample, still=0.25)
    for photo, marked in remembered(pictures, lambda: list(clips(draw()))):
        mirrored = _still_motion.chance(0.5)
        yield (photo.mirrored(), marked.flip(2)) if mirrored else (photo, marked)


def _loss(network: nn.Module, scenes: Sequence[tuple[Photo, Tensor]]) -> Tensor:
    """Return the loss for pictures and what a motion network marks in them, (1, H, W)."""
    tokens, img, gt = (
        torch.stack([getattr(photo, name) for photo, _ in scenes]).float()
        for name in ("tokens", "img", "gt")
    )
    marked = torch.stack([marked for _, marked in scenes])
    noise = 0.1 * torch.randn(()) * torch.randn(tokens.shape)
    light = 0.8 + 0.4 * torch.rand(len(img), 1, 1, 1)
    logits = network(img * light.to(img.device), marked, tokens + noise.to(tokens.device))
    return loss(logits, {"gt": gt, "valid": torch.ones(len(gt), device=gt.device)})


def clips(sample: Mapping[str, Tensor]) -> Iterator[tuple[Photo, Tensor]]:
    """Yield a frame of each clip, or a window of it, and what `motion` marks there."""
    keys = ("img", "flow", "gt", "valid")
    for img, flow, gt, valid in zip(*(sample[key] for key in keys), strict=True):
        size = img.shape[-2:]
        moving = resized(moving_parts(img, flow, size.numel()), size)
        middle = len(img) // 2
        t = middle if valid[middle] else int(valid.float().argmax())
        part = window(gt[t] > 0.5, framed=True) if _still_motion.chance(0.5) else None
        rows, cols = (part or WHOLE).slices(*size)
        frame, mask, marked = (x[t][:, rows, cols].float() for x in (img, gt, moving))
        photo = seen(frame, mask, (_still_motion.ROWS, _still_motion.COLS))
        yield photo, resized(marked[None], photo.img.shape[-2:])[0]


def views(img: Tensor, gt: Tensor, size: tuple[int, int]) -> list[Photo]:
    """Return a picture (3, H, W) of the native `size`, and the window around a small object."""
    shares = adaptive_avg_pool(gt.float(), [side // 4 for side in gt.shape[-2:]])
    pictures = [(img, gt)]
    if part := window(shares > 0.5, framed=True):
        rows, cols = part.slices(*img.shape[-2:])
        pictures.append((img[:, rows, cols], gt[:, rows, cols]))
    return [seen(*picture, size) for picture in pictures]


def seen(img: Tensor, mask: Tensor, size: tuple[int, int]) -> Photo:
    """Return a picture (3, H, W) of the native `size` with its mask (1, H, W) for the training."""
    patches, small = patches_of(img[None], grid(*size, least=_still_motion.ROWS))
    levels = adaptive_avg_pool(mask[None].float(), small.shape[-2:])
    return Photo(_dinov2.tokens(patches, half=True)[0].half(), small[0], levels[0])


def loss(
    logits: Mapping[str, Tensor], sample: Mapping[str, Tensor], weights: Mapping[str, float] = {}
) -> Tensor:
    """Return cross-entropy, heavier at edges, plus 0.6 of the soft IoU loss, mean over pictures.

    `sample` holds `gt` (..., 1, H, W) in 0..1 and `valid` (...).
    """
    saliency = logits["saliency"].float().flatten(0, -4)
    mask = adaptive_avg_pool(sample["gt"].float().flatten(0, -4), saliency.shape[-2:])
    edges = 1 + 6 * (F.avg_pool2d(mask, 5, 1, 2) - mask).abs()
    entropy = F.binary_cross_entropy_with_logits(saliency, mask, reduction="none") * edges
    each = entropy.mean((1, 2, 3)) + 0.6 * (1 - soft_iou(saliency.sigmoid(), mask, 2))
    valid = sample["valid"].flatten()
    return (each * valid).sum() / valid.sum().clamp_min(1)


SAMPLING = "clip"
AT_ONCE = 4
"""Clips that a CPU with as many cores predicts at once."""
FIXED_CAMERA = True
ANY_LENGTH = True
ANY_FLOW_SIZE = True
FOLLOWS = True
REVISION = 4

FLOW = {"engine": "dis", "preset": "medium", "max_side": 640}
CHAIN = ("train", "crowds")
STAGES = read_stages(__file__, Options)
