"""Estimate the peak memory of RAFT, and list the settings to try until it fits.

The order: the requested batch size, half of it, and so on down to 1 pair; then correlation on
demand (see `volume`). For large frames, a CPU starts with that, because it is faster there.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import torch

from vsodpipe.errors import UsageError
from vsodpipe.flows.engines.raft.backend import Backend
from vsodpipe.flows.engines.raft.cells import CellGrid
from vsodpipe.runtime.cores import measure_free_memory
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
    windows: int
    """The lookup windows of a feature pixel on all levels, which a CPU keeps."""
    products: int
    """A GPU's lookup on demand per feature pixel: products with patches, indices and windows."""


_NETWORKS = {
    "raft_large": _NetworkSizes(
        encoder=230,
        update=10_000,
        features=256,
        context=128 + 2 * 3 * 128,
        windows=1600,
        products=14_000,
    ),
    "raft_small": _NetworkSizes(
        encoder=120, update=6_000, features=128, context=96 + 3 * 96, windows=1024, products=10_000
    ),
}

_ALLOCATOR_BYTES = 100_000_000
"""Maximum overhead of allocators per thread, measured on a CPU."""

_USABLE_SHARE = 0.9
"""Usable share of the free memory, leaving room for other programs and fragmentation."""


def list_fallbacks(batch: int, volume: str) -> list[tuple[int, str]]:
    """Return the settings (batch size, kind of volume), from these to the smallest."""
    options = [(batch, volume)]
    while batch > 1:
        batch //= 2
        options.append((batch, volume))
    return options if volume == "on demand" else [*options, (1, "on demand")]


def estimate_peak_bytes(
    name: str,
    height: int,
    width: int,
    batch: int,
    volume: str,
    *,
    backend: Backend,
    gap: int = 1,
    threads: int = 1,
    encoder_batch: int = 1,
    kept_flows: int = 0,
) -> int:
    """Return the peak working memory of RAFT in bytes.

    `height` and `width` are those of the padded frame. Each of the `threads` encodes
    `encoder_batch` frames at once, and each pair holds `kept_flows` flow fields. Both directions
    share one volume.
    """
    sizes = _NETWORKS[name]
    item_bytes = backend.dtype.itemsize
    pixels = height * width
    feature_pixels = pixels // 64
    # features and their three pooled levels, in float32; the context replaces the smaller image
    frame_bytes = feature_pixels * (sizes.features * 4 * 4 // 3 + sizes.context * item_bytes)
    # The last frame of the previous batch keeps the frames alive that were encoded with it.
    frames = (batch + gap + encoder_batch - 1) * frame_bytes
    flows = batch * kept_flows * pixels * 2 * 4
    if volume == "full":
        correlation = batch * feature_pixels**2 * 4 // 3 * backend.choose_volume_dtype().itemsize
    else:  # the features of the last source stay while the next frame is encoded
        correlation = batch * feature_pixels * sizes.features * 4
    # A frame has no context while an encoder works on it.
    encoding = threads * pixels * sizes.encoder - feature_pixels * sizes.context * 4
    if encoder_batch > 1:  # instance norm copies a batch, which adds a fourth tensor to three
        encoding = encoder_batch * pixels * sizes.encoder * 4 // 3
    activations = max(encoding, batch * feature_pixels * sizes.update) * item_bytes // 4
    if backend.keeps_windows:
        correlation += batch * feature_pixels * sizes.windows
    elif volume == "on demand":
        activations = max(activations, feature_pixels * sizes.products + CellGrid.block_bytes)
    overhead = min(threads * _ALLOCATOR_BYTES, 2 * activations)
    return frames + flows + correlation + activations + overhead


def get_memory_budget(device: str, memory: float | None) -> int:
    """Return the usable bytes on `device`: a share of the free memory, at most `memory` GiB."""
    limit = int(_measure_free_bytes(torch.device(device)) * _USABLE_SHARE)
    return limit if memory is None else min(limit, int(memory * GIB))


def _measure_free_bytes(device: torch.device) -> int:
    """Return the free memory of `device`, including what torch has reserved but does not use.

    For a CPU, and for Apple GPUs, which share its memory, that is the free memory of the machine,
    or of this container or batch job if less.
    """
    if device.type not in ("cuda", "xpu"):
        return measure_free_memory()
    gpu = getattr(torch, device.type)
    free, total = gpu.mem_get_info(device)
    usable = free + gpu.memory_reserved(device)
    if device.type == "cuda":  # the program may have limited itself
        usable = min(usable, total * gpu.get_per_process_memory_fraction(device.index))
    return int(usable - gpu.memory_allocated(device))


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
