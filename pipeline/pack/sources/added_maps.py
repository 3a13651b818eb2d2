"""The maps of `--map`, which are added to the videos of any other source.

The record of the store names their folders, so that later packs keep and update them. A map whose
folder is gone stays as it is stored.
"""

import hashlib
import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from vsodpipe.arrays import Array, get_array
from vsodpipe.datasets import array_files, user_maps
from vsodpipe.datasets.discovery import locations, matching, patterns
from vsodpipe.datasets.discovery.found import FileSet, list_aliases
from vsodpipe.datasets.discovery.map_folders import MapFolder
from vsodpipe.datasets.importing import source_record
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK
from vsodpipe.datasets.naming import frame_names
from vsodpipe.datasets.user_maps import MapName
from vsodpipe.errors import DataError
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.pack.source import (
    ListContext,
    Listing,
    PackSource,
    PackVideo,
    Provenance,
    SourceSample,
)
from vsodpipe.pack.sources.dataset.file_rows import plan_file_rows
from vsodpipe.pack.writer.rows import ReadContext, RowReader
from vsodpipe.provenance.records.relocation import Relocator
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.provenance.records.stored_maps import (
    RECORD_KEY,
    StoredMap,
    fingerprint_folders,
    read_stored_maps,
)
from vsodpipe.provenance.video_comparison import VideoSources
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import PackSettings, Size


def add_maps(
    source: PackSource[Any],
    given: Mapping[MapName, Path],
    url: str,
    attributes: Mapping[str, Any],
    reporter: Reporter,
) -> PackSource[Any]:
    """Return `source` with the `given` maps, and those of the store at `url`."""
    stored = read_stored_maps(attributes)
    if not given and not stored:
        return source
    return MappedSource(source, given, stored, Relocator(url), reporter)


@dataclass(frozen=True, slots=True)
class _VideoMap:
    """One map of one video."""

    content: str
    present: Sequence[bool]
    files: Sequence[str | None] = field(default=(), compare=False)
    """Those of its frames; none if it can only be copied from the store."""


@dataclass(frozen=True, slots=True)
class MappedVideo:
    """A video of another source, with `maps` by array; a `PackVideo`."""

    video: Any
    """A `PackVideo` of the other source."""
    maps: Mapping[str, _VideoMap]
    keys: Collection[str]
    """The keys of all added maps. They replace what the other source has under such a key."""

    @property
    def name(self) -> str:
        """See `PackVideo`."""
        return self.video.name

    @property
    def size(self) -> Size:
        """See `PackVideo`."""
        return self.video.size

    @property
    def count(self) -> int:
        """See `PackVideo`."""
        return self.video.count

    @property
    def cuts(self) -> Sequence[int] | None:
        """See `PackVideo`."""
        return self.video.cuts

    def hash_arrays(self, settings: PackSettings) -> Mapping[str, str]:
        """See `PackVideo`."""
        hashes = self.video.hash_arrays(settings)
        others = {name: hashes[name] for name in hashes if get_array(name).key not in self.keys}
        return others | {name: own.content for name, own in self.maps.items()}

    def list_names(self) -> Sequence[str]:
        """See `PackVideo`."""
        return self.video.list_names()

    def list_present(self, array: str) -> Sequence[bool]:
        """See `PackVideo`."""
        return self.maps[array].present if array in self.maps else self.video.list_present(array)


class MappedSource:
    """Another `source` with added maps; a `PackSource`, which explains the methods."""

    def __init__(
        self,
        source: PackSource[Any],
        given: Mapping[MapName, Path],
        stored: Mapping[str, StoredMap],
        relocator: Relocator,
        reporter: Reporter,
    ) -> None:
        self._source = source
        self._given = given
        self._stored = stored
        self._reporter = reporter
        self._folders: dict[MapName, list[str]] = {}
        """Where each map is looked for, in order."""
        earlier = {
            get_array(name).key: list(map(relocator.locate_argument, entry.folders))
            for name, entry in stored.items()
        }
        for name, folder in given.items():
            others = earlier.pop(name.key, [])
            if patterns.is_pattern(folder):  # it corrects how the same files were read
                base = patterns.locate_base(str(folder))
                others = [other for other in others if patterns.locate_base(other) != base]
            folders = dict.fromkeys([str(folder), *others])
            self._folders[name.inherit_role(stored)] = list(folders)
        self._folders |= {MapName(key).inherit_role(stored): own for key, own in earlier.items()}
        self._record: dict[str, StoredMap] = {}
        self._pairs: dict[str, str] = {}
        """For the key of each map: a line that shows one frame with its file."""
        self._doubts: list[str] = []

    @property
    def dataset(self) -> str:
        return self._source.dataset

    @property
    def context(self) -> ReadContext:
        return self._source.context

    @property
    def is_cheap(self) -> bool:
        return self._source.is_cheap

    def load_stored(self, url: str) -> list[MappedVideo]:
        store = Store(url, allow_damage=True)
        keys = {get_array(name).key for name in self._stored}
        videos = []
        for number, video in enumerate(self._source.load_stored(url)):
            rows = slice(*store.offsets[number : number + 2])
            maps = {
                name: _VideoMap(entry.videos[video.name], store.has(name)[rows].tolist())
                for name, entry in self._stored.items()
                if video.name in entry.videos
            }
            videos.append(MappedVideo(video, maps, keys))
        return videos

    def list_videos(self, context: ListContext[MappedVideo]) -> Listing[MappedVideo]:
        others = replace(context, stored=[video.video for video in context.stored])
        listing = self._source.list_videos(others)
        stored = {} if context.is_rebuilt else {video.name: video for video in context.stored}
        maps: list[dict[str, _VideoMap]] = [{} for _ in listing.videos]
        by_name = {video.name: video for video in listing.videos}
        aliases = {video.name: _list_aliases(video) for video in listing.videos}
        given = set(map(str, self._given.values()))
        for name, places in self._folders.items():
            folders = [
                MapFolder(name, Path(place), aliases, lambda video: by_name[video].list_names())
                for place in places
                if place in given or source_record.exists(place)
            ]
            array, found = self._find_map(name, folders, listing.videos, stored)
            if array is not None and any(found):
                pairs = [(v.name, own) for v, own in zip(listing.videos, found, strict=True) if own]
                contents = {video: own.content for video, own in pairs}
                self._record[array.name] = StoredMap(
                    folders=places,
                    videos=contents,
                    files=self._fingerprint_map(array, places, folders),
                    aliases={
                        video: aliases[video] for video in contents if len(aliases[video]) > 1
                    },
                )
                for by_array, own in zip(maps, found, strict=True):
                    by_array |= {array.name: own} if own else {}
        keys = {name.key for name in self._folders}
        videos = [MappedVideo(v, own, keys) for v, own in zip(listing.videos, maps, strict=True)]
        is_stored = listing.is_stored and self._record == self._stored
        return Listing(videos, listing.skipped, is_stored, listing.unlisted)

    def _fingerprint_map(
        self, array: Array, places: Sequence[str], folders: Sequence[MapFolder]
    ) -> str | None:
        """Return the fingerprint of a map's `folders`; the stored one if some `places` are gone."""
        if len(folders) == len(places):
            return fingerprint_folders(folders)
        return self._stored[array.name].files if array.name in self._stored else None

    def _find_map(
        self,
        name: MapName,
        folders: Sequence[MapFolder],
        videos: Sequence[PackVideo],
        stored: Mapping[str, MappedVideo],
    ) -> tuple[Array | None, list[_VideoMap | None]]:
        """Return the array of a map, and what each video has of it. Raises DataError."""
        given = next((own for own in self._given if own.key == name.key), None)
        if given is not None:
            folders[0].require_files(self._reporter)
        earlier = next((a for a in map(get_array, self._stored) if a.key == name.key), None)
        array = next((_choose_array(folder) for folder in folders if folder.files), earlier)
        may_keep = len(folders) < len(self._folders[name]) and array == earlier
        found: list[_VideoMap | None] = []
        for video in videos:
            files = next((f.files[video.name] for f in folders if video.name in f.files), None)
            old = stored.get(video.name)
            if files is not None:
                kept = old.maps.get(array.name) if old and array else None
                found.append(self._match_or_keep(name.key, video, files, kept))
            elif array and may_keep and old and self._has_same_frames(old, video):
                found.append(old.maps.get(array.name))
            else:
                found.append(None)
        if given is not None and array is not None:
            count = sum(sum(own.present) for own in found if own)
            frames = sum(video.count for video in videos)
            self._reporter.say(user_maps.describe_map(array, count, frames, name.role is None))
        return array, found

    def _has_same_frames(self, old: PackVideo, new: PackVideo) -> bool:
        hashes = {video.hash_arrays(self.context.settings)["img"] for video in (old, new)}
        return len(hashes) == 1 and old.list_names() == new.list_names()

    def _match_or_keep(
        self, key: str, video: PackVideo, files: FileSet, stored: _VideoMap | None
    ) -> _VideoMap | None:
        """Return the map of `files`; the `stored` one if they are of a newer version of `video`."""
        try:
            return self._match_files(key, video, files)
        except DataError:
            is_outdated = isinstance(video, ScannedVideo) and VideoSources(video).has_other_frames()
            if stored is None or not is_outdated:
                raise
        self._reporter.say(
            f"note: {video.name} has changed since packing, so its {key} stays as it is stored "
            "until you pack that video again."
        )
        return stored

    def _match_files(self, key: str, video: PackVideo, files: FileSet) -> _VideoMap | None:
        """Match the `files` of a map to the frames of a video, as masks are."""
        place = f"--map {key}, {video.name}"
        whole = self._source.list_whole_video(video)
        if isinstance(whole, int) or (whole is not None and not _has_gaps(whole)):
            match = matching.Matcher(video.name, place, files, f"--map {key}=").match(whole)
        elif files.placed:  # the other files are those of frames that are left out
            match, _ = matching.place_files(files.placed, video.list_names())
        else:
            by_name = frame_names.match_files(video.list_names(), map(Path, files.files))
            by_name.check_numbers("map")
            match = matching.FrameMatch({n: tuple(map(str, f)) for n, f in by_name.files.items()})
        for note in match.notes:
            self._reporter.say(f"note: {place}: {note}")
        if match.files and key not in self._pairs:
            self._pairs[key] = matching.describe_pair(video.name, match.files, files)
        self._doubts.append(match.doubt)
        paired = match.require_one_per_frame()
        paths = [str(paired[name]) if name in paired else None for name in video.list_names()]
        if not any(paths):
            return None
        present = [path is not None for path in paths]
        contents = compute_fingerprints([{str(n): path for n, path in enumerate(paths) if path}])
        content = hashlib.sha256(json.dumps([contents, present]).encode()).hexdigest()[:16]
        return _VideoMap(content, present, paths)

    def list_whole_video(self, video: MappedVideo) -> Sequence[str] | int | None:
        return self._source.list_whole_video(video.video)

    def plan_readers(
        self, video: MappedVideo, start: int, stop: int, arrays: Collection[str]
    ) -> list[RowReader]:
        files = {name: video.maps[name].files[start:stop] for name in arrays if name in video.maps}
        if gone := [name for name, own in files.items() if not own]:
            key = get_array(gone[0]).key
            raise DataError(
                f"{video.name}: its stored {key} is damaged, and its files are gone. Name their "
                f"new place with --map {key}=FOLDER."
            )
        others = [name for name in arrays if name not in files]
        readers = self._source.plan_readers(video.video, start, stop, others) if others else []
        if files:
            readers = [
                *readers,
                plan_file_rows([""] * (stop - start), files, video.size, WHITE_ON_BLACK),
            ]
        return readers

    def check_unchanged(self, url: str) -> None:
        self._source.check_unchanged(url)

    def describe(self, listing: Listing[MappedVideo]) -> Provenance:
        others = replace(listing, videos=[video.video for video in listing.videos])
        provenance = self._source.describe(others)
        made = {key: value for key, value in provenance.record.made.items() if key != RECORD_KEY}
        if self._record:
            made[RECORD_KEY] = {
                name: entry.model_dump(exclude=set() if entry.aliases else {"aliases"})
                for name, entry in self._record.items()
            }
        return replace(provenance, record=replace(provenance.record, made=made))

    def report_videos(self, videos: Sequence[MappedVideo], reporter: Reporter) -> None:
        self._source.report_videos([video.video for video in videos], reporter)
        for name in (name for name in self._given if name.key in self._pairs):
            reporter.say(self._pairs[name.key])
        matching.report_doubts(dict.fromkeys(self._doubts), reporter)

    def take_sample(self, frames: int) -> SourceSample:
        return self._source.take_sample(frames)


def _list_aliases(video: PackVideo) -> list[str]:
    """Return what the files of a map may call a video, its own name first."""
    if not isinstance(video, ScannedVideo):
        return [video.name]
    path = Path(locations.to_path(video.url))
    return list_aliases(video.name, path, is_file=not video.frames.files)


def _has_gaps(names: Sequence[str]) -> bool:
    """Return whether the numbers of frames skip some, as after `import --stride`."""
    numbers = frame_names.parse_frame_numbers(names).values()
    return bool(numbers) and max(numbers) - min(numbers) >= len(numbers)


def _choose_array(folder: MapFolder) -> Array:
    """Return the array of a store for the files in `folder`."""
    return array_files.choose_stored_array(folder.array, folder.list_files())
