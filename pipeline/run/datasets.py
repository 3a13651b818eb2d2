"""Find the training and test data of a comparison in the data root."""

from dataclasses import dataclass
from pathlib import Path

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.catalogue import Dataset
from vsodpipe.errors import DataError, UsageError, shell, unknown
from vsodpipe.manifest.build import group_in
from vsodpipe.run.options import RunOptions


@dataclass(frozen=True)
class Splits:
    """The datasets of a comparison."""

    group: str
    """The common name of the benchmark's splits, such as davis."""
    own: tuple[Dataset, ...]
    """All splits of the benchmark."""
    extra: tuple[Dataset, ...]
    """Training splits of other datasets."""
    test: tuple[Dataset, ...]
    """The splits of the benchmark that are evaluated."""

    @property
    def datasets(self) -> tuple[Dataset, ...]:
        """All datasets of the manifest."""
        return *self.own, *self.extra

    @property
    def test_names(self) -> list[str]:
        """The names of the datasets that are evaluated."""
        return [dataset.name for dataset in self.test]

    @property
    def tests_videos(self) -> bool:
        """Whether the test data are videos, not still images."""
        return all(map(has_videos, self.test))


def has_videos(dataset: Dataset) -> bool:
    """Return whether `dataset` has videos, not only still images."""
    return any(len(video.frames) > 1 for video in dataset.videos)


def find_splits(options: RunOptions, root: Path) -> Splits:
    """Return the datasets that `options` name in the data root `root`.

    Raises UsageError or DataError if one is not imported, or if training or test data is missing.
    """
    group = options.name.lower()
    own = _list_splits(group, root)
    if not own:
        raise _explain_missing(options.name, root, "run")
    extra = [name for word in options.extra for name in _list_training_splits(word, root)]
    extra = [name for name in dict.fromkeys(extra) if name not in own]
    if not extra and "train" not in own.values():
        raise UsageError(
            f"{options.name} has no training split in {root}. Add that of another dataset, such "
            "as: --with duts"
        )
    own = dict(sorted(own.items(), key=lambda item: item[1] != "train"))
    datasets = {name: catalogue.find(name, root) for name in (*own, *extra)}
    test = [name for name, split in own.items() if split not in ("train", "val")]
    test = test or [name for name, split in own.items() if split == "val"]
    test = [name for name in test if _has_masks(datasets[name])]
    if not test:
        raise DataError(
            f"{options.name} has no test split with masks in {root}, only {', '.join(own)}. "
            "Import one, or train without a test: vsodpipe train --help"
        )
    return Splits(
        group,
        own=tuple(datasets[name] for name in own),
        extra=tuple(datasets[name] for name in extra),
        test=tuple(datasets[name] for name in test),
    )


def _has_masks(dataset: Dataset) -> bool:
    return any(frame.gt is not None for video in dataset.videos for frame in video.frames)


def _list_splits(group: str, root: Path) -> dict[str, str]:
    """Return dataset -> split for a group in the data root: DAVIS_train -> train for davis."""
    cards = catalogue.load_cards(root)
    groups = {name: group_in(cards, name) for name in catalogue.present(root)}
    return {name: split for name, (key, split) in groups.items() if key == group and split}


def _list_training_splits(word: str, root: Path) -> list[str]:
    """Return the datasets that `--with word` adds: a training split, or those of a group."""
    group = group_in(catalogue.load_cards(root), word)[0]
    splits = _list_splits(group, root)
    if not splits:
        raise _explain_missing(group, root, "import")
    names = [name for name, split in splits.items() if split == "train"]
    if not names or (word in splits and word not in names):
        raise UsageError(f"--with {word}: not a training split. Name a dataset that has one.")
    return names


def _explain_missing(name: str, root: Path, command: str) -> UsageError:
    """Return the error for a dataset that is not in the data root; `command` can import it."""
    cards = catalogue.load_cards(root)
    if name.lower() in cards:
        words = shell("vsodpipe", command, name.lower(), "DOWNLOAD", *catalogue.data_option(root))
        return UsageError(f"{name} is not imported in {root}. Name its download: {words}")
    groups = {group_in(cards, dataset) for dataset in catalogue.present(root)}
    error = unknown("dataset", name, {*cards, *(group for group, split in groups if split)})
    return UsageError(
        f"{error} For your own videos, import NAME_train and NAME_test with vsodpipe import --own."
    )
