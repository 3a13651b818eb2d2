"""Checking the arguments of VideoDataset and VideoLoader. Invalid ones raise UsageError."""

import logging
import multiprocessing
from collections.abc import Iterable, Sequence
from contextlib import suppress
from multiprocessing.context import BaseContext
from numbers import Integral
from typing import Any

import numpy as np
import torch

from vsodpipe.arrays import is_sparse_key
from vsodpipe.errors import UsageError, check_whole, names_of, unknown
from vsodpipe.models.data_hooks import can_call
from vsodpipe.models.recipe import is_size
from vsodpipe.store import settings as store_settings
from vsodpipe.store.settings import Size
from vsodpipe.stream.reading import sample_keys
from vsodpipe.stream.reading.sample_keys import FlowForm

log = logging.getLogger(__name__)

ADD_NORMALIZE = "Add torchvision.transforms.v2.Normalize to transform, or remove normalize_flow."
CANNOT_COMPOSE_IMAGES = "compose_flow: flow images cannot be composed. Use flow='vectors'."
_FLOW_FORMS: dict[str, FlowForm] = {
    "images": "picture",
    "vectors": "vectors",
    "both": "picture",
    "picture": "picture",
    "raw": "vectors",
}
"""Value of the argument `flow` -> what `sample["flow"]` holds; "picture" is a flow image."""
_SAMPLER_REMEDY = (
    "Use shuffle, clips_per_video or the weights of a manifest; ranks get their share by "
    "themselves. VideoDataset(clip_sampler=...) chooses the frames of a clip. For another order, "
    "use torch's DataLoader."
)
_PINNING_REMEDY = "Remove it: images are in pinned memory as soon as the process uses CUDA."
_REMEDY_BY_ARGUMENT = {
    "sampler": _SAMPLER_REMEDY,
    "batch_sampler": _SAMPLER_REMEDY,
    "collate_fn": "Use VideoDataset(as_tuple=...) or its transform, or torch's DataLoader.",
    "pin_memory": _PINNING_REMEDY,
    "pin_memory_device": _PINNING_REMEDY,
    "persistent_workers": "Remove it: workers always last across epochs.",
    "prefetch_factor": "Raise num_workers or threads; each works two batches ahead.",
    "worker_init_fn": "Use seed, which seeds torch, numpy and random for every sample.",
    "generator": "Use seed.",
    "timeout": "Remove it: a worker that dies raises an error.",
    "in_order": "Remove it: batches always come in order.",
}
"""The arguments of torch's DataLoader that VideoLoader lacks, and what to do."""


def refuse_loader_arguments(names: Iterable[str]) -> None:
    """Raise UsageError for an argument that only DataLoader has, and TypeError for any other."""
    for name in names:
        if name not in _REMEDY_BY_ARGUMENT:
            raise TypeError(f"VideoLoader() got an unexpected keyword argument {name!r}")
        raise UsageError(f"{name}: VideoLoader has no such argument. {_REMEDY_BY_ARGUMENT[name]}")


def check_workers(count: int, context: object) -> None:
    """Check `num_workers` and `multiprocessing_context`."""
    check_whole("num_workers", count, 0)
    methods = multiprocessing.get_all_start_methods()
    if not (context is None or isinstance(context, BaseContext) or context in methods):
        raise UsageError(f"multiprocessing_context: expected one of {methods}, got {context!r}.")


def check_flag(name: str, value: object) -> None:
    """Check that the argument `name` is True or False."""
    if not isinstance(value, (bool, np.bool_)):
        raise UsageError(f"{name}: expected True or False, got {value!r}.")


def check_optional_flags(**flags: Any) -> None:
    """Raise UsageError unless each of `flags` is True, False or None."""
    for name, value in flags.items():
        if value is not None:
            check_flag(name, value)


def check_clips(frames_per_clip: int | None, step_between_clips: int) -> None:
    """Check the arguments that choose the frames of a sample."""
    check_whole("frames_per_clip", 1 if frames_per_clip is None else frames_per_clip, 1)
    check_whole("step_between_clips", step_between_clips, 1)


def check_clip_sampler(clip_sampler: object, frame_steps: tuple[int, ...]) -> None:
    """Check the argument `clip_sampler`, which replaces `frame_step`."""
    if clip_sampler is None:
        return
    if not can_call(clip_sampler, 2):
        raise UsageError(
            "clip_sampler: expected a function (anchor, rng) that returns frames, got "
            f"{clip_sampler!r}."
        )
    if frame_steps != (1,):
        raise UsageError("frame_step: clip_sampler chooses the frames. Remove one of the two.")


def check_without_flow(without_flow: object) -> None:
    """Check the argument `without_flow`."""
    if not isinstance(without_flow, str) or without_flow not in ("refuse", "zero"):
        raise UsageError(f"without_flow: expected 'refuse' or 'zero', got {without_flow!r}.")


def parse_frame_steps(frame_step: Any) -> tuple[int, ...]:
    """Return `frame_step` as a tuple of distances between frames; each clip picks one."""
    steps = frame_step if isinstance(frame_step, (tuple, list, range)) else [frame_step]
    for step in steps or [frame_step]:  # an empty sequence fails the check itself
        check_whole("frame_step", step, 1)
    return tuple(map(int, steps))


def parse_size(size: Any) -> Size | int | None:
    """Return a size in any form that `pack` takes as (height, width), a short side, or None.

    None is the original size.
    """
    if is_size(size):
        return int(size[0]), int(size[1])
    with suppress(UsageError):
        if isinstance(size, (str, Integral)):
            return store_settings.parse_size(str(size))
    raise UsageError(
        "size: expected (height, width) in pixels, N for a square, or one of 'HEIGHTxWIDTH', "
        f"'short:N', '480p' and 'native', got {size!r}."
    )


def parse_flow(flow: object) -> tuple[FlowForm, bool]:
    """Return the form of `sample["flow"]`, and whether samples also have `flow_vectors`."""
    if not isinstance(flow, str) or flow not in _FLOW_FORMS:
        raise UsageError(f"flow: expected 'images', 'vectors' or 'both', got {flow!r}.")
    return _FLOW_FORMS[flow], flow == "both"


def check_direction(direction: object) -> None:
    """Check the argument `direction`."""
    if not isinstance(direction, str) or direction not in ("forward", "both"):
        raise UsageError(f"direction: expected 'forward' or 'both', got {direction!r}.")


def parse_tuple(as_tuple: object, keys: Sequence[str] | None) -> tuple[str, ...] | None:
    """Validate the argument `as_tuple`, and return its names; None if samples are dicts.

    If the user also passes `keys`, these must include each array that `as_tuple` names.
    """
    if as_tuple is None:
        return None
    example = '("img", "flow", "gt")'
    names = names_of("as_tuple", as_tuple, example)
    if not names:
        raise UsageError(f"as_tuple: expected at least one name, such as {example}.")
    known_keys = (*sample_keys.TENSOR_KEYS, *sample_keys.DESCRIBING_KEYS, *sample_keys.FRAME_KEYS)
    for name in names:
        if name not in known_keys and not is_sparse_key(name.removeprefix("has_")):
            raise unknown("name in as_tuple:", name, known_keys)
        if keys is not None and sample_keys.is_array_key(name):
            if name not in names_of("keys", keys, example):
                raise UsageError(f"as_tuple: {name} is not among keys. Add it, or remove keys.")
    return tuple(names)


def check_output(transform: object, dtype: object) -> None:
    """Check the arguments `transform` and `dtype`."""
    if transform is not None and not callable(transform):
        raise UsageError(f"transform: expected a function, got {transform!r}.")
    if not isinstance(dtype, torch.dtype) or dtype not in (torch.float32, torch.uint8):
        raise UsageError(f"dtype: expected torch.float32 or torch.uint8, got {dtype}.")


def check_flow_normalisation(transform: object, has_flow_images: bool) -> None:
    """Check that `normalize_flow=True` has something to do."""
    if not has_flow_images:
        raise UsageError("normalize_flow: these samples have no flow images. Remove it.")
    if transform is None:
        raise UsageError(f"normalize_flow: there is no transform. {ADD_NORMALIZE}")


def check_flow_images(frame_step: int | Sequence[int], compose_flow: bool | None) -> None:
    """Check `frame_step` for samples with flow images, which cannot span skipped frames.

    If clips skip frames, `compose_flow=True` raises UsageError, None warns, and False is accepted.
    """
    if set(parse_frame_steps(frame_step)) == {1}:
        return
    if compose_flow:
        raise UsageError(CANNOT_COMPOSE_IMAGES)
    if compose_flow is None:
        log.warning(
            f"frame_step={frame_step}: flow images show the motion to the next frame of the video, "
            "not of the clip. flow='vectors' fits the clip; compose_flow=False keeps the images "
            "without this warning."
        )
