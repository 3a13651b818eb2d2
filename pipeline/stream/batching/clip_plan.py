"""The descriptions of a sample from which `batch.BatchBuilder` builds a batch.

The sampler chooses `SampleFrames`. The builder turns them into a `ClipPlan`, which adds the random
augmentation and the `VideoInfo`. The *anchor* is the frame that identifies a sample. *References*
are extra frames of the same video that some networks take.
"""

from collections.abc import Sequence
from typing import Literal, NamedTuple

from vsodpipe.stream.reading.readers import Clip, Reader
from vsodpipe.stream.sampling.clip_frames import LazyGenerator
from vsodpipe.stream.transforms import clip_tensors

FlowSpan = Literal["stored", "step", "neighbour"]
"""The frame to which flow vectors lead; see `FlowComposer`.

- "stored": as in the store, usually the next frame of the video.
- "step": the next frame of an evenly spaced clip.
- "neighbour": the next frame of a clip of arbitrary frames.
"""


class SampleFrames(NamedTuple):
    """The frames of a sample."""

    reader_index: int
    """Index of its dataset."""
    video: int
    anchor: int
    """The frame that names the sample. Frames are indices in the video."""
    frames: tuple[int, ...]
    valid: tuple[bool, ...]
    """Whether each of `frames` counts in the loss."""
    references: tuple[int, ...]
    rng: LazyGenerator
    """Random generator for the augmentation."""


class VideoInfo(NamedTuple):
    """What a batch needs to know about a video, looked up once."""

    dataset: str
    number: int
    name: str
    frame_names: Sequence[str]
    native_size: tuple[int, int]
    stored_size: tuple[int, int]


class ClipPlan(NamedTuple):
    """The frames of a sample and their augmentation."""

    batch_index: int
    video: VideoInfo
    frames: tuple[int, ...]
    changes: list[clip_tensors.AugmentParams]
    """One for all frames, or one per frame."""
    flow_span: FlowSpan

    @property
    def clip(self) -> Clip:
        """The frames, as a reader takes them."""
        return self.video.number, self.frames


def list_video_infos(reader: Reader) -> list[VideoInfo]:
    """Return the names and sizes of all videos of `reader`, in its order."""
    return [
        VideoInfo(
            dataset=reader.dataset,
            number=number,
            name=name,
            frame_names=reader.frames(number),
            native_size=reader.size(number),
            stored_size=reader.stored_size(number),
        )
        for number, name in enumerate(reader.videos)
    ]
