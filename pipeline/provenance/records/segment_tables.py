"""What a store remembers of `pack --segments`: each table, with its recordings and their masks."""

import os
from collections.abc import Mapping
from typing import Any, Self

from pydantic import BaseModel

from vsodpipe.provenance.records.relocation import Relocator
from vsodpipe.provenance.source_checksums import hash_file
from vsodpipe.store import pack_record

RECORD_KEY = "segment_tables"
"""The key of the tables in `packed_from.made`, the details of how a store was packed."""


class SegmentTable(BaseModel):
    """One table. All paths are absolute."""

    file: str
    content: str
    """A hash of the file; empty for a URL."""
    sources: list[str]
    """The arguments of `pack` that have named its recordings."""
    masks: str | None = None
    """The value of `--masks`, from which further rows get their masks."""
    recordings: list[str] | None = None
    """The paths or URLs of the recordings whose segments it has. None in earlier releases."""

    def is_edited(self) -> bool:
        return os.path.isfile(self.file) and hash_file(self.file) != self.content

    def follow_moves(self, moves: Mapping[str, str]) -> Self:
        """Return the table after its recordings have moved, given old URL -> new URL."""
        recordings = self.recordings and sorted(moves.get(url, url) for url in self.recordings)
        sources = [moves.get(source, source) for source in self.sources]
        return self.model_copy(update={"recordings": recordings, "sources": sources})


def read_tables(url: str, metadata: Mapping[str, Any]) -> list[SegmentTable]:
    """Return the tables of the store at `url`, from oldest to newest, with their current paths."""
    tables = pack_record.read_record(metadata).read_detail(RECORD_KEY, list[SegmentTable]) or []
    locate = Relocator(url).locate_argument
    for table in tables:
        table.file = locate(table.file)
        table.sources = list(map(locate, table.sources))
        table.recordings = table.recordings and list(map(locate, table.recordings))
        table.masks = table.masks and locate(table.masks)
    return tables
