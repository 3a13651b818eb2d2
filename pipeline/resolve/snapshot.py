"""A manifest is a snapshot of its store: it stays valid while its own videos are unchanged.

If the store still has the fingerprint in the manifest, nothing is compared. Otherwise each listed
video must have its own fingerprint. Manifests of earlier releases lack these, and so are outdated
after any update.
"""

from collections.abc import Callable, Collection
from fnmatch import fnmatchcase
from pathlib import Path

from vsodpipe.arrays import get_array
from vsodpipe.datasets.hints import manifest_commands
from vsodpipe.errors import DataError, counted, few, shell
from vsodpipe.io.files import shorten_location
from vsodpipe.manifest.arguments import SelectionArguments, read_arguments
from vsodpipe.manifest.schema import CompactSplit, Split
from vsodpipe.manifest.source import Source
from vsodpipe.store.reader import Store
from vsodpipe.updates.remedy import format_update


def open_listed(source: Source, split: Split, open_url: Callable[[str], Store] = Store) -> Store:
    """Open the whole store of a dataset. Raises DataError if one of its videos has changed."""
    assert source.store is not None
    url, fingerprint = source.store
    store = open_url(url)
    check_videos(store, fingerprint, split, source.local_file)
    store.is_newer_than_manifest = store.fingerprint != fingerprint
    return store


def check_videos(
    store: Store, fingerprint: str, split: Split | CompactSplit, file: Path | None
) -> None:
    """Raise DataError if `describe_changes` finds any. `file` is the manifest, if it is local."""
    if changes := describe_changes(store, fingerprint, split):
        raise DataError(
            f"{store.url}: has changed since {file or 'its manifest'} was written: {changes}. "
            f"{manifest_commands.propose_rewriting(file)}"
        )


def describe_changes(store: Store, fingerprint: str, split: Split | CompactSplit) -> str:
    """Return what happened to the videos of `split` since the store had the `fingerprint`."""
    if store.fingerprint == fingerprint:
        return ""
    videos = split.videos
    if any(video.fingerprint is None for video in videos):
        return "a manifest of an earlier release cannot tell whether its own videos have changed"
    numbers = store.video_numbers
    kept = [video for video in videos if video.name in numbers]
    latest = store.fingerprint_videos(
        [numbers[video.name] for video in kept], select_arrays(store, split)
    )
    names_by_change = {
        "changed": [v.name for v, now in zip(kept, latest, strict=True) if v.fingerprint != now],
        "removed": [video.name for video in videos if video.name not in numbers],
    }
    return ", and ".join(
        f"{few(names)} {'was' if len(names) == 1 else 'were'} {change}"
        for change, names in names_by_change.items()
        if names
    )


def select_arrays(store: Store, split: Split | CompactSplit) -> tuple[str, ...]:
    """Return the arrays of a store that count for the videos of `split`.

    The first video with object IDs gives IDs to all the others, which is no change of these.
    """
    listed = split.arrays or store.arrays
    return tuple(a for a in store.arrays if a in listed or get_array(a).origin != "objects")


def describe_unlisted(
    store: Store, listed: Collection[str], file: Path | str, arguments: SelectionArguments | None
) -> str:
    """Return which videos of an updated store the manifest `file` lacks; empty if none.

    Videos that the `arguments` of a selection leave out do not count.
    """
    arguments = arguments or SelectionArguments()
    unlisted = [name for name in reversed(store.video_numbers) if name not in listed]
    if arguments.video:  # a pattern may begin with a dataset, whose name the manifest decides
        patterns = [pattern.rpartition("/")[2] for pattern in arguments.video]
        unlisted = [n for n in unlisted if any(n == p or fnmatchcase(n, p) for p in patterns)]
    if not unlisted:
        return ""
    location = shorten_location(store.url)
    is_recorded = "://" not in str(file) and manifest_commands.list_commands(Path(file))
    command = format_update(file) if is_recorded else shell("vsodpipe", "manifest", location)
    has_selected_input = any(map(read_arguments, arguments.list_input_manifests()))
    if arguments.where or arguments.sample or has_selected_input:  # only the command can tell
        return f"{location} was updated since {file} was selected. To select again, run: {command}"
    return (
        f"{location} was updated, and has {counted(len(unlisted), 'video')} that {file} lacks: "
        f"{few(unlisted)}. To take in new videos, run: {command}"
    )
