"""Resolve the arguments `keys` and `videos` of `VideoDataset` against what the data has.

A *key* names an entry of a sample, such as `img`, `flow` or `gt`. `choose_keys` resolves `keys`,
and `exclude_videos` resolves `videos`; the other functions answer questions about key names. There
is one `Reader` per dataset. A *sparse map* is an optional array, such as `object_ids`, that is read
only on request.
"""

import logging
from collections.abc import Sequence
from typing import Literal

from vsodpipe import arrays
from vsodpipe.errors import DataError, UsageError, few, names_of, unknown
from vsodpipe.flows.records.remedy import format_flow_remedy
from vsodpipe.manifest.maps import propose_map
from vsodpipe.models.recipe import FLOW_KEYS
from vsodpipe.stream.reading.readers import Reader, find_sparse_maps, require_backward_flow

log = logging.getLogger(__name__)

_USE_ZERO_FLOW = 'Pass without_flow="zero" to give still images a flow of 0'
_USUAL_KEYS = (array.key for array in arrays.TABLE.values() if array.version == 1)
"""The arrays that the first version of the store format already had."""
KEYS = tuple(dict.fromkeys(("img", *FLOW_KEYS, *_USUAL_KEYS)))
"""The keys of a sample that are read from the data, besides sparse maps."""
VECTOR_KEYS = {f"{key}_vectors": key for key in FLOW_KEYS}
"""With `flow="both"`: key of the vectors -> key of the images, as "flow_vectors" -> "flow"."""
TENSOR_KEYS = (*KEYS, *VECTOR_KEYS)
"""The keys that a transform gets."""
DESCRIBING_KEYS = ("valid", "video", "frame", "size")
"""The keys that every sample has."""
FRAME_KEYS = ("frame_index", "frame_names")
"""The further keys of a clip whose frames the user has chosen."""
FlowForm = Literal["picture", "vectors"]
"""The forms of flow, as recipes call them."""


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
        keys = names_of("keys", keys, '("img", "gt")')
        _check_key_names(keys, readers)
    sparse_maps = find_sparse_maps(readers, keys or ())
    flow_readers = [reader for reader in readers if not (zero_flow and reader.is_still)]
    if with_backward or "flow_backward" in (keys or ()):
        for reader in flow_readers:
            if reader.is_still and not reader.holds("flow_backward"):
                raise _explain_stills(reader)
            require_backward_flow(reader)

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
            for key in keys:
                if key not in available_keys and key not in sparse_maps:
                    raise _explain_missing_key(reader, key, available_keys)

    chosen_keys = tuple(dict.fromkeys(keys))
    if with_backward and "flow_backward" not in chosen_keys:
        chosen_keys += ("flow_backward",)
    if "flow" in chosen_keys:
        for reader in flow_readers:
            reader.check_flow(flow)
    return chosen_keys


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
    built_in_keys = (*KEYS, *arrays.MAP_KINDS)
    for key in keys:
        if key in built_in_keys:
            continue
        map_keys = [name for reader in readers for name in reader.maps]
        if key not in map_keys:
            error = unknown("key", key, dict.fromkeys((*built_in_keys, *map_keys)))
            if arrays.is_own_key(key):
                raise UsageError(f"{error} Is it a map? {propose_map(key)}")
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
    keys = (VECTOR_KEYS.get(name, name).removeprefix("has_") for name in names)
    return list(dict.fromkeys(filter(is_array_key, keys))) or ["img"]


def is_array_key(key: str) -> bool:
    """Return whether a key names pixel data, such as `img`, and not metadata, such as `video`."""
    return key in KEYS or (arrays.is_sparse_key(key) and key not in FRAME_KEYS)


def may_read_vectors(keys: Sequence[str] | None, flow: str) -> bool:
    """Return whether the arguments `keys` and `flow` may need a store with flow vectors."""
    names = ["flow"] if keys is None else names_of("keys", keys, '("img", "gt")')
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
            "Pack it with --engine and --occlusion (write_store: engine and occlusion=True), or "
            "leave occlusion out of keys."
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
