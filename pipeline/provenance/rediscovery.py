"""Finding frames, videos and masks that were added to the sources of a store.

`video_changes` compares the files that a store has recorded, which cannot show a new file. So it
then calls `Rediscovery`, which repeats the search of `pack` on the recorded arguments (folders,
globs and patterns). That search is slow, and most helpers here decide whether it can be skipped.

The three searches are `compare_patterns`, `compare_frames` and `find_nearby_masks`. In this file, a
`source` is one recorded argument, and a video's `number` is its index in the store.
"""

import glob
import os
import tempfile
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from functools import cache, cached_property
from itertools import chain
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets.catalogue import DatasetFolder
from vsodpipe.datasets.discovery import locations, patterns, search
from vsodpipe.datasets.discovery.default_sources import list_default_sources
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.discovery.mask_source import MaskRequest
from vsodpipe.datasets.importing import source_record
from vsodpipe.datasets.importing.annotations import annotation_masks
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError
from vsodpipe.io import images
from vsodpipe.provenance import video_search
from vsodpipe.provenance.records import mask_choices, source_arguments
from vsodpipe.provenance.video_comparison import ChangedVideo, VideoSources
from vsodpipe.runtime.time_limit import TimeLimit
from vsodpipe.store.reader import Store

MAX_FILES = 20_000
"""Under a time limit, a search of more files is skipped. This many take about two seconds."""
_VIDEO_SUFFIXES = tuple(images.VIDEO_SUFFIXES)


class Rediscovery:
    """Searches the sources of a store again.

    Args:
        store: A local store of decoded videos.
        urls: The source path of each video, in the order of the store.
        load_video: Returns the recorded files of the video with this number.
        limit: The time limit of the check, which also counts what is left unchecked.
    """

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
        self._arguments = source_arguments.read_arguments(store.url, store.metadata)
        """Each recorded argument -> its videos that were left out on purpose."""
        self._mask_choices = mask_choices.read_choices(store.url, store.metadata)
        self._discover = cache(video_search.rediscover)

    @cached_property
    def _number_by_url(self) -> dict[str, int]:
        return {url: number for number, url in enumerate(self._urls)}

    def compare_patterns(self) -> Iterator[ChangedVideo]:
        """Yield a change for each argument whose `--masks` pattern has gained or lost files."""
        seen_sources: set[str] = set()
        for choice in reversed(self._mask_choices):  # the latest command for a source counts
            sources = [source for source in choice.sources if source not in seen_sources]
            seen_sources.update(sources)
            if self._limit.is_set and choice.file_count > MAX_FILES:
                self._limit.left_out["names of masks"] = choice.file_count
            elif choice.pattern and choice.has_other_files():
                for source in filter(self._is_still_source, sources):
                    yield ChangedVideo(
                        name="", argument=source, files=[choice.pattern], masks=choice.pattern
                    )

    def _is_still_source(self, source: str) -> bool:
        """Return whether an earlier argument still exists, and is not a video of `--remove`."""
        if os.path.isfile(source) and locations.is_video_file(source):
            return source in self._number_by_url
        return "://" in source or source_record.has_match(source)

    def compare_frames(
        self, reported_urls: Collection[str], choose_masks: Callable[[str], str | None]
    ) -> Iterator[ChangedVideo]:
        """Yield the videos with new frames, and new videos that are not among `reported_urls`.

        `choose_masks` returns the value of `--masks` for the name of a new video.
        """
        if self._limit.is_set and len(self._store) > MAX_FILES:
            # Too large to search in time. Only count the folders that may hide a change.
            if count := self._count_modified_folders():
                self._limit.left_out["source folders"] = count
            return
        for source in filter(self._needs_discovery, self._arguments):
            if not self._discover(source) and self._has_become_unreadable(source):
                # Report the whole argument, without a video name. `pack` will explain the fault.
                yield ChangedVideo(name="", argument=source, files=[source], masks=choose_masks(""))
            ignored_urls = {*reported_urls, *self._arguments[source]}
            for video in self._discover(source):
                if video.url in self._number_by_url:
                    if change := self._find_added_frames(video, source):
                        yield change
                elif video.url not in ignored_urls:
                    yield ChangedVideo(video.name, source, [video.url], choose_masks(video.name))

    def _find_added_frames(self, video: FoundVideo, source: str) -> ChangedVideo | None:
        """Return a change if the image folder of a stored video has new frames or masks."""
        if not video.frames:
            return None
        stored_video = self._load_video(self._number_by_url[video.url])
        if not stored_video.lacks_files_of(video):
            return None
        change = stored_video.describe_change([str(video.path)])
        return change._replace(argument=source) if glob.has_magic(source) else change

    def _has_become_unreadable(self, source: str) -> bool:
        """Return whether an edit is the reason why the search finds no videos in `source`.

        That is assumed if packed files still exist there, and a folder was modified since packing.
        """
        base = patterns.locate_base(source)
        paths = (Path(url) for url in self._urls if mask_choices.contains(base, url))
        has_files = any(
            path.is_file() or (path.is_dir() and folders.list_images(path)) for path in paths
        )
        return has_files and self._count_modified_folders() > 0

    def _count_modified_folders(self) -> int:
        """Return how many folders of frames or of patterns have changed since the last `pack`."""
        has_images = bool(self._store.record.inputs)
        has_patterns = any(map(patterns.is_pattern, self._arguments))
        if not self._arguments or not (has_images or has_patterns):
            return 0  # `source_arguments.find_added_videos` covers plain video files
        paths = {*map(patterns.locate_base, self._arguments), *map(os.path.dirname, self._urls)}
        paths.update(url for url in self._urls if not _is_video_file(url))
        packing_time = os.path.getmtime(os.path.join(self._store.url, record_files.SOURCE_LIST))
        paths_in_time = chain.from_iterable(self._limit.split(sorted(paths), "source folders"))
        return sum(
            os.path.getmtime(path) > packing_time for path in paths_in_time if os.path.isdir(path)
        )

    def _needs_discovery(self, source: str) -> bool:
        """Return whether a source may have videos that a plain listing of video files misses."""
        if patterns.is_pattern(source):
            return True
        source_glob = os.path.join(glob.escape(source), "*") if os.path.isdir(source) else source
        paths = glob.glob(source_glob, recursive=True)
        non_video_paths = [path for path in paths if not _is_video_file(path)]
        if not non_video_paths:
            return False
        if source_glob == source and video_search.is_archive(source):
            return False  # the search would unpack the archive, which a check must not do
        video_folders = {os.path.dirname(url) for url in self._urls if _is_video_file(url)}
        return any(
            locations.is_image_file(path) or os.path.isdir(path)
            for path in non_video_paths
            if path not in video_folders and not folders.is_mask_or_result(Path(path))
        )

    def find_nearby_masks(
        self, labelled_numbers: Collection[int], mask_roots: Collection[str]
    ) -> Iterator[ChangedVideo]:
        """Yield the unlabelled videos for which `pack` would now find masks without `--masks`.

        The search may render labels, so a check with a time limit leaves it out.

        Args:
            labelled_numbers: The videos that need no search.
            mask_roots: The mask folders of the labelled videos. If these lie elsewhere, the user
                has decided against the masks near the videos.
        """
        has_mask_options = any(
            choice.pattern or choice.export or choice.ignores_nearby
            for choice in self._mask_choices
        )
        if self._limit.is_set or has_mask_options or len(labelled_numbers) == len(self._urls):
            return
        nearby_mask_paths = self._list_nearby_mask_paths()
        # the root of `clips/cat/masks` is `clips`
        nearby_roots = {
            *nearby_mask_paths,
            *(path.parents[1] for path in nearby_mask_paths if len(path.parents) > 1),
        }
        used_roots = set(map(Path, mask_roots))
        if nearby_mask_paths <= used_roots:  # `video_changes` searches these roots itself
            return
        if not used_roots <= nearby_roots:  # the user has chosen masks from elsewhere
            return
        for source in self._arguments:
            if video_search.is_archive(source):
                continue
            for video in _find_masks(self._discover(source)):
                number = self._number_by_url.get(video.url)
                if number is None or number in labelled_numbers:
                    continue
                if not video.masks or video.has_masks:  # `has_masks`: from a layout, not nearby
                    continue
                if self._load_video(number).video.labels.left_out:
                    continue  # `pack` saw these masks, but --stride or --fps skipped their frames
                yield ChangedVideo(video.name, source, video.masks.list_sources()[:1], masks=None)

    def _list_nearby_mask_paths(self) -> set[Path]:
        """Return the folders and label files near the videos that may hold their masks."""
        local_urls = (url for url in self._urls if "://" not in url)
        # one video file stands for all in its folder
        examples = {
            os.path.dirname(video_url) if _is_video_file(video_url) else video_url: video_url
            for video_url in local_urls
        }
        sources = list_default_sources(map(Path, examples.values()))
        return {path for paths in sources.values() for path in paths}


def _is_video_file(path: str) -> bool:
    """Do the same as `locations.is_video_file` for a local path, in a fraction of the time."""
    return path.lower().endswith(_VIDEO_SUFFIXES)


def _find_masks(videos: Sequence[FoundVideo]) -> list[FoundVideo]:
    """Return `videos` with the masks that `pack` would find without `--masks`; empty on an error.

    Label files are converted to masks in a temporary folder, which is deleted again.
    """
    with tempfile.TemporaryDirectory(prefix="vsodpipe-labels-") as folder, suppress(DataError):
        work = Path(folder, annotation_masks.FOLDER)
        request = MaskRequest(None, work, lambda file: Path(folder, *file.parts[1:]))
        discovery = search.Discovery(
            DatasetFolder("", work, ()), video_search.SilentReporter(), videos
        )
        return discovery.find_masks(request)
    return []
