"""What discovery finds in the sources of a store now, and the store does not have."""

import glob
import os
import tempfile
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from functools import cache, cached_property
from itertools import chain
from pathlib import Path

from vsodpipe.datasets.catalogue import Dataset
from vsodpipe.datasets.discovery import locations, patterns, search
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.discovery.mask_source import MaskRequest
from vsodpipe.datasets.discovery.nearby_masks import NearbyMasks
from vsodpipe.datasets.importing import source_record
from vsodpipe.datasets.importing.annotations import annotation_masks
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError
from vsodpipe.io import images
from vsodpipe.provenance import video_search
from vsodpipe.provenance.records import mask_choices, source_arguments
from vsodpipe.provenance.records.source_list import SOURCES
from vsodpipe.provenance.video_comparison import ChangedVideo, VideoSources
from vsodpipe.runtime.time_limit import TimeLimit
from vsodpipe.store.reader import Store

MAX_FILES = 20_000
"""Frames or masks that discovery lists in about two seconds; more need a check without a limit."""
_VIDEO_SUFFIXES = tuple(images.VIDEO_SUFFIXES)


class Rediscovery:
    """Searches the sources of a `store` again; `urls` and `load_video` give its videos."""

    def __init__(
        self,
        store: Store,
        urls: Sequence[str],
        load_video: Callable[[int], VideoSources],
        limit: TimeLimit,
    ) -> None:
        self._store = store
        self._urls = urls
        self._load_video = load_video
        self._limit = limit
        self._places = source_arguments.read_places(store.url, store.attributes)
        self._choices = mask_choices.read_choices(store.url, store.attributes)
        self._discover = cache(video_search.rediscover)

    @cached_property
    def _numbers(self) -> dict[str, int]:
        return {url: number for number, url in enumerate(self._urls)}

    def compare_patterns(self) -> Iterator[ChangedVideo]:
        """Yield a change for each pattern of masks that matches other files by now."""
        repeated: set[str] = set()
        for choice in reversed(self._choices):
            sources = [source for source in choice.sources if source not in repeated]
            repeated.update(sources)
            if self._limit.is_set and choice.file_count > MAX_FILES:
                self._limit.left_out["names of masks"] = choice.file_count
            elif choice.pattern and choice.has_other_files():
                for source in filter(self._is_still_source, sources):
                    yield ChangedVideo("", source, [choice.pattern], choice.pattern)

    def _is_still_source(self, source: str) -> bool:
        """Return whether an argument of an earlier command is there, and is no removed video."""
        if os.path.isfile(source) and locations.is_video_file(source):
            return source in self._numbers
        return "://" in source or source_record.exists(source)

    def compare_frames(
        self, known: Collection[str], choose_masks: Callable[[str], str | None]
    ) -> Iterator[ChangedVideo]:
        """Yield the videos that have got frames, and new videos other than the `known` ones.

        `choose_masks` returns the value of `--masks` for the name of a new video.
        """
        if self._limit.is_set and len(self._store) > MAX_FILES:
            if count := self._count_touched_folders():
                self._limit.left_out["source folders"] = count
            return
        for source in filter(self._needs_discovery, self._places):
            if not self._discover(source) and self._is_refused(source):
                yield ChangedVideo("", source, [source], choose_masks(""))  # `pack` says why
            skipped = {*known, *self._places[source]}
            for video in self._discover(source):
                if video.url in self._numbers:
                    stored = self._load_video(self._numbers[video.url]) if video.frames else None
                    if stored is not None and stored.lacks_files_of(video):
                        change = stored.describe_change([str(video.path)])
                        yield change._replace(argument=source) if glob.has_magic(source) else change
                elif video.url not in skipped:
                    yield ChangedVideo(video.name, source, [video.url], choose_masks(video.name))

    def _is_refused(self, source: str) -> bool:
        """Return whether a source without videos has been edited, and not deleted, since `pack`."""
        base = patterns.locate_base(source)
        paths = (Path(url) for url in self._urls if mask_choices.contains(base, url))
        has_files = any(p.is_file() or (p.is_dir() and folders.list_images(p)) for p in paths)
        return has_files and self._count_touched_folders() > 0

    def _count_touched_folders(self) -> int:
        """Return how many folders of frames or of patterns have changed since the last `pack`."""
        has_images = bool(self._store.attributes["packed_from"]["inputs"])
        if not self._places or not (has_images or any(map(patterns.is_pattern, self._places))):
            return 0
        paths = {*map(patterns.locate_base, self._places), *map(os.path.dirname, self._urls)}
        paths.update(url for url in self._urls if not _is_video_file(url))
        packed = os.path.getmtime(os.path.join(self._store.url, SOURCES))
        checked = chain.from_iterable(self._limit.split(sorted(paths), "source folders"))
        return sum(os.path.getmtime(path) > packed for path in checked if os.path.isdir(path))

    def _needs_discovery(self, source: str) -> bool:
        """Return whether a source has more than the video files that `named_places` lists."""
        if patterns.is_pattern(source):
            return True
        everything = os.path.join(glob.escape(source), "*") if os.path.isdir(source) else source
        paths = glob.glob(everything, recursive=True)
        others = [path for path in paths if not _is_video_file(path)]
        if not others or (
            everything == source and video_search.is_archive(source)
        ):  # unpacks nothing
            return False
        listed = {os.path.dirname(url) for url in self._urls if _is_video_file(url)}
        return any(
            locations.is_image_file(path) or os.path.isdir(path)
            for path in others
            if path not in listed and not folders.is_mask_or_result(Path(path))
        )

    def find_nearby_masks(
        self, with_masks: Collection[int], mask_roots: Collection[str]
    ) -> Iterator[ChangedVideo]:
        """Yield the videos, except those `with_masks`, that have got their first masks nearby.

        `mask_roots` have the masks of the others; if these are not nearby, the user has chosen
        against what is. The search may render labels, so a check with a time limit leaves it out.
        """
        has_chosen = any(c.pattern or c.export or c.ignores_nearby for c in self._choices)
        if self._limit.is_set or has_chosen or len(with_masks) == len(self._urls):
            return
        sources = self._list_nearby_sources()
        # the root of `clips/cat/masks` is `clips`
        expected = {*sources, *(path.parents[1] for path in sources if len(path.parents) > 1)}
        roots = set(map(Path, mask_roots))
        if sources <= roots or not roots <= expected:  # `video_changes` searches the roots itself
            return
        for source in (source for source in self._places if not video_search.is_archive(source)):
            for video in _find_masks(self._discover(source)):
                number = self._numbers.get(video.url)
                if number is None or number in with_masks or not video.masks or video.has_masks:
                    continue
                if not self._load_video(number).video.labels.left_out:
                    yield ChangedVideo(video.name, source, video.masks.list_sources()[:1], None)

    def _list_nearby_sources(self) -> set[Path]:
        nearby = NearbyMasks()
        local = (url for url in self._urls if "://" not in url)
        # one video file stands for all in its folder
        examples = {os.path.dirname(u) if _is_video_file(u) else u: u for u in local}
        return {path for url in examples.values() for path in nearby.list_sources(Path(url))}


def _is_video_file(path: str) -> bool:
    """Do the same as `locations.is_video_file` for a local path, in a fraction of the time."""
    return path.lower().endswith(_VIDEO_SUFFIXES)


def _find_masks(videos: Sequence[FoundVideo]) -> list[FoundVideo]:
    """Return `videos` with the masks near them, and leave no file behind."""
    with tempfile.TemporaryDirectory(prefix="vsodpipe-labels-") as folder, suppress(DataError):
        work = Path(folder, annotation_masks.FOLDER)
        request = MaskRequest(None, work, lambda file: Path(folder, *file.parts[1:]))
        discovery = search.Discovery(Dataset("", work, ()), video_search.SilentReporter(), videos)
        return discovery.find_masks(request)
    return []
