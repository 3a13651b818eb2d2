"""Find the videos and masks that a user names, for `import`, `pack`, `flow` and `predict`.

    discovery = discover_videos(["clips"], root, reporter)
    discovery.dataset                # the local videos, with their flow folders
    discovery.find_masks(request)    # all videos with their masks; `peek_masks` only looks

`ImportRules` and `PackRules` say which kinds of names these two commands accept.
"""

import glob
import hashlib
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import cache, cached_property, partial
from pathlib import Path
from tempfile import TemporaryDirectory

from vsodpipe import record_files
from vsodpipe.datasets import source_paths
from vsodpipe.datasets.discovery import (
    advice,
    found,
    grouping,
    local_videos,
    mask_patterns,
    patterns,
    video_lists,
    video_patterns,
)
from vsodpipe.datasets.discovery.default_sources import list_default_sources, read_default_sources
from vsodpipe.datasets.discovery.found import Convention, FileSet, FoundVideo
from vsodpipe.datasets.discovery.locations import is_video_file, to_path
from vsodpipe.datasets.discovery.map_folders import MapFolder
from vsodpipe.datasets.discovery.mask_source import MaskRequest, MaskSource
from vsodpipe.datasets.discovery.video_names import VideoNames
from vsodpipe.datasets.file_model import DatasetFolder
from vsodpipe.datasets.importing.annotations import annotation_masks
from vsodpipe.datasets.naming import folders
from vsodpipe.datasets.user_maps import MapName
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io import archive, images
from vsodpipe.io.remote import url_listing
from vsodpipe.redaction import redact
from vsodpipe.runtime.progress import Reporter

NOTHING_LOCAL = DatasetFolder("", Path(), ())
"""The `dataset` of a `Discovery` that has only listed videos."""


@dataclass(frozen=True)
class ImportRules:
    """For `import`: every name is a path."""

    work: Path
    """The folder into which archives are unpacked."""
    force: bool = False
    """Whether archives are unpacked again."""


@dataclass(frozen=True)
class PackRules:
    """For `pack`: names may also be URLs, and lists of video files."""

    check_count: Callable[[int], None]
    """Raises an error for too many videos, before the slow steps."""
    skip_bad: bool = False
    """Whether missing video files are returned, for the command to report and skip them."""
    has_segments: bool = False
    """Whether the command reads a table of segments, so that times in a list need no warning."""


@dataclass(frozen=True)
class Discovery:
    """The videos that the user has named."""

    dataset: DatasetFolder
    """The videos that were found on this machine."""
    reporter: Reporter
    listed: Sequence[FoundVideo] = ()
    """The videos of lists, URLs and read-only archives."""
    missing: Sequence[FoundVideo] = ()
    """Video files that are named but not there, such as dangling links."""
    may_be_part: bool = True
    """Whether the videos may be a subset of a collection, so nearby masks may be of others."""
    absent_paths: Sequence[str] = ()
    """The paths of the videos that earlier commands have found, and that are gone."""

    @cached_property
    def videos(self) -> list[FoundVideo]:
        """All videos, without duplicates.

        They only have masks if a standard layout, such as VIDEO/GT, gives them; see `find_masks`.
        """
        videos = (*self.listed, *found.dataset_to_found_videos(self.dataset.videos), *self.missing)
        return list({redact(video.url): video for video in videos}.values())

    @cached_property
    def _names(self) -> VideoNames:
        return VideoNames.from_videos(self.videos, self.absent_paths)

    def select_videos(self, videos: Sequence[FoundVideo]) -> Discovery:
        """Return some of the videos, as if the others did not exist."""
        return Discovery(NOTHING_LOCAL, self.reporter, videos, may_be_part=False)

    def find_masks(self, request: MaskRequest) -> list[FoundVideo]:
        """Return the videos with their masks, and warn of frames that may be of other videos.

        Raises DataError if the request names a source without masks of these videos, or if the
        folders of a source can be read in two ways.
        """
        videos = self._add_masks(request)
        for doubt in grouping.list_warnings(videos):
            self.reporter.warn(doubt)
        return videos

    @contextmanager
    def peek_masks(
        self,
        source: str | None,
        classes: Sequence[str] = (),
        conventions: Mapping[Convention, str] = {},
    ) -> Iterator[list[FoundVideo]]:
        """Yield the videos with their masks as `find_masks` would, but print and keep nothing.

        The arguments are those of `MaskRequest`. Masks that are unpacked, or rendered from labels,
        exist only within the block.
        """
        with TemporaryDirectory(prefix="vsodpipe-labels-") as folder:
            request = MaskRequest(
                source,
                Path(folder, annotation_masks.FOLDER),
                lambda file: Path(folder, *file.parts[1:]),
                classes,
                is_required=False,
                conventions=conventions,
            )
            yield replace(self, reporter=advice.TrialReporter())._add_masks(request)

    def _add_masks(self, request: MaskRequest) -> list[FoundVideo]:
        source = request.source
        if source is None:
            masks = read_default_sources(
                self.videos, self._names, request, self.reporter, self.may_be_part
            )
        elif patterns.is_pattern(source):
            pattern = patterns.PathPattern(source)
            request = replace(request, source=pattern.text)
            masks = mask_patterns.find_masks(
                pattern, self.videos, self._names, request, self.reporter
            )
        else:
            source = _locate_masks(source)
            request = replace(request, source=source)
            masks = self._read_named_source(source, request)
        if request.source is not None and request.is_required and not masks:
            raise mask_patterns.make_no_masks_error(self.videos, self._names, request)
        searched = self._list_searched([v for v in self.videos if v.url not in masks], source)
        return [
            replace(video, masks=masks[video.url])
            if video.url in masks
            else replace(video, searched=searched.get(video.url, ()))
            for video in self.videos
        ]

    @staticmethod
    def _list_searched(
        videos: Sequence[FoundVideo], source: str | None
    ) -> dict[str, tuple[str, ...]]:
        """Return `FoundVideo.searched` by the URLs of some `videos` without masks."""
        videos = [video for video in videos if not video.has_masks]
        local = [video.path for video in videos if "://" not in video.url]
        near = {} if source else list_default_sources(local)
        has_files = cache(lambda path: "://" not in path and source_paths.has_any_file(path))
        resolve = cache(found.resolve_location)
        paths = {v.url: [source] if source else map(str, near.get(v.path, ())) for v in videos}
        return {url: tuple(map(resolve, filter(has_files, paths[url]))) for url in paths}

    def _read_named_source(self, path: str, request: MaskRequest) -> dict[str, FileSet]:
        source = MaskSource(path, self.videos, self._names, request, self.reporter)
        owner = self.videos[0].url if len(self.videos) == 1 else ""
        return source.assign_roboflow_masks() or source.assign(owner)

    def find_map(
        self,
        name: MapName,
        source: Path,
        conventions: Mapping[Convention, str] = {},
        *,
        is_required: bool = True,
    ) -> MapFolder:
        """Return the files of a `--map` by the name of their video. Raises DataError."""
        by_url = {video.url: video for video in self.videos}
        recorded = found.recall_folders(conventions, str(source))
        folder = MapFolder(
            name, source, self._names, lambda url: [f.name for f in by_url[url].frames], recorded
        )
        if is_required:
            folder.require_files(self.reporter)
        folder.files = {by_url[url].name: files for url, files in folder.files.items()}
        return folder


def discover_videos(
    names: Sequence[str],
    root: Path,
    reporter: Reporter,
    rules: ImportRules | PackRules | None = None,
    *,
    takes_frame_lists: bool = False,
) -> Discovery:
    """Find the named videos. Raises UsageError or DataError for a name without videos.

    Args:
        names: Datasets of the data root, paths, globs and patterns.
        root: The data root.
        reporter: Receives notes on what was assumed or left out.
        rules: The special rules of `import` or `pack`; None for other commands.
        takes_frame_lists: Also accept txt lists of frames. Their videos are returned with all
            frames. Only applies without `rules`.
    """
    if isinstance(rules, PackRules):
        return _discover_for_pack(names, root, reporter, rules)
    if isinstance(rules, ImportRules):
        dataset = local_videos.find_for_import(
            names, reporter, lambda file: rules.work / archive.strip_suffixes(file), rules.force
        )
        return Discovery(dataset, reporter, may_be_part=False)
    dataset = local_videos.find_videos(names, root, reporter, takes_lists=takes_frame_lists)
    return Discovery(dataset, reporter)


def _discover_for_pack(
    names: Sequence[str], root: Path, reporter: Reporter, rules: PackRules
) -> Discovery:
    """Find videos for `pack`, which also takes URLs, video lists and read-only archives."""
    listed_videos: list[FoundVideo] = []
    local_names: list[str] = []
    missing_videos: list[FoundVideo] = []
    for name in names:
        if patterns.is_pattern(name) and "://" in name:
            listed_videos += video_patterns.find_remote_videos(patterns.PathPattern(name), reporter)
        elif patterns.is_pattern(name):
            local_names.append(name)
        elif video_lists.is_video_list(name):
            urls = video_lists.read_videos(name, reporter, rules.check_count, rules.has_segments)
            listed_videos += map(found.make_found_video, urls)
        elif "://" in name:
            listed_videos += _list_remote(name)
        elif not _is_in_writable_folder(Path(name)) and archive.is_archive(Path(name)):
            locate_unpacked = partial(choose_unpacked_folder, root=root)
            datasets = local_videos.find_at_paths([name], reporter, locate_unpacked)
            listed_videos += found.dataset_to_found_videos(
                [v for dataset in datasets for v in dataset.videos]
            )
        else:
            existing_names, missing_files = _split_off_missing(name, rules.skip_bad)
            local_names += existing_names
            missing_videos += (
                found.make_found_video(os.path.abspath(file)) for file in missing_files
            )

    # Check an estimate of the count before the slow search, and the exact count after it.
    glob_count = sum(
        len(glob.glob(name, recursive=True)) for name in local_names if glob.has_magic(name)
    )
    rules.check_count(len(listed_videos) + glob_count)
    dataset = (
        local_videos.find_videos(local_names, root, reporter)
        if local_names
        else DatasetFolder("", root, ())
    )
    rules.check_count(len(listed_videos) + len(dataset.videos) + len(missing_videos))
    return Discovery(dataset, reporter, listed_videos, missing_videos)


def _locate_masks(source: str) -> str:
    """Return `--masks` as an absolute path or a URL. Raises DataError if there is no such path."""
    if "://" in source:
        return source.rstrip("/")
    if not os.path.exists(source):
        raise DataError(f"--masks {source}: no such file or folder. Check the path.")
    return str(Path(source).absolute())


def _split_off_missing(name: str, skip_bad: bool) -> tuple[list[str], list[str]]:
    """Separate missing video files, such as dangling links, from a local path or glob.

    Dangling links that are named directly or by a glob are always separated. With `skip_bad`, so
    are a path that does not exist, and dangling links in the top two levels of a folder.

    Returns:
        The paths or globs to search for videos, and the missing video files.
    """

    def is_missing(file: str) -> bool:
        return is_video_file(file) and not os.path.exists(file)

    if os.path.isdir(name):
        entries = folders.list_entries(Path(name)) if skip_bad else []
        entries += [path for entry in entries for path in folders.list_entries(entry)]
        return [name], sorted(filter(is_missing, map(str, entries)))
    if glob.has_magic(name) and not os.path.lexists(name):
        matches = sorted(glob.glob(name, recursive=True), key=images.natural_key)
        if dangling_links := list(filter(is_missing, matches)):
            candidates = (file for file in matches if not folders.is_mask_or_result(Path(file)))
            return [file for file in candidates if not is_missing(file)], dangling_links
    elif is_missing(name) and (skip_bad or os.path.islink(name)):
        return [], [name]
    return [name], []


def choose_unpacked_folder(file: Path, root: Path) -> Path:
    """Return where to unpack an archive: beside it, or if that is read-only, in the data root."""
    if _is_in_writable_folder(file):
        return archive.locate_unpacked(file)
    digest = hashlib.sha256(os.fsencode(os.path.abspath(file))).hexdigest()[:8]
    return (root / record_files.SOURCES_FOLDER / f"{file.name}_{digest}").absolute()


def _is_in_writable_folder(file: Path) -> bool:
    return os.access(file.absolute().parent, os.W_OK)


def _list_remote(url: str) -> list[FoundVideo]:
    """Return the videos at the URL of a file, folder or glob. Raises UsageError for none."""
    if url_listing.has_wildcards(url):
        files = url_listing.match_files(url)
    elif is_video_file(url):
        return [found.make_found_video(url)]
    elif to_path(url).suffix.lower() in (".zip", ".tar", ".gz", ".tgz"):
        raise UsageError(f"{url}: archives are read from a disk only. Download it first.")
    else:
        files = url_listing.list_folder(url)
    videos = []
    for file in sorted(files, key=images.natural_key):
        if is_video_file(file):
            status = files[file]
            videos.append(found.make_found_video(file, status.stamp if status else None))
    if not videos:
        raise UsageError(f"{url}: no video files there. Check the URL, and quote a glob.")
    return videos
