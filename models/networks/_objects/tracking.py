"""From outlines of a few frames to maps of a whole shot, with SAM 2.

The best outlines vote in the other frames, which removes what was marked by mistake in some of
them. Where the flow cannot carry the maps from one frame to the next, SAM follows the object into
more key frames. A shot that goes on in the next clip hands over its last key frame and its voters.

Legend: T frames, H W their rows and columns, s pixels along a map of SAM.
"""

from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from itertools import pairwise, product
from typing import Any, NamedTuple, Self

import torch
import torch.nn.functional as F
from torch import Tensor

from vsodpipe.models.networks._motion.components import Crop, box, crop_around, iou, pasted, things
from vsodpipe.models.networks._motion.temporal import Shot
from vsodpipe.models.networks._objects.prompting import (
    SPECK,
    Outline,
    Sighting,
    cropped,
    pace,
    seen,
)
from vsodpipe.models.networks._objects.propagation import between, whereabouts
from vsodpipe.models.networks._objects.sam2 import Features, Sam

VOTERS, VOTE = 2, 0.6
"""Outlines that vote in a frame, and what they count against that of the frame itself."""
LIVELY = 0.7
"""A thing that loses the vote stays if it moves at least this share as fast as the object."""
WEAK, AGEING = 0.55, 0.97
"""An outline with less than this share of the best score is a guess, as when the object rests.
Scores shrink by this factor from clip to clip, so that newer outlines take over."""
MORE_KEYS, DOUBT = 0.13, 1.3
"""Share of the frames that may become further key frames, and the `doubt` that asks for one."""


class Key(NamedTuple):
    """The object in a key frame: logits (s, s) of a crop, SAM's memory of it, and its score."""

    crop: Crop
    logits: Tensor
    memory: Tensor
    score: float

    @property
    def is_empty(self) -> bool:
        return bool(self.logits.max() <= 0)

    def plain(self) -> list[Any]:
        """Return tensors and plain values, for a file."""
        return [[(part.start, part.stop) for part in self.crop], *self[1:]]

    @classmethod
    def from_plain(cls, values: Sequence[Any], device: torch.device) -> Self:
        (rows, cols), logits, memory, score = values
        return cls((slice(*rows), slice(*cols)), logits.to(device), memory.to(device), score)


def agreed(
    sam: Sam, shot: Shot, outlines: Mapping[int, Outline], past: Sequence[Key] = ()
) -> tuple[dict[int, Key], list[Key]]:
    """Return the key frames of some outlines, and the `past` of the next clip.

    That is the last key frame, which stands for frame 0 there, and then the best ones so far.
    """
    ranked = sorted(outlines, key=lambda t: -outlines[t].score)
    least = WEAK * max([own.score for own in outlines.values()] + [key.score for key in past])
    keys = {0: past[0]} if past else {}
    # an outline votes as it is until it has been corrected itself
    candidates = {t: _unchanged(sam, outlines[t]) for t in ranked[: VOTERS + 1]}

    def voters(t: int | None = None) -> list[Key]:
        return _best([*(key for frame, key in candidates.items() if frame != t), *past[1:]])

    for t in ranked:
        if outlines[t].score >= least:
            keys[t] = candidates[t] = _corrected(sam, shot, t, outlines[t], voters(t))
    guesses = [t for t in ranked if t not in keys]
    if past and past[0].score < least and len(keys) > 1:
        guesses.append(0)
        del keys[0]
    while guesses:  # follow the object into them, nearest first
        t, near = min(product(guesses, keys), key=lambda pair: abs(pair[0] - pair[1]))
        guesses.remove(t)
        mask = shot.carried(pasted(keys[near].logits, keys[near].crop, shot.size), near, t) > 0
        crop, guides = crop_around(box(mask), shot.size), [keys[near], *voters(t)]
        key = _followed(sam, shot, t, crop, guides) if mask.any() else None
        if key is None and t in outlines:
            key = _corrected(sam, shot, t, outlines[t], voters(t))
        keys[t] = key or past[0]
    handover = (keys[max(keys)], *voters())
    return keys, [key._replace(score=AGEING * key.score) for key in handover]


def filled(sam: Sam, shot: Shot, keys: Mapping[int, Key]) -> Tensor:
    """Return logits (T, H, W), given `keys` in the first frame, the last, and some between."""
    best = _best(keys.values())
    maps = {t: pasted(key.logits, key.crop, shot.size) for t, key in keys.items()}

    @cache
    def doubt(ends: tuple[int, int]) -> float:
        """Return the frames between two key frames times how much their maps differ there."""
        earlier, later = (shot.carried(maps[t], t, sum(ends) // 2) > 0 for t in ends)
        return (ends[1] - ends[0] - 1) * float((earlier | later).any() * (1 - iou(earlier, later)))

    for _ in range(int(MORE_KEYS * len(shot.img))):
        ends = max(pairwise(sorted(maps)), key=doubt)
        if doubt(ends) < DOUBT:
            break
        t, around = sum(ends) // 2, {end: maps[end] for end in ends}
        crop = crop_around(whereabouts(shot, t, around)[1], shot.size, 1.2)
        earlier, later = max(n for n in keys if n < t), min(n for n in keys if n > t)
        logits = _search(sam, seen(sam, shot.img[t], crop), [keys[earlier], keys[later], *best])
        if logits is None:
            logits = cropped(between(shot, t, around), crop, shot)
        maps[t] = pasted(_without_speckles(logits), crop, shot.size)
    for first, last in pairwise(sorted(maps)):
        around = {first: maps[first], last: maps[last]}
        maps |= {t: between(shot, t, around) for t in range(first + 1, last)}
    return torch.stack([maps[t] for t in sorted(maps)])


def _best(keys: Iterable[Key]) -> list[Key]:
    return sorted((key for key in keys if not key.is_empty), key=lambda key: -key.score)[:VOTERS]


def _search(sam: Sam, picture: Features, guides: Iterable[Key]) -> Tensor | None:
    """Return logits of what the first three `guides` with an object show; None if it is absent."""
    memories = list(dict.fromkeys(key.memory for key in guides if not key.is_empty))
    return sam.find(picture, memories[:3]) if memories else None


def _key(sam: Sam, crop: Crop, picture: Features, logits: Tensor, score: float) -> Key:
    return Key(crop, logits, sam.remember(picture, logits), score)


def _unchanged(sam: Sam, own: Outline) -> Key:
    return _key(sam, own.crop, own.picture, own.logits, own.score)


def _followed(sam: Sam, shot: Shot, t: int, crop: Crop, guides: Sequence[Key]) -> Key | None:
    """Return the object of some key frames in a crop of frame t; None if it is not there."""
    picture = seen(sam, shot.img[t], crop)
    if (logits := _search(sam, picture, guides)) is None:
        return None
    return _key(sam, crop, picture, _without_speckles(logits), max(key.score for key in guides))


def _corrected(sam: Sam, shot: Shot, t: int, own: Outline, voters: Sequence[Key]) -> Key:
    """Return an outline after the vote, seen anew if its crop cuts it off or is far too large."""
    if (vote := _search(sam, own.picture, voters)) is None:
        return _unchanged(sam, own)
    key = _unchanged(sam, own._replace(logits=_voted(own.logits, vote, own.sighting)))
    mask = pasted(key.logits, key.crop, shot.size) > 0
    corners, inside = box(mask), box(key.logits > 0)
    is_cut = (((inside - 0.5).abs() == 0.5) & ((corners - 0.5).abs() < 0.49)).any()
    crop = crop_around(corners, shot.size, 2 if is_cut else 1.5)
    if is_cut or 4 * mask[crop].numel() <= mask[key.crop].numel():
        return (_followed(sam, shot, t, crop, [voters[0], key]) or key)._replace(score=key.score)
    return key


def _voted(outline: Tensor, vote: Tensor, sighting: Sighting) -> Tensor:
    """Return the mean of an outline and the vote of other frames, which cannot know newcomers."""
    logits = _without_speckles(outline.lerp(vote, VOTE))
    marked = logits > 0
    least = LIVELY * pace(sighting, marked)
    for thing in things(outline > 0, SPECK):
        moves = sighting.moving[thing].median() > 0 and pace(sighting, thing) > least
        if moves and marked[thing].float().mean() < 0.5:
            logits = logits.maximum(torch.where(thing, outline, -outline.abs()))
    return logits


def _without_speckles(logits: Tensor) -> Tensor:
    """Return logits that are smooth where SAM is unsure: it draws a chequered pattern there."""
    confidence, mean = F.avg_pool2d(torch.stack((logits.abs(), logits)), 7, 1, 3)
    return torch.where(confidence < 0.9, mean, logits)
