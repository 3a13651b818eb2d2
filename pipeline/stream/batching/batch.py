"""Build a batch from chosen frames: read, augment, resize and normalise, reusing memory.

The entry point is `BatchBuilder.build`. It makes a `ClipPlan` for each sample, which holds the
random parameters of the augmentation (`AugmentParams`). Then it reads the arrays, and converts them
to tensors.

*References* are extra frames of the same video that some networks take, under the keys `ref_img`
and `ref_flow`. A *sparse map* is an optional array, such as `object_ids`, that not every frame has.

Shapes: B samples of a batch, T frames of a sample, C channels, H W rows and columns.
"""

import math
from collections.abc import Sequence
from typing import Any, Literal, NamedTuple

import numpy as np
import torch
from numpy.typing import NDArray

from vsodpipe.models.recipe import FLOW_FLAGS, FLOW_KEYS, Augment, Data
from vsodpipe.stream.batching.buffers import Buffers, view_as_tensor
from vsodpipe.stream.reading.clip_flow import FlowComposer
from vsodpipe.stream.reading.readers import (
    Allocator,
    Clip,
    Reader,
    Sample,
    describe_array,
    find_sparse_maps,
    get_presence_key,
    is_zero_flow,
    to_tensors,
)
from vsodpipe.stream.sampling.clip_samplers import SampleFrames
from vsodpipe.stream.transforms import clip_tensors
from vsodpipe.stream.transforms.augmentation import augment

NO_AUGMENTATION = Augment()


FlowSpan = Literal["stored", "step", "neighbour"]
"""The frame to which flow vectors lead; see `FlowComposer`.

- "stored": as in the store, usually the next frame of the video.
- "step": the next frame of an evenly spaced clip.
- "neighbour": the next frame of a clip of arbitrary frames.
"""


class VideoInfo(NamedTuple):
    """What a batch needs to know about a video, looked up once."""

    dataset: str
    number: int
    name: str
    frame_names: Sequence[str]
    native_size: tuple[int, int]
    stored_size: tuple[int, int]


class ClipPlan(NamedTuple):
    """The frames of a sample and their augmentation."""

    batch_index: int
    video: VideoInfo
    frames: tuple[int, ...]
    changes: list[clip_tensors.AugmentParams]
    """One for all frames, or one per frame."""
    flow_span: FlowSpan

    @property
    def clip(self) -> Clip:
        """The frames, as a reader takes them."""
        return self.video.number, self.frames


def list_video_infos(reader: Reader) -> list[VideoInfo]:
    """Return the names and sizes of all videos of `reader`, in its order."""
    return [
        VideoInfo(
            dataset=reader.dataset,
            number=number,
            name=name,
            frame_names=reader.frames(number),
            native_size=reader.size(number),
            stored_size=reader.stored_size(number),
        )
        for number, name in enumerate(reader.videos)
    ]


class BatchBuilder:
    """Builds batches; thread-safe.

    Args:
        readers: The datasets.
        data: The recipe's settings for inputs, size and normalisation.
        augment: The recipe's augmentation.
        record_flips: Add `flipped`, bool (B, T), to each batch, for labels that are refined later.
        uint8: Whether images stay uint8, without normalisation.
        flow_span: Where the flow vectors of a clip lead.
    """

    def __init__(
        self,
        readers: Sequence[Reader],
        data: Data,
        augment: Augment = NO_AUGMENTATION,
        *,
        record_flips: bool = False,
        uint8: bool = False,
        flow_span: FlowSpan = "step",
    ) -> None:
        self._readers = list(readers)
        self._data = data
        self._augment = augment
        self._record_flips = record_flips
        self._uint8 = uint8
        self._flow_span: FlowSpan = flow_span if data.flow == "vectors" else "stored"
        self._soft = data.masks == "soft"
        self._is_augmented = clip_tensors.has_augmentation(augment)
        self._maps = find_sparse_maps(readers, (*data.inputs, *data.aux_inputs), data.aux_inputs)
        self._zero_keys = [find_zero_keys(reader, data) for reader in readers]
        self._videos = [list_video_infos(reader) for reader in readers]
        self._buffers = Buffers()

    def build(self, samples: list[SampleFrames], size: tuple[int, int] | None = None) -> Sample:
        """Read the samples as one batch. Raises DataError for a file that does not decode.

        Args:
            samples: The frames of each sample.
            size: (H, W) of the batch; by default that of the recipe.

        Returns:
            Tensors (B, ...), channels-last in memory, and two lists: `key` has the names (dataset,
            video, frame) of each sample, and `size` its original (H, W).
        """
        data = self._data
        keys = self._list_keys()
        size = size or (data.size[0], data.size[1])
        plans = [self._plan_clip(batch_index, sample) for batch_index, sample in enumerate(samples)]
        arrays = self._read_arrays(samples, plans, keys, size)
        arrays |= {
            get_presence_key(key): self._list_map_presence(key, samples) for key in self._maps
        }
        arrays |= {
            flag: self._flag_measured(key, samples)
            for flag, key in FLOW_FLAGS.items()
            if key in keys
        }
        if data.references:
            keys = tuple(k for k in keys if k in ("img", "flow"))
            plans = [
                self._plan_references(batch_index, sample)
                for batch_index, sample in enumerate(samples)
            ]
            references = self._read_arrays(samples, plans, keys, size)
            arrays |= {f"ref_{key}": value for key, value in references.items()}
        arrays["valid"] = np.array([sample.valid for sample in samples], np.bool_)
        batch: Sample = {key: self._to_tensor(key, array) for key, array in arrays.items()}
        if any(self._zero_keys):
            self._fill_zeros(batch, samples)
        videos = [self._videos[sample.reader_index][sample.video] for sample in samples]
        batch["key"] = [
            (video.dataset, video.name, video.frame_names[sample.anchor])
            for video, sample in zip(videos, samples, strict=True)
        ]
        batch["size"] = [video.native_size for video in videos]
        return batch

    def name_frames(self, sample: SampleFrames) -> list[str]:
        """Return the names of the frames of a sample."""
        names = self._videos[sample.reader_index][sample.video].frame_names
        return [names[frame] for frame in sample.frames]

    def count_frame_bytes(self, size: tuple[int, int]) -> int:
        """Return the memory that one frame of `size` takes in a batch, with all its keys."""
        min_item_bytes = 1 if self._uint8 else 4
        layouts = (describe_array(k, self._data.flow, size, self._maps) for k in self._list_keys())
        return sum(
            math.prod(shape) * max(dtype.itemsize, min_item_bytes) for shape, dtype in layouts
        )

    def _list_keys(self) -> tuple[str, ...]:
        """Return the keys to read; always img, as it gives the size of empty masks."""
        data = self._data
        gt = ("gt",) if data.labels else ()
        return tuple(dict.fromkeys(("img", *data.input_arrays, *data.aux_inputs, *gt)))

    def _list_map_presence(self, key: str, samples: list[SampleFrames]) -> NDArray[np.bool_]:
        """Return which frames of the samples have a sparse map, (B, T)."""
        flags = np.zeros((len(samples), len(samples[0].frames)), bool)
        for sample, row in zip(samples, flags, strict=True):
            if key not in self._zero_keys[sample.reader_index]:
                row[:] = self._readers[sample.reader_index].list_map_presence(
                    (sample.video, sample.frames), key
                )
        return flags

    def _flag_measured(self, key: str, samples: list[SampleFrames]) -> NDArray[np.bool_]:
        """Return which frames of the samples have flow that was measured for their step, (B, T)."""
        flags = np.zeros((len(samples), len(samples[0].frames)), bool)
        for sample, row in zip(samples, flags, strict=True):
            if key in self._zero_keys[sample.reader_index]:
                continue
            reader = self._readers[sample.reader_index]
            frames = sample.frames
            row[:] = reader.flag_measured((sample.video, frames), key, self._data.flow)
            if self._flow_span == "neighbour":
                FlowComposer(reader, sample.video).flag_to_neighbours(key, frames, row)
            elif self._flow_span == "step" and (step := _measure_step(frames)) > 1:
                row &= FlowComposer(reader, sample.video).flag_over_step(key, frames, step)
            row[len(frames) - sample.padding :] = False
        return flags

    def _fill_zeros(self, batch: Sample, samples: list[SampleFrames]) -> None:
        """Set the inputs to 0 that a sample's dataset does not have."""
        for batch_index, sample in enumerate(samples):
            for key in batch:
                if key.removeprefix("ref_") in self._zero_keys[sample.reader_index]:
                    batch[key][batch_index] = 0

    def _read_arrays(
        self,
        samples: list[SampleFrames],
        plans: list[ClipPlan],
        keys: tuple[str, ...],
        size: tuple[int, int],
    ) -> dict[str, NDArray[Any]]:
        """Return the arrays of `keys`, augmented and resized.

        uint8 is (B, T, H, W, C), all else (B, T, C, H, W).
        """
        clip_length = len(plans[0].frames)
        arrays = {
            key: self._allocate_array(key, (len(samples), clip_length, *size)) for key in keys
        }
        # clips of one dataset and stored size are read together
        groups: dict[tuple[int, tuple[int, int]], list[ClipPlan]] = {}
        for sample, plan in zip(samples, plans, strict=True):
            groups.setdefault((sample.reader_index, plan.video.stored_size), []).append(plan)
        for (reader_index, stored_size), group in groups.items():
            reader = self._readers[reader_index]
            zero_keys = self._zero_keys[reader_index]
            out = {key: array for key, array in arrays.items() if key not in zero_keys}
            if reader.reads_in_bulk:
                self._fill_batch(reader, stored_size == size, group, out)
            else:
                for plan in group:
                    self._fill_batch(reader, stored_size == size, [plan], out)
        if self._data.features:
            arrays["features"] = self._read_features(samples, plans)
        if "gt" in keys and self._record_flips:
            flips = np.array([plan.changes[0].flip for plan in plans])
            arrays["flipped"] = np.repeat(flips[:, None], clip_length, 1)
        return arrays

    def _read_features(
        self, samples: list[SampleFrames], plans: list[ClipPlan]
    ) -> NDArray[np.float16]:
        """Return the cached features (B, T, C, h, w) of the samples, flipped with their frames."""
        clips = []
        for sample, plan in zip(samples, plans, strict=True):
            features = self._readers[sample.reader_index].read_features(plan.clip)
            # references have a flip each, the frames of a clip share one
            flips = np.broadcast_to([change.flip for change in plan.changes], len(features))
            features[flips] = features[flips][..., ::-1]
            clips.append(features)
        return np.stack(clips)

    def _plan_clip(self, batch_index: int, sample: SampleFrames) -> ClipPlan:
        """Plan the clip of a sample, with one augmentation for all frames."""
        video = self._videos[sample.reader_index][sample.video]
        return ClipPlan(
            batch_index,
            video,
            sample.frames,
            self._sample_augmentations(sample, count=1),
            self._flow_span,
        )

    def _plan_references(self, batch_index: int, sample: SampleFrames) -> ClipPlan:
        """Plan the reference frames of a sample, with an augmentation for each."""
        changes = self._sample_augmentations(sample, len(sample.references))
        video = self._videos[sample.reader_index][sample.video]
        return ClipPlan(batch_index, video, sample.references, changes, "stored")

    def _sample_augmentations(
        self, sample: SampleFrames, count: int
    ) -> list[clip_tensors.AugmentParams]:
        """Sample `count` augmentations; without augmentation, return a single `NO_CHANGE`."""
        if not self._is_augmented:
            return [clip_tensors.NO_CHANGE]
        return [clip_tensors.sample_change(self._augment, sample.rng()) for _ in range(count)]

    def _fill_batch(
        self,
        reader: Reader,
        has_output_size: bool,
        plans: list[ClipPlan],
        out: dict[str, NDArray[Any]],
    ) -> None:
        """Read and augment clips of one dataset and stored size, and write them into the batch.

        Args:
            reader: The dataset of the clips.
            has_output_size: Whether the clips are stored at the (H, W) of the batch.
            plans: The clips, which may be only a part of the batch.
            out: The arrays of the whole batch, by key.
        """
        data = self._data
        arrays = out
        allocate: Allocator = self._buffers.allocate
        reads_in_place = has_output_size and len(plans) == len(out["img"])
        if not reads_in_place:
            # Read into temporary arrays. Their shapes vary, so buffers are not reused.
            shape = (len(plans), len(plans[0].frames), *plans[0].video.stored_size)
            allocate = np.empty
            arrays = {
                key: np.empty(*describe_array(key, data.flow, shape, self._maps)) for key in out
            }
        arrays_by_frame = {
            key: array.reshape(-1, *array.shape[2:]) for key, array in arrays.items()
        }
        reader.read_clips(
            [plan.clip for plan in plans],
            arrays_by_frame,
            data.flow,
            soft=self._soft,
            allocate=allocate,
        )
        is_composable = "occlusion" in arrays and reader.has_vectors and reader.holds("flow")
        composed_keys = {*FLOW_KEYS, "occlusion"} if is_composable else FLOW_KEYS
        for key in arrays.keys() & composed_keys:
            for plan, flow in zip(plans, arrays[key], strict=True):
                _compose_flow(reader, plan, key, flow)
        if reads_in_place and not self._is_augmented:
            return
        for position, plan in enumerate(plans):
            clip = {key: array[position] for key, array in arrays.items()}
            if not (has_output_size and all(change.only_flips for change in plan.changes)):
                self._augment_into_batch(plan, to_tensors(clip), out)
                continue
            _flip_frames(clip, plan.changes)
            if not reads_in_place:
                for key, array in out.items():
                    array[plan.batch_index] = clip[key]

    def _augment_into_batch(
        self, plan: ClipPlan, clip: clip_tensors.ClipTensors, out: dict[str, NDArray[Any]]
    ) -> None:
        """Augment and resize a clip, and write it to its place in the batch."""
        interpolation = self._data.resize
        soft = self._soft
        size = out["img"].shape[2:4]
        parts = [clip]
        if len(plan.changes) > 1:  # each frame has its own augmentation
            parts = []
            for frame in range(len(plan.frames)):
                parts.append({key: value[frame : frame + 1] for key, value in clip.items()})
        if interpolation == "bicubic":  # before flipping, as that shifts resized masks by a pixel
            parts = [clip_tensors.resize(part, size, interpolation, soft=soft) for part in parts]
        if any(change != clip_tensors.NO_CHANGE for change in plan.changes):
            # a flip alone is resized exactly like a sample without augmentation
            resizes_separately = interpolation != "bilinear" or all(
                change.only_flips for change in plan.changes
            )
            enlarge_to = None if resizes_separately else (size[0], size[1])
            parts = [
                augment(part, change, plan.video.native_size, soft=soft, enlarge_to=enlarge_to)
                for part, change in zip(parts, plan.changes, strict=True)
            ]
        parts = [clip_tensors.resize(part, size, interpolation, soft=soft) for part in parts]
        for key, array in out.items():
            value = torch.cat([part[key] for part in parts]) if len(parts) > 1 else parts[0][key]
            is_image = value.dtype == torch.uint8
            array[plan.batch_index] = (value.permute(0, 2, 3, 1) if is_image else value).numpy()

    def _to_tensor(self, key: str, array: NDArray[Any]) -> torch.Tensor:
        """Convert an array of the batch to its final tensor.

        Images become (B, T, C, H, W), as normalised float32 unless the builder keeps `uint8`. Flags
        stay (B, T). If samples are single frames, the axis T is dropped, except in references.
        """
        data = self._data
        if data.sample == "frame" and not key.startswith("ref_"):
            array = array[:, 0]
        tensor = view_as_tensor(array)
        if array.dtype != np.uint8:
            is_mask = key in self._maps and array.dtype == bool
            return tensor.float() if is_mask and not self._uint8 else tensor
        if not self._uint8:
            floats = view_as_tensor(self._buffers.allocate_output(array.shape, np.float32))
            # frame by frame, to stay in the CPU cache
            for image, out in zip(tensor.flatten(0, -4), floats.flatten(0, -4), strict=True):
                clip_tensors.write_floats(key, image, out, data)
            tensor = floats
        return tensor.movedim(-1, -3)

    def _allocate_array(self, key: str, pixel_shape: tuple[int, ...]) -> NDArray[Any]:
        """Return uninitialised memory for a key of the batch; `pixel_shape` is (B, T, H, W)."""
        data = self._data
        shape, dtype = describe_array(key, data.flow, pixel_shape, self._maps)
        # uint8 images that will be converted to float are not output
        is_output = self._uint8 or dtype != np.uint8
        allocate = self._buffers.allocate_output if is_output else self._buffers.allocate
        return allocate(shape, dtype)


def _measure_step(frames: Sequence[int]) -> int:
    """Return the distance between the frames of an evenly spaced clip."""
    return frames[1] - frames[0] if len(frames) > 1 else 1


def _compose_flow(reader: Reader, plan: ClipPlan, key: str, flow: NDArray[Any]) -> None:
    """Chain stored flow or occlusion in place, so that it spans the frames that a clip skips."""
    frames = plan.frames
    step = _measure_step(frames)
    if plan.flow_span == "neighbour":
        FlowComposer(reader, plan.video.number).compose_to_neighbours(key, frames, flow)
    elif plan.flow_span == "step" and step > 1:
        FlowComposer(reader, plan.video.number).compose_over_step(key, frames, step, flow)


def _flip_frames(clip: dict[str, NDArray[Any]], changes: list[clip_tensors.AugmentParams]) -> None:
    """Flip the arrays of a clip in place; `changes` has one entry for all frames, or one each."""
    for frame, change in enumerate(changes):
        if change.flip:
            for array in clip.values():
                clip_tensors.flip_in_place(array[frame : frame + 1] if len(changes) > 1 else array)


def find_zero_keys(reader: Reader, data: Data) -> set[str]:
    """Return the keys that a dataset gets as zeros.

    These are the flow of still images, if the recipe asks for that, and any maps for the loss
    (`aux_inputs`) that the dataset lacks.
    """
    return {
        key
        for key in (*data.aux_inputs, *FLOW_KEYS)
        if is_zero_flow(key, reader, data) or (key in data.aux_inputs and not reader.provides(key))
    }
