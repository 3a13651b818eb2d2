"""Training of `objects` with photographs: what a motion network would mark in them, had they moved.

A photograph has no motion. So its true mask is spoilt the way `motion` errs: parts are missing,
ground is added, edges are vague. The object of another photograph beside it mostly stays where it
is, and must not be marked.

Legend: H W rows and columns of a map, r c rows and columns of tokens.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import torch
import torch.nn.functional as F
from torch import Tensor

ROWS, COLS = 20, 36
"""Tokens of a training picture: a frame of 16:9."""
LEAST_COLS = 14
"""Tokens that one of two photographs is wide at least."""
FINE = 4
"""Pixels along a token."""
LEAST, TRIES = 0.004, 20
"""Share of a picture that what moves covers at least, and how often another part is drawn."""


@dataclass(frozen=True)
class Photo:
    """A photograph or a window of it: tokens (C, r, c), img (3, 4r, 4c), gt (1, 4r, 4c) in 0..1.

    It has at least `ROWS` rows of tokens.
    """

    tokens: Tensor
    img: Tensor
    gt: Tensor

    def crop(self, cols: int) -> Photo:
        """Return a random part of `ROWS` x `cols` tokens, in half of the cases mirrored."""
        rows, width = self.tokens.shape[1:]
        top, left = whole(0, rows - ROWS), whole(0, width - cols)
        parts = [
            x[:, side * top : side * (top + ROWS), side * left : side * (left + cols)]
            for x, side in ((self.tokens, 1), (self.img, FINE), (self.gt, FINE))
        ]
        return Photo(*parts).mirrored() if chance(0.5) else Photo(*parts)

    def mirrored(self) -> Photo:
        return Photo(self.tokens.flip(2), self.img.flip(2), self.gt.flip(2))


def uniform(low: float, high: float, generator: torch.Generator | None = None) -> float:
    return low + (high - low) * float(torch.rand((), generator=generator))


def whole(low: int, high: int) -> int:
    """Return a whole number from `low` to `high`, both included."""
    return int(torch.randint(low, high + 1, ()))


def chance(probability: float) -> bool:
    return float(torch.rand(())) < probability


def beta(a: float, b: float) -> float:
    """Return a share drawn from the beta distribution; only torch's generator is used."""
    first, second = (torch._standard_gamma(torch.tensor(float(value))) for value in (a, b))
    return float(first / (first + second))


def scene(photos: Sequence[Photo]) -> tuple[Photo, Tensor]:
    """Return a training picture and what a motion network would mark in it, (1, H, W) in 0..1.

    An object of one photograph moves. Others beside it fill the picture; one in seven moves, too.
    """
    for _ in range(TRIES):
        photo = photos[whole(0, len(photos) - 1)]
        widest = min(photo.tokens.shape[2], COLS)
        main = photo.crop(widest if chance(0.6) else whole(min(LEAST_COLS, widest), widest))
        gt, marked = moved(main.gt)
        if gt.mean() >= LEAST:
            break
    parts = [(Photo(main.tokens, main.img, gt), marked)]
    while (missing := COLS - sum(part.tokens.shape[2] for part, _ in parts)) > 0:
        photo = photos[whole(0, len(photos) - 1)]
        beside = photo.crop(min(missing, photo.tokens.shape[2]))
        gt, marked = moved(beside.gt, 0.15)
        parts.append((Photo(beside.tokens, beside.img, gt), marked))
    if chance(0.5):
        parts = parts[::-1]
    tokens, img, gt = (
        torch.cat([getattr(part, name) for part, _ in parts], 2) for name in ("tokens", "img", "gt")
    )
    return Photo(tokens, img, gt), torch.cat([marked for _, marked in parts], 2)


def moved(mask: Tensor, probability: float = 1) -> tuple[Tensor, Tensor]:
    """Return the mask (1, H, W) of what moves, empty if nothing does, and what is marked."""
    share = float(chance(probability))
    marked = spoilt(mask * share, 0.95)
    if chance(0.4):  # some of what stands still is marked, but less than what moves
        marked = torch.maximum(marked, spoilt(mask * (1 - share), 0.5) * uniform(0, 0.5))
    return mask * share, marked


def spoilt(gt: Tensor, most: float) -> Tensor:
    """Return what a motion network would mark of the object with the true mask (1, H, W).

    At `most` this share of it does not move.
    """
    marked, inside = gt, gt > 0.5
    if chance(0.85) and inside.any():  # parts that do not move
        pattern, share = clouds(gt), beta(1.2, 1.5) * most
        still = pattern < torch.quantile(pattern[inside], share)
        marked = torch.where(still, marked * uniform(0, 0.4), marked)
    if chance(0.6):  # ground that seems to move
        pattern, share = clouds(gt), beta(1, 4) * 0.3
        ground = (pattern > torch.quantile(pattern, 1 - share)).float() * uniform(0.3, 1)
        marked = torch.maximum(marked, ground)
    if chance(0.7):
        radius = whole(1, 4)
        padded = F.pad(marked[None], [radius] * 4, mode="replicate")
        marked = F.avg_pool2d(padded, 2 * radius + 1, 1)[0]
    if chance(0.3):  # too fat or too thin
        radius, sign = whole(1, 2), 1 if chance(0.6) else -1
        marked = sign * F.max_pool2d(sign * marked[None], 2 * radius + 1, 1, radius)[0]
    return marked * uniform(0.75, 1) + uniform(0, 0.06)


def clouds(like: Tensor) -> Tensor:
    """Return a smooth random pattern (1, H, W)."""
    count = whole(2, 6)
    noise = torch.randn((1, 1, count, 2 * count)).to(like.device)
    return F.interpolate(noise, like.shape[-2:], mode="bicubic")[0]
