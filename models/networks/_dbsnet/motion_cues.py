"""From flow images to motion cues: what moves on its own, whatever the engine and the speed.

A flow image is normalised per frame, so only directions and relative speeds are known. All cues are
therefore free of scale.

Legend: N frames, h w rows and columns of the flow, r c those of the tokens, C their channels.
"""

import math

import torch
import torch.nn.functional as F
from torch import Tensor

from vsodpipe.models.networks._motion.camera import camera_flow

HUES_PER_SECTOR = (15, 6, 4, 11, 13, 6)
"""Steps of the Middlebury colour wheel from red to yellow, green, cyan, blue, magenta and red."""
NOISE_FLOOR = 0.01
"""Speed that counts as noise, as a share of the fastest motion of a frame: about 2 grey levels."""
CUE_CHANNELS = 6
"""Channels that `compute_cues` returns."""
AFFINITY_TEMPERATURES = (0.05, 0.15)
"""Softmax temperatures of `spread_motion`: over parts of an object, and over whole objects."""


def decode_flow_image(image: Tensor) -> Tensor:
    """Map flow images (N, 3, h, w) in 0..1 to vectors (N, 2, h, w) in the unit disc."""
    red, green, blue = image.float().unbind(1)
    brightest = torch.maximum(torch.maximum(red, green), blue)
    chroma = brightest - torch.minimum(torch.minimum(red, green), blue)
    scale = chroma.clamp_min(1e-6)
    hue = torch.where(brightest == green, (blue - red) / scale + 2, (red - green) / scale + 4)
    hue = torch.where(brightest == red, ((green - blue) / scale) % 6, hue)  # in sectors, 0..6
    position = torch.zeros_like(hue)
    for sector, steps in enumerate(HUES_PER_SECTOR):
        position += steps * (hue - sector).clamp(0, 1)
    angle = position * (2 * math.pi / (sum(HUES_PER_SECTOR) - 1))
    speed = chroma / brightest.clamp_min(1e-6)
    return torch.stack((speed * angle.cos(), speed * angle.sin()), 1)


def to_vectors(flow: Tensor) -> Tensor:
    """Map flow images (N, 3, H, W) to vectors (N, 2, H / 2, W / 2); vectors stay as they are."""
    return decode_flow_image(F.avg_pool2d(flow, 2)) if flow.shape[1] == 3 else flow.float()


def measure_speeds(flow: Tensor) -> tuple[Tensor, Tensor]:
    """Return the median speed and the 99th percentile of each frame, both (N, 1, 1, 1)."""
    sparse = flow[..., ::4, ::4]
    ranked = torch.hypot(sparse[:, 0], sparse[:, 1]).flatten(1).sort(1).values[..., None, None]
    count = ranked.shape[1]
    return ranked[:, count // 2, None], ranked[:, int(0.99 * count), None]


def compute_cues(flow: Tensor) -> Tensor:
    """Map flow vectors (N, 2, h, w) to (N, CUE_CHANNELS, h, w).

    The residual is the flow less the camera's. The channels are its speed relative to the fastest
    and to the typical one, its x and y, and its parts along and across the camera's flow. Parallax
    is along the camera's flow, so the last two tell near objects at rest from moving ones.
    """
    camera = camera_flow(flow)
    residual = flow - camera
    typical, fastest = measure_speeds(residual)
    x, y = (residual / (fastest + NOISE_FLOOR)).clamp(-1.5, 1.5).split(1, 1)
    speed = torch.hypot(*residual.split(1, 1))
    right, down = (camera / (torch.hypot(*camera.split(1, 1)) + 0.1)).split(1, 1)
    cues = (
        torch.hypot(x, y),
        torch.tanh(speed / (5 * typical + 2 * NOISE_FLOOR)),
        x,
        y,
        x * right + y * down,
        (y * right - x * down).abs(),
    )
    return torch.cat(cues, 1)


def spread_motion(speed: Tensor, tokens: Tensor) -> Tensor:
    """Return the mean speed of what looks like each token, (N, 2 per temperature, r, c).

    `speed` (N, 2, r, c) has the first two cues, `tokens` are (N, C, r, c). This carries the motion
    of a limb to the whole body, and averages away errors of the flow in the background.
    """
    tokens = tokens.flatten(2).float()
    tokens = F.normalize(tokens - tokens.mean(2, keepdim=True), dim=1)
    similarity = tokens.mT @ tokens
    values = speed.flatten(2).mT
    spread = [(similarity / scale).softmax(2) @ values for scale in AFFINITY_TEMPERATURES]
    return torch.cat(spread, 2).mT.unflatten(2, speed.shape[2:])
