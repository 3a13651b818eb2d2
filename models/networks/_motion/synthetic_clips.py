"""Synthetic clips from still images with masks, for the training of `motion` and `objects`.

Legend: B images and clips, H W rows and columns of an image.
"""

from collections.abc import Mapping
from typing import Any

import numpy as np
import torch
import torch.nn.functional as F
from torch import Tensor

from vsodpipe import flows
from vsodpipe.models.recipe import Stage
from vsodpipe.synthetic import moving_photo, photo, training_clip


def TRAINS_ON(stage: Stage) -> tuple[str, ...]:
    """Return the inputs that `stage` reads: still images have no flow."""
    return ("img", "flow") if stage.data.clip > 1 else ("img",)


def animate_images(
    sample: Mapping[str, Any], rendered_share: float = 0, partly_static_share: float = 0
) -> dict[str, Tensor]:
    """Return a clip of three frames for each image of a batch: `img`, `flow`, `gt` and `valid`.

    Args:
        sample: `img` (B, 1, 3, H, W) and `gt` (B, 1, 1, H, W) in 0..1, and the native `size`.
        rendered_share: Share of the clips that are rendered without an image. All are, if no image
            has an object.
        partly_static_share: Share of the clips in which only a part of the object moves.
    """
    photos = []
    for img, gt, (rows, cols) in zip(sample["img"], sample["gt"], sample["size"], strict=True):
        shape = (img.shape[-2], round(img.shape[-2] * cols / rows))
        both = F.interpolate(torch.cat((img[0], gt[0].float()))[None], shape, mode="bilinear")
        levels = (255 * both[0]).permute(1, 2, 0).byte().cpu().numpy()
        photos.append(photo(*map(np.ascontiguousarray, (levels[..., :3], levels[..., 3]))))
    objects = [cutout for cutout in photos if cutout]
    seed = int(torch.randint(2**31, ()))
    count = round(rendered_share * len(photos)) if objects else len(photos)
    scenes = [
        training_clip(seed, n) if n < count else moving_photo(seed, n, objects, partly_static_share)
        for n in range(len(photos))
    ]
    dis = flows.create("dis")
    img = torch.from_numpy(np.stack([frames for frames, _ in scenes]))
    flow = torch.from_numpy(np.stack([[*dis.clip(frames)] for frames, _ in scenes]))
    gt = torch.from_numpy(np.stack([mask for _, mask in scenes]))
    parts = {
        "img": img.movedim(-1, 2) / 255,
        # the last frame has no next one
        "flow": F.pad(flow.movedim(-1, 2), (0, 0) * 3 + (0, 1)),
        "gt": gt[:, None, None].expand(-1, 3, -1, -1, -1),
        "valid": torch.tensor([False, True, False]).expand(len(scenes), 3),
    }
    return {key: value.to(sample["img"].device) for key, value in parts.items()}
