"""The flat layout, in which DPA and SMCF train: all videos share one folder of each kind.

DAVIS_train/RGB/bear_00000.jpg
DAVIS_train/GT/bear_00000.png
DAVIS_train/FLOW/bear_00000.jpg
DAVIS_train/FLOW/bear.flow.json     the provenance of the flow of this video
"""

import re
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets.naming import folders, frame_names
from vsodpipe.errors import DataError, few
from vsodpipe.io import images
from vsodpipe.io.text import make_name_key


def find_frame_folder(folder: Path) -> Path | None:
    """Return the folder with the frames of all videos, if `folder` has the flat layout.

    One video in `VIDEO/RGB` looks the same, so the names of the files decide.
    """
    candidates = folders.list_folders_of_kind(folder, "img")
    if len(candidates) != 1 or (folder / "FLOW" / record_files.FLOW).is_file():
        return None
    videos = group_by_video(folders.list_images(candidates[0]))
    if not are_frames(videos):
        return None
    videos.pop("", None)
    is_flat = is_split_name(folder.name) or are_several_videos(videos)
    return candidates[0] if is_flat else None


def is_split_name(name: str) -> bool:
    """Return whether a folder is named like a dataset, such as cars_train, and not like a video."""
    return name.lower().endswith(("_train", "_val", "_test"))


def has_several_videos(folder: Path) -> bool:
    """Return whether `folder` has the flat layout, with more than one video."""
    frame_folder = find_frame_folder(folder)
    return frame_folder is not None and len(group_by_video(folders.list_images(frame_folder))) > 1


def are_frames(videos: Mapping[str, list[Path]]) -> bool:
    """Return whether most files, grouped by `group_by_video`, are in videos of several frames."""
    frames = sum(len(files) for name, files in videos.items() if name and len(files) > 1)
    return 2 * frames > sum(map(len, videos.values()))


def are_several_videos(videos: Mapping[str, list[Path]]) -> bool:
    """Return whether the prefixes of the file names are separate videos, not times in one video."""
    if len({re.sub(r"\d+", "", name) for name in videos}) > 1:
        return True
    first_numbers = {
        min(int(re.split(r"\D", file.stem)[-1]) for file in files) for files in videos.values()
    }
    return len(videos) > 1 and first_numbers in ({0}, {1})


def strip_number(stem: str) -> str:
    """Return `bear` for `bear_00000`, and also for `bear-00000` and `bear00000`; else nothing."""
    match = re.fullmatch(r"(.+)[_-]\d+|(.*[^\W\d])\d+", stem)
    return (match[1] or match[2]) if match else ""


def group_by_video(
    files: Iterable[Path], name_video: Callable[[str], str] = frame_names.parse_video_name
) -> dict[str, list[Path]]:
    """Return the files of each video, in natural order; those of no video have the key ""."""
    videos: dict[str, list[Path]] = {}
    for file in files:
        videos.setdefault(make_name_key(name_video(file.stem)), []).append(file)
    return {name: videos[name] for name in sorted(videos, key=images.natural_key)}


def list_frames(folder: Path) -> dict[str, list[Path]]:
    """Return the frames in `folder` by video. Raises DataError for an image of no video."""
    videos = group_by_video(folders.list_images(folder))
    if stray_files := videos.get(""):
        raise DataError(
            f"{min(stray_files)}: expected a name VIDEO_NUMBER, as the other frames have. Rename "
            "or remove it."
        )
    return videos


def list_files(folder: Path, kind: str, videos: Iterable[str]) -> dict[str, list[Path]]:
    """Return the images of a `kind`, such as gt, of the flat dataset in `folder`, by video.

    Raises DataError if several folders have them, and for an image of none of the `videos`.
    """
    kind_folders = [p for p in folders.list_folders_of_kind(folder, kind) if folders.list_images(p)]
    if len(kind_folders) > 1:
        names = few(sorted(kind_folder.name for kind_folder in kind_folders))
        raise DataError(f"{folder}: expected only one of {names}. Move the others away.")
    by_video = group_by_video(
        file for kind_folder in kind_folders for file in folders.list_images(kind_folder)
    )
    if unknown_videos := by_video.keys() - set(videos):
        raise DataError(
            f"{min(by_video[min(unknown_videos)])}: belongs to no video. Expected the name of its "
            "frame, VIDEO_NUMBER. Rename or remove it."
        )
    return by_video


def find_flow_folder(folder: Path) -> Path:
    """Return the folder of the flow images of the flat dataset in `folder`; it may not exist."""
    kind_folders = folders.list_folders_of_kind(folder, "flow")
    return kind_folders[0] if len(kind_folders) == 1 else folder / "FLOW"
