"""Computing one shard of features: read the frames, run the frozen encoder, and write the file.

`add_features` calls a `FeatureWriter` for each shard, or a `RemoteFeatureWriter` on a cluster.
`frames` are always indices into the store, and `data` is the data section of the recipe.
"""

import pickle
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache

import cloudpickle
import numpy as np
import torch
from numpy.typing import NDArray
from torch import nn

from vsodpipe.errors import DataError, UsageError
from vsodpipe.flows.compute.workers import choose_device
from vsodpipe.io.output import OutputFolder
from vsodpipe.models.recipe import Data
from vsodpipe.runtime import cluster, own_code
from vsodpipe.store import features, shards, view
from vsodpipe.store.fetch import Files, Range
from vsodpipe.store.reader import Store

GPU_BATCH = 8
"""Batch size of the encoder on a GPU; a CPU is fastest with 1."""


def encode_frames(
    encoder: nn.Module, store: Store, frames: Sequence[int], data: Data, device: str
) -> NDArray[np.float16]:
    """Return the features (N, C, h, w) of stored frames, normalised as the recipe's `data` says.

    Raises UsageError if the encoder returns anything else, or values that float16 cannot hold.
    """
    pixels = np.empty((len(frames), *store.frame_shape("img")[0]), np.uint8)
    store.read_into(frames, "img", pixels)
    mean, std = (torch.tensor(values).view(3, 1, 1) for values in (data.mean, data.std))
    img = (torch.from_numpy(pixels).permute(0, 3, 1, 2) / 255 - mean) / std
    if not type(encoder).__module__.startswith("vsodpipe."):  # a user's code may call `view`
        img = img.contiguous()
    with torch.inference_mode():
        output = encoder(img.to(device))
    title = f"frozen encoder {type(encoder).__name__}"
    if not torch.is_tensor(output) or output.ndim != 4 or len(output) != len(frames):
        got = tuple(output.shape) if torch.is_tensor(output) else f"a {type(output).__name__}"
        raise UsageError(
            f"{title}: expected one tensor (N, C, h, w), got {got}. Return a feature map."
        )
    if not output.half().isfinite().all():
        raise UsageError(f"{title}: its features are NaN or too large for float16. Normalise them.")
    return np.asarray(output.half().cpu().numpy())


def read_features(folder: str, places: Mapping[int, Range]) -> dict[int, NDArray[np.float16]]:
    """Return frame -> flat features for those chunks in a `folder` that are still intact."""
    try:
        chunks = Files(folder, None, 0).read_ranges(list(places.values()))
    except DataError:  # a bucket has no lock, so another training may have taken the file
        return {}
    decoded = zip(places, map(features.decode_chunk, chunks), strict=True)
    return {frame: values for frame, values in decoded if values is not None}


@dataclass(frozen=True)
class ShardTask:
    """The frames of one shard."""

    frames: Sequence[int]
    stored: Mapping[int, Range]
    """Where other arrays have the features of some of them, which are then copied."""


@dataclass(frozen=True)
class FeatureWriter:
    """Writes shards of one feature array."""

    store: Store
    layout: features.FeatureLayout
    encoder: nn.Module
    data: Data
    device: str
    folder: str
    """The store, or the local folder that keeps the features of a read-only store."""

    def __call__(self, task: ShardTask, advance: Callable[[], None]) -> None:
        """Write a shard; `advance` is called for each of its frames."""
        chunks = {}
        for frame, values in read_features(self.folder, task.stored).items():
            chunks[frame] = features.encode_chunk(values)
            advance()
        missing = [frame for frame in task.frames if frame not in chunks]
        batch_size = 1 if self.device == "cpu" else GPU_BATCH
        for start in range(0, len(missing), batch_size):
            batch = missing[start : start + batch_size]
            encoded = encode_frames(self.encoder, self.store, batch, self.data, self.device)
            for frame, values in zip(batch, encoded, strict=True):
                chunks[frame] = features.encode_chunk(values)
                advance()
        capacity = self.layout.shard_frames
        number = task.frames[0] // capacity
        rows = [chunks.get(number * capacity + row) for row in range(capacity)]
        file = self.layout.shard_file(number)
        OutputFolder(self.folder).write(file, shards.build_shard(rows, capacity))


@dataclass(frozen=True)
class RemoteFeatureWriter:
    """A picklable stand-in for a `FeatureWriter`, from which each worker builds the real one."""

    url: str
    fingerprint: str
    folder: str
    layout: features.FeatureLayout
    encoder: bytes
    """From `serialize_encoder`."""
    data: Data
    device: str
    threads: int | None
    """Threads of torch on each worker; None for its default."""

    def __hash__(self) -> int:
        return hash((self.url, self.layout.name, self.encoder))

    def __call__(self, task: ShardTask, advance: Callable[[], None]) -> None:
        writer = _build_writer(self)
        cluster.report_device(writer.device)
        writer(task, advance)


def serialize_encoder(encoder: nn.Module) -> bytes:
    """Pickle an encoder. Classes from the user's files go by value, as workers lack these files."""
    module_names = {type(module).__module__ for module in encoder.modules()}
    user_modules = [sys.modules[name] for name in module_names if own_code.is_own_module(name)]
    for module in user_modules:
        cloudpickle.register_pickle_by_value(module)
    try:
        return bytes(cloudpickle.dumps(encoder))
    finally:
        for module in user_modules:
            cloudpickle.unregister_pickle_by_value(module)


@lru_cache(maxsize=1)
def _build_writer(spec: RemoteFeatureWriter) -> FeatureWriter:
    """Load the encoder onto this worker's device. The cache keeps it there between tasks."""
    device = choose_device(spec.device, spec.threads)
    encoder = pickle.loads(spec.encoder).to(device)  # from the client, like every task of dask
    store = view.open_shared(spec.url, spec.fingerprint)
    return FeatureWriter(store, spec.layout, encoder, spec.data, device, spec.folder)
