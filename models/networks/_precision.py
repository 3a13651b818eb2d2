"""Switching mixed precision within a network."""

import torch
from torch import Tensor


def set_autocast(tensor: Tensor, *, enabled: bool) -> torch.autocast:
    """Return `torch.autocast` for the device of `tensor`; meta tensors, as for FLOPs, have none."""
    return torch.autocast("cpu" if tensor.is_meta else tensor.device.type, enabled=enabled)
