"""Read masks from NumPy files (`read_array_masks`) and from video files (`read_mask_videos`).

The other public functions are their steps for a single file. `source` is the file or folder with
the masks, `targets` has the videos that need masks, and `review` selects classes (`label in
review`) and collects warnings.
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import chain, islice, zip_longest
from pathlib import Path
from typing import Any
from zipfile import BadZipFile

import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets.importing.annotations.label_files import POSITION_NAME
from vsodpipe.datasets.importing.annotations.label_review import LabelReview
from vsodpipe.datasets.importing.annotations.label_studio import parse_label_studio_classes
from vsodpipe.datasets.importing.annotations.label_targets import LabelTargets
from vsodpipe.datasets.importing.annotations.named_mask import (
    NamedMask,
    NamedMasks,
    prefix_video_folder,
)
from vsodpipe.datasets.masks import mask_decoding, objects
from vsodpipe.datasets.naming import frame_names
from vsodpipe.errors import DataError
from vsodpipe.io import images, numpy_files, video
from vsodpipe.io.video import alpha, stacks

MAX_GREY_SPREAD = 16
"""A frame of a mask video is grey if its channels differ by at most this many levels."""
ARRAY_SUFFIXES = (".npy", ".npz")
"""Suffixes of masks in numpy arrays."""


def read_array_masks(
    targets: LabelTargets, files: Sequence[Path], source: Path, review: LabelReview
) -> NamedMasks:
    """Yield the masks in files of numpy: (H, W) or (object, H, W) of a frame, or (frame, H, W)."""
    labels = parse_label_studio_classes(files, review)
    files = [file for file in files if file.suffix.lower() in ARRAY_SUFFIXES]
    frame_files = _select_frame_files(files, targets)
    for file in files:
        arrays = load_arrays(file)
        for key, array in arrays.items():
            stem = file.stem if len(arrays) == 1 else key
            levels = array_to_levels(file, array)
            if file in labels and labels[file] not in review:
                levels = np.zeros_like(levels)
            if levels.ndim == 2 or (file in frame_files and len(arrays) == 1):
                yield merge_object_layers(
                    file, prefix_video_folder(stem, file, source), levels, review
                )
            elif not _belongs_to_other_video(stem, source, targets):
                for position, mask in enumerate(levels):
                    yield NamedMask(file, f"{stem}/{POSITION_NAME.format(position)}", mask)


def read_mask_videos(
    targets: LabelTargets, files: Sequence[Path], source: Path, _: LabelReview
) -> NamedMasks:
    """Yield the frames of videos that show masks."""
    suffixes = images.VIDEO_SUFFIXES | stacks.SUFFIXES
    for file in files:
        if file.suffix.lower() not in suffixes:
            continue
        frames = decode_mask_video(file)
        first_frames = list(islice(frames, 2))
        if len(first_frames) == 1:  # a GIF for each frame
            name = prefix_video_folder(file.stem, file, source)
            yield NamedMask(file, name, first_frames[0], is_noisy=True)
        elif not _belongs_to_other_video(file.stem, source, targets):
            for position, mask in enumerate(chain(first_frames, frames)):
                name = f"{file.stem}/{POSITION_NAME.format(position)}"
                yield NamedMask(file, name, mask, is_noisy=True)


def load_arrays(file: Path) -> Mapping[str, NDArray[Any]]:
    """Return the arrays of a `.npy` or `.npz` file by name; raise DataError if it is invalid."""
    try:
        return numpy_files.load_arrays(file)
    except (ValueError, OSError, EOFError, BadZipFile) as error:
        raise DataError(f"{file}: not an array of numbers. Save it with numpy.save.") from error


def array_to_levels(file: Path, array: NDArray[Any]) -> NDArray[Any]:
    """Return masks in an array as grey levels (H, W) or (frame, H, W)."""
    if array.ndim == 4 and 1 in (array.shape[1], array.shape[3]):
        array = array.squeeze(1 if array.shape[1] == 1 else 3)
    is_numeric = array.dtype.kind in "buif"
    largest = array.max(initial=0) if is_numeric else -1  # -1 fails the check below
    if array.ndim not in (2, 3) or not 0 <= largest <= objects.MAX_ID or array.min(initial=0) < 0:
        raise DataError(
            f"{file}: expected masks as (frame, height, width), with numbers from 0 to "
            f"{objects.MAX_ID}, got {array.dtype} {array.shape}."
        )
    if array.dtype.kind == "b" or (array.dtype.kind == "f" and largest <= 1):
        array = array * 255.0
    return np.rint(array).astype(np.uint8 if largest <= 255 else np.uint16)


def merge_object_layers(
    file: Path, name: str, layers: NDArray[Any], review: LabelReview
) -> NamedMask:
    """Return one frame's mask from an array (H, W), or (N, H, W) with a layer for each object."""
    if layers.ndim == 2:
        return NamedMask(file, name, layers)
    if len(layers) == 1 and layers.max() > 1 and layers.max() != 255:  # the values are object IDs
        return NamedMask(file, name, layers[0])
    threshold = mask_decoding.THRESHOLD if layers.max(initial=0) > mask_decoding.THRESHOLD else 0
    regions = [np.flatnonzero(layer > threshold) for layer in layers]
    if objects.have_overlap(regions):
        review.overlapping_files.append(file.name)
    ids = objects.paint_objects(enumerate(regions, 1), layers.shape[1:])
    return NamedMask(file, name, (ids > 0).astype(np.uint8) * 255, ids)


def decode_mask_video(file: Path) -> Iterator[NDArray[np.uint8]]:
    """Yield the frames of a mask video: (H, W), with colours (H, W, 3), with alpha (H, W, 4)."""
    has_alpha = False  # an editor may add a channel that is opaque everywhere
    for frame, opacity in zip_longest(video.frames(file), alpha.decode_alpha(file)):
        if opacity is not None and opacity.min() < 255 - MAX_GREY_SPREAD:
            has_alpha = True
        if opacity is not None and has_alpha:
            yield np.dstack([frame, opacity])
            continue
        is_grey = int(np.ptp(frame, axis=2).max()) <= MAX_GREY_SPREAD
        yield np.ascontiguousarray(frame[..., 1] if is_grey else frame)


def _belongs_to_other_video(name: str, source: Path, targets: LabelTargets) -> bool:
    """Return whether the masks called `name` in `source` are those of a video that is not read."""
    return name in targets.names.neighbours and name != source.stem


def _select_frame_files(files: Sequence[Path], targets: LabelTargets) -> set[Path]:
    """Return the arrays that are named like frames: numbered, and not one for each video."""
    by_folder: dict[Path, list[Path]] = {}
    for file in files:
        by_folder.setdefault(file.parent, []).append(file)
    frame_files: set[Path] = set()
    for folder_files in by_folder.values():
        stems = [file.stem for file in folder_files]
        is_series = len(stems) > 1 and len(frame_names.parse_frame_numbers(stems)) == len(stems)
        is_numbered = is_series or all(
            stem in targets.urls_by_frame or stem.isdecimal() for stem in stems
        )
        names = list(targets.find_video_names(stems).values())
        if is_numbered and (not names or len(set(names)) < len(names)):
            frame_files.update(folder_files)
    return frame_files
