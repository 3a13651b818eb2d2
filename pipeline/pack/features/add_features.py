"""Adding the features of a frozen encoder to a zarr store, one task per shard.

A shard appears whole or not at all, and the name of the array is a hash of everything that its
content depends on. So shards that exist are kept, and an interrupted run continues. Other frames
or masks give another array, which takes over what the earlier ones have (`adoption`).
"""

import os
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field
from pathlib import Path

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
from vsodpipe.pack.features.adoption import Adoption
from vsodpipe.pack.features.encoder_worker import FeatureWriter, ShardTask
from vsodpipe.pack.features.feature_index import read_layouts, register_array, unregister_arrays
from vsodpipe.pack.features.layouts import EncoderLayouts, ShardPlan, list_annotated
from vsodpipe.provenance.records.store_record import read_metadata
from vsodpipe.redaction import redact
from vsodpipe.runtime import cluster, locks
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store import features
from vsodpipe.store.fetch import Files
from vsodpipe.store.reader import Store, Successor
from vsodpipe.store.updates import COMMIT
from vsodpipe.store.zarr_format import METADATA_FILE

TOLERANCE = 0.02
"""Relative difference up to which stored features count as those of an encoder. Devices differ by
less, also with TF32."""
MIN_CONTRAST = 8
"""Standard deviation of the grey levels below which a frame counts as blank, as in a fade-in."""
_OTHER_FEATURES = "{url}: the encoder gives other features than it did before."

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
    device = compute.device if compute.cluster is None else "cpu"
    try:
        encoder.to(device).eval()
        probe = _EncoderProbe(encoder, store, data, device)
        frames = _select_frames(store, data)
        description = {
            **frozen.describe_encoder(encoder),
            "mean": list(data.mean),
            "std": list(data.std),
        }
        layouts = EncoderLayouts(
            store, description, probe.encode_frame(probe.choose_frame(frames)).shape
        )
        all_frames = range(len(store))
        if layouts.lay_out(all_frames).name in read_layouts(OutputFolder(store.url)):
            frames = all_frames  # that array serves every stage
        layout = layouts.lay_out(frames)
        plan = ShardPlan.divide_frames(layout, frames)
        folder = store.url
        with _hold_folder(store, plan, probe, fallback, reporter) as held_folder:
            if held_folder is not None:
                folder = held_folder
                writer = FeatureWriter(store, layout, encoder, data, device, folder)
                _complete_array(writer, plan, layouts, probe, compute, reporter)
    finally:
        encoder.cpu()
    array = store.open_features(layout, plan.sizes, folder)
    array.read_moved = _MovedFeatures(store, encoder, data, device, fallback, folder, layout.name)
    return layout


@dataclass
class _EncoderProbe:
    """Tells whether stored features are those of an encoder, whose code no hash covers."""

    encoder: nn.Module
    store: Store
    data: Data
    device: str
    _encoded: dict[int, NDArray[np.float32]] = field(default_factory=dict)

    def encode_frame(self, frame: int) -> NDArray[np.float32]:
        if frame not in self._encoded:
            (values,) = encoder_worker.encode_frames(
                self.encoder, self.store, [frame], self.data, self.device
            )
            self._encoded[frame] = values.astype(np.float32)
        return self._encoded[frame]

    def choose_frame(self, frames: Sequence[int]) -> int:
        """Return a frame that is not blank, since other code may give the same for a black one."""
        candidates = dict.fromkeys((frames[0], frames[len(frames) // 2], frames[-1]))
        return next((frame for frame in candidates if not self._is_blank(frame)), frames[0])

    def _is_blank(self, frame: int) -> bool:
        images = np.empty((1, *self.store.stored_size(frame), 3), np.uint8)
        self.store.read_into([frame], "img", images)
        return bool(images.std(axis=(0, 1, 2)).max() < MIN_CONTRAST)

    def is_reproduced(self, frame: int, stored: NDArray[np.float16]) -> bool:
        fresh = self.encode_frame(frame).ravel()
        return bool(np.linalg.norm(fresh - stored.ravel()) <= TOLERANCE * np.linalg.norm(fresh))

    def check_shard(self, folder: str, plan: ShardPlan, number: int) -> bool:
        """Return whether one frame of a shard is reproduced."""
        frame = self.choose_frame(plan.frames[number])
        stored = np.empty((1, *plan.layout.shape), np.float16)
        _open_array(folder, plan).read_into([frame], stored)
        return self.is_reproduced(frame, stored)


def _complete_array(
    writer: FeatureWriter,
    plan: ShardPlan,
    layouts: EncoderLayouts,
    probe: _EncoderProbe,
    compute: ComputeResources,
    reporter: Reporter,
) -> None:
    """Give the array of `writer` all its shards, and delete what it replaces."""
    store = writer.store
    layout = writer.layout
    output = OutputFolder(writer.folder)
    is_in_store = writer.folder == store.url
    missing = _prune_and_list_missing(output, plan, probe, reporter)
    if not is_in_store:
        outgrown_features.describe_cached_array(output, store, layout)
    elif missing:
        outgrown_features.mark_unfinished(output, layout)

    adoption = Adoption(output, plan, layouts)
    if adoption.find_features(missing, probe.choose_frame, probe.is_reproduced):
        reporter.say(_OTHER_FEATURES.format(url=store.url))
    if is_in_store:
        unregister_arrays(output, adoption.superseded_names)
    moved = adoption.move_shards(missing)
    missing -= moved - _find_damaged_shards(output, plan, moved)
    tasks = [adoption.plan_task(number) for number in sorted(missing)]
    _write_shards(writer, tasks, plan.frame_count, compute, reporter)

    if is_in_store:
        if not _is_settled(store):  # a bucket has no lock, and its new state may need any array
            return
        register_array(output, layout.name, layout.encode_metadata())
        outgrown_features.mark_finished(output, layout)
    adoption.delete_superseded()


@contextmanager
def _hold_folder(
    store: Store,
    plan: ShardPlan,
    probe: _EncoderProbe,
    fallback: str | None,
    reporter: Reporter,
) -> Iterator[str | None]:
    """Lock and yield the folder for the features; None if a read-only store has them already."""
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
        is_stored = plan.layout.name in read_layouts(output)
        if is_stored and probe.check_shard(store.url, plan, min(plan.frames)):
            yield None
            return
        reason = "cannot be written"
    reporter.say(
        f"note: {redact(store.url)} {reason}, so its features "
        f"({filesize.decimal(sum(plan.sizes.values()))}) are kept in {fallback}"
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
    folder: str
    array_name: str
    _successor: Successor | None = None

    def __call__(self, frames: Sequence[int], out: NDArray[np.float16]) -> bool:
        with _RENEWING:
            if self._successor is None:
                latest = self.store.reopen()
                # The array is also gone if the update was reverted after the other training.
                node = OutputFolder(self.folder).read(f"{self.array_name}/{METADATA_FILE}")
                if latest.fingerprint == self.store.fingerprint and node is not None:
                    return False
                compute = ComputeResources(self.device)
                reporter = Reporter(quiet=True)
                add_features(latest, self.encoder, self.data, compute, reporter, self.fallback)
                self._successor = Successor(latest)
        array = self._successor.store.features
        assert array is not None
        keys = ("img", "gt") if _reads_only_annotated(self.store, self.data) else ("img",)
        array.read_into(self._successor.locate_frames(self.store, frames, keys).tolist(), out)
        return True


def _reads_only_annotated(store: Store, data: Data) -> bool:
    """Return whether a stage trains on single frames, so that it reads none without a mask."""
    return data.clip == 1 and not data.references and data.labels and bool(store.has("gt").any())


def _select_frames(store: Store, data: Data) -> Sequence[int]:
    """Return the indices of the frames that the stage reads, and that therefore need features."""
    return list_annotated(store) if _reads_only_annotated(store, data) else range(len(store))


def _prune_and_list_missing(
    output: OutputFolder, plan: ShardPlan, probe: _EncoderProbe, reporter: Reporter
) -> set[int]:
    """Delete damaged and outdated shards, and return the numbers of the missing shards.

    All shards count as outdated if the encoder does not reproduce a frame of the first one.
    """
    layout = plan.layout
    files = set(output.list_files(layout.name))
    stored = {number for number in plan.frames if layout.shard_file(number) in files}
    if damaged := _find_damaged_shards(output, plan, stored):
        reporter.say(
            f"note: {output.url} has {counted(len(damaged), 'damaged shard')} of features."
        )
        output.remove(map(layout.shard_file, damaged))
        stored -= damaged
    if stored and not probe.check_shard(output.url, plan, min(stored)):
        reporter.say(_OTHER_FEATURES.format(url=output.url))
        # The compared shard goes last, so that an interrupted job finds the difference again.
        first_file, *other_files = map(layout.shard_file, sorted(stored))
        output.remove(other_files)
        output.remove([first_file])
        stored = set()
    return plan.frames.keys() - stored


def _open_array(folder: str, plan: ShardPlan) -> features.FeatureArray:
    return features.FeatureArray(Files(folder, None, 0), plan.layout, plan.sizes)


def _find_damaged_shards(output: OutputFolder, plan: ShardPlan, numbers: set[int]) -> set[int]:
    """Return the damaged shards: on a disk by their checksums, at a URL by their sizes."""
    if not numbers:
        return set()
    if not output.is_local:
        file_sizes = output.measure_files(plan.layout.name)  # None where the server tells no size
        return {
            number
            for number in numbers
            if file_sizes.get(plan.layout.shard_file(number), 0) not in (None, plan.sizes[number])
        }
    array = _open_array(output.url, plan)
    return {number for number in numbers if not array.is_intact(plan.frames[number])}


def _write_shards(
    writer: FeatureWriter,
    shard_tasks: Sequence[ShardTask],
    total_frames: int,
    compute: ComputeResources,
    reporter: Reporter,
) -> None:
    """Write some shards of an array that has features for `total_frames`."""
    if not shard_tasks:
        return
    store = writer.store
    layout = writer.layout
    to_write = sum(len(shard_task.frames) for shard_task in shard_tasks)
    to_compute = to_write - sum(len(shard_task.stored) for shard_task in shard_tasks)
    if to_compute:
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
    finished = total_frames - to_write
    with reporter.task(f"features {store.dataset}", total_frames, "frame", finished) as counter:
        for _ in cluster.map_unordered(
            task, shard_tasks, compute.cluster, advance=counter.advance, say=reporter.say
        ):
            pass
