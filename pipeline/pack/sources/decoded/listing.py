"""Helpers that `pack` needs before it scans videos.

- `is_video_argument` tells video files from datasets and manifests.
- `to_found_videos` and `add_dataset_masks` look up the current files of stored videos.
- `add_stamps` gives each folder of frames a *stamp*, the fingerprint of its images. The scan skips
  a video whose stamp is unchanged; a video file has its size and time as its stamp.
"""

import glob
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache
from pathlib import Path

from vsodpipe.datasets import catalogue, scanning, video_layouts
from vsodpipe.datasets.discovery import (
    folder_videos,
    found,
    patterns,
    roboflow,
    video_lists,
)
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.discovery.locations import is_video_file, to_path
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError, RefusedError
from vsodpipe.io import text
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.io.remote import url_listing
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.provenance.video_search import (
    locate_argument,
    rediscover,
)
from vsodpipe.resolve.names import is_manifest_file


def is_video_argument(name: str) -> bool:
    """Return whether an argument of `pack` names video files, rather than a dataset or manifest."""
    if patterns.is_pattern(name) or video_lists.is_video_list(name):
        return True
    if name.rstrip("/").endswith(folders.STORE_SUFFIXES):
        return False
    if "://" in name:
        is_obvious = name.endswith("/") or url_listing.has_wildcards(name) or is_video_file(name)
        return is_obvious or _is_remote_video_folder(name)
    path = Path(name)
    if path.is_dir():
        if roboflow.list_frames(path):  # video frames in an export of Roboflow
            return True
        has_frames = folders.list_images(path) and not folder_videos.has_photos_beside_videos(path)
        is_dataset = catalogue.has_videos(path) or bool(has_frames)
        return not is_dataset and folder_videos.has_video_files(path, depth=2)
    if path.is_file():
        return not is_manifest_file(path)
    return glob.has_magic(name) or is_video_file(name)


def _is_remote_video_folder(url: str) -> bool:
    """Return whether a URL without a slash at its end is a folder with video files."""
    if to_path(url).suffix.lower() in (".json", *text.LIST_SUFFIXES):
        return False
    with suppress(DataError, RefusedError):  # a manifest or a store may be readable all the same
        return any(map(is_video_file, url_listing.list_folder(url)))
    return False


def to_found_videos(videos: Sequence[ScannedVideo]) -> Iterator[FoundVideo]:
    """Yield each stored video in the form that a scan takes, as if the user had named it again.

    Folders of frames are listed anew, and left out if they are gone.
    """

    @cache
    def index_videos(argument: str) -> dict[str, FoundVideo]:
        return {video.url: video for video in add_stamps(rediscover(argument))}

    for video in videos:
        if not video.frames.files:  # a video file
            yield FoundVideo(video.url, video.name, pattern=video.pattern)
        elif listed := index_videos(locate_argument(video.url, video.pattern)).get(video.url):
            yield listed


def add_dataset_masks(video: FoundVideo) -> FoundVideo:
    """Give a folder of frames the masks of the dataset in which it lies.

    The video is returned unchanged if it lies in no dataset, or the dataset lists other frames.
    """
    layout_position = video_layouts.locate_in_layout(Path(video.url))
    if layout_position is None:
        return video
    frames = tuple(map(found.make_absolute, scanning.scan_video(*layout_position).frames))
    has_same_frames = [frame.img for frame in frames] == [frame.img for frame in video.frames]
    return replace(video, frames=frames, masks=None) if has_same_frames else video


def add_stamps(videos: Sequence[FoundVideo]) -> list[FoundVideo]:
    """Return `videos`, with a stamp for each video that consists of image files."""
    stamps = iter(_stamp_folders([video for video in videos if video.frames]))
    return [replace(video, stamp=next(stamps)) if video.frames else video for video in videos]


def _stamp_folders(videos: Sequence[FoundVideo]) -> list[str]:
    """Return the fingerprint of the frames of each video."""
    try:
        return compute_fingerprints({str(n): f.img for n, f in enumerate(v.frames)} for v in videos)
    except DataError:  # find the unreadable videos one by one
        if len(videos) == 1:
            return ["unreadable"]  # the scan says why, or skips it
        return [stamp for video in videos for stamp in _stamp_folders([video])]
