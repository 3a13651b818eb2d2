"""Recognise masks that lie beside their video and look like a video: `cat_mask` beside `cat`.

`select_masks` keeps such folders and files from being read as videos, and `find_masks` finds them
for one video. Both check the pixels too, because `face_mask` may well be a real video.
"""

import re
from collections.abc import Collection
from itertools import islice
from pathlib import Path

from vsodpipe.datasets.masks.mask_values import compute_stats
from vsodpipe.datasets.naming import folders
from vsodpipe.datasets.pixels import pixel_measures
from vsodpipe.errors import DataError
from vsodpipe.io import images, video

SAMPLE_SIZE = 3
"""Number of frames that are read, all of which must look like masks."""
_ENDINGS = ("_mask", "_masks", "-mask", "-masks", "_gt", "_GT")
_MASK_NAME = re.compile(f"(.+)(?:{'|'.join(_ENDINGS)})")


def select_masks(paths: Collection[Path]) -> set[Path]:
    """Return the `paths` that hold masks of another of the `paths`, by names and pixels."""
    videos = set(map(strip_suffix, paths))
    masks = set()
    for path in paths:
        match = _MASK_NAME.fullmatch(strip_suffix(path).name)
        if match and path.with_name(match[1]) in videos and _shows_masks(path):
            masks.add(path)
    return masks


def find_masks(video_path: Path) -> Path | None:
    """Return the folder or video file with the masks of the video at `video_path`, or None."""
    stem = strip_suffix(video_path)
    video_suffix = video_path.name.removeprefix(stem.name)
    suffixes = dict.fromkeys(("", video_suffix, ".mp4"))  # "" is for a folder
    paths = (Path(f"{stem}{ending}{suffix}") for ending in _ENDINGS for suffix in suffixes)
    return next((path for path in paths if path.exists() and _shows_masks(path)), None)


def list_masked_names(folder: Path) -> set[str]:
    """Return `cat` for each entry of `folder` with a name like `cat_mask`. Reads no pixels."""
    matches = (
        _MASK_NAME.fullmatch(strip_suffix(path).name) for path in folders.list_entries(folder)
    )
    return {match[1] for match in matches if match}


def strip_suffix(path: Path) -> Path:
    """Return the path of a video without the suffix of a video file."""
    return path.with_suffix("") if path.suffix.lower() in images.VIDEO_SUFFIXES else path


def _shows_masks(path: Path) -> bool:
    """Return whether sampled frames of a folder or video have as few grey levels as masks.

    Images with transparent parts count too, as their alpha channel may be the mask.
    """
    files: list[Path] = []
    if path.suffix.lower() in images.VIDEO_SUFFIXES:
        frames = islice(video.frames(path), SAMPLE_SIZE)
    else:
        files = images.sample_evenly(sorted(folders.list_images(path)), SAMPLE_SIZE)
        frames = islice(map(images.read_image, files), SAMPLE_SIZE)
    try:
        counts = [pixel_measures.count_levels(frame) for frame in frames]
        if counts and None not in counts:  # None: too many levels for a mask
            return True
        return any(len(compute_stats(file).get_histogram("alpha").codes) > 1 for file in files)
    except DataError:  # reported when it is read as a video
        return False
