"""The IDs that the texts of {object} got when a dataset's masks were imported or packed."""

from contextlib import suppress
from pathlib import Path

from vsodpipe.datasets.importing import import_record
from vsodpipe.errors import DataError
from vsodpipe.provenance.records import source_list
from vsodpipe.resolve.dataset import Dataset


def read_object_names(dataset: Dataset) -> dict[str, dict[str, int]]:
    """Return video -> text -> ID, for the videos whose masks a pattern with {object} has named."""
    if not dataset.is_stored:
        return import_record.read_object_names(Path(dataset.root, dataset.split.original_name))
    with suppress(DataError):  # only a store that was packed from videos lists them
        videos = source_list.load_videos(dataset.location)
        return {v.name: dict(v.labels.object_names) for v in videos if v.labels.object_names}
    return {}
