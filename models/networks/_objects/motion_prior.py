"""Step 1: the motion prior, a saliency map of what moves, from the frozen network `motion`.

Legend: T frames, H W their rows and columns, h w those of the prior.
"""

from functools import cache
from itertools import pairwise
from pathlib import Path
from typing import cast

import torch
from torch import Tensor, nn
from torch.nn.utils.fusion import fuse_conv_bn_eval

from vsodpipe.io import torch_file
from vsodpipe.models.networks import motion
from vsodpipe.models.networks._motion.camera import backward_flow
from vsodpipe.models.networks._motion.resizing import resize, resize_flow
from vsodpipe.models.networks._motion.temporal import Shot, smooth_over_time, spread_frames
from vsodpipe.models.networks._objects.distractors import suppress_distractors
from vsodpipe.models.networks._objects.head import to_logits

INPUT_PIXELS = 320 * 544
"""Input size of `motion`. It is larger than in its training, which raises the recall."""
FRAME_STRIDE = 2
"""Distance between the frames that get a prior."""
TEMPORAL_SMOOTHING = 0.35
"""Weight of the neighbouring frames in the prior."""


def make_shot(img: Tensor, flow: Tensor) -> Shot:
    """Return the frames `img` (T, 3, H, W) of a shot, with their `flow` at the prior's size."""
    size = [side // 2 for side in _choose_input_size(img, INPUT_PIXELS)]
    return Shot(img, resize_flow(flow, size).contiguous())


def predict_motion_priors(shot: Shot, speed: Tensor) -> dict[int, Tensor]:
    """Return the prior (1, h, w) in 0..1 of some frames, smoothed and without distractors.

    `speed` comes from `distractors.estimate_object_speed`.
    """
    frames = spread_frames(len(shot.img), FRAME_STRIDE)
    saliency = load_motion_network(shot.img.device).predict_frames(shot, frames).sigmoid()
    priors = [
        suppress_distractors(prior, speed[t], threshold=0.5, fill=0, split_components=True)
        for t, prior in zip(frames, saliency, strict=True)
    ]
    flow = torch.stack([shot.flow_between(*pair) for pair in pairwise((*frames, frames[-1]))])
    logits = to_logits(torch.stack(priors))
    logits = smooth_over_time(logits, flow, backward_flow(flow), TEMPORAL_SMOOTHING)
    return dict(zip(frames, logits.sigmoid(), strict=True))


def predict_raw_motion(img: Tensor, flow: Tensor, pixels: int = INPUT_PIXELS) -> Tensor:
    """Return the saliency maps (T, 1, h, w) of `motion` for a clip, resized to so many `pixels`."""
    size = _choose_input_size(img, pixels)
    network = load_motion_network(img.device)
    logits: Tensor = network(resize(img, size)[None], resize_flow(flow, size)[None])["saliency"][0]
    return logits.sigmoid()


def _choose_input_size(img: Tensor, pixels: int) -> list[int]:
    """Return a size for `motion` with the aspect ratio of `img` and about so many `pixels`."""
    scale = (pixels / img.shape[-2:].numel()) ** 0.5
    return [32 * max(1, round(side * scale / 32)) for side in img.shape[-2:]]


@cache
@torch.random.fork_rng(devices=[])
def load_motion_network(device: torch.device) -> motion.Motion:
    """Return `motion` with the weights `motion_photos`, frozen; one per process and `device`."""
    saved = torch_file.load_safely(Path(motion.__file__).with_name("motion_photos.pt"))
    network = motion.build(motion.Options(**saved["stage"]["network"]))
    network.load_state_dict(saved["state_dict"])
    for layers in network.float().eval().modules():  # a fifth faster with fused batch norms
        if isinstance(layers, nn.Sequential) and isinstance(layers[1], nn.BatchNorm2d):
            layers[0] = fuse_conv_bn_eval(cast(nn.Conv2d, layers[0]), layers[1])
            layers[1] = nn.Identity()
    return network.to(device).requires_grad_(False)
