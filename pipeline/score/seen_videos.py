"""Finding the videos of a dataset that a checkpoint was trained on, or was chosen on."""

import re
import sys
from collections.abc import Container, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from pydantic import TypeAdapter

from vsodpipe.errors import DataError, VsodpipeError, WeightsError
from vsodpipe.io.files import resolve_recorded_path
from vsodpipe.manifest.extent import UNKNOWN_SPAN, Extent
from vsodpipe.manifest.source import Source
from vsodpipe.models import checkpoint
from vsodpipe.models.provenance import VideoHashes
from vsodpipe.resolve import names
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.score.map_records import MapDetails
from vsodpipe.stats.content_hashes import hash_sources
from vsodpipe.stats.leaks import find_common_subjects, find_proven_leaks
from vsodpipe.stats.recordings import RecordingIndex, Relation, place_video

_DEFAULT_SEGMENT_NAME = re.compile(r"(.+)_(?:(\d+)-(\d+|end)|[\d.]+s-(?:[\d.]+s|end))")
"""Matches the name that `pack` gives a row without one, such as `walk_2-10` or `walk_58s-end`."""
_EXTENT = TypeAdapter(Extent)


class SeenVideos(NamedTuple):
    """The videos of a dataset that a network knows."""

    trained: list[str]
    """Those with training frames, including copies."""
    related: list[str]
    """Further ones, whose recording or subject has other videos in the training data."""
    doubtful: list[str]
    """Further ones, whose recording has only the name or the checksum of a training one."""

    def mark_video(self, video: str, selecting: Container[str]) -> MapDetails:
        """Return what the record of its maps says of a video. `selecting` chose the checkpoint."""
        marks: MapDetails = {}
        if video in self.trained:
            marks["trained_on"] = True
        if video in self.related:
            marks["trained_on_recording"] = True
        if video in self.doubtful:
            marks["maybe_trained_on_recording"] = True
        if video in selecting:
            marks["chosen_on"] = True
        return marks


def find_seen_videos(saved: checkpoint.Checkpoint, dataset: Dataset) -> SeenVideos:
    """Return the videos of a dataset that `saved` was trained on.

    The checkpoint identifies whole videos and segments. All other proofs need the training videos,
    unchanged, in the manifest of `dataset` or in that of the training. For published weights, the
    datasets of their recipe count. Raises WeightsError for bad records.
    """
    recorded = saved.provenance.get("trained_on")
    if recorded is None:
        published = dataset.name in saved.stage.data.datasets
        return SeenVideos([video.name for video in dataset.videos] if published else [], [], [])
    by_stage = {}
    by_dataset: dict[str, VideoHashes] = {}
    try:
        for stage, datasets in recorded.items():
            by_stage[stage] = datasets
            for name, videos in datasets.items():
                by_dataset.setdefault(name, {}).update(videos)
            if stage == saved.stage.name:
                break
        extents = list(_list_known_extents(saved, by_stage, dataset))
        relations = _relate_to_known(by_stage, extents, dataset)
        sources = (dataset.source, *_open_training_manifest(saved, dataset))
        training = _find_unchanged(by_dataset, sources)
    except (AttributeError, TypeError, ValueError) as error:
        raise WeightsError(f"{saved.file}: corrupt record of its training data.") from error
    for leak in find_proven_leaks(training, [dataset]):
        relation = Relation.FRAMES if leak.is_copy else Relation.RECORDING
        relations[leak.evaluated.video] = max(relations[leak.evaluated.video], relation)
    trained = [video for video in dataset.videos if relations[video.name] is Relation.FRAMES]
    parts = [dataset.select_videos(trained)] if trained else []
    for leak in find_common_subjects(parts, [dataset]):
        relations[leak.evaluated.video] = max(relations[leak.evaluated.video], Relation.RECORDING)
    for name in _find_similar_segments(extents, dataset):
        relations[name] = max(relations[name], Relation.NAME)
    return SeenVideos(
        trained=[video.name for video in trained],
        related=[name for name, relation in relations.items() if relation is Relation.RECORDING],
        doubtful=[name for name, relation in relations.items() if relation is Relation.NAME],
    )


def _find_similar_segments(known: Sequence[tuple[str, Extent]], dataset: Dataset) -> list[str]:
    """Return the segments whose recording has the name or the checksum of a `known` one.

    One of the two is no proof: cameras repeat their file names, and folders may begin with the same
    image. But it is all that remains of a recording that was renamed, remuxed or encoded again.
    """
    recordings = {extent.recording for _, extent in known}
    checksums = {extent.checksum for _, extent in known if extent.checksum}
    extents = {video.name: video.extent for video in dataset.videos}
    return [
        name
        for name, extent in extents.items()
        if extent.is_segment and (extent.recording in recordings or extent.checksum in checksums)
    ]


def find_selection_videos(saved: checkpoint.Checkpoint, dataset: Dataset) -> list[str]:
    """Return the videos of a dataset on whose recordings `saved` was chosen as the best.

    Raises WeightsError for bad records.
    """
    if "proxy" not in saved.training:  # only the best checkpoint has the validation's metrics
        return []
    try:
        stage = saved.stage.name
        chosen_on = saved.provenance.get("best_chosen_on", {}).get(stage, {})
        known: dict[str, VideoHashes] = {
            name: dict.fromkeys(videos) for name, videos in chosen_on.items()
        }
        known |= saved.provenance.get("validated_on", {}).get(stage, {})
        extents = list(_list_known_extents(saved, {stage: known}, dataset))
        relations = _relate_to_known({stage: known}, extents, dataset)
    except (AttributeError, TypeError, ValueError) as error:
        raise WeightsError(f"{saved.file}: corrupt record of its validation data.") from error
    return [name for name, relation in relations.items() if relation >= Relation.RECORDING]


def _relate_to_known(
    known: Mapping[str, Mapping[str, VideoHashes]],
    extents: Sequence[tuple[str, Extent]],
    dataset: Dataset,
) -> dict[str, Relation]:
    """Return video of `dataset` -> its closest relation to `known`: stage -> dataset -> videos."""
    origin = dataset.split.original_name
    own_names = [dataset.name, origin]
    if dataset.split.origin:  # it may be one side of `--hold-out`
        own_names.append(f"{origin}_train")
    index = RecordingIndex(
        ((name, extent.checksum), place_video(origin if name in own_names else name, extent))
        for name, extent in extents
    )
    digests = {
        digest
        for datasets in known.values()
        for videos in datasets.values()
        for digest in videos.values()
    }
    own_digests = [*dataset.hash_images_per_video().items()]
    own_digests += ((v.name, digest) for v, digest in hash_sources(dataset, with_digests=False))
    copies = {name for name, digest in own_digests if digest is not None and digest in digests}
    family = origin.rpartition("_")[0] or origin
    relations = {}
    for video in dataset.videos:
        evidence = [Relation.NONE]
        for (name, checksum), relation in index.find_relatives(place_video(origin, video.extent)):
            if relation > Relation.NAME:
                # Cameras repeat their file names, so those of two datasets prove nothing.
                is_proven = name in own_names or (checksum and checksum == video.extent.checksum)
                evidence.append(relation if is_proven else Relation.NAME)
            # Names are evidence only within the splits of one dataset, and if not all share them.
            elif index.stem_count > 1 and (name in own_names or name == f"{family}_train"):
                evidence.append(relation)
        relations[video.name] = Relation.FRAMES if video.name in copies else max(evidence)
    return relations


def _list_known_extents(
    saved: checkpoint.Checkpoint, known: Mapping[str, Mapping[str, VideoHashes]], dataset: Dataset
) -> Iterator[tuple[str, Extent]]:
    """Yield the name of the dataset and the extent of each video in `known`."""
    segments = saved.provenance.get("segments")
    recovered = _recover_extents(saved, dataset) if segments is None else {}
    for stage, datasets in known.items():
        for name, videos in datasets.items():
            recorded = (segments or {}).get(stage, {}).get(name, {})
            for video in videos:
                if video in recorded:
                    yield name, _EXTENT.validate_python(recorded[video])
                elif segments is None:
                    yield name, recovered.get((name, video)) or _parse_old_name(video)
                else:
                    yield name, Extent(video)


def _recover_extents(
    saved: checkpoint.Checkpoint, dataset: Dataset
) -> dict[tuple[str, str], Extent]:
    """Return (dataset, video) -> extent for a checkpoint of an earlier release, which has none.

    They come from the manifest of `dataset`, and from the training data if that is still here.
    """
    splits = list(dataset.source.manifest.datasets)
    if any(video.extent.is_segment for video in dataset.videos):
        for source in _open_training_manifest(saved, dataset):
            splits += source.manifest.datasets
    return {
        (name, video.name): video.extent
        for split in splits
        for video in split.videos
        for name in (split.dataset, split.original_name, f"{split.original_name}_train")
    }


def _parse_old_name(video: str) -> Extent:
    """Return the extent of a video that a checkpoint of an earlier release knows only by name."""
    match = _DEFAULT_SEGMENT_NAME.fullmatch(video)
    if match is None:
        return Extent(video)
    recording, start, end = match.groups()
    if start is None:  # seconds
        return Extent(recording, UNKNOWN_SPAN)
    return Extent(recording, (int(start), sys.maxsize if end == "end" else int(end)))


def _open_training_manifest(saved: checkpoint.Checkpoint, dataset: Dataset) -> list[Source]:
    """Return the manifest that `saved` names, if it is local and not that of `dataset`."""
    location = saved.provenance.get("manifest")
    if isinstance(location, str) and "://" not in location and location != str(dataset.source.file):
        with suppress(VsodpipeError):  # inference does not need the training data
            return [names.open_source(resolve_recorded_path(location, saved.file))]
    return []


def _find_unchanged(known: Mapping[str, VideoHashes], sources: Sequence[Source]) -> list[Dataset]:
    """Return the videos in `known` that one of these manifests has with the same frames."""
    missing = {name: set(videos.items()) for name, videos in known.items()}
    parts = []
    for dataset in (dataset for source in sources for dataset in list_datasets(source)):
        if missing.get(dataset.name):
            with suppress(DataError):  # its files are not needed for inference
                found = dataset.hash_images_per_video().items() & missing[dataset.name]
                missing[dataset.name] -= found
                names = {name for name, _ in found}
                parts.append(dataset.select_videos([v for v in dataset.videos if v.name in names]))
    return [part for part in parts if part.videos]
