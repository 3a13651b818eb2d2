"""Find or write the manifest that all networks of a comparison share."""

import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from vsodpipe.curate import job as manifest_job
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.catalogue import get_group_and_split
from vsodpipe.errors import DataError, UsageError
from vsodpipe.manifest import freshness
from vsodpipe.manifest.source import Source, read_outline
from vsodpipe.resolve.compact import load_manifest
from vsodpipe.resolve.dataset import list_datasets
from vsodpipe.resolve.names import is_in_data_root
from vsodpipe.run import training
from vsodpipe.run.datasets import HELD_OUT, BenchmarkSplit, Splits
from vsodpipe.run.flow import lacks_flow
from vsodpipe.run.options import Network, RunOptions
from vsodpipe.runtime.progress import Reporter


def name_manifest(options: RunOptions, splits: Splits) -> Path:
    """Return the file of a new manifest: davis.json, or davis-duts.json with DUTS_train.

    A hold-out is clips-split.json. A manifest that the user has named is used as it is.
    """
    if (named := _find_named_manifest(splits)) is not None:
        return Path(named.file)
    cards = catalogue.load_cards(options.root)
    extra = sorted({get_group_and_split(cards, dataset.name)[0] for dataset in splits.extra})
    words = [splits.group, *extra, *(["split"] if splits.held_out_of else [])]
    return options.manifests / f"{'-'.join(words)}.json"


def _find_named_manifest(splits: Splits) -> Source | None:
    """Return the manifest file that the user has named, if it needs no change."""
    listed = splits.members[0].listed
    source = listed.source if listed else None
    if source is None or source.is_built or splits.extra or splits.held_out_of:
        return None
    return source


def find_manifest(
    options: RunOptions, splits: Splits, networks: Sequence[Network]
) -> Source | None:
    """Return a manifest that lists exactly `splits` as they are now; None if there is none.

    The files that the runs began with come first, whatever their names.
    """
    if (named := _find_named_manifest(splits)) is not None:
        return named
    for file in _list_candidates(options, splits, networks):
        with suppress(DataError):  # missing or corrupt
            source = load_manifest(file)
            if _is_current(source, splits, options.root):
                return source
    return None


def check_replaceable(options: RunOptions, splits: Splits) -> None:
    """Raise UsageError if a new manifest would replace one with other datasets."""
    file = name_manifest(options, splits)
    with suppress(DataError):  # missing or corrupt
        names = {dataset.name for dataset in splits.datasets}
        if lost := [s.dataset for s in read_outline(file).datasets if s.dataset not in names]:
            raise UsageError(
                f"{file} also lists {', '.join(lost)}, and would be replaced. Add that with "
                "--with, or choose another folder with --manifests."
            )


def write_manifest(options: RunOptions, splits: Splits, reporter: Reporter) -> Source:
    """Write the manifest of `splits`, and return it."""
    check_replaceable(options, splits)
    file = name_manifest(options, splits)
    extra = sorted(dataset.name for dataset in splits.extra)
    locations = dict.fromkeys(m.place for m in splits.members if m.dataset.name not in extra)
    is_in_root = all(is_in_data_root(location, options.root) for location in locations)
    job = manifest_job.ManifestOptions(
        names=[*locations, *extra],
        name=file.stem if extra or splits.held_out_of or not is_in_root else None,
        hold_out=HELD_OUT if splits.held_out_of else None,
        hold_out_of=splits.held_out_of,
        out=options.manifests,
        data=options.data,
    )
    (files,) = manifest_job.run(job, reporter).value.values()
    return load_manifest(Path(files[0]))


def _list_candidates(
    options: RunOptions, splits: Splits, networks: Sequence[Network]
) -> Iterator[Path]:
    for network in networks:
        if (origin := training.read_origin(network)) is not None:
            yield origin
    yield name_manifest(options, splits)


def _is_current(source: Source, splits: Splits, root: Path) -> bool:
    return (
        set(source.names()) == {dataset.name for dataset in splits.datasets}
        and all(_is_complete(source, member, splits, root) for member in splits.members)
        and freshness.find_fault(source) is None
    )


def _is_complete(source: Source, member: BenchmarkSplit, splits: Splits, root: Path) -> bool:
    """Return whether `source` has all videos of `member` and their flow, without a weight."""
    dataset = member.dataset
    names = [d.name for d in splits.own] if dataset.name == splits.held_out_of else [dataset.name]
    parts = list_datasets(source, names)
    frames = [frame for video in dataset.videos for frame in video.frames]
    has_flow = any(frame.flow for frame in frames)
    has_flow = has_flow or (member.listed is None and not lacks_flow(dataset))
    expected_root = os.path.realpath(root)
    if member.listed is not None:  # that of a store has its fingerprint
        expected_root = member.listed.root
    return sum(part.split.frames for part in parts) == len(frames) and all(
        part.root == expected_root
        and part.split.weight is None
        and has_flow == (part.split.flow is not None)
        for part in parts
    )
