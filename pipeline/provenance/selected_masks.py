"""Notice changed masks of the frames that a selection by masks has left out.

Such a manifest records `hash_all_masks` among the hashes of its attributes, under the key `gt`.
"""

import numpy as np

from vsodpipe.datasets import catalogue
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.manifest import freshness
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.resolve.store_inputs import hash_stored_frames
from vsodpipe.store.reader import Store
from vsodpipe.updates.hashes import hash_texts
from vsodpipe.updates.record import MASKS


def hash_all_masks(dataset: Dataset) -> str:
    """Return a word for the videos of a dataset's whole folder or store, and one for their masks.

    The result is empty for other data. Raises DataError.
    """
    if dataset.is_stored and dataset.source.store is not None:
        store = Store(dataset.source.store.url)
        rows = np.arange(store.offsets[-1], dtype=np.int64)
        masks = hash_stored_frames(store, MASKS, rows) if MASKS in store.arrays else ""
        return f"{hash_texts(store.videos)} {masks}"
    if not dataset.has_local_files:
        return ""
    folder = freshness.locate_dataset(dataset.source, dataset.split)
    if not catalogue.is_dataset(folder):
        return ""
    videos = catalogue.find(folder.name, folder.parent, faults={}).videos
    files = {f"{v.name}/{frame.name}": frame.gt for v in videos for frame in v.frames if frame.gt}
    return f"{hash_texts(video.name for video in videos)} {compute_fingerprints([files])[0]}"


def has_other_masks(dataset: Dataset) -> bool:
    """Return whether the same videos have other masks than when a manifest selected among them."""
    arguments = dataset.source.manifest.arguments
    hashes = (arguments.attributes or {}).get(dataset.split.original_name, {}) if arguments else {}
    if not (recorded := hashes.get(MASKS)):
        return False
    current = hash_all_masks(dataset)
    return current != recorded and current.split()[:1] == recorded.split()[:1]
