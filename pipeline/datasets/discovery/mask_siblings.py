"""Masks that lie beside their video and look like another one: `cat_mask` beside `cat`."""

import re
from collections.abc import Collection
from itertools import islice
from pathlib import Path

from vsodpipe.datasets.naming import folders
from vsodpipe.datasets.pixels import pixel_measures
from vsodpipe.errors import DataError
from vsodpipe.io import images, video

SAMPLE_SIZE = 3
"""Frames that have to look like masks."""
_ENDINGS = ("_mask", "_masks", "-mask", "-masks", "_gt", "_GT")
_MASK_NAME = re.compile(f"(.+)(?:{'|'.join(_ENDINGS)})")


def select_masks(paths: Collection[Path]) -> set[Path]:
    """Return those of `paths` that are the masks of another one, by their names and pixels."""
    videos = set(map(strip_suffix, paths))
    names = ((path, _MASK_NAME.fullmatch(strip_suffix(path).name)) for path in paths)
    named = (path for path, name in names if name and path.with_name(name[1]) in videos)
    return set(filter(_shows_masks, named))


def find_masks(place: Path) -> Path | None:
    """Return the folder or video with the masks of the video at `place`, if it has one."""
    stem = strip_suffix(place)
    suffixes = dict.fromkeys(("", place.name.removeprefix(stem.name), ".mp4"))
    paths = (Path(f"{stem}{ending}{suffix}") for ending in _ENDINGS for suffix in suffixes)
    return next((path for path in paths if path.exists() and _shows_masks(path)), None)


def list_masked_names(folder: Path) -> set[str]:
    """Return the names of the videos for which `find_masks` may find something in `folder`."""
    names = (_MASK_NAME.fullmatch(strip_suffix(path).name) for path in folders.list_entries(folder))
    return {name[1] for name in names if name}


def strip_suffix(path: Path) -> Path:
    """Return the path of a video without the suffix of a video file."""
    return path.with_suffix("") if path.suffix.lower() in images.VIDEO_SUFFIXES else path


def _shows_masks(path: Path) -> bool:
    """Return whether a folder or video has two levels: `face_mask` may well be a video."""
    if path.suffix.lower() in images.VIDEO_SUFFIXES:
        frames = islice(video.frames(path), SAMPLE_SIZE)
    else:
        files = images.spaced(sorted(folders.list_images(path)), SAMPLE_SIZE)
        frames = islice(map(images.read_image, files), SAMPLE_SIZE)
    try:
        counts = [pixel_measures.count_levels(frame) for frame in frames]
    except DataError:  # reported when it is read as a video
        return False
    return bool(counts) and None not in counts
