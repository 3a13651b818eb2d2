"""Which samples a dataset has, and which frames each of them takes."""

import hashlib
import logging
from collections.abc import Container, Iterator, Sequence
from functools import cached_property
from itertools import pairwise
from typing import NamedTuple, cast

import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import DataError, counted, few
from vsodpipe.models.recipe import Data
from vsodpipe.stream import clip_frames
from vsodpipe.stream.batch import SampleFrames
from vsodpipe.stream.readers import Reader

log = logging.getLogger(__name__)

_READ_WITHOUT_MASKS = (
    'To read frames without masks, pass keys without gt, such as keys=("img", "flow").'
)


class Visit(NamedTuple):
    """One use of a sample in an epoch."""

    anchor: int
    """Row of `AnchorTable.anchors`."""
    seed: tuple[int, ...]
    """Seed of its random numbers: (seed, epoch, position in the epoch)."""
    dataset_index: int = 0
    """The index that the `__getitem__` of a subclass gets."""
    is_padding: bool = False
    """Whether it only fills the last batch of a rank."""


class DistinctClips(NamedTuple):
    """The samples without those that repeat the last clip of a shot, by video."""

    anchors: NDArray[np.int64]
    """Rows of `AnchorTable.anchors`."""
    lengths: NDArray[np.int64]
    """Their number in each video that has any."""
    readers: NDArray[np.int64]
    """The dataset of each of these videos."""


class _UsableFrames:
    """Which frames of a dataset can be used: those with a mask, or all without `labels`."""

    def __init__(self, reader: Reader, labels: bool) -> None:
        self._offsets, is_annotated = reader.flag_annotated()
        self.flags = np.array(is_annotated) if labels else np.ones(len(is_annotated), bool)
        """One for each frame of all videos."""
        self._dense_shots: dict[tuple[int, int], bool] = {}

    def select(self, video: int) -> Sequence[bool]:
        """Return the flags of a video, without copying them."""
        flags = self.flags.data[self._offsets[video] : self._offsets[video + 1]]
        return cast(Sequence[bool], flags)

    def is_dense(self, video: int, shot: range) -> bool:
        """Return whether all frames of a shot can be used; they are looked at once."""
        if (video, shot.start) not in self._dense_shots:
            self._dense_shots[video, shot.start] = all(self.select(video)[shot.start : shot.stop])
        return self._dense_shots[video, shot.start]


class AnchorTable:
    """The samples of several datasets. Each is identified by one frame, its anchor.

    Args:
        readers: The datasets.
        data: The recipe's settings for clips and references.
        held_out: (dataset, video) of the videos that give no samples.
        frame_steps: Distances between the frames of a clip, which draws one and starts at its
            anchor. With None, clips are sampled at random around their anchor, as in training.

    Raises DataError if there is no sample.
    """

    def __init__(
        self,
        readers: Sequence[Reader],
        data: Data,
        held_out: Container[tuple[str, str]],
        frame_steps: tuple[int, ...] | None,
    ) -> None:
        self.frame_steps = frame_steps
        self._readers = readers
        self._data = data
        self._held_out = held_out
        self._valid = [_UsableFrames(reader, data.labels) for reader in readers]
        self._cuts = [[*map(r.cuts, range(len(r.videos)))] for r in readers]
        self.videos = [
            f"{reader.dataset}/{video}"
            for reader in readers
            for video in reader.videos
            if (reader.dataset, video) not in held_out
        ]
        """Names of the videos, as DATASET/VIDEO."""
        starts = [self._find_anchors(number) for number in range(len(readers))]
        self.counts = [sum(map(len, by_video.values())) for by_video in starts]
        """Number of samples of each dataset."""
        self.anchors = _join_anchors(starts, sum(self.counts))
        """(reader, video, frame) of each sample."""
        counts = (len(frames) for by_video in starts for frames in by_video.values())
        self._unused = [video for video, n in zip(self.videos, counts, strict=True) if not n]
        if not len(self.anchors):
            raise self._explain_no_samples()

    def pick_frames(self, visit: Visit) -> SampleFrames:
        """Return the clip and the reference frames of a sample, all from the anchor's shot."""
        data = self._data
        rng = clip_frames.LazyGenerator(*visit.seed)
        number, video, frame = self.anchors[visit.anchor].tolist()
        valid = self._valid[number].select(video)
        shot = range(len(valid))
        if cuts := self._cuts[number][video]:  # a shot is sampled as if it were the whole video
            shot = clip_frames.find_shot(cuts, frame, len(valid))
            valid = valid[shot.start : shot.stop]
        anchor = frame - shot.start
        if self.frame_steps is not None:
            steps = self.frame_steps
            step = steps[rng().integers(len(steps))] if len(steps) > 1 else steps[0]
            clip = clip_frames.select_clip(valid, anchor, data.clip, step)
            frame = shot[clip.frames[0]]
        elif data.sample == "group":
            clip = clip_frames.select_clip(valid, anchor, data.clip, 1)
        else:
            steps = data.frame_steps.get(self._readers[number].dataset, (1,))
            is_dense = self._valid[number].is_dense(video, shot)
            clip = clip_frames.sample_training_clip(
                valid, anchor, data.clip, steps, rng, is_dense=is_dense
            )
        references: tuple[int, ...] = ()
        if data.references:
            # a separate generator, so that references do not affect the augmentation
            generator = np.random.default_rng([*visit.seed, 1])
            references = clip_frames.sample_references(len(valid), data.references, generator)
        return SampleFrames(
            reader=number,
            video=video,
            anchor=frame,
            frames=tuple(shot[index] for index in clip.frames),
            valid=clip.valid,
            references=tuple(shot[index] for index in references),
            rng=rng,
        )

    def hash_anchors(self, description: object) -> str:
        """Return a hash of `description` and of all anchors."""
        digest = hashlib.sha256(repr(description).encode())
        digest.update(self.anchors.data)
        return digest.hexdigest()[:16]

    def read_size(self, anchor: int) -> tuple[int, int]:
        """Return the (height, width) of a sample as stored."""
        number, video, _ = self.anchors[anchor].tolist()
        return self._readers[number].stored_size(video)

    @cached_property
    def distinct_clips(self) -> DistinctClips:
        """The samples that differ; the last anchors of a shot are all shifted back to one clip."""
        starts = np.flatnonzero(np.diff(self.anchors[:, :2], axis=0, prepend=-1).any(1))
        is_distinct = np.ones(len(self.anchors), bool)
        for start, end in pairwise([*starts, len(self.anchors)]):
            number, video, _ = self.anchors[start].tolist()
            for frames in self._list_last_anchors(number, video):
                first, stop = np.searchsorted(self.anchors[start:end, 2], frames)
                is_distinct[start + first + 1 : start + stop] = False
        lengths = np.add.reduceat(is_distinct, starts, dtype=np.int64)
        return DistinctClips(np.flatnonzero(is_distinct), lengths, self.anchors[starts, 0])

    def _list_last_anchors(self, number: int, video: int) -> Iterator[tuple[int, int]]:
        """Yield start and end of the frames that all give the last clip of a shot."""
        data = self._data
        if data.sample != "clip":
            return
        valid = self._valid[number].select(video)
        step = min(self.frame_steps or data.frame_steps.get(self._readers[number].dataset, (1,)))
        for start, end in pairwise((0, *self._cuts[number][video], len(valid))):
            shot = valid[start:end]
            if self.frame_steps or all(shot):  # else clips lie at random around their anchors
                yield (
                    start + clip_frames.select_clip(shot, len(shot), data.clip, step).frames[0],
                    end,
                )

    def count_draws(self, clips_per_video: int) -> NDArray[np.int64]:
        """Return the samples per epoch of each video of `distinct_clips`; 1 of a still image."""
        draws = [1 if reader.is_still else clips_per_video for reader in self._readers]
        return np.array(draws, np.int64)[self.distinct_clips.readers]

    def warn_of_unused_videos(self) -> None:
        """Warn if videos give no samples because they have no masks."""
        if unused := self._unused:
            remedy = "" if self.frame_steps is None else f" {_READ_WITHOUT_MASKS}"
            videos = f"{counted(len(unused), 'video')} without masks"
            log.warning(f"no samples from {videos}: {few(unused)}.{remedy}")

    def _find_anchors(self, number: int) -> dict[int, NDArray[np.int32]]:
        """Return the anchors in each video of a dataset that is not held out."""
        data = self._data
        reader = self._readers[number]
        candidates = self._valid[number]
        if self.frame_steps is not None and not candidates.flags.any():  # unlabelled data
            candidates = _UsableFrames(reader, labels=False)
        stride = data.anchor_stride.get(reader.dataset, 1)
        anchors = {}
        for video, name in enumerate(reader.videos):
            if (reader.dataset, name) in self._held_out:
                continue
            frames = candidates.select(video)
            if data.sample == "group":
                cuts = self._cuts[number][video]
                starts = np.array(clip_frames.find_group_starts(frames, data.clip, cuts))
            else:
                starts = np.flatnonzero(frames)
            anchors[video] = starts[::stride].astype(np.int32)
        return anchors

    def _explain_no_samples(self) -> DataError:
        if self.frame_steps is None:
            names = ", ".join(reader.dataset for reader in self._readers)
            return DataError(f"{names}: no frame has ground truth to train on.")
        return DataError(f"{few(self.videos)}: no frame has a mask. {_READ_WITHOUT_MASKS}")


def _join_anchors(starts: Sequence[dict[int, NDArray[np.int32]]], count: int) -> NDArray[np.int64]:
    """Return (reader, video, frame) of the `count` anchors in the videos of all readers."""
    anchors = np.empty((count, 3), np.int64)
    row = 0
    for number, by_video in enumerate(starts):
        for video, frames in by_video.items():
            part = anchors[row : row + len(frames)]
            part[:, 0] = number
            part[:, 1] = video
            part[:, 2] = frames
            row += len(frames)
    return anchors
