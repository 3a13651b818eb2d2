"""Locate the flow of a video whose frames a txt list names.

The flow folder is the same as if the user had named the folder of the frames, such as `cat/FLOW`
for `cat/RGB`. So a list and its folders share the flow that `vsodpipe flow` computes.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import lru_cache
from pathlib import Path

from vsodpipe.datasets import video_layouts
from vsodpipe.datasets.file_model import DatasetFolder, VideoFiles
from vsodpipe.datasets.naming import folders
from vsodpipe.datasets.video_layouts import VideoLayout
from vsodpipe.errors import DataError


def locate_video(
    frame_folder: Path, find_layout: Callable[[Path], VideoLayout | None]
) -> VideoFiles:
    """Return a `VideoFiles` with the name and flow folder of a video, but without frames.

    `find_layout` is `video_layouts.detect_layout`, which the caller can cache for many videos.
    """
    layout_match = video_layouts.locate_in_layout(frame_folder)
    if layout_match is None and folders.guess_kind(frame_folder.parent) == "img":
        # The path may be DATASET/JPEGImages/VIDEO; check that against the dataset's layout.
        with suppress(DataError):  # not a dataset, so treat it as a plain folder of frames
            layout = find_layout(frame_folder.parents[1])
            if layout and layout.img == f"{frame_folder.parent.name}/{{video}}":
                layout_match = frame_folder.parents[1], layout, frame_folder.name
    if layout_match is not None:
        folder, layout, name = layout_match
        flow_base, flow_subfolder = layout.flow_place(folder, name)
        return VideoFiles(name, flow_base, flow_subfolder)
    class_path = video_layouts.get_class_path(frame_folder)
    # Flow lies beside the frames if the user has named their folder.
    if class_path and not folders.locate_flow_beside(frame_folder).is_dir():
        place = video_layouts.CLASS_LAYOUT.flow_place(frame_folder.parents[2], class_path)
        return VideoFiles(frame_folder.name, *place)
    video_folder = (
        frame_folder.parent if folders.guess_kind(frame_folder) == "img" else frame_folder
    )
    return VideoFiles(video_folder.name, folders.locate_flow_beside(frame_folder))


def attach_computed_flow(dataset: DatasetFolder) -> DatasetFolder:
    """Return `dataset` with the flow images of each video that `vsodpipe flow` has finished."""

    @lru_cache(maxsize=1)  # consecutive videos may share one flow folder
    def index_images(folder: Path) -> dict[str, Path]:
        return {file.stem: file for file in folders.list_images(folder)}

    videos = []
    for video in dataset.videos:
        is_finished = folders.locate_flow_record(video.flow_folder, video.name).is_file()
        flows = index_images(video.flow_folder) if is_finished else {}
        frames = tuple(replace(frame, flow=flows.get(frame.name)) for frame in video.frames)
        videos.append(replace(video, frames=frames))
    return replace(dataset, videos=tuple(videos))
