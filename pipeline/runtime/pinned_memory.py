"""Pinned (page-locked) host memory, with which a copy to or from a CUDA device does not block.

Some systems grant little of it, such as WSL2. After the first refusal, these functions warn and
return pageable memory for the rest of the process. That is slower, but gives the same results.
"""

import logging
import threading
from collections.abc import Callable, Sequence
from functools import cache, partial

import torch
from torch import Tensor

from vsodpipe.runtime import cuda

log = logging.getLogger(__name__)

_is_refused = False
_refusal_lock = threading.Lock()


def is_refused() -> bool:
    """Return whether the system has refused to pin memory for this process."""
    return _is_refused


def allocate_tensor(shape: Sequence[int], dtype: torch.dtype) -> Tensor:
    """Return an uninitialised host tensor, pinned if possible."""
    allocate = partial(torch.empty, shape, dtype=dtype, device="cpu")
    pinned = _try_pinning(partial(allocate, pin_memory=True))
    return allocate() if pinned is None else pinned


def pin_tensor(tensor: Tensor) -> Tensor:
    """Return a host `tensor` in pinned memory if possible, and else as it is."""
    pinned = _try_pinning(tensor.pin_memory)
    return tensor if pinned is None else pinned


@cache
def _reserve_scalars() -> None:
    """Leave blocks in torch's cache for `Tensor.item`, which fails if it cannot pin one."""
    if cuda.has_context():
        for size in (1, 2, 4, 8):
            torch.empty(size, dtype=torch.uint8, device="cpu", pin_memory=True)


def _try_pinning(pin: Callable[[], Tensor]) -> Tensor | None:
    global _is_refused
    if _is_refused:
        return None
    try:
        _reserve_scalars()
        return pin()
    except RuntimeError as error:
        with _refusal_lock:
            if not _is_refused:
                log.warning(
                    "cannot pin host memory (%s). Continuing without pinned memory, so copies "
                    "to and from the GPU are slower.",
                    str(error).strip().partition("\n")[0],
                )
            _is_refused = True
        return None
