"""`pack --skip-bad` for datasets: taking out the videos that would fail before packing begins.

A video with files of different sizes, missing files or a single frame would stop the manifest or
the flow of the whole dataset. Files that only fail to decode are found later, by `FileSource`.
"""

import os
from collections.abc import Iterable
from dataclasses import dataclass, replace
from pathlib import Path

from vsodpipe.datasets import array_files, catalogue
from vsodpipe.datasets.catalogue import VideoFiles
from vsodpipe.errors import DataError, counted
from vsodpipe.flows import job as flow_job
from vsodpipe.flows.compute.engine_errors import EngineError
from vsodpipe.io import images
from vsodpipe.pack.source import BadVideo
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.runtime.progress import Reporter


@dataclass(frozen=True)
class ScreenedDataset:
    """A `dataset` with only its good videos, and the `unreadable` videos by name."""

    dataset: catalogue.DatasetFolder
    unreadable: dict[str, BadVideo]

    def drop_videos(self, faults: dict[str, str]) -> ScreenedDataset:
        """Return it without further bad videos, given their errors by name. Raises DataError."""
        if not faults:
            return self
        videos = tuple(video for video in self.dataset.videos if video.name not in faults)
        bad_videos = _collect_bad_videos(self.dataset.name, faults, has_good_videos=bool(videos))
        return ScreenedDataset(replace(self.dataset, videos=videos), self.unreadable | bad_videos)


def screen_folder(name: str, root: Path, *, skip_bad: bool, gets_flow: bool) -> ScreenedDataset:
    """List a dataset folder, and set its bad videos aside.

    Args:
        name: The name of the dataset.
        root: The data root.
        skip_bad: Whether to look for bad videos. If False, the dataset is only listed.
        gets_flow: Whether this command is going to compute flow.

    Raises:
        DataError: If a video cannot be listed; with `skip_bad`, only if all videos are bad.
    """
    if not skip_bad:
        return ScreenedDataset(catalogue.find(name, root), {})
    faults: dict[str, str] = {}
    dataset = catalogue.find(name, root, faults=faults)
    gets_flow = gets_flow or any(video.frames[0].flow for video in dataset.videos)
    is_still = all(len(video.frames) == 1 for video in dataset.videos)
    for video in dataset.videos:
        try:
            _check_video(video, gets_flow and not is_still)
        except DataError as error:
            faults[video.name] = str(error)
    videos = tuple(video for video in dataset.videos if video.name not in faults)
    unreadable = _collect_bad_videos(dataset.name, faults, has_good_videos=bool(videos))
    return ScreenedDataset(replace(dataset, videos=videos), unreadable)


def complete_flow(
    dataset: catalogue.DatasetFolder,
    jobs: Iterable[flow_job.JobOptions],
    skip_bad: bool,
    reporter: Reporter,
) -> dict[str, str]:
    """Write the missing flow files. Return name -> error of the videos that `skip_bad` skips."""
    faults: dict[str, str] = {}
    for job in jobs:
        while videos := tuple(video for video in dataset.videos if video.name not in faults):
            try:
                flow_job.complete_flow(replace(dataset, videos=videos), job, reporter)
                break
            except EngineError as error:
                if not skip_bad:
                    error.propose_skipping()
                    raise
                faults[error.video] = error.reason
    return faults


def _check_video(video: VideoFiles, gets_flow: bool) -> None:
    """Raise DataError if the files of a video differ in size, or its flow cannot be computed."""
    size = images.image_size(video.frames[0].img)
    for file in (file for frame in video.frames for file in frame.files().values()):
        like = f"like the first frame of {video.name}"
        images.check_size(file, array_files.read_size(file), size, like, "Resize the file.")
    if gets_flow and not video.frames[0].flow:
        # This decodes all frames, since a damaged frame may be why the video has no flow.
        if sum(1 for _ in video.images()) < 2:
            raise DataError(f"{video.frames[0].img.parent}: has one frame, too few for flow.")


def screen_listed(dataset: Dataset) -> tuple[Dataset, dict[str, BadVideo]]:
    """Take the videos with missing files out of a manifest's dataset. URLs are not checked.

    Returns:
        The remaining dataset, and the bad videos by name.
    """
    faults = {}
    local_videos = dataset.videos if dataset.has_local_files else ()
    for video in local_videos:
        files = (
            dataset.locate_file(path) for frame in video.frames for path in frame.files().values()
        )
        if missing := next((file for file in files if not os.path.isfile(file)), None):
            faults[video.name] = f"{missing}: no such file."
    videos = tuple(video for video in dataset.videos if video.name not in faults)
    unreadable = _collect_bad_videos(dataset.name, faults, has_good_videos=bool(videos))
    return dataset.select_videos(videos), unreadable


def _collect_bad_videos(
    dataset: str, faults: dict[str, str], has_good_videos: bool
) -> dict[str, BadVideo]:
    """Turn video name -> error message into `BadVideo`s. Raises DataError if no video is good."""
    if not has_good_videos:
        count = counted(len(faults), "video")
        raise DataError(f"none of {count} can be packed: {next(iter(faults.values()))}")
    return {name: BadVideo(f"{dataset}/{name}", reason) for name, reason in faults.items()}
