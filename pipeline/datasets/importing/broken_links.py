"""The links of an imported dataset to masks and maps that the user has deleted or replaced.

An import drops broken links, unless their whole source has vanished, as on an unmounted disk.
"""

import os
from collections.abc import Collection, Iterable, Iterator
from functools import cache
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets.discovery import patterns
from vsodpipe.datasets.importing import import_record, source_record
from vsodpipe.datasets.naming import folders
from vsodpipe.datasets.owners import VideoPlace, is_deleted
from vsodpipe.errors import DataError, counted, few
from vsodpipe.io import derived
from vsodpipe.io.files import remove_atomically, shorten_location
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.io.set_aside import FileKeeper, Reason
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


def release_replaced_labels(
    dataset: Path, videos: Iterable[VideoPlace], keeper: FileKeeper
) -> None:
    """Unlink the changed masks and maps of deleted `videos`, if most of a folder were replaced.

    These may be the files of a later recording at that path, which no command has seen.
    """
    for video_dir in (dataset / video.name for video in videos if is_deleted(video)):
        if not _has_frames(video_dir):
            continue
        changed_links = []
        is_replaced = False
        for recorded, present in _fingerprint_links(video_dir):
            changed = [link for link in present if present[link] != recorded[link]]
            imported = set(recorded.values()) - {None}
            is_mostly_gone = 2 * len(imported.intersection(present.values())) <= len(imported)
            is_replaced |= bool(changed and imported) and is_mostly_gone
            changed_links += changed
        if is_replaced:
            keeper.set_aside(changed_links, Reason.OF_DELETED_VIDEO)
            for link in changed_links:
                link.unlink()


def unlink_overwritten_labels(video_dir: Path) -> int:
    """Delete and count the links to masks and maps that are those of another video now."""
    links = [
        link
        for recorded, present in _fingerprint_links(video_dir)
        for link in present
        if present[link] != recorded[link]
    ]
    for link in links:
        link.unlink()
    return len(links)


def _fingerprint_links(video_dir: Path) -> Iterator[tuple[dict[Path, str | None], dict[Path, str]]]:
    """Yield for each folder of labels what its links showed at their import, and what they show."""
    for record_file in sorted(video_dir.glob(f"*/{record_files.CONVERTED_MASKS}")):
        record = derived.read_record(record_file)
        links = list(filter(Path.is_symlink, folders.list_images(record_file.parent)))
        whole_links = list(filter(Path.exists, links))
        fingerprints = compute_fingerprints({"0": link} for link in whole_links)
        yield (
            {link: record.inputs.get(link.name) if record else None for link in links},
            dict(zip(whole_links, fingerprints, strict=True)),
        )
