"""Training batches from manifests or stores, in a reproducible order.

The random numbers of a sample depend only on the seed, the epoch and its position, so results are
the same with any number of threads and ranks, and after resuming within an epoch.

Shapes: B samples of a batch, T frames of a sample, N references, H W rows and columns.
"""

from collections.abc import Container, Iterator, Sequence
from dataclasses import dataclass

import numpy as np
import torch
from numpy.typing import NDArray

from vsodpipe import models
from vsodpipe.errors import DataError, UsageError
from vsodpipe.manifest.schema import Split
from vsodpipe.models.recipe import Stage
from vsodpipe.store.reader import Store
from vsodpipe.stream import buffers
from vsodpipe.stream import order as stream_order
from vsodpipe.stream.dataset import VideoDataset
from vsodpipe.stream.readers import Reader, Sample, is_zero_flow
from vsodpipe.stream.sample_table import Visit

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


class Clips(VideoDataset):
    """The VideoDataset of a recipe's `stage`, divided into training steps.

    Args:
        readers: The datasets.
        stage: The stage, with its batch size, seed, datasettings and augmentation.
        weights: How often the samples of each dataset appear in an epoch, 1 by default. The
            recipe's `balanced` may lower them.
        rank: The rank of this process, which gets its share of every batch.
        world: The world size.
        held_out: (dataset, video) of the videos that give no samples.
        has_lanes: False gives the order of a run that began without lanes; see `lanes`.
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
        has_lanes: bool = True,
    ) -> None:
        self._lane_batch = stage.batch if has_lanes else 0
        self._rank = rank
        self._world = world
        vectors = stage.data.flow == "vectors" and "flow" in stage.data.inputs
        if vectors and not all(isinstance(r, Store) for r in readers):
            raise UsageError(
                "recipe key flow: flow vectors need a store that was packed with them. "
                "Use --set data.source=store, or --set data.flow=picture."
            )
        self._set_up(readers, stage, weights, held_out)
        stream_order.check_ranks(len(self), stage.batch, rank, world)

    def steps(self) -> int:
        """Return the number of steps per epoch, which is the same on every rank.

        Samples that do not fill a batch are left out, different ones each epoch.
        """
        return stream_order.count_steps(len(self), self._stage.batch, self._stage.steps_per_epoch)

    def epoch_order(self, epoch: int) -> NDArray[np.int64]:
        """Return the rows of `anchors` in the order of `epoch`, over all ranks."""
        return self.plan_epoch(self._stage.seed, epoch, batch=self._lane_batch).samples

    def batches(self, epoch: int, start: int) -> Iterator[list[Item]]:
        """Yield the items of this rank for each step of `epoch`, starting at step `start`.

        Meanwhile, the remote shards that come next are downloaded to the cache.
        """
        if self._stage.data.repeat_after:
            epoch %= self._stage.data.repeat_after
        numbers = self.epoch_order(epoch)
        batch = self._stage.batch

        def list_items(step: int) -> list[Item]:
            places = stream_order.find_positions(step, batch, len(numbers), self._rank, self._world)
            return [(epoch, position, int(numbers[position])) for position in places]

        items = map(list_items, range(start, self.steps()))
        if self.shard_window is None:
            return items
        remaining = numbers[start * batch : self.steps() * batch]
        own = stream_order.select_share(remaining, batch, self._rank, self._world)
        return self.shard_window.download_ahead(items, own, self._lane_batch, self._world)

    def state(self, epoch: int, step: int) -> StreamState:
        """Return the state before `step` of `epoch`, which is the same on every rank."""
        return StreamState(self._stage.seed, epoch, step * self._stage.batch, self._digest())

    def resume(self, state: StreamState) -> tuple[int, int]:
        """Return the (epoch, step) at which to continue from `state`.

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
        window = 0 if self.shard_window is None else self.shard_window.size
        return self._table.hash_anchors((names, self._weights, window, self._stage.batch))

    def sample(self, item: Item) -> Sample:
        """Return the sample of `item`. Raises DataError for a file that does not decode."""
        return {key: value[0] for key, value in self.batch([item]).items()}

    def batch(self, items: Sequence[Item]) -> Sample:
        """Return the samples of `items` as one batch; see `BatchBuilder.build`."""
        seed = self._stage.seed
        visits = [Visit(anchor, (seed, epoch, position)) for epoch, position, anchor in items]
        return self._make_batch(visits)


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
    """Return whether `stage` needs the flow images of the dataset `split`.

    Still images may have none, and flow vectors come from a store or are computed on the fly.
    """
    data = stage.data
    return data.takes_flow and data.flow == "picture" and not is_zero_flow("flow", split, data)


def loader(clips: Clips, epoch: int, start: int, workers: int) -> Iterator[Sample]:
    """Yield the batches of `epoch`, starting at step `start`, prefetched by `workers` threads."""
    items = clips.batches(epoch, start)
    yield from buffers.map_in_order(clips.batch, items, workers, 2 * workers)
