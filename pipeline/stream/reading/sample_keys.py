"""Choosing the keys and videos of a VideoDataset from what its datasets have."""

import logging
from collections.abc import Sequence
from typing import Literal

from vsodpipe import arrays
from vsodpipe.errors import DataError, UsageError, few, names_of, unknown
from vsodpipe.flows.records import record as flow_record
from vsodpipe.manifest.maps import propose_map
from vsodpipe.models.recipe import FLOW_KEYS
from vsodpipe.stream.reading.readers import Reader, find_sparse_maps, require_backward_flow

log = logging.getLogger(__name__)

_USE_ZERO_FLOW = 'Pass without_flow="zero" to give still images a flow of 0'
_USUAL_KEYS = (array.key for array in arrays.TABLE.values() if array.version == 1)
KEYS = tuple(dict.fromkeys(("img", *FLOW_KEYS, *_USUAL_KEYS)))
"""The keys of a sample that are read from the data, besides sparse maps."""
VECTOR_KEYS = {f"{key}_vectors": key for key in FLOW_KEYS}
"""In a sample that has flow in both forms, the key of the vectors -> that of their images."""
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
    """Return the keys of the samples: `keys`, by default everything that all datasets have.

    Labelled and unlabelled datasets mix, so one dataset with `gt` is enough. Sparse maps are only
    read if `keys` name them, and backward flow also `with_backward`. With `zero_flow`, still images
    count as having flow.
    """
    if keys is not None:
        keys = names_of("keys", keys, '("img", "gt")')
    if keys is not None and not keys:
        raise UsageError('keys: expected at least one, such as keys=("img", "gt").')
    for key in (key for key in keys or () if key not in (*KEYS, *arrays.MAP_KINDS)):
        own = [name for reader in readers for name in reader.maps]
        if key not in own:
            error = unknown("key", key, dict.fromkeys((*KEYS, *arrays.MAP_KINDS, *own)))
            is_map = arrays.is_own_key(key)
            raise UsageError(f"{error} Is it a map? {propose_map(key)}") if is_map else error
    sparse = find_sparse_maps(readers, keys or ())
    flow_readers = [reader for reader in readers if not (zero_flow and reader.is_still)]
    if with_backward or "flow_backward" in (keys or ()):
        for reader in flow_readers:
            if reader.is_still and not reader.holds("flow_backward"):
                raise _explain_stills(reader)
            require_backward_flow(reader)
    keys_by_reader = [{key for key in KEYS if has_key(reader, key)} for reader in readers]
    for reader, available in zip(readers, keys_by_reader, strict=True):
        if zero_flow and reader.is_still:
            available.update(FLOW_KEYS)
    if keys is None:
        _warn_of_lost_flow(readers, keys_by_reader)
    if any("gt" in available for available in keys_by_reader):
        keys_by_reader = [available | {"gt"} for available in keys_by_reader]
    for reader, available in zip(readers, keys_by_reader, strict=True):
        for key in keys or ():
            if key not in available and key not in sparse:
                raise _missing_key_error(reader, key, available)
    shared = set.intersection(*keys_by_reader) - {"flow_backward"}
    common = tuple(dict.fromkeys(keys or (key for key in KEYS if key in shared)))
    if with_backward and "flow_backward" not in common:
        common += ("flow_backward",)
    if "flow" in common:
        for reader in flow_readers:
            reader.check_flow(flow)
    return common


def _warn_of_lost_flow(readers: Sequence[Reader], keys_by_reader: Sequence[set[str]]) -> None:
    """Warn if a mixture has no flow by default, only because of its still images."""
    pairs = zip(readers, keys_by_reader, strict=True)
    lacking = [reader for reader, available in pairs if "flow" not in available]
    if 0 < len(lacking) < len(readers) and all(reader.is_still for reader in lacking):
        log.warning(
            f"{few([reader.dataset for reader in lacking])}: still images have no flow, so no "
            f"sample of this mixture has any. {_USE_ZERO_FLOW}, or keys without flow."
        )


def _explain_stills(reader: Reader) -> DataError:
    return DataError(
        f"{reader.dataset}: has no flow, as it consists of still images. {_USE_ZERO_FLOW}."
    )


def list_read_keys(names: Sequence[str]) -> list[str]:
    """Return the keys to read for a tuple of `names`."""
    keys = (VECTOR_KEYS.get(name, name).removeprefix("has_") for name in names)
    return list(dict.fromkeys(filter(is_read, keys))) or ["img"]


def is_read(key: str) -> bool:
    """Return whether a key of a sample is one that `keys` can name."""
    return key in KEYS or (arrays.is_sparse_key(key) and key not in FRAME_KEYS)


def may_read_vectors(keys: Sequence[str] | None, flow: str) -> bool:
    """Return whether the argument `keys` allows what is stored as vectors, with this form."""
    names = ["flow"] if keys is None else names_of("keys", keys, '("img", "gt")')
    return "flow_backward" in names or (flow == "vectors" and "flow" in names)


def has_key(reader: Reader, key: str) -> bool:
    """Return whether any frame of a dataset has `key`."""
    if key == "gt":
        return any(any(reader.annotated(video)) for video in range(len(reader.videos)))
    return key == "img" or reader.holds(key)


def _missing_key_error(reader: Reader, key: str, available: set[str]) -> DataError:
    if key == "flow" and reader.is_still:
        return _explain_stills(reader)
    remedy = f"Leave {key} out of keys."
    if key == "flow":
        source, split = reader.describe_source()
        command = flow_record.format_remedy(split.original_name, source.root, "", source.local_file)
        remedy = f"Leave flow out of keys, or compute it. {command}"
    if key == "occlusion":
        remedy = (
            "Pack it with --engine and --occlusion (write_store: engine and occlusion=True), or "
            "leave occlusion out of keys."
        )
    return DataError(
        f"{reader.dataset}: has no {key}, only {', '.join(sorted(available))}. {remedy}"
    )


def exclude_videos(readers: Sequence[Reader], videos: Sequence[str] | None) -> set[tuple[str, str]]:
    """Return (dataset, video) of all but `videos`, which are DATASET/VIDEO or omit the dataset."""
    if videos is None:
        return set()
    places = {f"{r.dataset}/{video}": (r.dataset, video) for r in readers for video in r.videos}
    example = f"[{next(iter(places))!r}]"
    names = names_of("videos", videos, example)
    chosen = set(names)
    if not chosen:
        raise UsageError(f"videos: expected at least one name. Known: {few(list(places))}.")
    short_names = dict.fromkeys(video for _, video in places.values())
    for name in names:
        if name not in places and name not in short_names:
            raise unknown("video", name, short_names)
    return {place for name, place in places.items() if not {name, place[1]} & chosen}
