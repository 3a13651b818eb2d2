"""Checking the arguments of VideoDataset and VideoLoader. Invalid ones raise UsageError.

Two arguments depend on the data: `choose_keys` resolves `keys`, and `exclude_videos` resolves
`videos`. A *key* names an entry of a sample, such as `img`, `flow` or `gt`. A *sparse map* is an
optional array, such as `object_ids`, that is read only on request.
"""

import logging
import multiprocessing
from collections.abc import Mapping, Sequence
from contextlib import suppress
from multiprocessing.context import BaseContext
from numbers import Integral
from typing import Any, Literal

import numpy as np
import torch

from vsodpipe import arrays, attribute_names
from vsodpipe.arrays import is_sparse_key
from vsodpipe.errors import DataError, UsageError, check_whole, few, names_of, unknown
from vsodpipe.flows.records.remedy import format_flow_remedy
from vsodpipe.manifest.maps import propose_map
from vsodpipe.models.data_hooks import can_call
from vsodpipe.models.recipe import FLOW_FLAGS, FLOW_KEYS, is_size
from vsodpipe.provenance.remedies import propose_vectors
from vsodpipe.runtime.python_call import name_option, spell_options
from vsodpipe.store import settings as store_settings
from vsodpipe.store.schema import TIME
from vsodpipe.store.settings import Size
from vsodpipe.stream.reading.readers import Reader, find_sparse_maps, require_backward_flow

log = logging.getLogger(__name__)


ADD_NORMALIZE = "Add torchvision.transforms.v2.Normalize to transform, or remove normalize_flow."
CANNOT_COMPOSE_IMAGES = "compose_flow: flow images cannot be composed. Use flow='vectors'."
_SAMPLER_REMEDY = (
    "Use shuffle, clips_per_video or the weights of a manifest; ranks get their share by "
    "themselves. VideoDataset(clip_sampler=...) chooses the frames of a clip. For another order, "
    "use torch's DataLoader."
)
_PINNING_REMEDY = "Remove it: batches are pinned for every CUDA device, unless pin_memory=False."
_USE_ZERO_FLOW = 'Pass without_flow="zero" to give still images a flow of 0'
_USUAL_KEYS = (array.key for array in arrays.TABLE.values() if array.version == 1)
"""The arrays that the first version of the store format already had."""
VECTOR_KEYS = {f"{key}_vectors": key for key in FLOW_KEYS}
"""With `flow="both"`: key of the vectors -> key of the images, as "flow_vectors" -> "flow"."""
DESCRIBING_KEYS = ("valid", "video", "frame", "size")
"""The keys that every sample has."""
FRAME_KEYS = ("frame_index", "frame_names")
"""The further keys of a clip whose frames the user has chosen."""

FlowForm = Literal["picture", "vectors"]
"""The forms of flow, as recipes call them."""


_FLOW_FORMS: dict[str, FlowForm] = {"images": "picture", "vectors": "vectors", "both": "picture"}
"""Value of the argument `flow` -> what `sample["flow"]` holds; "picture" is a flow image."""

_REMEDY_BY_ARGUMENT = {
    "sampler": _SAMPLER_REMEDY,
    "batch_sampler": _SAMPLER_REMEDY,
    "collate_fn": "Use VideoDataset(as_tuple=...) or its transform, or torch's DataLoader.",
    "pin_memory_device": _PINNING_REMEDY,
    "prefetch_factor": "Raise num_workers or threads; each works two batches ahead.",
    "worker_init_fn": "Use seed, which seeds torch, numpy and random for every sample.",
    "generator": "Use seed.",
    "timeout": "Remove it: a worker that dies raises an error.",
    "in_order": "Remove it: batches always come in order.",
}
"""The arguments of torch's DataLoader that VideoLoader lacks, and what to do."""
_DATALOADER_DEFAULTS: dict[str, tuple[object, ...]] = {
    "collate_fn": (None, torch.utils.data.default_collate),
    "pin_memory_device": ("",),
    "prefetch_factor": (None, 2),
    "timeout": (0,),
    "in_order": (True,),
}
"""Their defaults in DataLoader, where None is not the only one."""


def refuse_loader_arguments(arguments: Mapping[str, object]) -> None:
    """Raise UsageError for an argument of DataLoader that is not its default; else TypeError."""
    for name, value in arguments.items():
        if name not in _REMEDY_BY_ARGUMENT:
            raise TypeError(f"VideoLoader() got an unexpected keyword argument {name!r}")
        defaults = _DATALOADER_DEFAULTS.get(name, (None,))
        if not any(
            value is d or (isinstance(value, int | float | str) and value == d) for d in defaults
        ):
            remedy = _REMEDY_BY_ARGUMENT[name]
            raise UsageError(f"{name}: VideoLoader has no such argument. {remedy}")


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
    known_keys = (*TENSOR_KEYS, *FLOW_FLAGS, TIME, *DESCRIBING_KEYS, *FRAME_KEYS)
    for name in names:
        is_requested = is_sparse_key(name.removeprefix("has_")) or may_be_attribute(name)
        if name not in known_keys and not is_requested:
            raise unknown("name in as_tuple:", name, known_keys)
        key = FLOW_FLAGS.get(name, name)
        if keys is not None and is_array_key(key) and key not in names_of("keys", keys, example):
            raise UsageError(f"as_tuple: {key} is not among keys. Add it, or remove keys.")
    return tuple(names)


def may_be_attribute(key: str) -> bool:
    return key.isidentifier() and attribute_names.find_conflict(key, ()) is None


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
    """Raise UsageError if flow images would have to be composed over skipped frames."""
    if compose_flow and set(parse_frame_steps(frame_step)) != {1}:
        raise UsageError(CANNOT_COMPOSE_IMAGES)


KEYS = tuple(dict.fromkeys(("img", *FLOW_KEYS, *_USUAL_KEYS)))
"""The keys of a sample that are read from the data, besides sparse maps."""

TENSOR_KEYS = (*KEYS, *VECTOR_KEYS)
"""The keys that a transform gets."""


def choose_keys(
    readers: Sequence[Reader],
    keys: Sequence[str] | None,
    flow: str,
    with_backward: bool = False,
    *,
    zero_flow: bool = False,
) -> tuple[str, ...]:
    """Return the keys that samples will have, after checking that the datasets provide them.

    Args:
        readers: One reader for each dataset.
        keys: The requested keys. None means all that every dataset has, except sparse maps and
            backward flow. For `gt`, one dataset is enough, so labelled and unlabelled data mix.
        flow: The form of the flow, "picture" or "vectors".
        with_backward: Whether to add `flow_backward`.
        zero_flow: Whether still images get a flow of 0, and so count as having flow.

    Raises:
        UsageError: For an unknown key, or flow that is not stored in this form.
        DataError: If a dataset lacks a requested key.
    """
    if keys is not None:
        keys = [FLOW_FLAGS.get(key, key) for key in names_of("keys", keys, '("img", "gt")')]
        _check_key_names(keys, readers)
    array_keys = list_array_keys(keys or (), readers)
    sparse_maps = find_sparse_maps(readers, array_keys)
    flow_readers = [reader for reader in readers if not (zero_flow and reader.is_still)]
    if with_backward or "flow_backward" in (keys or ()):
        for reader in flow_readers:
            if reader.is_still and not reader.holds("flow_backward"):
                raise _explain_stills(reader)
            require_backward_flow(reader)

    if flow == "vectors" and (keys is None or "flow" in keys):
        for reader in flow_readers:
            _require_vectors(reader)

    keys_by_reader = [_find_available_keys(reader, zero_flow) for reader in readers]
    if keys is None:
        _warn_of_lost_flow(readers, keys_by_reader)
    if any("gt" in available_keys for available_keys in keys_by_reader):
        keys_by_reader = [available_keys | {"gt"} for available_keys in keys_by_reader]

    if keys is None:
        shared_keys = set.intersection(*keys_by_reader) - {"flow_backward"}
        keys = [key for key in KEYS if key in shared_keys]
    else:
        for reader, available_keys in zip(readers, keys_by_reader, strict=True):
            for key in array_keys:
                if key not in available_keys and key not in sparse_maps:
                    raise _explain_missing_key(reader, key, available_keys)

    chosen_keys = tuple(dict.fromkeys(keys))
    if with_backward and "flow_backward" not in chosen_keys:
        chosen_keys += ("flow_backward",)
    if "flow" in chosen_keys:
        for reader in flow_readers:
            reader.check_flow(flow)
    return chosen_keys


def _require_vectors(reader: Reader) -> None:
    """Raise DataError for a dataset without flow images or stored vectors, such as .flo files."""
    if reader.holds("flow"):  # `check_flow` sees to its form
        return
    if reader.is_still:
        raise _explain_stills(reader)
    raise DataError(
        f"{reader.dataset}: has no flow vectors in a store. {propose_vectors(reader.origin)}"
    )


def list_array_keys(keys: Sequence[str], readers: Sequence[Reader]) -> tuple[str, ...]:
    """Return `keys` without `time`, unless a user has given that name to a map."""
    is_map = TIME in keys and any(TIME in reader.maps for reader in readers)
    return tuple(key for key in keys if key != TIME or is_map)


def _find_available_keys(reader: Reader, zero_flow: bool) -> set[str]:
    """Return the `KEYS` that a dataset has; with `zero_flow`, still images have flow too."""
    available_keys = {key for key in KEYS if has_key(reader, key)}
    if zero_flow and reader.is_still:
        available_keys.update(FLOW_KEYS)
    return available_keys


def _check_key_names(keys: Sequence[str], readers: Sequence[Reader]) -> None:
    """Raise UsageError if `keys` is empty, or a key is neither built in nor a map of a dataset."""
    if not keys:
        raise UsageError('keys: expected at least one, such as keys=("img", "gt").')
    built_in_keys = (*KEYS, *arrays.MAP_KINDS, TIME)
    for key in keys:
        if key in built_in_keys:
            continue
        map_keys = [name for reader in readers for name in reader.maps]
        if key not in map_keys:
            error = unknown("key", key, dict.fromkeys((*built_in_keys, *map_keys)))
            if arrays.is_own_key(key):
                raise UsageError(
                    f"{error} Labels and captions come from {name_option('attributes')} of import "
                    f"and pack. Is it a map? {propose_map(key)}"
                )
            raise error


def _warn_of_lost_flow(readers: Sequence[Reader], keys_by_reader: Sequence[set[str]]) -> None:
    """Warn if a mixture has no flow by default, only because of its still images."""
    pairs = zip(readers, keys_by_reader, strict=True)
    flowless_readers = [reader for reader, available_keys in pairs if "flow" not in available_keys]
    if 0 < len(flowless_readers) < len(readers) and all(
        reader.is_still for reader in flowless_readers
    ):
        log.warning(
            f"{few([reader.dataset for reader in flowless_readers])}: still images have no flow, "
            f"so no sample of this mixture has any. {_USE_ZERO_FLOW}, or keys without flow."
        )


def _explain_stills(reader: Reader) -> DataError:
    return DataError(
        f"{reader.dataset}: has no flow, as it consists of still images. {_USE_ZERO_FLOW}."
    )


def list_read_keys(names: Sequence[str]) -> list[str]:
    """Return the keys to read for `VideoDataset(as_tuple=names)`; at least `img`.

    For example, ("flow_vectors", "has_object_ids", "video") gives ["flow", "object_ids"].
    """
    keys = ((VECTOR_KEYS | FLOW_FLAGS).get(name, name).removeprefix("has_") for name in names)
    return list(dict.fromkeys(filter(is_array_key, keys))) or ["img"]


def is_array_key(key: str) -> bool:
    """Return whether a key names pixel data, such as `img`, and not metadata, such as `video`."""
    return key in KEYS or (arrays.is_sparse_key(key) and key not in FRAME_KEYS)


def may_read_vectors(keys: Sequence[str] | None, flow: str) -> bool:
    """Return whether the arguments `keys` and `flow` may need a store with flow vectors."""
    names = ["flow"] if keys is None else names_of("keys", keys, '("img", "gt")')
    names = [FLOW_FLAGS.get(name, name) for name in names]
    return "flow_backward" in names or (flow == "vectors" and "flow" in names)


def has_key(reader: Reader, key: str) -> bool:
    """Return whether any frame of a dataset has `key`."""
    if key == "gt":
        return any(any(reader.annotated(video)) for video in range(len(reader.videos)))
    return key == "img" or reader.holds(key)


def _explain_missing_key(reader: Reader, key: str, available_keys: set[str]) -> DataError:
    """Return the error for a key that a dataset lacks, with a remedy for that key."""
    if key == "flow" and reader.is_still:
        return _explain_stills(reader)
    remedy = f"Leave {key} out of keys."
    if key == "flow":
        dataset = reader.origin
        command = format_flow_remedy(
            dataset.split.original_name, dataset.root, "", dataset.source.local_file
        )
        remedy = f"Leave flow out of keys, or compute it. {command}"
    if key == "occlusion":
        remedy = (
            f"Write it with {name_option('engine')} and {spell_options(occlusion=True)}, or leave "
            "occlusion out of keys."
        )
    return DataError(
        f"{reader.dataset}: has no {key}, only {', '.join(sorted(available_keys))}. {remedy}"
    )


def exclude_videos(readers: Sequence[Reader], videos: Sequence[str] | None) -> set[tuple[str, str]]:
    """Return (dataset, video) of every video that the user has not selected.

    `videos` has the selected names, as VIDEO or DATASET/VIDEO; None selects all. Raises UsageError
    for an unknown name or an empty list.
    """
    if videos is None:
        return set()
    all_videos = {f"{r.dataset}/{video}": (r.dataset, video) for r in readers for video in r.videos}
    example = f"[{next(iter(all_videos))!r}]"
    names = names_of("videos", videos, example)
    selected_names = set(names)
    if not selected_names:
        raise UsageError(f"videos: expected at least one name. Known: {few(list(all_videos))}.")
    short_names = dict.fromkeys(video for _, video in all_videos.values())
    for name in names:
        if name not in all_videos and name not in short_names:
            raise unknown("video", name, short_names)
    return {
        (dataset, video)
        for name, (dataset, video) in all_videos.items()
        if name not in selected_names and video not in selected_names
    }
