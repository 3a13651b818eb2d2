"""Video datasets as a map-style torch dataset of frames or clips.

    data = VideoDataset("manifests/davis.json", "train", frames_per_clip=4, size=(384, 384))
    for batch in DataLoader(data, batch_size=8, shuffle=True):
        batch["img"]  # (8, 4, 3, 384, 384) in 0..1, as batch["flow"]; batch["gt"] has one channel

`vsodpipe train` reads through the same class. The class only connects the parts: `DatasetSpec` has
the open data and the settings, `AnchorTable` lists the samples, `EpochPlanner` orders them,
`VisitReader` reads them, and `TransformRunner` applies the transform. Loading has two steps:
`_read_samples` is thread-safe, and `_finish_samples` runs the transform. A `Visit` is a sample's
number with its random seed.

Shapes: B samples of a batch, T frames of a clip, H W rows and columns.
"""

import copy
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from contextvars import ContextVar
from functools import partial
from typing import Any, Literal, Self

import numpy as np
import torch
from numpy.typing import NDArray
from torch.utils.data import Dataset

from vsodpipe.errors import UsageError, counted, few
from vsodpipe.models.recipe import FLOW_FLAGS, Data
from vsodpipe.resolve.names import NameOrPath
from vsodpipe.runtime.own_code import call_in_loop
from vsodpipe.runtime.python_call import name_keywords
from vsodpipe.store.reader import Store
from vsodpipe.stream import arguments, flow_colours
from vsodpipe.stream.attributes import list_attributes
from vsodpipe.stream.batching.collate import (
    Batch,
    Fields,
    TupleSample,
    collate_samples,
    get_fields_type,
    split_batches,
)
from vsodpipe.stream.reading import whole_video
from vsodpipe.stream.reading.readers import Allocator, find_sparse_maps
from vsodpipe.stream.reading.visit_reader import VisitReader
from vsodpipe.stream.sampling import clip_samplers
from vsodpipe.stream.sampling.anchor_table import AnchorTable, Visit
from vsodpipe.stream.sampling.order import EpochPlanner
from vsodpipe.stream.spec import DatasetSpec, specify_arguments, specify_recipe
from vsodpipe.stream.transforms.isolation import OwnGenerators
from vsodpipe.stream.transforms.random_state import keep_random_state, seed_generators
from vsodpipe.stream.transforms.runner import Transform, TransformRunner
from vsodpipe.stream.transforms.training_transform import TrainingTransform


class VideoDataset(Dataset[Any]):
    """Frames or clips of one or several datasets, with flow and masks.

    A sample is a dict of tensors: `img`, `flow`, `depth` and `thermal` (T, 3, H, W) in 0..1, `gt`
    (T, 1, H, W) of 0 and 1, and `valid` (T,), which is False for frames without a mask and for
    frames repeated to fill a short video. `video` (DATASET/VIDEO), `frame` (name of the first
    frame) and `size` (original height and width) tell where it comes from. Without
    `frames_per_clip`, there is no T. A store packed with `--occlusion` also gives `occlusion`
    (T, 1, H, W), 1 where the clip's flow cannot be trusted. Built-in clips never span a cut.

    With flow comes `flow_valid` (T,), and with backward flow `flow_backward_valid`. It is False at
    the end of a shot, for padding and for still images; see docs/python.md.

    A dataset of image files is read from the store beside it if the samples are exactly the same,
    as with `pack --size native`. If they are not, a warning says once how to read that store.

    Data is read in whole batches, so it is fastest with a VideoLoader, or a DataLoader with
    `num_workers=0`. A subclass may override `__getitem__`.

    Args:
        source: A manifest (.json, .txt or a URL), a store (a path, a URL, or open), a folder of
            data, the name of a dataset in the data root, or a list of these.
        split: train, val, test or the name of a dataset; required if a source has several.
        frames_per_clip: Frames of a clip (T). Each annotated frame starts a clip, and each frame of
            a dataset without masks; clips that would pass the end of the video are shifted back,
            so its last clip comes several times. `VideoLoader(clips_per_video=N)` avoids that.
        step_between_clips: Start a clip only at every n-th of these frames.
        frame_step: Distance between the frames of a clip, reduced for short videos. With several,
            such as (1, 2, 4), each clip draws one.
        size: The size of the samples, as `pack` takes it: (height, width), 384 for a square,
            "256x448", "short:256", "480p" (always 480x854), or "native". By default, they are not
            resized.
        keys: What to read, such as ("img", "gt"); by default everything that all datasets have, and
            `gt` if one has it. Only on request, there are `object_ids` (int64; background 0, and 1
            in black-and-white masks), `ignore` (1 for void labels) and the maps of `--map`, as
            (T, 1 or 3, H, W). A frame without such a map has zeros, and is False in
            `has_object_ids`, and so on, (T,). Without `gt`, every frame counts as annotated, both
            for `valid` and as the start of a clip. `time` gives float64 (T,), the seconds since the
            first frame of the recording; a map of that name takes its place. An attribute of the
            videos, such as `label`, is one value for the whole sample: int64, float64, bool or
            text. It comes with `has_label`, which is False for a video without a value.
        flow: "images" for the colour image, "vectors" for (T, 2, H, W), (u, v) in pixels, or "both"
            for the image, and the vectors as `flow_vectors`. Vectors need a store, and a dataset
            without them is an error.
        direction: "both" adds `flow_backward`, the flow to the previous frame, in the form of
            `flow`; with flow="both", also `flow_backward_vectors`. It needs a store of
            `pack --direction both`.
        videos: Names of the videos to use. Hold out whole videos with it: `random_split` would put
            neighbouring frames into both parts.
        transform: A transform of `torchvision.transforms.v2`, or a function, that takes and returns
            a dict of uint8 tensors. Flow has the type `vsodpipe.Flow`. uint8 results become
            `dtype`, and masks keep their values. If it picks frames of a clip, `valid`,
            `flow_valid` and `time` follow. Colour transforms and `v2.Normalize` change only `img`;
            see `normalize_flow`. Put `v2.ToDtype(torch.float32, scale=True)` before
            `v2.Normalize`, which needs floats. The dict also has the attributes among `keys`.
        dtype: torch.float32, or torch.uint8 for images in 0..255.
        turn_flow: Whether flips and rotations adapt the colours of flow images to the new
            directions, in `transform` and after loading. By default they do, and so does
            `Tensor.flip` in `transform`; with True, it adapts vectors too. Supplied flow images are
            first compared with the motion of a few frames. Unless that confirms the standard colour
            wheel, a flip or rotation raises; True vouches for images whose frames show no motion.
            Pass False to keep the colours, or if you adapt them yourself.
        compose_flow: With a `frame_step` above 1, whether flow leads to the next frame of the clip.
            By default, vectors are composed from the stored steps. Images cannot be, so without
            vectors, `flow_valid` is False. False gives the stored flow with its flags. With
            `clip_sampler` and in `read`, the stored flow is the default. True composes there too,
            except for the last frame of the clip. A step back in time then needs a store with both
            directions.
        weighted: Whether the weights of a manifest apply to a mixture of training datasets. Each
            sample of a dataset with weight 3 then has three indices. With weight 0.5, a dataset has
            half as many indices as samples, and each index gives a random sample.
        normalize_flow: Whether `v2.Normalize` in `transform` normalises flow images like the
            frames. By default they stay in 0..1. Vectors never change.
        as_tuple: Give each sample as a tuple of these keys, such as ("img", "flow", "gt"), and not
            as a dict. Only these are read, unless `keys` names more.
        check_transform: Whether to try a copy of `transform` on synthetic samples before the first
            real one. The dataset raises if the transform does not move a key with the frames, or
            does not adapt flow. It also raises if the first real samples show that masks or object
            IDs lose their values. Pass False if you do such things on purpose.
        clip_sampler: A function (anchor, rng) that returns the frames of a clip, as indices in the
            video, in any order and with repeats. `rng` is a NumPy generator. `anchor` has `video`,
            `frame`, `shot` (the range of frames between two cuts), `annotated` (those of them with
            a mask) and the `epoch` of the VideoLoader, which is 0 in other loaders. Each annotated
            frame is an anchor; each frame, if neither `gt` nor `object_ids` is read. Samples also
            have `frame_index` (T,) and the list `frame_names`, and repeated frames are valid.
        without_flow: "zero" gives still images a flow of 0, also after `transform`, so that they
            mix with videos. Videos always need flow.
        allow_outdated: Read the data as it is stored. By default, its sources are compared once,
            and the dataset raises if they have changed for a key and a video that it reads.

    Attributes:
        videos: The names of the videos, as DATASET/VIDEO.

    Note:
        A transform may add keys. Return a new key as `tv_tensors.Mask` or `tv_tensors.Image`, and
        later v2 transforms move it too. Without a type, a key counts as a mask if it has only 0
        and 1 and is not RGB. Known keys get their types back between the steps of a `Compose`.

        `ColorJitter`, `RandomAdjustSharpness` and `RandomRotation` of uint8 frames run on OpenCV.
        They differ from torchvision by a few grey levels, and a rotation by nearest neighbour
        takes under 0.5 % of its pixels from the neighbouring pixel. So convert to float after the
        colour changes.

        The check of a transform calls a copy of it about 50 times, and restores all random
        generators. Effects such as printing or writing files do happen. It can miss shifts of
        under 2 % of the frame, and rotations of flow by under 15 degrees. If a transform cannot be
        checked, a warning says so.

        The `fill` of a v2 transform applies to maps. If it is a dict by type, `fill["others"]`
        applies to maps other than masks and labels. Flow is always filled with no motion.

    Examples:
        >>> import vsodpipe as vp
        >>> clips = vp.VideoDataset("manifests/demo.json", "train", frames_per_clip=4, size=64)
        >>> clips[0]["flow"].shape
        torch.Size([4, 3, 64, 64])
    """

    @name_keywords(advises_command=True)
    def __init__(
        self,
        source: NameOrPath | Store | Sequence[Any] | DatasetSpec,
        split: str | None = None,
        *,
        frames_per_clip: int | None = None,
        step_between_clips: int = 1,
        frame_step: int | Sequence[int] = 1,
        size: tuple[int, int] | int | str | None = None,
        keys: Sequence[str] | None = None,
        flow: Literal["images", "vectors", "both"] = "images",
        direction: Literal["forward", "both"] = "forward",
        videos: Sequence[str] | None = None,
        transform: Transform | None = None,
        dtype: torch.dtype = torch.float32,
        turn_flow: bool | None = None,
        compose_flow: bool | None = None,
        weighted: bool = True,
        normalize_flow: bool | None = None,
        as_tuple: Sequence[str] | None = None,
        check_transform: bool = True,
        clip_sampler: clip_samplers.ClipSampler | None = None,
        without_flow: Literal["refuse", "zero"] = "refuse",
        allow_outdated: bool = False,
    ) -> None:
        arguments.check_output(transform, dtype)
        arguments.check_optional_flags(turn_flow=turn_flow, normalize_flow=normalize_flow)
        arguments.check_flag("check_transform", check_transform)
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
                clip_sampler=clip_sampler,
                without_flow=without_flow,
                allow_outdated=allow_outdated,
            )
        data = spec.stage.data
        if normalize_flow:
            has_flow_images = data.takes_flow and data.flow == "picture"
            arguments.check_flow_normalisation(transform, has_flow_images)
        self._spec = spec
        self.readers = tuple(spec.readers)
        self.keys = (*spec.keys, *spec.attributes.kinds)
        """The keys that samples have of the data, such as img, flow and gt."""
        self._checks_transform = check_transform
        self.dtype = torch.uint8 if spec.uint8 else torch.float32
        self._table = AnchorTable(spec)
        self.videos = self._table.videos
        """Names of the videos, as DATASET/VIDEO."""
        self.anchors: NDArray[np.int64] = self._table.anchors
        """(reader, video, frame) of each sample."""
        self.planner = EpochPlanner(spec, self._table)
        self.shard_window = self.planner.shard_window
        """The shards that are shuffled together; None if all samples are."""
        self._reader = VisitReader(spec, self._table)
        maps = find_sparse_maps(spec.readers, (*data.inputs, *data.aux_inputs), data.aux_inputs)
        if isinstance(source, DatasetSpec):
            self._colours = flow_colours.choose_recipe_colours(
                spec.readers, spec.stage, spec.is_resumed
            )
        else:
            self._colours = flow_colours.choose_colours(spec.readers, spec.stage, turn_flow)
        self._runner = TransformRunner(
            clips=data.sample != "frame",
            colours=self._colours,
            flips_vectors=bool(turn_flow),
            compose_flow=spec.compose_flow,
            normalize_flow=bool(normalize_flow),
            maps=maps,
            attribute_keys=spec.attributes.keys,
        )
        self.transform = transform
        self._training_transform = None
        if spec.sample_transform is not None:
            self._training_transform = TrainingTransform(
                spec.sample_transform,
                spec.stage,
                maps,
                self._colours,
                is_checked=not spec.is_resumed,
            )
        if spec.clip_sampler is not None:
            anchor = self._table.describe_anchor(self._table.find_central_anchor(), epoch=0)
            clip_samplers.warn_of_other_generators(spec.clip_sampler, anchor)
        if spec.warns_of_unused_videos:
            self._table.warn_of_unused_videos()

    @classmethod
    @name_keywords()
    def from_recipe(
        cls,
        model: str,
        source: NameOrPath | Store | Sequence[Any],
        split: str | None = None,
        *,
        stage: str | None = None,
        settings: Sequence[str] | Mapping[str, Any] = (),
        videos: Sequence[str] | None = None,
        allow_outdated: bool = False,
    ) -> Self:
        """Return the samples of `source` as `vsodpipe train` loads them for a network.

        Size, clips, references, augmentation, normalisation and the weights of datasets are those
        of the recipe. A VideoLoader with `shuffle=True` and the recipe's seed and batch size gives
        the batches of a training on this data, if `source` is what that reads: its store, which
        `train` names, or image files with `data.source=files`.

        Args:
            model: The name of a network, such as "dbsnet", or the file of your own.
            source: The data, as for the constructor. All of it is used, whatever the recipe names.
            split: As for the constructor.
            stage: A stage of the recipe; by default the first.
            settings: Changes of the recipe as for `--set`, such as {"data.size": (192, 320)}.
            videos: As for the constructor.
            allow_outdated: As for the constructor.

        Examples:
            >>> import vsodpipe as vp
            >>> clips = vp.VideoDataset.from_recipe("dbsnet", "DEMO_train", stage="debug")
            >>> loader = vp.VideoLoader(clips, batch_size=2, shuffle=True)
        """
        return cls(specify_recipe(model, source, split, stage, settings, videos, allow_outdated))

    def __setattr__(self, name: str, value: Any) -> None:
        """Set an attribute. A new `transform` is checked again, and searched for generators."""
        if name == "transform" and "_runner" in vars(self):
            self._own_generators = OwnGenerators()
            if self._checks_transform:  # once, by the first process that runs this transform
                self._runner = copy.copy(self._runner)  # a copy of the dataset may share it
                self._runner.start_checks()
        super().__setattr__(name, value)

    def __repr__(self) -> str:
        data = self._spec.stage.data
        if data.sample == "frame":
            samples = counted(len(self), "frame")
        elif self._spec.clip_length is None:
            samples = f"{counted(len(self), 'clip')} of a clip_sampler"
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
        return self.planner.length

    @name_keywords(advises_command=True)
    def __getitem__(self, index: int) -> Any:
        if isinstance(index, str):
            raise UsageError(
                f"index: expected the number of a sample, got {index!r}. For the frames of a "
                f"video, call dataset.read({index!r}) or dataset.read({index!r}, slice(0, 8, 2))."
            )
        if isinstance(index, SampleIndex) and index.read_ahead is not None:
            # A thread of VideoLoader has already read this sample for a subclass.
            batches = index.read_ahead
            index.read_ahead = None  # the caller may change it in place
            return self._finish_samples(batches)[0]
        return self._finish_samples(self._read_samples([index]))[0]

    @name_keywords(advises_command=True)
    def __getitems__(self, indices: Sequence[int]) -> list[Any]:
        """Return several samples, read together; torch's DataLoader calls this for each batch."""
        if not self.overrides("__getitem__"):
            return self._finish_samples(self._read_samples(indices))
        with self._include_own_generators():
            samples = [call_in_loop("__getitem__", self.__getitem__, index) for index in indices]
        fields_type = get_fields_type(self._colours)
        return [fields_type(sample) if type(sample) is dict else sample for sample in samples]

    @name_keywords(advises_command=True)
    def read(self, video: str, frames: whole_video.FrameChoice = None) -> Any:
        """Return a whole video, or some of its frames, as one clip, with size and transform.

        Frames need no mask. If the samples of the dataset are single frames, the transform gets
        each frame alone, with the same random numbers. A recipe's augmentation does not apply.

        Args:
            video: One of `videos`; the name of the dataset may be left out.
            frames: Indices in the video, in any order and with repeats, or a slice; by default all.

        Returns:
            A sample with tensors (T, ...), `frame_index` (T,) and the list `frame_names`.

        Raises:
            UsageError: If the video or a frame does not exist, or if memory would not suffice.
        """
        if not isinstance(video, str):
            raise UsageError(f"video: expected a name, such as {self.videos[0]!r}, got {video!r}.")
        has_transform = self.transform is not None
        uint8 = has_transform or self.dtype == torch.uint8
        clip = whole_video.read_video(
            self._table, self._reader, video, frames, uint8=uint8, has_transform=has_transform
        )
        if self.transform is not None:
            with self._include_own_generators():
                clip = self._runner.run_on_video(self.transform, clip, self.dtype)
            self._reader.restore_zeros(clip)
        return split_batches([clip], self._spec.tuple_names, self._colours)[0]

    @name_keywords(advises_command=True)
    def read_attributes(self) -> dict[str, list[Any]]:
        """Return all attributes of all samples, such as labels, without reading a frame.

        Returns:
            For `video` and for each attribute, a list with the value for each index of the dataset.
            It has None for a video without a value. `pandas.DataFrame` takes the result as it is.

        Raises:
            UsageError: If a dataset has a weight such as 0.5, so that an index has no fixed sample.
            DataError: If an attribute is older than its table, unless `allow_outdated` was passed.

        Examples:
            >>> import vsodpipe as vp
            >>> dataset = vp.VideoDataset("DEMO_train")
            >>> dataset.read_attributes()["video"][0] == dataset[0]["video"]
            True
        """
        weights = self.planner.weights
        if any(weight % 1 for weight in weights):
            raise UsageError(
                "read_attributes: with the weights of this manifest, an index has no fixed video. "
                "Pass weighted=False."
            )
        parts = np.split(self.anchors[:, :2], np.cumsum(self._table.counts)[:-1])
        rows = np.concatenate(
            [np.tile(p, (int(w), 1)) for p, w in zip(parts, weights, strict=True)]
        )
        readers = self._spec.attribute_readers or self.readers
        return list_attributes(readers, rows, self._spec.attributes, self._spec.allow_outdated)

    def _read_samples(self, indices: Sequence[int]) -> list[Batch]:
        """Return the samples at `indices` before the transform; see `VisitReader.read_samples`."""
        epoch = current_epoch.get()
        visits = []
        for index in indices:
            if isinstance(index, SampleIndex):  # from a VideoLoader, with a seed
                visits.append(index.visit)
            else:
                visits.append(self.planner.create_visit(index, epoch))
        uint8 = self._has_transform() or self.dtype == torch.uint8
        return self._reader.read_samples(visits, uint8=uint8)

    def _finish_samples(
        self, batches: Sequence[Batch], seeds: Iterable[Sequence[int]] | None = None
    ) -> list[Any]:
        """Transform the result of `_read_samples`, with one seed per sample; return the samples."""
        if self._has_transform():
            sample_seeds = None if seeds is None else list(seeds)
            with self._include_own_generators():
                if self._training_transform is not None:  # a recipe's samples are a single batch
                    batches = [self._training_transform.apply(batches[0], sample_seeds)]
                if self.transform is not None:
                    batches = self._runner.run_all(
                        self.transform, batches, self.dtype, sample_seeds
                    )
            for batch in batches:
                self._reader.restore_zeros(batch)
        return split_batches(batches, self._spec.tuple_names, self._colours)

    def _call_subclass(self, indices: Sequence[int], seeds: Sequence[Sequence[int]]) -> list[Any]:
        """Return the samples from a subclass's `__getitem__`, with seeded global generators."""
        samples = []
        with keep_random_state():
            for index, seed in zip(indices, seeds, strict=True):
                seed_generators(seed)
                samples += self.__getitems__([index])
        return samples

    def _has_transform(self) -> bool:
        return self.transform is not None or self._training_transform is not None

    def _include_own_generators(self) -> AbstractContextManager[None]:
        """Return a context in which the generators of transforms and subclasses get seeds too."""
        owners = (self.transform, self._spec.sample_transform, self)
        return self._own_generators.include(owners)

    def get_clip_sampler(self) -> clip_samplers.ClipSampler | None:
        """Return the user's function that chooses the frames of a clip, if there is one."""
        return self._spec.clip_sampler

    def overrides(self, method: str) -> bool:
        """Return whether a subclass has its own version of `method`."""
        return getattr(type(self), method) is not getattr(VideoDataset, method)

    def describe_samples(self) -> tuple[Data, tuple[int, int] | None]:
        """Return the settings as a recipe's `Data`, and the (H, W) of all samples or None."""
        return self._spec.describe_sampling(), self._spec.size

    def begin_batch(self, visits: Sequence[Visit]) -> Callable[[], Any]:
        """Read the samples of `visits`; return a function that transforms and collates them.

        Reading is thread-safe. The returned function seeds the global random generators, so only
        one thread at a time may call it. Samples go through a subclass's `__getitem__`.
        """
        indices = [*map(SampleIndex.of, visits)]
        if self.overrides("__getitem__"):
            for index in indices:
                index.read_ahead = self._read_samples([index])
            make_samples = partial(self._call_subclass, indices)
        else:
            make_samples = partial(self._finish_samples, self._read_samples(indices))

        def finish_batch() -> Any:
            token = current_epoch.set(visits[0].epoch)
            try:
                with self._include_own_generators():
                    return _collate_visits(make_samples([visit.seed for visit in visits]), visits)
            finally:
                current_epoch.reset(token)

        return finish_batch

    def write_results_to(self, take: Allocator) -> None:
        """Store transformed images in arrays from `take(shape, dtype)`.

        Workers pass an allocator of shared memory, which they reuse for later batches.
        """
        if not self.overrides("__getitem__"):  # a subclass might keep samples and their memory
            self._runner.allocate = take


current_epoch: ContextVar[int] = ContextVar("loader_epoch", default=0)
"""The epoch of the batch in progress, for samples that a subclass requests by a plain int."""


class SampleIndex(int):
    """A dataset index that carries its visit through the `__getitem__` of a subclass."""

    visit: Visit
    read_ahead: list[Batch] | None = None
    """The sample before its transform, if a thread has read it already."""

    @classmethod
    def of(cls, visit: Visit) -> Self:
        """Return the index of a visit."""
        index = cls(visit.dataset_index)
        index.visit = visit
        return index


def _collate_visits(samples: list[Any], visits: Sequence[Visit]) -> Any:
    """Return the samples as a batch; those that only pad it are marked as not valid."""
    for visit, sample in zip(visits, samples, strict=False):
        fields = sample.fields if isinstance(sample, TupleSample) else sample
        if visit.is_padding and isinstance(fields, Fields):
            for key in fields.keys() & {"valid", *FLOW_FLAGS}:
                fields[key] = torch.zeros_like(fields[key])
    return collate_samples(samples)
