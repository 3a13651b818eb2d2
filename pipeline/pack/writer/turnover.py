"""`Turnover`: the videos of a store before and after an update, as `updates.plan` judges them.

`require_confirmed` stops the update if the frames and labels of a video may have parted.
"""

from collections import defaultdict
from collections.abc import Collection, Container, Mapping, Sequence, Set
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any

from vsodpipe.arrays import get_array, get_file_array
from vsodpipe.attribute_table import AttributeTable
from vsodpipe.datasets.attributes.matching import hash_rows, list_other_rows
from vsodpipe.datasets.discovery.found import derive_video_name
from vsodpipe.datasets.owners import VideoPlace
from vsodpipe.pack.source import Listing, PackVideo
from vsodpipe.pack.sources.decoded.decoded_source import decodes_whole_dataset
from vsodpipe.pack.sources.decoded.label_arrays import collect_source_files
from vsodpipe.pack.sources.decoded.recordings import has_other_recording
from vsodpipe.pack.sources.mapped_video import MappedVideo, get_place, get_scan
from vsodpipe.pack.sources.old_sources import OldSources
from vsodpipe.pack.writer.request import PackRequest
from vsodpipe.provenance.records import label_checksums, store_entries
from vsodpipe.provenance.records.removed_videos import read_removed
from vsodpipe.provenance.records.store_record import MemorySettings
from vsodpipe.provenance.records.stored_maps import StoredMap, read_stored_maps
from vsodpipe.provenance.source_checksums import FrameFile, list_paths
from vsodpipe.redaction import redact
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.reader import Store
from vsodpipe.updates.confirmation import OVERWRITTEN, require_confirmation
from vsodpipe.updates.hashes import hash_pixels
from vsodpipe.updates.left_labels import list_heirs
from vsodpipe.updates.plan import UpdatePlan, compare_videos, is_renumbered
from vsodpipe.updates.record import FRAMES, VideoEntry, get_file_name, is_vacated

_ROWS = "rows"
"""The key of the bounds of a recording's segments among its labels."""

Group = Sequence[PackVideo]
"""A whole video, or the segments of one recording."""


@dataclass(frozen=True)
class Turnover:
    """The `stored` videos of the store at `url`, and the `listing` of what it is to have."""

    request: PackRequest[Any]
    url: str
    stored: Sequence[PackVideo]
    listing: Listing[Any]

    @property
    def has_maps(self) -> bool:
        """Whether a video has files of `--map`, before or after the update."""
        videos = (*self.stored, *self.listing.videos)
        return any(isinstance(video, MappedVideo) and video.maps for video in videos)

    def list_moved(self) -> set[str]:
        """Return the videos that need their rows under another path than before."""
        recorded, plan = self._frame_plan
        return self._list_videos(plan.list_unsettled(recorded))

    def list_replaced(self) -> set[str]:
        """Return the videos that get the frames of what may be another recording."""
        return self._list_videos(self._frame_plan[1].replaced)

    def list_copied(self, places: Mapping[str, VideoPlace]) -> dict[str, VideoPlace]:
        """Return those `places` that only the dataset or store in between has followed."""
        own_urls = {place.url for place in map(get_place, self.listing.videos) if place}
        return {name: place for name, place in places.items() if place.url not in own_urls}

    def list_left_out(self, used_urls: Set[str]) -> list[VideoPlace]:
        """Return the removed and skipped videos, except those whose paths other videos have."""
        names = {video.name for video in self.listing.videos}
        leaving = (video for video in self.stored if video.name not in names)
        places = [place for video in leaving if (place := get_place(video))]
        places = [place for place in places if redact(place.url) not in self.listing.moved]
        places += (video.place for video in sorted(self.listing.removed))
        places += (VideoPlace(derive_video_name(bad.url), bad.url) for bad in self.listing.skipped)
        by_path = {redact(place.url) or place.name: place for place in reversed(places)}
        return [place for path, place in by_path.items() if path not in used_urls]

    def require_confirmed(
        self,
        old: AttributeTable,
        new: AttributeTable,
        places: Mapping[str, VideoPlace],
        renamed: Container[str],
        reporter: Reporter,
    ) -> None:
        """Raise UnconfirmedError for the videos whose frames and labels may have parted.

        Args:
            old: The attributes that the store has paired with its videos.
            new: Those that it is to have.
            places: Where the videos came from, if a table had to know that.
            renamed: The videos that have been renamed in the dataset or store that is copied.
            reporter: Is warned instead by `write_store`, whose caller replaces a video on purpose.
        """
        self._check_heirs()
        other_rows = list_other_rows(old, new)
        recorded, entries = [], []
        for name, (before, after) in self._groups.items():
            if before != after or any(video.name in other_rows for video in before):
                place = next((places[v.name] for v in after if v.name in renamed), None)
                first, second = self._describe_labels(name, places, is_renamed=bool(place))
                if place:
                    first = replace(first, is_unchecked=True)
                    second = replace(second, path=place.url)
                recorded.append(replace(first, values=hash_rows(old, _list_names(before))))
                entries.append(replace(second, values=hash_rows(new, _list_names(after))))
        if not recorded:
            return
        known_keys = {_ROWS, *old.kinds, *(get_array(array).key for array in self._store.arrays)}
        plan = compare_videos(recorded, entries, known_keys)
        parted = plan.parted
        if self.request.tables and self.request.tables.is_correction:
            parted |= dict.fromkeys(parted.keys() & plan.absent, OVERWRITTEN)

        paths = {entry.name: entry.path for entry in entries}
        if isinstance(self.request.source.context.settings, MemorySettings):
            for name in parted.keys() & self.list_replaced():
                reporter.warn(f"{name}: {parted.pop(name)}. If it is another video, correct them.")
        require_confirmation(
            self.request.url.rstrip("/"),
            parted,
            self.request.confirm,
            lambda name: (
                {get_file_name(paths[name]), *_list_names(self._groups[name][0])}
                - self._groups.keys()
            ),
        )

    def _check_heirs(self) -> None:
        """Raise UnconfirmedError for the new videos that find the labels of a removed one."""
        removed = read_removed(self._store.metadata) if self.stored else []
        if removed:
            stored_names = {video.name for video in self.stored}
            new_videos = (video for video in self.listing.videos if video.name not in stored_names)
            heirs = list_heirs(
                list(map(store_entries.describe_removed, removed)),
                map(store_entries.describe_labelled, filter(None, map(get_scan, new_videos))),
            )
            url = self.request.url.rstrip("/")
            require_confirmation(url, heirs, self.request.confirm, lambda _: ())

    @cached_property
    def _store(self) -> Store:
        return Store(self.url, allow_damage=True)

    @cached_property
    def _stored_maps(self) -> dict[str, StoredMap]:
        return read_stored_maps(self._store.metadata)

    @cached_property
    def _groups(self) -> dict[str, tuple[Group, Group]]:
        """The name of each stored video or recording -> its videos before and after."""
        removed = {video.name for video in self.listing.removed}
        before = _group_videos([video for video in self.stored if video.name not in removed])
        after = _group_videos(self.listing.videos)
        return {
            name: (videos, after.get(name, []))
            for name, videos in before.items()
            if name in after or self._find_new_path(videos)
        }

    def _find_new_path(self, videos: Group) -> str:
        """Return the path of a recording that has moved, and whose rows may not have followed."""
        scan = get_scan(videos[0])
        path = self.listing.moved.get(redact(scan.url), "") if scan and scan.segment else ""
        return "" if is_vacated(path) else path

    def _list_videos(self, names: Collection[str]) -> set[str]:
        return {video.name for name in names for video in self._groups[name][1]}

    @cached_property
    def _frame_plan(self) -> tuple[list[VideoEntry], UpdatePlan]:
        """The entries of the videos that the update changes, and their plan without labels."""
        names = [name for name, (before, after) in self._groups.items() if before != after]
        pairs = list(map(self._describe_frames, names))
        recorded = [old for old, _ in pairs]
        return recorded, compare_videos(recorded, [new for _, new in pairs], ())

    def _describe_frames(self, name: str) -> tuple[VideoEntry, VideoEntry]:
        """Return the entries of a video before and after. Only decoded videos have a path."""
        settings = self.request.source.context.settings

        def describe(videos: Group) -> VideoEntry:
            if scans := list(filter(None, map(get_scan, videos))):
                entry = store_entries.describe_recording(scans)
                return replace(entry, name=name, is_absent=is_vacated(entry.path))
            return VideoEntry(name, "", videos[0].hash_arrays(settings)[FRAMES])

        before, after = self._groups[name]
        old = describe(before)
        new = describe(after) if after else replace(old, path=self._find_new_path(before))
        is_reselected = not new.path and old != new and self._keeps_frames(after[0])
        return old, old if is_reselected else new

    def _keeps_frames(self, video: PackVideo) -> bool:
        """Return whether a copied video only gains or loses frames."""
        sources = OldSources(self.request, self._store.metadata)
        return sources.keeps_frames(self._store, video.name, video.list_names())

    def _describe_labels(
        self, name: str, places: Mapping[str, VideoPlace], *, is_renamed: bool
    ) -> tuple[VideoEntry, VideoEntry]:
        """Return the same entries with the labels that the rules compare."""
        before, after = self._groups[name]
        old, new = self._describe_frames(name)
        is_same = (old.path, old.content) == (new.path, new.content) and not is_renumbered(old, new)
        if is_same and self._is_absent(after[0], places):
            new = replace(new, is_absent=True)
        elif is_same and not (old.is_unchecked or is_renamed):  # it may get any labels
            return old, new

        old_files, new_files = self._list_label_files(before), self._list_label_files(after)
        old_hashes, new_hashes = _get_hashes(before), _get_hashes(after)
        old_labels, new_labels = {}, {}
        for array in {**old_files, **new_files}:
            key = get_array(array).key
            if key in old_hashes and key in new_hashes:
                old_labels[key], new_labels[key] = old_hashes[key], new_hashes[key]
                continue
            stored = label_checksums.read_checksums(self._store, _list_names(before), array)
            checksums = stored
            if self._hash_array(before, array) != self._hash_array(after, array):
                checksums = label_checksums.compute_checksums(array, new_files.get(array, ()))
            old_labels[key], new_labels[key] = _join(stored), _join(checksums)
        old_labels[_ROWS], new_labels[_ROWS] = _join_bounds(before), _join_bounds(after)
        scan = get_scan(before[0])
        for array, entry in self._stored_maps.items() if scan else ():
            if "{index" in "".join([*entry.folders, *entry.names.values()]):
                old = replace(old, by_position=(*old.by_position, get_array(array).key))
        if old.content != new.content:
            old = replace(old, pixels=self._recall_pixels(before))
            new = replace(new, pixels=_hash_pixels(new_files))
        return replace(old, labels=old_labels), replace(new, labels=new_labels)

    def _recall_pixels(self, videos: Group) -> dict[str, str]:
        """Return the recorded `VideoEntry.pixels` of a stored video or recording."""
        pixels: dict[str, str] = defaultdict(str)
        for scan in filter(None, map(get_scan, videos)):
            for kind, words in scan.labels.pixels:
                pixels[get_file_array(kind).key] += f" {words}"
        for array, stored_map in self._stored_maps.items():
            words = " ".join(stored_map.pixels.get(video.name, "") for video in videos)
            pixels[get_array(array).key] = words
        return pixels

    def _is_absent(self, video: PackVideo, places: Mapping[str, VideoPlace]) -> bool:
        """A command that names only a table may correct the row of a deleted file."""
        scan = get_scan(video)
        place = scan.place if scan else places.get(video.name)
        if place is not None and place.is_gone:
            return not (self.request.tables and self.request.tables.is_correction)
        return scan is not None and has_other_recording(scan)

    def _hash_array(self, videos: Group, array: str) -> list[str | None]:
        settings = self.request.source.context.settings
        return [video.hash_arrays(settings).get(array) for video in videos]

    def _list_label_files(self, videos: Group) -> Mapping[str, list[FrameFile]]:
        """Return array -> files, for the masks and maps that `pack` has paired with `videos`."""
        is_of_dataset = decodes_whole_dataset(self.request.source)
        files: dict[str, list[FrameFile]] = defaultdict(list)
        for video in videos:
            scan = get_scan(video)
            # The labels in the folder of a dataset have passed its import.
            if scan and not (is_of_dataset and scan.labels.has_layout_masks):
                for name, sources in collect_source_files(scan.labels).items():
                    if get_array(name).origin != "objects":
                        files[name] += sources
            for name, video_map in video.maps.items() if isinstance(video, MappedVideo) else ():
                files[name] += video_map.files
        return files


def _group_videos(videos: Sequence[PackVideo]) -> dict[str, list[PackVideo]]:
    """Return the videos by the names of their recordings, with segments sorted by their bounds."""
    groups = defaultdict(list)
    for video in videos:
        scan = get_scan(video)
        groups[scan.recording if scan else video.name].append(video)
    for group in groups.values():
        group.sort(key=_format_bounds)
    return groups


def _get_hashes(videos: Group) -> dict[str, str]:
    """Return the hashes of a recording's labels, which also cover the frames that are left out."""
    scans = filter(None, map(get_scan, videos))
    maps = {get_array(a).key for v in videos if isinstance(v, MappedVideo) for a in v.maps}
    return {key: files for scan in scans for key, files in scan.labels.hashes if key not in maps}


def _hash_pixels(files: Mapping[str, Sequence[FrameFile]]) -> dict[str, str]:
    return {get_array(array).key: hash_pixels(list_paths(files[array])) for array in files}


def _format_bounds(video: PackVideo) -> str:
    scan = get_scan(video)
    return scan.segment.format_bounds() if scan and scan.segment else ""


def _list_names(videos: Group) -> list[str]:
    return [video.name for video in videos]


def _join_bounds(videos: Group) -> str:
    return " ".join(filter(None, map(_format_bounds, videos)))


def _join(checksums: Collection[int]) -> str:
    return " ".join(map(str, sorted(checksums)))
