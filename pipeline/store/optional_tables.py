"""Whether the optional tables of a store, `schema.FACT_TABLES`, still describe its frames.

A version that knows these tables rewrites them in every update. An earlier version leaves them as
they are, together with the metadata that announces them. So a store records a fingerprint of each
table and its frames, which is compared once such a version has written the store.
"""

import hashlib
import json
import logging
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import cache
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.arrays import get_array
from vsodpipe.errors import DataError
from vsodpipe.redaction import redact
from vsodpipe.store import pack_record, schema

log = logging.getLogger(__name__)

METADATA_KEY = "table_fingerprints"
FIRST_VERSION = (0, 8)
"""The first version of vsodpipe that has these tables."""


def fingerprint_tables(metadata: Mapping[str, Any], tables: schema.Tables) -> dict[str, str]:
    """Return the value of `METADATA_KEY`: a hash for each optional table among `tables`."""
    videos, arrays = metadata["videos"], metadata["arrays"]
    names = (name for name in schema.FACT_TABLES if name in tables)
    return {name: _fingerprint_table(name, videos, arrays, tables) for name in names}


def _fingerprint_table(
    name: str, videos: Sequence[str], arrays: Sequence[str], tables: schema.Tables
) -> str:
    origins = ("frames", "engine") if name == schema.FLOW_STATUS else ("frames",)
    columns = [n for n, array in enumerate(arrays) if get_array(array).origin in origins]
    digest = hashlib.sha256(json.dumps(list(videos)).encode())
    for table in (
        tables[name],
        tables["video_offset"],
        tables["source_frame"],
        tables["stored_crc32c"][:, columns],
    ):
        digest.update(np.ascontiguousarray(table).tobytes())
    return digest.hexdigest()[:16]


def is_from_earlier_version(metadata: Mapping[str, Any]) -> bool:
    """Return whether a store has optional tables that its last writer did not know."""
    version = re.fullmatch(r"vsodpipe (\d+)\.(\d+).*", str(metadata.get("created_with")))
    is_earlier = version is not None and tuple(map(int, version.groups())) < FIRST_VERSION
    return is_earlier and any(map(metadata.get, schema.FACT_TABLES.values()))


def has_ignored_tables(recorded: Mapping[str, Any], opened: Mapping[str, Any]) -> bool:
    """Return whether the `recorded` metadata announces a table that the `opened` store lacks."""
    return any(recorded.get(flag) and not opened[flag] for flag in schema.FACT_TABLES.values())


def read_fitting_tables(
    url: str,
    about: schema.Metadata,
    read_tables: Callable[[Mapping[str, list[int]]], dict[str, NDArray[Any]]],
) -> tuple[schema.Metadata, schema.Tables]:
    """Return the metadata and tables of a store, without optional tables that no longer fit.

    `read_tables` returns the tables with these names and shapes, or raises DataError.
    """
    shapes = schema.compute_table_shapes(about)
    metadata = dict(about)
    if not is_from_earlier_version(metadata):
        return about, read_tables(shapes)
    doubtful_shapes = {name: shapes.pop(name) for name in schema.FACT_TABLES if name in shapes}
    tables = read_tables(shapes)
    recorded = metadata.get(METADATA_KEY)
    for name, shape in doubtful_shapes.items():
        with suppress(DataError):  # it has another length, or is missing
            candidates = tables | read_tables({name: shape})
            fingerprint = _fingerprint_table(name, about.videos, about.arrays, candidates)
            if isinstance(recorded, dict) and recorded.get(name) == fingerprint:
                tables = candidates
    ignored = tuple(name for name in doubtful_shapes if name not in tables)
    if ignored:
        is_from_arrays = pack_record.read_record(metadata).is_from_arrays
        _warn_once(url, about.fingerprint, ignored, metadata["created_with"], is_from_arrays)
    return about.model_copy(update={schema.FACT_TABLES[name]: False for name in ignored}), tables


@cache
def _warn_once(
    url: str, _fingerprint: str, names: tuple[str, ...], writer: str, is_from_arrays: bool
) -> None:
    subject = f"table {names[0]} is" if len(names) == 1 else f"tables {' and '.join(names)} are"
    command = f"{schema.WRITE_STORE} with all videos" if is_from_arrays else "its vsodpipe pack"
    loss = " Leaving a video out loses its part of the table." if is_from_arrays else ""
    log.warning(
        f"{redact(url)}: its {subject} ignored, since {writer} has updated only the frames. To "
        f"write that again without computing flow, repeat {command}.{loss}"
    )
