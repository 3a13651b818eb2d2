"""`NamedMask`, a mask that is converted from an annotation, with the path to save it under.

`render_frame` makes a mask from labelled shapes, and `prefix_video_folder` completes its path.
`source` is the file or folder with all annotations, and `review` collects warnings.
"""

from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets.discovery import roboflow
from vsodpipe.datasets.importing import mask_objects
from vsodpipe.datasets.importing.annotations import label_files
from vsodpipe.datasets.importing.annotations.label_review import LabelReview
from vsodpipe.datasets.importing.annotations.labelled_frame import LabelledFrame, ObjectName
from vsodpipe.datasets.masks import objects
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError

IdsByVideo = dict[str, dict[ObjectName, int]]
"""Folder of a video -> the ID of each of its objects, in the order of their appearance."""


class NamedMask(NamedTuple):
    """A mask that is converted from an annotation."""

    origin: Path
    """The annotation file."""
    name: str
    """The relative path of the mask without a suffix: `VIDEO/FRAME` or `FRAME`."""
    pixels: NDArray[Any]
    """(H, W) or (H, W, 3)."""
    object_ids: objects.IDs | None = None
    """The object ID of each pixel, if known. `pixels` is then white on black."""
    is_noisy: bool = False
    """Whether the mask is a frame of a compressed video."""


NamedMasks = Iterator[NamedMask]


def render_frame(
    file: Path, name: str, frame: LabelledFrame, ids_by_video: IdsByVideo, review: LabelReview
) -> NamedMask:
    """Rasterise the shapes of a frame, from the label `file`, to the mask called `name`.

    New objects are added to `ids_by_video`, so that an object has the same ID in all its frames.
    """
    with label_files.wrap_export_errors(file):
        regions, is_void = frame.render_regions()
    video_folder = name.rpartition("/")[0]
    id_of = ids_by_video.setdefault(video_folder, {})
    for object_name, count in Counter(frame.names).items():
        id_of.setdefault(object_name, len(id_of) + 1)
        if count > 1 and not object_name.track:
            review.untracked_classes.add(object_name.label)
    if len(id_of) >= mask_objects.SAVED_VOID:
        raise DataError(
            f"{name}: its video has {len(id_of)} objects, which are too many. Split it."
        )
    review.omits_empty |= frame.omits_empty
    if frame.is_cvat_video:
        review.cvat_videos.add(file)
    if objects.have_overlap(list(regions.values())):
        review.overlapping_files.append(file.name)
    ids = objects.paint_objects([(id_of[key], regions[key]) for key in regions], frame.size)
    mask = (ids > 0) * np.uint8(255)
    if regions and frame.has_holes and not mask.any():
        review.covered_frames.append(name)
    ids[is_void] = mask_objects.SAVED_VOID
    return NamedMask(file, name, mask, ids)


def prefix_video_folder(name: str, file: Path, source: Path) -> str:
    """Add the video's folder to a mask name: `0007` from `SOURCE/cat/a.json` gives `cat/0007`.

    The name stays if it has a folder already, or if `file` lies directly in `source`.
    """
    stem = name.rpartition("/")[2]
    if roboflow.is_exported(stem):  # Roboflow's names are unique across all folders
        return stem
    if "/" in name or source in (file, file.parent):
        return name
    return "/".join((*list_video_folders(source, file)[-1:], name))


def list_video_folders(source: Path, file: Path) -> list[str]:
    """Return the folders between `source` and a file that may name a video: not `annotations`."""
    names = file.relative_to(source).parts[:-1]
    return [name for name in names if folders.KIND_OF.get(name.lower()) not in ("img", "gt")]
