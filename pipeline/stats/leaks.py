"""Frames, recordings and subjects that are in the training data, and in the data for evaluation.

`find_proven_leaks` finds what commands refuse. `LeakSearch` and `find_named_leaks` also find videos
that only look alike or have similar names, of which commands warn.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import numpy as np

from vsodpipe.datasets.card import find_card_among, load_cards
from vsodpipe.manifest.schema import Split, Video
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stats import content_hashes, duplicates, recordings
from vsodpipe.stats.recordings import Relation
from vsodpipe.stats.results import VideoResults
from vsodpipe.stats.subjects import VideoKey, find_subjects
from vsodpipe.stats.table import format_ranges
from vsodpipe.stats.thumbnails import Thumbnails
from vsodpipe.stats.video_attributes import VideoAttributes

MAX_COMPARED_FRAMES = 5_000_000
"""Frames up to which a split looks for near-duplicates, which takes over 1 GB for each million."""
MAX_SHARED_FILES = 0.5
"""The share of a video's distinct frames that may be files of the training data without proving a
leak. Unrelated videos can have a few equal frames, such as black ones."""
MAX_EXCLUSIVE_FILES = 0.1
"""The same for frames that only one training video has, unlike an intro."""
MAX_CHANCE_FILES = 2
"""The number of such frames that proves nothing, however short the video is."""


@dataclass(frozen=True)
class SharedFrames:
    """One side of a leak."""

    split: Split
    video: str
    ranges: str
    """Such as `frames 00003 to 00007`."""

    @property
    def place(self) -> str:
        """DATASET/VIDEO."""
        return f"{self.split.dataset}/{self.video}"

    def __str__(self) -> str:
        return f"{self.place}, {self.ranges}"


@dataclass(frozen=True)
class Leak:
    """Frames of a validation or test video, and their near-duplicates in a training video."""

    evaluated: SharedFrames
    trained: SharedFrames
    is_copy: bool = True
    """If not, they share no frame, but are of one recording or of one `subject`."""
    subject: str = ""
    """Such as `patient P01`."""

    @property
    def relation(self) -> str:
        """What stands between the two sides in a message."""
        if self.subject:
            return f"have the {self.subject}, like"
        return "=" if self.is_copy else "are of the same recording as"

    def __str__(self) -> str:
        return f"{self.evaluated} {self.relation} {self.trained}"


class LeakSearch:
    """Compares the `training` datasets with the `evaluated` ones, by the thumbnails of all frames.

    Creating it reads no image, so that a caller can weigh `unread_frames` first.
    """

    def __init__(self, training: Sequence[Dataset], evaluated: Sequence[Dataset]) -> None:
        self._results = VideoResults([*training, *evaluated], frames_only=True)
        splits = [dataset.split for dataset in self._results.datasets]
        self._splits = splits[: len(training)], splits[len(training) :]
        self._training_videos = sum(len(dataset.videos) for dataset in training)

    @property
    def unread_frames(self) -> int:
        """Number of frames whose thumbnails are not kept."""
        return self._results.missing_frames

    @property
    def needs_network(self) -> bool:
        """Whether any of those is at a URL."""
        results = self._results
        return any(results.videos[number][0].is_remote for number in results.missing)

    def find_leaks(self, reporter: Reporter) -> list[Leak]:
        """Return the leaks. Raises DataError for a frame that cannot be read."""
        videos = self._results.videos
        thumbnails = [arrays["thumbnails"] for arrays in self._results.complete(reporter)]
        sides = [int(number >= self._training_videos) for number in range(len(videos))]

        def describe_side(number: int, frames: duplicates.FrameNumbers) -> SharedFrames:
            dataset, video = videos[number]
            return SharedFrames(dataset.split, video.name, format_ranges(video, frames))

        overlaps = duplicates.find_overlaps(thumbnails, sides)
        lengths = [len(frames) for frames in thumbnails]
        if any(duplicates.is_minor(overlap, lengths) for overlap in overlaps):
            common = duplicates.find_common_frames(duplicates.find_overlaps(thumbnails), lengths)
            overlaps = [
                overlap for overlap in overlaps if not duplicates.is_common(overlap, common)
            ]
        leaks = [
            Leak(describe_side(o.video, o.frames), describe_side(o.earlier_video, o.earlier_frames))
            for o in overlaps
        ]
        pieces = list(find_named_leaks(*self._splits))
        for pair in recordings.find_continuations(thumbnails):
            trained, evaluated = (
                _describe_video(videos[n][0].split, videos[n][1]) for n in sorted(pair)
            )
            if sides[pair[0]] != sides[pair[1]]:
                pieces.append(Leak(evaluated, trained, is_copy=False))
        by_video = {leak.evaluated.place: leak for leak in sorted(pieces, key=lambda p: p.is_copy)}
        copied = {leak.evaluated.place for leak in leaks}
        return leaks + [leak for place, leak in by_video.items() if place not in copied]


def find_proven_leaks(training: Sequence[Dataset], evaluated: Sequence[Dataset]) -> list[Leak]:
    """Return a leak for each evaluated video that provably overlaps the training data.

    The proofs are equal content, a common recording, and a common subject of the manifest's `--by`.
    Files are compared by their hashes, and stores by those of their frames and of their sources.
    """
    if not (training and evaluated):
        return []
    leaks: dict[str, Leak] = {}
    proofs = (_find_copies, _find_common_sources, _find_common_recordings, find_common_subjects)
    for find_leaks in proofs:
        for leak in find_leaks(training, evaluated):
            leaks.setdefault(leak.evaluated.place, leak)
    return list(leaks.values())


def is_official_split(split: Split) -> bool:
    """Return whether a dataset is a split of a benchmark, and no part that `--hold-out` made."""
    return split.origin is None and find_card_among(split.dataset, load_cards()) is not None


def _find_copies(training: Sequence[Dataset], evaluated: Sequence[Dataset]) -> Iterator[Leak]:
    """Yield a leak for each evaluated video of which enough frames are in the training data."""
    candidates = list(_hash_frames(evaluated, compared=training))
    wanted = {digest for _, _, digests in candidates for digest in digests}
    owners: dict[str | int, list[tuple[Dataset, Video]]] = {}
    for dataset, video, digests in _hash_frames(training, compared=evaluated):
        for digest in wanted.intersection(digests):
            owners.setdefault(digest, []).append((dataset, video))
    for dataset, video, digests in candidates:
        shared = sorted((digest for digest in digests if digest in owners), key=str)
        exclusive = [digest for digest in shared if len(owners[digest]) == 1]
        max_exclusive = max(MAX_CHANCE_FILES, MAX_EXCLUSIVE_FILES * len(digests))
        if len(shared) <= MAX_SHARED_FILES * len(digests) and len(exclusive) <= max_exclusive:
            continue
        other_dataset, other = owners[(exclusive or shared)[0]][0]
        # Among thousands of still images, some have the same checksum of 32 bits by chance.
        if dataset.is_stored and other_dataset.is_stored and len(video.frames) == 1:
            image = dataset.read_image(video.frames[0])
            if not np.array_equal(image, other_dataset.read_image(other.frames[0])):
                continue
        yield Leak(
            _describe_video(dataset.split, video), _describe_video(other_dataset.split, other)
        )


def _hash_frames(
    datasets: Sequence[Dataset], compared: Sequence[Dataset]
) -> Iterator[tuple[Dataset, Video, content_hashes.FrameHashes]]:
    with_checksums = any(map(content_hashes.has_source_checksums, compared))
    for dataset in datasets:
        for video, digests in content_hashes.hash_frames(dataset, with_checksums=with_checksums):
            yield dataset, video, digests


def _find_common_sources(
    training: Sequence[Dataset], evaluated: Sequence[Dataset]
) -> Iterator[Leak]:
    """Yield a leak for each evaluated video that was made from the same files as a trained one."""
    has_files = any(dataset.has_local_files for dataset in (*training, *evaluated))
    owners: dict[str, list[tuple[Split, Video]]] = {}
    for dataset in training:
        for video, digest in content_hashes.hash_sources(dataset, with_digests=has_files):
            owners.setdefault(digest, []).append((dataset.split, video))
    for dataset in evaluated:
        for video, digest in content_hashes.hash_sources(dataset, with_digests=has_files):
            if others := owners.get(digest):
                copy = next((o for o in others if o[1].extent.overlaps(video.extent)), None)
                trained = _describe_video(*(copy or others[0]))
                yield Leak(_describe_video(dataset.split, video), trained, is_copy=bool(copy))


def _find_common_recordings(
    training: Sequence[Dataset], evaluated: Sequence[Dataset]
) -> Iterator[Leak]:
    """Cameras repeat their file names, so recordings of two datasets need equal checksums too."""
    index = recordings.RecordingIndex(
        ((dataset.split, video), recordings.place_video(dataset.split.original_name, video.extent))
        for dataset in training
        for video in dataset.videos
    )
    for split in (dataset.split for dataset in evaluated):
        for video in split.videos:
            placement = recordings.place_video(split.original_name, video.extent)
            checksum = video.extent.checksum
            for (other_split, other), relation in index.find_relatives(placement):
                is_identified = other_split.original_name == split.original_name or (
                    checksum is not None and checksum == other.extent.checksum
                )
                if relation >= Relation.RECORDING and is_identified:
                    yield Leak(
                        _describe_video(split, video),
                        _describe_video(other_split, other),
                        is_copy=relation is Relation.FRAMES,
                    )


def find_common_subjects(
    training: Sequence[Dataset], evaluated: Sequence[Dataset]
) -> Iterator[Leak]:
    """Yield a leak for each evaluated video whose subject, by its manifest's `--by`, is trained."""
    datasets = [*training, *evaluated]
    all_arguments = (dataset.source.manifest.arguments for dataset in datasets)
    for name in dict.fromkeys(given.by for given in all_arguments if given and given.by):
        attributes = VideoAttributes(datasets)
        subjects = find_subjects((dataset.split for dataset in datasets), name, attributes)
        owners = {
            subjects[dataset.name, video.name]: (dataset.split, video)
            for dataset in training
            for video in dataset.videos
            if (dataset.name, video.name) in subjects
        }
        for dataset in evaluated:
            for video in dataset.videos:
                if (subject := subjects.get((dataset.name, video.name))) in owners:
                    yield Leak(
                        _describe_video(dataset.split, video),
                        _describe_video(*owners[subject]),
                        is_copy=False,
                        subject=f"{name} {subject}",
                    )


def find_named_leaks(training: Sequence[Split], evaluated: Sequence[Split]) -> Iterator[Leak]:
    """Yield a leak for each evaluated video whose extent, name or frame numbers show one."""
    if not evaluated:
        return
    trained = [(split, video) for split in training for video in split.videos]
    index = recordings.RecordingIndex(
        ((split, video), recordings.place_video(split.original_name, video.extent))
        for split, video in trained
    )
    namesakes: dict[str, list[tuple[Split, Video]]] = {}
    for split, video in trained:
        namesakes.setdefault(video.name, []).append((split, video))

    def find_relatives(split: Split, video: Video) -> Iterator[tuple[Split, Video, bool]]:
        """Yield training videos of the same recording, and whether they share frames."""
        placement = recordings.place_video(split.original_name, video.extent)
        for (other_split, other), relation in index.find_relatives(placement):
            # A recording name that all videos share, as in my_scene_1, is no evidence.
            is_named_piece = (
                other.name != video.name
                and _name_family(split) == _name_family(other_split)
                and index.stem_count > 1
            )
            if relation > Relation.NAME or is_named_piece:
                yield other_split, other, relation is Relation.FRAMES
        for other_split, other in () if video.extent.is_segment else namesakes.get(video.name, ()):
            if recordings.are_numbered_as_one(video, other):
                yield other_split, other, False

    for split in evaluated:
        for video in split.videos:
            if relative := next(find_relatives(split, video), None):
                other_split, other, is_copy = relative
                yield Leak(
                    _describe_video(split, video), _describe_video(other_split, other), is_copy
                )


def _name_family(split: Split) -> str:
    """Return what the names of the splits of a dataset share: davis for DAVIS_train."""
    return split.original_name.lower().removesuffix(f"_{split.split}").removesuffix("_train")


def _describe_video(split: Split, video: Video) -> SharedFrames:
    return SharedFrames(split, video.name, format_ranges(video, np.arange(len(video.frames))))


@dataclass(frozen=True)
class RelatedVideos:
    """Pairs of videos that a split should not part."""

    copies: list[tuple[VideoKey, VideoKey]]
    """They share frames."""
    pieces: list[tuple[VideoKey, VideoKey]]
    """One begins where the other ends."""
    common: list[SharedFrames]
    """Frames that many videos share, such as an intro. They relate no videos."""


def _find_identical(datasets: Sequence[Dataset]) -> Iterator[tuple[VideoKey, VideoKey]]:
    """Yield the pairs of videos with the same fingerprint, for which a store reads no frame."""
    firsts: dict[str, VideoKey] = {}
    for dataset in datasets:
        for video, contents in dataset.fingerprint_videos(("img",)).items():
            key = dataset.name, video
            if (first := firsts.setdefault(contents["img"], key)) != key:
                yield first, key


def find_related(datasets: Sequence[Dataset], reporter: Reporter) -> RelatedVideos:
    """Return the related videos within and across `datasets`."""
    if (count := sum(dataset.split.frames for dataset in datasets)) > MAX_COMPARED_FRAMES:
        reporter.warn(
            f"{count} frames are too many to search for near-duplicates (the limit is "
            f"{MAX_COMPARED_FRAMES}). Only identical videos, and those named as pieces of one "
            "recording, stay on one side."
        )
        return RelatedVideos(list(_find_identical(datasets)), [], [])
    results = VideoResults(datasets, frames_only=True)
    thumbnails: list[Thumbnails] = [arrays["thumbnails"] for arrays in results.complete(reporter)]
    videos = [(dataset.split, video) for dataset, video in results.videos]
    keys = [(split.dataset, video.name) for split, video in videos]
    overlaps = duplicates.find_overlaps(thumbnails)
    common = duplicates.find_common_frames(overlaps, [len(frames) for frames in thumbnails])
    return RelatedVideos(
        copies=[
            (keys[overlap.earlier_video], keys[overlap.video])
            for overlap in overlaps
            if not duplicates.is_common(overlap, common)
        ],
        pieces=[(keys[a], keys[b]) for a, b in recordings.find_continuations(thumbnails)],
        common=[
            SharedFrames(
                videos[n][0], keys[n][1], format_ranges(videos[n][1], np.array(sorted(frames)))
            )
            for n, frames in sorted(common.items())
        ],
    )
