"""The fingerprint of a store, which covers its content but not where that came from."""

import hashlib
import json
from collections.abc import Mapping
from typing import Any

import numpy as np

from vsodpipe.store import schema

CONTENT_KEYS = (
    *("schema", "dataset", "split", "compression", "arrays", "color", "resize", "videos"),
    *("groups", "flow", "flow_vectors", "has_cuts", "part"),
)
"""The keys of the metadata that the fingerprint covers."""


def hash_content(metadata: Mapping[str, Any], tables: schema.Tables) -> str:
    """Return the fingerprint of a store. The tables cover the pixels through their checksums."""
    digest = hashlib.sha256()
    content = {key: metadata[key] for key in CONTENT_KEYS if key in metadata}
    digest.update(json.dumps(content, sort_keys=True).encode())
    for name in sorted(set(tables) - {"source_crc32c", *schema.FACT_TABLES}):
        digest.update(np.ascontiguousarray(tables[name]).data)
    return digest.hexdigest()[:16]


def fits_tables(parts: schema.Parts) -> bool:
    """Return whether the metadata of a store is that which was written with its tables."""
    metadata = parts.about.model_dump(mode="json", exclude_unset=True)
    return hash_content(metadata, parts.tables) == parts.about.fingerprint
