"""Find what a user names: the entry to discovery for `import`, `pack`, `flow` and `predict`.

discovery = discover_videos(["clips"], root, reporter)
discovery.dataset                                     the videos with the places of their flow
discovery.find_masks(request)                         the videos with their masks
"""

import glob
import hashlib
import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import cached_property, partial
from pathlib import Path

from vsodpipe.datasets.catalogue import Dataset
from vsodpipe.datasets.discovery import (
    advice,
    found,
    local_videos,
    mask_patterns,
    patterns,
    video_lists,
    video_patterns,
)
from vsodpipe.datasets.discovery.footage import Footage
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.discovery.locations import is_video_file, to_path
from vsodpipe.datasets.discovery.map_folders import MapFolder
from vsodpipe.datasets.discovery.mask_finder import MaskFinder
from vsodpipe.datasets.discovery.mask_source import MaskRequest
from vsodpipe.datasets.importing.annotations import annotation_masks, label_files, yolo
from vsodpipe.datasets.importing.data_folder import UNPACKED_FOLDER
from vsodpipe.datasets.naming import folders
from vsodpipe.datasets.user_maps import MapName
from vsodpipe.errors import DataError, UsageError, few
from vsodpipe.io import archive, images
from vsodpipe.io.files import shorten_location
from vsodpipe.io.remote import url_listing
from vsodpipe.redaction import redact
from vsodpipe.runtime.progress import Reporter

_MASK_SUFFIXES = {
    *images.IMAGE_SUFFIXES,
    *annotation_masks.LABEL_SUFFIXES,
    *annotation_masks.ARRAY_SUFFIXES,
    yolo.SUFFIX,
}


@dataclass(frozen=True)
class ImportRules:
    """For `import`: every name is a path, and no video is renamed to tell it from a namesake."""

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


@dataclass(frozen=True)
class Discovery:
    """The videos that the user has named."""

    dataset: Dataset
    """The videos that were found on this machine."""
    reporter: Reporter
    listed: Sequence[FoundVideo] = ()
    """The videos of lists, URLs and read-only archives."""
    missing: Sequence[FoundVideo] = ()
    """Video files that are named but not there, such as dangling links."""
    may_be_part: bool = True
    """See `MaskFinder`."""

    @cached_property
    def videos(self) -> list[FoundVideo]:
        """All videos, each once, with only the masks that are a part of a known layout."""
        videos = (*self.listed, *found.describe_local(self.dataset.videos), *self.missing)
        return list({redact(video.url): video for video in videos}.values())

    @cached_property
    def _footage(self) -> Footage:
        return Footage(self.videos)

    def find_masks(self, request: MaskRequest) -> list[FoundVideo]:
        """Return the videos with their masks, and warn of names that can be read in two ways.

        Raises DataError if the request names a source without masks of these videos.
        """
        source = request.source
        if source is not None and patterns.is_pattern(source):
            pattern = patterns.PathPattern(source)
            request = replace(request, source=pattern.text)
            masks = mask_patterns.find_masks(pattern, self._footage, request, self.reporter)
        else:
            request = replace(request, source=source and _locate_masks(source))
            finder = MaskFinder(self._footage, request, self.reporter, may_be_part=self.may_be_part)
            masks = finder.find_masks()
        if request.source is not None and request.is_required and not masks:
            raise self._make_no_masks_error(request.source)
        videos = [replace(v, masks=masks[v.url]) if v.url in masks else v for v in self.videos]
        for doubt in advice.list_doubts(videos):
            self.reporter.warn(doubt)
        return videos

    def find_map(self, name: MapName, source: Path) -> MapFolder:
        """Return the files of a `--map` for each video. Raises DataError if there are none."""
        by_name = {video.name: video for video in self.videos}
        aliases = {video.name: self._footage.aliases[video.url] for video in self.videos}
        folder = MapFolder(name, source, aliases, lambda v: [f.name for f in by_name[v].frames])
        folder.require_files(self.reporter)
        return folder

    def _make_no_masks_error(self, source: str) -> DataError:
        if patterns.is_pattern(source):
            return DataError(
                f"{shorten_location(source)}: no masks found in its files; "
                f"{label_files.OTHER_FORMAT_REMEDY}."
            )
        if "://" in source:
            remedy = " Exports of labelling tools have to be on this machine."
        else:
            remedy = folders.suggest_conversion(Path(source))
            names = {*self._footage.by_alias, *self._footage.neighbours}
            if pattern := advice.propose_for_files(Path(source), names, _MASK_SUFFIXES):
                remedy += f" A pattern can name other files: --masks {pattern}"
        return DataError(
            f"{shorten_location(source)}: no masks found. Expected a folder of images for each "
            f"video ({few([video.name for video in self.videos])}), the images of the only video, "
            f"or the export of a labelling tool with polygons or masks of these videos.{remedy}"
        )


def discover_videos(
    names: Sequence[str],
    root: Path,
    reporter: Reporter,
    rules: ImportRules | PackRules | None = None,
    *,
    takes_frame_lists: bool = False,
) -> Discovery:
    """Return the videos of `names`: datasets of the data root `root`, paths, globs and patterns.

    With `takes_frame_lists`, a list of frames stands for its whole videos. Raises UsageError or
    DataError for a name without videos.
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
    listed: list[FoundVideo] = []
    local: list[str] = []
    missing: list[FoundVideo] = []
    for name in names:
        if patterns.is_pattern(name) and "://" in name:
            listed += video_patterns.find_remote_videos(patterns.PathPattern(name), reporter)
        elif patterns.is_pattern(name):
            local.append(name)
        elif video_lists.is_video_list(name):
            urls = video_lists.read_videos(name, reporter, rules.check_count)
            listed += map(found.describe_file, urls)
        elif "://" in name:
            listed += _list_remote(name)
        elif not _is_in_writable_folder(Path(name)) and archive.is_archive(Path(name)):
            unpacked = partial(choose_unpacked_folder, root=root)
            datasets = local_videos.find_at_paths([name], reporter, unpacked)
            listed += found.describe_local([v for dataset in datasets for v in dataset.videos])
        else:
            present, absent = _split_off_missing(name, rules.skip_bad)
            local += present
            missing += (found.describe_file(os.path.abspath(file)) for file in absent)
    matches = sum(len(glob.glob(name, recursive=True)) for name in local if glob.has_magic(name))
    rules.check_count(len(listed) + matches)
    dataset = local_videos.find_videos(local, root, reporter) if local else Dataset("", root, ())
    rules.check_count(len(listed) + len(dataset.videos) + len(missing))
    return Discovery(dataset, reporter, listed, missing)


def _locate_masks(source: str) -> str:
    """Return `--masks` as an absolute path or a URL. Raises DataError if there is no such path."""
    if "://" in source:
        return source.rstrip("/")
    if not os.path.exists(source):
        raise DataError(f"--masks {source}: no such file or folder. Check the path.")
    return str(Path(source).absolute())


def _split_off_missing(name: str, skip_bad: bool) -> tuple[list[str], list[str]]:
    """Return what a local argument names that is there, and the video files that are not."""

    def is_missing(file: str) -> bool:
        return is_video_file(file) and not os.path.exists(file)

    if os.path.isdir(name):
        entries = folders.list_entries(Path(name)) if skip_bad else []
        entries += [path for entry in entries for path in folders.list_entries(entry)]
        return [name], sorted(filter(is_missing, map(str, entries)))
    if glob.has_magic(name) and not os.path.lexists(name):
        matches = sorted(glob.glob(name, recursive=True), key=images.natural_key)
        if dangling := list(filter(is_missing, matches)):
            others = (file for file in matches if not folders.is_mask_or_result(Path(file)))
            return [file for file in others if not is_missing(file)], dangling
    elif is_missing(name) and (skip_bad or os.path.islink(name)):
        return [], [name]
    return [name], []


def choose_unpacked_folder(file: Path, root: Path) -> Path:
    """Return where to unpack an archive: beside it, or if that is read-only, in the data root."""
    if _is_in_writable_folder(file):
        return file.with_name(f"{file.name}_FILES")
    digest = hashlib.sha256(os.fsencode(os.path.abspath(file))).hexdigest()[:8]
    return (root / UNPACKED_FOLDER / f"{file.name}_{digest}").absolute()


def _is_in_writable_folder(file: Path) -> bool:
    return os.access(file.absolute().parent, os.W_OK)


def _list_remote(url: str) -> list[FoundVideo]:
    if not url_listing.has_wildcards(url) and is_video_file(url):
        return [found.describe_file(url)]
    if not url_listing.has_wildcards(url) and to_path(url).suffix.lower() in (
        ".zip",
        ".tar",
        ".gz",
        ".tgz",
    ):
        raise UsageError(f"{url}: archives are read from a disk only. Download it first.")
    is_glob = url_listing.has_wildcards(url)
    files = (url_listing.match_files if is_glob else url_listing.list_folder)(url)
    sources = [
        found.describe_file(file, status.stamp if (status := files[file]) else None)
        for file in sorted(files, key=images.natural_key)
        if is_video_file(file)
    ]
    if not sources:
        raise UsageError(f"{url}: no video files there. Check the URL, and quote a glob.")
    return sources
