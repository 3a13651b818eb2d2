"""Video datasets as a map-style torch dataset of frames or clips.

    data = VideoDataset("manifests/davis.json", "train", frames_per_clip=4, size=(384, 384))
    for batch in DataLoader(data, batch_size=8, shuffle=True):
        batch["img"]  # (8, 4, 3, 384, 384) in 0..1, as batch["flow"]; batch["gt"] has one channel

`vsodpipe train` reads through the same class.

Shapes: B samples of a batch, T frames of a clip, H W rows and columns.
"""

import operator
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from typing import Any, Literal, Self

import cv2
import numpy as np
import torch
from numpy.typing import NDArray
from torch.utils.data import Dataset, get_worker_info

from vsodpipe.errors import counted, few
from vsodpipe.models.recipe import Data
from vsodpipe.store.reader import Store
from vsodpipe.stream import arguments, lanes, sample_keys
from vsodpipe.stream import order as stream_order
from vsodpipe.stream.anchor_table import AnchorTable, Visit
from vsodpipe.stream.batch import BatchBuilder
from vsodpipe.stream.collate import Batch, Fields, TupleSample, collate_samples, split_batch
from vsodpipe.stream.prefetch import create_shard_window
from vsodpipe.stream.readers import Allocator
from vsodpipe.stream.sources import Place
from vsodpipe.stream.spec import DatasetSpec, specify_arguments, specify_recipe
from vsodpipe.stream.transforms.random_state import keep_random_state, seed_generators
from vsodpipe.stream.transforms.runner import Transform, TransformRunner


class SampleIndex(int):
    """An index from a VideoLoader. Being an int, it passes through a subclass's `__getitem__`."""

    visit: Visit
    read_ahead: list[Batch] | None = None
    """The sample, if a thread has read it already."""

    @classmethod
    def of(cls, visit: Visit) -> Self:
        """Return the index of a visit."""
        index = cls(visit.dataset_index)
        index.visit = visit
        return index


class VideoDataset(Dataset[Any]):
    """Frames or clips of one or several datasets, with flow and masks.

    A sample is a dict of tensors: `img`, `flow`, `depth` and `thermal` (T, 3, H, W) in 0..1, `gt`
    (T, 1, H, W) of 0 and 1, and `valid` (T,), which is False for frames without a mask and for
    frames repeated to fill a short video. `video` (DATASET/VIDEO), `frame` (name of the first
    frame) and `size` (original height and width) tell where it comes from. Without
    `frames_per_clip`, there is no T. A store packed with `--occlusion` also gives `occlusion`
    (T, 1, H, W), 1 where the stored flow cannot be trusted. Clips never span a stored cut.

    Args:
        source: A manifest (.json, .txt or a URL), a store (a path, a URL, or open), a folder of
            data, the name of a dataset in the data root, or a list of these.
        split: train, val, test or the name of a dataset; required if a source has several.
        frames_per_clip: Frames of a clip (T). Each annotated frame starts a clip, and each frame of
            a dataset without masks; clips that would pass the end of the video are shifted back,
            so its last clip comes several times. `VideoLoader(clips_per_video=N)` avoids that.
        step_between_clips: Start a clip only at every n-th of these frames.
        frame_step: Distance between the frames of a clip, reduced for short videos.
        size: The size of the samples, as `pack` takes it: (height, width), 384 for a square,
            "256x448", "short:256", "480p", or "native". By default, they are not resized.
        keys: What to read, such as ("img", "gt"); by default everything that all datasets have, and
            `gt` if one has it.
        flow: "images" for the colour image, "vectors" for (T, 2, H, W), (u, v) in pixels, or "both"
            for the image, and the vectors as `flow_vectors`. Vectors need a store.
        direction: "both" adds `flow_backward`, the flow to the previous frame, in the form of
            `flow`; with flow="both", also `flow_backward_vectors`. It needs a store of
            `pack --direction both`.
        videos: Names of the videos to use. Hold out whole videos with it: `random_split` would put
            neighbouring frames into both parts.
        transform: A transform of `torchvision.transforms.v2`, or a function, that takes and returns
            a dict of uint8 tensors. Flow has the type `vsodpipe.Flow`. uint8 results become
            `dtype`, and masks keep their values. If it picks frames of a clip, `valid` follows.
            Colour transforms and `v2.Normalize` change only `img`; see `normalize_flow`.
        dtype: torch.float32, or torch.uint8 for images in 0..255.
        turn_flow: Whether flips and rotations in `transform` adapt the colours of flow images to
            the new directions. By default they do not, and a warning says so. With True,
            `Tensor.flip` adapts images and vectors too. Pass False if you adapt the flow yourself.
        compose_flow: With a `frame_step` above 1, whether flow leads to the next frame of the clip.
            By default, vectors are composed from the stored steps; images cannot be, and a warning
            says so. False gives the stored flow.
        weighted: Whether the weights of a manifest apply to a mixture of training datasets. Each
            sample of a dataset with weight 3 then has three indices. The indices for a fraction,
            as in 0.5, give random samples of that dataset.
        normalize_flow: Whether `v2.Normalize` in `transform` normalises flow images like the
            frames. By default they stay in 0..1, and a warning says so. Vectors never change.
        as_tuple: Give each sample as a tuple of these keys, such as ("img", "flow", "gt"), and not
            as a dict. Only these are read, unless `keys` names more.

    A dataset of image files is read from the store beside it if the samples are exactly the same,
    as with `pack --size native`. If they are not, a warning says once how to read that store.

    Tensors are channels-last in memory: use `reshape`, not `view`. Data is read in whole batches,
    so it is fastest with a VideoLoader, or a DataLoader with `num_workers=0`. A subclass may
    override `__getitem__`.

    Raises UsageError for invalid arguments, and DataError for invalid files and for a manifest or
    store that no longer matches its files.
    """

    def __init__(
        self,
        source: Place | Store | Sequence[Any] | DatasetSpec,
        split: str | None = None,
        *,
        frames_per_clip: int | None = None,
        step_between_clips: int = 1,
        frame_step: int = 1,
        size: tuple[int, int] | int | str | None = None,
        keys: Sequence[str] | None = None,
        flow: Literal["images", "vectors", "both", "picture", "raw"] = "images",
        direction: Literal["forward", "both"] = "forward",
        videos: Sequence[str] | None = None,
        transform: Transform | None = None,
        dtype: torch.dtype = torch.float32,
        turn_flow: bool | None = None,
        compose_flow: bool | None = None,
        weighted: bool = True,
        normalize_flow: bool | None = None,
        as_tuple: Sequence[str] | None = None,
    ) -> None:
        arguments.check_output(transform, dtype)
        arguments.check_optional_flags(turn_flow=turn_flow, normalize_flow=normalize_flow)
        if isinstance(source, DatasetSpec):
            spec = source
        else:
            spec = specify_arguments(
                source,
                split,
                frames_per_clip=frames_per_clip,
                step_between_clips=step_between_clips,
                frame_step=frame_step,
                size=size,
                keys=keys,
                flow=flow,
                direction=direction,
                videos=videos,
                uint8=dtype == torch.uint8,
                compose_flow=compose_flow,
                weighted=weighted,
                as_tuple=as_tuple,
            )
        data = spec.stage.data
        if normalize_flow:
            has_flow_images = data.takes_flow and data.flow == "picture"
            arguments.check_flow_normalisation(transform, has_flow_images)
        self._spec = spec
        self.readers = tuple(spec.readers)
        self.keys = spec.keys
        """The keys of img, flow, gt, depth and thermal that samples have."""
        self.transform = transform
        self.dtype = torch.uint8 if data.uint8 else torch.float32
        self._table = AnchorTable(spec.readers, data, spec.held_out, spec.frame_step)
        self.videos = self._table.videos
        """Names of the videos, as DATASET/VIDEO."""
        self.anchors: NDArray[np.int64] = self._table.anchors
        """(reader, video, frame) of each sample."""
        self._weights = self._balance_weights(self._table.counts)
        self._length = stream_order.count_samples(self._table.counts, self._weights)
        self.shard_window = create_shard_window(spec.readers, self.anchors, data)
        """The shards that are shuffled together; None if all samples are."""
        self._builders: dict[tuple[bool, bool], BatchBuilder] = {}
        self._runner = TransformRunner(
            clips=data.sample != "frame", turn_flow=turn_flow, normalize_flow=normalize_flow
        )
        if spec.warns_of_unused_videos:
            self._table.warn_of_unused_videos()

    @classmethod
    def from_recipe(
        cls,
        model: str,
        source: Place | Store | Sequence[Any],
        split: str | None = None,
        *,
        stage: str | None = None,
        settings: Sequence[str] | Mapping[str, Any] = (),
        videos: Sequence[str] | None = None,
    ) -> Self:
        """Return the samples of `source` as `vsodpipe train` loads them for a network.

        Size, clips, references, augmentation, normalisation and the weights of datasets are those
        of the recipe. A VideoLoader with `shuffle=True` and the recipe's seed and batch size gives
        the batches of a training on this data.

        Args:
            model: The name of a network, such as "dbsnet", or the file of your own.
            source: The data, as for the constructor. All of it is used, whatever the recipe names.
            split: As for the constructor.
            stage: A stage of the recipe; by default the first.
            settings: Changes of the recipe as for `--set`, such as {"data.size": (192, 320)}.
            videos: As for the constructor.
        """
        return cls(specify_recipe(model, source, split, stage, settings, videos))

    def __repr__(self) -> str:
        data = self._spec.stage.data
        if data.sample == "frame":
            samples = counted(len(self), "frame")
        else:
            samples = f"{counted(len(self), 'clip')} of {counted(data.clip, 'frame')}"
        names = few([reader.dataset for reader in self.readers], 3)
        size = "" if self._spec.size is None else f" at {self._spec.size[0]}x{self._spec.size[1]}"
        return (
            f"<{type(self).__name__} {names}: {samples} from {counted(len(self.videos), 'video')}, "
            f"with {', '.join(self.keys)}{size}>"
        )

    def __len__(self) -> int:
        """Return the number of samples per epoch."""
        return self._length

    def __getitem__(self, index: int) -> Any:
        if isinstance(index, SampleIndex) and index.read_ahead is not None:
            batches = index.read_ahead
            index.read_ahead = None  # the caller may change it in place
            return self.finish(batches)[0]
        if not self.overrides("__getitem__"):
            return self.__getitems__([index])[0]
        return self.finish(self.read([index]))[0]

    def __getitems__(self, indices: Sequence[int]) -> list[Any]:
        """Return several samples, read together; torch's DataLoader calls this for each batch."""
        if not self.overrides("__getitem__"):
            return self.finish(self.read(indices))
        samples = [self[index] for index in indices]
        return [Fields(sample) if type(sample) is dict else sample for sample in samples]

    def describe_samples(self) -> tuple[Data, tuple[int, int] | None]:
        """Return how its samples are taken, in the terms of a recipe, and their size, if set."""
        data = self._spec.stage.data
        if step := self._table.frame_step:
            data = replace(data, frame_steps={reader.dataset: (step,) for reader in self.readers})
        return data, self._spec.size

    def overrides(self, method: str) -> bool:
        """Return whether a subclass has its own version of `method`."""
        return getattr(type(self), method) is not getattr(VideoDataset, method)

    def read(self, indices: Sequence[int]) -> list[Batch]:
        """Return the samples at `indices` before the transform.

        They are one batch, or one batch each if their sizes differ. This method is thread-safe.
        """
        if get_worker_info() is not None:
            cv2.setNumThreads(0)  # with 1, it would wait for threads that a fork has left behind
        visits = [self._resolve_index(index) for index in indices]
        sizes = [self._spec.size or self._choose_size(visit.anchor) for visit in visits]
        if len(set(sizes)) == 1:
            return [self._read_batch(visits, sizes[0])]
        return [self._read_batch([visit], size) for visit, size in zip(visits, sizes, strict=True)]

    def finish(
        self, batches: Sequence[Batch], seeds: Iterable[Sequence[int]] | None = None
    ) -> list[Any]:
        """Apply the transform to `batches`, the result of `read`, and return the samples.

        `seeds` has one seed per sample for the global generators of torch, numpy and Python. This
        makes random transforms reproducible.
        """
        if self.transform is not None:
            remaining = None if seeds is None else iter(seeds)
            with nullcontext() if seeds is None else keep_random_state():
                run = self._runner.run
                batches = [run(self.transform, batch, self.dtype, remaining) for batch in batches]
        samples = [sample for batch in batches for sample in split_batch(batch)]
        if self._spec.tuple_names is None:
            return samples
        return [TupleSample.pick(sample, self._spec.tuple_names) for sample in samples]

    def begin_batch(self, visits: Sequence[Visit]) -> Callable[[], Any]:
        """Read the samples of `visits`; return a function that transforms them into their batch.

        Reading is thread-safe. The function is not, as it seeds the global random generators.
        """
        if self.overrides("__len__"):  # the subclass knows what its indices mean
            load = partial(self._call_subclass, [visit.dataset_index for visit in visits])
        elif self.overrides("__getitems__"):
            load = partial(self._call_subclass, [*map(SampleIndex.of, visits)])
        elif self.overrides("__getitem__"):
            indices = [*map(SampleIndex.of, visits)]
            for index in indices:
                index.read_ahead = self.read([index])
            load = partial(self._call_subclass, indices)
        else:
            load = partial(self.finish, self.read([*map(SampleIndex.of, visits)]))
        return lambda: _collate_visits(load([visit.seed for visit in visits]), visits)

    def write_results_to(self, take: Allocator) -> None:
        """Let the transform write into memory of `take`, which lasts until the next batch."""
        if not any(map(self.overrides, ("__getitem__", "__getitems__", "finish"))):  # may keep it
            self._runner.take = take

    def _call_subclass(self, indices: Sequence[int], seeds: Sequence[Sequence[int]]) -> list[Any]:
        """Return the samples from the methods of a subclass, with seeded global generators."""
        with keep_random_state():
            if self.overrides("__getitems__"):
                seed_generators(seeds[0])
                return self.__getitems__(indices)
            samples = []
            for index, seed in zip(indices, seeds, strict=True):
                seed_generators(seed)
                samples += self.__getitems__([index])
            return samples

    def digest(self) -> str:
        """Return a hash of the frames in all samples, and of what else decides their order."""
        data = self._spec.stage.data
        description: tuple[Any, ...] = (
            self.videos,
            None if data.sample == "frame" else data.clip,
            self._table.frame_step,
        )
        if self.shard_window is not None or any(weight != 1 for weight in self._weights):
            description += (self._weights, self.shard_window and self.shard_window.size)
        return self._table.hash_anchors(description)

    def count_samples(self, clips_per_video: int = 0) -> int:
        """Return the samples per epoch with so many clips of each video; 0 takes all."""
        if not clips_per_video:
            return len(self)
        counts = self._count_draws(clips_per_video)
        return stream_order.count_samples(counts, self._balance_weights(counts))

    def _count_draws(self, clips_per_video: int) -> list[int]:
        """Return the samples of each dataset with so many clips of each video."""
        draws = self._table.count_draws(clips_per_video)
        counts = np.bincount(self._table.distinct_clips.readers, draws, len(self.readers))
        return [int(count) for count in counts]

    def _balance_weights(self, counts: Sequence[int]) -> list[float]:
        names = [reader.dataset for reader in self.readers]
        weights = self._spec.weights or [1.0] * len(names)
        return stream_order.balance_weights(names, counts, weights, self._spec.stage.data.balanced)

    def plan_epoch(
        self,
        seed: int,
        epoch: int,
        *,
        shuffle: bool = True,
        batch: int = 0,
        clips_per_video: int = 0,
    ) -> stream_order.EpochPlan:
        """Return the indices of `epoch` in the order that `seed` gives, and their `anchors`.

        With the size of a `batch` over all ranks, each part of a batch has shards of its own.
        `clips_per_video` is that of `VideoLoader`; 0 takes all samples.
        """
        data = self._spec.stage.data
        window = self.shard_window
        plan = partial(
            stream_order.plan_epoch,
            seed=seed,
            epoch=epoch,
            shuffle=shuffle,
            window=0 if window is None else window.size,
            batch=batch,
            run=lanes.CLIP_RUN if data.clip > 1 or data.references else 1,
        )
        table = self._table
        if not clips_per_video:
            return plan(table.counts, self._weights, blocks=window.blocks if window else None)
        clips = table.distinct_clips
        # a child, whose numbers are independent of those of the order and of the visits
        rng = np.random.default_rng([seed, epoch]).spawn(1)[0] if shuffle else None
        draws = table.count_draws(clips_per_video)
        drawn = stream_order.draw_per_video(clips.anchors, clips.lengths, draws, rng)
        counts = self._count_draws(clips_per_video)
        blocks = window.blocks[drawn] if window else None
        samples = drawn[plan(counts, self._balance_weights(counts), blocks=blocks).samples]
        indices = stream_order.find_indices(table.counts, self._weights, samples)
        return stream_order.EpochPlan(indices, samples)

    def _resolve_index(self, index: int) -> Visit:
        """Return the sample of an index. A plain index is seeded from torch's global generator."""
        if isinstance(index, SampleIndex):
            return index.visit
        index = operator.index(index)
        if not -self._length <= index < self._length:
            raise IndexError(f"sample {index} of {self._length}")
        anchor = stream_order.find_sample(
            self._table.counts, self._weights, index % self._length, lambda: float(torch.rand(()))
        )
        is_random = self._table.frame_step is None
        return Visit(anchor, (int(torch.randint(2**62, ())) if is_random else 0,))

    def _choose_size(self, anchor: int) -> tuple[int, int]:
        """Return the size of a sample where it depends on its video."""
        if self._spec.sizes is None:
            return self._table.read_size(anchor)
        number, video, _ = self.anchors[anchor]
        return self._spec.sizes[int(number)][int(video)]

    def _read_batch(self, visits: Sequence[Visit], size: tuple[int, int]) -> Batch:
        batch = self._make_batch(visits, size)
        names = batch.pop("key")
        # img is read even if it is not asked for
        tensors = {key: batch.pop(key) for key in self.keys}
        batch.pop("img", None)
        if self._spec.vector_keys:
            vectors = self._make_batch(visits, size, vectors=True)
            tensors |= {
                key: vectors[sample_keys.VECTOR_KEYS[key]] for key in self._spec.vector_keys
            }
        sizes = batch.pop("size")
        return {
            **tensors,
            **batch,
            "video": [f"{dataset}/{video}" for dataset, video, _ in names],
            "frame": [frame for _, _, frame in names],
            "size": sizes,
        }

    def _make_batch(
        self, visits: Sequence[Visit], size: tuple[int, int] | None = None, *, vectors: bool = False
    ) -> Batch:
        """Return the samples as one batch, or only their `vectors`; see `BatchBuilder.build`."""
        uint8 = vectors or self.transform is not None or self.dtype == torch.uint8
        if (uint8, vectors) not in self._builders:
            stage = self._spec.stage
            data = replace(stage.data, uint8=uint8)
            if vectors:
                inputs = tuple(sample_keys.VECTOR_KEYS[key] for key in self._spec.vector_keys)
                data = replace(data, inputs=inputs, labels=False, flow="vectors")
            self._builders[uint8, vectors] = BatchBuilder(
                self._spec.fastest_readers,
                data,
                stage.augment,
                record_flips=stage.relabel_from is not None,
                compose_flow=self._spec.compose_flow,
            )
        picks = [self._table.pick_frames(visit) for visit in visits]
        return self._builders[uint8, vectors].build(picks, size)


def _collate_visits(samples: list[Any], visits: Sequence[Visit]) -> Any:
    """Return the samples as a batch; those that only pad it are marked as not valid."""
    for visit, sample in zip(visits, samples, strict=False):
        fields = sample.fields if isinstance(sample, TupleSample) else sample
        if visit.is_padding and isinstance(fields, Fields) and "valid" in fields:
            fields["valid"] = torch.zeros_like(fields["valid"])
    return collate_samples(samples)
