"""The links of an imported dataset to masks and maps that the user has deleted.

An import drops such links, unless their whole source has vanished, as on an unmounted disk.
"""

import os
from collections.abc import Collection, Iterator
from functools import cache
from pathlib import Path

from vsodpipe.datasets.discovery import patterns
from vsodpipe.datasets.importing import import_record, source_record
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError, counted, few
from vsodpipe.io.files import remove_atomically, shorten_location
from vsodpipe.runtime.progress import Reporter


def find_label_links(dataset: Path) -> dict[Path, str | None]:
    """Return each broken link to a mask or map -> its source if that has vanished, else None."""
    calls = import_record.read_calls(dataset) if import_record.is_imported(dataset) else []
    paths = {path for call in calls for path in call.list_paths()}
    sources = sorted(map(os.path.realpath, map(patterns.locate_base, paths)), key=len, reverse=True)

    @cache
    def find_vanished_source(folder: Path) -> str | None:
        # Masks that were found near the videos lie in SOURCE/VIDEO.
        source = next(filter(folder.is_relative_to, sources), str(folder.parent))
        return None if any(source_record.list_files(source)) else source

    links = _list_broken_links(dataset) if calls else ()
    return {link: find_vanished_source(Path(os.path.realpath(link)).parent) for link in links}


def _list_broken_links(dataset: Path) -> Iterator[Path]:
    for video in folders.list_entries(dataset):
        for folder in folders.list_entries(video):
            if folders.guess_kind(folder) not in (None, "img", "flow"):
                yield from (file for file in folders.list_images(folder) if not file.exists())


def check_sources_present(dataset: Path, videos: Collection[str]) -> None:
    """Raise DataError if some of the `videos` link to masks or maps in a vanished source."""
    links = {k: v for k, v in find_label_links(dataset).items() if v and k.parts[-3] in videos}
    if links:
        sources = few(sorted(set(map(shorten_location, links.values()))))
        raise DataError(
            f"{sources}: is gone or empty, but {dataset} links to {counted(len(links), 'file')} "
            "there. Restore it, or name its new place. To go on without these files, add --force."
        )


def drop_label_links(dataset: Path, reporter: Reporter) -> None:
    """Delete the links to deleted masks and maps, for the videos that an import has not read."""
    links = [link for link, source in find_label_links(dataset).items() if source is None]
    # A video without frames has to be removed as a whole.
    with_frames = set(filter(_has_frames, {link.parents[1] for link in links}))
    links = [link for link in links if link.parents[1] in with_frames]
    for link in links:
        link.unlink()
    for folder in {link.parent for link in links}:
        if not folders.list_entries(folder):
            remove_atomically(folder)
    if links:
        videos = few(sorted({link.parts[-3] for link in links}))
        reporter.say(
            f"note: {dataset}: {videos} loses {counted(len(links), 'mask')} or maps, which were "
            "links to deleted files"
        )


def _has_frames(video_dir: Path) -> bool:
    return any(map(Path.exists, folders.list_images(video_dir / "RGB")))
