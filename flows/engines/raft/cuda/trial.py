"""Decide whether RAFT's Triton kernels work on a GPU.

Triton needs a C compiler and Python's headers at run time, and lacks Windows and older cards. That
it can be imported proves none of this, so one launch decides.
"""

import logging
from functools import cache

import torch
import torch.nn.functional as F

from vsodpipe.runtime import cuda
from vsodpipe.runtime.devices import is_out_of_memory, select_device

log = logging.getLogger(__name__)


@cache
def can_use_kernels(device: str, dtype: torch.dtype) -> bool:
    """Return whether the kernels give the right result on a CUDA `device`; if not, say why."""
    obstacle = cuda.find_triton_fault() or _try_kernels(device, dtype)
    if obstacle:
        _note_obstacle(obstacle)
    return not obstacle


def _try_kernels(device: str, dtype: torch.dtype) -> str:
    try:
        from vsodpipe.flows.engines.raft.cuda import kernels

        with select_device(device), torch.inference_mode():
            image = torch.arange(960.0, device=device).sin().to(dtype).view(2, 6, 10, 8)
            image = image.permute(0, 3, 1, 2)
            expected = F.instance_norm(image.float()).relu()
            kernels.normalise(image, 1e-5, True, None, image)
            is_right = torch.allclose(image.float(), expected, atol=0.02)
    except Exception as error:
        if is_out_of_memory(error):
            raise
        return cuda.describe_triton_error(error)
    return "" if is_right else f"they give a wrong result on {device}"


@cache
def _note_obstacle(obstacle: str) -> None:
    log.warning("RAFT runs without its own GPU kernels, and so more slowly, because %s.", obstacle)
