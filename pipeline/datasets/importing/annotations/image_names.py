"""Derive video and frame names from the image paths and URLs in the export of a labelling tool.

`assign_frame_names` turns `s3://bucket/cat/images/0007.jpg` into `cat/0007`. It drops generic
folders, and the random prefix that Label Studio gives uploaded files.
"""

import base64
import re
from collections import Counter
from collections.abc import Iterable
from pathlib import PurePosixPath
from urllib.parse import parse_qs, unquote, urlsplit

from vsodpipe.datasets.naming import folders

_UPLOAD_FOLDER = re.compile(r"(^|/)upload(/\d+)?$")
"""Where Label Studio keeps uploaded files, by project."""
_RANDOM_PREFIX = re.compile(r"([0-9a-f]{8})(?:-|__)(?=.)")
"""What Label Studio puts in front of the names of uploaded and downloaded files."""
_SPLITS = ("train", "val", "valid", "test", "default")


class AmbiguousExportError(Exception):
    """An export does not say which frames its labels belong to."""


def parse_path(location: str) -> PurePosixPath:
    """Return the path of an image in a path or URL, without host and query."""
    location = location.replace("\\", "/")
    if "://" not in location and "/?" not in location:
        return PurePosixPath(unquote(location))
    url = urlsplit(location)
    query = parse_qs(url.query.replace("+", "%2B"))
    if "d" in query:  # Label Studio's local files
        return PurePosixPath(query["d"][0].replace("\\", "/"))
    if "fileuri" in query:  # its proxy for cloud storage
        return parse_path(base64.urlsafe_b64decode(query["fileuri"][0]).decode())
    return PurePosixPath(unquote(url.path))


def assign_frame_names(locations: Iterable[str]) -> dict[str, str]:
    """Return `VIDEO/FRAME` for the path or URL of each image, or `FRAME` if it has no folder.

    Images of different folders get different names. Raises AmbiguousExportError if that is not
    possible, as for uploads, which lose their folder.
    """
    paths = {location: parse_path(location) for location in locations}
    prefixes = [prefix[1] for path in paths.values() if (prefix := _RANDOM_PREFIX.match(path.name))]
    has_random_prefixes = not all(prefix.isdigit() for prefix in prefixes)  # else they are dates
    video_folders: dict[PurePosixPath, tuple[str, ...]] = {}
    stems: dict[PurePosixPath, str] = {}
    for path in paths.values():
        is_upload = _UPLOAD_FOLDER.search(str(path.parent)) is not None
        prefix = _RANDOM_PREFIX.match(path.stem) if is_upload or has_random_prefixes else None
        is_project_number = prefix is not None and path.parent.name.isdigit()
        video_folders[path] = (
            () if is_upload or is_project_number else _extract_video_folders(path.parent)
        )
        stems[path] = path.stem[prefix.end() :] if prefix else path.stem
    short_folders = _shorten_folders(set(video_folders.values()))
    names = {
        path: "/".join((*short_folders[video_folders[path]], stems[path])) for path in video_folders
    }
    _check_unique(names)
    return {location: names[path] for location, path in paths.items()}


def _check_unique(names: dict[PurePosixPath, str]) -> None:
    """Raise AmbiguousExportError if two image paths have got the same name."""
    path_by_name: dict[str, PurePosixPath] = {}
    for path, name in names.items():
        first_path = path_by_name.setdefault(name, path)
        if first_path != path:
            raise AmbiguousExportError(
                f"{first_path} and {path} would both be frame {name}. Export each video on its own."
            )


def _extract_video_folders(folder: PurePosixPath) -> tuple[str, ...]:
    """Return the parts of a path that may name a video: not `RGB`, `images`, `..` or a drive."""
    if folders.guess_kind(folder) and folder.parent.name.lower() in _SPLITS:
        return ()  # train/images and valid/images divide the frames of the same video
    names = (part for part in folder.parts if part != ".." and not part.endswith(("/", ":")))
    return tuple(name for name in names if folders.KIND_OF.get(name.lower()) not in ("img", "gt"))


def _shorten_folders(paths: set[tuple[str, ...]]) -> dict[tuple[str, ...], tuple[str, ...]]:
    """Map each path, given as its parts, to its shortest unique ending.

    `a/cat`, `b/cat` and `b/dog` become `a/cat`, `b/cat` and `dog`.
    """
    tails = {path: path[-1:] for path in paths}
    for length in range(2, max(map(len, paths), default=0) + 1):
        counts = Counter(tails.values())
        tails = {p: p[-length:] if counts[end] > 1 else end for p, end in tails.items()}
    return tails
