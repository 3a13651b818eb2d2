"""An in-memory cache of slow results of training, for images that come again in later epochs."""

import hashlib
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import is_dataclass, replace
from typing import Any

import torch
from torch import Tensor

MAX_IMAGES = 2000
"""Images whose results are kept, 2 MB each for `objects`. The oldest go first."""
_results: OrderedDict[bytes, tuple[int, Any]] = OrderedDict()


def get_or_compute[Result](img: Tensor, compute: Callable[[], Result]) -> Result:
    """Return the result of `compute` for a batch of images `img` (N, ...).

    Its random numbers depend on `img` alone, so that a resumed training gets the same result.
    Results are kept in host memory, and returned on the device of `img`.
    """
    key = hashlib.blake2b(img.cpu().numpy().tobytes(), digest_size=16).digest()
    if key not in _results:
        with torch.random.fork_rng(devices=[]):
            torch.random.default_generator.manual_seed(int.from_bytes(key[:4]))
            _results[key] = len(img), _move_tensors(compute(), torch.device("cpu"))
        while sum(count for count, _ in _results.values()) > max(MAX_IMAGES, len(img)):
            _results.popitem(last=False)
    result: Result = _move_tensors(_results[key][1], img.device)
    return result


def _move_tensors(value: Any, device: torch.device) -> Any:
    """Return `value`, a tensor or lists, named tuples and dataclasses of them, on `device`."""
    if isinstance(value, Tensor):
        return value.to(device)
    if isinstance(value, list):
        return [_move_tensors(item, device) for item in value]
    if isinstance(value, tuple):
        return type(value)(*(_move_tensors(item, device) for item in value))
    if is_dataclass(value) and not isinstance(value, type):
        return replace(value, **{k: _move_tensors(v, device) for k, v in vars(value).items()})
    return value
