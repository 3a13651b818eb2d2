"""The files of a dataset on disk, as `catalogue.find` returns them.

A `DatasetFolder` has `VideoFiles`, each with its `FrameFiles`. A *kind* is a type of file that a
frame can have, such as `img`, `gt` (the mask), `flow` or `depth`.
"""

from collections.abc import Generator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from vsodpipe import record_files
from vsodpipe.datasets.naming.folders import list_entries
from vsodpipe.io import images as io_images
from vsodpipe.io import video as video_files

_NO_MAPS: Mapping[str, Path] = {}
"""One empty mapping for all frames without maps, which saves memory with millions of frames."""


@dataclass(frozen=True, slots=True)
class FrameFiles:
    """One frame of a video, or a still image; missing inputs are None."""

    name: str
    img: Path
    gt: Path | None = None
    flow: Path | None = None
    maps: Mapping[str, Path] = field(default_factory=lambda: _NO_MAPS, hash=False)
    """Further files by kind, such as depth."""

    @classmethod
    def from_files(cls, name: str, files: Mapping[str, Path]) -> FrameFiles:
        """Return the frame that has these `files`, by kind."""
        maps = dict(files)
        img, gt, flow = maps.pop("img"), maps.pop("gt", None), maps.pop("flow", None)
        return cls(name, img, gt, flow, maps or _NO_MAPS)

    def files(self) -> dict[str, Path]:
        """Return the frame's files by kind, such as `img` and `gt`."""
        files = {"img": self.img, "gt": self.gt, "flow": self.flow, **self.maps}
        return {kind: file for kind, file in files.items() if file is not None}


@dataclass(frozen=True, slots=True)
class VideoFiles:
    """A video: its frames in order, and the location of its flow, which may not exist yet.

    A video file has no `frames`; `images` decodes it on the fly.
    """

    name: str
    flow_base: Path
    """The flow folder; other formats are beside it, such as FLOW_FLO beside FLOW."""
    flow_inner: str = ""
    """This video's folder inside `flow_base`, such as `480p/bear` in JPEGFlows/480p/bear."""
    frames: tuple[FrameFiles, ...] = ()
    file: Path | None = None
    """The video file; None for a folder of frames."""
    flow_is_here: bool = False
    """True if all flow formats share `flow_folder`; False if each has a folder, as FLOW_FLO."""
    flow_is_elsewhere: bool = False
    """True if `flow_base` is the user's output folder, which may have flow of other videos."""
    masks: tuple[Path, ...] = ()
    """The mask files that are not yet paired with frames, after `find(matched=False)`."""
    is_flat: bool = False
    """Whether all videos of the dataset have their flow images directly in `flow_base`."""
    pattern: str = ""
    """The pattern that has named the video, if any."""

    @property
    def flow_folder(self) -> Path:
        """The folder of the flow images."""
        return self.flow_base if self.is_flat else self.flow_base / self.flow_inner

    @property
    def is_still(self) -> bool:
        """Whether it is a still image, whose given flow is a file of its name in `flow_base`."""
        return len(self.frames) == 1 and self.frames[0].name == self.flow_inner

    @property
    def backward_folder(self) -> Path:
        return self.flow_beside("_BACKWARD")

    @property
    def has_backward_images(self) -> bool:
        """Whether `vsodpipe flow` has written images of backward flow."""
        return (self.backward_folder / record_files.FLOW).is_file()

    @property
    def has_flow_images(self) -> bool:
        """Whether the video has flow images, including those of other programs not yet paired."""
        if any(frame.flow for frame in self.frames):
            return True
        return not self.is_flat and bool(list_entries(self.flow_folder))

    def flow_beside(self, suffix: str) -> Path:
        """Return the folder of another flow format, given its `suffix`, such as `_FLO`."""
        if self.flow_is_here or not suffix:
            return self.flow_folder
        return self.flow_base.with_name(self.flow_base.name + suffix) / self.flow_inner

    def images(self, warn: video_files.Warn | None = None) -> Generator[NDArray[np.uint8]]:
        """Yield the frames as uint8 RGB (H, W, 3), one at a time.

        Damaged frames of a video file are reported to `warn`; without it they raise DataError. So
        are frames that have another shape than a player shows, which are no error.
        """
        if self.file is not None:
            yield from video_files.frames(self.file, warn=warn, say=warn or video_files.ignore)
        else:
            yield from (io_images.read_image(frame.img) for frame in self.frames)


@dataclass(frozen=True, slots=True)
class DatasetFolder:
    """A dataset of the data root (`DAVIS_train`), or an ad-hoc folder or video file."""

    name: str
    root: Path
    videos: tuple[VideoFiles, ...]
