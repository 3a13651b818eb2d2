"""The mask of a frame between two keyframes, by warping theirs along the optical flow.

Flow is wrong where it matters most: at object boundaries and fast limbs. So each keyframe is warped
in several ways, and each pixel averages these candidates, weighted by their photometric error.

Legend: H W rows and columns of a frame, h w those of its flow, S pixels along the crop.
"""

from collections.abc import Iterator, Mapping

import cv2
import torch
import torch.nn.functional as F
from torch import Tensor

from vsodpipe.models.networks._motion.camera import grid_sample, warp
from vsodpipe.models.networks._motion.temporal import Shot
from vsodpipe.models.networks._objects.masks import (
    MAX_LOGIT,
    Crop,
    bounding_box,
    crop_around,
    paste_crop,
)

CROP_SIDE = 192
"""Pixels along the crop in which the candidates are compared."""
CROP_MARGIN = 1.2
"""Size of that crop, relative to where the object may be."""
FLOW_TOLERANCE = 3
"""Pixels of the crop by which the flow may be wrong; shifts by so much are candidates, too."""
COLOUR_NOISE = 3 / 255
"""Colours that differ by less are alike."""


def locate_object(shot: Shot, t: int, ends: Mapping[int, Tensor]) -> tuple[Tensor, Crop]:
    """Return where the object may be in frame `t`: a mask (h, w), and a crop.

    `ends` has the logits (H, W) of the keyframes before and after it, by frame number.
    """
    (first, earlier), (last, later) = ends.items()
    mask = shot.warp(earlier, first, t).maximum(shot.warp(later, last, t)) > 0
    # the flow loses an occluded object, so it may also have moved in a straight line
    boxes = [bounding_box(logits > 0) for logits in (earlier, later) if logits.max() > 0]
    boxes = boxes or [bounding_box(later > 0)]
    linear_box = boxes[0].lerp(boxes[-1], (t - first) / (last - first))
    return mask, crop_around(torch.cat((bounding_box(mask), linear_box)), shot.size, CROP_MARGIN)


def interpolate_mask(shot: Shot, t: int, ends: Mapping[int, Tensor]) -> Tensor:
    """Return the logits (H, W) of frame `t`; `ends` is as in `locate_object`."""
    mask, crop = locate_object(shot, t, ends)
    if not mask.any():
        return shot.img.new_full(shot.size, -MAX_LOGIT)
    grid = _make_grid(crop, shot)
    img = _sample(shot.img[t], grid)
    total, weights = torch.zeros_like(img[:2])
    for keyframe, logits in ends.items():
        flow = 2 * shot.flow_between(t, keyframe) / img.new_tensor(mask.shape[::-1]).view(2, 1, 1)
        # each candidate is (4, S, S): the colours and the logits of the keyframe
        by_flow, by_translation = (
            torch.cat([_sample(part, grid + offset) for part in (shot.img[keyframe], logits[None])])
            for offset in (_sample(flow, grid).movedim(0, 2), flow[:, mask].median(1).values)
        )
        nearness = 1 / abs(t - keyframe)
        for candidate in (*_shift_around(by_flow), _align(by_translation, img)):
            weight = _photometric_weight(candidate[:3], img)
            total.addcmul_(weight, candidate[3], value=nearness)
            weights.add_(weight, alpha=nearness)
    return paste_crop(total / weights, crop, shot.size)


def _make_grid(crop: Crop, shot: Shot) -> Tensor:
    """Return the positions (S, S, 2) in -1..1 of the pixels of a `crop`."""
    steps = (torch.arange(CROP_SIDE, device=shot.img.device) + 0.5) / CROP_SIDE
    y, x = (
        2 * (part.start + steps * (part.stop - part.start)) / side - 1
        for part, side in zip(crop, shot.size, strict=True)
    )
    return torch.stack(torch.meshgrid(x, y, indexing="xy"), -1)


def _sample(image: Tensor, grid: Tensor) -> Tensor:
    """Return (C, S, S) of an `image` at `grid` (S, S, 2) in -1..1."""
    return grid_sample(image[None], grid[None])[0]


def _shift_around(candidate: Tensor) -> Iterator[Tensor]:
    """Yield a `candidate` as it is, and shifted by `FLOW_TOLERANCE` in all four directions."""
    step = FLOW_TOLERANCE
    padded = F.pad(candidate, (step,) * 4, mode="replicate")
    for down, right in ((0, 0), (step, 0), (-step, 0), (0, step), (0, -step)):
        yield padded.narrow(1, step + down, CROP_SIDE).narrow(2, step + right, CROP_SIDE)


def _align(candidate: Tensor, img: Tensor) -> Tensor:
    """Warp a `candidate` onto `img` by a DIS flow between these two crops."""
    target, source = ((255 * x[:3].mean(0)).byte().cpu().numpy() for x in (img, candidate))
    dis = cv2.DISOpticalFlow.create(cv2.DISOPTICAL_FLOW_PRESET_MEDIUM)
    dis.setPatchStride(6)
    dis.setVariationalRefinementIterations(2)
    flow = torch.from_numpy(dis.calc(target, source, None))  # type: ignore[call-overload]
    return warp(candidate[None], flow.movedim(2, 0)[None].to(candidate))[0]


def _photometric_weight(colours: Tensor, img: Tensor) -> Tensor:
    """Return 1 / error^4 for each pixel (S, S); the error is a sum of 3 channels, 9 pixels."""
    red, green, blue = (colours - img).abs_()
    error = _sum_3x3(red.add_(green).add_(blue)).add_(3 * 9 * COLOUR_NOISE)
    return error.square_().square_().reciprocal_()


def _sum_3x3(x: Tensor) -> Tensor:
    """Return the sum of 3x3 pixels; several times faster than `avg_pool2d` on a CPU."""
    x = F.pad(x[None], (1, 1, 1, 1), mode="replicate")[0]
    x = (x[:-2] + x[1:-1]).add_(x[2:])
    return (x[:, :-2] + x[:, 1:-1]).add_(x[:, 2:])
