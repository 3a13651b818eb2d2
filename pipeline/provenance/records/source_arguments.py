"""The folders, globs and patterns with which the videos of a store were named.

After `vsodpipe pack clips`, the store records the argument `clips`, so that later commands notice a
video that was added there. For each argument, it also records the videos that were left out on
purpose (`--remove`, `--skip-bad`), which must not count as added.

`pack` builds the record with `merge_arguments` and `list_unpacked_videos`. The check for changes
reads it with `read_arguments` and `find_added_videos`, and shortens the command that it proposes
with `replace_with_folders`. The parameters `url` and `metadata` are always those of the store.
"""

import glob
import os
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from vsodpipe.datasets.discovery import patterns
from vsodpipe.datasets.discovery.locations import is_video_file
from vsodpipe.datasets.naming import folders
from vsodpipe.io import images
from vsodpipe.provenance.records.relocation import Relocator
from vsodpipe.redaction import redact
from vsodpipe.store import pack_record

RECORD_KEY = "places"
"""The key of the arguments in `packed_from.made`, the details of how a store was packed."""

SourceArguments = Mapping[str, Sequence[str] | None]
"""Folder, glob or pattern -> the videos that were left out; None until `pack` has listed them."""
_SUFFIXES = tuple(images.VIDEO_SUFFIXES)


def merge_arguments(url: str, metadata: Mapping[str, Any], names: Sequence[str]) -> SourceArguments:
    """Return the recorded arguments together with `names`, the arguments of a new command.

    Single videos and URLs with secrets are not recorded. A new argument maps to None, since its
    left-out videos are not known yet.
    """
    arguments: dict[str, Sequence[str] | None] = {**read_arguments(url, metadata)}
    for name in names:
        if is_video_file(name) and not (glob.has_magic(name) or patterns.is_pattern(name)):
            continue
        if "://" in name:
            arguments |= {name: None} if redact(name) == name else {}
        elif os.path.exists(name) or glob.has_magic(name) or patterns.is_pattern(name):
            arguments[os.path.abspath(name)] = None
    return arguments


def find_added_videos(
    url: str, metadata: Mapping[str, Any], video_urls: Collection[str]
) -> list[str]:
    """Return the video files that have appeared in the recorded folders and globs since packing.

    `video_urls` are the source paths of the videos that the store already has.
    """
    stored_urls = set(video_urls)
    added_files: set[str] = set()
    for argument, left_out in read_arguments(url, metadata).items():
        added_files |= set(list_unpacked_videos(argument, stored_urls)) - set(left_out)
    return sorted(file for file in added_files if not folders.is_mask_or_result(Path(file)))


def replace_with_folders(url: str, metadata: Mapping[str, Any], files: Sequence[str]) -> list[str]:
    """Shorten a list of video `files` by naming their recorded folder or glob instead.

    A folder with videos that were left out is not used, since packing it would add these videos.
    """
    arguments = []
    for argument, left_out in read_arguments(url, metadata).items():
        if left_out:
            continue
        covered_files = set(files).intersection(_list_files(argument, files))
        if covered_files:
            arguments.append(argument)
            files = [file for file in files if file not in covered_files]
    return [*arguments, *files]


def read_arguments(url: str, metadata: Mapping[str, Any]) -> dict[str, list[str]]:
    """Return each recorded argument with the videos that were left out; empty without a record."""
    record = pack_record.read_record(metadata)
    arguments = record.read_detail(RECORD_KEY, dict[str, list[str]]) or {}
    locate = Relocator(url).locate_argument
    return {locate(argument): list(map(locate, files)) for argument, files in arguments.items()}


def list_unpacked_videos(argument: str, urls: set[str]) -> list[str]:
    """Return the video files of a folder or glob that are not among the stored `urls`."""
    other_files = set(_list_files(argument, urls)) - urls
    return sorted(file for file in other_files if file.lower().endswith(_SUFFIXES))


def _list_files(argument: str, urls: Collection[str]) -> list[str]:
    """Return the paths that match a glob, or the entries of a folder that are not hidden.

    A subfolder is listed too if it directly contains one of the videos `urls`.
    """
    if not os.path.isdir(argument):
        return glob.glob(argument, recursive=True)
    files = []
    top_folder = os.path.join(argument, "")
    video_folders = {url[: url.rfind(os.sep) + 1] for url in urls}  # each with its final slash
    subfolders = {folder for folder in video_folders if folder.startswith(top_folder)}
    for folder in {top_folder, *subfolders}:
        with suppress(OSError):
            files += [folder + name for name in os.listdir(folder) if name[0] != "."]
    return files
