"""Find the training and test data of a comparison."""

import os
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from vsodpipe.curate import hold_out
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.catalogue import VideoFiles, get_group_and_split
from vsodpipe.datasets.file_model import FrameFiles
from vsodpipe.errors import DataError, UsageError, shell, unknown
from vsodpipe.io.text import make_name_key
from vsodpipe.manifest.extent import Extent
from vsodpipe.manifest.source import Source, require_flow
from vsodpipe.resolve import names
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.run.options import RunOptions
from vsodpipe.runtime.progress import Reporter

HELD_OUT = 0.2
"""Share of the videos that is evaluated if a dataset has no test or validation split."""


@dataclass(frozen=True)
class BenchmarkSplit:
    """A dataset as the user has it, before any hold-out."""

    dataset: catalogue.DatasetFolder
    """Its videos. The files of a store or manifest are only names."""
    split: str | None
    place: str
    """As `vsodpipe manifest` takes it."""
    listed: Dataset | None = None
    """The dataset as its store or manifest has it, unless it is a folder of the data root."""


@dataclass(frozen=True)
class Splits:
    """The datasets of a comparison."""

    group: str
    """The common name of the benchmark's splits, such as davis."""
    own: tuple[catalogue.DatasetFolder, ...]
    """All splits of the benchmark."""
    extra: tuple[catalogue.DatasetFolder, ...]
    """Training splits of other datasets."""
    test: tuple[catalogue.DatasetFolder, ...]
    """The splits of the benchmark that are evaluated."""
    members: tuple[BenchmarkSplit, ...]
    """Where all of these come from."""
    held_out_of: str | None = None
    """The dataset that was split into `own`, as it had no test data."""

    @property
    def datasets(self) -> tuple[catalogue.DatasetFolder, ...]:
        """All datasets of the manifest."""
        return *self.own, *self.extra

    @property
    def folders(self) -> tuple[catalogue.DatasetFolder, ...]:
        """The whole datasets that are folders of the data root, and so can be given flow."""
        return tuple(member.dataset for member in self.members if member.listed is None)

    @property
    def test_names(self) -> list[str]:
        """The names of the datasets that are evaluated."""
        return [dataset.name for dataset in self.test]

    @property
    def tests_videos(self) -> bool:
        """Whether the test data are videos, not still images."""
        return all(map(has_videos, self.test))

    def follow(self, source: Source) -> Splits:
        """Return the splits with the videos that their manifest has on each side."""
        own = {d.name: _list_videos(Dataset.from_name(source, d.name)) for d in self.own}
        return replace(
            self, own=tuple(own.values()), test=tuple(map(own.__getitem__, self.test_names))
        )


def has_videos(dataset: catalogue.DatasetFolder) -> bool:
    """Return whether `dataset` has videos, not only still images."""
    return any(len(video.frames) > 1 for video in dataset.videos)


def find_splits(options: RunOptions, root: Path) -> Splits:
    """Return the datasets that `options` name, in the data root `root` or elsewhere.

    Training data alone is split by video. Raises UsageError or DataError if a dataset is not
    imported, or if training or test data is missing.
    """
    group, own = _find_own(options.name, root)
    own_names = [member.dataset.name for member in own]
    extra_names = [name for word in options.extra for name in _list_training_splits(word, root)]
    extra = [_open_member(n, root) for n in dict.fromkeys(extra_names) if n not in own_names]
    members = (*own, *extra)
    _check_flow(members, options)
    extra_datasets = tuple(member.dataset for member in extra)
    if len(own) == 1 and own[0].split in ("train", None) and _has_masks(own[0].dataset):
        train, val = _hold_out(own[0])
        return Splits(group, (train, val), extra_datasets, (val,), members, own_names[0])
    if not extra and not any(member.split in ("train", None) for member in own):
        raise UsageError(
            f"{options.name} has no training split in {root}. Add that of another dataset, such "
            "as: --with duts"
        )
    test = [member for member in own if member.split not in ("train", "val", None)]
    test = test or [member for member in own if member.split == "val"]
    test_datasets = tuple(member.dataset for member in test if _has_masks(member.dataset))
    if not test_datasets:
        raise DataError(
            f"{options.name} has no test split with masks in {root}, only {', '.join(own_names)}. "
            "Import one, or train without a test: vsodpipe train --help"
        )
    return Splits(group, tuple(m.dataset for m in own), extra_datasets, test_datasets, members)


def _find_own(name: str, root: Path) -> tuple[str, list[BenchmarkSplit]]:
    """Return the common name and the splits of the benchmark, training data first."""
    group = names.abbreviate(name)
    if catalogue.is_plain_name(name):
        key = make_name_key(name.rstrip("/")).lower()
        is_card = key in catalogue.load_cards(root)  # whose download may lie in the data root
        alone = [d for d in names.locate_datasets(root) if make_name_key(d).lower() == key]
        if datasets := [*_list_splits(key, root)] or ([] if is_card else alone):
            members = [_open_member(dataset, root) for dataset in datasets]
            return group, sorted(members, key=lambda member: member.split != "train")
        if is_card or not (os.path.exists(name) or (names.MANIFESTS / f"{name}.json").is_file()):
            raise _explain_missing(name, root, "run")
    source = names.open_source(name, data=root)
    return group, [
        BenchmarkSplit(_list_videos(d), d.split.split, name, d) for d in list_datasets(source)
    ]


def _open_member(name: str, root: Path) -> BenchmarkSplit:
    """Return a dataset of the data root."""
    if catalogue.is_dataset(root / name):
        split = get_group_and_split(catalogue.load_cards(root), name)[1]
        return BenchmarkSplit(catalogue.find(name, root), split, name)
    source = names.open_source(names.locate_datasets(root)[name], data=root)
    (stored,) = list_datasets(source)
    return BenchmarkSplit(_list_videos(stored), stored.split.split, name, stored)


def _list_videos(dataset: Dataset) -> catalogue.DatasetFolder:
    """Return a dataset of a manifest in the form of a folder; its paths are relative."""
    videos = []
    for video in dataset.videos:
        frames = (
            FrameFiles.from_files(frame.name, {kind: Path(p) for kind, p in frame.files().items()})
            for frame in video.frames
        )
        videos.append(VideoFiles(video.name, Path(), frames=tuple(frames)))
    return catalogue.DatasetFolder(dataset.name, Path(dataset.location), tuple(videos))


def _check_flow(members: Sequence[BenchmarkSplit], options: RunOptions) -> None:
    """Raise an error if flow is missing or to be computed where `run` cannot write any."""
    for member in members:
        if member.listed is None or not has_videos(member.dataset):
            continue
        require_flow(member.listed.split, member.listed.root)
        if options.engine_arguments and all(other.listed for other in members):
            raise UsageError(
                f"{member.place} comes with its flow, so no engine runs. Remove its options."
            )


def _hold_out(member: BenchmarkSplit) -> tuple[catalogue.DatasetFolder, catalogue.DatasetFolder]:
    """Return the training and validation part of a dataset, for the plan."""
    dataset = member.dataset
    extents = {video.name: Extent(video.name) for video in dataset.videos}
    extents |= {video.name: video.extent for video in member.listed.videos} if member.listed else {}
    has_masks = {video.name: any(frame.gt for frame in video.frames) for video in dataset.videos}
    settings = hold_out.HoldOut(HELD_OUT)
    held_out = hold_out.choose_videos(
        dataset.name, has_masks, settings, (), Reporter(quiet=True), extents=extents
    )
    train, val = hold_out.name_train_and_val(dataset.name)
    return (
        catalogue.DatasetFolder(
            train, dataset.root, tuple(v for v in dataset.videos if v.name not in held_out)
        ),
        catalogue.DatasetFolder(
            val, dataset.root, tuple(v for v in dataset.videos if v.name in held_out)
        ),
    )


def _has_masks(dataset: catalogue.DatasetFolder) -> bool:
    return any(frame.gt is not None for video in dataset.videos for frame in video.frames)


def _list_splits(group: str, root: Path) -> dict[str, str]:
    """Return dataset -> split for a group in the data root: DAVIS_train -> train for davis."""
    cards = catalogue.load_cards(root)
    groups = {name: get_group_and_split(cards, name) for name in names.locate_datasets(root)}
    return {name: split for name, (key, split) in groups.items() if key == group and split}


def _list_training_splits(word: str, root: Path) -> list[str]:
    """Return the datasets that `--with word` adds: a training split, or those of a group."""
    group = get_group_and_split(catalogue.load_cards(root), word)[0]
    splits = _list_splits(group, root)
    if not splits:
        raise _explain_missing(group, root, "import")
    training = [name for name, split in splits.items() if split == "train"]
    if not training or (word in splits and word not in training):
        raise UsageError(f"--with {word}: not a training split. Name a dataset that has one.")
    return training


def _explain_missing(name: str, root: Path, command: str) -> UsageError:
    """Return the error for a dataset that is not in the data root; `command` can import it."""
    cards = catalogue.load_cards(root)
    if name.lower() in cards:
        words = shell("vsodpipe", command, name.lower(), "DOWNLOAD", *catalogue.data_option(root))
        return UsageError(f"{name} is not imported in {root}. Name its download: {words}")
    groups = {get_group_and_split(cards, dataset)[0] for dataset in names.locate_datasets(root)}
    error = unknown("dataset", name, {*cards, *groups})
    return UsageError(f"{error} For your own videos, use vsodpipe pack or vsodpipe import --own.")
