"""Regroup an export of the labelling tool Roboflow, whose folders mix the frames of all clips.

    export/train/cat_mp4-0003_jpg.rf.HASH.jpg           frame 3 of the clip cat_mp4
    export/valid/images/cat_mp4-0004_jpg.rf.HASH.jpg    frame 4 of the same clip

The entry point is `find_clips`.
"""

import re
from collections.abc import Sequence
from pathlib import Path

from vsodpipe.datasets.file_model import DatasetFolder, FrameFiles, VideoFiles
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError, counted, few
from vsodpipe.io import images
from vsodpipe.runtime.progress import Reporter

SPLITS = ("train", "valid", "test")
MASK_SUFFIX = "_mask"
"""What the name of a mask adds to that of its frame."""
_EXPORTED = re.compile(r"(?P<original>.+?)(?i:_(?:jpe?g|png|bmp|webp))?\.rf\.[0-9A-Za-z]{16,}")
"""A file stem of Roboflow: `ORIGINAL_jpg.rf.HASH`."""
_NUMBERED = re.compile(r"(?P<clip>.*?)(?P<number>[0-9]+)(?P<rest>[^0-9]*)")
"""Splits a name at its last number."""


def is_exported(stem: str) -> bool:
    """Return whether a file stem has the form of Roboflow's exports."""
    return _EXPORTED.fullmatch(stem) is not None


def is_clip(frames: Sequence[FrameFiles]) -> bool:
    """Return whether a video has frames, and all of them have such names."""
    return bool(frames) and all(is_exported(frame.img.stem) for frame in frames)


def locate_export(frame: Path) -> Path:
    """Return the top folder of an export, given the path of one of its frames."""
    split = _locate_split(frame)
    return split.parent if split.name in SPLITS else split


def _locate_split(frame: Path) -> Path:
    return frame.parent.parent if frame.parent.name == "images" else frame.parent


def list_frames(folder: Path) -> list[Path]:
    """Return the frames of all splits of the export in `folder`; none if it is no export."""
    splits = (folder, *(folder / split for split in SPLITS))
    image_dirs = (image_dir for split in splits for image_dir in (split, split / "images"))
    files = [file for image_dir in image_dirs for file in folders.list_images(image_dir)]
    files = sorted(file for file in files if not file.stem.endswith(MASK_SUFFIX))
    return files if all(is_exported(file.stem) for file in files) else []


def find_clips(folder: Path, name: str, reporter: Reporter) -> DatasetFolder | None:
    """Return the clips of the export in `folder`; None for other folders, or one plain video.

    A clip whose frames have only numbers is called `name`. Raises DataError for several versions of
    a frame, and for an export of still images.
    """
    if not (files := list_frames(folder)):
        return None
    clips = _group_frames(files, name)
    # One clip that fills one folder is an ordinary folder of frames.
    if len(clips) == 1 and set(folders.list_images(files[0].parent)) == set(files):
        return None
    if stills := [frames[0].name for frames in clips.values() if len(frames) == 1]:
        if len(stills) == len(clips):
            raise DataError(
                f"{folder}: no videos found: the names in this export of Roboflow, such as "
                f"{stills[0]}, are those of still images. Upload frames as VIDEO-NUMBER."
            )
        reporter.warn(f"{folder}: left out images that belong to no clip: {few(stills)}")
    clips = {clip: frames for clip, frames in clips.items() if len(frames) > 1}
    reporter.say(f"note: {folder}: a Roboflow export of {counted(len(clips), 'clip')}, by name")
    scattered_clips = [
        clip for clip, frames in clips.items() if len(set(map(_locate_split, frames))) > 1
    ]
    if scattered_clips:
        reporter.warn(
            f"{folder}: the frames of {few(scattered_clips)} are dealt out to {', '.join(SPLITS)}. "
            "Such a split leaks, so each clip is joined again. To split by video, use vsodpipe "
            "manifest --hold-out."
        )
    flow_folder = folders.locate_flow_beside(folder)
    videos = (
        VideoFiles(clip, flow_folder, clip, tuple(FrameFiles(file.stem, file) for file in frames))
        for clip, frames in clips.items()
    )
    return DatasetFolder(name, folder, tuple(videos))


def _group_frames(files: list[Path], default_name: str) -> dict[str, list[Path]]:
    """Return the frames of each clip in order. The last number of a name is that of the frame."""
    clips: dict[str, dict[int, Path]] = {}
    for file in files:
        original = _EXPORTED.sub(r"\g<original>", file.stem)
        parts = _NUMBERED.fullmatch(original)
        if parts:
            clip = (parts["clip"].rstrip("-_. ") + parts["rest"]).strip("-_. ")
            number = int(parts["number"])
        else:  # a still image
            clip = original
            number = 0
        frames = clips.setdefault(clip or default_name, {})
        first = frames.setdefault(number, file)
        if first != file:
            raise DataError(
                f"{file}: is the same frame as {first.name}: an augmented copy, or one of another "
                "video. Export a version without augmentation, in which each video has a name."
            )
    names = sorted(clips, key=images.natural_key)
    return {name: [file for _, file in sorted(clips[name].items())] for name in names}
