"""Recognise and list datasets in the flat layout, where all videos share one folder of each kind.

    DAVIS_train/RGB/bear_00000.jpg
    DAVIS_train/GT/bear_00000.png
    DAVIS_train/FLOW/bear_00000.jpg
    DAVIS_train/FLOW/bear.flow.json     the record of the flow of this video

The networks DPA and SMCF train on this layout. `find_frame_folder` detects it.
`index_frames_by_video` then returns the frames of each video, and `index_files_by_video` its masks
or maps.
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
    # Only a single video has FLOW/flow.json; a flat dataset has FLOW/VIDEO.flow.json.
    if len(candidates) != 1 or (folder / "FLOW" / record_files.FLOW).is_file():
        return None
    videos = group_by_video(folders.list_images(candidates[0]))
    if not are_frames(videos):
        return None
    videos.pop("", None)  # the files that are not named VIDEO_NUMBER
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
    """Return whether the groups from `group_by_video` look like videos, not like still images.

    More than half of the files must share their video name with another file.
    """
    frame_count = sum(len(files) for name, files in videos.items() if name and len(files) > 1)
    file_count = sum(map(len, videos.values()))
    return frame_count > file_count / 2


def are_several_videos(videos: Mapping[str, list[Path]]) -> bool:
    """Return whether the groups from `group_by_video` are separate videos.

    `bear` and `camel` are. Names that differ only in digits may be times within one video, as in
    `1205_58.jpg` and `1206_03.jpg`. They count as videos if all start at frame 0, or all at 1.
    """
    names_without_digits = {re.sub(r"\d+", "", name) for name in videos}
    if len(names_without_digits) > 1:
        return True
    first_numbers = {min(map(_parse_final_number, files)) for files in videos.values()}
    return len(videos) > 1 and first_numbers in ({0}, {1})


def _parse_final_number(file: Path) -> int:
    """Return 7 for `bear_00007.jpg`."""
    return int(re.split(r"\D", file.stem)[-1])


def strip_number(stem: str) -> str:
    """Return `bear` for `bear_00000`, `bear-00000` and `bear00000`; empty for other forms."""
    # The number follows a separator, or else a letter (`[^\W\d]`).
    match = re.fullmatch(r"(.+)[_-]\d+", stem) or re.fullmatch(r"(.*[^\W\d])\d+", stem)
    return match[1] if match else ""


def group_by_video(
    files: Iterable[Path], name_video: Callable[[str], str] = frame_names.parse_video_name
) -> dict[str, list[Path]]:
    """Return video name -> its files, with the videos in natural order.

    `name_video` extracts the video name from a file's stem. Files without one get the key "".
    """
    videos: dict[str, list[Path]] = {}
    for file in files:
        videos.setdefault(make_name_key(name_video(file.stem)), []).append(file)
    return {name: videos[name] for name in sorted(videos, key=images.natural_key)}


def index_frames_by_video(folder: Path) -> dict[str, list[Path]]:
    """Return the frames in `folder` by video. Raises DataError for an image of no video."""
    videos = group_by_video(folders.list_images(folder))
    if stray_files := videos.get(""):
        raise DataError(
            f"{min(stray_files)}: expected a name VIDEO_NUMBER, as the other frames have. Rename "
            "or remove it."
        )
    return videos


def index_files_by_video(folder: Path, kind: str, videos: Iterable[str]) -> dict[str, list[Path]]:
    """Return video name -> its masks or maps, for the flat dataset in `folder`.

    `kind` is `gt` or a map such as `depth`, and `videos` are the names of the dataset's videos.
    Raises DataError if several folders have this kind, or if a file belongs to no video.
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
