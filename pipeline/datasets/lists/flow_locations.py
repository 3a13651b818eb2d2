"""Where the flow of a listed video lies: where `catalogue` has it for the video's folder."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import lru_cache
from pathlib import Path

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.catalogue import Dataset, VideoFiles, VideoLayout
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError


def locate_video(frames: Path, find_layout: Callable[[Path], VideoLayout | None]) -> VideoFiles:
    """Return the name of the video in the folder `frames` and the place of its flow, no frames.

    `find_layout` is `catalogue.layout_of`, which the caller can cache for many videos.
    """
    place = catalogue.locate_in_layout(frames)
    if place is None and folders.guess_kind(frames.parent) == "img":
        with suppress(DataError):  # then it is in no dataset, but a folder of frames all the same
            layout = find_layout(frames.parents[1])
            if layout and layout.img == f"{frames.parent.name}/{{video}}":
                place = frames.parents[1], layout, frames.name
    if place is not None:
        folder, layout, name = place
        return VideoFiles(name, *layout.flow_place(folder, name))
    video = frames.parent if folders.guess_kind(frames) == "img" else frames
    return VideoFiles(video.name, folders.name_flow_beside(frames))


def attach_own_flow(dataset: Dataset) -> Dataset:
    """Return `dataset` with the finished flow images of vsodpipe, named like their frames."""

    @lru_cache(maxsize=1)  # the videos of a flat folder share it
    def index_images(folder: Path) -> dict[str, Path]:
        return {file.stem: file for file in folders.list_images(folder)}

    videos = []
    for video in dataset.videos:
        is_finished = folders.locate_flow_record(video.flow_folder, video.name).is_file()
        flows = index_images(video.flow_folder) if is_finished else {}
        frames = tuple(replace(frame, flow=flows.get(frame.name)) for frame in video.frames)
        videos.append(replace(video, frames=frames))
    return replace(dataset, videos=tuple(videos))
