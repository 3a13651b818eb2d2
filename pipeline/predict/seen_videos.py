"""Finding the videos of a dataset that a checkpoint was trained on, or was chosen on."""

from collections.abc import Mapping, Sequence
from contextlib import suppress

from vsodpipe.errors import DataError, WeightsError
from vsodpipe.manifest.schema import Source
from vsodpipe.models import checkpoint
from vsodpipe.models.provenance import VideoHashes
from vsodpipe.resolve.dataset import Dataset, list_datasets

MAX_SHARED_FRACTION = 0.1
"""A video counts as trained on if more than this fraction of its frames are training frames. A few
equal frames, such as black ones, prove nothing."""


def find_seen_videos(saved: checkpoint.Checkpoint, dataset: Dataset) -> list[str]:
    """Return the videos of a dataset that `saved` was trained on, including copies.

    Copies of parts are found if the training videos are in the manifest, too.
    For published weights, the datasets of their recipe count. Raises WeightsError for bad records.
    """
    recorded = saved.provenance.get("trained_on")
    if recorded is None:
        published = dataset.name in saved.stage.data.datasets
        return [video.name for video in dataset.videos] if published else []
    by_dataset: dict[str, VideoHashes] = {}
    try:
        for stage, datasets in recorded.items():
            for name, videos in datasets.items():
                by_dataset.setdefault(name, {}).update(videos)
            if stage == saved.stage.name:
                break
        copies = find_common_videos(by_dataset, dataset)
        shared = count_shared_frames(_find_unchanged(by_dataset, dataset.source), dataset)
        return [
            video.name
            for video in dataset.videos
            if video.name in copies or shared[video.name] > MAX_SHARED_FRACTION * len(video.frames)
        ]
    except (AttributeError, TypeError, ValueError) as error:
        raise WeightsError(f"{saved.file}: corrupt record of its training data.") from error


def find_selection_videos(saved: checkpoint.Checkpoint, dataset: Dataset) -> list[str]:
    """Return the videos of a dataset on which `saved` was chosen as the best, including copies.

    Raises WeightsError for bad records.
    """
    if "proxy" not in saved.training:  # only the best checkpoint has the validation's metrics
        return []
    try:
        names = saved.provenance.get("best_chosen_on", {}).get(saved.stage.name, {})
        known: dict[str, VideoHashes] = {
            name: dict.fromkeys(videos) for name, videos in names.items()
        }
        known |= saved.provenance.get("validated_on", {}).get(saved.stage.name, {})
        return find_common_videos(known, dataset)
    except (AttributeError, TypeError, ValueError) as error:
        raise WeightsError(f"{saved.file}: corrupt record of its validation data.") from error


def find_common_videos(known: Mapping[str, VideoHashes], dataset: Dataset) -> list[str]:
    """Return the videos of `dataset` that are in `known` (name -> videos), including copies."""
    names = {*known.get(dataset.name, ()), *known.get(dataset.split.original_name, ())}
    frames = {digest for videos in known.values() for digest in videos.values() if digest}
    return [
        n for n, digest in dataset.hash_images_per_video().items() if n in names or digest in frames
    ]


def count_shared_frames(training: Sequence[Dataset], dataset: Dataset) -> dict[str, int]:
    """Return video of `dataset` -> its number of frames that are also files of `training`.

    Files are compared by content. Datasets whose files are not here have none in common.
    """
    digests: set[str] = set()
    for part in training:
        with suppress(DataError):
            digests.update(*(video.values() for video in part.hash_images_per_frame().values()))
    counts = dict.fromkeys((video.name for video in dataset.videos), 0)
    if digests and dataset.is_available():
        for name, frames in dataset.hash_images_per_frame().items():
            counts[name] = sum(digest in digests for digest in frames.values())
    return counts


def _find_unchanged(known: Mapping[str, VideoHashes], source: Source) -> list[Dataset]:
    """Return the videos in `known` that the manifest has with the same frames."""
    parts = []
    for dataset in list_datasets(source):
        if dataset.name in known:
            with suppress(DataError):  # its files are not needed for inference
                latest = dataset.hash_images_per_video().items() & known[dataset.name].items()
                names = {name for name, _ in latest}
                parts.append(dataset.select_videos([v for v in dataset.videos if v.name in names]))
    return parts
