"""Checking and converting the frames of `FlowEstimator`.

Only `check_range` and `to_image` wait for a device.
"""

import math
from collections.abc import Sequence
from typing import Any

import numpy as np
import torch
import torch.nn.functional as F
from PIL.Image import Image as PilImage
from torch import Tensor

from vsodpipe.errors import UsageError
from vsodpipe.flows.interface import DIRECTIONS, Image
from vsodpipe.io.image_arrays import round_range

RANGE_MARGIN = 0.25
"""Share of their range by which values may leave it, as after bicubic resizing or added noise."""
MIN_USED_RANGE = 0.01
"""Frames that vary within less than this share of their range probably have another range."""
MIN_FILLED_RANGE = 0.25
"""Share of a usual range that values must span for it to be proposed instead of their own."""
USUAL_RANGES = ((0, 1), (-1, 1), (0, 255))

Range = tuple[float, float]
"""The values of black and of white."""


def parse_range(value_range: Any) -> Range:
    """Return the argument `value_range` as floats. Raises UsageError."""
    try:
        black, white = map(float, value_range)
    except TypeError, ValueError:
        black = white = math.nan
    if not -math.inf < black < white < math.inf:
        raise UsageError(
            "value_range: expected the values of black and white, such as (0, 1), (-1, 1) or "
            f"(0, 255), got {value_range!r}."
        )
    return black, white


def check_frames(first: Any, second: Any) -> list[Tensor]:
    """Return the one or two arguments of a call as plain tensors. Raises UsageError."""
    given = {"clips": first} if second is None else {"first": first, "second": second}
    tensors = [_convert_frames(name, frames) for name, frames in given.items()]
    if second is None and first.ndim == 3:
        raise UsageError(
            f"clips: expected several frames, got the single frame {tuple(first.shape)}. For a "
            "pair, call estimate(first, second)."
        )
    if second is not None and isinstance(first, Tensor) != isinstance(second, Tensor):
        raise UsageError(
            "first, second: expected two tensors or two arrays. Convert the array with "
            "torch.tensor(array.copy()).movedim(-1, -3)."
        )
    if second is not None and first.shape != second.shape:
        is_tensor = isinstance(first, Tensor)
        repeated = (
            "frame.expand_as(frames)" if is_tensor else "np.broadcast_to(frame, frames.shape)"
        )
        raise UsageError(
            f"second: expected the shape of first, {tuple(first.shape)}, got "
            f"{tuple(second.shape)}. To pair one frame with many, pass {repeated}."
        )
    if tensors[0].device != tensors[-1].device:
        raise UsageError(f"second: is on {second.device}. Move it to {first.device}, like first.")
    return tensors


def _convert_frames(name: str, frames: Any) -> Tensor:
    """Return a tensor, or an array with its channels last, as a plain tensor (..., C, H, W)."""
    if not isinstance(frames, np.ndarray):
        _check_tensor(name, frames)
        return frames.as_subclass(Tensor).detach()
    shape = frames.shape
    if len(shape) < 3 or shape[-1] not in (1, 3) or 0 in shape[-3:]:
        remedy = f"For grey frames, pass {name}[..., None]."
        if shape[-1:] == (4,):
            remedy = f"For RGBA, pass {name}[..., :3]."
        elif shape[-3:-2] == (3,):
            remedy = f"Pass np.moveaxis({name}, -3, -1)."
        raise UsageError(f"{name}: expected an array (..., H, W, 3), got {shape}. {remedy}")
    if frames.dtype != np.uint8 and frames.dtype.kind != "f":
        raise UsageError(
            f"{name}: expected uint8 or floats, got {frames.dtype}. For levels of 0 to 255, pass "
            f"{name}.astype(np.uint8)."
        )
    dtype = np.uint8 if frames.dtype == np.uint8 else np.float32
    # a copy, since torch takes neither reversed views nor read-only arrays
    return torch.from_numpy(np.array(frames, dtype, order="C")).movedim(-1, -3)


def _check_tensor(name: str, frames: Any) -> None:
    expected = f"{name}: expected a tensor (..., 3, H, W), got"
    if not isinstance(frames, Tensor):
        remedy = "For files, and for frames one by one, use vp.optical_flow(video)."
        if isinstance(frames, PilImage):
            remedy = f"Pass np.array({name})."
        elif isinstance(frames, str) and frames in DIRECTIONS:
            remedy = f"Pass direction={frames!r}."
        elif isinstance(frames, list | tuple) and frames and isinstance(frames[0], Tensor):
            remedy = f"Pass torch.stack({name})."
        elif isinstance(frames, list | tuple) and frames and isinstance(frames[0], np.ndarray):
            remedy = f"Pass np.stack({name})."
        raise UsageError(f"{expected} {type(frames).__name__}. {remedy}")
    shape = tuple(frames.shape)
    if len(shape) < 3 or shape[-3] not in (1, 3) or 0 in shape[-2:]:
        remedy = f"For grey frames, pass {name}.unsqueeze(-3)."
        if shape[-1:] == (3,):
            remedy = f"Pass {name}.movedim(-1, -3)."
        elif shape[-4:-3] == (3,):
            remedy = f"For clips (..., 3, T, H, W), pass {name}.transpose(-4, -3)."
        raise UsageError(f"{expected} {shape}. {remedy}")
    if frames.dtype != torch.uint8 and not frames.is_floating_point():
        raise UsageError(
            f"{name}: expected uint8 or floats, got {frames.dtype}. For levels of 0 to 255, pass "
            f"{name}.byte()."
        )


def check_range(floats: Sequence[Tensor], value_range: Range) -> None:
    """Raise UsageError for values far outside `value_range`, or that hardly use it.

    Frames with NaN or infinity do not count, unless there are no others.
    """
    pixels = (-3, -2, -1)
    extremes = torch.cat(
        [
            torch.stack([frames.amin(pixels), frames.amax(pixels)], -1).view(-1, 2).float()
            for frames in floats
        ]
    ).cpu()
    extremes = extremes[extremes.isfinite().all(1)]
    if not len(extremes):
        raise UsageError("frames: expected finite values, got NaN or infinity.")
    low, high = (float(value) for value in extremes.aminmax())
    black, white = value_range
    found = f"frames: expected values in {black:g}..{white:g}, got {low:.3g} to {high:.3g}."
    fitting = [
        usual
        for usual in USUAL_RANGES
        if _is_within(low, high, usual) and not _is_narrow(low, high, usual)
    ]
    if not _is_within(low, high, value_range):
        if fitting and high - low >= MIN_FILLED_RANGE * (fitting[0][1] - fitting[0][0]):
            raise UsageError(f"{found} Create the FlowEstimator with value_range={fitting[0]}.")
        remedy = "Undo a normalisation by mean and std with frames * std + mean, or create"
        black, white = round_range(low, high)
        raise UsageError(
            f"{found} {remedy if low < 0 else 'Create'} the FlowEstimator with "
            f"value_range=({black:.12g}, {white:.12g})."
        )
    if fitting and _is_narrow(low, high, value_range) and not _are_dark_levels(floats, high):
        raise UsageError(
            f"{found} Create the FlowEstimator with value_range={fitting[0]}. If the frames are "
            "really almost uniform, pass them as uint8."
        )


def _are_dark_levels(floats: Sequence[Tensor], high: float) -> bool:
    """Return whether frames have only the lowest few whole levels, as at the start of a fade."""
    is_dark = high <= MIN_USED_RANGE * 255 + 1
    return is_dark and not any(frames.nan_to_num().frac().any() for frames in floats)


def _is_within(low: float, high: float, value_range: Range) -> bool:
    black, white = value_range
    margin = RANGE_MARGIN * (white - black)
    return black - margin <= low and high <= white + margin


def _is_narrow(low: float, high: float, value_range: Range) -> bool:
    black, white = value_range
    return high - low < MIN_USED_RANGE * (white - black)


def to_image(frame: Tensor) -> Image:
    """Return a frame (3, H, W), uint8 or floats in 0..1, as a new uint8 array (H, W, 3)."""
    if frame.is_floating_point():
        frame = (frame.clamp(0, 1) * 255).round().byte()
    return frame.permute(1, 2, 0).cpu().numpy().copy()


def shrink_frames(frames: Tensor, size: tuple[int, int]) -> Tensor:
    """Return frames (B, 3, H, W) at `size`, averaged by area as in `Resized`.

    torch's own mode `area` ignores by how much a pixel is covered, which would shift the frame.
    """
    if frames.shape[2:] == size:
        return frames
    shrunk = _shrink_rows(_shrink_rows(frames, size[0]).mT, size[1]).mT
    return shrunk.round().byte() if frames.dtype == torch.uint8 else shrunk


def _shrink_rows(frames: Tensor, count: int) -> Tensor:
    batch, channels, height, width = frames.shape
    ratio = height / count
    starts = torch.arange(count, dtype=torch.float32, device=frames.device) * ratio
    total = starts.new_zeros(batch, channels, count, width)
    for offset in range(math.ceil(ratio) + 1):
        rows = starts.floor() + offset
        covered = ((rows + 1).minimum(starts + ratio) - rows.maximum(starts)).clamp(min=0)
        values = frames.index_select(2, rows.long().clamp(max=height - 1))
        total += values * (covered / ratio)[:, None]
    return total


def enlarge_flow(flow: Tensor, size: tuple[int, int]) -> Tensor:
    """Return `flow`, (2, h, w), resized and rescaled to `size`, as in `Resized`."""
    _, height, width = flow.shape
    if (height, width) == size:
        return flow
    u, v = F.interpolate(flow[None], size, mode="bilinear", align_corners=False)[0]
    return torch.stack([u * (size[1] / width), v * (size[0] / height)])
