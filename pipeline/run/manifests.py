"""Find or write the manifest that all networks of a comparison share."""

import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.catalogue import Dataset
from vsodpipe.errors import DataError, UsageError
from vsodpipe.manifest import current
from vsodpipe.manifest import job as manifest_job
from vsodpipe.manifest.build import group_in
from vsodpipe.manifest.schema import Source, Split, read_manifest
from vsodpipe.run import training
from vsodpipe.run.datasets import Splits
from vsodpipe.run.options import Network, RunOptions
from vsodpipe.runtime.progress import Reporter


def name_manifest(options: RunOptions, splits: Splits) -> Path:
    """Return the file of a new manifest: davis.json, or davis-duts.json with DUTS_train."""
    cards = catalogue.load_cards(options.root)
    extra = sorted({group_in(cards, dataset.name)[0] for dataset in splits.extra})
    return options.manifests / f"{'-'.join([splits.group, *extra])}.json"


def find_manifest(
    options: RunOptions, splits: Splits, networks: Sequence[Network]
) -> Source | None:
    """Return a manifest that lists exactly `splits` as they are now; None if there is none.

    A run continues only with the very file that it began with, so those of the runs come first,
    whatever their names.
    """
    for file in _list_candidates(options, splits, networks):
        with suppress(DataError):  # missing or corrupt
            source = read_manifest(file)
            if _is_current(source, splits, options.root):
                return source
    return None


def check_replaceable(options: RunOptions, splits: Splits) -> None:
    """Raise UsageError if a new manifest would replace one with other datasets."""
    file = name_manifest(options, splits)
    with suppress(DataError):  # missing or corrupt
        names = {dataset.name for dataset in splits.datasets}
        if lost := [name for name in read_manifest(file).names() if name not in names]:
            raise UsageError(
                f"{file} also lists {', '.join(lost)}, and would be replaced. Add that with "
                "--with, or choose another folder with --manifests."
            )


def write_manifest(options: RunOptions, splits: Splits, reporter: Reporter) -> Source:
    """Write the manifest of `splits`, and return it."""
    check_replaceable(options, splits)
    file = name_manifest(options, splits)
    job = manifest_job.ManifestOptions(
        names=[*(d.name for d in splits.own), *sorted(d.name for d in splits.extra)],
        name=file.stem if splits.extra else None,
        out=options.manifests,
        data=options.data,
    )
    (files,) = manifest_job.run(job, reporter).value.values()
    return read_manifest(Path(files[0]))


def _list_candidates(
    options: RunOptions, splits: Splits, networks: Sequence[Network]
) -> Iterator[Path]:
    for network in networks:
        if (origin := training.read_origin(network)) is not None:
            yield origin.manifest
    yield name_manifest(options, splits)


def _is_current(source: Source, splits: Splits, root: Path) -> bool:
    datasets = {dataset.name: dataset for dataset in splits.datasets}
    return (
        source.root == os.path.realpath(root)
        and set(source.names()) == set(datasets)
        and all(_is_complete(split, datasets[split.dataset]) for split in source.manifest.datasets)
        and current.describe_outdated(source) is None
    )


def _is_complete(split: Split, dataset: Dataset) -> bool:
    """Return whether `split` has all videos of `dataset` and their flow, without a weight."""
    has_flow = any(frame.flow for video in dataset.videos for frame in video.frames)
    frames = sum(len(video.frames) for video in dataset.videos)
    return split.weight is None and split.frames == frames and has_flow == (split.flow is not None)
