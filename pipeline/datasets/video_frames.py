"""The public `vsodpipe.read_frames`, which reads a video file, a folder, or images in memory."""

import os
from collections.abc import Generator, Iterable, Iterator, Sequence
from functools import partial
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets import catalogue, file_model
from vsodpipe.errors import UsageError, few
from vsodpipe.io.image_arrays import to_rgb
from vsodpipe.runtime.own_code import call_in_loop

Video = str | os.PathLike[str] | Iterable[Any]


class FileFrames(Generator[NDArray[np.uint8]]):
    """The frames of a video on the disk, whose `video` tells `write_store` its pixel ratio."""

    def __init__(self, video: file_model.VideoFiles) -> None:
        self.video = video
        self._frames = video.images()

    def send(self, value: None) -> NDArray[np.uint8]:
        return self._frames.send(value)

    def throw(self, *error: Any) -> NDArray[np.uint8]:
        return self._frames.throw(*error)


def read_frames(video: Video) -> Iterator[NDArray[np.uint8]]:
    """Yield the frames of a video as uint8 RGB (H, W, 3), one at a time.

    Args:
        video: A video file, a folder of frames, or frames in memory: arrays (H, W, 3), tensors
            (3, H, W) or PIL images, as uint8 or as floats in 0..1.

    Examples:
        >>> import vsodpipe as vp
        >>> next(vp.read_frames("video.mp4")).dtype
        dtype('uint8')
    """
    if not isinstance(video, (str, os.PathLike)):
        shape = getattr(video, "shape", None)  # a single frame would be split into rows
        if not isinstance(video, Iterable) or (shape is not None and len(shape) != 4):
            description = type(video).__name__ if shape is None else f"shape {tuple(shape)}"
            raise UsageError(
                f"video: expected a file, a folder or several frames, got {description}. "
                f"{_propose_frames(shape or ())}"
            )
        if isinstance(video, list | tuple) and video and getattr(video[0], "ndim", 0) > 3:
            raise UsageError(
                f"video: expected frames, got batches of shape {tuple(video[0].shape)}. For the "
                "flow of batches of pairs, call vp.FlowEstimator(engine)(first, second)."
            )
        return map(partial(call_in_loop, "a frame", to_rgb), video)
    return FileFrames(find_single_video(video))


def _propose_frames(shape: Sequence[int]) -> str:
    """Return how to pass an array of a `shape` that is not that of a video."""
    if len(shape) > 4:
        return (
            "For the flow of a batch of clips (B, T, 3, H, W), call "
            "vp.FlowEstimator(engine)(clips); else pass one clip at a time."
        )
    if len(shape) == 3:
        return "Pass a single frame as [frame], and a grey clip (T, H, W) as list(clip)."
    return "Pass a single frame as [frame]."


def find_single_video(video: str | os.PathLike[str]) -> file_model.VideoFiles:
    """Return the video at a path. Raises UsageError for a folder with several."""
    dataset = catalogue.find(os.fspath(video), catalogue.data_root(None))
    if len(dataset.videos) != 1:
        names = few([entry.name for entry in dataset.videos])
        raise UsageError(f"{video}: has {len(dataset.videos)} videos ({names}). Choose one.")
    return dataset.videos[0]
