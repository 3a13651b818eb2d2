"""The data loader of `vsodpipe train`; users have `VideoLoader` instead.

`Clips` is the `VideoDataset` for one stage of a training recipe, with its sampler. `loader` yields
the batches of an epoch, and `StreamState` is the position that a checkpoint saves for resuming.
`to_network_input` reshapes a batch for a network, and `needs_flow` says whether a stage needs flow
images.

Shapes: B samples of a batch, T frames of a sample, N references, H W rows and columns.
"""

import math
from collections.abc import Callable, Container, Generator, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from itertools import chain

import torch

from vsodpipe import models
from vsodpipe.errors import DataError, UsageError
from vsodpipe.manifest.schema import Split
from vsodpipe.models.data_hooks import NO_HOOKS, DataHooks
from vsodpipe.models.recipe import Stage
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.store.reader import Store
from vsodpipe.stream.batching import buffers
from vsodpipe.stream.dataset import VideoDataset
from vsodpipe.stream.reading import sources
from vsodpipe.stream.reading.readers import Reader, Sample, is_zero_flow, require_backward_flow
from vsodpipe.stream.sampling.anchor_table import Visit
from vsodpipe.stream.sampling.epoch_sampler import EpochSampler, Ranks
from vsodpipe.stream.spec import specify_stage

Item = tuple[int, int, int]
"""A request for one sample: (epoch, position in the epoch, number of the sample).

The first two seed its augmentation. The sampler's `Visit` holds the same, with the seed of the
stage.
"""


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
    """The VideoDataset of a recipe's `stage`, with the `sampler` of its training steps.

    Args:
        readers: The datasets.
        stage: The stage, with its batch size, seed, data settings and augmentation.
        weights: How often the samples of each dataset appear in an epoch, 1 by default. The
            recipe's `balanced` may lower them.
        rank: The rank of this process, which gets its share of every batch.
        world: The world size.
        held_out: (dataset, video) of the videos that give no samples.
        has_lanes: False keeps the sample order of earlier versions; see `shuffle_in_lanes`.
        may_pin: False keeps the batches of `loader` out of pinned memory.
        hooks: The clip sampler and the transform of the network.
        is_resumed: Whether the training has begun, so that no check of its augmentation stops it.
    """

    def __init__(
        self,
        readers: Sequence[Reader | Store],
        stage: Stage,
        weights: Sequence[float] | None = None,
        *,
        rank: int = 0,
        world: int = 1,
        held_out: Container[tuple[str, str]] = (),
        has_lanes: bool = True,
        may_pin: bool = True,
        hooks: DataHooks = NO_HOOKS,
        is_resumed: bool = False,
    ) -> None:
        dataset_readers = [sources.wrap_store(reader) for reader in readers]
        _check_flow_vectors(dataset_readers, stage)
        spec = specify_stage(dataset_readers, stage, weights, held_out, hooks)
        super().__init__(replace(spec, warns_of_unused_videos=False, is_resumed=is_resumed))
        self.may_pin = may_pin
        valid_batch = spell_options(set=f"batch={math.ceil(stage.batch / world) * world}")
        ranks = Ranks(rank, world, batch_name="recipe key batch", remedy=f"Use {valid_batch}.")
        ranks.check_batch(stage.batch)
        sample_count = self.planner.count_epoch_samples(stage.data.clips_per_video)
        if not sample_count:
            raise DataError("the weights of the manifest leave no samples. Raise them.")
        if world > 1 and sample_count < stage.batch:
            raise DataError(
                f"{sample_count} samples are less than a batch of {stage.batch}, shared by {world} "
                "ranks. Use a smaller batch, or a single rank."
            )
        self.sampler = EpochSampler(
            self,
            stage.batch,
            ranks,
            shuffle=True,
            seed=stage.seed,
            drop_last=sample_count >= stage.batch,
            clips_per_video=stage.data.clips_per_video,
            min_steps=stage.min_epoch_steps,
            max_steps=stage.steps_per_epoch,
            repeat_after=stage.data.repeat_after,
        )
        self.sampler.has_lanes = has_lanes

    def steps(self) -> int:
        """Return the number of steps per epoch, which is the same on every rank.

        Samples that do not fill a batch are left out, different ones each epoch.
        """
        return len(self.sampler)

    def count_by_dataset(self) -> list[int]:
        """Return how many samples of each dataset the sampler shuffles into an epoch."""
        return self.planner.count_by_dataset(self.sampler.clips_per_video)

    def batches(self, epoch: int, start: int) -> Iterator[list[Item]]:
        """Yield which samples this rank loads at each step from `start` on; nothing is read."""
        for visits in self.sampler.list_visits(epoch, start):
            items = []
            for visit in visits:
                _, visit_epoch, position = visit.seed
                items.append((visit_epoch, position, visit.anchor))
            yield items

    def state(self, epoch: int, step: int) -> StreamState:
        """Return the state before `step` of `epoch`, which is the same on every rank."""
        sampler = self.sampler
        order = " ".join(map(str, sampler.describe_order().values()))
        return StreamState(sampler.seed, epoch, step * sampler.batch_size, order)

    def resume(self, state: StreamState) -> tuple[int, int]:
        """Return the (epoch, step) at which to continue from `state`.

        Raises DataError if the data or settings that affect its order have changed.
        """
        batch_size = self.sampler.batch_size
        has_same_order = (
            state.order == self.state(epoch=0, step=0).order
            or state.order == self._hash_legacy_order()
        )
        if not has_same_order or state.seed != self.sampler.seed or state.index % batch_size:
            raise DataError(
                "the data, or settings that affect its order (seed, batch, window, weights), have "
                "changed since the interrupted run. Restore them, or start a new run."
            )
        return state.epoch, state.index // batch_size

    def _hash_legacy_order(self) -> str | None:
        """Return the `order` of the states that versions up to 0.3 have saved."""
        if self.sampler.clips_per_video:
            return None
        names = [(r.dataset, r.videos) for r in self.readers]
        window = 0 if self.shard_window is None else self.shard_window.size
        weights = self.planner.weights
        return self._table.hash_anchors((names, weights, window, self.sampler.batch_size))

    def sample(self, item: Item) -> Sample:
        """Return the sample of `item`. Raises DataError for a file that does not decode."""
        return {key: value[0] for key, value in self.batch([item]).items()}

    def batch(self, items: Sequence[Item]) -> Sample:
        """Read and transform the samples of `items`, and return them as one batch."""
        return self.begin_items(items)()

    def begin_items(self, items: Sequence[Item]) -> Callable[[], Sample]:
        """Read the samples of `items`; return a function that makes their batch.

        Reading is thread-safe. The function runs the `sample_transform` of the network, and belongs
        into the training thread, as transform and network share the global random generators.
        """
        seed = self.sampler.seed
        visits = [
            Visit(anchor, (seed, epoch, position), epoch=epoch) for epoch, position, anchor in items
        ]
        if self._spec.sample_transform is None:
            batch = self._reader.read_for_training(visits, uint8=self.dtype == torch.uint8)
            return lambda: batch
        finish_batch = self.begin_batch(visits)
        return lambda: _add_sample_keys(finish_batch())


def _check_flow_vectors(readers: Sequence[Reader], stage: Stage) -> None:
    """Raise DataError or UsageError if `stage` needs flow vectors that a dataset cannot give."""
    data = stage.data
    flow_readers = [reader for reader in readers if not is_zero_flow("flow", reader, data)]
    if data.needs_vectors:
        for reader in flow_readers:
            if reader.is_still and not reader.holds("flow"):
                raise DataError(
                    f"{reader.dataset}: still images have no flow. To give them a flow of 0: "
                    f"{spell_options(set='data.without_flow=zero')}"
                )
            if data.takes_backward_flow:
                require_backward_flow(reader)
    takes_vectors = data.flow == "vectors" and "flow" in data.inputs
    if takes_vectors and not all(reader.has_vectors for reader in flow_readers):
        raise UsageError(
            "recipe key flow: flow vectors need a store that was packed with them. Use "
            f"{spell_options(set='data.source=store')}, or "
            f"{spell_options(set='data.flow=picture')}."
        )


def _add_sample_keys(batch: Sample) -> Sample:
    """Return the batch with `video` and `frame` merged into `key`: (dataset, video, frame)."""
    result = dict(batch)
    names = zip(result.pop("video"), result.pop("frame"), strict=True)
    result["key"] = [(*video.split("/", 1), frame) for video, frame in names]
    return result


def to_network_input(model: str, sample: Sample) -> Sample:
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
    return data.takes_flow and not data.needs_vectors and not is_zero_flow("flow", split, data)


def loader(
    clips: Clips, epoch: int, start: int, workers: int, epochs: int = 1
) -> Generator[Sample]:
    """Yield the batches from step `start` of `epoch` on, prefetched by `workers` threads.

    With several `epochs`, the threads load the start of each during the end of the one before.
    """
    items = chain.from_iterable(
        clips.batches(number, start if number == epoch else 0)
        for number in range(epoch, epoch + epochs)
    )
    begin_batch = buffers.pin_batches(clips.begin_items, clips.may_pin)
    with closing(buffers.map_in_order(begin_batch, items, workers, 2 * workers)) as finishers:
        for finish_batch in finishers:
            yield buffers.pin_batches(finish_batch, clips.may_pin)()
