"""What is derived for the videos that earlier releases have packed, whose records lack it."""

import os
from collections.abc import Mapping, Sequence
from pathlib import PurePath

from vsodpipe.arrays import get_array
from vsodpipe.io.images import sample_evenly
from vsodpipe.provenance.records import label_checksums
from vsodpipe.provenance.records.converted_labels import is_converted
from vsodpipe.provenance.records.scanned import Frames, ScannedVideo, decompress
from vsodpipe.store.reader import Store
from vsodpipe.updates.hashes import hash_folders

_SAMPLED_IMAGES = 7
"""The number of images in `Frames.samples`, unless some of them were equal."""


def recall_images(frames: Frames) -> Mapping[str, str]:
    """Return `VideoEntry.images` of a folder: from its files if they are unchanged, or a sample."""
    files: Sequence[tuple[str, str]] = decompress(frames.files)
    ((content, images),) = hash_folders([dict(files)])
    if content == frames.content:
        return images
    names = [name for name, _ in sample_evenly(files, _SAMPLED_IMAGES)]
    samples = frames.samples.split()
    return dict(zip(names, samples, strict=True)) if len(names) == len(samples) else {}


def recall_mask_source(videos: Sequence[ScannedVideo]) -> str | None:
    """Return the folder of `--masks` that has given some videos their masks, if they had one."""
    for video in videos:
        labels = video.labels
        if labels.hashes or labels.has_layout_masks or "gt" not in labels.arrays:
            continue
        first = next(filter(None, labels.list_files()["gt"]))
        mask = first if isinstance(first, str) else first[0]
        if "://" in mask or is_converted(mask):
            continue
        # The masks lie in `masks/VIDEO`, `masks/DAY/VIDEO` or `masks/VIDEO/OBJECT`.
        video_path = PurePath(video.url)
        folders = [f for f in PurePath(mask).parents[:2] if f.name in (video.name, video_path.stem)]
        if folders and folders[0].parent != video_path.parent:
            root = folders[0].parent
            return str(root.parent if root.name == video_path.parent.name else root)
    return None


def has_stored_files(
    store: Store, videos: Sequence[ScannedVideo], array: str, files: Sequence[str]
) -> bool:
    """Return whether `files` are the masks or maps of a recording whose labels have no hash."""
    entries = [f for v in videos for f in v.labels.list_files().get(get_array(array).kind, ()) if f]
    of_objects = [f for f in entries if isinstance(f, list) and all(map(os.path.isfile, f))]
    checksums = label_checksums.compute_checksums(array, [*files, *of_objects])
    if not checksums >= label_checksums.read_checksums(store, [v.name for v in videos], array):
        return False
    labels = videos[0].labels
    if array != "gt" or (of_objects and labels.left_out and labels.left_out_files is None):
        return True  # the number of files that the store has skipped is unknown
    own_masks = filter(None, labels.list_files().get("gt", ()))
    count = sum(len(mask) if isinstance(mask, list) else 1 for mask in own_masks)
    return len(files) <= count + (labels.left_out_files or labels.left_out)
