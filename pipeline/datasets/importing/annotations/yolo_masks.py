"""Render masks from YOLO's label files, which have the polygons of one frame each.

`read_yolo` finds the video and frame of each file, and `render_yolo` renders the files of one
video. `source` is the file or folder with the labels, `targets` has the videos that need masks, and
`review` selects classes and collects warnings.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from pathlib import Path

from vsodpipe.datasets.importing.annotations import yolo
from vsodpipe.datasets.importing.annotations.label_files import POSITION_NAME
from vsodpipe.datasets.importing.annotations.label_review import LabelReview
from vsodpipe.datasets.importing.annotations.label_targets import LabelTargets
from vsodpipe.datasets.importing.annotations.labelled_frame import LabelledFrame
from vsodpipe.datasets.importing.annotations.named_mask import (
    IdsByVideo,
    NamedMasks,
    prefix_video_folder,
    render_frame,
)
from vsodpipe.io.text import make_name_key


def read_yolo(
    targets: LabelTargets, files: Sequence[Path], source: Path, review: LabelReview
) -> NamedMasks:
    """Yield the masks in YOLO's label files."""
    text_files = [file for file in files if file.suffix.lower() == yolo.SUFFIX]
    names = _assign_ultralytics_names(text_files, targets)
    ultralytics_folders = {file.parent for file in names}
    for file in text_files:
        if file.parent not in ultralytics_folders or file.stem in targets.urls_by_frame:
            names[file] = prefix_video_folder(file.stem, file, source)
    selected_names = targets.select_masks(list(names.values()))
    files_by_video: dict[tuple[str, tuple[int, int]], dict[Path, str]] = {}
    for file, name in names.items():
        if name not in selected_names:
            continue
        rows = yolo.read_rows(file)
        is_numbered = any(map(str.isdecimal, file.stem))
        if file.stem not in targets.urls_by_frame and (rows is None or not (rows or is_numbered)):
            continue  # another text, such as the list of classes
        folder = name.rpartition("/")[0]
        if size := targets.find_size(file.stem, [*file.parts, *folder.split("/")]):
            files_by_video.setdefault((folder, size), {})[file] = name
        elif rows:
            review.unread_files[file] = "named like no frame or video that is imported"
    if review.selected_classes and len(selected_names) < len(text_files):
        # A selected class is no error if it occurs only in the files of other videos.
        review.seen_classes.update(yolo.list_classes(text_files))
    for (_, size), group in files_by_video.items():
        yield from render_yolo(group, size, review)


def _assign_ultralytics_names(files: Iterable[Path], targets: LabelTargets) -> dict[Path, str]:
    """Return the path of the mask for each label file that is called VIDEO_N after a video.

    Ultralytics counts the frames of a video file from 1, and writes no leading zeros.
    """
    numbers_of: dict[tuple[Path, str], dict[Path, str]] = {}
    for file in files:
        alias, number = yolo.split_frame_name(make_name_key(file.stem))
        if alias in targets.names.index and file.stem not in targets.urls_by_frame:
            numbers_of.setdefault((file.parent, alias), {})[file] = number
    folder_counts = Counter(alias for _, alias in numbers_of)
    names = {}
    for (parent, alias), numbers in numbers_of.items():
        # two runs on one video stay apart, so that the user is asked to choose one
        folder = alias if folder_counts[alias] == 1 else "/".join((*parent.parts[-2:], alias))
        is_video_file = not targets.videos[targets.names.index[alias][0]].frames
        counts_from_one = is_video_file and not any(n.startswith("0") for n in numbers.values())
        for file, number in numbers.items():
            stem = POSITION_NAME.format(int(number) - 1) if counts_from_one else file.stem
            names[file] = f"{folder.lstrip('/')}/{stem}"
    return names


def render_yolo(
    mask_names: Mapping[Path, str], size: tuple[int, int], review: LabelReview
) -> NamedMasks:
    """Yield the masks of one video, given label file -> mask name, and the (height, width)."""
    has_tracks = yolo.detect_tracks(yolo.read_rows(file) or () for file in mask_names)
    if has_tracks is None:  # uncertain
        has_tracks = True
        review.assumptions.append(
            "rows end with 1, which is read as the ID of a track, after a confidence. If it is "
            "the y of a point, write it as 1.0."
        )
    read_class_names = cache(yolo.read_class_names)
    ids_by_video: IdsByVideo = {}
    empty_files = []
    has_polygons = False
    for file, name in mask_names.items():
        rows = yolo.read_rows(file)
        are_polygons = [row.is_polygon(has_tracks) for row in rows or ()]
        if rows is None:
            read_class_names(file.parent)  # raises a clearer error if these are keypoints
            review.unread_files[file] = (
                "expected YOLO's rows of a class and a polygon, with x and y in 0..1"
            )
        elif not rows:
            empty_files.append(file)
        elif not any(are_polygons):
            review.unread_files[file] = "only boxes; export YOLO's labels for segmentation"
        else:
            if not all(are_polygons):
                review.unread_files[file] = (
                    "the rows that are only boxes, so the masks lack these objects"
                )
            has_polygons = True
            frame = LabelledFrame(*size, review)
            yolo.add_rows(frame, rows, read_class_names(file.parent), has_tracks)
            yield render_frame(file, name, frame, ids_by_video, review)
    if has_polygons or len(empty_files) == len(mask_names):  # else the objects are all unread
        for file in empty_files:
            yield render_frame(
                file, mask_names[file], LabelledFrame(*size, review), ids_by_video, review
            )
