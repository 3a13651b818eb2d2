"""Helpers that treat local paths and URLs alike: file names, folder listings and stamps.

A stamp is a file's size and version (locally, its modification time) as text. Commands compare
stamps to notice that a video or mask has changed.
"""

import glob
import os
import re
import stat
from pathlib import Path, PurePosixPath
from urllib.parse import unquote, urlsplit

from vsodpipe.datasets.naming import file_tree, folders
from vsodpipe.errors import DataError, MissingFileError, use_slashes
from vsodpipe.io import images, remote
from vsodpipe.io.files import make_read_error
from vsodpipe.io.remote import url_listing
from vsodpipe.io.remote.seekable_file import RemoteFile
from vsodpipe.io.video import Location

VOC_CLASS_FOLDER = "SegmentationClass"
"""The folder of masks in exports as PASCAL VOC."""
_OBJECT_FOLDER = re.compile(r"(?i:obj(?:ect)?[_-]?)?[0-9]{1,4}")


def to_path(name: str) -> PurePosixPath:
    """Return a path or URL as a pure path, to read its parts. A web URL loses host and query."""
    is_web = name.startswith(("http://", "https://"))
    return PurePosixPath(unquote(urlsplit(name).path) if is_web else use_slashes(name))


def has_frames(path: str) -> bool:
    """Return whether the local file of a video, or any image of its folder, still exists."""
    return os.path.isfile(path) or any(map(is_image_file, glob.iglob(f"{glob.escape(path)}/*")))


def is_video_file(name: str) -> bool:
    """Return whether a path or URL has the name of a video file."""
    path = to_path(name)
    return path.suffix.lower() in images.VIDEO_SUFFIXES and not path.name.startswith(".")


def is_image_file(name: str) -> bool:
    """Return whether a path or URL has the name of an image."""
    file_name = to_path(name).name if "://" in name else os.path.basename(name)
    suffix = os.path.splitext(file_name)[1]
    return suffix.lower() in images.IMAGE_SUFFIXES and not file_name.startswith(".")


def is_object_folder(name: str) -> bool:
    """Return whether a folder inside that of a video is named like one of its objects."""
    return _OBJECT_FOLDER.fullmatch(name) is not None


def may_have_masks(folder: str) -> bool:
    """Return False for the other folders of a dataset or export, such as that of its frames."""
    path = PurePosixPath(folder)
    return folders.guess_kind(path) in (None, "gt") and "SegmentationObject" not in path.parts


def strip_video_suffix(path: Path) -> Path:
    """Return the path of a video without the suffix of a video file."""
    return path.with_suffix("") if path.suffix.lower() in images.VIDEO_SUFFIXES else path


def get_folder(url: str) -> str:
    """Return the folder of a path or URL."""
    return url.rpartition("/")[0] if "://" in url else os.path.dirname(url)


def locate_file(url: str, stamp: str) -> Location:
    """Return what the video decoder opens: a `RemoteFile` for a URL, else the path itself."""
    return RemoteFile.locate(url, stamp) if "://" in url else url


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
    return _format_stamp(status)


def read_mask_stamps(folder: str) -> dict[str, str]:
    """Return the stamp of each image in a folder, or else in the folders of its objects."""
    masks = _read_image_stamps(folder)
    if masks or not ("://" in folder or os.path.isdir(folder)):
        return masks
    for subfolder in _scan_tree(folder):
        if is_object_folder(name := subfolder.rstrip("/")):
            masks |= _read_image_stamps(f"{folder}/{name}")
    return masks


def _read_image_stamps(folder: str) -> dict[str, str]:
    """Return the stamp of each image in a folder, in natural order; none if that is missing."""
    if "://" in folder:
        files = url_listing.list_folder(folder)
        urls = sorted(filter(is_image_file, files), key=images.natural_key)
        return {url: status.stamp if (status := files[url]) else read_stamp(url) for url in urls}
    stamps = {}
    paths = filter(is_image_file, map(str, folders.list_entries(Path(folder))))
    for path in sorted(paths, key=images.natural_key):
        try:
            file_status = os.stat(path)
        except FileNotFoundError as error:
            raise DataError(
                f"{path}: is a link to a missing file. Restore or delete it."
            ) from error
        except OSError as error:
            raise make_read_error(path, error) from error
        if stat.S_ISREG(file_status.st_mode):
            stamps[path] = _format_stamp(file_status)
    return stamps


def _format_stamp(status: os.stat_result) -> str:
    return f"{status.st_size} {status.st_mtime_ns}"


def _scan_tree(folder: str) -> file_tree.Tree:
    """Return the files in and below a folder, which may be a URL."""
    if "://" not in folder:
        return file_tree.scan_folder(Path(folder))
    start = len(to_path(folder).parts)
    files = (to_path(url).parts[start:] for url in url_listing.list_tree(folder))
    return file_tree.build_tree("/".join(parts) for parts in files)
