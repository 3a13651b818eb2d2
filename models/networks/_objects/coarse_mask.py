"""Step 2: a coarse mask of the whole object in each keyframe, from the head.

The head first sees every second keyframe as a whole. The nearest of these overviews tells where the
object is in a keyframe, and the head then sees a crop around it.

Legend: H W rows and columns of a frame, h w those of the motion prior.
"""

import math
from typing import NamedTuple

import torch.nn.functional as F
from torch import Tensor

from vsodpipe.models.networks import _dinov2
from vsodpipe.models.networks._motion.resizing import resize
from vsodpipe.models.networks._motion.temporal import Shot, spread_frames
from vsodpipe.models.networks._objects.crops import WHOLE_FRAME, RelativeCrop, find_zoom_crop
from vsodpipe.models.networks._objects.distractors import (
    estimate_object_speed,
    suppress_distractors,
)
from vsodpipe.models.networks._objects.head import (
    CROP_TOKENS,
    FRAME_TOKENS,
    MIN_PROBABILITY,
    Head,
    choose_token_grid,
    resize_to_grid,
    to_logits,
)
from vsodpipe.models.networks._objects.motion_prior import predict_motion_priors

KEYFRAME_STRIDE = 4
"""Distance between keyframes, counted in frames that have a motion prior."""
MAX_ZOOM_RATIO = 0.7
"""The head runs again if the next crop is smaller than this share of the last one."""
BACKGROUND_LOGIT = math.log(MIN_PROBABILITY / (1 - MIN_PROBABILITY))


class CoarsePrediction(NamedTuple):
    """What is known of a keyframe before SAM 2 sees it. The two maps of logits have one size."""

    logits: Tensor
    """Of the whole object."""
    motion_logits: Tensor
    """Of the motion prior."""
    speed: Tensor
    """One frame of `estimate_object_speed`."""

    def mean_speed(self, mask: Tensor) -> float:
        """Return the mean speed within `mask`, which has the size of `speed`; 0 if it is empty."""
        return float(self.speed[mask].sum() / mask.sum().clamp_min(1))


def predict_coarse_masks(
    head: Head, shot: Shot, skip_first: bool = False
) -> dict[int, CoarsePrediction]:
    """Choose the keyframes of a `shot`, and return the prediction of the `head` by frame number.

    `skip_first` leaves out frame 0, which the previous clip has segmented already.
    """
    speed = estimate_object_speed(shot)
    priors = predict_motion_priors(shot, speed)
    candidates = list(priors)
    keyframes = [candidates[n] for n in spread_frames(len(candidates), KEYFRAME_STRIDE)]
    overviews = {
        t: run_head(head, shot.img[t], priors[t])[0, 0] for t in keyframes[1::2] or keyframes
    }
    predictions = {}
    for t in keyframes[1:] if skip_first else keyframes:
        nearest = min(overviews, key=lambda frame: abs(frame - t))
        overview = shot.warp(overviews[nearest], nearest, t)[None]
        logits = _zoom_in(head, shot.img[t], priors[t], speed[t], overview, is_own=nearest == t)
        predictions[t] = CoarsePrediction(logits[0], to_logits(priors[t][0]), speed[t])
    return predictions


def _zoom_in(
    head: Head, img: Tensor, prior: Tensor, speed: Tensor, overview: Tensor, is_own: bool
) -> Tensor:
    """Refine the logits `overview` (1, h, w) of a frame on ever smaller crops around the object.

    `is_own` says that the overview is of this very frame, not warped from another one.
    """
    logits = suppress_distractors(overview, speed, threshold=0, fill=BACKGROUND_LOGIT)
    crop: RelativeCrop | None = find_zoom_crop((logits > 0) | (prior > 0.5)) or WHOLE_FRAME
    last_side = math.inf
    if crop is WHOLE_FRAME and is_own:  # the head has seen that already
        crop = find_zoom_crop(logits > 0)
        last_side = WHOLE_FRAME.side
    # the prior may reach far beyond the object, like waves around a swimmer
    while crop and crop.side < MAX_ZOOM_RATIO * last_side:
        logits = logits.clone()
        crop.apply(logits).copy_(run_head(head, img, prior, crop)[0])
        logits = suppress_distractors(logits, speed, threshold=0, fill=BACKGROUND_LOGIT)
        last_side = crop.side
        crop = find_zoom_crop(logits > 0)
    return logits


def run_head(head: Head, img: Tensor, prior: Tensor, crop: RelativeCrop | None = None) -> Tensor:
    """Run DINOv2 and the `head` on the frame `img` (3, H, W), or on a `crop` of it.

    Returns logits (1, 1, *, *) with the size of the motion `prior` (1, h, w), or of its crop.
    """
    tokens = FRAME_TOKENS
    if crop:
        img = crop.apply(img)
        prior = crop.apply(prior)
        tokens = CROP_TOKENS
    height, width = img.shape[-2:]
    backbone_img, head_img = resize_to_grid(img[None], choose_token_grid(height, width, tokens))
    logits = head(
        _dinov2.extract_tokens(backbone_img), head_img, resize(prior[None], head_img.shape[-2:])
    )
    return F.interpolate(logits, prior.shape[-2:], mode="bilinear")
