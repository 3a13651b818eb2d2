"""From the *labels* of scanned videos, their mask and map files, to the arrays of a store.

`complete_arrays` decides which arrays each video gets. `collect_source_files` then gives the files
from which each array is read. Arrays with the origin `objects`, such as object IDs, can be derived
from the masks.
"""

import os
from collections.abc import Sequence
from dataclasses import replace

from vsodpipe.arrays import get_array, sort_names
from vsodpipe.datasets import array_files
from vsodpipe.datasets.discovery import locations
from vsodpipe.datasets.masks import objects
from vsodpipe.datasets.masks.mask_decoding import MaskEncoding
from vsodpipe.provenance.records.scanned import Labels, ScannedVideo, decompress
from vsodpipe.provenance.source_checksums import FrameFile


def complete_arrays(videos: Sequence[ScannedVideo]) -> list[ScannedVideo]:
    """Return `videos` with the label arrays that they need to share one store.

    If one video has masks with object IDs, all videos with masks get object IDs. If one video has
    depth images in colour, all depth is stored in colour. A video whose files are gone is
    unchanged.
    """
    readable_videos = [
        video for video in videos if video.labels.arrays and _has_files(video.labels)
    ]
    # Collect the arrays that any video needs.
    store_arrays = {name for video in videos for name in video.labels.arrays}
    for labels in (video.labels for video in readable_videos):
        if "gt" in labels.arrays:
            if labels.object_ids or any(isinstance(f, list) for f in labels.list_files()["gt"]):
                store_arrays.add("object_ids")  # a file for each object
            store_arrays.update(objects.list_arrays(MaskEncoding.parse(labels.reading)))
        for kind in set(labels.arrays) - {"gt"}:
            files = (str(file) for file in labels.list_files().get(kind, ()) if file)
            store_arrays.add(array_files.choose_stored_array(get_array(kind), files).name)

    # Keep one array for each kind of file, and give it to all videos with such files.
    by_kind = {array.kind: array for array in map(get_array, sort_names(store_arrays))}
    from_masks = [array.name for array in by_kind.values() if array.origin == "objects"]
    completed = {}
    for video in readable_videos:
        video_arrays = [by_kind[get_array(name).kind].name for name in video.labels.arrays]
        names = sort_names([*video_arrays, *(from_masks if "gt" in video_arrays else ())])
        completed[id(video)] = replace(video, labels=replace(video.labels, arrays=names))
    return [completed.get(id(video), video) for video in videos]


def _has_files(labels: Labels) -> bool:
    """Return whether the first file of a video's labels is still there, or at a URL."""
    files = next(iter(labels.list_files().values()))
    first = to_file_list(next(filter(None, files)))[0]
    return "://" in first or os.path.exists(first)


def collect_source_files(labels: Labels) -> dict[str, list[FrameFile]]:
    """Return the file of each stored frame, for each array of the `labels`."""
    files = labels.list_files()
    numbered_masks = assign_object_ids(labels)
    for position in labels.list_void_frames():
        files["gt"][position] = numbered_masks[position] = None
    sources: dict[str, list[FrameFile]] = {}
    for array in map(get_array, labels.arrays):
        array_sources = files.get(array.kind) or [None] * len(numbered_masks)
        if array.origin == "objects" and numbered_masks:  # without a file, derive it from the masks
            sources[array.name] = [
                file or mask for file, mask in zip(array_sources, numbered_masks, strict=True)
            ]
        else:
            sources[array.name] = list(array_sources)
    return sources


def assign_object_ids(labels: Labels) -> list[dict[str, int] | None]:
    """Return for each stored frame a dict from mask file to object ID; None without a mask.

    The ID is 0 if a file does not belong to one particular object.
    """
    masks = [to_file_list(files or ()) for files in labels.list_files().get("gt", ())]
    if labels.object_ids:
        ids = decompress(labels.object_ids)
    else:
        paths = [list(map(locations.to_path, files)) for files in masks]
        id_of = objects.number_files(paths) if any(len(files) > 1 for files in masks) else {}
        ids = [[id_of.get(path, 0) for path in files] for files in paths]
    return [
        dict(zip(files, frame_ids, strict=True)) or None
        for files, frame_ids in zip(masks, ids, strict=True)
    ]


def to_file_list(file: str | Sequence[str]) -> list[str]:
    """Return the files of a frame as a list. `Labels` records a single file as a plain string."""
    return [file] if isinstance(file, str) else list(file)
