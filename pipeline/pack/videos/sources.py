"""Listing the videos to pack: paths, URLs, globs, archives, datasets, and lists of files."""

import glob
import os
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Any
from urllib.parse import unquote, urlsplit

from vsodpipe.datasets import catalogue, folders, select
from vsodpipe.datasets.catalogue import FrameFiles, VideoFiles
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io import archive, images, remote
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.io.text import read_text
from vsodpipe.pack.videos.settings import MAX_VIDEOS
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.cache import retry

_VERSION_KEYS = ("ETag", "etag", "generation", "LastModified", "last_modified", "mtime", "created")
"""What file systems call the version of a file, the most telling first."""


@dataclass(frozen=True, slots=True)
class VideoSource:
    """A video file, or a folder of frames."""

    url: str
    """An absolute path or a URL; it identifies the video in its store."""
    name: str
    stamp: str | None = None
    """Size and version of the file; None if a worker has to ask for them."""
    frames: tuple[FrameFiles, ...] = ()
    """The files of a folder of frames."""
    masks: tuple[Path, ...] = ()
    """Masks found beside the frames, if they are not matched to them yet."""


def is_video_argument(name: str) -> bool:
    """Return whether an argument of `pack` names video files, rather than a dataset or manifest."""
    if _is_video_list(name):
        return True
    if "://" in name:
        return name.endswith("/") or _has_wildcards(name) or _is_video_file(name)
    path = Path(name)
    if path.is_dir():
        is_dataset = catalogue.layout_of(path) is not None or bool(folders.list_images(path))
        return not is_dataset and any(
            _is_video_file(str(file)) for file in folders.list_entries(path)
        )
    if path.is_file():
        return _is_video_file(name) or archive.is_archive(path)
    return glob.has_magic(name) or _is_video_file(name)


def find_sources(names: Sequence[str], root: Path, reporter: Reporter) -> list[VideoSource]:
    """Return the videos that `names` stand for, each once; `root` is the data root.

    Raises UsageError for a name without videos, and for more than `MAX_VIDEOS`.
    """
    sources: list[VideoSource] = []
    local = []
    for name in names:
        if _is_video_list(name):
            sources += map(_make_source, _read_list(name))
        elif "://" in name:
            sources += _list_remote(name)
        else:
            local.append(name)
    matches = sum(len(glob.glob(name, recursive=True)) for name in local if glob.has_magic(name))
    check_count(len(sources) + matches)
    if local:
        sources += _describe_local(select.find_videos(local, root, reporter).videos)
    check_count(len(sources))
    return list({source.url: source for source in sources}.values())


def check_count(videos: int) -> None:
    """Raise UsageError for more videos than a store may hold."""
    if videos > MAX_VIDEOS:
        raise UsageError(
            f"{videos} videos: a store holds {MAX_VIDEOS} at most. Pack them into several stores; "
            "VideoDataset takes a list."
        )


def read_stamp(url: str) -> str:
    """Return size and version of a file. Raises DataError if there is none."""
    try:
        if "://" not in url:
            status = os.stat(url)
            return f"{status.st_size} {status.st_mtime_ns}"
        system, path = remote.open_filesystem(url)
        system.invalidate_cache(path)
        return make_stamp(system.info(path))
    except FileNotFoundError as error:
        raise DataError(f"{url}: no such video file. Check the path or URL.") from error


def make_stamp(info: Mapping[str, Any]) -> str:
    """Return `SIZE VERSION` from what fsspec knows about a file."""
    return f"{info.get('size') or 0} {next((info[k] for k in _VERSION_KEYS if info.get(k)), '')}"


def list_files(url: str, pattern: str = "") -> dict[str, str]:
    """Return URL and stamp of the files in a folder, or of those that match a glob `pattern`."""
    system, path = remote.open_filesystem(url)
    system.invalidate_cache()
    try:
        if pattern:
            infos = list(system.glob(path, detail=True).values())
        else:
            infos = system.ls(path, detail=True)
    except (FileNotFoundError, NotADirectoryError):
        return {}
    finally:  # later reads must see the files as they are then
        system.invalidate_cache()
    files = sorted((i for i in infos if i["type"] != "directory"), key=_order_naturally)
    name_url = system.unstrip_protocol if "://" in url else str
    return {name_url(info["name"]): make_stamp(info) for info in files}


def _order_naturally(info: Mapping[str, Any]) -> list[tuple[int, str]]:
    return images.natural_key(info["name"])


def _to_path(name: str) -> PurePosixPath:
    is_web = name.startswith(("http://", "https://"))
    return PurePosixPath(unquote(urlsplit(name).path) if is_web else name)


def _has_wildcards(url: str) -> bool:
    is_web = url.startswith(("http://", "https://"))
    return "*" in urlsplit(url).path if is_web else glob.has_magic(url)


def _is_video_file(name: str) -> bool:
    path = _to_path(name)
    return path.suffix.lower() in images.VIDEO_SUFFIXES and not path.name.startswith(".")


def _make_source(url: str, stamp: str | None = None) -> VideoSource:
    return VideoSource(url, _to_path(url).stem, stamp)


def _is_video_list(name: str) -> bool:
    """Return whether `name` is a text file that lists videos, not the frames of a manifest."""
    if _to_path(name).suffix.lower() != ".txt" or not ("://" in name or Path(name).is_file()):
        return False
    try:
        return _is_video_file(next(_read_list(name), ""))
    except DataError:  # reported when it is read as a manifest
        return False


def _read_list(name: str) -> Iterator[str]:
    """Yield the lines of a list as URLs or absolute paths; relative ones start at the list."""
    for line in map(str.strip, read_text(name, file_names=True).splitlines()):
        if not line or line.startswith("#"):
            continue
        if "://" in name and "://" not in line:
            yield f"{name.rpartition('/')[0]}/{line.lstrip('/')}"
        elif "://" in name and line.startswith(("file:", "local:")):
            raise DataError(f"{name}: lists the local file {line}. Copy the list to this machine.")
        else:
            yield line if "://" in line else os.path.abspath(Path(name).parent / line)


def _list_remote(url: str) -> list[VideoSource]:
    if not _has_wildcards(url) and _is_video_file(url):
        return [_make_source(url)]
    if not _has_wildcards(url) and _to_path(url).suffix.lower() in (".zip", ".tar", ".gz", ".tgz"):
        raise UsageError(f"{url}: archives are read from a disk only. Download it first.")
    files = retry(lambda: list_files(url, url if _has_wildcards(url) else ""), url)
    sources = [_make_source(file, stamp) for file, stamp in files.items() if _is_video_file(file)]
    if not sources:
        raise UsageError(f"{url}: no video files there. Check the URL, and quote a glob.")
    return sources


def _describe_local(videos: Sequence[VideoFiles]) -> Iterator[VideoSource]:
    folders_of_frames = [video for video in videos if video.file is None]
    stamps = iter(
        compute_fingerprints(
            {str(n): f.img for n, f in enumerate(v.frames)} for v in folders_of_frames
        )
    )
    for video in videos:
        if video.file is not None:
            url = os.path.abspath(video.file)
            yield VideoSource(url, video.name, read_stamp(url))
            continue
        first = video.frames[0].img
        url = os.path.abspath(first.parent if len(video.frames) > 1 else first)
        frames = tuple(_make_absolute(frame) for frame in video.frames)
        masks = tuple(mask.absolute() for mask in video.masks)
        yield VideoSource(url, video.name, next(stamps), frames, masks)


def _make_absolute(frame: FrameFiles) -> FrameFiles:
    """Return the files of a frame for workers in another folder, without its flow."""
    gt, depth, thermal = (f and f.absolute() for f in (frame.gt, frame.depth, frame.thermal))
    return FrameFiles(frame.name, frame.img.absolute(), gt, None, depth, thermal)
