"""Apply the user's transform to each sample of a batch (`TransformRunner.run_all`).

The transform gets only the image-like keys, such as `img`, `flow` and `gt`. If it drops or reorders
frames of a clip, the per-frame entries `valid`, `has_KEY` and `frame_index` must follow. To find
out which frames remain, they are *traced*: the transform runs again with the same random numbers,
on masks that encode these entries. The first samples are also checked; see `probe.py`.

Shapes: T frames of a clip, H W rows and columns.
"""

import copy
import logging
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import nullcontext
from functools import partial
from typing import Any

import numpy as np
import torch
from torch import Tensor

from vsodpipe.arrays import Array
from vsodpipe.errors import DataError, UsageError
from vsodpipe.stream.arguments import ADD_NORMALIZE
from vsodpipe.stream.batching.buffers import Buffers, view_as_tensor
from vsodpipe.stream.batching.collate import Batch
from vsodpipe.stream.reading.readers import Allocator, name_flag
from vsodpipe.stream.transforms import isolation
from vsodpipe.stream.transforms.clip_tensors import MASKS
from vsodpipe.stream.transforms.once import Once, WarnOnce
from vsodpipe.stream.transforms.random_state import RandomState, keep_random_state, seed_generators
from vsodpipe.stream.transforms.state import TransformState
from vsodpipe.stream.transforms.value_check import ValueCheck

log = logging.getLogger(__name__)

Transform = Callable[[dict[str, Any]], dict[str, Any]]

PROBED_FRAMES = 16
"""Frames of a longer clip, such as a whole video, on which a transform is tried."""
_WARNING = "transform: {problem} If this is intended, pass VideoDataset(check_transform=False)."
_SMALL_INTEGERS = (torch.uint8, torch.int8, torch.uint16, torch.int16, torch.int32)
"""The dtypes in which labels come back from Pillow and OpenCV."""


class TransformRunner:
    """Runs transforms on samples, and keeps flow, masks and `valid` in step with the frames.

    `maps` are the sparse maps among the keys, whose flags `has_KEY` are kept in step too.
    """

    def __init__(
        self,
        *,
        clips: bool,
        turn_flow: bool | None = None,
        normalize_flow: bool | None = None,
        maps: Mapping[str, Array] = {},
    ) -> None:
        self._maps = maps
        self._clips = clips
        self._turn_flow = turn_flow
        self._normalize_flow = normalize_flow
        self._label_keys = [key for key, array in maps.items() if array.role.name == "labels"]
        self._message = _WARNING
        self._first_batch = Once(has_happened=True)
        self._value_check = ValueCheck((), (), self._message)
        self.take: Allocator = Buffers().take_output
        """Gives the memory of the transformed images."""
        self._warn_of_range = WarnOnce(
            "transform: Normalize changes the frames, but flow images stay in 0..1. Pass "
            "VideoDataset(normalize_flow=True) to normalise them alike, or normalize_flow=False to "
            "keep them without this warning."
        )
        self._warn_of_colours = WarnOnce(
            "transform: flips or rotates flow images, but their colours still show the old "
            "directions, as in published training code. Pass VideoDataset(turn_flow=True) to adapt "
            "the colours, or turn_flow=False to keep them without this warning."
        )
        self._warn_of_white = WarnOnce(
            "transform: pads flow images that are neither uint8 nor in 0..1, so it has to guess "
            "their white. Pad them before you change their range, or use normalize_flow=True."
        )
        self._warn_of_levels = WarnOnce(
            "transform: {key} is uint8 without a type, and is divided by 255 like an image. Return "
            "it as tv_tensors.Mask to keep its values, or as tv_tensors.Image to end this warning."
        )
        self._warn_of_steps = WarnOnce(
            "transform: changes the number of frames, but flow vectors still lead to the next "
            "frame of the original clip. With VideoDataset(frame_step=N) they fit the clip."
        )

    def start_checks(self, message: str = _WARNING) -> None:
        """Check the next transform that runs; `message` is the warning, with a field `problem`."""
        masks = [key for key, array in self._maps.items() if array.role.name == "mask"]
        self._message = message
        self._first_batch = Once()
        self._value_check = ValueCheck((*MASKS, *masks), self._label_keys, message)

    def check(self, transform: Transform, batch: Batch) -> None:
        """Warn if `transform` does not move the keys of samples like those of `batch` together."""
        from vsodpipe.stream.transforms import probe

        sample = {key: value[0] for key, value in select_images(batch).items()}
        has_frame_index = "frame_names" in batch
        if self._clips and has_frame_index:
            sample = {key: value[:PROBED_FRAMES] for key, value in sample.items()}
        findings = probe.probe_transform(
            transform,
            sample,
            self._choose_types(sample),
            self._create_state(),
            checks_colours=self._turn_flow is None or bool(self._turn_flow),
        )
        if problem := findings.describe(has_frame_index=has_frame_index):
            log.warning(self._message.format(problem=problem))

    def run_on_video(self, transform: Transform, clip: Batch, dtype: torch.dtype) -> Batch:
        """Return a batch of one clip of any length with `transform` applied, in new memory.

        A transform of single frames gets them one by one, each with the same random numbers.
        """
        runner = copy.copy(self)
        runner.take = np.empty
        if self._clips:
            return runner.run_all(transform, [clip], dtype, None)[0]
        images = {key: value[0] for key, value in select_images(clip).items()}
        valid = clip["valid"][0]
        frames = {**images, "valid": valid, "video": clip["video"] * len(valid)}
        seeds = [(int(torch.randint(2**62, ())),)] * len(valid)
        (result,) = runner.run_all(transform, [frames], dtype, seeds)
        tensors = {key: value[None] for key, value in result.items() if key != "video"}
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
        if self._first_batch.claim():
            self.check(transform, batches[0])
        remaining = None if seeds is None else iter(seeds)
        with nullcontext() if seeds is None else keep_random_state():
            return [self.run(transform, batch, dtype, remaining) for batch in batches]

    def run(
        self,
        transform: Transform,
        batch: Batch,
        dtype: torch.dtype,
        seeds: Iterator[Sequence[int]] | None,
    ) -> Batch:
        """Return the batch with `transform` applied to each sample; uint8 becomes `dtype`."""
        count = len(batch["video"])
        images = select_images(batch)
        out: Batch = {key: value for key, value in batch.items() if key not in images}
        for position in range(count):
            if seeds is not None:
                seed_generators(next(seeds))
            sample = {key: value[position] for key, value in images.items()}
            transformed = self._run_and_follow(transform, sample, batch, position)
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
                    out[key] = self._allocate(count, tensor, dtype)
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
            out["frame_names"] = _rename_frames(batch, out["frame_index"])
        return out

    def _run_and_follow(
        self, transform: Transform, sample: dict[str, Tensor], batch: Batch, position: int
    ) -> dict[str, Tensor]:
        """Return the transformed `sample` of `batch`, with its per-frame entries updated."""
        flags = {key: batch[name_flag(key)][position] for key in self._maps if self._clips}
        has_mixed_flags = any(flag.any() and not flag.all() for flag in flags.values())
        checked_keys = self._value_check.choose_keys(sample)
        may_repeat = has_mixed_flags or checked_keys or "frame_names" in batch
        generators = RandomState.capture() if may_repeat else None
        # the transform may work in place
        before = {key: value.clone() for key, value in sample.items()} if checked_keys else {}
        result = self._run_on_sample(transform, sample, batch["valid"][position])
        for key in self._label_keys:
            if key in result and result[key].dtype in _SMALL_INTEGERS:
                result[key] = result[key].long()
        for key in checked_keys:
            trial = partial(self._run_trial, transform, generators)
            self._value_check.compare(key, before, _remove_types(result), trial)
        tracing_state = generators if has_mixed_flags else None
        result |= self._follow_flags(transform, sample, result, flags, tracing_state)
        if "frame_names" in batch and generators is not None:
            indices = batch["frame_index"][position]
            result["frame_index"] = self._follow_indices(
                transform, sample, indices, len(result["valid"]), generators
            )
        return result

    def _run_trial(
        self, transform: Transform, generators: RandomState | None, sample: Mapping[str, Tensor]
    ) -> dict[str, Tensor]:
        """Return what a copy of `transform` makes of `sample` with these random `generators`."""
        from vsodpipe.stream.transforms import typed_call

        assert generators is not None
        with keep_random_state():
            generators.restore()
            with isolation.isolate(transform) as duplicate:
                types = self._choose_types(sample)
                result = typed_call.call_with_types(duplicate, sample, types, self._create_state())
        return _remove_types(result)

    def _follow_indices(
        self,
        transform: Transform,
        sample: dict[str, Tensor],
        indices: Tensor,
        frame_count: int,
        generators: RandomState,
    ) -> Tensor:
        """Return the `indices` of the `frame_count` frames that a transform has kept of a clip.

        If it has picked frames, each bit of their positions is traced like `valid`.
        """
        if frame_count == len(indices):
            return indices
        positions = torch.zeros(frame_count, dtype=torch.int64)
        for bit in range((len(indices) - 1).bit_length()):
            has_bit = (torch.arange(len(indices)) >> bit) & 1
            with keep_random_state():
                generators.restore()
                positions += self._trace_valid(transform, sample, has_bit, frame_count) * 2**bit
        return indices[positions]

    def _is_image(self, key: str, value: Tensor, original: Tensor | None) -> bool:
        """Return whether a uint8 result has levels of 0 to 255, and not the labels of a mask.

        Its type tells, or that of its key in the `original` sample. If neither does, it is a mask
        if it has only 0 and 1, and is not RGB.
        """
        from vsodpipe.stream.transforms import tensor_types

        kind = tensor_types.choose_type(key, original, clips=self._clips)
        if key in self._maps:
            kind = tensor_types.choose_array_type(self._maps[key])
        # Each verdict is True for a mask, False for an image, and None if the type does not tell.
        verdicts = {tensor_types.is_mask_type(kind), tensor_types.is_mask_type(type(value))}
        if True in verdicts:
            return False
        if False in verdicts or not value.numel():
            return True
        image_ndim = 4 if self._clips else 3
        is_rgb = value.ndim == image_ndim and value.shape[-3] == 3
        maximum = int(value.amax())
        is_doubtful = maximum == 1 if is_rgb else maximum > 1
        if is_doubtful:
            self._warn_of_levels(key=key)
        return is_rgb or maximum > 1

    def _run_on_sample(
        self, transform: Transform, sample: dict[str, Tensor], valid: Tensor
    ) -> dict[str, Tensor]:
        """Return the transformed sample; for a clip, with `valid` for the frames that remain."""
        if not self._clips:
            return self._call_transform(transform, sample)
        is_uniform = valid.all() or not valid.any()  # then it does not matter which frames remain
        generators = None if is_uniform else RandomState.capture()
        has_object = None
        if generators is not None and "gt" in sample:
            has_object = _find_objects(sample["gt"])
        channels = {key: value.shape[1] for key, value in sample.items()}
        result = self._call_transform(transform, sample)
        frames = _count_frames(result, channels)
        if frames is None:
            return {"valid": valid, **result}
        has_flow_vectors = 2 in channels.values()
        if frames != len(valid) and has_flow_vectors:
            self._warn_of_steps()
        if "valid" in result:
            return result
        if generators is None:
            return {**result, "valid": valid[:1].expand(frames)}
        if frames == len(valid) and not _may_be_reordered(result, valid, has_object):
            return {**result, "valid": valid}
        with keep_random_state():
            generators.restore()
            return {**result, "valid": self._trace_valid(transform, sample, valid, frames)}

    def _follow_flags(
        self,
        transform: Transform,
        sample: dict[str, Tensor],
        result: dict[str, Tensor],
        flags: Mapping[str, Tensor],
        generators: RandomState | None,
    ) -> dict[str, Tensor]:
        """Return `has_KEY` for the frames of each map in the `result` of a transform.

        If only some frames have a map, the transform runs once more, with the same random
        `generators`, on maps that are 1 in these frames.
        """
        if generators is not None:
            ones = {k: torch.ones_like(sample[k]) * f.view(-1, 1, 1, 1) for k, f in flags.items()}
            with keep_random_state():
                generators.restore()
                traced = self._call_transform(transform, sample | ones)
        new_flags = {}
        for key, frame_flags in flags.items():
            value = result.get(key)
            if value is None or value.ndim != 4 or value.shape[1] != sample[key].shape[1]:
                new_flags[name_flag(key)] = (
                    frame_flags  # in another layout, its frames cannot be told
                )
            elif frame_flags.all() or not frame_flags.any():
                new_flags[name_flag(key)] = frame_flags[:1].expand(len(value))
            else:
                new_flags[name_flag(key)] = _find_objects(traced[key].as_subclass(Tensor))
        return new_flags

    def _trace_valid(
        self, transform: Transform, sample: dict[str, Tensor], valid: Tensor, frames: int
    ) -> Tensor:
        """Return `valid` for the frames that a transform picks.

        Functions that treat all values as images could not take `valid` itself. So the transform
        runs once more, with the same random numbers, on masks that are 1 in valid frames.
        """
        height, width = next(iter(sample.values())).shape[-2:]
        flags = valid.to(torch.uint8).view(-1, 1, 1, 1).repeat(1, 1, height, width)
        traced = self._call_transform(transform, {**sample, "gt": flags}).get("gt")
        if traced is None or traced.ndim < 3 or len(traced) != frames:
            raise UsageError(
                "transform: picks frames of a clip but does not return their gt, so it is unknown "
                "which are valid. Return gt, or valid."
            )
        is_one = traced == 1  # padding may have another label
        return _find_objects(is_one if is_one.any() else traced)

    def _call_transform(self, transform: Transform, sample: dict[str, Tensor]) -> dict[str, Tensor]:
        """Call the transform on torchvision's tensor types, and warn of what it did not do."""
        # torchvision takes seconds to import
        from vsodpipe.stream.transforms import typed_call

        types = self._choose_types(sample)
        state = self._create_state()
        result = typed_call.call_with_types(transform, sample, types, state)
        if state.kept_colours and self._turn_flow is None:
            self._warn_of_colours()
        if state.has_guessed_white:
            self._warn_of_white()
        if state.kept_range and self._normalize_flow is None:
            self._warn_of_range()
        if self._normalize_flow and state.mean_and_std is None:
            raise UsageError(f"normalize_flow: no Normalize got the flow images. {ADD_NORMALIZE}")
        return result

    def _choose_types(self, sample: Mapping[str, Tensor]) -> dict[str, type[Tensor]]:
        from vsodpipe.stream.transforms import tensor_types

        by_role = {key: tensor_types.choose_array_type(a) for key, a in self._maps.items()}
        return tensor_types.choose_types(sample, clips=self._clips) | by_role

    def _create_state(self) -> TransformState:
        return TransformState(bool(self._turn_flow), bool(self._normalize_flow))

    def _allocate(self, count: int, like: Tensor, dtype: torch.dtype) -> Tensor:
        """Return memory for `count` tensors, channels-last for images."""
        dtype = dtype if like.dtype == torch.uint8 else like.dtype
        if like.ndim < 3 or dtype not in (torch.float32, torch.uint8):
            return torch.empty((count, *like.shape), dtype=dtype)
        *first, channels, height, width = like.shape
        kind = np.float32 if dtype == torch.float32 else np.uint8
        array = self.take((count, *first, height, width, channels), kind)
        return view_as_tensor(array).movedim(-1, -3)


def select_images(batch: Batch) -> dict[str, Tensor]:
    """Return the keys that a transform gets: all (B, ..., C, H, W) but a recipe's references."""
    return {
        key: value
        for key, value in batch.items()
        if isinstance(value, Tensor) and value.ndim >= 4 and not key.startswith("ref_")
    }


def _remove_types(sample: Mapping[str, Tensor]) -> dict[str, Tensor]:
    return {key: value.as_subclass(Tensor) for key, value in sample.items()}


def _rename_frames(batch: Batch, kept_indices: Tensor) -> list[list[str]]:
    """Return the `frame_names` of a batch for the frames that a transform has kept, (B, T)."""
    kept_names = []
    for position, names in enumerate(batch["frame_names"]):
        name_by_index = dict(zip(batch["frame_index"][position].tolist(), names, strict=True))
        kept_names.append([name_by_index[index] for index in kept_indices[position].tolist()])
    return kept_names


def _count_frames(result: dict[str, Tensor], channels: dict[str, int]) -> int | None:
    """Return T of a transformed clip; None if it has another layout, such as (C, T, H, W).

    Raises UsageError if its keys have different numbers of frames.
    """
    counts = {
        key: len(value)
        for key, value in result.items()
        if key in channels and value.ndim == 4 and value.shape[1] == channels[key]
    }
    if "gt" in channels and "gt" in result and "gt" not in counts and result["gt"].ndim == 4:
        return None  # a clip of three RGB frames has the same shape in both layouts
    if len(set(counts.values())) > 1:
        count_list = ", ".join(f"{count} of {key}" for key, count in counts.items())
        raise UsageError(
            f"transform: returns different numbers of frames: {count_list}. Pick the same frames "
            "of every key; to keep a single frame of one, drop its time axis."
        )
    return next(iter(counts.values()), None)


def _find_objects(masks: Tensor) -> Tensor:
    """Return which masks of a clip are not empty, (T,)."""
    return masks.flatten(1).ne(0).any(1)


def _may_be_reordered(result: dict[str, Tensor], valid: Tensor, has_object: Tensor | None) -> bool:
    """Return False if the masks show that the valid frames have not moved, or without masks."""
    if has_object is None or "gt" not in result or result["gt"].shape[:1] != valid.shape:
        return False
    return not (has_object.equal(valid) and _find_objects(result["gt"]).equal(valid))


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
