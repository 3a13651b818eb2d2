"""The IDs that the texts of {object} got when a dataset's masks were imported or packed."""

from pathlib import Path

from vsodpipe.datasets.importing import import_record
from vsodpipe.errors import DataError
from vsodpipe.provenance.records import source_list
from vsodpipe.resolve.dataset import Dataset


def read_object_names(dataset: Dataset) -> dict[str, dict[str, int]]:
    """Return video -> text -> ID, for the videos whose masks a pattern with {object} has named."""
    if not dataset.is_stored:
        return import_record.read_object_names(Path(dataset.root, dataset.split.original_name))
    if dataset.store.container != "zarr" or not source_list.is_from_videos(dataset.store):
        return {}
    try:
        videos = source_list.load_videos(dataset.location)
    except DataError as error:
        raise DataError(f"the IDs of the objects of {dataset.name} are unknown: {error}") from error
    return {v.name: dict(v.labels.object_names) for v in videos if v.labels.object_names}
