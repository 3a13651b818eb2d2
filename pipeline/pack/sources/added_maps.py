"""Adding the maps of `--map KEY=FOLDER`, such as edges or depth, to the videos of any source.

`add_maps` wraps a source in a `MappedSource`, which matches the map files to the frames and passes
everything else on. The store records the folders, so that later packs keep and update the maps. A
map stays as it is stored if its folder has been deleted, or its files together with their video.
`mapped_flow` has what is special to flow.
"""

import hashlib
import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from vsodpipe.arrays import VECTOR_ARRAYS, Array, get_array
from vsodpipe.datasets import array_files, given_flow, source_paths, user_maps
from vsodpipe.datasets.discovery import matching, settling, source_patterns
from vsodpipe.datasets.discovery.folder_forms import VIDEO
from vsodpipe.datasets.discovery.found import FileSet, RecordedFolders
from vsodpipe.datasets.discovery.map_folders import MapFolder
from vsodpipe.datasets.left_out import ArrayCount, report_losses
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK
from vsodpipe.datasets.naming import frame_names
from vsodpipe.datasets.user_maps import MapName
from vsodpipe.errors import DataError
from vsodpipe.flows.foreign import sparse_flow
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.pack.source import (
    ListContext,
    Listing,
    PackSource,
    PackVideo,
    Provenance,
    SourceAttributes,
    SourceSample,
    VideoOutline,
)
from vsodpipe.pack.sources import mapped_flow
from vsodpipe.pack.sources.dataset.file_rows import plan_file_rows
from vsodpipe.pack.sources.decoded.recordings import has_other_recording, pair_urls
from vsodpipe.pack.sources.map_sources import MapSources
from vsodpipe.pack.sources.mapped_video import MappedVideo, VideoMap
from vsodpipe.pack.writer.rows import ReadContext, RowReader
from vsodpipe.provenance.records.removed_videos import RemovedVideo
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.provenance.records.stored_maps import (
    RECORD_KEY,
    StoredMap,
    find_owner,
    fingerprint_folders,
    index_names,
    locate_stored_maps,
    select_videos,
)
from vsodpipe.provenance.source_checksums import list_paths
from vsodpipe.runtime.progress import Reporter, SilentReporter
from vsodpipe.store.frame_facts import FrameFacts
from vsodpipe.store.reader import Store
from vsodpipe.updates.hashes import hash_pixels


def add_maps(
    source: PackSource[Any],
    given: Mapping[MapName, Path],
    arguments: Sequence[str],
    dropped_keys: Collection[str],
    url: str,
    metadata: Mapping[str, Any],
    reporter: Reporter,
) -> PackSource[Any]:
    """Wrap `source` so that its videos get maps. Without any map, return it unchanged.

    Args:
        source: The videos to pack.
        given: The folder or pattern of each `--map` of this command.
        arguments: The videos that the command names, as absolute paths, URLs or globs.
        dropped_keys: The maps that these videos are to lose.
        url: The store.
        metadata: The metadata of the existing store, which records its earlier maps.
        reporter: Gets notes on how the files were matched.
    """
    stored = mapped_flow.drop_replaced(locate_stored_maps(url, metadata), source.context)
    dropped_flow = set(dropped_keys).intersection(given_flow.KEYS)  # all videos have it, or none
    kept = {name: stored[name] for name in stored if get_array(name).key not in dropped_flow}
    if MapName("flow") in given or any(get_array(name).key == "flow" for name in kept):
        source = mapped_flow.hide_own_flow(source)
    if not given and not stored:
        return source
    sources = MapSources(given, arguments, dropped_keys, kept, url, metadata)
    return MappedSource(source, sources, stored, reporter)


class MappedSource:
    """A `PackSource` that adds maps to the videos of another source.

    The writer calls `list_videos` first, which collects what `describe` and `report_videos` use.
    """

    def __init__(
        self,
        source: PackSource[Any],
        map_sources: MapSources,
        stored: Mapping[str, StoredMap],
        reporter: Reporter,
    ) -> None:
        self._source = source
        self._maps = map_sources
        self._stored_maps = stored
        self._reporter = reporter
        self._new_record: dict[str, StoredMap] = {}
        """What the store will record about each map, by the name of its array."""
        self._removed: Collection[RemovedVideo] = ()
        self._doubts: list[str] = []
        """Warnings that files may be paired with the wrong frames."""
        self._counts: list[ArrayCount] = []
        self._recording_matches: dict[tuple[str, str], matching.FrameMatch] = {}
        """(key, URL) -> the files of a whole recording, which all its segments share."""

    @property
    def dataset(self) -> str:
        return self._source.dataset

    @property
    def context(self) -> ReadContext:
        return self._source.context

    @property
    def is_cheap(self) -> bool:
        return self._source.is_cheap

    def load_stored(self, url: str, metadata: Mapping[str, Any]) -> list[MappedVideo]:
        """Return the videos of the existing store, with the maps that it has recorded."""
        store = Store(url, allow_damage=True)
        keys = {get_array(name).key for name in self._stored_maps}
        videos = []
        for number, video in enumerate(self._source.load_stored(url, metadata)):
            rows = slice(store.offsets[number], store.offsets[number + 1])
            facts = FrameFacts.from_store(store, number)
            maps = {
                name: VideoMap(
                    entry.videos[video.name],
                    store.has(name)[rows].tolist(),
                    end_status=facts.get_end_status(get_array(name).key),
                )
                for name, entry in self._stored_maps.items()
                if video.name in entry.videos
            }
            videos.append(MappedVideo(video, maps, keys))
        return videos

    def list_videos(self, context: ListContext[MappedVideo]) -> Listing[MappedVideo]:
        """List the videos of the wrapped source, and match the files of each map to them."""
        inner_context = replace(context, stored=[video.video for video in context.stored])
        listing = self._source.list_videos(inner_context)
        self._removed = listing.removed
        videos_before = [*inner_context.stored, *context.removed_earlier]
        moves = pair_urls(videos_before, [*listing.videos, *listing.removed])
        self._maps.settle({_name_owner(video): video for video in listing.videos}, moves)
        maps_by_video: dict[str, dict[str, VideoMap]] = {v.name: {} for v in listing.videos}
        stored = {
            video.name: video
            for video in context.stored
            if not context.is_rebuilt or video.name in listing.copied
        }
        for name in self._maps.paths:
            for array, video_maps in self._read_map(name, listing.videos, stored, context).items():
                for video, video_map in video_maps.items():
                    maps_by_video[video][array] = video_map
        keys = {name.key for name in self._maps.paths}
        videos = [MappedVideo(video, maps_by_video[video.name], keys) for video in listing.videos]
        is_stored = listing.is_stored and self._new_record == self._stored_maps
        return replace(listing, videos=videos, is_stored=is_stored)

    def _read_map(
        self,
        name: MapName,
        videos: Sequence[PackVideo],
        stored: Mapping[str, MappedVideo],
        context: ListContext[MappedVideo],
    ) -> dict[str, dict[str, VideoMap]]:
        """Return each array of one map -> video -> its files, and add the map to the record.

        `stored` has the videos whose maps can be copied.
        """
        by_name = {_name_owner(video): video for video in videos}
        forms = {} if context.is_rebuilt else self._maps.recall(name.key, lambda entry: entry.forms)
        folders = self._open_folders(name, by_name, forms)
        names_of = {f: self._settle_names(f, folders, by_name, context) for f in folders}
        array, matches = self._match_all_videos(name, names_of, videos, stored)
        video_maps = {v.name: found for v, found in zip(videos, matches, strict=True) if found}
        if name.key in given_flow.KEYS:
            lacking = [video.name for video in videos if video.name not in video_maps]
            mapped_flow.require_all_videos(name.key, lacking)
        if array is None or not video_maps:
            return {}
        if name.key == "flow" and name.key in self._maps.given:
            files = [file for folder in folders for file in folder.list_files()]
            sparse_flow.note_unknown_vectors(f"--map {name.key}", files, self._reporter)

        entry = self._describe_map(name, array, video_maps, names_of, forms)
        if not entry.has_named_role:
            old, new = self._stored_maps.get(array.name, entry).videos, entry.videos
            changed = {_name_owner(v) for v in videos if new.get(v.name) != old.get(v.name)}
            for folder in folders:
                folder.check_role(sorted(changed))
        arrays = self.context.settings.flow_arrays if name.key == "flow" else (array.name,)
        self._new_record |= dict.fromkeys(arrays, entry)
        return dict.fromkeys(arrays, video_maps)

    def _open_folders(
        self, name: MapName, videos: Mapping[str, PackVideo], forms: Mapping[str, str]
    ) -> list[MapFolder]:
        """Return the folder of a map that the command names, and the earlier ones that exist."""
        given_paths = set(map(str, self._maps.given.values()))
        origin = self._source.collect_attributes(list(videos.values()), SilentReporter())
        places = origin.locate_videos()
        sources = self._maps.arguments[name.key]
        return [
            MapFolder(
                name,
                Path(path),
                index_names(videos, places, path, sources, self._removed),
                lambda v: videos[v].list_names(),
                RecordedFolders(forms.get(path, ""), self._find_holder(name.key, path, videos)),
                find_owner(videos, sources.get(path, ())),
            )
            for path in self._maps.paths[name]
            if path in given_paths or source_paths.has_match(path)
        ]

    def _find_holder(self, key: str, path: str, videos: Mapping[str, PackVideo]) -> str:
        """Return the video that has the files of a map's folder, if these name no video."""
        form = self._maps.recall(key, lambda entry: entry.forms).get(path, VIDEO)
        if VIDEO in form:
            return ""
        maps = (entry for name, entry in self._stored_maps.items() if get_array(name).key == key)
        having = {video for entry in maps for video in entry.videos}
        named = select_videos(videos, self._maps.arguments[key].get(path, ()))
        holders = [owner for owner in named if videos[owner].name in having]
        return holders[0] if len(holders) == 1 and not _is_absent(videos[holders[0]]) else ""

    def _describe_map(
        self,
        name: MapName,
        array: Array,
        video_maps: Mapping[str, VideoMap],
        names_of: Mapping[MapFolder, str],
        forms: dict[str, str],
    ) -> StoredMap:
        """Return the record of a map. `names_of` has its folders with their file name patterns."""
        paths = self._maps.paths[name]
        names = {str(folder.root): pattern for folder, pattern in names_of.items() if pattern}
        return StoredMap(
            has_named_role=self._has_named_role(name, array),
            folders=paths,
            videos={video: video_map.content_hash for video, video_map in video_maps.items()},
            pixels=self._hash_pixels(array, video_maps),
            files=self._fingerprint_map(array, paths, list(names_of)),
            names=self._maps.recall(name.key, lambda entry: entry.names) | names,
            forms=forms | {str(f.root): f.folders for f in names_of if f.folders},
            sources=self._maps.arguments[name.key],
            without=sorted(self._maps.without[name.key]),
        )

    def _hash_pixels(self, array: Array, video_maps: Mapping[str, VideoMap]) -> dict[str, str]:
        """Return `StoredMap.pixels`. Only the files of new and changed maps are decoded."""
        old = self._stored_maps.get(array.name, StoredMap(folders=[], videos={}))
        pixels = {
            video: old.pixels.get(video, "")
            if old.videos.get(video) == video_map.content_hash
            else hash_pixels(list_paths(video_map.files))
            for video, video_map in video_maps.items()
        }
        return {video: words for video, words in pixels.items() if words}

    def _has_named_role(self, name: MapName, array: Array) -> bool:
        """Return whether this command, or an earlier one, has named the role of a map."""
        if name.is_inherited:
            return array.name in self._stored_maps and self._stored_maps[array.name].has_named_role
        return name.role is not None

    def _settle_names(
        self,
        folder: MapFolder,
        folders: Sequence[MapFolder],
        videos: Mapping[str, PackVideo],
        context: ListContext[MappedVideo],
    ) -> str:
        """Return the pattern of the file names in one of a map's `folders`; print a new one."""
        key = folder.name.key
        known = self._maps.recall(key, lambda entry: entry.names).get(str(folder.root), "")
        matchers = [self._make_matcher(key, videos[v], files) for v, files in folder.files.items()]
        if not any(matcher.needs_names for matcher in matchers):
            frame_pattern = matchers[0].frame_pattern if matchers else ""
            return source_patterns.extract_names(folder.source, frame_pattern)
        earlier = (
            settling.NO_EARLIER_SOURCE if known else self._find_earlier(folder, folders, videos)
        )
        names = settling.settle_names(
            matchers, known, is_forced=context.is_rebuilt, earlier=earlier
        )
        if names != known and folder.name.key in self._maps.given:
            self._reporter.say(settling.describe_map(matchers, names))
        return names

    def _find_earlier(
        self, folder: MapFolder, folders: Sequence[MapFolder], videos: Mapping[str, PackVideo]
    ) -> settling.EarlierSource:
        """Return where the videos of a new `folder` had this map: in another, or in a lost one."""
        key = folder.name.key
        recorded = self._maps.recall(key, lambda entry: entry.names)
        for other in folders:
            if other is not folder and not other.files.keys().isdisjoint(folder.files):
                return settling.EarlierSource(recorded.get(str(other.root), ""))
        entries = (entry for name, entry in self._stored_maps.items() if get_array(name).key == key)
        is_stored = any(videos[v].name in entry.videos for entry in entries for v in folder.files)
        sources = (settling.EarlierSource.inspect(*item) for item in reversed(recorded.items()))
        return next((s for s in sources if is_stored and s.is_gone), settling.NO_EARLIER_SOURCE)

    def _make_matcher(self, key: str, video: PackVideo, files: FileSet) -> matching.Matcher:
        """Return the matcher of a video's files. A selection tells only its stored frames."""
        frames = self._source.list_whole_video(video)
        is_partial = frames is None or (not isinstance(frames, int) and _has_gaps(frames))
        scanned = video if isinstance(video, ScannedVideo) else None
        return matching.Matcher(
            _name_owner(video),
            scanned.url if scanned else video.name,
            files,
            video.list_names() if frames is None else frames,
            f"--map {key}=",
            scanned.pattern if scanned and scanned.frames.files else "",
            scanned.frames.dropped if scanned else 0,
            is_partial,
        )

    def _fingerprint_map(
        self, array: Array, paths: Sequence[str], folders: Sequence[MapFolder]
    ) -> str | None:
        """Return the fingerprint of a map's `folders`; the stored one if some `paths` are gone."""
        if len(folders) == len(paths):
            return fingerprint_folders(folders)
        return self._stored_maps[array.name].files if array.name in self._stored_maps else None

    def _match_all_videos(
        self,
        name: MapName,
        names_of: Mapping[MapFolder, str],
        videos: Sequence[PackVideo],
        stored: Mapping[str, MappedVideo],
    ) -> tuple[Array | None, list[VideoMap | None]]:
        """Match the files of one map to all videos. Raises DataError if they do not fit.

        `names_of` has the folders of the map, each with the pattern of its file names.

        Returns:
            The array that holds the map, and the map of each video, None for a video without it.
        """
        folders = list(names_of)
        is_given = name.key in self._maps.given
        if is_given:
            folders[0].require_files(self._reporter)  # this command's folder comes first
        stored_array = next(
            (a for a in map(get_array, self._stored_maps) if a.key == name.key), None
        )
        # The first folder with files decides the type of the array.
        array = next((_choose_array(folder) for folder in folders if folder.files), stored_array)
        if array is not None and name.key in VECTOR_ARRAYS:
            array = mapped_flow.choose_array(array, self.context.settings)
        has_deleted_folder = len(folders) < len(self._maps.paths[name])
        keeps_stored_maps = has_deleted_folder and array == stored_array
        video_maps: list[VideoMap | None] = []
        for video in videos:
            owner = _name_owner(video)
            folder = next((folder for folder in folders if owner in folder.files), None)
            stored_video = stored.get(video.name)
            if owner in self._maps.without[name.key]:
                video_maps.append(None)
            elif folder is not None:
                stored_map = stored_video.maps.get(array.name) if stored_video and array else None
                video_maps.append(
                    self._match_video_or_keep_stored(video, folder, names_of[folder], stored_map)
                )
            elif (
                array
                and stored_video
                and (keeps_stored_maps or (array == stored_array and _is_absent(video)))
                and self._has_same_frames(stored_video, video)
            ):
                video_maps.append(stored_video.maps.get(array.name))
            else:
                video_maps.append(None)
        if is_given and array is not None:
            count = sum(sum(video_map.present) for video_map in video_maps if video_map)
            frames = sum(video.count for video in videos)
            self._reporter.say(user_maps.describe_map(array, count, frames, name.role is None))
        return array, video_maps

    def _has_same_frames(self, old: PackVideo, new: PackVideo) -> bool:
        hashes = {video.hash_arrays(self.context.settings)["img"] for video in (old, new)}
        return len(hashes) == 1 and old.list_names() == new.list_names()

    def _match_video_or_keep_stored(
        self, video: PackVideo, folder: MapFolder, pattern: str, stored_map: VideoMap | None
    ) -> VideoMap | None:
        """Match map files to a video, like `_match_video`.

        If that fails and the source video was edited after packing, the files may belong to the
        edited video. Then `stored_map` is kept, with a note.
        """
        key = folder.name.key
        try:
            return self._match_video(key, video, folder.files[_name_owner(video)], pattern)
        except DataError:
            is_outdated = isinstance(video, ScannedVideo) and has_other_recording(video)
            if stored_map is None or not is_outdated:
                raise
        self._reporter.say(
            f"note: {video.name} has changed since packing, so its {key} stays as it is stored "
            "until you pack that video again."
        )
        return stored_map

    def _match_video(
        self, key: str, video: PackVideo, files: FileSet, pattern: str
    ) -> VideoMap | None:
        """Match the files of the map `key`, named by `pattern`, to a video; None if none fits."""
        message_prefix = f"--map {key}, {_name_owner(video)}"
        scanned = video if isinstance(video, ScannedVideo) else None
        recording = scanned.url if scanned and scanned.segment else None
        if recording and (key, recording) in self._recording_matches:
            match = replace(self._recording_matches[key, recording], notes=[])
        else:
            matcher = self._make_matcher(key, video, files)
            match = settling.match_files(matcher, pattern)
            if recording and not matcher.is_partial:
                self._recording_matches[key, recording] = match
            elif not matcher.is_partial:
                stored_count = len(match.files.keys() & set(video.list_names()))
                self._counts.append(ArrayCount(video.name, key, len(match.files), stored_count))
        if recording:
            names = video.list_names()
            if key in given_flow.KEYS and len(names) > 1:  # its end would lead out of the segment
                names = names[1:] if key == "flow_backward" else names[:-1]
            match = replace(match, files={n: match.files[n] for n in names if n in match.files})
        for note in match.notes:
            self._reporter.say(f"note: {message_prefix}: {note}")
        self._doubts.append(match.doubt)
        paired = match.require_one_per_frame()
        paths = [str(paired[name]) if name in paired else None for name in video.list_names()]
        if not any(paths):
            return None
        end_status = mapped_flow.classify_end(key, video, paths) if key in VECTOR_ARRAYS else 0
        if key in given_flow.KEYS:
            paths = [*map(str, mapped_flow.complete_files(key, video, paired, files))]
        present = [path is not None for path in paths]
        contents = compute_fingerprints([{str(n): path for n, path in enumerate(paths) if path}])
        content = hashlib.sha256(json.dumps([contents, present]).encode()).hexdigest()[:16]
        return VideoMap(content, present, paths, end_status)

    def outline_videos(self, stored: Sequence[MappedVideo]) -> list[VideoOutline]:
        return self._source.outline_videos([video.video for video in stored])

    def list_whole_video(self, video: MappedVideo) -> Sequence[str] | int | None:
        return self._source.list_whole_video(video.video)

    def plan_readers(
        self, video: MappedVideo, start: int, stop: int, arrays: Collection[str]
    ) -> list[RowReader]:
        """Return a reader for the maps among `arrays`, after the wrapped source's for the rest."""
        files = {name: video.maps[name].files[start:stop] for name in arrays if name in video.maps}
        if maps_without_files := [name for name, paths in files.items() if not paths]:
            key = get_array(maps_without_files[0]).key
            raise DataError(
                f"{video.name}: its stored {key} is damaged, and its files are gone. Name their "
                f"new place with --map {key}=FOLDER."
            )
        inner_arrays = [name for name in arrays if name not in files]
        readers: list[RowReader] = []
        if inner_arrays:
            readers += self._source.plan_readers(video.video, start, stop, inner_arrays)
        if files:
            unused_names = [""] * (stop - start)  # only flow vectors are looked up by frame name
            flow = tuple(name for name in files if get_array(name).key in VECTOR_ARRAYS)
            readers.append(plan_file_rows(unused_names, files, video.size, WHITE_ON_BLACK, flow))
        return readers

    def check_unchanged(self, url: str) -> None:
        self._source.check_unchanged(url)

    def describe(self, listing: Listing[MappedVideo]) -> Provenance:
        """Return the metadata of the wrapped source, plus the folders and hashes of the maps."""
        inner_listing = replace(listing, videos=[video.video for video in listing.videos])
        provenance = mapped_flow.describe(
            self._source.describe(inner_listing), self._new_record, self.context.settings
        )
        details = {key: value for key, value in provenance.record.made.items() if key != RECORD_KEY}
        if self._new_record:
            details[RECORD_KEY] = {
                name: entry.model_dump(exclude_defaults=True)
                for name, entry in self._new_record.items()
            }
        return replace(provenance, record=replace(provenance.record, made=details))

    def collect_attributes(
        self, videos: Sequence[MappedVideo], reporter: Reporter
    ) -> SourceAttributes:
        return self._source.collect_attributes([video.video for video in videos], reporter)

    def report_videos(self, videos: Sequence[MappedVideo], reporter: Reporter) -> None:
        """Also warn of doubtful matches of each `--map`."""
        self._source.report_videos([video.video for video in videos], reporter)
        matching.report_doubts(dict.fromkeys(self._doubts), reporter)
        report_losses(self._counts, reporter)

    def take_sample(self, frames: int) -> SourceSample:
        return self._source.take_sample(frames)


def _name_owner(video: PackVideo) -> str:
    """Return the name under which a video has its map files; a segment has its recording's."""
    return video.recording if isinstance(video, ScannedVideo) else video.name


def _is_absent(video: PackVideo) -> bool:
    return isinstance(video, ScannedVideo) and video.place.is_gone


def _has_gaps(names: Sequence[str]) -> bool:
    """Return whether the numbers of frames skip some, as after `import --stride`."""
    numbers = frame_names.parse_frame_numbers(names).values()
    return bool(numbers) and max(numbers) - min(numbers) >= len(numbers)


def _choose_array(folder: MapFolder) -> Array:
    """Return the array of a store for the files in `folder`."""
    return array_files.choose_stored_array(folder.array, folder.list_files())
