"""`StageData`, the datasets of one training stage, and the choice of its validation videos.

`stage_data.select_data` builds it with `split_off_validation`. A `Source` is an open manifest, and
a `Split` is one dataset of a manifest, whose field `split` is "train", "val", "test" or None.
"""

import json
from collections.abc import Iterable
from dataclasses import dataclass, replace

import numpy as np

from vsodpipe.errors import DataError, shell
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.models.recipe import Stage


@dataclass(frozen=True)
class StageData:
    """Training and validation data of a stage."""

    datasets: tuple[str, ...]
    """Datasets of the recipe that are in the manifest."""
    missing_datasets: tuple[str, ...]
    """Datasets of the recipe that are missing in the manifest."""
    source: Source
    """The whole manifest."""
    training: Source
    """The manifest without held-out videos."""
    validation: tuple[Split, ...]
    """Validation data; empty if the manifest has none."""
    left_out: tuple[str, ...] = ()
    """Training sets of the manifest, and datasets without a split, that the stage does not use."""
    held_out: frozenset[tuple[str, str]] = frozenset()
    """(dataset, video) of the training videos that serve for validation."""


def is_unusable_still_dataset(stage: Stage, split: Split) -> bool:
    """Return whether a dataset of still images is unusable because `stage` needs flow.

    Still images are usable if the recipe substitutes zero flow, or if zero vectors were written.
    """
    data = stage.data
    has_zero_vectors = data.needs_vectors and split.flow is not None  # from `flow --tail zero`
    needs_real_flow = data.takes_flow and data.without_flow != "zero"
    return needs_real_flow and not has_zero_vectors and split.is_still


def format_datasets_option(names: Iterable[str]) -> str:
    """Return the command-line option that chooses these training sets."""
    return shell("--set", f"data.datasets={json.dumps(list(names), ensure_ascii=False)}")


def split_off_validation(
    stage: Stage, source: Source, datasets: tuple[str, ...]
) -> tuple[Source, tuple[Split, ...]]:
    """Return the manifest to train on, and the validation datasets.

    The recipe key `validate.split` decides: "none", "val" (the val splits of the manifest), "train"
    (random videos of `datasets` are held out), or the name of a dataset.
    """
    choice = stage.validate.split
    if choice == "none":
        return source, ()
    if choice == "val":
        return source, tuple(split for split in source.manifest.datasets if split.split == "val")
    if choice != "train":  # the name of a dataset
        return source, (source.split(choice),)
    held_out = {name: _sample_held_out(source.split(name), stage) for name in datasets}
    training = tuple(
        _filter_videos(split, held_out.get(split.dataset, set()), keep=False)
        for split in source.manifest.datasets
    )
    validation = tuple(
        _filter_videos(source.split(name), videos, keep=True) for name, videos in held_out.items()
    )
    manifest = source.manifest.model_copy(update={"datasets": training})
    return replace(source, manifest=manifest), validation


def _sample_held_out(split: Split, stage: Stage) -> set[str]:
    """Return the names of randomly held-out videos."""
    names = sorted(video.name for video in split.videos)
    if len(names) < 2:
        raise DataError(
            f"{split.dataset}: has only one video, so none can be held out for validation. "
            "Use --set validate.split=none."
        )
    count = max(1, round(stage.validate.held_out * len(names)))
    order = np.random.default_rng(stage.seed).permutation(len(names))
    return {names[i] for i in order[: min(count, len(names) - 1)]}


def _filter_videos(split: Split, names: set[str], *, keep: bool) -> Split:
    """Return `split` with only the videos `names` if `keep`, else without them."""
    videos = tuple(video for video in split.videos if (video.name in names) == keep)
    return split.model_copy(update={"videos": videos})
