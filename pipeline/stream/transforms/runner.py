"""Apply the user's transform to each sample of a batch (`TransformRunner.run_all`).

The transform gets the image-like keys, such as `img`, and the attributes. If it drops or reorders
frames of a clip, the per-frame entries `valid`, `has_KEY` and `frame_index` must follow. To find
out which frames remain, they are *traced*: the transform runs again with the same random numbers,
on masks that encode these entries. `flow_valid` and `time` follow too; see `FrameTracer`. The first
samples are also checked; see `probe.py`.

The calls nest: `run_all` > `transform_batch` > `_transform_sample` > `_call_and_update_valid` >
`_call_transform`. `valid` says which frames count in the loss, `has_KEY` which have the map KEY,
and `frame_index` where they are in the video.

Shapes: T frames of a clip, H W rows and columns.
"""

import copy
import logging
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import nullcontext
from functools import partial
from numbers import Number
from typing import Any, Self

import numpy as np
import torch
from torch import Tensor

from vsodpipe.arrays import Array
from vsodpipe.errors import DataError, UsageError
from vsodpipe.stream.arguments import ADD_NORMALIZE
from vsodpipe.stream.batching.buffers import Buffers, view_as_tensor
from vsodpipe.stream.batching.collate import Batch
from vsodpipe.stream.reading.readers import Allocator, get_presence_key
from vsodpipe.stream.transforms import isolation
from vsodpipe.stream.transforms.clip_tensors import MASKS, is_vectors
from vsodpipe.stream.transforms.kept_frames import (
    FrameTracer,
    count_kept_frames,
    flag_nonempty,
    list_frame_values,
    list_kept_names,
    may_be_reordered,
)
from vsodpipe.stream.transforms.once import Once, WarnOnce
from vsodpipe.stream.transforms.random_state import RandomState, keep_random_state, seed_generators
from vsodpipe.stream.transforms.state import FlowColours, TransformState
from vsodpipe.stream.transforms.value_check import CHECKED_SAMPLES, ValueCheck

log = logging.getLogger(__name__)

Transform = Callable[[dict[str, Any]], dict[str, Any]]

PROBED_FRAMES = 16
"""Frames of a longer clip, such as a whole video, on which a transform is tried."""
_MESSAGE = "transform: {problem} If this is intended, pass VideoDataset(check_transform=False)."
_SMALL_INTEGERS = (torch.uint8, torch.int8, torch.uint16, torch.int16, torch.int32)
"""The dtypes in which labels come back from Pillow and OpenCV."""


class TransformRunner:
    """Runs transforms on samples, and keeps flow, masks and `valid` in step with the frames.

    Args:
        clips: Whether samples are clips (T, C, H, W), and not single frames.
        colours: What flips and rotations do to the colours of flow images.
        colour_remedy: How to keep these colours, if not by an argument of VideoDataset.
        flips_vectors: Whether `Tensor.flip` adapts flow vectors.
        compose_flow: As for VideoDataset; it tells whether vectors lead to the clip's next frame.
        normalize_flow: Whether `Normalize` applies to flow images.
        maps: The descriptions of the optional arrays in a sample, such as `object_ids`, by key.
        attribute_keys: The keys of a sample that are attributes of its video.
    """

    def __init__(
        self,
        *,
        clips: bool,
        colours: FlowColours = FlowColours.TURN,
        colour_remedy: str | None = None,
        flips_vectors: bool = False,
        compose_flow: bool | None = None,
        normalize_flow: bool = False,
        maps: Mapping[str, Array] = {},
        attribute_keys: Sequence[str] = (),
    ) -> None:
        self._attribute_keys = attribute_keys
        self._attributes: Mapping[str, Any] = {}
        """In the copy of `_bind_sample`: those that the transform gets."""
        self._returned_attributes: dict[str, Any] = {}
        """Those that its first call has returned. The further calls only trace frames."""
        self._maps = maps
        self._has_clips = clips
        self._colours = colours
        self._colour_remedy = colour_remedy
        self._flips_vectors = flips_vectors
        self._compose_flow = compose_flow
        self._normalize_flow = normalize_flow
        self._label_keys = [key for key, array in maps.items() if array.role.name == "labels"]
        self._message = _MESSAGE
        self._tracer = FrameTracer()
        # The checks are off until `start_checks`.
        self._passed_probe = Once(has_happened=True)
        self._is_probing = False
        self._step_checks_left = 0
        self._value_check = ValueCheck((), (), self._message)
        self.allocate: Allocator = Buffers().allocate_output
        """Gives the memory of the transformed images."""
        self._warn_of_levels = WarnOnce(
            "transform: {key} is uint8 without a type, and is divided by 255 like an image. Return "
            "it as tv_tensors.Mask to keep its values, or as tv_tensors.Image to end this warning."
        )

    def start_checks(self, message: str = _MESSAGE) -> None:
        """Check the next transform that runs; `message` is the error, with a field `problem`."""
        masks = [key for key, array in self._maps.items() if array.role.name == "mask"]
        self._message = message
        self._passed_probe = Once()
        self._step_checks_left = CHECKED_SAMPLES
        self._value_check = ValueCheck((*MASKS, *masks), self._label_keys, message)

    def check_alignment(self, transform: Transform, batch: Batch) -> None:
        """Raise UsageError if `transform` does not move the keys of such samples together.

        Every process checks until one has passed, so that none hands out a sample before that.
        """
        from vsodpipe.stream.transforms import probe

        sample = {key: value[0] for key, value in select_images(batch).items()}
        has_frame_index = "frame_names" in batch
        if self._has_clips and has_frame_index:
            sample = {key: value[:PROBED_FRAMES] for key, value in sample.items()}
        state = self._bind_sample(batch, 0)._create_state()
        self._is_probing = True  # the transform may read further samples of its dataset
        try:
            findings = probe.probe_transform(transform, sample, self._choose_types(sample), state)
        finally:
            self._is_probing = False
        if problem := findings.describe(has_frame_index=has_frame_index):
            raise UsageError(self._message.format(problem=problem))
        if self._passed_probe.claim() and findings.obstacle:
            problem = (
                f"cannot be checked on synthetic samples ({findings.obstacle}). Look at some "
                "samples to see that flow and masks move with the frames."
            )
            log.warning(self._message.format(problem=problem))

    def run_on_video(self, transform: Transform, clip: Batch, dtype: torch.dtype) -> Batch:
        """Return a batch of one clip of any length with `transform` applied, in new memory.

        A transform of single frames gets them one by one, each with the same random numbers.
        """
        runner = copy.copy(self)
        runner.allocate = np.empty
        if self._has_clips:
            return runner.run_all(transform, [clip], dtype, seeds=None)[0]
        # Treat the frames as a batch of samples that all have the same seed.
        images = {key: value[0] for key, value in select_images(clip).items()}
        valid = clip["valid"][0]
        frames = {**images, "valid": valid, "video": clip["video"] * len(valid)}
        frames |= {key: [clip[key][0]] * len(valid) for key in self._attribute_keys}
        seeds = [(int(torch.randint(2**62, ())),)] * len(valid)
        (result,) = runner.run_all(transform, [frames], dtype, seeds)
        tensors = {
            key: value[:1] if key in self._attribute_keys else value[None]
            for key, value in result.items()
            if key != "video"
        }
        return {key: value for key, value in clip.items() if key not in images} | tensors

    def run_all(
        self,
        transform: Transform,
        batches: Sequence[Batch],
        dtype: torch.dtype,
        seeds: Iterable[Sequence[int]] | None,
    ) -> list[Batch]:
        """Return the `batches` with `transform` applied.

        `seeds` has one seed per sample for the global generators of torch, numpy and Python. This
        makes random transforms reproducible.
        """
        if not (self._passed_probe.has_happened or self._is_probing):
            self.check_alignment(transform, batches[0])
        remaining = None if seeds is None else iter(seeds)
        with nullcontext() if seeds is None else keep_random_state():
            return [self.transform_batch(transform, batch, dtype, remaining) for batch in batches]

    def transform_batch(
        self,
        transform: Transform,
        batch: Batch,
        dtype: torch.dtype,
        seeds: Iterator[Sequence[int]] | None,
    ) -> Batch:
        """Return the batch with `transform` applied to each sample; uint8 becomes `dtype`."""
        batch_size = len(batch["video"])
        images = select_images(batch)
        out: Batch = {key: value for key, value in batch.items() if key not in images}
        attributes = []
        for position in range(batch_size):
            if seeds is not None:
                seed_generators(next(seeds))
            sample = {key: value[position] for key, value in images.items()}
            runner = self._bind_sample(batch, position)
            transformed = runner._transform_sample(transform, sample, batch, position)
            self._step_checks_left = runner._step_checks_left
            attributes.append(runner._returned_attributes)
            if position == 0:
                keys = transformed.keys()
            if transformed.keys() != keys:
                inconsistent_keys = ", ".join(sorted(map(str, transformed.keys() ^ keys)))
                raise DataError(
                    f"transform: returns {inconsistent_keys} for some samples only. Return it "
                    "always."
                )
            for key, value in transformed.items():
                tensor = value.as_subclass(Tensor)
                if position == 0:
                    out[key] = self._allocate_batch(batch_size, tensor, dtype)
                if out[key].shape[1:] != tensor.shape:
                    raise DataError(
                        f"transform: {key} has shape {tuple(tensor.shape)} in one sample and "
                        f"{tuple(out[key].shape[1:])} in another. Add a Resize or crop to one size."
                    )
                may_need_scaling = (
                    tensor.dtype == torch.uint8 and dtype != torch.uint8 and tensor.ndim >= 3
                )
                is_image = may_need_scaling and self._is_image(key, value, sample.get(key))
                _copy_into(tensor, out[key][position], scale=is_image)
        if "frame_names" in batch:
            out["frame_names"] = list_kept_names(batch, out["frame_index"])
        for key in self._attribute_keys:
            out[key] = _collate_attribute(key, [values[key] for values in attributes])
        return out

    def _bind_sample(self, batch: Batch, position: int) -> Self:
        """Return a runner that passes the attributes of one sample; threads share this one."""
        if not self._attribute_keys:
            return self
        runner = copy.copy(self)
        runner._attributes = {key: batch[key][position] for key in self._attribute_keys}
        runner._returned_attributes = {}
        return runner

    def _transform_sample(
        self, transform: Transform, sample: dict[str, Tensor], batch: Batch, position: int
    ) -> dict[str, Tensor]:
        """Transform one sample, check its mask values, and update its per-frame entries.

        `sample` has the images at `position` of `batch`, from which the other entries are taken.
        """
        map_flags = {
            key: batch[get_presence_key(key)][position] for key in self._maps if self._has_clips
        }
        has_mixed_flags = any(flag.any() and not flag.all() for flag in map_flags.values())
        checked_keys = self._value_check.choose_keys(sample)
        values = {k: batch[k][position] for k in list_frame_values(batch) if self._has_clips}
        has_mixed_values = any(len(set(value.tolist())) > 1 for value in values.values())
        may_replay = has_mixed_flags or has_mixed_values or checked_keys or "frame_names" in batch
        checks_steps = self._step_checks_left > 0 and self._has_clip_vectors(sample, batch)
        rng_state = RandomState.capture() if may_replay or checks_steps else None
        # the transform may work in place
        before = {key: value.clone() for key, value in sample.items()} if checked_keys else {}
        result = self._call_and_update_valid(transform, sample, batch["valid"][position])
        for key in self._label_keys:
            if key in result and result[key].dtype in _SMALL_INTEGERS:
                result[key] = result[key].long()
        for key in checked_keys:
            trial = partial(self._replay_on_copy, transform, rng_state)
            self._value_check.compare(key, before, _remove_types(result), trial)
        if checks_steps:
            self._check_steps(transform, sample, result, rng_state)
        tracing_state = rng_state if has_mixed_flags else None
        result |= self._update_map_flags(transform, sample, result, map_flags, tracing_state)
        if "frame_names" in batch and rng_state is not None:
            values["frame_index"] = batch["frame_index"][position]
            kept = self._trace_positions(transform, sample, len(result["valid"]), rng_state)
        elif has_mixed_values:
            # The order is only tried, on a copy; a transform that picks frames has to be traced.
            has_same_length = len(result["valid"]) == len(batch["valid"][position])
            run = self._replay_on_copy if has_same_length else self._replay
            replay = partial(run, transform, rng_state)
            kept = self._tracer.find_positions(transform, replay, sample, len(result["valid"]))
        elif values:
            kept = torch.zeros(len(result["valid"]), dtype=torch.int64)
        return result | {key: value[kept] for key, value in values.items() if key not in result}

    def _has_clip_vectors(self, sample: Mapping[str, Tensor], batch: Batch) -> bool:
        """Return whether a sample has vectors that lead to the next frame of its clip."""
        is_composed = (
            "frame_names" not in batch if self._compose_flow is None else self._compose_flow
        )
        return self._has_clips and is_composed and any(map(is_vectors, sample.values()))

    def _check_steps(
        self,
        transform: Transform,
        sample: dict[str, Tensor],
        result: dict[str, Tensor],
        rng_state: RandomState | None,
    ) -> None:
        """Raise UsageError if the transform skips frames of a clip, whose vectors span one step."""
        channels = {key: value.shape[1] for key, value in sample.items()}
        frame_count = count_kept_frames(result, channels)
        keeps_vectors = any(key in result for key, value in sample.items() if is_vectors(value))
        if keeps_vectors and frame_count and frame_count != len(next(iter(sample.values()))):
            replay = partial(self._replay, transform, rng_state)
            kept = self._tracer.find_positions(transform, replay, sample, frame_count)
            if (kept.diff().abs() > 1).any():
                problem = (
                    "skips frames, but flow vectors still lead to the next frame of the original "
                    "clip. With VideoDataset(frame_step=N) they fit the clip."
                )
                raise UsageError(self._message.format(problem=problem))
        self._step_checks_left -= 1

    def _replay_on_copy(
        self, transform: Transform, rng_state: RandomState | None, sample: Mapping[str, Tensor]
    ) -> dict[str, Tensor]:
        """Run a copy of `transform` on a test sample, with the random numbers of `rng_state`."""
        from vsodpipe.stream.transforms import typed_call

        assert rng_state is not None
        with keep_random_state():
            rng_state.restore()
            with isolation.isolate(transform) as duplicate:
                types = self._choose_types(sample)
                result = typed_call.call_with_types(duplicate, sample, types, self._create_state())
        return _remove_types(result)

    def _replay(
        self, transform: Transform, rng_state: RandomState | None, sample: dict[str, Tensor]
    ) -> dict[str, Tensor]:
        """Do the same with `transform` itself."""
        assert rng_state is not None
        with keep_random_state():
            rng_state.restore()
            return _remove_types(self._call_transform(transform, sample))

    def _trace_positions(
        self,
        transform: Transform,
        sample: dict[str, Tensor],
        frame_count: int,
        rng_state: RandomState,
    ) -> Tensor:
        """Return the position in `sample` of the `frame_count` frames that the transform kept.

        A trace carries only one bit per frame, so the frames' positions are traced bit by bit.
        """
        length = len(next(iter(sample.values())))
        if frame_count == length:
            return torch.arange(length)
        positions = torch.zeros(frame_count, dtype=torch.int64)
        for bit in range((length - 1).bit_length()):
            has_bit = (torch.arange(length) >> bit) & 1
            with keep_random_state():
                rng_state.restore()
                positions += self._trace_flags(transform, sample, has_bit, frame_count) * 2**bit
        return positions

    def _is_image(self, key: str, value: Tensor, original: Tensor | None) -> bool:
        """Return whether a uint8 result is an image, to be divided by 255, and not a mask.

        The tensor type of `value` decides, or that of the transform's input, `original`. If neither
        tells, a tensor that has only 0 and 1 and is not RGB counts as a mask.
        """
        from vsodpipe.stream.transforms import tensor_types

        key_type = tensor_types.choose_type(key, original, clips=self._has_clips)
        if key in self._maps:
            key_type = tensor_types.choose_array_type(self._maps[key])
        # Each verdict is True for a mask, False for an image, and None if the type does not tell.
        verdicts = {tensor_types.is_mask_type(key_type), tensor_types.is_mask_type(type(value))}
        if True in verdicts:
            return False
        if False in verdicts or not value.numel():
            return True
        image_ndim = 4 if self._has_clips else 3
        is_rgb = value.ndim == image_ndim and value.shape[-3] == 3
        maximum = int(value.amax())
        is_doubtful = maximum == 1 if is_rgb else maximum > 1
        if is_doubtful:
            self._warn_of_levels(key=key)
        return is_rgb or maximum > 1

    def _call_and_update_valid(
        self, transform: Transform, sample: dict[str, Tensor], valid: Tensor
    ) -> dict[str, Tensor]:
        """Call the transform. For a clip, add `valid` for the frames that remain.

        Tracing costs a second call, so it comes last, after all cases with an evident answer.
        """
        if not self._has_clips:
            return self._call_transform(transform, sample)
        is_uniform = valid.all() or not valid.any()  # then it does not matter which frames remain
        rng_state = None if is_uniform else RandomState.capture()
        has_object = None
        if rng_state is not None and "gt" in sample:
            has_object = flag_nonempty(sample["gt"])
        channels = {key: value.shape[1] for key, value in sample.items()}
        result = self._call_transform(transform, sample)
        frame_count = count_kept_frames(result, channels)
        if frame_count is None:  # the time axis is unknown
            return {"valid": valid, **result}
        if "valid" in result:  # the transform has set it
            return result
        if rng_state is None:  # all frames have the same flag
            return {**result, "valid": valid[:1].expand(frame_count)}
        if frame_count == len(valid) and not may_be_reordered(result, valid, has_object):
            return {**result, "valid": valid}
        with keep_random_state():
            rng_state.restore()
            return {**result, "valid": self._trace_flags(transform, sample, valid, frame_count)}

    def _update_map_flags(
        self,
        transform: Transform,
        sample: dict[str, Tensor],
        result: dict[str, Tensor],
        flags: Mapping[str, Tensor],
        rng_state: RandomState | None,
    ) -> dict[str, Tensor]:
        """Return `has_KEY` for the frames of each map in the `result` of a transform.

        `flags` says which frames had each map before. If only some did, the caller passes the
        `rng_state` of the first call, and the flags are traced; otherwise it passes None.
        """
        if rng_state is not None:
            ones = {k: torch.ones_like(sample[k]) * f.view(-1, 1, 1, 1) for k, f in flags.items()}
            with keep_random_state():
                rng_state.restore()
                traced = self._call_transform(transform, sample | ones)
        new_flags = {}
        for key, frame_flags in flags.items():
            value = result.get(key)
            if value is None or value.ndim != 4 or value.shape[1] != sample[key].shape[1]:
                # The map is gone or has another layout, so its frames cannot be identified.
                new_flags[get_presence_key(key)] = frame_flags
            elif frame_flags.all() or not frame_flags.any():
                new_flags[get_presence_key(key)] = frame_flags[:1].expand(len(value))
            else:
                new_flags[get_presence_key(key)] = flag_nonempty(traced[key].as_subclass(Tensor))
        return new_flags

    def _trace_flags(
        self, transform: Transform, sample: dict[str, Tensor], flags: Tensor, frame_count: int
    ) -> Tensor:
        """Return the per-frame `flags` (T,) of the `frame_count` frames that the transform keeps.

        The flags are passed as `gt` masks of all 0 or all 1, since a transform may accept only
        images. The caller must first restore the random state of the original call.
        """
        height, width = next(iter(sample.values())).shape[-2:]
        masks = flags.to(torch.uint8).view(-1, 1, 1, 1).repeat(1, 1, height, width)
        traced = self._call_transform(transform, {**sample, "gt": masks}).get("gt")
        if traced is None or traced.ndim < 3 or len(traced) != frame_count:
            raise UsageError(
                "transform: picks frames of a clip but does not return their gt, so it is unknown "
                "which are valid. Return gt, or valid."
            )
        is_one = traced == 1  # padding may have another label
        return flag_nonempty(is_one if is_one.any() else traced)

    def _call_transform(self, transform: Transform, sample: dict[str, Tensor]) -> dict[str, Tensor]:
        """Call the transform on torchvision's tensor types."""
        # torchvision takes seconds to import
        from vsodpipe.stream.transforms import typed_call

        types = self._choose_types(sample)
        state = self._create_state()
        result = typed_call.call_with_types(transform, sample, types, state)
        if not self._returned_attributes:
            self._returned_attributes.update(state.attributes)
        if self._normalize_flow and state.mean_and_std is None:
            raise UsageError(f"normalize_flow: no Normalize got the flow images. {ADD_NORMALIZE}")
        return result

    def _choose_types(self, sample: Mapping[str, Tensor]) -> dict[str, type[Tensor]]:
        from vsodpipe.stream.transforms import tensor_types

        by_role = {key: tensor_types.choose_array_type(a) for key, a in self._maps.items()}
        return tensor_types.choose_types(sample, clips=self._has_clips) | by_role

    def _create_state(self) -> TransformState:
        return TransformState(
            self._colours,
            self._normalize_flow,
            self._attributes,
            self._colour_remedy,
            self._flips_vectors,
        )

    def _allocate_batch(self, batch_size: int, like: Tensor, dtype: torch.dtype) -> Tensor:
        """Return memory for `batch_size` tensors, channels-last for images."""
        dtype = dtype if like.dtype == torch.uint8 else like.dtype
        if like.ndim < 3 or dtype not in (torch.float32, torch.uint8):
            return torch.empty((batch_size, *like.shape), dtype=dtype)
        *leading_axes, channels, height, width = like.shape
        numpy_dtype = np.float32 if dtype == torch.float32 else np.uint8
        array = self.allocate((batch_size, *leading_axes, height, width, channels), numpy_dtype)
        return view_as_tensor(array).movedim(-1, -3)


def select_images(batch: Batch) -> dict[str, Tensor]:
    """Return the keys that a transform gets: all (B, ..., C, H, W) but a recipe's references."""
    return {
        key: value
        for key, value in batch.items()
        if isinstance(value, Tensor) and value.ndim >= 4 and not key.startswith("ref_")
    }


def _collate_attribute(key: str, values: Sequence[Any]) -> Any:
    """Return the values that a transform has given an attribute: a tensor, or else their list."""
    if not all(isinstance(value, Tensor | np.ndarray | Number) for value in values):
        return list(values)
    tensors = [torch.as_tensor(value) for value in values]
    if len({tensor.shape for tensor in tensors}) > 1:
        raise DataError(f"transform: gives {key} different shapes. Pad it to one length.")
    return torch.stack(tensors)


def _remove_types(sample: Mapping[str, Tensor]) -> dict[str, Tensor]:
    return {key: value.as_subclass(Tensor) for key, value in sample.items()}


def _copy_into(value: Tensor, out: Tensor, *, scale: bool) -> None:
    """Copy a transformed tensor to `out`; with `scale`, uint8 levels become 0..1."""
    if value.ndim < 3:
        out.copy_(value)
        return
    images = value.reshape(-1, *value.shape[-3:])
    targets = out[None] if out.ndim == 3 else out.flatten(0, -4)
    for image, target in zip(images, targets, strict=True):
        target.copy_(image)  # frame by frame, to stay in the CPU cache
        if scale:
            target.div_(255)
