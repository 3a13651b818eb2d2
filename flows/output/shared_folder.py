"""Write one video's flow images into a folder that all videos share (the flat dataset layout).

A video with a separate folder is published by one atomic rename. That is impossible here, so the
video's metadata file, its *record* `VIDEO.flow.json`, marks completeness instead: `build_result`
removes the record before it replaces the images, and writes the record after the last image.
"""

import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets.naming import folders, frame_names
from vsodpipe.errors import DataError
from vsodpipe.io import derived, sync
from vsodpipe.io.files import get_partial_path
from vsodpipe.io.text import make_name_key


def list_video_files(folder: Path, video: str) -> list[Path]:
    """Return the files of one video in a shared folder."""
    key = make_name_key(video)
    return [
        file
        for file in folders.list_entries(folder)
        if make_name_key(frame_names.parse_video_name(file.stem)) == key
    ]


def is_unfinished(record_file: Path) -> bool:
    """Return whether the flow of a video is being written, or its writer was interrupted."""
    return get_partial_path(record_file).exists() and not record_file.exists()


def check_is_free(record_file: Path, video: str) -> None:
    """Raise DataError if a video without a record has flow from another program."""
    files = list_video_files(record_file.parent, video)
    # Another process may be publishing. Its record appears before its temporary folder goes, so
    # look for the folder first.
    if files and not get_partial_path(record_file).exists() and not record_file.exists():
        raise DataError(
            f"{record_file.parent}: holds files that vsodpipe flow did not write, such as "
            f"{min(files).name}. To use them, run vsodpipe manifest; else move them away."
        )


@contextmanager
def build_result(
    record_file: Path,
    video: str,
    record: derived.Record,
    inputs: Callable[[], Mapping[str, str]],
    is_reusable: Callable[[Callable[[str], None]], bool],
    say: Callable[[str], None],
) -> Iterator[Path | None]:
    """Yield a temporary folder for the images, or None if the existing flow is up to date.

    At the end of the block, the new images replace the old images of `video`.

    Args:
        record_file: The path of `VIDEO.flow.json` in the shared folder.
        video: The name of the video.
        record: The settings and input hashes to save.
        inputs: Hashes the frames again, to detect that they have changed meanwhile.
        is_reusable: Returns whether the existing flow can stay; its argument reports why not.
        say: Prints notes.
    """
    # The lambda disables the usual final check for changed frames, which would come too late.
    # `check_unchanged` below does it before any image is replaced.
    with derived.build_result_with(
        record_file,
        record,
        lambda: record.inputs,
        is_reusable,
        resume=True,
        part=record_files.FLOW,
        say=say,
    ) as draft:
        if draft is None:
            yield None
            return
        if not record_file.exists():  # an interrupted run may have moved some images in
            _remove_images(record_file.parent, video)
        yield draft

        # Publish. The syncs keep the order after a power failure: old record, images, new record.
        derived.check_unchanged(record_file, record, inputs)
        record_file.unlink(missing_ok=True)
        sync.sync_path(record_file.parent)
        _remove_images(record_file.parent, video)
        for file in folders.list_images(draft):  # their writer has already synced them
            os.replace(file, record_file.with_name(file.name))
        sync.sync_path(record_file.parent)


def _remove_images(folder: Path, video: str) -> None:
    for file in list_video_files(folder, video):
        file.unlink()
