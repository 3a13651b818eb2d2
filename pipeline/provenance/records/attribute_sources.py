"""What a store remembers of the sources of its attributes."""

from collections.abc import Mapping
from typing import Any

from pydantic import BaseModel, ValidationError

from vsodpipe.datasets.attributes.kept_tables import KeptTable
from vsodpipe.provenance.records.relocation import Relocator

RECORD_KEY = "attribute_sources"
"""Its key in the metadata of a store."""


class AttributeSources(BaseModel):
    """The sources, each with the columns that came from it."""

    tables: list[KeptTable] = []
    """Those of `--attributes`, from oldest to newest."""
    dataset_files: list[KeptTable] = []
    """The `attributes.csv` of the dataset that the store was packed from."""
    inherited: list[str] = []
    """The columns of that file, of a copied store, or of the dicts of `write_store`."""
    of_segments: list[str] = []
    present_names: dict[str, str] = {}
    """What the `tables` have had to call the copied videos that were renamed at their source."""

    def dump(self) -> dict[str, Any]:
        """Return the entry for the root; none if there are no sources."""
        values = self.model_dump(exclude_defaults=True)
        return {RECORD_KEY: values} if values else {}


def shorten_paths(url: str, sources: AttributeSources) -> AttributeSources:
    """Return `sources` as the store at `url` records them."""
    return AttributeSources.model_validate(Relocator(url).shorten_values(sources.model_dump()))


def read_sources(url: str, metadata: Mapping[str, Any]) -> AttributeSources:
    """Return the sources of the store at `url`, with their current paths."""
    try:
        sources = AttributeSources.model_validate(metadata.get(RECORD_KEY, {}))
    except ValidationError:
        return AttributeSources()
    locate = Relocator(url).locate
    for table in (*sources.tables, *sources.dataset_files):
        table.file = locate(table.file)
    return sources
