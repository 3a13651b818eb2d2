"""Step 3: SAM 2 segments a keyframe, prompted with its coarse mask.

There are two candidates: the whole coarse mask, and only its moving part. The second one wins where
the head has merged the object with a static one behind it, such as a walker with a bus.

Legend: H W rows and columns of a frame, s pixels along a map of SAM 2.
"""

from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor

from vsodpipe.models.networks._motion.resizing import resize
from vsodpipe.models.networks._motion.temporal import Shot
from vsodpipe.models.networks._objects.coarse_mask import CoarsePrediction
from vsodpipe.models.networks._objects.masks import (
    MAX_LOGIT,
    Crop,
    bounding_box,
    connected_components,
    crop_around,
    iou,
    isolate_component,
)
from vsodpipe.models.networks._objects.sam2 import ImageFeatures, Sam

SAM_INPUT_SIDE = 448
"""Pixels along the crop that SAM 2 sees."""
CROP_MARGIN = 1.25
"""Size of that crop, relative to the coarse mask."""
MAX_PROMPT_LOGIT = 5
"""The coarse logits are clamped to this before they become a prompt."""
MAX_PROMPTED_COMPONENTS = 8
"""Connected components that SAM 2 segments in a frame. The rest of a flock stays coarse."""
ANSWER_QUALITY_WEIGHT = 0.3
"""Weight of the predicted IoU in the choice among the masks that SAM 2 returns for one prompt."""

# Terms of the score of a segmentation. Its IoU with the coarse mask has the weight 1.
QUALITY_WEIGHT = 1.5
"""Weight of the IoU that SAM 2 predicts."""
MOTION_WEIGHT = 0.9
"""Weight of the IoU with the motion prior."""
PASSING_MOTION_WEIGHT = 2.0
"""The same in the choice between the candidates, if the moving part passes the rest."""
STATIC_SPEED = 0.1
"""Mean speed up to which the score is multiplied by `STATIC_SCORE_FACTOR`."""
MOVING_SPEED = 0.22
"""Mean speed from which the score counts in full."""
STATIC_SCORE_FACTOR = 0.4
"""Factor of the score of a segmentation that does not move."""

PASSING_HORIZON = 16
"""Largest distance in frames over which the moving part is compared with the rest."""
MIN_PASSING_SPEED = 0.04
"""The moving part passes the rest if it moves against it by this share of its size per frame."""
MAX_SMALL_PASSER_AREA = 0.15
"""Below this share of the coarse mask, a passing part gets a crop of its own."""
MIN_MOVING_PART_IOU = 0.55
"""IoU with the coarse mask that a moving part needs to stand for the object, unless it passes."""


class Segmentation(NamedTuple):
    """What SAM 2 makes of one keyframe alone. All maps are those of the crop, (s, s)."""

    crop: Crop
    features: ImageFeatures
    coarse: CoarsePrediction
    logits: Tensor
    quality: float
    """The IoU that SAM 2 predicts."""

    @property
    def score(self) -> float:
        """How reliable it is, from 0 to about 3.5; less if it hardly moves."""
        mask = self.logits > 0
        coarse_iou = iou(mask, self.coarse.logits > 0)
        motion_iou = iou(mask, self.coarse.motion_logits > 0)
        agreement = float(coarse_iou + MOTION_WEIGHT * motion_iou)
        speed = self.coarse.mean_speed(mask)
        factor = np.interp(speed, (STATIC_SPEED, MOVING_SPEED), (STATIC_SCORE_FACTOR, 1))
        return float(factor * (QUALITY_WEIGHT * self.quality + agreement))


def segment_keyframe(sam: Sam, shot: Shot, t: int, coarse: CoarsePrediction) -> Segmentation:
    """Segment frame `t` of the `shot`, prompted with its `coarse` prediction."""
    is_passing = _is_passing(shot, t, coarse)
    moving_part = coarse.logits.minimum(coarse.motion_logits)
    if is_passing and (moving_part > 0).sum() < MAX_SMALL_PASSER_AREA * (coarse.logits > 0).sum():
        coarse = coarse._replace(logits=moving_part)
    crop = crop_around(bounding_box(coarse.logits > 0), shot.size, CROP_MARGIN)
    features = encode_crop(sam, shot.img[t], crop)
    coarse = CoarsePrediction(*(crop_map(values, crop, shot) for values in coarse))
    logits, quality = _choose_candidate(sam, features, coarse, is_passing)
    return Segmentation(crop, features, coarse, logits, quality)


def encode_crop(sam: Sam, img: Tensor, crop: Crop) -> ImageFeatures:
    """Run the image encoder of SAM 2 on a `crop` of the frame `img` (3, H, W)."""
    return sam.encode_image(resize(img[:, *crop], (SAM_INPUT_SIDE, SAM_INPUT_SIDE)))


def crop_map(values: Tensor, crop: Crop, shot: Shot) -> Tensor:
    """Return a `crop` (s, s) of a 2D map that covers a frame of the `shot` at any size."""
    return resize(resize(values, shot.size)[crop], (SAM_INPUT_SIDE // 4, SAM_INPUT_SIDE // 4))


def _choose_candidate(
    sam: Sam, features: ImageFeatures, coarse: CoarsePrediction, is_passing: bool
) -> tuple[Tensor, float]:
    """Return logits and predicted IoU of the whole coarse mask, or of only its moving part."""
    prompt = coarse.logits.clamp(-MAX_PROMPT_LOGIT, MAX_PROMPT_LOGIT)
    whole = _segment_components(sam, features, prompt, prompt_with_mask=True)
    part = _segment_components(sam, features, prompt.minimum(coarse.motion_logits))
    logits, quality = map(torch.stack, zip(whole, part, strict=True))
    coarse_iou = iou(logits > 0, prompt > 0)
    motion_iou = iou(logits > 0, coarse.motion_logits > 0)
    motion_weight = PASSING_MOTION_WEIGHT if is_passing else MOTION_WEIGHT
    best = int((QUALITY_WEIGHT * quality + coarse_iou + motion_weight * motion_iou).argmax())
    if not is_passing and coarse_iou[1] < MIN_MOVING_PART_IOU:  # only the neck of a swan
        best = 0
    return logits[best], float(quality[best])


def _segment_components(
    sam: Sam, features: ImageFeatures, coarse_logits: Tensor, *, prompt_with_mask: bool = False
) -> tuple[Tensor, Tensor]:
    """Prompt SAM 2 with the box of each connected component of `coarse_logits` (s, s).

    Returns the logits of their union, and the predicted IoU, averaged by area.
    """
    coarse_mask = coarse_logits > 0
    union = torch.full_like(coarse_logits, -MAX_LOGIT)
    quality = coarse_logits.new_zeros(())
    for number, component in enumerate(connected_components(coarse_mask)):
        logits = 2 * isolate_component(coarse_logits, component)
        if number < MAX_PROMPTED_COMPONENTS:
            mask_prompt = logits if prompt_with_mask else None
            masks = sam.segment_box(features, bounding_box(component), mask_prompt)
            scores = iou(masks.logits > 0, component) + ANSWER_QUALITY_WEIGHT * masks.quality
            best = scores.argmax()
            logits = masks.logits[best]
            quality += masks.quality[best] * component.sum() / coarse_mask.sum()
        union = union.maximum(logits)
    return union.clamp_max(MAX_LOGIT), quality


def _is_passing(shot: Shot, t: int, coarse: CoarsePrediction) -> bool:
    """Return whether the moving part of a coarse mask passes its rest, as a walker passes a bus.

    A head that turns stays with its body.
    """
    mask = resize(coarse.logits, shot.flow.shape[-2:]) > 0
    moving = resize(coarse.motion_logits, shot.flow.shape[-2:]) > 0
    part = mask & moving
    rest = mask & ~moving
    if not (part.any() and rest.any()):
        return False
    ends = max(t - PASSING_HORIZON, 0), min(t + PASSING_HORIZON, len(shot.img) - 1)
    farthest = max(ends, key=lambda frame: abs(frame - t))
    flow = shot.flow_between(t, farthest)
    relative_flow = flow[:, part] - flow[:, rest].median(1, keepdim=True).values
    distance = relative_flow.norm(dim=0).median()
    return bool(distance > MIN_PASSING_SPEED * abs(farthest - t) * part.sum().sqrt())
