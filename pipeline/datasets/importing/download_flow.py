"""Link the flow that lies in the download of a benchmark, such as JPEGFlows, into its dataset.

The files keep their names, and a flow.json is linked too. So the dataset reads them as it would in
the download: as the result of `vsodpipe flow`, or as the flow of another program.
"""

import os
from collections.abc import Callable, Mapping, Sequence
from functools import cache
from pathlib import Path

from vsodpipe.datasets import given_flow, video_layouts
from vsodpipe.datasets.file_model import VideoFiles
from vsodpipe.datasets.importing.import_types import ImportFrame
from vsodpipe.datasets.lists.flow_locations import locate_video
from vsodpipe.datasets.naming import folders
from vsodpipe.datasets.video_layouts import VideoLayout
from vsodpipe.errors import few
from vsodpipe.io import images
from vsodpipe.io.files import link_or_copy, remove, remove_atomically, use_partial_path

FlowFolders = dict[str, Path]
"""Name of a folder in the dataset, such as FLOW or FLOW_FLO -> its source in the download."""


def link_flow(dataset: Path, videos: Mapping[str, Sequence[ImportFrame]]) -> tuple[str, ...]:
    """Give the imported `videos` the flow of the download, if that suits all. Returns notes."""
    find_layout = cache(video_layouts.detect_layout)
    sources = {
        name: _find_flow_folders(frames[0].img.parent, find_layout)
        for name, frames in videos.items()
    }
    example = next((path for found in sources.values() for path in found.values()), None)
    if example is None:
        return ()
    obstacle = _find_obstacle(dataset, videos, sources)
    for name, found in sources.items():
        for folder_name, source in found.items():
            target = dataset / name / folder_name
            if not _has_only_links(target, source):
                continue
            if not _is_whole_video(videos[name]):
                _remove_links(target)
            elif not obstacle or target.exists():
                _link_folder(source, target)
    if obstacle:
        return (f"the flow of the download, as in {example}, is not used: {obstacle}",)
    return (f"using the flow of the download, as in {example}",)


def has_linked_flow(video: VideoFiles, folder: Path) -> bool:
    """Return whether a flow `folder` of a video holds what `link_flow` has linked, and no more."""
    if not (video.frames and video.frames[0].img.is_symlink() and folders.list_entries(folder)):
        return False
    frame_folder = video.frames[0].img.resolve().parent
    sources = _find_flow_folders(frame_folder, video_layouts.detect_layout)
    return _has_only_links(folder, sources.get(folder.name))


def _find_flow_folders(
    frame_folder: Path, find_layout: Callable[[Path], VideoLayout | None]
) -> FlowFolders:
    """Return the flow of all formats, from where `vsodpipe flow` would write it."""
    beside = VideoFiles(frame_folder.name, folders.locate_flow_beside(frame_folder))
    usual = locate_video(frame_folder, find_layout)
    places = [usual, beside]
    if "/".join(frame_folder.parts[-3:-1]) in video_layouts.RESOLUTIONS:
        places.append(VideoFiles(usual.name, usual.flow_base, usual.name))  # JPEGFlows/VIDEO
    for video in places:
        base = video.flow_base
        suffixes = ("", *folders.list_flow_suffixes(base))
        found = {f"FLOW{suffix}": video.flow_beside(suffix) for suffix in suffixes}
        if found := {name: path for name, path in found.items() if _list_files(path)}:
            return found
    return {}


def _find_obstacle(
    dataset: Path, videos: Mapping[str, Sequence[ImportFrame]], sources: Mapping[str, FlowFolders]
) -> str:
    """Return why the dataset cannot take the flow of the download; empty if it can."""
    for name, frames in videos.items():
        if not _is_whole_video(frames):
            return "it leads to other frames than the imported ones"
        for folder in folders.list_entries(dataset / name):
            is_flow = folder.name.startswith("FLOW") and not folder.name.endswith("_COLOUR")
            if is_flow and not _has_only_links(folder, sources[name].get(folder.name)):
                return "the dataset has flow of its own"
    incomplete = [
        name
        for name, found in sources.items()
        if not any(_is_complete(folder, len(videos[name])) for folder in found.values())
    ]
    return f"it is missing or incomplete for {few(incomplete)}" if incomplete else ""


def _is_whole_video(frames: Sequence[ImportFrame]) -> bool:
    return {frame.img for frame in frames} == set(folders.list_images(frames[0].img.parent))


def _is_complete(folder: Path, frame_count: int) -> bool:
    """Return whether `vsodpipe flow` has finished a folder, or it has a file for each pair."""
    suffixes = images.IMAGE_SUFFIXES | given_flow.VECTOR_FORMATS.keys()
    file_count = sum(file.suffix.lower() in suffixes for file in _list_files(folder))
    return folders.has_record(folder) or file_count >= frame_count - 1


def _list_files(folder: Path) -> list[Path]:
    return [path for path in folders.list_entries(folder) if path.is_file()]


def _has_only_links(folder: Path, source: Path | None) -> bool:
    """Return whether all that `folder` holds are links that are broken, or lead into `source`."""

    def is_link(file: Path) -> bool:
        is_linked = source and os.path.realpath(file) == os.path.realpath(source / file.name)
        return file.is_symlink() and bool(is_linked or not file.exists())

    return all(map(is_link, folders.list_entries(folder)))


def _remove_links(folder: Path) -> None:
    if folder.exists():
        remove_atomically(folder)


def _link_folder(source: Path, target: Path) -> None:
    """Make `target` a folder of links to the files of `source`, unless it is one."""
    files = _list_files(source)
    if {file.name for file in files} == {file.name for file in _list_files(target)}:
        return
    with use_partial_path(target) as draft:
        remove(draft)
        draft.mkdir()
        for file in files:
            link_or_copy(file, draft / file.name, relative=True)
        _remove_links(target)
        draft.rename(target)
