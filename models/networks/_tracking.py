"""From rough maps of a few frames to exact ones of a whole shot, with SAM 2.

SAM outlines what each rough map marks. The best outlines then vote in the other frames, which
removes what was marked by mistake in some of them. Where the flow cannot carry the maps from one
frame to the next, SAM follows the object into more key frames.

Legend: T frames, H W their rows and columns, s pixels along a map of SAM.
"""

from collections.abc import Mapping
from functools import cache
from itertools import pairwise
from typing import NamedTuple

import torch
import torch.nn.functional as F
from torch import Tensor

from vsodpipe.models.networks import _sam
from vsodpipe.models.networks._between import between, whereabouts
from vsodpipe.models.networks._boxes import (
    SURE,
    Crop,
    box,
    crop_around,
    iou,
    pasted,
    resized,
    things,
)
from vsodpipe.models.networks._over_time import Shot

SIDE = 448
"""Pixels along the crop that SAM sees."""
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
VOTE = 0.6
"""What other frames count against the outline of a frame itself."""
LIVELY = 0.7
"""A thing that loses the vote stays if it moves at least this share as fast as the object."""
MORE_KEYS, DOUBT = 0.16, 0.55
"""Share of the frames that may become further key frames, and the `doubt` that asks for one."""


class Sighting(NamedTuple):
    """What is known of a frame before SAM sees it; the first two maps have one size."""

    rough: Tensor
    """Logits of the whole object."""
    moving: Tensor
    """Logits of what moves."""
    speed: Tensor
    """How far things move by themselves."""


class Key(NamedTuple):
    """A crop of a key frame as SAM sees it, with the logits (s, s) of the object."""

    crop: Crop
    picture: _sam.Features
    logits: Tensor


def track(shot: Shot, sightings: Mapping[int, Sighting]) -> Tensor:
    """Return logits (T, H, W), given `sightings` in the first frame, the last, and some between."""
    sam = _sam.tracker(shot.img.device)
    keys = _agreed(sam, shot, sightings)
    maps = {t: pasted(key.logits, key.crop, shot.size) for t, key in keys.items()}

    @cache
    def memory(t: int) -> Tensor:
        return sam.remember(keys[t].picture, keys[t].logits)

    @cache
    def doubt(ends: tuple[int, int]) -> float:
        """Return the frames between two key frames times how much their maps differ there."""
        earlier, later = (shot.carried(maps[t], t, sum(ends) // 2) > 0 for t in ends)
        return (ends[1] - ends[0] - 1) * float((earlier | later).any() * (1 - iou(earlier, later)))

    for _ in range(int(MORE_KEYS * len(shot.img))):
        ends = max(pairwise(sorted(keys)), key=doubt)
        if doubt(ends) < DOUBT:
            break
        t, around = sum(ends) // 2, {end: maps[end] for end in ends}
        crop = crop_around(whereabouts(shot, t, around)[1], shot.size, 1.35)
        picture = _seen(sam, shot.img[t], crop)
        logits = sam.find(picture, [memory(end) for end in ends if maps[end].max() > 0])
        if logits is None:
            logits = _cropped(between(shot, t, around), crop, shot)
        logits = _without_speckles(logits)
        keys[t], maps[t] = Key(crop, picture, logits), pasted(logits, crop, shot.size)
    for first, last in pairwise(sorted(keys)):
        around = {first: maps[first], last: maps[last]}
        maps |= {t: between(shot, t, around) for t in range(first + 1, last)}
    return torch.stack([maps[t] for t in sorted(maps)])


def _agreed(sam: _sam.Sam, shot: Shot, sightings: Mapping[int, Sighting]) -> dict[int, Key]:
    """Return an outline for each sighting, corrected by the two best of the others."""
    keys, scores, near = {}, {}, {}
    for t, sighting in sightings.items():
        passes = _passes(shot, t, sighting)
        marked, part = sighting.rough > 0, sighting.rough.minimum(sighting.moving) > 0
        if passes and part.sum() < SMALL * marked.sum():  # it would get lost in a crop of all
            sighting = sighting._replace(rough=sighting.rough.minimum(sighting.moving))
        crop = crop_around(box(sighting.rough > 0), shot.size)
        picture = _seen(sam, shot.img[t], crop)
        near[t] = Sighting(*(_cropped(levels, crop, shot) for levels in sighting))
        logits, scores[t] = _best_outline(sam, picture, near[t], passes)
        keys[t] = Key(crop, picture, logits)
    best = sorted((t for t in keys if keys[t].logits.max() > 0), key=lambda t: -scores[t])[:3]
    memories = {t: sam.remember(keys[t].picture, keys[t].logits) for t in best}
    for t, key in keys.items():
        voters = [memories[voter] for voter in best if voter != t][:2]
        if voters and (vote := sam.find(key.picture, voters)) is not None:
            key = key._replace(logits=_voted(key.logits, vote, near[t]))
            keys[t] = _reframed(sam, shot, t, key, voters[0])
    return keys


def _best_outline(
    sam: _sam.Sam, picture: _sam.Features, sighting: Sighting, passes: bool
) -> tuple[Tensor, float]:
    """Return the outline of all that is marked, or of its part that moves, with a score."""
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
    return logits[best], float(scores[best] + motion[best])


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


def _voted(outline: Tensor, vote: Tensor, sighting: Sighting) -> Tensor:
    """Return the mean of an outline and the vote of other frames, which cannot know newcomers."""
    logits = _without_speckles(outline.lerp(vote, VOTE))
    marked = logits > 0
    pace = sighting.speed[marked].sum() / marked.sum().clamp_min(1)
    for thing in things(outline > 0, SPECK):
        moves = sighting.moving[thing].median() > 0 and sighting.speed[thing].mean() > LIVELY * pace
        if moves and marked[thing].float().mean() < 0.5:
            logits = logits.maximum(torch.where(thing, outline, -outline.abs()))
    return logits


def _reframed(sam: _sam.Sam, shot: Shot, t: int, key: Key, voter: Tensor) -> Key:
    """Return a key frame seen anew if its crop cuts the object off, or is far too large."""
    mask = pasted(key.logits, key.crop, shot.size) > 0
    corners, inside = box(mask), box(key.logits > 0)
    is_cut = (((inside - 0.5).abs() == 0.5) & ((corners - 0.5).abs() < 0.49)).any()
    crop = crop_around(corners, shot.size, 2 if is_cut else 1.5)
    if not is_cut and 4 * mask[crop].numel() > mask[key.crop].numel():
        return key
    picture = _seen(sam, shot.img[t], crop)
    logits = sam.find(picture, [voter, sam.remember(key.picture, key.logits)])
    return key if logits is None else Key(crop, picture, logits)


def _without_speckles(logits: Tensor) -> Tensor:
    """Return logits that are smooth where SAM is unsure: it draws a chequered pattern there."""
    confidence, mean = F.avg_pool2d(torch.stack((logits.abs(), logits)), 7, 1, 3)
    return torch.where(confidence < 0.9, mean, logits)


def _seen(sam: _sam.Sam, img: Tensor, crop: Crop) -> _sam.Features:
    return sam.encode(resized(img[:, *crop], (SIDE, SIDE)))


def _cropped(levels: Tensor, crop: Crop, shot: Shot) -> Tensor:
    """Return a crop (s, s) of a map of any size."""
    return resized(resized(levels, shot.size)[crop], (SIDE // 4, SIDE // 4))
