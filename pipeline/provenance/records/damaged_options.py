"""Tell a damaged record of a store's options from an absent one.

The readers of these records return nothing in both cases, so that the store still opens. But an
update would then drop the option, and for example bring back the videos of `--remove`.
"""

from collections.abc import Mapping
from typing import Any

from vsodpipe.provenance.records import (
    mask_choices,
    removed_videos,
    segment_tables,
    source_arguments,
    stored_maps,
)
from vsodpipe.store import pack_record


def list_damaged_options(url: str, metadata: Mapping[str, Any]) -> list[str]:
    """Return the options whose record is in the `metadata` of a store, but cannot be read."""
    details = pack_record.read_record(metadata).made
    options = (
        ("sources", source_arguments.RECORD_KEY, source_arguments.read_arguments(url, metadata)),
        ("--masks", mask_choices.RECORD_KEY, mask_choices.read_choices(url, metadata)),
        ("--map", stored_maps.RECORD_KEY, stored_maps.read_stored_maps(metadata)),
        ("--segments", segment_tables.RECORD_KEY, segment_tables.read_tables(url, metadata)),
        ("--remove", removed_videos.RECORD_KEY, removed_videos.read_removed(metadata)),
    )
    return [option for option, key, entries in options if details.get(key) and not entries]
