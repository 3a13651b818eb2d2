"""`vsodpipe manifest --check`: find faults in the files, and leaks between the splits.

`check_sources` adds the checks that compare pixels to those of `manifest.check`. A leak is footage
that is in both training and evaluation data.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from vsodpipe.datasets.masks.background_value import UnclearMasksError
from vsodpipe.manifest import check as manifest_check
from vsodpipe.manifest import pixels
from vsodpipe.manifest.faults import Fault
from vsodpipe.manifest.schema import Source
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stats.leaks import LeakSearch
from vsodpipe.stats.readers import DatasetReader, open_reader

_UNREADABLE = ("missing", "damaged", "size")
"""Kinds of faults that keep frames from being compared."""


def check_sources(
    sources: Sequence[Source], reporter: Reporter, *, quick: bool = False, data: Path | None = None
) -> manifest_check.Verdict:
    """Check the files of manifests, then the order and pairing of frames, then look for leaks.

    With `quick`, only the first step runs, on image headers. `data` is the data root, for cards.
    """
    verdict = manifest_check.check_manifests(sources, reporter, quick=quick, data=data)
    if quick:
        return verdict
    if any(kind in verdict.problems for kind in _UNREADABLE):
        reporter.say("note: leaks between splits are searched once all files can be read")
        return verdict
    for source in sources:
        for split in source.manifest.datasets:
            with suppress(UnclearMasksError):  # already a fault
                for fault in pixels.find_faults(source, split):
                    verdict.add(fault)
    for fault in dict.fromkeys(_find_leaks(sources, reporter)):
        verdict.add(fault)
    return verdict


def _find_leaks(sources: Sequence[Source], reporter: Reporter) -> Iterator[Fault]:
    """Yield a fault for each stretch of evaluation frames that is also in the training data."""
    for group in _group_sources(sources):
        readers: dict[str, list[DatasetReader]] = {"train": [], "test": []}
        for source in group:
            for split in source.manifest.datasets:
                if role := manifest_check.classify_split(split.split):
                    readers[role].append(open_reader(source, split, frames_only=True))
        if all(readers.values()):
            for leak in LeakSearch(readers["train"], readers["test"]).find_leaks(reporter):
                text = f"{leak.evaluated.ranges} {leak.relation} {leak.trained}"
                yield Fault("leak", leak.evaluated.place, text)


def _group_sources(sources: Sequence[Source]) -> list[list[Source]]:
    """Return the groups of manifests within which leaks are searched.

    Each manifest from `--hold-out` is alone in its group, because its validation videos are
    rightly training videos in other manifests. All remaining manifests form one group.
    """
    common_group = [source for source in sources if not _is_held_out(source)]
    single_groups = [[source] for source in sources if _is_held_out(source)]
    return [common_group, *single_groups]


def _is_held_out(source: Source) -> bool:
    """Return whether a manifest has validation data that was split off another dataset."""
    return any(split.origin and split.split == "val" for split in source.manifest.datasets)
