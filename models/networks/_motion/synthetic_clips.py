"""Photographs set in motion, for the training of `motion` and `objects`.

Legend: B photographs and clips, H W rows and columns of a photograph, h w those of a clip.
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
    """Return what training reads: of clips also the flow, of photographs only these."""
    return ("img", "flow") if stage.data.clip > 1 else ("img",)


def clips(sample: Mapping[str, Any], drawn: float = 0, still: float = 0) -> dict[str, Tensor]:
    """Return a clip for each photograph of a batch: `img`, `flow`, `gt` and `valid`.

    `img` (B, 1, 3, H, W) and `gt` (B, 1, 1, H, W) are in 0..1; `size` has the native (H, W). A
    share of the clips is `drawn` without photographs: all, if no photograph has an object. In a
    share of `still` clips, only a part of the object moves.
    """
    photos = []
    for img, gt, (rows, cols) in zip(sample["img"], sample["gt"], sample["size"], strict=True):
        shape = (img.shape[-2], round(img.shape[-2] * cols / rows))
        both = F.interpolate(torch.cat((img[0], gt[0].float()))[None], shape, mode="bilinear")
        levels = (255 * both[0]).permute(1, 2, 0).byte().cpu().numpy()
        photos.append(photo(*map(np.ascontiguousarray, (levels[..., :3], levels[..., 3]))))
    objects = [still for still in photos if still]
    seed = int(torch.randint(2**31, ()))
    count = round(drawn * len(photos)) if objects else len(photos)
    scenes = [
        training_clip(seed, n) if n < count else moving_photo(seed, n, objects, still)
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
