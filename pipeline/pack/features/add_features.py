"""Adding the features of a frozen encoder to a zarr store, one task per shard.

A shard appears whole or not at all, and the name of the array is a hash of everything that its
content depends on. So shards that exist are kept, and an interrupted run continues.
"""

import hashlib
import json
import os
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray
from rich import filesize
from torch import nn

from vsodpipe.errors import DataError, counted, unwritable
from vsodpipe.io.output import OutputFolder
from vsodpipe.io.sync import make_folders
from vsodpipe.models import frozen
from vsodpipe.models.recipe import Data
from vsodpipe.pack.features import encoder_worker, outgrown_features
from vsodpipe.pack.features.feature_index import (
    fingerprint_images,
    read_array_metadata,
    register_array,
)
from vsodpipe.provenance.records.store_record import read_metadata
from vsodpipe.redaction import redact
from vsodpipe.runtime import cluster, locks
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store import features, shards
from vsodpipe.store.fetch import Files
from vsodpipe.store.reader import Store, Successor
from vsodpipe.store.updates import COMMIT

TOLERANCE = 0.02
"""Relative difference up to which stored features count as those of an encoder. Devices differ by
less, also with TF32."""

_RENEWING = threading.Lock()
"""Held by the thread of a loader that looks for moved features."""


@dataclass(frozen=True)
class ComputeResources:
    """Where features are computed."""

    device: str = "cpu"
    cluster: str | None = None


def add_features(
    store: Store,
    encoder: nn.Module,
    data: Data,
    compute: ComputeResources,
    reporter: Reporter,
    fallback: str | None = None,
) -> features.FeatureLayout:
    """Compute the missing features that a training stage reads, and open them in `store`.

    Args:
        store: A zarr store.
        encoder: The frozen encoder. It is left on the CPU.
        data: The data section of the stage's recipe, which has the normalisation.
        compute: The device and the cluster.
        reporter: Gets the progress.
        fallback: A local folder that gets the features if the store cannot take them.

    Raises:
        DataError: If the store is damaged or cannot be written. See also `encode_frames`.
    """
    frames = _select_frames(store, data)
    device = compute.device if compute.cluster is None else "cpu"
    try:
        encoder.to(device).eval()
        # One frame shows the shape of the features.
        (first_features,) = encoder_worker.encode_frames(encoder, store, frames[:1], data, device)
        encoder_description = {
            **frozen.describe_encoder(encoder),
            "mean": list(data.mean),
            "std": list(data.std),
        }
        make_layout = partial(
            _lay_out_features, store, encoder_description, frames, first_features.shape
        )
        layout = make_layout(len(store))
        frames_by_shard: dict[int, list[int]] = {}
        for frame in frames:
            frames_by_shard.setdefault(frame // layout.shard_frames, []).append(frame)
        shard_bytes = {
            number: _count_shard_bytes(layout, len(shard_frames))
            for number, shard_frames in frames_by_shard.items()
        }
        writer = encoder_worker.FeatureWriter(store, layout, encoder, data, device, store.url)
        with _hold_folder(writer, shard_bytes, frames[0], fallback, reporter) as folder:
            if folder is not None:
                writer = replace(writer, folder=folder)
                output = OutputFolder(folder)
                if folder == fallback:
                    outgrown_features.mark_outgrown(output, store, layout)
                # Reuse the features from before the last update of the store.
                outgrown_features.adopt_features(output, make_layout, len(store), frames_by_shard)
                missing = _prune_and_list_missing(writer, frames_by_shard, shard_bytes, reporter)
                _write_shards(writer, missing, len(frames), compute, reporter)
                if folder != fallback and _is_settled(store):  # a bucket has no lock
                    register_array(output, layout.name, layout.encode_metadata())
    finally:
        encoder.cpu()
    array = store.open_features(layout, shard_bytes, writer.folder)
    array.read_moved = _MovedFeatures(store, encoder, data, device, fallback)
    return layout


@contextmanager
def _hold_folder(
    writer: encoder_worker.FeatureWriter,
    shard_bytes: dict[int, int],
    first_frame: int,
    fallback: str | None,
    reporter: Reporter,
) -> Iterator[str | None]:
    """Lock and yield the folder for the features; None if a read-only store has them already."""
    store = writer.store
    output = OutputFolder(store.url)
    if fallback is None or output.is_writable():
        is_local = "://" not in store.url
        with locks.hold_lock(Path(store.url), reporter.say) if is_local else nullcontext():
            if _is_settled(store):
                yield store.url
                return
        if fallback is None:
            raise DataError(f"{store.url}: another process has packed it meanwhile. Run again.")
        reason = "is being updated"
    else:
        is_stored = writer.layout.name in read_array_metadata(output)
        if is_stored and _is_reproduced(writer, shard_bytes, first_frame):
            yield None
            return
        reason = "cannot be written"
    reporter.say(
        f"note: {redact(store.url)} {reason}, so its features "
        f"({filesize.decimal(sum(shard_bytes.values()))}) are kept in {fallback}"
    )
    try:
        make_folders(Path(fallback))
    except OSError as error:
        raise unwritable(fallback, error) from error
    with locks.hold_lock(Path(fallback), reporter.say):
        yield fallback


def _is_settled(store: Store) -> bool:
    """Return whether the store is still as it was opened, and in the last step of no update."""
    if OutputFolder(store.url).read(COMMIT) is not None:
        return False
    return (read_metadata(store.url) or {}).get("fingerprint") == store.fingerprint


@dataclass
class _MovedFeatures:
    """Lets a training go on after another one has taken its features into an updated store."""

    store: Store
    encoder: nn.Module
    data: Data
    device: str
    fallback: str | None
    _successor: Successor | None = None

    def __call__(self, frames: Sequence[int], out: NDArray[np.float16]) -> bool:
        with _RENEWING:
            if self._successor is None:
                latest = self.store.reopen()
                if latest.fingerprint == self.store.fingerprint:
                    return False
                compute = ComputeResources(self.device)
                reporter = Reporter(quiet=True)
                add_features(latest, self.encoder, self.data, compute, reporter, self.fallback)
                self._successor = Successor(latest)
        array = self._successor.store.features
        assert array is not None
        array.read_into(self._successor.locate_frames(self.store, frames, ["img"]).tolist(), out)
        return True


def _select_frames(store: Store, data: Data) -> list[int]:
    """Return the indices of the frames that the stage reads, and that therefore need features.

    A stage that trains on single frames reads only annotated frames. Any other reads all frames.
    """
    if data.clip == 1 and not data.references and data.labels and store.has("gt").any():
        return [int(frame) for frame in np.flatnonzero(store.has("gt"))]
    return list(range(len(store)))


def _lay_out_features(
    store: Store,
    encoder_description: dict[str, Any],
    frames: list[int],
    shape: tuple[int, ...],
    count: int,
) -> features.FeatureLayout:
    """Return the layout of a feature array for the first `count` frames of `store`.

    `frames` are the indices that get features. A `count` below the length of the store gives the
    layout from before videos were appended, by which `outgrown_features` recognises an old array.
    """
    frames = [frame for frame in frames if frame < count]
    selection = hashlib.sha256(json.dumps(frames).encode()).hexdigest()[:16]
    provenance = {
        **encoder_description,
        "images": fingerprint_images(store.checksums("img")[:count]),
        "frames": "all" if len(frames) == count else f"annotated, {selection}",
    }
    return features.FeatureLayout(provenance, count, shape)


def _count_shard_bytes(layout: features.FeatureLayout, frame_count: int) -> int:
    """Return the file size of a shard with the features of `frame_count` frames."""
    chunk_bytes = layout.frame_bytes + shards.CRC_BYTES
    return frame_count * chunk_bytes + shards.count_index_bytes(layout.shard_frames)


def _prune_and_list_missing(
    writer: encoder_worker.FeatureWriter,
    frames_by_shard: dict[int, list[int]],
    shard_bytes: dict[int, int],
    reporter: Reporter,
) -> list[list[int]]:
    """Delete damaged and outdated shards, and return the frame indices of each missing shard.

    The name of the array does not cover the encoder's code. So one stored frame is computed again,
    and all shards count as outdated if the result differs.
    """
    store = writer.store
    layout = writer.layout
    output = OutputFolder(writer.folder)
    files = set(output.list_files(layout.name))
    stored_shards = [number for number in frames_by_shard if layout.shard_file(number) in files]
    frames_by_stored_shard = {number: frames_by_shard[number] for number in stored_shards}
    damaged = _find_damaged_shards(writer, frames_by_stored_shard, shard_bytes)
    if damaged:
        reporter.say(
            f"note: {output.url} has {counted(len(damaged), 'damaged shard')} of features."
        )
        output.remove(map(layout.shard_file, damaged))
        stored_shards = [number for number in stored_shards if number not in damaged]
    if stored_shards and not _is_reproduced(
        writer, shard_bytes, frames_by_shard[stored_shards[0]][0]
    ):
        reporter.say(f"{store.url}: the encoder gives other features than it did before.")
        # The compared shard goes last, so that an interrupted job finds the difference again.
        output.remove([layout.shard_file(number) for number in stored_shards[1:]])
        output.remove([layout.shard_file(stored_shards[0])])
        stored_shards = []
    return [frames_by_shard[number] for number in sorted(frames_by_shard.keys() - stored_shards)]


def _open_array(
    writer: encoder_worker.FeatureWriter, shard_bytes: dict[int, int]
) -> features.FeatureArray:
    return features.FeatureArray(Files(writer.folder, None, 0), writer.layout, shard_bytes)


def _is_reproduced(
    writer: encoder_worker.FeatureWriter, shard_bytes: dict[int, int], frame: int
) -> bool:
    """Return whether the encoder still gives the features that are stored for a frame."""
    fresh = encoder_worker.encode_frames(
        writer.encoder, writer.store, [frame], writer.data, writer.device
    ).astype(np.float32)
    cached = np.empty(fresh.shape, np.float16)
    _open_array(writer, shard_bytes).read_into([frame], cached)
    return bool(np.linalg.norm(fresh - cached) <= TOLERANCE * np.linalg.norm(fresh))


def _find_damaged_shards(
    writer: encoder_worker.FeatureWriter,
    frames_by_shard: dict[int, list[int]],
    shard_bytes: dict[int, int],
) -> set[int]:
    """Return the damaged shards: on a disk by their checksums, at a URL by their sizes."""
    if not frames_by_shard:
        return set()
    output = OutputFolder(writer.folder)
    if not output.is_local:
        file_sizes = output.measure_files()  # None where the server tells no size
        return {
            n
            for n in frames_by_shard
            if file_sizes[writer.layout.shard_file(n)] not in (None, shard_bytes[n])
        }
    array = _open_array(writer, shard_bytes)
    return {number for number, frames in frames_by_shard.items() if not array.is_intact(frames)}


def _write_shards(
    writer: encoder_worker.FeatureWriter,
    missing_shards: list[list[int]],
    total_frames: int,
    compute: ComputeResources,
    reporter: Reporter,
) -> None:
    """Compute and write the missing shards, each of which is given as a list of frame indices."""
    if not missing_shards:
        return
    store = writer.store
    layout = writer.layout
    to_compute = sum(map(len, missing_shards))
    reporter.say(
        f"{store.url}: computing the features of the frozen encoder, once "
        f"({filesize.decimal(to_compute * layout.frame_bytes)}, "
        f"on {compute.cluster or compute.device})"
    )
    task: Callable[..., None] = writer
    if compute.cluster is not None:
        task = encoder_worker.RemoteFeatureWriter(
            url=store.url if "://" in store.url else os.path.abspath(store.url),
            fingerprint=store.fingerprint,
            folder=writer.folder if "://" in writer.folder else os.path.abspath(writer.folder),
            layout=layout,
            encoder=encoder_worker.serialize_encoder(writer.encoder),
            data=writer.data,
            device=compute.device,
            threads=cluster.divide_cores(compute.cluster)[0],
        )
    finished = total_frames - to_compute
    with reporter.task(f"features {store.dataset}", total_frames, "frame", finished) as counter:
        for _ in cluster.map_unordered(
            task, missing_shards, compute.cluster, advance=counter.advance, say=reporter.say
        ):
            pass
