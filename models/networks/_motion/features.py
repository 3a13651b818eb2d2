"""The input channels of the U-Net: residual flow, photometric errors, position and colour.

Legend: B clips, T frames, H W the input, h w half of that.
"""

import torch
import torch.nn.functional as F
from torch import Tensor

from vsodpipe.models.networks._motion.camera import camera_flow, warp
from vsodpipe.models.networks._motion.resizing import halve_size

REFERENCE_WIDTH = 448
"""Flow is measured in pixels of a frame of this width."""
MIN_FLOW_SCALE = 0.2
"""Pixels added to what flow is divided by, so that noise in a static frame stays small."""
PEAK_QUANTILE = 0.98
"""Residual flow and photometric errors are divided by this quantile of each frame."""

# channels of `compare_frames`
FLOW = slice(0, 2)
RESIDUAL_FLOW = slice(2, 4)
PHOTOMETRIC_ERRORS = slice(4, 6)

# channels of `build_features`
COLOUR_CHANNELS = slice(15, 18)
FEEDBACK_CHANNELS = slice(18, 20)
"""The saliency map of the previous pass, and the evidence of the colour model."""
CHANNELS = 20


def to_grey(img: Tensor) -> Tensor:
    """Map RGB (..., 3, H, W) to luma (..., 1, H, W)."""
    red, green, blue = img.chunk(3, -3)
    return (0.2989 * red).add_(green, alpha=0.587).add_(blue, alpha=0.114)


def compare_frames(source: Tensor, target: Tensor, flow: Tensor) -> Tensor:
    """Return (B, T, 6, h, w): flow, residual flow, and the photometric errors of flow and camera.

    `source` and `target` are grey frames (B, T, 1, H, W) in 0..1; `flow` (B, T, 2, h, w) leads from
    one to the other, in pixels of its own size. The resulting flow is in pixels of frames of
    `REFERENCE_WIDTH`; the errors are differences of grey levels in 0..1.
    """
    clips = flow.shape[:2]
    flow = flow.flatten(0, 1)
    source = source.flatten(0, 1)
    target = target.flatten(0, 1)
    camera = camera_flow(flow)
    errors = []
    for motion in (flow, camera):
        full_size = F.interpolate(2 * motion, scale_factor=2, mode="bilinear")
        errors.append(halve_size(warp(target, full_size).sub_(source).abs_()))
    motions = torch.cat((flow, flow - camera), 1) * (REFERENCE_WIDTH / flow.shape[-1])
    return torch.cat((motions, *errors), 1).unflatten(0, clips)


def build_features(forward: Tensor, backward: Tensor, img: Tensor, parallax: bool) -> Tensor:
    """Return the input (B, T, `CHANNELS`, h, w) of the U-Net; the `FEEDBACK_CHANNELS` are 0.

    `forward` and `backward` come from `compare_frames` with the next and the previous frame. `img`
    is (B, T, 3, h, w) in 0..1. `parallax` replaces the raw flow by `project_onto_camera_flow`. Each
    kind of channel is normalised per frame.
    """
    residual = torch.cat((forward[:, :, RESIDUAL_FLOW], backward[:, :, RESIDUAL_FLOW]), 2)
    speed = torch.hypot(residual[:, :, ::2], residual[:, :, 1::2])  # (B, T, 2, h, w)
    ranked = speed[..., ::4, ::4].flatten(2).sort(-1).values[..., None, None]
    peak_speed = ranked[:, :, int(PEAK_QUANTILE * ranked.shape[2])][:, :, None] + MIN_FLOW_SCALE
    median_speed = ranked[:, :, ranked.shape[2] // 2][:, :, None]
    if parallax:
        flow = project_onto_camera_flow(forward) / peak_speed
    else:
        flow = _standardise(forward[:, :, FLOW], 1.5, MIN_FLOW_SCALE)

    errors = torch.cat((forward[:, :, PHOTOMETRIC_ERRORS], backward[:, :, PHOTOMETRIC_ERRORS]), 2)
    ranked = errors[..., ::4, ::4].flatten(3).sort(-1).values
    peak_error = ranked[..., int(PEAK_QUANTILE * ranked.shape[-1]), None, None] + 6 / 255

    height, width = img.shape[-2:]
    y = torch.linspace(-1, 1, height, device=img.device)[:, None].expand(height, width)
    x = torch.linspace(-1, 1, width, device=img.device).expand(height, width)
    position = torch.stack((x, y)).expand(*img.shape[:2], 2, height, width)
    parts = (
        (residual / peak_speed).clamp(-2, 2),
        torch.tanh(speed / (4 * median_speed + MIN_FLOW_SCALE)),
        flow.clamp(-2, 2),
        (errors / peak_error).clamp(0, 2),
        position,
        (peak_speed.log() / 3).expand(-1, -1, 1, height, width),
        _standardise(img, 1, 8 / 255).clamp(-3, 3),
    )
    # channels last in memory, as the convolutions want it
    features = img.new_zeros((*img.shape[:2], height, width, CHANNELS)).permute(0, 1, 4, 2, 3)
    channel = 0
    for part in parts:
        features[:, :, channel : channel + part.shape[2]] = part
        channel += part.shape[2]
    return features


def project_onto_camera_flow(comparison: Tensor) -> Tensor:
    """Return the residual flow of a `comparison` along the camera's flow and across it.

    Parallax makes static objects near the camera move along it.
    """
    x, y = comparison[:, :, RESIDUAL_FLOW].unbind(2)
    camera = comparison[:, :, FLOW] - comparison[:, :, RESIDUAL_FLOW]
    right, down = (camera / (torch.hypot(*camera.split(1, 2)) + 1)).unbind(2)
    return torch.stack((x * right + y * down, y * right - x * down), 2)


def _standardise(x: Tensor, deviations: float, epsilon: float) -> Tensor:
    """Subtract the mean of each frame, and divide by so many standard `deviations`."""
    x = x - x.mean((3, 4), keepdim=True)
    return x / (deviations * x.square().mean((2, 3, 4), keepdim=True).sqrt() + epsilon)
