"""From the rough map of one frame to an exact outline, with SAM 2.

Legend: H W rows and columns of a frame, s pixels along a map of SAM.
"""

from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor

from vsodpipe.models.networks._motion.components import (
    SURE,
    Crop,
    box,
    crop_around,
    iou,
    resized,
    things,
)
from vsodpipe.models.networks._motion.temporal import Shot
from vsodpipe.models.networks._objects import sam2 as _sam

SIDE, MARGIN = 448, 1.25
"""Pixels along the crop that SAM sees, and its size relative to what is marked."""
THINGS, SPECK = 8, 0.04
"""Things that are outlined in a frame, and the share of the largest that they have at least."""
QUALITY, MOTION, MOTION_IF_PASSING = 1.5, 0.9, 2.0
"""What speaks for an outline: the IoU that SAM expects, and that with what moves. The IoU with the
rough map counts 1."""
PASSING, SMALL = 0.04, 0.15
"""What passes before something else moves against it by this share of its size in a frame. It is
small below this share of both."""
MOST = 0.55
"""What moves without passing must be this share of the rough map to stand for the object."""
SPEEDS, TRUST = (0.1, 0.22), (0.4, 1)
"""The speed of what rests and of what surely moves, and the factors of their scores."""


class Sighting(NamedTuple):
    """What is known of a frame before SAM sees it; the first two maps have one size."""

    rough: Tensor
    """Logits of the whole object."""
    moving: Tensor
    """Logits of what moves."""
    speed: Tensor
    """How far things move by themselves."""


class Outline(NamedTuple):
    """What SAM makes of one sighting alone; the maps are those of the crop, (s, s)."""

    crop: Crop
    picture: _sam.Features
    sighting: Sighting
    logits: Tensor
    quality: float
    """The IoU that SAM expects."""

    @property
    def score(self) -> float:
        """How much speaks for it, from 0 to about 3.5: less if it hardly moves."""
        mask, (rough, moving, _) = self.logits > 0, self.sighting
        fit = float(iou(mask, rough > 0) + MOTION * iou(mask, moving > 0))
        trust = np.interp(pace(self.sighting, mask), SPEEDS, TRUST)
        return float(trust * (QUALITY * self.quality + fit))


def outline(sam: _sam.Sam, shot: Shot, t: int, sighting: Sighting) -> Outline:
    """Return the outline of what is marked in frame t."""
    passes = _passes(shot, t, sighting)
    marked, part = sighting.rough > 0, sighting.rough.minimum(sighting.moving) > 0
    if passes and part.sum() < SMALL * marked.sum():  # it would get lost in a crop of all
        sighting = sighting._replace(rough=sighting.rough.minimum(sighting.moving))
    crop = crop_around(box(sighting.rough > 0), shot.size, MARGIN)
    picture = seen(sam, shot.img[t], crop)
    sighting = Sighting(*(cropped(levels, crop, shot) for levels in sighting))
    return Outline(crop, picture, sighting, *_best_outline(sam, picture, sighting, passes))


def pace(sighting: Sighting, mask: Tensor) -> float:
    """Return the mean speed within a mask; 0 if it is empty."""
    return float(sighting.speed[mask].sum() / mask.sum().clamp_min(1))


def _best_outline(
    sam: _sam.Sam, picture: _sam.Features, sighting: Sighting, passes: bool
) -> tuple[Tensor, float]:
    """Return the outline of all that is marked, or of its part that moves, with its quality."""
    rough, moving = sighting.rough.clamp(-5, 5), sighting.moving
    outlines = (
        _outline(sam, picture, rough, with_hint=True),
        _outline(sam, picture, rough.minimum(moving)),
    )
    logits, quality = map(torch.stack, zip(*outlines, strict=True))
    scores, motion = QUALITY * quality + iou(logits > 0, rough > 0), iou(logits > 0, moving > 0)
    best = int((scores + (MOTION_IF_PASSING if passes else MOTION) * motion).argmax())
    if not passes and iou(logits[1] > 0, rough > 0) < MOST:  # only the neck of a swan
        best = 0
    return logits[best], float(quality[best])


def _outline(
    sam: _sam.Sam, picture: _sam.Features, rough: Tensor, *, with_hint: bool = False
) -> tuple[Tensor, Tensor]:
    """Return logits (s, s) of the things in a rough map, and the IoU that SAM expects."""
    logits, quality = torch.full_like(rough, -SURE), rough.new_zeros(())
    for number, thing in enumerate(things(rough > 0, SPECK)):
        alone = 2 * torch.where(thing, rough, -rough.abs())
        if number < THINGS:  # the rest of a flock stays rough
            masks = sam.outline(picture, box(thing), alone if with_hint else None)
            best = (iou(masks.logits > 0, thing) + 0.3 * masks.quality).argmax()
            alone = masks.logits[best]
            quality += masks.quality[best] * thing.sum() / (rough > 0).sum()
        logits = logits.maximum(alone)
    return logits.clamp_max(SURE), quality


def _passes(shot: Shot, t: int, sighting: Sighting) -> bool:
    """Return whether what moves passes before the rest of what is marked, as a walker before a bus.

    A head that turns stays with its body.
    """
    marked, moving = (resized(levels, shot.flow.shape[-2:]) > 0 for levels in sighting[:2])
    part, rest = marked & moving, marked & ~moving
    far = max(max(t - 16, 0), min(t + 16, len(shot.img) - 1), key=lambda frame: abs(frame - t))
    if not (part.any() and rest.any()):
        return False
    way = shot.way(t, far)
    apart = (way[:, part] - way[:, rest].median(1, keepdim=True).values).norm(dim=0).median()
    return bool(apart > PASSING * abs(far - t) * part.sum().sqrt())


def seen(sam: _sam.Sam, img: Tensor, crop: Crop) -> _sam.Features:
    return sam.encode(resized(img[:, *crop], (SIDE, SIDE)))


def cropped(levels: Tensor, crop: Crop, shot: Shot) -> Tensor:
    """Return a crop (s, s) of a map of any size."""
    return resized(resized(levels, shot.size)[crop], (SIDE // 4, SIDE // 4))
