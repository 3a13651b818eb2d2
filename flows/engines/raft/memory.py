"""Estimate the peak memory of RAFT, and list the settings to try until it fits.

The order: the requested batch size, half of it, and so on down to 1 pair; then a float16
correlation volume; then correlation on demand (see `volume`).
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import torch

from vsodpipe.errors import UsageError
from vsodpipe.flows.engines.raft.free_memory import measure_free_bytes
from vsodpipe.flows.engines.raft.volume import KINDS, get_block_bytes
from vsodpipe.runtime.devices import is_out_of_memory

GIB = 2**30


@dataclass(frozen=True)
class _NetworkSizes:
    """Working memory of one network in bytes, with float32 convolutions."""

    encoder: int
    """Activations per pixel of the padded frame, measured on a CPU and rounded up."""
    update: int
    """Iterations and upsampling per feature pixel, measured the same way."""
    features: int
    """Feature channels."""
    context: int
    """Context channels: the hidden state and the precomputed part of each recurrent unit."""


_NETWORKS = {
    "raft_large": _NetworkSizes(
        encoder=230, update=10_000, features=256, context=128 + 2 * 3 * 128
    ),
    "raft_small": _NetworkSizes(encoder=120, update=6_000, features=128, context=96 + 3 * 96),
}

_ALLOCATOR_BYTES = 100_000_000
"""Maximum overhead of allocators per thread, measured on a CPU."""

_USABLE_SHARE = 0.9
"""Usable share of the free memory, leaving room for other programs and fragmentation."""


def list_fallbacks(batch: int) -> list[tuple[int, str]]:
    """Return the settings (batch size, kind of volume), from the fastest to the smallest."""
    options = [(batch, KINDS[0])]
    while batch > 1:
        batch //= 2
        options.append((batch, KINDS[0]))
    return options + [(1, kind) for kind in KINDS[1:]]


def estimate_peak_bytes(
    name: str,
    height: int,
    width: int,
    batch: int,
    volume: str,
    *,
    gap: int = 1,
    device: str = "cpu",
    item_bytes: int = 4,
    threads: int = 1,
) -> int:
    """Return the peak working memory of RAFT in bytes.

    `height` and `width` are those of the padded frame, `item_bytes` the size of a number in
    convolutions, `threads` the number of frames encoded at once. Both directions share one volume.
    """
    sizes = _NETWORKS[name]
    pixels = height * width
    feature_pixels = pixels // 64
    # features and their three pooled levels, in float32; the context replaces the smaller image
    frame_bytes = feature_pixels * (sizes.features * 4 * 4 // 3 + sizes.context * item_bytes)
    frames = (batch + gap) * frame_bytes
    correlation = (
        {"full": 4, "half": 2, "on demand": 0}[volume]
        * batch
        * feature_pixels
        * feature_pixels
        * 4
        // 3
    )
    activations = (
        max(threads * pixels * sizes.encoder, batch * feature_pixels * sizes.update)
        * item_bytes
        // 4
    )
    # blocks of products for a float16 volume; lookup windows with their indices
    blocks = {"full": 0, "half": 10, "on demand": 3}[volume] * get_block_bytes(torch.device(device))
    overhead = min(threads * _ALLOCATOR_BYTES, 2 * activations)
    return frames + correlation + activations + blocks + overhead


def get_memory_budget(device: str, memory: float | None) -> int:
    """Return the usable bytes on `device`: a share of the free memory, at most `memory` GiB."""
    limit = int(measure_free_bytes(torch.device(device)) * _USABLE_SHARE)
    return limit if memory is None else min(limit, int(memory * GIB))


def check_memory(memory: object) -> None:
    """Raise UsageError unless `memory` is None or a positive number."""
    is_number = isinstance(memory, int | float) and not isinstance(memory, bool)
    if memory is not None and not (is_number and 0 < float(str(memory)) < float("inf")):
        raise UsageError(f"raft memory: expected a number of GiB above 0, got {memory!r}.")


class OutOfMemoryError(Exception):
    """The device ran out of memory, whatever error its backend raised."""


@contextmanager
def detect_out_of_memory() -> Iterator[None]:
    """Turn out-of-memory errors into OutOfMemoryError."""
    try:
        yield
    except (RuntimeError, MemoryError) as error:
        if not is_out_of_memory(error):
            raise
        failure = OutOfMemoryError(str(error))
    else:
        return
    raise failure  # outside `except`, where it would keep the tensors alive
