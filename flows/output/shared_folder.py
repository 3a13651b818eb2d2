"""Write one video's flow images into a folder that all videos share (the flat dataset layout).

A video with a separate folder is published by one atomic rename. That is impossible here, so the
video's metadata file, its *record* `VIDEO.flow.json`, marks completeness instead: `publish_images`
removes the record before it replaces the images, and writes the record after the last image.
"""

import os
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets.keeping import describe_old_flow
from vsodpipe.datasets.naming import folders, frame_names
from vsodpipe.errors import DataError
from vsodpipe.flows.output.draft import Draft
from vsodpipe.io import sync
from vsodpipe.io.files import get_partial_path, replace_file
from vsodpipe.io.inventory import index_files
from vsodpipe.io.replacement import sort_out_files
from vsodpipe.io.set_aside import FileKeeper, Reason
from vsodpipe.io.text import make_name_key


def list_video_files(folder: Path, video: str) -> list[Path]:
    """Return the images of one video in a shared folder."""
    key = make_name_key(video)
    return [
        file
        for file in folders.list_images(folder)
        if make_name_key(frame_names.parse_video_name(file.stem)) == key
    ]


def is_unfinished(record_file: Path) -> bool:
    """Return whether the flow of a video is being written, or its writer was interrupted."""
    return get_partial_path(record_file).exists() and not record_file.exists()


def check_is_free(record_file: Path, video: str) -> None:
    """Raise DataError if a video without a record has flow from another program."""
    if is_unfinished(record_file):
        return
    files = list_video_files(record_file.parent, video)
    # Another process may be publishing. Its record appears before its temporary folder goes, so
    # look for the folder first.
    if files and not get_partial_path(record_file).exists() and not record_file.exists():
        raise DataError(
            f"{record_file.parent}: holds files that vsodpipe flow did not write, such as "
            f"{min(files).name}. To use them, run vsodpipe manifest; else move them away."
        )


def publish_images(draft: Draft, video: str, keeper: FileKeeper) -> None:
    """Replace the images and the record of `video` with those of `draft`.

    The syncs keep the order after a power failure: old record, images, new record.
    """
    record_file = draft.target
    old_files = {file.name: file for file in list_video_files(record_file.parent, video)}
    old = describe_old_flow(record_file, old_files)
    staying = sort_out_files(old_files, index_files(draft.folder), old, keeper)
    keeper.set_aside([*staying.values()], Reason.EDITED)  # a resumed job would take them for flow
    draft.retire(record_file)
    retire_images(draft, video)
    for file in folders.list_images(draft.folder):  # their writer has already synced them
        os.replace(file, record_file.with_name(file.name))
    os.utime(draft.folder / record_files.FLOW)  # an image that is newer counts as changed
    sync.sync_paths([record_file.parent, draft.folder / record_files.FLOW])
    replace_file(draft.folder / record_files.FLOW, record_file)


def retire_images(draft: Draft, video: str) -> None:
    """Take the images of `video` out of the shared folder."""
    draft.retire(*list_video_files(draft.target.parent, video))
