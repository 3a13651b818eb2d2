"""Augmentation that also works on cached features, on the training device.

Features cannot be resampled as pixels can, so all shifts and crops are by whole tokens. Random
numbers come from torch's generator on the host, which the training seeds for each step.

Legend: B clips, T frames, H W the input, r c rows and columns of tokens.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, fields, replace

import torch
import torch.nn.functional as F
from torch import Tensor

from vsodpipe.models.networks._dbsnet import motion_cues
from vsodpipe.models.networks._motion.camera import camera_flow

CROP_SHARE = (7 / 8, 6 / 7)
"""Height and width of a crop, as shares of the frame."""
PASTE_SHARE = 0.25
"""Share of the clips that get the object of another clip pasted in."""
MAX_SHIFT = (0.15, 0.4)
"""Largest shift of a pasted object, as shares of the frame's height and width."""
MAX_DISTRACTOR_SPEED = 0.3
"""Speed of a distractor at most, as a share of that of the moving object."""
SWAP_SHARE = 0.4
"""Share of the pasted objects that move, while the clip's own one comes to rest. Otherwise the
seams of pasting would give the distractors away."""
GAIN_RANGE = (0.7, 1.3)
"""Range of the factor of each colour channel."""


@dataclass(frozen=True)
class Clip:
    """One training clip; all tensors are (T, channels, rows, columns), at sizes of their own."""

    img: Tensor
    features: Tensor
    camera: Tensor
    """Flow of the camera, at half the size of `img`."""
    residual: Tensor
    """The rest of the flow."""
    gt: Tensor
    ignore: Tensor
    """1 at void pixels."""

    def crop(self, top: int, left: int, rows: int, columns: int) -> Clip:
        """Return a window given in tokens; what lies outside the clip is 0."""
        height, width = self.features.shape[-2:]
        margins = (-left, left + columns - width, -top, top + rows - height)
        tensors = (getattr(self, field.name) for field in fields(self))
        return Clip(*(F.pad(x, [n * x.shape[-1] // width for n in margins]) for x in tensors))


def augment_clips(sample: Mapping[str, Tensor]) -> dict[str, Tensor]:
    """Return `img`, `flow`, `features`, `gt` and `valid` of a batch (B, T, ...), augmented.

    The flow becomes vectors at half the size. `ignore` is returned too, if the batch has it.
    """
    vectors = motion_cues.to_vectors(sample["flow"].flatten(0, 1))
    camera = camera_flow(vectors)
    camera, residual = (x.unflatten(0, sample["img"].shape[:2]) for x in (camera, vectors - camera))
    gt = sample["gt"]
    ignore = sample["ignore"].to(gt.dtype) if "ignore" in sample else torch.zeros_like(gt)
    parts = zip(sample["img"], sample["features"], camera, residual, gt, ignore, strict=True)
    originals = [Clip(*tensors) for tensors in parts]
    clips = []
    valid = sample["valid"].clone()
    for number, clip in enumerate(originals):
        if len(originals) > 1 and _sample_uniform(0, 1) < PASTE_SHARE:
            clip = _paste_object(clip, originals[number - 1])
            valid[number] &= sample["valid"][number - 1]
        clips.append(_jitter_colors(_vary_motion(_crop_randomly(clip))))
    void = {"ignore": torch.stack([clip.ignore for clip in clips])} if "ignore" in sample else {}
    return void | {
        "img": torch.stack([clip.img for clip in clips]),
        "flow": torch.stack([clip.camera + clip.residual for clip in clips]),
        "features": torch.stack([clip.features for clip in clips]),
        "gt": torch.stack([clip.gt for clip in clips]),
        "valid": valid,
    }


def _sample_uniform(low: float, high: float) -> float:
    return low + (high - low) * float(torch.rand(()))


def _crop_randomly(clip: Clip) -> Clip:
    height, width = clip.features.shape[-2:]
    # an even number of tokens, as the network halves them once more
    rows = 2 * math.ceil(height * CROP_SHARE[0] / 2 - 1e-6)
    columns = 2 * math.ceil(width * CROP_SHARE[1] / 2 - 1e-6)
    top = int(torch.randint(height - rows + 1, ()))
    left = int(torch.randint(width - columns + 1, ()))
    return clip.crop(top, left, rows, columns)


def _vary_motion(clip: Clip) -> Clip:
    """Let time run backwards in half of the clips, and vary the speed relative to the camera's."""
    direction = 1 if _sample_uniform(0, 1) < 0.5 else -1
    gain = math.exp(_sample_uniform(-0.5, 0.5))
    return replace(clip, camera=direction * clip.camera, residual=direction * gain * clip.residual)


def _jitter_colors(clip: Clip) -> Clip:
    """Shuffle and scale the colour channels, so that the stem learns edges and not colours."""
    channels = [clip.img[:, n] * _sample_uniform(*GAIN_RANGE) for n in torch.randperm(3).tolist()]
    return replace(clip, img=torch.stack(channels, 1))


def _paste_object(clip: Clip, donor: Clip) -> Clip:
    """Return `clip` with the object of `donor`. One of both moves, in front; the other rests."""
    height, width = clip.features.shape[-2:]
    top = round(height * _sample_uniform(-MAX_SHIFT[0], MAX_SHIFT[0]))
    left = round(width * _sample_uniform(-MAX_SHIFT[1], MAX_SHIFT[1]))
    speed_ratio = _measure_speed(clip) / _measure_speed(donor)
    donor = donor.crop(top, left, height, width)
    own_motion = clip.residual
    pasted_motion = donor.residual * speed_ratio
    damping = _sample_uniform(0, MAX_DISTRACTOR_SPEED)
    if _sample_uniform(0, 1) < SWAP_SHARE:
        pasted = donor.gt
        gt = donor.gt
        own_motion = torch.lerp(own_motion, damping * own_motion, _spread_mask(clip.gt))
        flow_weight = _spread_mask(pasted)
    else:
        pasted = donor.gt * (1 - clip.gt)
        gt = clip.gt
        pasted_motion = damping * pasted_motion
        flow_weight = F.avg_pool2d(pasted, 2)
    token_weight = F.avg_pool2d(pasted, pasted.shape[-1] // width).sqrt()
    return Clip(
        img=torch.lerp(clip.img, donor.img, pasted),
        features=torch.lerp(clip.features, donor.features, token_weight),
        camera=clip.camera,
        residual=torch.lerp(own_motion, pasted_motion, flow_weight),
        gt=gt,
        ignore=clip.ignore * (1 - pasted),
    )


def _measure_speed(clip: Clip) -> Tensor:
    return motion_cues.measure_speeds(clip.residual)[1] + motion_cues.NOISE_FLOOR


def _spread_mask(mask: Tensor) -> Tensor:
    """Return a mask at half its size, widened softly, as estimated flow bleeds over edges."""
    widened = F.max_pool2d(F.avg_pool2d(mask, 8), 3, 1, 1)
    return F.interpolate(widened, scale_factor=4, mode="bilinear")
