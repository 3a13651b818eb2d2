"""Find the videos that a path pattern names, on a disk or at a URL.

With {frame}, as in `shots/{video}_{frame}.jpg`, each match is a frame. Without it, as in
`clips/{video}/raw.mp4`, each match is a video file or a folder of frames.
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import cache
from pathlib import Path

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.discovery import locations
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.discovery.patterns import PathPattern, PatternFile, is_media
from vsodpipe.datasets.file_model import DatasetFolder, FrameFiles, VideoFiles
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError, UsageError, few
from vsodpipe.io import images
from vsodpipe.io.files import shorten_location
from vsodpipe.runtime.progress import Reporter


def find_local_videos(pattern: PathPattern, reporter: Reporter) -> DatasetFolder:
    """Return the videos of a local pattern. Its frames are named by their numbers, as 00007.

    Raises DataError if no file matches, or if two files are the same frame or video.
    """
    base = Path(pattern.base)
    dataset_folder = base.parent if folders.guess_kind(base) == "img" else base  # cat for cat/RGB
    dataset_name = dataset_folder.name.lstrip(".") or "video"
    videos = []
    # Without {video}, there is one group with an empty name.
    for name, files in group_files(pattern, reporter).items():
        if pattern.has("frame"):
            video = _build_video_from_frames(pattern, name or dataset_name, files)
        else:
            video = _open_single_video(pattern, Path(files[0].file))
        videos.append(replace(video, name=name or dataset_name, pattern=pattern.text))
    return DatasetFolder(dataset_name, base, tuple(videos))


def find_remote_videos(pattern: PathPattern, reporter: Reporter) -> list[FoundVideo]:
    """Return the video files of a pattern that is a URL. Raises UsageError for one of frames."""
    if pattern.has("frame"):
        raise UsageError(f"{pattern}: frames are read from a disk only. Download them first.")
    groups = group_files(pattern, reporter)
    return [FoundVideo(files[0].file, name) for name, files in groups.items()]


def group_files(pattern: PathPattern, reporter: Reporter) -> dict[str, list[PatternFile]]:
    """Return video name -> matching files, without the results of earlier vsodpipe commands."""
    if pattern.has("object"):
        raise UsageError(f"{pattern}: {{object}} is for masks. For any other text, write *.")
    is_result = cache(lambda folder: folders.has_record(Path(folder)))
    groups: dict[str, list[PatternFile]] = {}
    unnumbered = []
    for file in pattern.files:
        folder = locations.get_folder(file) if pattern.has("frame") else file
        if "://" not in file and is_result(folder):
            continue
        if pattern.text.endswith(".*") and not is_media(file):  # such as a README
            continue
        if (entry := pattern.parse_path(file)) is None:
            unnumbered.append(shorten_location(file))
        elif folders.is_hidden(entry.video):
            raise DataError(f"{file}: a video cannot be called {entry.video}. Correct {pattern}.")
        else:
            groups.setdefault(entry.video, []).append(entry)
    if not groups:
        raise pattern.make_no_match_error()
    if unnumbered:
        reporter.warn(f"{pattern}: left out, as {{frame}} is no number: {few(unnumbered, 3)}")
    for files in groups.values():
        pattern.check_distinct(files)
    return {name: groups[name] for name in sorted(groups, key=images.natural_key)}


def _build_video_from_frames(
    pattern: PathPattern, name: str, files: Sequence[PatternFile]
) -> VideoFiles:
    """Return the video with these image files, sorted by frame number."""
    frames = []
    for entry in sorted(files, key=lambda entry: int(entry.frame)):
        if not (locations.is_image_file(entry.file) or images.is_image_file(Path(entry.file))):
            raise DataError(f"{entry.file}: a frame must be an image. Correct {pattern}.")
        if int(entry.frame) < 0:
            raise DataError(f"{entry.file}: would be frame {entry.frame}. Correct {pattern}.")
        frames.append(FrameFiles(f"{int(entry.frame):05d}", Path(entry.file)))
    flow = folders.locate_flow_beside(Path(pattern.base, name))
    return VideoFiles(name, flow, frames=tuple(frames))


def _open_single_video(pattern: PathPattern, path: Path) -> VideoFiles:
    """Return the video in a file or folder. Raises DataError unless there is exactly one."""
    videos = catalogue.find(str(path), path.parent, matched=False).videos
    if len(videos) != 1:
        raise DataError(f"{path}: has {len(videos)} videos, not one. Correct {pattern}.")
    return videos[0]
