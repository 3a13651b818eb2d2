"""Training examples from still images: ground-truth masks are corrupted to imitate `motion`.

Parts of the object go missing, background is added, and edges are blurred. Crops of other images
fill the example up; their objects are mostly distractors, which must not be segmented.

All random numbers come from torch's generator.

Legend: C channels, r c rows and columns of tokens, H W those of a map.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

import torch
import torch.nn.functional as F
from torch import Tensor

from vsodpipe.models.networks._objects.head import PIXELS_PER_TOKEN

ROWS = 20
"""Rows of tokens of an example."""
COLS = 36
"""Columns of tokens of an example, for an aspect ratio of 16:9."""
MIN_MAIN_COLS = 14
"""Fewest columns of tokens of the crop with the moving object."""
MIN_OBJECT_AREA = 0.004
"""Share of that crop that the object covers at least; else another crop is sampled."""
MAX_ATTEMPTS = 20
"""How often that crop is sampled at most."""
DISTRACTOR_MOTION_PROBABILITY = 0.15
"""How often the object of another crop moves, too."""


@dataclass(frozen=True)
class EncodedImage:
    """An image or a crop of it: `tokens` (C, r, c), `img` (3, 4r, 4c), `gt` (1, 4r, 4c) in 0..1.

    It has at least `ROWS` rows of tokens.
    """

    tokens: Tensor
    img: Tensor
    gt: Tensor

    @property
    def cols(self) -> int:
        return self.tokens.shape[2]

    def sample_crop(self, cols: int) -> EncodedImage:
        """Return a random crop of `ROWS` x `cols` tokens, flipped in half of the cases."""
        top = _sample_integer(0, self.tokens.shape[1] - ROWS)
        left = _sample_integer(0, self.cols - cols)

        def cut(x: Tensor, scale: int) -> Tensor:
            return x[:, scale * top : scale * (top + ROWS), scale * left : scale * (left + cols)]

        crop = EncodedImage(
            cut(self.tokens, 1), cut(self.img, PIXELS_PER_TOKEN), cut(self.gt, PIXELS_PER_TOKEN)
        )
        return crop.flip() if sample_bool(0.5) else crop

    def flip(self) -> EncodedImage:
        """Return the image flipped horizontally."""
        return EncodedImage(self.tokens.flip(2), self.img.flip(2), self.gt.flip(2))


class Example(NamedTuple):
    """An image whose `gt` is the moving object, and its motion `prior` (1, H, W) in 0..1."""

    image: EncodedImage
    prior: Tensor


def sample_example(images: Sequence[EncodedImage]) -> Example:
    """Return an example of `ROWS` x `COLS` tokens: crops of some `images`, side by side."""
    for _ in range(MAX_ATTEMPTS):
        image = images[_sample_integer(0, len(images) - 1)]
        widest = min(image.cols, COLS)
        cols = widest if sample_bool(0.6) else _sample_integer(min(MIN_MAIN_COLS, widest), widest)
        main = _simulate_motion(image.sample_crop(cols), probability=1)
        if main.image.gt.mean() >= MIN_OBJECT_AREA:
            break
    parts = [main]
    missing = COLS - main.image.cols
    while missing > 0:
        image = images[_sample_integer(0, len(images) - 1)]
        crop = image.sample_crop(min(missing, image.cols))
        parts.append(_simulate_motion(crop, DISTRACTOR_MOTION_PROBABILITY))
        missing -= crop.cols
    if sample_bool(0.5):
        parts.reverse()
    image = EncodedImage(
        tokens=torch.cat([part.image.tokens for part in parts], 2),
        img=torch.cat([part.image.img for part in parts], 2),
        gt=torch.cat([part.image.gt for part in parts], 2),
    )
    return Example(image, torch.cat([part.prior for part in parts], 2))


def _simulate_motion(image: EncodedImage, probability: float) -> Example:
    """Let the object of an `image` move with this `probability`; else its `gt` becomes empty."""
    moves = float(sample_bool(probability))
    prior = corrupt_mask(image.gt * moves, max_missing=0.95)
    if sample_bool(0.4):  # a static object shows up, too, but more faintly
        faint = corrupt_mask(image.gt * (1 - moves), max_missing=0.5) * _sample_uniform(0, 0.5)
        prior = torch.maximum(prior, faint)
    return Example(replace(image, gt=image.gt * moves), prior)


def corrupt_mask(gt: Tensor, max_missing: float) -> Tensor:
    """Return an imitation of the motion prior of an object with the mask `gt` (1, H, W).

    Up to the share `max_missing` of the object does not move.
    """
    prior = gt
    inside = gt > 0.5
    if sample_bool(0.85) and inside.any():  # parts that do not move
        noise = _sample_smooth_noise(gt)
        share = _sample_beta(1.2, 1.5) * max_missing
        static = noise < torch.quantile(noise[inside], share)
        prior = torch.where(static, prior * _sample_uniform(0, 0.4), prior)
    if sample_bool(0.6):  # background that seems to move
        noise = _sample_smooth_noise(gt)
        share = _sample_beta(1, 4) * 0.3
        background = (noise > torch.quantile(noise, 1 - share)).float() * _sample_uniform(0.3, 1)
        prior = torch.maximum(prior, background)
    if sample_bool(0.7):  # blur
        radius = _sample_integer(1, 4)
        padded = F.pad(prior[None], [radius] * 4, mode="replicate")
        prior = F.avg_pool2d(padded, 2 * radius + 1, 1)[0]
    if sample_bool(0.3):  # dilation or erosion
        radius = _sample_integer(1, 2)
        sign = 1 if sample_bool(0.6) else -1
        prior = sign * F.max_pool2d(sign * prior[None], 2 * radius + 1, 1, radius)[0]
    return prior * _sample_uniform(0.75, 1) + _sample_uniform(0, 0.06)


def sample_bool(probability: float) -> bool:
    """Return True with this `probability`."""
    return float(torch.rand(())) < probability


def _sample_uniform(low: float, high: float) -> float:
    return low + (high - low) * float(torch.rand(()))


def _sample_integer(low: int, high: int) -> int:
    """Return an integer from `low` to `high`, both included."""
    return int(torch.randint(low, high + 1, ()))


def _sample_beta(a: float, b: float) -> float:
    first, second = (torch.distributions.Gamma(float(value), 1.0).sample() for value in (a, b))
    return float(first / (first + second))


def _sample_smooth_noise(like: Tensor) -> Tensor:
    """Return low-frequency noise (1, H, W)."""
    count = _sample_integer(2, 6)
    noise = torch.randn((1, 1, count, 2 * count)).to(like.device)
    return F.interpolate(noise, like.shape[-2:], mode="bicubic")[0]
