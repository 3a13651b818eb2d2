"""`plan_store`: what `pack STORE` would do, found out from local files and without writing.

It passes the entries of the store and of the files found to `updates.plan`. `table_changes` and
`map_changes` add what the store pairs with the videos of any source.
"""

import glob
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any

from vsodpipe.arrays import get_array
from vsodpipe.datasets import source_paths
from vsodpipe.datasets.discovery.absent_videos import MaskSearch
from vsodpipe.datasets.discovery.found import (
    Conventions,
    FoundVideo,
    make_found_video,
    resolve_location,
)
from vsodpipe.datasets.discovery.locations import has_frames
from vsodpipe.datasets.discovery.search import NOTHING_LOCAL, Discovery
from vsodpipe.datasets.found_labels import (
    drop_unread_labels,
    hash_found_labels,
    hash_mask_pixels,
    list_label_files,
    list_mask_sources,
)
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io import archive
from vsodpipe.provenance import (
    absent_masks,
    map_changes,
    segment_masks,
    table_changes,
    video_places,
    video_search,
)
from vsodpipe.provenance.records import (
    converted_labels,
    mask_choices,
    older_records,
    source_list,
    store_entries,
)
from vsodpipe.provenance.records.recorded_sources import RecordedSource, list_sources
from vsodpipe.provenance.records.relocation import Relocator
from vsodpipe.provenance.records.removed_videos import read_removed
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.provenance.records.source_arguments import read_arguments
from vsodpipe.provenance.records.stored_maps import locate_stored_maps
from vsodpipe.runtime.progress import SilentReporter
from vsodpipe.store.reader import Store
from vsodpipe.updates.plan import UpdatePlan, plan_update
from vsodpipe.updates.record import MASKS, VideoEntry

type _Labels = dict[str, dict[str, str]]
"""The URL of a video -> its `VideoEntry.labels`."""


def plan_store(store: Store) -> UpdatePlan:
    """Compare a store with its videos, masks, maps and tables. Raises DataError for damage."""
    is_updatable = source_list.is_from_videos(store) and not os.path.isfile(store.url)  # no zip
    videos = video_places.locate_decoded(store) if is_updatable else []
    plan = _plan_videos(store, videos) if videos else UpdatePlan()
    map_changes.add_changed_maps(store, videos, plan)
    table_changes.add_changed_rows(store, videos, plan)
    plan.gone.extend(list_gone_sources(store.url, store.metadata, videos))
    return plan


def _plan_videos(store: Store, videos: Sequence[ScannedVideo]) -> UpdatePlan:
    groups = store_entries.group_recordings(videos)
    locate = Relocator(store.url).locate
    removed = [video.relocate(locate) for video in read_removed(store.metadata)]
    recorded = [
        *(
            replace(store_entries.describe_recording(g), labels=dict(g[0].labels.hashes))
            for g in groups
        ),
        *(store_entries.describe_removed(video) for video in removed if video.url),
    ]

    def plan_sources(sources: Sequence[RecordedSource]) -> tuple[UpdatePlan, _SourceSearch]:
        search = _SourceSearch(store, videos, groups, recorded)
        for source in sources:
            search.add_source(source)
        found = list(search.found.values())
        return plan_update(recorded, found, store_entries.list_unread(recorded, found)), search

    sources = list_sources(store.url, store.metadata, videos)
    plan, search = plan_sources(sources)
    if plan.moves:
        followed = list_sources(store.url, store.metadata, videos, plan.moves)
        plan, search = plan_sources(followed) if followed != sources else (plan, search)
    for name in (group[0].recording for group in search.older_groups.values()):
        if name in plan.moved:  # only `pack` can compare its labels under another path
            plan.changed.pop(name, None)
            plan.parted.pop(name, None)
    skipped = {locate(entry["video"]) for entry in store.metadata.get("skipped") or ()}
    has_segments = any(video.segment for video in videos)  # only a row adds a recording
    added = [] if has_segments else [path for path in plan.added if path not in skipped]
    files = [*_list_changed_archives(videos), *search.unreadable]
    plan = _name_segments(replace(plan, added=added, files=files), groups)
    for name in search.unaffected.difference(plan.moved):
        if plan.changed.get(name) == (MASKS,):
            del plan.changed[name]
    absent = set(plan.absent)
    if absent:
        _add_corrections(store, videos, plan)
    for video in videos:  # it was absent when 0.10 changed the reading of its masks
        if video.labels.convention and not video.labels.stamp and video.name not in absent:
            plan.add_change(video.name, MASKS)
    return plan


def _add_corrections(store: Store, videos: Sequence[ScannedVideo], plan: UpdatePlan) -> None:
    """Enter the absent videos whose masks have changed into `plan`."""
    paths = {entry.name: entry.path for entry in plan.entries}
    located = [replace(video, url=paths.get(video.recording, video.url)) for video in videos]
    others = [*plan.added, *(entry.path for entry in plan.entries if entry.is_removed)]
    choices = mask_choices.read_choices(store.url, store.metadata)
    by_url: dict[str, list[ScannedVideo]] = {}
    for video in located:
        by_url.setdefault(video.url, []).append(video)
    with ExitStack() as stack:

        def peek(discovery: Discovery, search: MaskSearch, kept: Conventions) -> list[FoundVideo]:
            return stack.enter_context(discovery.peek_masks(search.source, search.classes, kept))

        for found, _ in absent_masks.find_corrections(located, others, choices, peek):
            own, unaffected = by_url[found.url], []
            if segments := [video for video in own if video.segment]:
                _encode_as_kept(found)
                unaffected = segment_masks.list_unaffected(store, segments, found)
            for name in {video.name for video in own}.difference(unaffected):
                plan.add_change(name, MASKS)


def list_gone_sources(
    url: str, metadata: Mapping[str, Any], videos: Sequence[ScannedVideo]
) -> list[str]:
    """Return `UpdatePlan.gone` of the store at `url`, which has decoded these `videos`."""
    absent = [video for video in videos if video.place.is_gone]
    sources = [
        name
        for name in (read_arguments(url, metadata) if absent else ())
        if any(name == v.pattern or mask_choices.contains(name, v.url) for v in absent)
    ]
    sources += (video.labels.convention.source for video in videos if video.labels.convention)
    sources += (entry.folders[0] for entry in locate_stored_maps(url, metadata).values())
    return source_paths.list_gone(sources)


class _SourceSearch:
    """Collects what the sources of a store have now. `groups` are its `videos` by recording."""

    def __init__(
        self,
        store: Store,
        videos: Sequence[ScannedVideo],
        groups: Sequence[Sequence[ScannedVideo]],
        recorded: Sequence[VideoEntry],
    ) -> None:
        self._store = store
        self._videos = videos
        self._recorded = recorded
        self._segments = {group[0].url: group for group in groups if group[0].segment}
        self.older_groups = {group[0].url: group for group in groups if not group[0].labels.hashes}
        """The recordings whose labels have no hash, by their URLs."""
        self._mask_pixels: dict[str, str] = {}
        """The `mask_pixels` of the stored videos whose masks have other hashes, by their URLs."""
        self._fingerprint_export = cache(converted_labels.fingerprint_export)
        self.found: dict[str, VideoEntry] = {}
        self.unreadable: list[str] = []
        """The sources of which `pack` says what is wrong."""
        self.unaffected: set[str] = set()
        """The segments outside of which the masks of their recording have changed."""

    def add_source(self, source: RecordedSource) -> None:
        """Add the videos that can be found without a request, and without unpacking."""
        names = [name for name in source.names if "://" not in name]
        paths = [path for name in names for path in _replace_archives(name)]
        if (discovery := _discover_videos(paths)) is None:
            self.unreadable += (name for name in names if _has_stored_video(name, self._videos))
        else:
            self._add_videos(source, discovery)
        if source.masks and "://" not in source.masks and (remote := self._list_remote(source)):
            self._add_videos(source, Discovery(NOTHING_LOCAL, SilentReporter(), remote))

    def _list_remote(self, source: RecordedSource) -> list[FoundVideo]:
        """Return the video files that a source has at URLs, as they were when they were packed."""
        files = {v.url: v.stamp for v in self._videos if "://" in v.url and not v.frames.files}
        named = files.keys() & source.names
        folders = set(source.names) - named
        return [
            make_found_video(url, stamp)
            for url, stamp in files.items()
            if url in named or any(mask_choices.contains(folder, url) for folder in folders)
        ]

    def _add_videos(self, source: RecordedSource, discovery: Discovery) -> None:
        entries = store_entries.describe_found(discovery.videos, self._recorded)
        has_same_export = self._has_same_export(source, entries)
        labels = {} if has_same_export else self._read_labels(source, discovery)
        for entry, video in zip(entries, discovery.videos, strict=True):
            hashes = labels.get(video.url, {})
            is_read = entry.stamp and entry.path not in source.overruled
            if is_read and (entry.path not in self.found or hashes.get(MASKS)):
                pixels = self._mask_pixels.get(entry.path, "")
                self.found[entry.path] = replace(entry, labels=hashes, mask_pixels=pixels)

    def _has_same_export(self, source: RecordedSource, entries: Sequence[VideoEntry]) -> bool:
        """Return whether the videos and their export are unchanged, which saves converting it."""
        in_place = {(video.path, video.content) for video in self._recorded}
        if any(entry.content and (entry.path, entry.content) not in in_place for entry in entries):
            return False
        paths = {entry.path for entry in entries}
        for video in (video for video in self._videos if video.url in paths):
            convention = video.labels.convention
            export = source.masks or (convention.source if convention else "")
            is_all = video.export and not video.labels.fingerprints  # no maps lie beside the frames
            if not (is_all and export and video.export == self._fingerprint_export(export)):
                return False
        return True

    def _read_labels(self, source: RecordedSource, discovery: Discovery) -> _Labels:
        """Return the labels of all videos, or of those that have them if another is in the way."""
        with suppress(DataError, UsageError):
            return self._hash_labels(source, discovery)
        masks = source.masks and resolve_location(source.masks)
        sources = {video.url: mask_choices.get_mask_source(video) for video in self._videos}
        labelled = (url for url, own in sources.items() if own != mask_choices.NO_MASKS)
        urls = {url for url in labelled if masks is None or sources[url] in (None, masks)}
        if stored := [video for video in discovery.videos if video.url in urls]:
            with suppress(DataError, UsageError):
                return self._hash_labels(source, discovery.select_videos(stored))
        self.unreadable.append(source.masks or source.names[0])
        return {}

    def _hash_labels(self, source: RecordedSource, discovery: Discovery) -> _Labels:
        store, stored = self._store, self._videos
        listed = {video.url for video in discovery.videos}
        choices = mask_choices.read_choices(store.url, store.metadata)
        if not _needs_search(source, choices):
            return {}

        conventions = {v.url: v.labels.convention for v in stored if v.labels.convention}
        classes = next((c.reading.classes for c in choices[::-1] if c.masks == source.masks), ())
        if absent_paths := list({video.url for video in stored} - listed):
            discovery = replace(discovery, absent_paths=absent_paths)
        all_labels = {}
        comparable = {v.path: v.labels.get(MASKS) for v in self._recorded if v.mask_pixels}
        examples = {convention: url for url, convention in conventions.items()}
        with discovery.peek_masks(source.masks, classes, examples) as videos:
            read = list_mask_sources(videos)
            for video, labels in zip(videos, hash_found_labels(videos), strict=True):
                if video.url in self.older_groups or video.url in self._segments:
                    _encode_as_kept(video)
                if group := self.older_groups.get(video.url):
                    labels = dict(_compare_older_labels(store, group, video, labels))
                elif convention := conventions.get(video.url):
                    labels = drop_unread_labels(labels, {MASKS: convention.source}, read)
                    labels |= {MASKS: ""} if convention.source in video.searched else {}
                if video.url in comparable and labels.get(MASKS) != comparable[video.url]:
                    self._mask_pixels[video.url] = hash_mask_pixels(video)
                segments = self._segments.get(video.url)
                if segments and labels.get(MASKS) != dict(segments[0].labels.hashes).get(MASKS):
                    self.unaffected.update(segment_masks.list_unaffected(store, segments, video))
                all_labels[video.url] = labels
        return all_labels


def _replace_archives(name: str) -> list[str]:
    """Return an argument, or the folders into which `pack` has unpacked its archives."""
    if not video_search.is_archive(name):
        return [name]
    files = [name] if os.path.isfile(name) else glob.glob(name, recursive=True)
    folders = (archive.locate_unpacked(Path(file)) for file in files)
    return [str(folder) for folder in folders if folder.is_dir()]


def _has_stored_video(argument: str, videos: Sequence[ScannedVideo]) -> bool:
    """Return whether an argument still has the file or the images of one of the `videos`."""
    own = (v for v in videos if v.pattern == argument or mask_choices.contains(argument, v.url))
    return any(has_frames(video.url) for video in own)


def _discover_videos(names: Sequence[str]) -> Discovery | None:
    """Return the local videos of some arguments; None if they are gone, or cannot be read."""
    with suppress(DataError, UsageError), archive.unpack_temporarily():
        if names:
            discovery = video_search.discover_sources(
                names, Path(), SilentReporter(), skip_bad=True, has_segments=True
            )
            local = [video for video in discovery.listed if "://" not in video.url]
            return replace(discovery, listed=local) if discovery.listed else discovery
    return None


def _needs_search(source: RecordedSource, choices: Sequence[mask_choices.MaskChoice]) -> bool:
    """Return False for masks that are remote or gone."""
    if source.masks == mask_choices.NO_MASKS or "://" in (source.masks or ""):
        return False
    lost = (choice for choice in choices if choice.pattern or choice.export)
    return source.masks is not None or not any(c.covers(source.names[:1]) for c in lost)


def _encode_as_kept(video: FoundVideo) -> None:
    """Give the temporary, converted masks of a video the bytes whose checksums a store has."""
    for mask in map(Path, video.masks.origins if video.masks else ()):
        mask.write_bytes(converted_labels.encode_converted(mask))


def _compare_older_labels(
    store: Store, group: Sequence[ScannedVideo], video: FoundVideo, labels: Mapping[str, str]
) -> Iterator[tuple[str, str]]:
    """Yield the found `labels` that differ from those of a recording whose labels have no hash."""
    files = list_label_files(video)
    arrays = {get_array(array).key: array for array in store.arrays} | {MASKS: MASKS}
    for key in files:
        if not older_records.has_stored_files(store, group, arrays.get(key, key), files[key]):
            yield key, labels[key]


def _list_changed_archives(videos: Sequence[ScannedVideo]) -> list[str]:
    suffix = archive.UNPACKED_SUFFIX
    examples = {v.url.partition(suffix)[0]: v.url for v in videos if suffix in v.url}
    files = filter(None, map(archive.find_enclosing, examples.values()))
    return [file for file in files if os.path.isfile(file) and archive.has_changed(Path(file))]


def _name_segments(plan: UpdatePlan, groups: Sequence[Sequence[ScannedVideo]]) -> UpdatePlan:
    """Return a plan of recordings with the names of their videos."""
    names: dict[str, list[str]] = {}
    for group in groups:
        names.setdefault(group[0].recording, []).extend(video.name for video in group)
    return replace(
        plan,
        moved={name: path for key, path in plan.moved.items() for name in names[key]},
        replaced=[name for key in plan.replaced for name in names[key]],
        changed={name: keys for key, keys in plan.changed.items() for name in names[key]},
        absent=[name for key in plan.absent for name in names[key]],
        still_fitting={name for key in plan.still_fitting for name in names[key]},
    )
