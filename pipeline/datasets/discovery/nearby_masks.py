"""List the files and folders near a video that may hold its masks, if `--masks` is not given.

`NearbyMasks` goes by names such as `masks`, `GT` or `cat_mask`. `MaskFinder` opens the candidates.
"""

from collections.abc import Sequence
from functools import cache
from pathlib import Path

from vsodpipe.datasets.discovery import mask_siblings
from vsodpipe.datasets.importing.annotations import annotation_masks, array_masks, yolo
from vsodpipe.datasets.naming import folders
from vsodpipe.io import images

_SUFFIXES = {
    *annotation_masks.LABEL_SUFFIXES,
    *array_masks.ARRAY_SUFFIXES,
    *images.VIDEO_SUFFIXES,
    ".zip",
}
"""Suffixes of single files that can have the masks of a video."""


class NearbyMasks:
    """Finds candidates for masks. Folder listings are cached, as many videos share a folder."""

    def __init__(self) -> None:
        self._inspect_folder = cache(_inspect_folder)
        self._list_masked_names = cache(mask_siblings.list_masked_names)

    def list_sources(self, video: Path, *, is_file: bool = False) -> list[Path]:
        """Return the sources of masks inside a video's folder, beside the video, and one level up.

        These are folders or files called `masks` or similar, and the folders in which labelling
        tools have saved their files.
        """
        parent = video.parent
        sources = []
        label_folders = []
        for folder in [parent] if is_file else [video, parent]:
            mask_entries, has_labels = self._inspect_folder(folder)
            sources += mask_entries
            if has_labels:
                label_folders.append(folder)
        sources_above, _ = self._inspect_folder(parent.parent)
        return [*sources, *sources_above, *label_folders]

    def find_sibling(self, video: Path) -> Path | None:
        """Return the masks that are named after a video, as `cat_mask` beside `cat`, if any."""
        names = self._list_masked_names(video.parent)
        if names and mask_siblings.strip_suffix(video).name in names:
            return mask_siblings.find_masks(video)
        return None


def _inspect_folder(folder: Path) -> tuple[list[Path], bool]:
    """Return the entries of a folder that are called like masks, and whether it has label files."""
    entries = folders.list_entries(folder)
    mask_entries = [
        path
        for path in entries
        if folders.KIND_OF.get(path.stem.lower()) == "gt"
        and (path.suffix.lower() in _SUFFIXES or (not path.suffix and folders.is_folder(path)))
    ]
    return sorted(mask_entries), _has_label_files(entries)


def _has_label_files(entries: Sequence[Path]) -> bool:
    """Return whether some `entries` of a folder may be the files of a labelling tool."""
    frames = {path.stem for path in entries if images.is_image_file(path)}
    has_yolo = any(path.suffix == yolo.SUFFIX and path.stem in frames for path in entries)
    return has_yolo or any(p.suffix.lower() in annotation_masks.LABEL_SUFFIXES for p in entries)
