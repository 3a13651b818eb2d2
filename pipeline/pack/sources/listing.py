"""Listing the videos to pack: paths, URLs, globs, archives, datasets, and lists of files."""

import glob
import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from urllib.parse import unquote, urlsplit

from vsodpipe.datasets import catalogue, folders, select
from vsodpipe.datasets.catalogue import FrameFiles, VideoFiles
from vsodpipe.errors import DataError, MissingFileError, UsageError
from vsodpipe.io import archive, images, remote, remote_listing
from vsodpipe.io.files import make_read_error
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.io.remote_file import RemoteFile
from vsodpipe.io.text import read_text
from vsodpipe.io.video import Location
from vsodpipe.pack.settings import check_video_count
from vsodpipe.pack.sources.scanned import ScannedVideo
from vsodpipe.runtime.progress import Reporter


@dataclass(frozen=True, slots=True)
class ListedVideo:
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
        return name.endswith("/") or remote_listing.has_wildcards(name) or _is_video_file(name)
    path = Path(name)
    if path.is_dir():
        is_dataset = catalogue.has_videos(path) or bool(folders.list_images(path))
        return not is_dataset and any(
            _is_video_file(str(file)) for file in folders.list_entries(path)
        )
    if path.is_file():
        return _is_video_file(name) or archive.is_archive(path)
    return glob.has_magic(name) or _is_video_file(name)


def find_sources(names: Sequence[str], root: Path, reporter: Reporter) -> list[ListedVideo]:
    """Return the videos that `names` stand for, each once; `root` is the data root.

    Raises UsageError for a name without videos, and for more than `MAX_VIDEOS`.
    """
    sources: list[ListedVideo] = []
    local = []
    for name in names:
        if _is_video_list(name):
            sources += map(_make_source, _read_list(name))
        elif "://" in name:
            sources += _list_remote(name)
        else:
            local.append(name)
    matches = sum(len(glob.glob(name, recursive=True)) for name in local if glob.has_magic(name))
    check_video_count(len(sources) + matches)
    if local:
        sources += _describe_local(select.find_videos(local, root, reporter).videos)
    check_video_count(len(sources))
    return list({source.url: source for source in sources}.values())


def locate_file(url: str, stamp: str) -> Location:
    """Return a video file for the decoder; `stamp` is from `read_stamp`."""
    return RemoteFile.locate(url, stamp) if "://" in url else url


def find_again(video: ScannedVideo) -> ListedVideo | None:
    """Return a stored video as if it were named again; None if its frames are gone."""
    if not video.frames.files:
        return ListedVideo(video.url, video.name)
    with suppress(DataError, UsageError):
        (listed,) = find_sources([video.url], Path(), Reporter(quiet=True))
        return listed
    return None


def read_stamp(url: str) -> str:
    """Return size and version of a file. Raises DataError if there is none."""
    try:
        if "://" in url:
            return remote.read_status(url).stamp
        status = os.stat(url)
    except (FileNotFoundError, MissingFileError) as error:
        raise DataError(f"{url}: no such video file. Check the path or URL.") from error
    except OSError as error:
        raise make_read_error(url, error) from error
    return f"{status.st_size} {status.st_mtime_ns}"


def list_files(folder: str) -> dict[str, str]:
    """Return path or URL and stamp of the files in a folder; none if there is no such folder."""
    if "://" not in folder:
        paths = folders.list_entries(Path(folder))
        stamps = {str(path): read_stamp(str(path)) for path in paths if path.is_file()}
    else:
        files = remote_listing.list_folder(folder).items()
        stamps = {url: status.stamp if status else read_stamp(url) for url, status in files}
    return {url: stamps[url] for url in sorted(stamps, key=images.natural_key)}


def _to_path(name: str) -> PurePosixPath:
    is_web = name.startswith(("http://", "https://"))
    return PurePosixPath(unquote(urlsplit(name).path) if is_web else name)


def _is_video_file(name: str) -> bool:
    path = _to_path(name)
    return path.suffix.lower() in images.VIDEO_SUFFIXES and not path.name.startswith(".")


def _make_source(url: str, stamp: str | None = None) -> ListedVideo:
    return ListedVideo(url, _to_path(url).stem, stamp)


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


def _list_remote(url: str) -> list[ListedVideo]:
    if not remote_listing.has_wildcards(url) and _is_video_file(url):
        return [_make_source(url)]
    if not remote_listing.has_wildcards(url) and _to_path(url).suffix.lower() in (
        ".zip",
        ".tar",
        ".gz",
        ".tgz",
    ):
        raise UsageError(f"{url}: archives are read from a disk only. Download it first.")
    is_glob = remote_listing.has_wildcards(url)
    files = (remote_listing.match_files if is_glob else remote_listing.list_folder)(url)
    sources = [
        _make_source(file, status.stamp if (status := files[file]) else None)
        for file in sorted(files, key=images.natural_key)
        if _is_video_file(file)
    ]
    if not sources:
        raise UsageError(f"{url}: no video files there. Check the URL, and quote a glob.")
    return sources


def _describe_local(videos: Sequence[VideoFiles]) -> Iterator[ListedVideo]:
    folders_of_frames = [video for video in videos if video.file is None]
    stamps = iter(
        compute_fingerprints(
            {str(n): f.img for n, f in enumerate(v.frames)} for v in folders_of_frames
        )
    )
    for video in videos:
        if video.file is not None:
            url = os.path.abspath(video.file)
            yield ListedVideo(url, video.name, read_stamp(url))
            continue
        first = video.frames[0].img
        url = os.path.abspath(first.parent if len(video.frames) > 1 else first)
        frames = tuple(_make_absolute(frame) for frame in video.frames)
        masks = tuple(mask.absolute() for mask in video.masks)
        yield ListedVideo(url, video.name, next(stamps), frames, masks)


def _make_absolute(frame: FrameFiles) -> FrameFiles:
    """Return the files of a frame for workers in another folder, without its flow."""
    gt, depth, thermal = (f and f.absolute() for f in (frame.gt, frame.depth, frame.thermal))
    return FrameFiles(frame.name, frame.img.absolute(), gt, None, depth, thermal)
