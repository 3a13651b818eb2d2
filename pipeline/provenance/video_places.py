"""Where the videos of a store came from, so that a table can name them by their paths."""

import os
from collections.abc import Iterable
from contextlib import suppress
from functools import cache
from pathlib import Path

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.importing import dataset_record
from vsodpipe.datasets.importing.import_record import is_imported
from vsodpipe.datasets.owners import VideoPlace
from vsodpipe.errors import DataError, UsageError
from vsodpipe.provenance.records import source_list
from vsodpipe.provenance.records.relocation import Relocator
from vsodpipe.provenance.records.removed_videos import read_removed
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.provenance.store_origin import locate_origin
from vsodpipe.redaction import redact
from vsodpipe.resolve import names
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.resolve.store_inputs import hash_stored_frames
from vsodpipe.store import view
from vsodpipe.store.reader import Store
from vsodpipe.updates.record import vacate_path

MAX_COPIES = 8
"""The longest chain of copies that is followed. Stores may be copies of each other."""


def describe_places(videos: Iterable[ScannedVideo]) -> dict[str, VideoPlace]:
    """Return the place of each decoded video. All videos of one recording share it."""
    by_recording: dict[tuple[str, str], VideoPlace] = {}
    places = {}
    for video in videos:
        key = video.url, video.frames.recording_hash or video.frames.content
        if key not in by_recording:
            by_recording[key] = video.place
        places[video.name] = by_recording[key]
    return places


def trace_videos(videos: Iterable[ScannedVideo]) -> dict[str, VideoPlace]:
    """Do the same, but follow the frames of an imported dataset to the sources of that import."""
    locate_imported = cache(lambda folder: _trace_import(Path(folder)))
    places = describe_places(videos)
    for name, place in places.items():
        video_dir, inner = os.path.split(place.url)
        dataset, video = os.path.split(video_dir)
        if (
            inner == "RGB"
            and "://" not in dataset
            and (found := locate_imported(dataset).get(video))
        ):
            places[name] = found._replace(name=place.name)
    return places


def trace_dataset(dataset: Dataset, depth: int = 0) -> dict[str, VideoPlace]:
    """Return the places of all videos of a dataset's store or import, as far as they are known."""
    if dataset.is_stored:
        return trace_store(dataset.store, depth)
    return _trace_import(_find_import(dataset))


def trace_store(store: Store, depth: int = 0) -> dict[str, VideoPlace]:
    """Do the same for a store. The result has the further videos of the store's origin too."""
    with suppress(DataError, UsageError):  # sources may be deleted once they are packed
        if source_list.is_from_videos(store):
            return _trace_decoded(store)
        if (dataset := _open_origin(store)) is None:
            return _trace_import(_find_import(store))
        if depth < MAX_COPIES:
            places = trace_dataset(dataset, depth + 1)
            if dataset.is_stored:
                return _vacate_replaced(places, store, dataset.store)
            return places
    return {}


def locate_decoded(store: Store) -> list[ScannedVideo]:
    """Return the videos of a store that has decoded them, at their present paths."""
    return source_list.load_videos(store.url)


def list_data_roots(store: Store) -> list[Path]:
    """Return the folders that may have the dataset of a store."""
    roots = [] if "://" in store.url else [Path(store.url).parent]
    return [*roots, catalogue.data_root(None)]


def _trace_decoded(store: Store) -> dict[str, VideoPlace]:
    """Return the places of the videos of a store, and of the files that it has removed."""
    relocator = Relocator(store.url)
    places = trace_videos(locate_decoded(store))
    urls = {redact(place.url) for place in places.values()}
    for video in read_removed(store.metadata):
        place = video.relocate(relocator.locate).place
        if place.url and place.url not in urls:
            places[f"{video.name}/removed"] = place
            urls.add(place.url)
    return places


def _open_origin(store: Store) -> Dataset | None:
    if (origin := locate_origin(store)) is None:
        return None
    return Dataset.from_name(names.open_source(origin), store.metadata["dataset"])


def _find_import(result: Dataset | Store) -> Path | None:
    """Return the folder of the imported dataset that has the files of `result`."""
    if isinstance(result, Store):
        folders = [root / result.dataset for root in list_data_roots(result)]
    else:
        folders = [Path(result.root, result.split.original_name)] if result.has_local_files else []
    return next(filter(is_imported, folders), None)


def _trace_import(folder: Path | None) -> dict[str, VideoPlace]:
    return dataset_record.locate_videos(folder) if folder and is_imported(folder) else {}


def _vacate_replaced(
    places: dict[str, VideoPlace], copy: Store, origin: Store
) -> dict[str, VideoPlace]:
    """Take the paths from those videos of a `copy` whose names mean other frames in its origin."""
    for name in places.keys() & set(copy.videos):
        copied_hash = None
        with suppress(DataError, UsageError):
            rows = origin.rows(*view.locate_names(origin, name, copy.frames(name)))
            copied_hash = hash_stored_frames(origin, "img", rows)
        if copied_hash != copy.record.inputs.get(f"{name}/img"):
            place = places[name]
            places[f"{name}/origin"] = place
            places[name] = VideoPlace(name, vacate_path(place.url, name), is_gone=True)
    return places
