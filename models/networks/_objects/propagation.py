"""Step 5: propagate the masks of the keyframes to all frames of a shot.

Where the masks of two keyframes disagree after warping, the flow has failed, and SAM 2 tracks the
object into the frame halfway between them. All other frames are interpolated.

Legend: T frames, H W their rows and columns.
"""

from collections.abc import Mapping
from functools import cache
from itertools import pairwise

import torch
from torch import Tensor

from vsodpipe.models.networks._motion.temporal import Shot
from vsodpipe.models.networks._objects.interpolation import interpolate_mask, locate_object
from vsodpipe.models.networks._objects.masks import iou, paste_crop
from vsodpipe.models.networks._objects.prompting import crop_map, encode_crop
from vsodpipe.models.networks._objects.sam2 import Sam
from vsodpipe.models.networks._objects.tracking import (
    Keyframe,
    find_object,
    remove_speckles,
    select_best,
)

MAX_EXTRA_KEYFRAMES = 0.13
"""Share of the frames that SAM 2 may segment in addition to the keyframes."""
MAX_INTERPOLATION_ERROR = 1.3
"""A gap is split from this estimated error on: its frames times 1 - IoU of the warped masks."""


def propagate_masks(sam: Sam, shot: Shot, keyframes: Mapping[int, Keyframe]) -> Tensor:
    """Return the logits (T, H, W) of a `shot`; its first and last frame must be `keyframes`."""
    logits = {t: keyframe.paste(shot.size) for t, keyframe in keyframes.items()}

    @cache
    def estimate_error(gap: tuple[int, int]) -> float:
        first, last = gap
        earlier, later = (shot.warp(logits[t], t, (first + last) // 2) > 0 for t in gap)
        return (last - first - 1) * float((earlier | later).any() * (1 - iou(earlier, later)))

    for _ in range(int(MAX_EXTRA_KEYFRAMES * len(shot.img))):
        gap = max(pairwise(sorted(logits)), key=estimate_error)
        if estimate_error(gap) < MAX_INTERPOLATION_ERROR:
            break
        middle = sum(gap) // 2
        logits[middle] = _track_into_gap(sam, shot, middle, {t: logits[t] for t in gap}, keyframes)

    for first, last in pairwise(sorted(logits)):
        ends = {first: logits[first], last: logits[last]}
        for t in range(first + 1, last):
            logits[t] = interpolate_mask(shot, t, ends)
    return torch.stack([logits[t] for t in sorted(logits)])


def _track_into_gap(
    sam: Sam, shot: Shot, t: int, ends: Mapping[int, Tensor], keyframes: Mapping[int, Keyframe]
) -> Tensor:
    """Return the logits (H, W) of frame `t` from SAM 2, given those at the `ends` of its gap."""
    _, crop = locate_object(shot, t, ends)
    earlier = keyframes[max(frame for frame in keyframes if frame < t)]
    later = keyframes[min(frame for frame in keyframes if frame > t)]
    references = [earlier, later, *select_best(keyframes.values())]
    logits = find_object(sam, encode_crop(sam, shot.img[t], crop), references)
    if logits is None:
        logits = crop_map(interpolate_mask(shot, t, ends), crop, shot)
    return paste_crop(remove_speckles(logits), crop, shot.size)
