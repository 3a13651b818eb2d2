"""Keep the validation of a new run to videos that its network has not been trained on.

Only a proven overlap counts; `leaks.py` warns of videos that are merely similar. The training data
of a stage includes that of the stages before it, and that of the weights from --init.
"""

from collections.abc import Sequence
from dataclasses import replace
from itertools import product

from vsodpipe.errors import DataError, few
from vsodpipe.models.checkpoint import Checkpoint
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.score.seen_videos import find_seen_videos
from vsodpipe.stats.leaks import find_proven_leaks, is_official_split
from vsodpipe.train.settings import StageData
from vsodpipe.train.stage_data import HeldOut, split_off_validation

Places = set[tuple[str, str]]
"""Videos, as (dataset, video)."""


def choose_validation_videos(
    data_by_stage: Sequence[StageData], initial: Sequence[Checkpoint], reporter: Reporter
) -> dict[str, HeldOut]:
    """Return stage -> its validation videos, for the stages in which these have to change.

    `initial` are the checkpoints of --init. Raises DataError if a stage has no video left.
    """
    changed = {}
    earlier: list[Dataset] = []
    for index, data in enumerate(data_by_stage):
        stage = data.stage
        planned = _list_places(data.validation)
        if stage.validate.split == "train":
            data = _hold_out_relatives(data)
        candidates = _list_places(data.validation)
        if index > 0 and stage.from_scratch:
            data = _leave_out_seen(data, [], [])
        else:
            data = _leave_out_seen(data, earlier, initial)
        kept = _list_places(data.validation)
        if seen := candidates - kept:
            reporter.say(
                f"stage {stage.name}: does not validate on {_format_places(seen)}, as the network "
                "is trained on the same frames, recording or subject"
            )
        if kept != planned:
            changed[stage.name] = _group_places(kept)
        earlier += data.training
    return changed


def _hold_out_relatives(data: StageData) -> StageData:
    """Return `data` which also holds out the videos that overlap its held-out ones."""
    while relatives := _find_overlapping(data.validation, data.training):
        data = _validate_on(data, _list_places(data.validation) | relatives)
        for dataset in (dataset for dataset in data.training if not dataset.videos):
            raise DataError(
                f"{dataset.name}: no video can be held out for validation, as all are copies, or "
                f"of one recording or subject. Use {spell_options(set='validate.split=none')}."
            )
    return data


def _leave_out_seen(
    data: StageData, earlier: Sequence[Dataset], initial: Sequence[Checkpoint]
) -> StageData:
    """Return `data` without the validation videos that overlap any training data."""
    seen: Places = set()
    for dataset, saved in product(data.validation, initial):
        videos = find_seen_videos(saved, dataset)
        seen |= {(dataset.name, video) for video in (*videos.trained, *videos.related)}
    # A video that is no longer held out is trained on, and may overlap further ones.
    while seen := seen | _find_trained(data, earlier):
        kept = _list_places(data.validation) - seen
        if not kept:
            raise DataError(
                f"stage {data.stage.name}: no validation video is left, as the network is "
                f"trained on the frames, recording or subject of {_format_places(seen)}, here or "
                "in its initial weights. Validate on other videos, or use "
                f"{spell_options(set='validate.split=none')}."
            )
        data = _validate_on(data, kept)
        seen = set()
    return data


def _find_trained(data: StageData, earlier: Sequence[Dataset]) -> Places:
    """Return the validation videos that overlap training data, except between official splits."""
    places: Places = set()
    for dataset in data.validation:
        training = [*earlier, *data.training]
        if data.stage.validate.split != "train" and is_official_split(dataset.split):
            training = [
                other
                for other in training
                if other.name == dataset.name or not is_official_split(other.split)
            ]
        places |= _find_overlapping(training, [dataset])
    return places


def _find_overlapping(known: Sequence[Dataset], others: Sequence[Dataset]) -> Places:
    sides = (leak.evaluated for leak in find_proven_leaks(known, others))
    return {(side.split.dataset, side.video) for side in sides}


def _validate_on(data: StageData, places: Places) -> StageData:
    datasets = list(data.whole_training)
    training, validation = split_off_validation(
        data.stage, datasets[0].source, datasets, _group_places(places)
    )
    return replace(data, training=tuple(training), validation=tuple(validation))


def _list_places(datasets: Sequence[Dataset]) -> Places:
    return {(dataset.name, video.name) for dataset in datasets for video in dataset.videos}


def _group_places(places: Places) -> HeldOut:
    videos: dict[str, list[str]] = {}
    for dataset, video in sorted(places):
        videos.setdefault(dataset, []).append(video)
    return videos


def _format_places(places: Places) -> str:
    return few([f"{dataset}/{video}" for dataset, video in sorted(places)])
