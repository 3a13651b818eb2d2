"""The hashes by which a run recognises its data.

The paths of a store's frames follow from their names, so only these are hashed: a store may have
millions. Some runs have recorded hashes of the whole text instead.
"""

import hashlib
import json
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from typing import Any

from vsodpipe.arrays import USUAL_MAPS
from vsodpipe.manifest import current
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.models.recipe import Stage

Encoder = Callable[[Source, Split], Iterator[bytes]]
"""Yields the bytes that stand for a dataset."""

COMPACT = "has_compact_hashes"
"""The key of the provenance that tells the two kinds apart."""
_LEFT_OUT = ("root", "store", "files")
"""Fields of a dataset that say where it lies, or also cover videos that it does not list."""


_FIRST_KINDS = ("img", "gt", "flow", *USUAL_MAPS)


def _encode_text(source: Source, split: Split) -> Iterator[bytes]:
    yield split.model_dump_json(exclude={*_LEFT_OUT}, exclude_none=True).encode()


def _encode_compactly(source: Source, split: Split) -> Iterator[bytes]:
    if source.of(split).store is None:
        yield from _encode_text(source, split)
        return
    left_out: dict[str, Any] = dict.fromkeys(_LEFT_OUT, True) | {"videos": {"__all__": {"frames"}}}
    yield split.model_dump_json(exclude=left_out, exclude_none=True).encode()
    for video in split.videos:
        yield "/".join([*video.list_names(), ""]).encode()
        yield from (video.list_present(kind).tobytes() for kind in video.contents or _FIRST_KINDS)


def record_hashes(source: Source, stages: Sequence[Stage]) -> dict[str, Any]:
    """Return the provenance of the data; without a manifest file, stores have no text to hash."""
    hashes = hash_data(source, stages)
    if _is_built_from_stores(source):
        manifest = hashlib.sha256("".join(hashes.values()).encode()).hexdigest()
    else:
        manifest = source.sha256()
    return {"manifest_sha256": manifest, **hashes, COMPACT: True}


def hash_data(
    source: Source, stages: Sequence[Stage], encode: Encoder = _encode_compactly
) -> dict[str, str]:
    """Return hashes of the datasets that `stages` may train on, and may validate on."""

    def hash_chosen(kinds: Container[str | None], names: Container[str]) -> str:
        splits = [s for s in source.manifest.datasets if s.split in kinds or s.dataset in names]
        return _hash_splits(source, splits, encode)

    trained_names = {name for stage in stages for name in stage.data.datasets}
    return {
        "training_data_sha256": hash_chosen(("train", None), trained_names),
        "validation_data_sha256": hash_chosen(("val",), {s.validate.split for s in stages}),
    }


def hash_contents(source: Source, split: Split) -> str | None:
    """Return a hash of the frames and masks of a dataset; None if its files are not here."""
    if not current.has_local_files(source, split):
        return None
    contents = json.dumps(current.fingerprint_videos(source, split, ("img", "gt")), sort_keys=True)
    return hashlib.sha256(contents.encode()).hexdigest()[:16]


def has_same_data(
    started: Mapping[str, Any], source: Source, stages: Sequence[Stage], is_finished: bool
) -> bool:
    """Return whether `source` has the data that a run `started` with, as far as it matters."""
    keys = ["training_data_sha256", *([] if is_finished else ["validation_data_sha256"])]
    is_compact = bool(started.get(COMPACT))
    has_hash_of_text = not (is_compact and _is_built_from_stores(source))
    if has_hash_of_text and started.get("manifest_sha256") == source.sha256():
        return True
    hashes = hash_data(source, stages, _encode_compactly if is_compact else _encode_text)
    return all(started.get(key) == hashes[key] for key in keys)


def _is_built_from_stores(source: Source) -> bool:
    return source.is_built and any(source.of(split).store for split in source.manifest.datasets)


def _hash_splits(source: Source, splits: Sequence[Split], encode: Encoder) -> str:
    digest = hashlib.sha256()
    for split in splits:
        for part in encode(source, split):
            digest.update(part)
    return digest.hexdigest()
