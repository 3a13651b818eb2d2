"""Warping tensors along the flow."""

from typing import Literal

import torch
import torch.nn.functional as F
from torch import Tensor

from vsodpipe.errors import UsageError


def warp(
    tensor: Tensor,
    flow: Tensor,
    *,
    mode: Literal["bilinear", "nearest"] | None = None,
    padding_mode: Literal["border", "zeros"] = "border",
) -> Tensor:
    """Return `tensor`, sampled where `flow` leads: pixel p gets the value at p + flow(p).

        vp.warp(img[:, 1:], flow[:, :-1])  # looks like img[:, :-1]
        vp.warp(img[:, :-1], flow_backward[:, 1:])  # looks like img[:, 1:]

    Bilinear sampling of floats is differentiable in both arguments.

    Args:
        tensor: Images, masks or features of the frames that the flow leads to, (..., C, H, W).
        flow: Vectors (u, v) in pixels, (..., 2, H, W), as from `VideoDataset(flow="vectors")`.
        mode: The interpolation; by default bilinear for floats, and nearest for integers and bool.
        padding_mode: What lies outside the frame: its repeated border, or zeros.

    Returns:
        A tensor with the shape, dtype and device of `tensor`.

    Raises:
        UsageError: If `flow` is a flow image, or if the shapes or devices differ.

    Examples:
        >>> import torch
        >>> import vsodpipe as vp
        >>> following = torch.tensor([[[0, 0, 7]]])
        >>> flow = torch.tensor([[[1.0, 1.0, 1.0]], [[0.0, 0.0, 0.0]]])  # a pixel to the right
        >>> vp.warp(following, flow, padding_mode="zeros").tolist()
        [[[0, 7, 0]]]
    """
    _check_tensors(tensor, flow)
    if mode not in (None, "bilinear", "nearest"):
        raise UsageError(f"mode: expected 'bilinear' or 'nearest', got {mode!r}.")
    if padding_mode not in ("border", "zeros"):
        raise UsageError(f"padding_mode: expected 'border' or 'zeros', got {padding_mode!r}.")
    is_float = tensor.is_floating_point()
    dtype = torch.promote_types(tensor.dtype, torch.float32)  # 16 bits cannot hold positions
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
    for name, value in {"tensor": tensor, "flow": flow}.items():
        if not isinstance(value, Tensor) or value.ndim < 3:
            got = tuple(value.shape) if isinstance(value, Tensor) else type(value).__name__
            raise UsageError(f"{name}: expected a torch tensor (..., C, H, W), got {got}.")
    if flow.shape[-3] != 2 or not flow.is_floating_point():
        raise UsageError(
            f"flow: expected float vectors (..., 2, H, W), got {flow.dtype} {tuple(flow.shape)}. "
            "VideoDataset(flow='vectors') gives them."
        )
    if tensor.shape[:-3] != flow.shape[:-3] or tensor.shape[-2:] != flow.shape[-2:]:
        raise UsageError(
            f"tensor: expected the shape of flow, {tuple(flow.shape)}, with any number of "
            f"channels, got {tuple(tensor.shape)}."
        )
    if tensor.device != flow.device:
        raise UsageError(f"flow: is on {flow.device}. Move it to {tensor.device}, like tensor.")
