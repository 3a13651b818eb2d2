"""What each dataset must have, however it was made. Nothing here uses vsodpipe."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

LENGTH = 8
"""Frames of a video, unless it lists others."""
CUT_FRAME = 4
"""The frame that begins the second shot of a video with a cut."""
NATIVE = (32, 48)
WHERE = {
    "frame > 1": lambda name, frame: frame > 1,
    "2 <= frame <= 5": lambda name, frame: 2 <= frame <= 5,
    "frame != 2": lambda name, frame: frame != 2,
    "video != 'a'": lambda name, frame: name != "a",
}
"""Expressions of `--where`, and whether each keeps a frame of a video."""


class Fault(AssertionError):
    """A result that differs from the model without a word, or advice that does not work."""

    def __init__(self, kind: str, detail: str) -> None:
        super().__init__(f"{kind}: {detail}")
        self.kind = kind


def require(condition: object, kind: str, detail: str) -> None:
    """Raise a Fault of this `kind` unless `condition` holds."""
    if not condition:
        raise Fault(kind, detail)


@dataclass(frozen=True)
class Video:
    """Frames of a recording. Videos of one recording are copies or pieces of each other."""

    recording: int
    start: int = 0
    """The frame of the recording at which it begins."""
    has_cut: bool = False
    frames: tuple[int, ...] = tuple(range(LENGTH))
    """The numbers of the frames that the dataset has."""
    cuts: frozenset[int] = frozenset()
    """Those that are known to begin a shot."""
    size: tuple[int, int] = NATIVE
    brightness: int = 0
    """Grey levels that this copy of the recording is brighter by."""
    without_masks: tuple[int, ...] = ()
    """The frames that nobody has annotated."""
    empty_masks: tuple[int, ...] = ()
    """The frames in which no object is marked."""
    is_only_void: bool = False
    """Whether its masks mark void pixels, but never an object."""

    @property
    def annotated(self) -> tuple[int, ...]:
        """The frames that have a mask."""
        return tuple(frame for frame in self.frames if frame not in self.without_masks)

    def select(self, frames: tuple[int, ...]) -> Video:
        """Return the video with only these frames; each gap becomes a cut."""
        previous = dict(zip(self.frames[1:], self.frames, strict=False))
        gaps = {b for a, b in zip(frames, frames[1:], strict=False) if previous[b] != a}
        return replace(self, frames=frames, cuts=frozenset(gaps | self.cuts) & set(frames[1:]))

    def find_cut(self) -> Video:
        """Return the video after a search for cuts."""
        is_visible = self.has_cut and self.frames == tuple(range(LENGTH))
        return replace(self, cuts=self.cuts | {CUT_FRAME}) if is_visible else self

    def take_every(self, stride: int) -> Video:
        """Return the video at a stride; a cut moves to the next frame that is kept."""
        frames = self.frames[::stride]
        cuts = {min(f for f in frames if f >= cut) for cut in self.cuts if cut <= frames[-1]}
        return replace(self, frames=frames, cuts=frozenset(cuts))


@dataclass(frozen=True)
class Dataset:
    """A folder, video files, a store, or one dataset of a manifest."""

    name: str
    side: str | None
    videos: Mapping[str, Video]
    folder: str = ""
    """The folder that has its files; empty if it is in a store."""
    store: str = ""
    """The store that has its frames."""
    preset: str | None = None
    """That of its DIS flow; None without flow."""
    has_vectors: bool = False
    has_backward_flow: bool = False
    size: tuple[int, int] = NATIVE
    compression: str | None = None
    stride: int = 1
    is_selection: bool = False
    """Whether it has only a part of the dataset whose name it bears."""


@dataclass(frozen=True)
class Manifest:
    """A manifest that was written, and what the user typed for it."""

    datasets: tuple[Dataset, ...]
    words: tuple[str, ...]


@dataclass
class Model:
    """Everything in the working folder, by its path."""

    folders: dict[str, Dataset] = field(default_factory=dict)
    stores: dict[str, Dataset] = field(default_factory=dict)
    manifests: dict[str, Manifest] = field(default_factory=dict)
    clips: dict[str, Video] = field(default_factory=dict)
    """The video files in `clips`, by name."""
    packed_files: dict[int, str] = field(default_factory=dict)
    """The name that the file of each recording had when it was last packed."""


def select_frames(dataset: Dataset, where: str) -> Dataset:
    """Return what `--where` leaves of a dataset, which may be no video at all."""
    videos = {}
    for name, video in dataset.videos.items():
        frames = tuple(frame for frame in video.frames if WHERE[where](name, frame))
        if frames:
            videos[name] = video.select(frames)
    return keep_videos(dataset, videos)


def keep_videos(dataset: Dataset, videos: Mapping[str, Video]) -> Dataset:
    """Return a dataset with only these videos and their frames."""
    is_part = list_frames(replace(dataset, videos=videos)) != list_frames(dataset)
    return replace(dataset, videos=videos, is_selection=dataset.is_selection or is_part)


def list_frames(dataset: Dataset) -> dict[str, tuple[int, ...]]:
    """Return the frames of each video."""
    return {name: video.frames for name, video in dataset.videos.items()}


def count_frames(dataset: Dataset) -> int:
    """Return the number of its frames."""
    return sum(len(video.frames) for video in dataset.videos.values())


def count_evaluated(dataset: Dataset) -> int:
    """Return the frames that count if the first and the last one of each video do not."""
    return sum(0 < frame < LENGTH - 1 for v in dataset.videos.values() for frame in v.frames)
