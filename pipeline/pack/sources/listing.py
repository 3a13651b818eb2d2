"""Listing the videos to pack: paths, URLs, globs, archives, datasets, and lists of files."""

import glob
import hashlib
import os
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache, partial
from itertools import pairwise
from pathlib import Path, PurePosixPath
from urllib.parse import unquote, urlsplit

from vsodpipe.datasets import catalogue, folders, roboflow, select
from vsodpipe.datasets.catalogue import FrameFiles, VideoFiles
from vsodpipe.datasets.importing.data_folder import UNPACKED_FOLDER
from vsodpipe.errors import DataError, MissingFileError, RefusedError, UsageError, few, use_slashes
from vsodpipe.io import archive, images, remote, remote_listing, text
from vsodpipe.io.files import make_read_error
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.io.remote_file import RemoteFile
from vsodpipe.io.video import Location
from vsodpipe.pack.settings import check_video_count
from vsodpipe.pack.sources.scanned import ScannedVideo
from vsodpipe.redaction import redact
from vsodpipe.runtime.progress import Reporter

_QUOTED_CELL = re.compile(r'(?:^|(?<=[,;\t])) *"[^"]*+(?:""[^"]*+)*+"(?=[,;\t]|$)', re.MULTILINE)
_TIME_COLUMN = re.compile(
    r"(time|clip|segment|frame|t)?(start|begin|end|stop)(time(stamp)?|sec(ond)?s?|m?s|frame)?"
)
"""The letters in the name of a column with the start or the end of a segment."""


@dataclass(frozen=True, slots=True)
class ListedVideo:
    """A video file, or a folder of frames."""

    url: str
    """An absolute path or a URL; redacted, it identifies the video in its store.

    For frames that share their folder with other videos, it is the file of the first.
    """
    name: str
    stamp: str | None = None
    """Size and version of the file; None if a worker has to ask for them."""
    frames: tuple[FrameFiles, ...] = ()
    """The files of a folder of frames."""
    masks: tuple[Path, ...] = ()
    """Masks found beside the frames, if they are not matched to them yet."""
    mask_folder: str | None = None
    """Path or URL of the folder with its masks, if they are elsewhere."""
    is_mask_folder_named: bool = True
    """Whether that is in `--masks`, and not just found beside the video."""

    @property
    def has_masks(self) -> bool:
        """Whether masks came with its frames, or are in `--masks`."""
        is_named = self.mask_folder is not None and self.is_mask_folder_named
        return is_named or bool(self.masks) or any(frame.gt for frame in self.frames)


def is_video_argument(name: str) -> bool:
    """Return whether an argument of `pack` names video files, rather than a dataset or manifest."""
    if _is_video_list(name):
        return True
    if name.rstrip("/").endswith(folders.STORE_SUFFIXES):
        return False
    if "://" in name:
        is_plain = name.endswith("/") or remote_listing.has_wildcards(name) or is_video_file(name)
        return is_plain or _is_remote_video_folder(name)
    path = Path(name)
    if path.is_dir():
        if roboflow.list_frames(path):
            return True
        is_dataset = catalogue.has_videos(path) or bool(folders.list_images(path))
        return not is_dataset and select.has_video_files(path, depth=2)
    if path.is_file():
        return is_video_file(name) or archive.is_archive(path)
    return glob.has_magic(name) or is_video_file(name)


def _is_remote_video_folder(url: str) -> bool:
    """Return whether a URL without a slash at its end is a folder with video files."""
    if to_path(url).suffix.lower() in (".json", *text.LIST_SUFFIXES):
        return False
    with suppress(DataError, RefusedError):  # a manifest or a store may be readable all the same
        return any(map(is_video_file, remote_listing.list_folder(url)))
    return False


def find_sources(
    names: Sequence[str], root: Path, reporter: Reporter, skip_bad: bool = False
) -> list[ListedVideo]:
    """Return the videos that `names` stand for, each once; `root` is the data root.

    Dangling links that are named are among them, for the scan to report. With `skip_bad`, so are
    those in folders, and files that are missing.

    Raises UsageError for a name without videos, and for more than `MAX_VIDEOS`.
    """
    sources: list[ListedVideo] = []
    local = []
    missing: list[str] = []
    for name in names:
        if _is_video_list(name):
            rows = _read_rows(name)
            check_video_count(len(sources) + len(rows))
            urls = list(_parse_list(name, rows, reporter))
            _warn_of_segments(name, [row for _, row in rows], urls, reporter)
            sources += map(_make_source, urls)
        elif "://" in name:
            sources += _list_remote(name)
        elif (
            Path(name).is_file()
            and archive.is_archive(Path(name))
            and not _is_in_writable_folder(Path(name))
        ):
            datasets = select.find_at_paths(
                [name], reporter, partial(choose_unpacked_folder, root=root)
            )
            sources += describe_local([video for dataset in datasets for video in dataset.videos])
        else:
            present, absent = _split_off_missing(name, skip_bad)
            local += present
            missing += absent
    matches = sum(len(glob.glob(name, recursive=True)) for name in local if glob.has_magic(name))
    check_video_count(len(sources) + matches)
    if local:
        sources += describe_local(select.find_videos(local, root, reporter).videos)
    sources += (_make_source(os.path.abspath(file)) for file in missing)
    check_video_count(len(sources))
    return list({redact(source.url): source for source in sources}.values())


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


def is_archive(name: str) -> bool:
    """Return whether an argument is or matches an archive, which `find_sources` unpacks."""
    files = map(Path, [name, *(glob.glob(name, recursive=True) if "://" not in name else ())])
    return any(archive.is_archive(file) and file.is_file() for file in files)


def choose_unpacked_folder(file: Path, root: Path) -> Path:
    """Return where to unpack an archive: beside it, or if that is read-only, in the data root."""
    if _is_in_writable_folder(file):
        return file.with_name(f"{file.name}_FILES")
    place = hashlib.sha256(os.fsencode(os.path.abspath(file))).hexdigest()[:8]
    return (root / UNPACKED_FOLDER / f"{file.name}_{place}").absolute()


def _is_in_writable_folder(file: Path) -> bool:
    return os.access(file.absolute().parent, os.W_OK)


def locate_file(url: str, stamp: str) -> Location:
    """Return a video file for the decoder; `stamp` is from `read_stamp`."""
    return RemoteFile.locate(url, stamp) if "://" in url else url


def find_again(videos: Sequence[ScannedVideo]) -> Iterator[ListedVideo]:
    """Yield stored videos as if they were named again, except those whose frames are gone."""

    @cache
    def list_place(place: str) -> dict[str, ListedVideo]:
        with suppress(DataError, UsageError):
            return {v.url: v for v in find_sources([place], Path(), Reporter(quiet=True))}
        return {}

    for video in videos:
        if not video.frames.files:
            yield ListedVideo(video.url, video.name)
            continue
        is_flat = video.frames.total > 1 and os.path.isfile(video.url)
        place = Path(video.url)
        if is_flat:
            is_exported = roboflow.is_exported(place.stem)
            place = roboflow.locate_export(place) if is_exported else place.parents[1]
        listed = list_place(str(place))
        if video.url in listed:
            yield listed[video.url]


def add_dataset_masks(video: ListedVideo) -> ListedVideo:
    """Return a folder of frames with the masks that it has as a video of its dataset, if any."""
    place = catalogue.locate_in_layout(Path(video.url))
    if place is None:
        return video
    frames = tuple(map(_make_absolute, catalogue.read_video(*place).frames))
    is_whole = [frame.img for frame in frames] == [frame.img for frame in video.frames]
    return replace(video, frames=frames, mask_folder=None) if is_whole else video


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


def to_path(name: str) -> PurePosixPath:
    """Return a path or URL as a path, for its names; that of a web server without its query."""
    is_web = name.startswith(("http://", "https://"))
    return PurePosixPath(unquote(urlsplit(name).path) if is_web else use_slashes(name))


def is_video_file(name: str) -> bool:
    """Return whether a path or URL has the name of a video file."""
    path = to_path(name)
    return path.suffix.lower() in images.VIDEO_SUFFIXES and not path.name.startswith(".")


def _make_source(url: str, stamp: str | None = None) -> ListedVideo:
    return ListedVideo(url, to_path(url).stem, stamp)


def _is_video_list(name: str) -> bool:
    """Return whether `name` is a text file that lists videos, not the frames of a manifest.

    Raises UsageError for a list without any row.
    """
    is_list = to_path(name).suffix.lower() in text.LIST_SUFFIXES
    if not is_list or not ("://" in name or Path(name).is_file()):
        return False
    try:
        rows = _read_rows(name)
    except DataError:  # reported when it is read as a manifest
        return False
    if not rows:
        raise UsageError(
            f"{name}: the list is empty. Write the path or URL of a video on each line."
        )
    return any(_find_video(row) for _, row in rows[: text.MAX_HEADER_ROWS + 1])


def _read_rows(name: str) -> list[tuple[int, str]]:
    """Return the number of the first line and the text of each row; cells may have line breaks."""
    content = text.read_text(name, file_names=True)
    # a text has no NUL, so it can stand for the line breaks inside cells
    content = _QUOTED_CELL.sub(lambda cell: cell[0].replace("\n", "\0"), content)
    rows = []
    breaks = 0
    for number, row in text.split_rows(content):
        rows.append((number + breaks, row.replace("\0", " ")))
        breaks += row.count("\0")
    return rows


def _find_video(row: str) -> str | None:
    """Return the video in a row of a list, which may have other columns, such as a class."""
    # a web server's URL may have any of the separators in its query
    if is_video_file(row) and row.startswith(("http://", "https://")):
        return re.split(r"\s", row)[0] if "?" in row else row
    for separator in "\t,;":
        if separator in row or row.startswith(("'", '"')):
            cells = text.split_cells(row, separator)
            if videos := [cell for cell in cells if is_video_file(cell)]:
                return videos[0]
    words = row.split(" ")
    starts = (" ".join(words[:count]) for count in range(len(words), 0, -1))
    return next(filter(is_video_file, starts), None)


def _parse_list(name: str, rows: Sequence[tuple[int, str]], reporter: Reporter) -> Iterator[str]:
    """Yield the videos of a list as URLs or absolute paths; relative ones start at the list."""
    first = next(position for position, (_, row) in enumerate(rows) if _find_video(row))
    if first > 1:
        reporter.say(
            f"note: {name}: the {first} rows above line {rows[first][0]} are read as headers"
        )
    for number, row in rows[first:]:
        video = _find_video(row)
        is_ambiguous = video != row and is_video_file(row)  # `Surf, day 1.mp4`, or `surfing,a.mp4`
        if video is None and re.search(r"[\s,;]", row):
            raise DataError(
                f"{name}: line {number} names no video file. Write the path or URL of one video "
                "on each line; other columns are ignored."
            )
        if video is None or (is_ambiguous and _is_one_name(name, row)):
            video = row
        yield _locate_entry(name, video)


def _warn_of_segments(
    name: str, rows: Sequence[str], urls: Sequence[str], reporter: Reporter
) -> None:
    """Warn if a list seems to name parts of its videos. Its last `rows` have these `urls`."""
    headers = rows[: -len(urls)]
    entries = rows[-len(urls) :]
    cells = (cell for row in headers for cell in re.split(r"[\s,;]+", row))
    times = [cell for cell in cells if _TIME_COLUMN.fullmatch(re.sub("[^a-z]", "", cell.lower()))]
    rows_per_video = Counter(dict(zip(entries, urls, strict=True)).values())
    if times:
        finding = f"the columns {few(times)} are ignored"
    elif all(map(_has_time_span, entries)):
        finding = "its columns that may be start and end times are ignored"
    elif repeated := [to_path(url).name for url, count in rows_per_video.items() if count > 1]:
        finding = f"has different rows for {few(repeated)}"
    else:
        return
    reporter.warn(
        f"{name}: {finding}; each video is packed whole, and once. For segments, cut them into "
        "files first."
    )


def _has_time_span(row: str) -> bool:
    """Return whether a number or a time such as 0:01.5 is followed by a larger one."""
    times = [
        list(map(float, cell.split(":"))) if re.fullmatch(r"(\d+:)*\d+(\.\d+)?", cell) else None
        for cell in re.split(r"[\s,;\"]+", row)
    ]
    return any(start and end and start < end for start, end in pairwise(times))


def _is_one_name(name: str, row: str) -> bool:
    """Return whether a row of the list `name` is the name of one file, despite its separators."""
    url = _locate_entry(name, row)
    return (
        to_path(name).suffix.lower() == ".txt" and "\t" not in row
        if "://" in url
        else os.path.isfile(url)
    )


def _locate_entry(name: str, entry: str) -> str:
    if "://" not in name:
        # as the file system would name these bytes, which differs in an ASCII locale
        path = os.fsdecode(entry.encode(errors="surrogateescape"))
        return entry if "://" in entry else os.path.abspath(Path(name).parent / path)
    if entry.startswith(("file:", "local:")):
        raise DataError(f"{name}: lists the local file {entry}. Copy the list to this machine.")
    # the signature of a list, which may have slashes, is not that of its videos
    folder = (name.partition("?")[0] if remote.is_web_url(name) else name).rpartition("/")[0]
    return entry if "://" in entry else f"{folder}/{entry.lstrip('/')}"


def _list_remote(url: str) -> list[ListedVideo]:
    if not remote_listing.has_wildcards(url) and is_video_file(url):
        return [_make_source(url)]
    if not remote_listing.has_wildcards(url) and to_path(url).suffix.lower() in (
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
        if is_video_file(file)
    ]
    if not sources:
        raise UsageError(f"{url}: no video files there. Check the URL, and quote a glob.")
    return sources


def describe_local(videos: Sequence[VideoFiles]) -> Iterator[ListedVideo]:
    """Yield videos on this machine as the scan takes them."""
    stamps = iter(_stamp_folders([video for video in videos if video.file is None]))
    per_folder = Counter(video.frames[0].img.parent for video in videos if video.frames)
    for video in videos:
        if video.file is not None:
            url = os.path.abspath(video.file)
            yield ListedVideo(url, video.name, read_stamp(url))
            continue
        first = video.frames[0].img
        is_shared = video.is_flat or per_folder[first.parent] > 1 or _is_dealt_out(video)
        has_own_folder = len(video.frames) > 1 and not is_shared
        url = os.path.abspath(first.parent if has_own_folder else first)
        frames = tuple(_make_absolute(frame) for frame in video.frames)
        masks = tuple(mask.absolute() for mask in video.masks)
        yield ListedVideo(url, video.name, next(stamps), frames, masks)


def _is_dealt_out(video: VideoFiles) -> bool:
    return len({frame.img.parent for frame in video.frames}) > 1


def _stamp_folders(videos: Sequence[VideoFiles]) -> list[str]:
    """Return the fingerprint of the frames of each video."""
    try:
        return compute_fingerprints({str(n): f.img for n, f in enumerate(v.frames)} for v in videos)
    except DataError:
        if len(videos) == 1:
            return ["unreadable"]  # the scan says why, or skips it
        return [stamp for video in videos for stamp in _stamp_folders([video])]


def _make_absolute(frame: FrameFiles) -> FrameFiles:
    """Return the files of a frame for workers in another folder, without its flow."""
    files = {kind: file.absolute() for kind, file in frame.files().items() if kind != "flow"}
    return FrameFiles.from_files(frame.name, files)
