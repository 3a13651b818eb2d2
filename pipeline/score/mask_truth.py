"""Ground truth without frames, for `vsodpipe eval MAPS --truth MASKS`.

The masks stand in for the frames, so they are decoded and paired with maps like those of a dataset.
"""

import os
from pathlib import Path

from vsodpipe.datasets import card
from vsodpipe.datasets.masks.mask_options import MaskReading
from vsodpipe.datasets.masks.mask_survey import survey_masks
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError
from vsodpipe.io import images
from vsodpipe.io.validation import valid
from vsodpipe.manifest.dataset_entry import DatasetFiles, build_split
from vsodpipe.manifest.source import Source
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.runtime.progress import Reporter

_EXPECTED = "expected masks of still images, or a subfolder of masks for each video"


def open_masks(folder: Path, reading: MaskReading | None, reporter: Reporter) -> Source:
    """Return a manifest of the masks in `folder`. Raises DataError for any other content."""
    root = Path(os.path.abspath(folder))
    stills = folders.list_images(root)
    subfolders = sorted(filter(folders.is_folder, folders.list_entries(root)))
    if bool(stills) == bool(subfolders):
        content = "both" if stills else "neither"
        raise DataError(f"{folder}: {_EXPECTED}, got {content}. Name the folder of one dataset.")
    masks = _index_stills(stills) if stills else {s.name: _index_video(s) for s in subfolders}
    # Frames would otherwise pass for cut-outs of themselves.
    survey_masks([file for files in masks.values() for file in files.values()], reading=reading)
    dataset = DatasetFiles(root.name, stills=bool(stills))
    for video, files in masks.items():
        paths = {frame: file.relative_to(root).as_posix() for frame, file in files.items()}
        dataset.videos[video] = {"img": paths, "gt": paths}
    with valid(str(folder), "Rename the files."):
        split = build_split(dataset, root, card.load_cards(None), reporter, reading)
    return Dataset.from_folder(split, root, str(folder)).source


def _index_stills(files: list[Path]) -> dict[str, dict[str, Path]]:
    """Return each mask as a video of one frame."""
    masks: dict[str, dict[str, Path]] = {}
    for file in sorted(files, key=lambda file: images.natural_key(file.name)):
        if file.stem in masks:
            raise DataError(f"{file}: {file.stem} has two masks. Remove one.")
        masks[file.stem] = {file.stem: file}
    return masks


def _index_video(folder: Path) -> dict[str, Path]:
    if masks := folders.index_frames(folder):
        return masks
    raise DataError(
        f"{folder}: has no masks; --truth {_EXPECTED}. Name the folder of one dataset, or a "
        "dataset with frames as --manifest."
    )
