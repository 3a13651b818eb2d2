"""The shell commands that `changes.py` proposes for updating an outdated store.

`propose_dataset_commands` serves a store of a dataset folder, and `propose_pack_commands` a store
that was packed from videos. Nothing is run here.
"""

import glob
from collections.abc import Mapping, Sequence
from itertools import filterfalse
from pathlib import Path

from vsodpipe.datasets.discovery import locations
from vsodpipe.datasets.hints.pack_commands import format_pack_command
from vsodpipe.datasets.importing import source_record
from vsodpipe.io import archive
from vsodpipe.io.files import shorten_location
from vsodpipe.provenance import dataset_changes, video_search
from vsodpipe.provenance.records import mask_choices, source_arguments
from vsodpipe.provenance.records.mask_choices import contains
from vsodpipe.provenance.records.removed_videos import read_removed
from vsodpipe.provenance.records.source_list import SourceList
from vsodpipe.provenance.video_changes import VideoComparison
from vsodpipe.store.reader import Store

MAX_NAMED_VIDEOS = 20
"""A proposed command lists up to this many videos. For more, it names their folder."""


def propose_dataset_commands(store: Store, videos: VideoComparison, data_root: Path) -> list[str]:
    """Return the commands that pack a store's dataset again, once for each changed `--masks`."""
    commands = []
    for mask_source in dict.fromkeys(video.masks for video in videos.changed if video.masks):
        masks = shorten_location(archive.find_packed(mask_source) or mask_source)
        commands += dataset_changes.propose_update(store, (), data_root, masks=masks)
    return commands or dataset_changes.propose_update(store, (), data_root)


def propose_pack_commands(store: Store, videos: VideoComparison) -> list[str]:
    """Return the `pack` commands for the changed and added videos, one for each `--masks`."""
    arguments_by_masks: dict[str | None, list[str]] = {
        masks: sorted(arguments) for masks, arguments in videos.outdated_exports.items()
    }
    # Added files come first: one may be a renamed video, whose old path has another video now.
    changed_masks = (video.masks for video in videos.changed if video.masks)
    mask_archive = next(filter(archive.find_enclosing, changed_masks), None)
    for file in videos.added:
        # A new video gets the first known mask folder with a subfolder of its name, if any. Else it
        # joins the changed videos whose masks are in an archive, as it may be one of them.
        roots = (root for root in videos.mask_roots if Path(root, Path(file).stem).is_dir())
        arguments_by_masks.setdefault(next(roots, mask_archive), []).append(file)
    for video in videos.changed:
        if "://" in video.argument or source_record.has_match(video.argument):
            masks = video.masks or _find_mask_root(store, videos, video.argument)
            # An archive may be newer than its unpacked files.
            argument = archive.find_enclosing(video.argument) or video.argument
            arguments_by_masks.setdefault(masks, []).append(argument)
    arguments_by_masks = _join_folders(_widen_mask_roots(store, videos, arguments_by_masks))
    commands = []
    for masks, urls in _widen_to_earlier_arguments(store, arguments_by_masks).items():
        if len(urls) > MAX_NAMED_VIDEOS and len(videos.mask_roots) <= 1:
            urls = source_arguments.replace_with_folders(store.url, store.metadata, urls)
        commands.append(_format_pack_command(store, urls, masks))
    return commands


def _find_mask_root(store: Store, videos: VideoComparison, argument: str) -> str | None:
    """Return the folder with the masks of stored videos that a glob would pack again."""
    if not (videos.mask_roots and glob.has_magic(argument)):
        return None
    urls = (url for url in SourceList(store.url, store.videos).urls if contains(argument, url))
    folders = (Path(root, Path(url).stem) for url in urls for root in videos.mask_roots)
    return next((str(folder.parent) for folder in folders if folder.is_dir()), None)


def _widen_mask_roots(
    store: Store, videos: VideoComparison, arguments_by_masks: Mapping[str | None, list[str]]
) -> dict[str | None, list[str]]:
    """Replace `masks/day1` by `masks` if the videos lie in such folders, as `clips/day1`.

    The subfolder alone would give its masks to the namesakes in `clips/day2`.
    """
    new_paths = (*videos.added, *(path for video in videos.changed for path in video.files))
    urls = (*SourceList(store.url, store.videos).urls, *new_paths) if videos.mask_roots else ()
    video_folders = {Path(url).parent for url in urls}
    widened: dict[str | None, list[str]] = {}
    for masks, arguments in arguments_by_masks.items():
        if masks in videos.mask_roots:
            root = Path(str(masks))
            folders = video_folders - {root}
            while folders := {f.parent for f in folders if f.name == root.name} - {root.parent}:
                root = root.parent
            masks = str(root)
        widened.setdefault(masks, []).extend(arguments)
    return widened


def _join_folders(
    arguments_by_masks: Mapping[str | None, list[str]],
) -> dict[str | None, list[str]]:
    """Pack a folder together with its changed videos, so that renamed ones are recognised."""
    joined = {masks: list(arguments) for masks, arguments in arguments_by_masks.items()}
    for folder in filterfalse(locations.is_video_file, arguments_by_masks.get(None, ())):
        for masks, arguments in arguments_by_masks.items():
            if masks is not None and any(contains(folder, argument) for argument in arguments):
                joined[None].remove(folder)
                joined[masks].append(folder)
                break
    return {masks: arguments for masks, arguments in joined.items() if arguments}


def _widen_to_earlier_arguments(
    store: Store, arguments_by_masks: Mapping[str | None, list[str]]
) -> dict[str | None, list[str]]:
    """Replace single videos by the folders that were packed with their mask pattern or export.

    The pattern or export may by now label further videos of the folder, and the name of a video
    may depend on its neighbours. Both mappings lead from a value of `--masks` to video arguments.
    """
    watched_arguments = source_arguments.read_arguments(store.url, store.metadata)
    earlier_commands: list[tuple[str, list[str]]] = []  # (--masks, video folders), newest first
    for choice in reversed(mask_choices.read_choices(store.url, store.metadata)):
        earlier_masks = choice.pattern or choice.export
        if earlier_masks and source_record.has_match(earlier_masks):
            folders = [source for source in choice.sources if source in watched_arguments]
            earlier_commands.append((earlier_masks, list(filter(source_record.has_match, folders))))

    widened: dict[str | None, list[str]] = {}
    for masks, arguments in arguments_by_masks.items():
        for argument in arguments:
            for earlier_masks, folders in earlier_commands:
                if masks in (None, earlier_masks) and any(
                    contains(path, argument) for path in folders
                ):
                    widened.setdefault(earlier_masks, []).extend(folders)
                    break
            else:  # no earlier command covers this video
                widened.setdefault(masks, []).append(argument)
    return {masks: list(dict.fromkeys(arguments)) for masks, arguments in widened.items()}


def _format_pack_command(store: Store, arguments: Sequence[str], masks: str | None) -> str:
    """Return the command that packs `arguments` into `store`, with `masks` as `--masks`.

    The command repeats `--remove` and `--skip-bad`, so that videos that were left out stay out.
    """
    left_out_by_argument = source_arguments.read_arguments(store.url, store.metadata)
    recorded_urls = {video.url for video in read_removed(store.metadata)}  # they stay out anyway
    left_out_videos = []
    for argument in arguments:
        left_out_urls = set(left_out_by_argument.get(argument, ())) - recorded_urls
        if not left_out_urls:
            continue
        for video in video_search.rediscover(argument):
            if video.url in left_out_urls and video.name not in store.videos:
                left_out_videos.append(video)
    bad_urls = {entry["video"] for entry in store.metadata.get("skipped") or ()}
    return format_pack_command(
        *map(shorten_location, arguments),
        out=shorten_location(store.url),
        masks=masks and shorten_location(archive.find_packed(masks) or masks),
        remove=[video.name for video in left_out_videos if video.url not in bad_urls],
        skip_bad=any(video.url in bad_urls for video in left_out_videos),
    )
