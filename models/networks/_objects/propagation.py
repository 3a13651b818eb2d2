"""Maps of the frames between two key frames.

Flow is wrong where it matters most: at the outline, and at fast limbs. So each pixel is looked up
in both key frames in several ways, and those count most that find its colours there.

Legend: H W rows and columns of a frame, S pixels along the crop that is compared.
"""

from collections.abc import Mapping

import cv2
import torch
import torch.nn.functional as F
from torch import Tensor

from vsodpipe.models.networks._motion.camera import sample, warp
from vsodpipe.models.networks._motion.components import SURE, box, crop_around, pasted
from vsodpipe.models.networks._motion.temporal import Shot

SIDE = 192
NUDGES = ((0, 0), (3, 0), (-3, 0), (0, 3), (0, -3))
"""Pixels by which the flow may be wrong."""
NOISE = 3 / 255
"""Colours that differ by less are alike."""


def whereabouts(shot: Shot, t: int, maps: Mapping[int, Tensor]) -> tuple[Tensor, Tensor]:
    """Return where the object of two key frames may be in frame t: a mask, and corners (*, 2)."""
    (first, earlier), (last, later) = maps.items()
    mask = shot.carried(earlier, first, t).maximum(shot.carried(later, last, t)) > 0
    # the flow loses what passes behind a tree, so it may also have gone straight on
    ends = [box(logits > 0) for logits in (earlier, later) if logits.max() > 0] or [box(later > 0)]
    return mask, torch.cat((box(mask), ends[0].lerp(ends[-1], (t - first) / (last - first))))


def between(shot: Shot, t: int, maps: Mapping[int, Tensor]) -> Tensor:
    """Return the logits (H, W) of frame t, given those of the key frames before and after it."""
    mask, corners = whereabouts(shot, t, maps)
    if not mask.any():
        return shot.img.new_full(shot.size, -SURE)
    crop = crop_around(corners, shot.size, 1.2)
    steps = (torch.arange(SIDE, device=mask.device) + 0.5) / SIDE
    y, x = (
        2 * (part.start + steps * (part.stop - part.start)) / side - 1
        for part, side in zip(crop, shot.size, strict=True)
    )
    places = torch.stack(torch.meshgrid(x, y, indexing="xy"), -1)
    img = _sampled(shot.img[t], places)
    votes, weights = torch.zeros_like(img[:2])
    for key, logits in maps.items():
        way = 2 * shot.way(t, key) / img.new_tensor(mask.shape[::-1]).view(2, 1, 1)
        along_flow, as_a_whole = (
            torch.cat([_sampled(part, places + step) for part in (shot.img[key], logits[None])])
            for step in (_sampled(way, places).movedim(0, 2), way[:, mask].median(1).values)
        )
        for view, nudges in ((along_flow, NUDGES), (_aligned(as_a_whole, img), NUDGES[:1])):
            padded = F.pad(view, (3, 3, 3, 3), mode="replicate")
            for down, right in nudges:
                nudged = padded.narrow(1, 3 + down, SIDE).narrow(2, 3 + right, SIDE)
                red, green, blue = (nudged[:3] - img).abs_()
                error = _summed(red.add_(green).add_(blue)).add_(3 * 9 * NOISE)  # colours, pixels
                weight = error.square_().square_().reciprocal_()
                votes.addcmul_(weight, nudged[3], value=1 / abs(t - key))
                weights.add_(weight, alpha=1 / abs(t - key))
    return pasted(votes / weights, crop, shot.size)


def _sampled(picture: Tensor, places: Tensor) -> Tensor:
    """Return (C, S, S) of a picture at `places` (S, S, 2) in -1..1."""
    return sample(picture[None], places[None])[0]


def _aligned(view: Tensor, img: Tensor) -> Tensor:
    """Return colours and logits (4, S, S), moved by a flow of their own to fit `img`."""
    target, source = ((255 * x[:3].mean(0)).byte().cpu().numpy() for x in (img, view))
    dis = cv2.DISOpticalFlow.create(cv2.DISOPTICAL_FLOW_PRESET_MEDIUM)
    dis.setPatchStride(6)
    dis.setVariationalRefinementIterations(2)
    flow = torch.from_numpy(dis.calc(target, source, None))  # type: ignore[call-overload]
    return warp(view[None], flow.movedim(2, 0)[None].to(view))[0]


def _summed(x: Tensor) -> Tensor:
    """Return the sum of 3x3 pixels; several times faster than `avg_pool2d` on a CPU."""
    x = F.pad(x[None], (1, 1, 1, 1), mode="replicate")[0]
    x = (x[:-2] + x[1:-1]).add_(x[2:])
    return (x[:, :-2] + x[:, 1:-1]).add_(x[:, 2:])
