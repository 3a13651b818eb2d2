"""An in-memory cache of slow results of training, for images that come again in later epochs."""

import hashlib
from collections import OrderedDict
from collections.abc import Callable
from typing import Any, TypeVar

import torch
from torch import Tensor

Result = TypeVar("Result")

MAX_IMAGES = 2000
"""Images whose results are kept, 2 MB each for `objects`. The oldest go first."""
_results: OrderedDict[bytes, tuple[int, Any]] = OrderedDict()


def get_or_compute(img: Tensor, compute: Callable[[], Result]) -> Result:
    """Return the result of `compute` for a batch of images `img` (N, ...).

    Its random numbers depend on `img` alone, so that a resumed training gets the same result.
    """
    key = hashlib.blake2b(img.cpu().numpy().tobytes(), digest_size=16).digest()
    if key not in _results:
        with torch.random.fork_rng(devices=[]):
            torch.random.default_generator.manual_seed(int.from_bytes(key[:4]))
            _results[key] = len(img), compute()
        while sum(count for count, _ in _results.values()) > max(MAX_IMAGES, len(img)):
            _results.popitem(last=False)
    result: Result = _results[key][1]
    return result
