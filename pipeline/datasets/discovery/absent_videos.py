"""Find the masks of videos whose files are gone, under their last paths."""

import os
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from vsodpipe.datasets import source_paths
from vsodpipe.datasets.discovery import settling
from vsodpipe.datasets.discovery.found import FoundVideo, derive_video_name
from vsodpipe.datasets.discovery.search import NOTHING_LOCAL, Discovery
from vsodpipe.datasets.importing.annotations.label_targets import AbsentVideo
from vsodpipe.io.text import make_name_key
from vsodpipe.runtime.option_fields import NONE
from vsodpipe.runtime.progress import SilentReporter
from vsodpipe.updates.record import is_vacated


class MaskSearch(NamedTuple):
    """What one recorded command has for `--masks` and `--class`."""

    source: str | None
    classes: tuple[str, ...]


@dataclass(frozen=True)
class Absence:
    """A video of which only a dataset or store has the frames."""

    video: AbsentVideo
    source: str
    """The `Convention.source` of the masks that it has; empty without masks."""
    searches: Sequence[MaskSearch]
    """Those of the commands that have named it, from oldest to newest."""

    def list_searches(self) -> Iterator[MaskSearch]:
        """Yield the searches that may give it masks, of which the first with any counts."""
        named = [search for search in reversed(self.searches) if search.source]
        if self.source and not named:  # its masks lay near it
            yield self.searches[-1] if self.searches else MaskSearch(None, ())
        for search in named:
            assert search.source is not None
            if search.source == NONE or "://" in search.source:
                return
            yield search
            if os.path.realpath(search.source) == self.source:
                return


def find_absent_masks(
    absences: Sequence[Absence],
    other_paths: Collection[str],
    find_masks: Callable[[Discovery, MaskSearch], list[FoundVideo]],
) -> Iterator[tuple[FoundVideo, MaskSearch]]:
    """Yield the absent videos that have masks, each with the search that has found them.

    A video is left out if one of the videos at `other_paths` has its path or name.
    Raises DataError for masks that cannot be read.
    """
    taken = {_get_name(path) for path in other_paths if not is_vacated(path)} if absences else ()
    pending = {
        absence.video.url: (absence, absence.list_searches())
        for absence in absences
        if not is_vacated(absence.video.url) and _get_name(absence.video.url) not in taken
    }
    all_paths = {*other_paths, *(absence.video.url for absence in absences)}
    while pending:
        by_search: dict[MaskSearch, list[FoundVideo]] = defaultdict(list)
        for url, (absence, searches) in list(pending.items()):
            if (search := next(searches, None)) is None:
                del pending[url]
            else:
                by_search[search].append(absence.video)
        for search, videos in by_search.items():
            if search.source and not source_paths.has_any_file(search.source):
                continue
            others = sorted(all_paths.difference(video.url for video in videos))
            discovery = Discovery(NOTHING_LOCAL, SilentReporter(), videos, absent_paths=others)
            found = [video for video in find_masks(discovery, search) if video.list_masks()]
            owners = Counter(video.list_masks()[0] for video in found)  # namesakes may share them
            for video in found:
                absence, _ = pending.pop(video.url)
                is_own = search.source or settling.find_source(video) == absence.source
                if is_own and owners[video.list_masks()[0]] == 1:
                    yield video, search


def _get_name(path: str) -> str:
    return make_name_key(derive_video_name(path))
