"""Warping tensors along the flow."""

from collections.abc import Sequence
from typing import Any, Literal

import numpy as np
import torch
import torch.nn.functional as F
from numpy.typing import NDArray
from torch import Tensor

from vsodpipe.arrays import STEPS
from vsodpipe.errors import UsageError


def warp[Images: (Tensor, NDArray[Any])](
    tensor: Images,
    flow: Tensor | NDArray[Any] | Sequence[NDArray[Any]],
    *,
    mode: Literal["bilinear", "nearest"] | None = None,
    padding_mode: Literal["border", "zeros"] = "border",
) -> Images:
    """Return `tensor`, sampled where `flow` leads: pixel p gets the value at p + flow(p).

        vp.warp(img[:, 1:], flow[:, :-1])  # looks like img[:, :-1]
        vp.warp(img[:, :-1], flow_backward[:, 1:])  # looks like img[:, 1:]

    Bilinear sampling of floats is differentiable in both arguments.

    Args:
        tensor: Images, masks or features of the frames that the flow leads to: a tensor
            (..., C, H, W), or a NumPy array (..., H, W, C) or (..., H, W).
        flow: Vectors (u, v) in pixels: (..., 2, H, W), as from `FlowEstimator` and
            `VideoDataset(flow="vectors")`, or (..., H, W, 2), as from `optical_flow`.
        mode: The interpolation; by default bilinear for floats, and nearest for integers and bool.
        padding_mode: What lies outside the frame: its repeated border, or zeros.

    Returns:
        A tensor or an array, with the shape, dtype and device of `tensor`.

    Examples:
        >>> import torch
        >>> import vsodpipe as vp
        >>> following = torch.tensor([[[0, 0, 7]]])
        >>> flow = torch.tensor([[[1.0, 1.0, 1.0]], [[0.0, 0.0, 0.0]]])  # a pixel to the right
        >>> vp.warp(following, flow, padding_mode="zeros").tolist()
        [[[0, 7, 0]]]
    """
    if mode not in (None, "bilinear", "nearest"):
        raise UsageError(f"mode: expected 'bilinear' or 'nearest', got {mode!r}.")
    if padding_mode not in ("border", "zeros"):
        raise UsageError(f"padding_mode: expected 'border' or 'zeros', got {padding_mode!r}.")
    vectors = _convert_flow(flow)
    if isinstance(tensor, np.ndarray):
        return _warp_array(tensor, vectors.detach().cpu(), mode, padding_mode)
    if isinstance(tensor, Tensor) and not isinstance(flow, Tensor):
        vectors = vectors.to(tensor.device)
        if vectors.ndim == 3:  # `optical_flow` has no batches
            vectors = vectors.expand(*tensor.shape[:-3], -1, -1, -1)
    return _warp_tensor(tensor, vectors, mode, padding_mode)


def _convert_flow(flow: Any) -> Tensor:
    """Return vectors in either layout as a tensor (..., 2, H, W). Raises UsageError."""
    is_array = isinstance(flow, np.ndarray) or (
        isinstance(flow, list) and bool(flow) and isinstance(flow[0], np.ndarray)
    )
    vectors = torch.from_numpy(np.array(flow, order="C")) if is_array else flow
    if not isinstance(vectors, Tensor) or vectors.ndim < 3:
        got = tuple(vectors.shape) if isinstance(vectors, Tensor) else type(flow).__name__
        raise UsageError(
            f"flow: expected a tensor (..., 2, H, W) or an array (..., H, W, 2), got {got}. Of "
            "optical_flow, pass one result or list(flows); of both directions, pass one."
        )
    shape = tuple(vectors.shape)
    if shape[-1] == 2 and (is_array or shape[-3] != 2):
        vectors = vectors.movedim(-1, -3)
    if vectors.shape[-3] != 2 or not vectors.is_floating_point():
        remedy = "VideoDataset(flow='vectors') gives them."
        if vectors.dtype == torch.int16:
            remedy = f"For the vectors of a Store, pass flow / {STEPS}."
        raise UsageError(
            f"flow: expected float vectors (..., 2, H, W), got {vectors.dtype} {shape}. {remedy}"
        )
    return vectors


def _warp_array(
    array: NDArray[Any], flow: Tensor, mode: str | None, padding_mode: str
) -> NDArray[Any]:
    """Warp an array with its channels last, or without any."""
    pixels = (*flow.shape[:-3], *flow.shape[-2:])
    if pixels not in (array.shape, array.shape[:-1]):
        raise UsageError(
            f"tensor: expected an array of the flow's shape, {pixels}, with any channels last, got "
            f"{array.shape}."
        )
    tensor = torch.from_numpy(np.array(array, order="C")).reshape(*pixels, -1).movedim(-1, -3)
    warped = _warp_tensor(tensor, flow, mode, padding_mode)
    return warped.movedim(-3, -1).contiguous().numpy().reshape(array.shape)


def _warp_tensor(tensor: Tensor, flow: Tensor, mode: str | None, padding_mode: str) -> Tensor:
    _check_tensors(tensor, flow)
    is_float = tensor.is_floating_point()
    dtype = torch.promote_types(tensor.dtype, torch.float32)  # 16 bits cannot hold positions
    if not is_float and tensor.element_size() > 2 and tensor.device.type != "mps":
        dtype = torch.float64  # float32 would change IDs above 2**24
    channels, height, width = tensor.shape[-3:]
    u, v = flow.as_subclass(Tensor).to(dtype).reshape(-1, 2, height, width).unbind(1)
    x = u + torch.arange(width, device=flow.device)
    y = v + torch.arange(height, device=flow.device)[:, None]
    if padding_mode == "border":  # grid_sample does not have it on every device
        x = x.clamp(0, width - 1)
        y = y.clamp(0, height - 1)
    warped = F.grid_sample(
        tensor.as_subclass(Tensor).to(dtype).reshape(-1, channels, height, width),
        torch.stack(((2 * x + 1) / width - 1, (2 * y + 1) / height - 1), -1),
        mode or ("bilinear" if is_float else "nearest"),
        align_corners=False,
    )
    return (warped if is_float else warped.round()).to(tensor.dtype).reshape(tensor.shape)


def _check_tensors(tensor: Tensor, flow: Tensor) -> None:
    if not isinstance(tensor, Tensor) or tensor.ndim < 3:
        got = tuple(tensor.shape) if isinstance(tensor, Tensor) else type(tensor).__name__
        raise UsageError(
            f"tensor: expected a torch tensor (..., C, H, W) or a NumPy array, got {got}. Pass a "
            "mask (H, W) as mask[None], and a list or a PIL image as np.array(images)."
        )
    if tensor.shape[:-3] != flow.shape[:-3] or tensor.shape[-2:] != flow.shape[-2:]:
        raise UsageError(
            f"tensor: expected the shape of flow, {tuple(flow.shape)}, with any number of "
            f"channels, got {tuple(tensor.shape)}."
        )
    if tensor.device != flow.device:
        raise UsageError(f"flow: is on {flow.device}. Move it to {tensor.device}, like tensor.")
