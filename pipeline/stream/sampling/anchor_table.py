"""List the samples of a `VideoDataset`, and choose the frames of each.

A sample is identified by one frame, its *anchor*; usually every frame with a mask is an anchor.
`AnchorTable.anchors` has a row (dataset, video, frame) per sample, and `AnchorTable.pick_frames`
expands an anchor to a clip. Built-in clips stay within a *shot*, the frames between two cuts.
Here, `dataset`, `video` and `frame` are indices; each dataset has one reader.
"""

import hashlib
import logging
from collections.abc import Iterator, Sequence
from functools import cached_property, partial
from itertools import pairwise
from typing import NamedTuple, cast

import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import DataError, UsageError, counted, few, similar
from vsodpipe.runtime.own_code import call_in_loop
from vsodpipe.stream.reading.readers import Reader
from vsodpipe.stream.sampling import clip_samplers
from vsodpipe.stream.sampling.clip_samplers import Anchor, SampleFrames
from vsodpipe.stream.spec import DatasetSpec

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
    epoch: int = 0


class DistinctClips(NamedTuple):
    """The samples whose clips differ, grouped by video; see `AnchorTable.distinct_clips`."""

    anchors: NDArray[np.int64]
    """Rows of `AnchorTable.anchors`."""
    lengths: NDArray[np.int64]
    """The number of distinct samples in each video that has any."""
    readers: NDArray[np.int64]
    """The dataset of each of these videos."""


class _MaskFlags:
    """Which frames of a dataset have a mask."""

    def __init__(self, reader: Reader) -> None:
        self._offsets, is_annotated = reader.flag_annotated()
        self.flags = np.array(is_annotated)
        """One for each frame of all videos."""
        self._annotated_by_shot: dict[tuple[int, int], Sequence[int]] = {}

    def select(self, video: int) -> Sequence[bool]:
        """Return the flags of a video, without copying them."""
        flags = self.flags.data[self._offsets[video] : self._offsets[video + 1]]
        return cast(Sequence[bool], flags)

    def list_annotated(self, video: int, shot: range) -> Sequence[int]:
        """Return the frames of a shot that have a mask; each shot is searched once."""
        if (video, shot.start) not in self._annotated_by_shot:
            frames = shot.start + np.flatnonzero(self.select(video)[shot.start : shot.stop])
            annotated = shot if len(frames) == len(shot) else tuple(frames.tolist())
            self._annotated_by_shot[video, shot.start] = annotated
        return self._annotated_by_shot[video, shot.start]


class AnchorTable:
    """The samples of the datasets in `spec`. Each is identified by one frame, its anchor.

    Raises DataError if there is no sample.
    """

    def __init__(self, spec: DatasetSpec) -> None:
        readers = spec.readers
        held_out = spec.held_out
        self.frame_steps = spec.frame_steps
        """The user's distances between the frames of a clip; None if a recipe decides."""
        self._follows_recipe = spec.frame_steps is None
        self._readers = readers
        self._data = spec.stage.data
        self._held_out = held_out
        self._has_user_sampler = spec.clip_sampler is not None
        self._clip_length = spec.clip_length
        self._samplers = [
            self._choose_sampler(reader) if spec.clip_sampler is None else spec.clip_sampler
            for reader in readers
        ]
        self._masks = [_MaskFlags(reader) for reader in readers]
        self._video_names = [reader.videos for reader in readers]
        self._cuts = [[*map(r.cuts, range(len(r.videos)))] for r in readers]
        self.videos = [
            f"{reader.dataset}/{video}"
            for reader in readers
            for video in reader.videos
            if (reader.dataset, video) not in held_out
        ]
        """Names of the videos, as DATASET/VIDEO."""
        anchor_frames = [self._find_anchors(dataset) for dataset in range(len(readers))]
        self.counts = [sum(map(len, by_video.values())) for by_video in anchor_frames]
        """Number of samples of each dataset."""
        self.anchors = _join_anchors(anchor_frames, sum(self.counts))
        """(reader, video, frame) of each sample."""
        counts = (len(frames) for by_video in anchor_frames for frames in by_video.values())
        self._unused_videos = [video for video, n in zip(self.videos, counts, strict=True) if not n]
        if not len(self.anchors):
            raise self._explain_no_samples()

    def _list_steps(self, reader: Reader) -> tuple[int, ...]:
        """Return the distances between frames from which a built-in sampler draws one."""
        if self._data.sample == "group":
            return (1,)
        return self.frame_steps or self._data.frame_steps.get(reader.dataset, (1,))

    def _choose_sampler(self, reader: Reader) -> clip_samplers.ClipSampler | None:
        """Return the built-in sampler of a dataset; None if a sample is only its anchor frame."""
        data = self._data
        steps = self._list_steps(reader)
        if data.clip == 1 and len(steps) == 1:
            return None
        if self._follows_recipe and data.sample != "group" and data.labels:
            return partial(clip_samplers.sample_training_clip, length=data.clip, steps=steps)
        return partial(clip_samplers.sample_even_clip, length=data.clip, steps=steps)

    def describe_anchor(self, row: int, epoch: int) -> Anchor:
        """Return a `row` of `anchors` as a clip sampler gets it."""
        dataset, video, frame = self.anchors[row].tolist()
        shot = self._find_shot(dataset, video, frame)
        name = f"{self._readers[dataset].dataset}/{self._video_names[dataset][video]}"
        return Anchor(name, frame, shot, self._masks[dataset].list_annotated(video, shot), epoch)

    def find_central_anchor(self) -> int:
        """Return the row of an anchor in the middle of a long video, where clips can vary most."""
        datasets, videos, frames = self.anchors.T
        latest = frames.argmax()
        rows = np.flatnonzero((datasets == datasets[latest]) & (videos == videos[latest]))
        return int(rows[len(rows) // 2])

    def pick_frames(self, visit: Visit) -> SampleFrames:
        """Choose the frames of a sample: its clip, and any extra reference frames of its shot.

        Raises UsageError if the clip sampler returns invalid frames.
        """
        rng = clip_samplers.LazyGenerator(*visit.seed)
        dataset, video, frame = self.anchors[visit.anchor].tolist()
        frames: tuple[int, ...] = (frame,)
        if (sampler := self._samplers[dataset]) is not None:
            anchor = self.describe_anchor(visit.anchor, visit.epoch)
            clip = call_in_loop("clip_sampler", sampler, anchor, rng())
            frames = self._parse_clip(clip, anchor, dataset, video)
        valid = self._flag_valid(dataset, video, frames)
        # built-in samplers repeat a frame only to pad a short shot
        padding = 0 if self._has_user_sampler else len(frames) - len(set(frames))
        valid = valid[: len(frames) - padding] + (False,) * padding
        references: tuple[int, ...] = ()
        if self._data.references:
            shot = self._find_shot(dataset, video, frame)
            # a separate generator, so that references do not affect the augmentation
            generator = np.random.default_rng([*visit.seed, 1])
            positions = clip_samplers.sample_references(len(shot), self._data.references, generator)
            references = tuple(shot[position] for position in positions)
        return SampleFrames(
            reader_index=dataset,
            video=video,
            anchor=frame if self._follows_recipe else frames[0],
            frames=frames,
            valid=valid,
            references=references,
            rng=rng,
            padding=padding,
        )

    def describe_clip(self, dataset: int, video: int, frames: tuple[int, ...]) -> SampleFrames:
        """Return a sample of exactly these `frames` of a video."""
        valid = self._flag_valid(dataset, video, frames)
        rng = clip_samplers.LazyGenerator(0)
        return SampleFrames(dataset, video, frames[0], frames, valid, references=(), rng=rng)

    def _parse_clip(
        self, clip: object, anchor: Anchor, dataset: int, video: int
    ) -> tuple[int, ...]:
        """Return a sampler's result as frame indices. Raises UsageError if it is invalid."""
        frame_count = self.count_frames(dataset, video)
        frames = clip_samplers.parse_frames(clip, anchor.video, frame_count, "clip_sampler")
        if self._clip_length not in (None, len(frames)):
            raise UsageError(
                f"clip_sampler: returns {counted(len(frames), 'frame')} for frame {anchor.frame} "
                f"of {anchor.video}, but frames_per_clip is {self._clip_length}. Return so many; "
                "frames may repeat."
            )
        return frames

    def _flag_valid(self, dataset: int, video: int, frames: Sequence[int]) -> tuple[bool, ...]:
        """Return which `frames` have a mask; if no ground truth is read, all are valid."""
        has_mask = self._masks[dataset].select(video)
        return tuple(has_mask[frame] or not self._data.labels for frame in frames)

    def _find_shot(self, dataset: int, video: int, frame: int) -> range:
        cuts = self._cuts[dataset][video]
        return clip_samplers.find_shot(cuts, frame, self.count_frames(dataset, video))

    def count_frames(self, dataset: int, video: int) -> int:
        """Return the length of a video, given the indices of the dataset and the video."""
        return len(self._masks[dataset].select(video))

    def find_video(self, name: str) -> tuple[int, int]:
        """Return the numbers of the dataset and the video for DATASET/VIDEO, or for VIDEO alone.

        Raises UsageError unless exactly one of `videos` has that name.
        """
        matches = self._videos_by_name.get(name, [])
        if not matches:
            suggestion = similar(name, list(self._videos_by_name))
            raise UsageError(f"unknown video {name!r}.{suggestion} Known: {few(self.videos)}.")
        if len(matches) > 1:
            datasets = [self._readers[dataset].dataset for dataset, _ in matches]
            remedy = f"Name one, such as '{datasets[0]}/{name}'."
            if len(set(datasets)) == 1:
                remedy = "Read it from a VideoDataset with only one of these sources."
            raise UsageError(f"video {name!r}: is in {few(datasets)}. {remedy}")
        return matches[0]

    @cached_property
    def _videos_by_name(self) -> dict[str, list[tuple[int, int]]]:
        """The numbers of the dataset and the video, under the full and the short name."""
        by_name: dict[str, list[tuple[int, int]]] = {}
        for dataset, reader in enumerate(self._readers):
            for video, name in enumerate(self._video_names[dataset]):
                if (reader.dataset, name) not in self._held_out:
                    by_name.setdefault(f"{reader.dataset}/{name}", []).append((dataset, video))
                    by_name.setdefault(name, []).append((dataset, video))
        return by_name

    def hash_anchors(self, description: object) -> str:
        """Return a hash of `description` and of all anchors."""
        digest = hashlib.sha256(repr(description).encode())
        digest.update(self.anchors.data)
        return digest.hexdigest()[:16]

    @cached_property
    def distinct_clips(self) -> DistinctClips:
        """The samples without those that repeat a clip.

        A clip that would pass the end of its shot is shifted back. With 10 frames and clips of 4,
        the anchors 6 to 9 all give the frames 6..9, and only anchor 6 is kept here.
        """
        dataset_and_video = self.anchors[:, :2]
        starts_new_video = np.diff(dataset_and_video, axis=0, prepend=-1).any(1)
        video_starts = np.flatnonzero(starts_new_video)
        is_distinct = np.ones(len(self.anchors), bool)
        for start, end in pairwise([*video_starts, len(self.anchors)]):
            dataset, video, _ = self.anchors[start].tolist()
            for frame_bounds in self._list_last_anchors(dataset, video):
                first, stop = np.searchsorted(self.anchors[start:end, 2], frame_bounds)
                is_distinct[start + first + 1 : start + stop] = False
        lengths = np.add.reduceat(is_distinct, video_starts, dtype=np.int64)
        return DistinctClips(np.flatnonzero(is_distinct), lengths, self.anchors[video_starts, 0])

    def _list_last_anchors(self, dataset: int, video: int) -> Iterator[tuple[int, int]]:
        """Yield, for each shot, (start, stop) of the anchors that all give the shot's last clip."""
        data = self._data
        if data.sample != "clip" or self._has_user_sampler:
            return
        has_mask = self._masks[dataset].select(video)
        step = min(self._list_steps(self._readers[dataset]))
        for start, end in pairwise((0, *self._cuts[dataset][video], len(has_mask))):
            # in a recipe, clips lie at random around sparse masks
            if self.frame_steps or not data.labels or all(has_mask[start:end]):
                last_clip = clip_samplers.select_clip(range(start, end), end, data.clip, step)
                yield last_clip[0], end

    def count_draws(self, clips_per_video: int) -> NDArray[np.int64]:
        """Return how many clips an epoch draws from each video; a still image is drawn once."""
        draws = [1 if reader.is_still else clips_per_video for reader in self._readers]
        return np.array(draws, np.int64)[self.distinct_clips.readers]

    def warn_of_unused_videos(self) -> None:
        """Warn if videos give no samples because they have no masks."""
        if unused := self._unused_videos:
            remedy = "" if self._follows_recipe else f" {_READ_WITHOUT_MASKS}"
            videos = f"{counted(len(unused), 'video')} without masks"
            log.warning(f"no samples from {videos}: {few(unused)}.{remedy}")

    def _find_anchors(self, dataset: int) -> dict[int, NDArray[np.int32]]:
        """Return the anchors in each video of a dataset that is not held out."""
        data = self._data
        reader = self._readers[dataset]
        masks = self._masks[dataset]
        needs_mask = data.labels or (self._has_user_sampler and "object_ids" in data.inputs)
        if not self._follows_recipe and not masks.flags.any():  # unlabelled data
            needs_mask = False
        stride = data.anchor_stride.get(reader.dataset, 1)
        anchors = {}
        for video, name in enumerate(reader.videos):
            if (reader.dataset, name) in self._held_out:
                continue
            has_mask = masks.select(video)
            is_eligible = has_mask if needs_mask else [True] * len(has_mask)
            if data.sample == "group":  # clips that tile the video
                cuts = self._cuts[dataset][video]
                starts = np.array(clip_samplers.find_group_starts(is_eligible, data.clip, cuts))
            else:
                starts = np.flatnonzero(is_eligible)
            anchors[video] = starts[::stride].astype(np.int32)
        return anchors

    def _explain_no_samples(self) -> DataError:
        if self._follows_recipe:
            names = ", ".join(reader.dataset for reader in self._readers)
            return DataError(f"{names}: no frame has ground truth to train on.")
        return DataError(f"{few(self.videos)}: no frame has a mask. {_READ_WITHOUT_MASKS}")


def _join_anchors(
    anchor_frames: Sequence[dict[int, NDArray[np.int32]]], count: int
) -> NDArray[np.int64]:
    """Return (reader, video, frame) of the `count` anchors in the videos of all readers."""
    anchors = np.empty((count, 3), np.int64)
    row = 0
    for dataset, by_video in enumerate(anchor_frames):
        for video, frames in by_video.items():
            rows = anchors[row : row + len(frames)]
            rows[:, 0] = dataset
            rows[:, 1] = video
            rows[:, 2] = frames
            row += len(frames)
    return anchors
