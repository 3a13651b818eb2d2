"""Training batches from manifests or stores, in a reproducible order.

The random numbers of a sample depend only on the seed, the epoch and its position, so results are
the same with any number of threads and processes, and after resuming within an epoch.

Shapes: B samples of a batch, T frames of a sample, N references, H W rows and columns.
"""

import hashlib
import logging
from collections.abc import Container, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from itertools import chain

import numpy as np
import torch
from numpy.typing import NDArray

from vsodpipe import models
from vsodpipe.errors import DataError, UsageError
from vsodpipe.manifest.schema import Split
from vsodpipe.models.recipe import Stage
from vsodpipe.store.reader import Store
from vsodpipe.stream import buffers, sampling
from vsodpipe.stream import order as stream_order
from vsodpipe.stream.batch import Pick, Samples
from vsodpipe.stream.readers import Reader, Sample, array_of, is_zero, usable

log = logging.getLogger(__name__)

Item = tuple[int, int, int]
"""(epoch, position in its order, number of the sample)."""


@dataclass(frozen=True)
class StreamState:
    """A position in the data, to be saved in a checkpoint."""

    seed: int
    epoch: int
    index: int
    """Samples of the epoch that were used, over all ranks."""
    order: str
    """Digest of everything else that decides the samples and their order."""


class Clips:
    """Training samples of several data sets, as `stage` of a recipe asks for them.

    `weights` say how often the samples of each data set appear in an epoch (1 by default); the
    recipe's `balanced` may lower them. Each rank gets its share of every batch. `held_out` has
    (dataset, video) of videos that give no samples.
    """

    def __init__(
        self,
        readers: Sequence[Reader],
        stage: Stage,
        weights: Sequence[float] | None = None,
        *,
        rank: int = 0,
        world: int = 1,
        held_out: Container[tuple[str, str]] = (),
    ) -> None:
        self.readers = tuple(readers)
        self._stage = stage
        self._rank, self._world = rank, world
        vectors = stage.data.flow == "vectors" and "flow" in stage.data.inputs
        if vectors and not all(isinstance(r, Store) for r in readers):
            raise UsageError(
                "recipe key flow: flow vectors need a store that was packed with them. "
                "Use --set data.source=store, or --set data.flow=picture."
            )
        self._usable = [usable(reader, stage.data.labels) for reader in readers]
        self._held_out = held_out
        rows = [self._starts(number) for number in range(len(readers))]
        self._counts = [len(part) for part in rows]
        factors = weights or [1.0] * len(readers)
        datasets = [reader.dataset for reader in readers]
        self._weights = stream_order.balanced(datasets, self._counts, factors, stage.data.balanced)
        self.anchors: NDArray[np.int64] = np.array([*chain(*rows)], np.int64).reshape(-1, 3)
        if not len(self.anchors):
            names = ", ".join(reader.dataset for reader in readers)
            raise DataError(f"{names}: no frame has ground truth to train on.")
        stream_order.check_ranks(len(self), stage.batch, rank, world)
        window = stream_order.REMOTE_WINDOW if any(map(_remote, readers)) else 0
        self._window = window if stage.data.window is None else stage.data.window
        self._blocks = self._shards() if self._window else None
        self._samples = Samples(
            readers, stage.data, stage.augment, tell_flips=stage.relabel_from is not None
        )
        self._warn_of_a_small_cache()

    def _starts(self, number: int) -> list[tuple[int, int, int]]:
        """Return (reader, video, first frame or anchor) of each sample of a data set."""
        data, reader = self._stage.data, self.readers[number]
        stride = data.anchor_stride.get(reader.dataset, 1)
        names = reader.videos
        anchors = []
        for video, annotated in enumerate(self._usable[number]):
            if (reader.dataset, names[video]) in self._held_out:
                continue
            if data.sample == "group":
                starts = sampling.group_starts(annotated, data.clip)[::stride]
            else:
                starts = sampling.anchors(annotated, stride)
            anchors += [(number, video, frame) for frame in starts]
        return anchors

    def _warn_of_a_small_cache(self) -> None:
        """Warn if the cache is so small that shards will be downloaded several times."""
        for reader in self.readers:
            if not isinstance(reader, Store) or reader.cache_bytes is None:
                continue
            count = sum(group.shards for group in reader.groups)
            needed = reader.nbytes * min(2 * self._window, count) // count / 2**30
            if (limit := reader.cache_bytes / 2**30) < needed:
                log.warning(
                    f"{reader.url}: the cache of {limit:.1f} GB is smaller than two windows of "
                    f"shards ({needed:.1f} GB), which will be downloaded several times. "
                    f"Use --cache-size {needed + 0.1:.1f} or more."
                )

    def _shards(self) -> NDArray[np.int64]:
        """Return the number of each sample's shard, or of its video if files are read."""
        seen: dict[tuple[int, ...], int] = {}
        blocks = []
        for number, video, frame in self.anchors.tolist():
            reader = self.readers[number]
            place: tuple[int, ...] = (video,)
            if isinstance(reader, Store):
                place = reader.shard_of(int(reader.offsets[video]) + frame)
            blocks.append(seen.setdefault((number, *place), len(seen)))
        return np.array(blocks)

    def __len__(self) -> int:
        """Return the number of samples per epoch, over all ranks."""
        return stream_order.length(self._counts, self._weights)

    def steps(self) -> int:
        """Return the number of steps per epoch, which is the same on every rank.

        Samples that do not fill a batch are left out, different ones each epoch.
        """
        return stream_order.steps(len(self), self._stage.batch, self._stage.steps_per_epoch)

    def epoch_order(self, epoch: int) -> NDArray[np.int64]:
        """Return the rows of `anchors` in the order of an epoch, over all ranks."""
        return stream_order.epoch_order(
            self._counts,
            self._weights,
            self._stage.seed,
            epoch,
            blocks=self._blocks,
            window=self._window,
        )

    def batches(self, epoch: int, start: int) -> Iterator[list[Item]]:
        """Yield the items of this rank for each step of `epoch`, starting at step `start`."""
        if rounds := self._stage.data.repeat_after:
            epoch %= rounds
        numbers = self.epoch_order(epoch)
        for step in range(start, self.steps()):
            places = stream_order.positions(
                step, self._stage.batch, len(numbers), self._rank, self._world
            )
            yield [(epoch, p, int(numbers[p])) for p in places]

    def state(self, epoch: int, step: int) -> StreamState:
        """Return the state before a step, which is the same on every rank."""
        return StreamState(self._stage.seed, epoch, step * self._stage.batch, self._digest())

    def resume(self, state: StreamState) -> tuple[int, int]:
        """Return the (epoch, step) at which to continue.

        Raises DataError if the data or settings that affect its order have changed.
        """
        batch = self._stage.batch
        if (state.seed, state.order) != (self._stage.seed, self._digest()) or state.index % batch:
            raise DataError(
                "the data, or settings that affect its order (seed, batch, window, weights), have "
                "changed since the interrupted run. Restore them, or start a new run."
            )
        return state.epoch, state.index // batch

    def _digest(self) -> str:
        names = [(r.dataset, r.videos) for r in self.readers]
        text = repr((names, self._weights, self._window, self._stage.batch))
        return hashlib.sha256(text.encode() + self.anchors.tobytes()).hexdigest()[:16]

    def ahead(self, items: Iterator[list[Item]]) -> Iterator[list[Item]]:
        """Yield `items` while remote shards are downloaded to the cache, one window ahead."""
        if self._blocks is None or not any(map(_remote, self.readers)):
            yield from items
            return
        rest = list(items)
        used = np.array([number for batch in rest for _, _, number in batch], np.int64)
        blocks, first = np.unique(self._blocks[used], return_index=True)
        waiting = sorted(zip(first.tolist(), blocks.tolist(), strict=True), reverse=True)
        horizon = self._window * len(used) // max(1, len(blocks))
        place = 0
        with ThreadPoolExecutor(2, "shards-ahead") as pool:
            try:
                for batch in rest:
                    while waiting and waiting[-1][0] <= place + horizon:
                        pool.submit(self._prefetch, int(used[waiting.pop()[0]]))
                    yield batch
                    place += len(batch)
            finally:
                pool.shutdown(cancel_futures=True)

    def _prefetch(self, number: int) -> None:
        """Download the shards of a sample to the cache; errors are raised when it is read."""
        reader, video, frame = (int(x) for x in self.anchors[number])
        store, data = self.readers[reader], self._stage.data
        if isinstance(store, Store) and _remote(store):
            inputs = (*data.inputs, *data.aux_inputs, *(("gt",) if data.labels else ()))
            keys = {array_of(key.removeprefix("ref_"), data.flow) for key in inputs}
            keys &= set(store.arrays)
            with suppress(DataError):
                store.prefetch([int(store.offsets[video]) + frame], sorted(keys))

    def sample(self, item: Item) -> Sample:
        """Return a single sample. Raises DataError for a file that does not decode."""
        return {key: value[0] for key, value in self.batch([item]).items()}

    def batch(self, items: Sequence[Item]) -> Sample:
        """Return the samples of `items` as one batch; see `Samples.batch`."""
        return self._samples.batch([self._pick(*item) for item in items])

    def _pick(self, epoch: int, position: int, anchor: int) -> Pick:
        data = self._stage.data
        draw = sampling.Draw(self._stage.seed, epoch, position)
        number, video, frame = self.anchors[anchor].tolist()
        annotated = self._usable[number][video]
        if data.sample == "group":
            chosen = sampling.clip(annotated, frame, data.clip, 1)
        else:
            steps = data.frame_steps.get(self.readers[number].dataset, (1,))
            chosen = sampling.training_clip(annotated, frame, data.clip, steps, draw)
        references: tuple[int, ...] = ()
        if data.references:
            # a separate generator, so that references do not affect the augmentation
            own = np.random.default_rng([self._stage.seed, epoch, position, 1])
            references = sampling.random_references(len(annotated), data.references, own)
        return Pick(number, video, frame, chosen.frames, chosen.valid, references, draw)


def fed(model: str, sample: Sample) -> Sample:
    """Return a batch of clips (B, T, ...) in the form that network `model` takes.

    Networks that take single frames get (B*T, ...).
    """
    if models.load(model).SAMPLING == "clip" or sample["img"].ndim == 4:
        return sample
    return {
        key: value.flatten(0, 1) if isinstance(value, torch.Tensor) else value
        for key, value in sample.items()
    }


def needs_flow(stage: Stage, split: Split) -> bool:
    """Return whether the network needs the flow images of this data set.

    Still images may have none, and flow vectors come from a store or are computed on the fly.
    """
    data = stage.data
    return data.takes_flow and data.flow == "picture" and not is_zero("flow", split, data)


def _remote(reader: Reader) -> bool:
    return isinstance(reader, Store) and "://" in reader.url


def loader(clips: Clips, epoch: int, start: int, workers: int) -> Iterator[Sample]:
    """Yield the batches of `epoch`, starting at step `start`, made ahead by `workers` threads."""
    items = clips.ahead(clips.batches(epoch, start))
    yield from buffers.in_order(clips.batch, items, workers, 2 * workers)
