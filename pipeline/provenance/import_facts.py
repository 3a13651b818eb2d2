"""What `import` has done to a dataset that its files do not show, for every form of the dataset.

Files have it in the record of their import, whichever manifest or list names them. `pack` and
`unpack` pass it on in their own records, outside the fingerprint.
"""

from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

from vsodpipe import record_files
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.importing import import_record
from vsodpipe.io import derived
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.resolve.store_inputs import read_mask_reading
from vsodpipe.store import pack_record

KEY = "imported"
"""The key among the details of a record."""


@dataclass(frozen=True)
class ImportFacts:
    """The defaults also stand for data that was never imported."""

    has_named_void: bool = False
    """Whether `--void` has named its void pixels, which are otherwise detected."""
    stride: int = 1

    def to_record_entry(self) -> dict[str, Any]:
        return {} if self == ImportFacts() else {KEY: asdict(self)}


def read_import_facts(dataset: Dataset) -> ImportFacts:
    """Return the facts of a dataset. Raises DataError for a corrupt record."""
    if dataset.is_stored:
        return _read_from_store(dataset)
    if dataset.has_local_files:
        image = Path(dataset.locate_file(dataset.videos[0].frames[0].img))
        for folder in image.parents[1:3]:  # DATASET/RGB/IMAGE or DATASET/VIDEO/RGB/FRAME
            if import_record.is_imported(folder):
                strides = (call.stride or 1 for call in import_record.read_calls(folder))
                return ImportFacts(_has_named_void(folder), max(strides, default=1))
            if record := derived.read_record(folder / record_files.UNPACKED_STORE):
                details = pack_record.PackRecord(**vars(record))
                return details.read_detail(KEY, ImportFacts) or ImportFacts()
    return ImportFacts()


def _read_from_store(dataset: Dataset) -> ImportFacts:
    metadata = dataset.store.metadata
    facts = pack_record.read_record(metadata).read_detail(KEY, ImportFacts)
    if facts is None:  # a store of an earlier release may lie beside its dataset
        roots = (Path(dataset.store.url).parent, catalogue.data_root(None))
        facts = ImportFacts(any(_has_named_void(r / dataset.split.original_name) for r in roots))
    return replace(facts, has_named_void=True) if read_mask_reading(metadata).void_values else facts


def _has_named_void(folder: Path) -> bool:
    return bool(import_record.read_applied_reading(folder).void_values)
