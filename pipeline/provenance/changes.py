"""Noticing that the sources of an imported dataset, or of a store, have changed since.

Only local sources are compared, and one that is gone is no change. Functions with an
`on_timeout` keep to a time limit if they get one, and give it a warning of what they have left out.
"""

import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import NamedTuple

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.hints import flow_hints, manifest_commands
from vsodpipe.datasets.importing import repair, source_record
from vsodpipe.errors import DataError, few, shell, use_slashes
from vsodpipe.flows.records import record as flow_record
from vsodpipe.io.files import shorten_location
from vsodpipe.manifest import inheritance
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.provenance import dataset_changes, origin_changes, video_changes, video_search
from vsodpipe.provenance.dataset_changes import format_commands
from vsodpipe.provenance.pack_options import PackOptions
from vsodpipe.provenance.records import mask_choices, source_arguments, stored_maps
from vsodpipe.provenance.records.mask_choices import contains
from vsodpipe.provenance.video_changes import VideoComparison
from vsodpipe.resolve import source_files
from vsodpipe.runtime.time_limit import NO_LIMIT, TimeLimit
from vsodpipe.store.reader import Store

CHECK_SECONDS = 4.2
"""The time limit for the sources of one store or dataset. The check ends within five seconds."""
MAX_MAP_FILES = 50_000
"""Files of `--map` that can be compared in about that time."""
MAX_NAMED_VIDEOS = 20
"""Videos that a command names one by one, although their folder would do."""
Warn = Callable[[str], None]


class Change(NamedTuple):
    """How a dataset or store is outdated."""

    place: str
    reason: str
    commands: list[str]
    """Shell commands that update it. Empty if the original command is unknown."""
    is_wrong: bool = False
    """Whether the store contradicts the dataset beside it, so that loading refuses it."""
    removed: Sequence[str] = ()
    """The videos that the commands take out of a dataset."""
    has_remedy: bool = False
    """Whether the `reason` ends with what to do, in place of `commands`."""

    def __str__(self) -> str:
        if self.has_remedy:
            return f"{self.place}: {self.reason}"
        return f"{self.place}: {self.reason}. {format_commands(self.commands)}"


def warn_of_changes(source: Source, datasets: Iterable[str] | None, warn: Warn) -> None:
    """Warn if some `datasets` of a manifest, by default all, are older than their sources."""
    for change in find_changes(source, datasets, warn):
        warn(str(change))


def find_changes(
    source: Source,
    datasets: Iterable[str] | None,
    on_timeout: Warn | None = None,
    copies: Sequence[str] = (),
) -> Iterator[Change]:
    """Yield the changes that `warn_of_changes` warns of. `copies` is as in `compare_chain`."""
    if listed := compare_lists(source):
        yield listed
    places: dict[str, bool] = {}
    for split in source.manifest.datasets if datasets is None else map(source.split, datasets):
        own = source.of(split)
        if change := compare_flow(own, split):
            yield change
        places[own.store[0] if own.store else f"{own.root}/{split.original_name}"] = bool(own.store)
    for place, is_store in places.items():
        if "://" not in place:
            with suppress(DataError):  # reading it reports the damage
                if is_store:
                    change = compare_chain(Store(place), on_timeout, copies)
                else:
                    change = compare_dataset(Path(place), on_timeout)
                if change is not None:
                    yield change


def compare_dataset(folder: Path, on_timeout: Warn | None = None) -> Change | None:
    """Return how the sources of an imported dataset have changed, if at all."""
    place = shorten_location(str(folder))
    with _limit_time(place, on_timeout) as limit:
        found = repair.plan_repair(folder, limit)
    if found is None:
        return None
    reason, commands, removed = found
    return Change(place, reason, commands, removed=removed, has_remedy=not commands)


def compare_flow(source: Source, split: Split) -> Change | None:
    """Return whether flow leads to frames that have been deleted from their dataset since."""
    folder = Path(source.root, split.original_name)
    if split.flow is None or "://" in source.root or not folder.is_dir():
        return None
    for video in split.videos:
        first = video.frames[0]
        image, flow = (Path(source.path(file or "")) for file in (first.img, first.flow))
        if first.flow is None or flow.is_symlink() or not image.is_file():
            continue
        with suppress(DataError):  # reading the flow reports that
            record = flow_record.read_beside(flow) or {}
            known = () if "made_from" in record else record.get("source", ())
            others = set(known).difference(Path(frame.img).stem for frame in video.frames)
            is_cut = image.stem in known and not all(image.with_stem(n).exists() for n in others)
            if is_cut and not inheritance.read_folder(image.parent).selections:
                options = flow_hints.propose_options(folder.name, folder.parent)
                data = catalogue.data_option(folder.parent)
                command = shell("vsodpipe", "flow", folder.name, *options, *data)
                reason = f"frames of {video.name} were deleted after its flow was computed"
                return Change(shorten_location(str(folder)), reason, [command])
    return None


def compare_lists(source: Source) -> Change | None:
    """Return how a manifest differs from the lists of frames that it was made of, if at all."""
    for listed in source_files.open_lists(source):
        file = Path(listed.file)
        for split in (s for s in source.manifest.datasets if s.original_name in listed.names()):
            if not _is_selected_from(source, split, listed):
                flow = origin_changes.propose_flow(file) if split.flow else []
                rewrite = manifest_commands.list_commands(Path(source.file))
                return Change(str(source.file), f"{file} has changed since", flow + rewrite)
    return None


def _is_selected_from(source: Source, split: Split, listed: Source) -> bool:
    """Return whether a list still has the rows of `split`, and as many as it had."""
    whole = listed.split(split.original_name)

    resolve_folder = cache(os.path.realpath)  # a manifest has its root without links

    def locate(path: str) -> str:
        folder, name = os.path.split(path)
        return path if "://" in path else os.path.join(resolve_folder(folder), name)

    def list_rows(owner: Source, own: Split) -> set[tuple[str | None, ...]]:
        pairs = ((frame.img, frame.gt) for video in own.videos for frame in video.frames)
        return {tuple(p and locate(owner.path(p)) for p in pair) for pair in pairs}

    frames = split.selections[0].of_frames if split.selections else split.frames
    is_as_long = frames == whole.frames or (split.origin is not None and not split.selections)
    return is_as_long and list_rows(source.of(split), split) <= list_rows(listed, whole)


def compare_chain(
    store: Store, on_timeout: Warn | None = None, copies: Sequence[str] = ()
) -> Change | None:
    """Return the earliest change on the way from the user's files to a store, if any.

    `copies` are the real paths of the stores that have led to this one, which may form a circle.
    """
    if (place := os.path.realpath(store.url)) in copies:
        return None
    if packed := origin_changes.compare_with_origin(store):
        datasets = [store.attributes["dataset"]]
        earlier = find_changes(packed.source, datasets, on_timeout, [*copies, place])
        if change := next(earlier, None):
            return change._replace(is_wrong=False)
        return _describe_origin(store, packed) or _compare_sources(store, None, on_timeout)
    found = dataset_changes.compare_with_folder(store)
    change = _compare_sources(store, found, on_timeout)
    if found is None or (imported := compare_dataset(found.folder, on_timeout)) is None:
        return change
    return imported._replace(is_wrong=change is not None and change.is_wrong)


def compare_store(store: Store) -> Change | None:
    """Return how the sources of a store have changed since it was packed, if at all."""
    if packed := origin_changes.compare_with_origin(store):
        return _describe_origin(store, packed) or _compare_sources(store, None)
    return _compare_sources(store, dataset_changes.compare_with_folder(store))


def _describe_origin(store: Store, packed: origin_changes.Comparison) -> Change | None:
    if not packed.differences:
        return None
    name = shorten_location(str(packed.source.file))
    reason = f"differs from {name}, its source: {packed.differences[0]}"
    return Change(shorten_location(store.url), reason, packed.update)


def _compare_sources(
    store: Store, dataset: dataset_changes.Comparison | None, on_timeout: Warn | None = None
) -> Change | None:
    if "://" in store.url:
        return None
    place = shorten_location(store.url)
    update = []
    if dataset is not None:
        update = dataset_changes.propose_update(store, dataset.differences, dataset.folder.parent)
        if dataset.differences:
            return Change(place, str(dataset.differences[0]), update, dataset.is_wrong)
    with _limit_time(place, on_timeout) as limit:
        maps = _find_changed_maps(store, limit)
        videos = video_changes.compare_videos(store, limit)
    files = [
        *dict.fromkeys(file for video in videos.changed for file in video.files),
        *videos.added,
    ]
    if videos.outdated_exports:
        return Change(
            place, "its labels have changed since packing", _propose_videos(store, videos)
        )
    if dataset is not None:
        roots = dict.fromkeys(video.masks for video in videos.changed if video.masks)
        with_masks = (
            dataset_changes.propose_update(
                store, (), dataset.folder.parent, masks=shorten_location(root)
            )
            for root in roots
        )
        update = [command for commands in with_masks for command in commands] or update
    else:
        update = _propose_videos(store, videos)
    if maps and not update:  # every update of a store reads its maps again
        update = [PackOptions(use_slashes(place)).format_command()]
    if not files and not maps:
        return None
    files += maps
    shown = few([*map(shorten_location, files[:MAX_NAMED_VIDEOS]), *files[MAX_NAMED_VIDEOS:]])
    return Change(place, f"its sources have changed since packing: {shown}", update)


@contextmanager
def _limit_time(place: str, on_timeout: Warn | None) -> Iterator[TimeLimit]:
    """Yield the limit for the check of a store or dataset, and then say what it has cut short."""
    limit = NO_LIMIT if on_timeout is None else TimeLimit(CHECK_SECONDS)
    yield limit
    if on_timeout is not None and limit.left_out:
        left_out = " and ".join(f"{count:,} {noun}" for noun, count in limit.left_out.items())
        on_timeout(
            f"{place}: to save time, {left_out} were not checked for changes. "
            f"To check all, run: {shell('vsodpipe', 'trace', place)}"
        )


def _find_changed_maps(store: Store, limit: TimeLimit) -> list[str]:
    """Return the folders of `--map` that have changed; they can only be compared as a whole."""
    arrays = stored_maps.read_stored_maps(store.attributes)
    files = sum(int(store.has(array).sum()) for array in arrays)
    if limit.is_set and files > MAX_MAP_FILES:
        limit.left_out["files of --map"] = files
        return []
    return stored_maps.find_changed_folders(store)


def _propose_videos(store: Store, videos: VideoComparison) -> list[str]:
    """Return the commands that give a store its changed videos and the added ones."""
    by_masks: dict[str | None, list[str]] = {
        masks: sorted(arguments) for masks, arguments in videos.outdated_exports.items()
    }
    for video in videos.changed:
        by_masks.setdefault(video.masks, []).append(video.argument)
    for file in videos.added:
        roots = (root for root in videos.mask_roots if Path(root, Path(file).stem).is_dir())
        by_masks.setdefault(next(roots, None), []).append(file)
    commands = []
    for masks, urls in _widen_to_commands(store, by_masks).items():
        if len(urls) > MAX_NAMED_VIDEOS and len(videos.mask_roots) <= 1:
            urls = source_arguments.replace_with_places(store.url, store.attributes, urls)
        commands.append(_format_pack(store, urls, masks))
    return commands


def _widen_to_commands(
    store: Store, by_masks: Mapping[str | None, list[str]]
) -> dict[str | None, list[str]]:
    """Return the arguments for each `--masks`, with the whole folder for a pattern or an export.

    That may have the first labels of further videos, and their names may depend on each other.
    """
    places = source_arguments.read_places(store.url, store.attributes)
    commands = [
        (
            labels,
            [
                source
                for source in choice.sources
                if source in places and source_record.exists(source)
            ],
        )
        for choice in reversed(mask_choices.read_choices(store.url, store.attributes))
        if (labels := choice.pattern or choice.export) and source_record.exists(labels)
    ]
    widened: dict[str | None, list[str]] = {}
    for masks, arguments in by_masks.items():
        for argument in arguments:
            for labels, sources in commands:
                if masks in (None, labels) and any(contains(s, argument) for s in sources):
                    widened.setdefault(labels, []).extend(sources)
                    break
            else:
                widened.setdefault(masks, []).append(argument)
    return {masks: list(dict.fromkeys(arguments)) for masks, arguments in widened.items()}


def _format_pack(store: Store, arguments: Sequence[str], masks: str | None) -> str:
    """Return the command that packs `arguments`, without the videos that the store leaves out."""
    left_out = source_arguments.read_places(store.url, store.attributes)
    unwanted = [
        video
        for argument in arguments
        if (urls := set(left_out.get(argument, ())))
        for video in video_search.rediscover(argument)
        if video.url in urls and video.name not in store.videos
    ]
    bad = {entry["video"] for entry in store.attributes.get("skipped") or ()}
    name, *more = map(shorten_location, arguments)
    options = PackOptions(
        name,
        more,
        out=shorten_location(store.url),
        masks=masks and shorten_location(masks),
        remove=[video.name for video in unwanted if video.url not in bad],
        skip_bad=any(video.url in bad for video in unwanted),
    )
    return options.format_command()
