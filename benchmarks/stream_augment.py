"""The augmentations of a training, written with torchvision's functionals, for `stream.py`.

This is how a training script would do them, and what `stream/transforms/augmentation.py` must
equal up to rounding and interpolation.
"""

from collections.abc import Callable
from typing import Any

import numpy as np
import torch
from torch import Tensor
from torchvision.transforms.v2 import InterpolationMode
from torchvision.transforms.v2 import functional as F

from vsodpipe.flows.colour import turned
from vsodpipe.stream.transforms.clip_tensors import AugmentParams, ClipTensors, is_vectors
from vsodpipe.stream.transforms.state import FlowColours, TransformState, use_state
from vsodpipe.stream.transforms.tensor_types import Flow


def augment(
    clip: ClipTensors,
    change: AugmentParams,
    native: tuple[int, int],
    *,
    soft: bool = False,
    **_: Any,
) -> ClipTensors:
    """Return the clip after crop, flip, rotation and colour changes, in this order."""
    stretch = clip["img"].shape[-1] * native[0] / (clip["img"].shape[-2] * native[1])
    if change.crop != (0, 0):
        sides = zip(clip["img"].shape[-2:], change.crop, native, strict=True)
        size = [max(1, side - round(cut * side / whole)) for side, cut, whole in sides]
        clip = {key: F.center_crop(value, size) for key, value in clip.items()}
    if change.flip:
        clip = {key: _apply_geometric(F.horizontal_flip, key, value) for key, value in clip.items()}
    if change.angle:
        clip = {
            key: _rotate(key, value, change.angle, stretch, soft) for key, value in clip.items()
        }
    if change.turn_flow and "flow" in clip and not is_vectors(clip["flow"]):
        images = clip["flow"].permute(0, 2, 3, 1).numpy()
        recoloured = [turned(image, mirrored=change.flip, angle=change.angle) for image in images]
        clip["flow"] = torch.from_numpy(np.stack(recoloured)).permute(0, 3, 1, 2)
    img = clip["img"]
    steps = (F.adjust_brightness, F.adjust_contrast, F.adjust_saturation, F.adjust_sharpness)
    for adjust, factor in zip(steps, change.factors, strict=True):
        if factor != 1:
            img = adjust(img, factor)
    return {**clip, "img": img}


def _apply_geometric(
    change: Callable[..., Tensor], key: str, value: Tensor, *how: Any, **more: Any
) -> Tensor:
    with use_state(TransformState(FlowColours.KEEP)):  # `augment` turns them in one step
        moved: Tensor = change(Flow(value) if key == "flow" else value, *how, **more)
    return moved.as_subclass(Tensor)


def _rotate(key: str, value: Tensor, angle: float, stretch: float, soft: bool) -> Tensor:
    """Rotate images whose scene is `stretch` times too wide, which `F.rotate` would shear."""
    cos = np.cos(np.radians(angle))
    sin = np.sin(np.radians(angle))
    inverse = np.array([[cos, -sin * stretch], [sin / stretch, cos]])
    centre = np.array(value.shape[:-3:-1]) / 2
    coefficients = [*np.column_stack([inverse, centre - inverse @ centre]).ravel().tolist(), 0, 0]
    mode = InterpolationMode.NEAREST if key == "gt" and not soft else InterpolationMode.BILINEAR
    return _apply_geometric(F.perspective, key, value, None, None, mode, coefficients=coefficients)
