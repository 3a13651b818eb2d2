"""Read the videos of `write_store` that can be read only once, and never throw them away.

`Recorder.record_videos` runs before the store is locked, so several programs can record at once.
If the call fails later, `keep_finished` writes the finished videos to a store of their own.
"""

import os
import tempfile
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, chdir, contextmanager, suppress
from dataclasses import replace
from functools import cache, partial
from pathlib import Path, PurePath
from typing import Any

from rich import filesize

from vsodpipe.arrays import sort_names
from vsodpipe.datasets import given_flow, keeping
from vsodpipe.datasets.discovery.recognition import clean_name
from vsodpipe.errors import DataError, VsodpipeError, counted, few
from vsodpipe.flows.compute.engine_errors import EngineError
from vsodpipe.flows.timing import advice
from vsodpipe.io.files import get_partial_path, remove, shorten_location
from vsodpipe.pack.maintenance import damage
from vsodpipe.pack.options import PackOptions
from vsodpipe.pack.source import BadVideo
from vsodpipe.pack.sources.memory import attributes, iterators, scan
from vsodpipe.pack.sources.memory.chunks import ChunkFile, VideoChunks
from vsodpipe.pack.sources.memory.columns import Column, is_read_once
from vsodpipe.pack.sources.memory.encoding import VideoEncoder
from vsodpipe.pack.sources.memory.iterators import GivenVideos
from vsodpipe.pack.sources.memory.scan import MemoryVideo
from vsodpipe.pack.sources.memory.source import (
    MemorySource,
    check_kept_arrays,
    check_same_keys,
    load_memory_videos,
    locate_chunks,
)
from vsodpipe.pack.writer.layout import choose_capacity, read_capacities
from vsodpipe.pack.writer.request import PackRequest
from vsodpipe.pack.writer.write import pack_store
from vsodpipe.runtime.cluster import Cluster
from vsodpipe.runtime.progress import UNKNOWN_TOTAL, Reporter
from vsodpipe.runtime.signals import ignore_ctrl_c
from vsodpipe.store.reader import Store
from vsodpipe.store.schema import TIME
from vsodpipe.store.settings import Size
from vsodpipe.updates.name_patterns import NamePatterns


class Recorder:
    """Keeps the encoded videos of one call until `close`."""

    def __init__(self, given: GivenVideos, options: PackOptions, reporter: Reporter) -> None:
        self.given = given
        self._options = options
        self._url = str(options.out).rstrip("/")
        self._reporter = reporter
        self._file = ChunkFile(_choose_folder(self._url))
        self._source: MemorySource | None = None
        self._results: dict[str, MemoryVideo | BadVideo] = {}
        self._is_removed = NamePatterns(options.remove).matches
        self._start_folder = os.getcwd()
        self._folder_changes = ExitStack()

    def close(self) -> None:
        self._file.close()
        self._folder_changes.close()

    def _return_to_start(self) -> None:
        """Until `close`, undo an iterator's `chdir`, which would lead to another store."""
        if os.getcwd() != self._start_folder:
            self._folder_changes.enter_context(chdir(self._start_folder))

    def check_folder(self) -> None:
        """Raise VsodpipeError if the frames could not be kept."""
        self._file.append(b"")

    def record_videos(self, source: MemorySource, store: Store | None) -> MemorySource:
        """Return `source` with its one-time videos encoded. `store` is the one that is updated."""
        self._source = source
        self.check_folder()
        stored = {video.name: video for video in load_memory_videos(store)} if store else {}
        places = _ShardPlaces(source, store, stored)
        given_names = set(map(clean_name, self.given.names))
        staying_by_arrays = {
            frozenset(video.hashes): video
            for video in stored.values()
            if video.name not in given_names and not self._is_removed(video.name)
        }

        def list_columns(name: str, video: Any) -> dict[str, Column]:
            columns = replace(source, videos={name: video}).list_columns(name)
            if old := stored.get(clean_name(name)):
                check_kept_arrays(old, columns, has_times=TIME in video.keys())
            arrays = scan.assign_columns(columns, source.settings)
            for staying in staying_by_arrays.values():
                # An iterator may still replace the stored video, but cannot take a key from it.
                lacking_keys = (staying.hashes.keys() - arrays) & {*given_flow.KEYS}
                if lacking_keys or not self.given.is_iterator:
                    check_same_keys([staying, replace(staying, name=name, hashes=arrays)])
            return columns

        has_proposed = False

        def propose(size: Size) -> None:
            nonlocal has_proposed
            if source.engine is None or store is not None or has_proposed:
                return  # the options have to match the flow of an existing store
            stored_side = max(source.settings.choose_size(size))
            if proposal := advice.propose_max_side(source.engine, {size: 1}, stored_side):
                self._reporter.say(proposal.format_line())
                has_proposed = True

        for name in self.given.names:
            places.arrays.update(list_columns(name, self.given.mapping[name]))
        example_by_arrays = {}
        example_by_types: dict[tuple[str, type], tuple[str, attributes.Attributes]] = {}
        may_be_damaged = cache(lambda: store is not None and damage.has_signs_of_damage(store))
        with (
            Cluster(
                self._options.cluster if source.engine else None, self._reporter.say
            ) as cluster,
            self._reporter.task(f"read {source.dataset}", UNKNOWN_TOTAL, "frame") as counter,
        ):

            def advance(name: str, key: str, count: int) -> None:
                counter.advance(1 if key == "img" else 0, f"{key} {count} of {name}")

            for name, video in self.given:
                columns = list_columns(name, video)
                places.arrays.update(columns)
                if not self.given.is_read_once(name):
                    places.add_unread(columns["img"])
                    continue
                old = stored.get(clean_name(name))
                chunks = locate_chunks(store, old.name) if store and old else VideoChunks(None)
                chunks.file = self._file
                chunks.may_be_damaged = old is not None and may_be_damaged()
                locate = partial(places.locate, clean_name(name))
                encoder = VideoEncoder(
                    name, source.context, chunks, cluster, locate, partial(advance, name), propose
                )
                result = self._encode_video(source, video, encoder, old)
                if isinstance(result, MemoryVideo):
                    example_by_arrays[frozenset(result.hashes)] = result
                    check_same_keys(list(example_by_arrays.values()))
                    places.add_video(result.name, result.size, result.count, result.pixel_ratio)
                self._results[name] = result
                if isinstance(result, MemoryVideo) and (values := result.attributes):
                    # Mixed types end the call now, and not after hours of further videos.
                    for key, value in values.items():
                        example_by_types.setdefault((key, type(value)), (result.name, values))
                    attributes.join_dicts(dict(example_by_types.values()))
        self._return_to_start()
        return replace(source, scanned=self._results)

    def _encode_video(
        self, source: MemorySource, video: Any, encoder: VideoEncoder, old: MemoryVideo | None
    ) -> MemoryVideo | BadVideo:
        name = encoder.name
        start = self._file.size
        values = {key: video[key] for key in video.keys()}
        if is_read_once(values.get("ignore")):
            values["ignore"] = iterators.KeptMasks(name, values["ignore"], self._file)
        columns = scan.collect_columns({name: values}, name)
        try:
            if old and old.pixel_ratio == 1 and source.engine and not is_read_once(values["img"]):
                images = scan.scan_video({"img": columns["img"]}, source.settings)
                encoder.has_stored_images = images.hashes.items() <= old.hashes.items()
            scanned = scan.scan_video(columns, source.settings, sink=encoder)
        except BaseException as error:
            self._file.truncate(start)
            if not (isinstance(error, DataError | EngineError) and source.skip_bad):
                raise
            return BadVideo(name, f"{error} The frames that were read of it are not kept.")
        return replace(scanned, columns={}, chunks=encoder.chunks)

    @contextmanager
    def keep_finished(self, with_manifest: bool) -> Iterator[None]:
        """After the block, set aside the finished videos that have not reached the store.

        The cause is an error, Ctrl-C, or a name that an earlier call has removed.
        """
        keywords = "" if with_manifest else ", manifest=False"
        try:
            yield
        except BaseException as error:
            if message := self._keep_missing(keywords, is_rebuilt=self._options.force):
                if isinstance(error, VsodpipeError):
                    error.args = VsodpipeError(f"{error} {message}").args
                else:
                    error.add_note(message)
            raise
        self._keep_missing(keywords, is_rebuilt=False)

    def _keep_missing(self, keywords: str, is_rebuilt: bool) -> str:
        """Set aside the videos that the store lacks, or all for a rebuild; return the warning."""
        finished = (video for video in self._results.values() if isinstance(video, MemoryVideo))
        videos = {video.name: video for video in finished if not self._is_removed(video.name)}
        if not videos:
            return ""
        with ignore_ctrl_c():
            self._return_to_start()
            if not is_rebuilt:
                self._drop_stored(videos)
            if not videos:
                return ""
            self._reporter.say(f"keeping {counted(len(videos), 'finished video')}; please wait")
            message = self._set_aside(videos, keywords, is_rebuilt)
            self._reporter.warn(message)
        return message

    def _drop_stored(self, videos: dict[str, MemoryVideo]) -> None:
        """Delete from `videos` those that the store has."""
        with suppress(VsodpipeError, OSError):  # then no video counts as stored
            for old in load_memory_videos(Store(self._url)):
                new = videos.get(old.name)
                if new and new.hashes.items() <= old.hashes.items() and new.facts == old.facts:
                    del videos[old.name]

    def _set_aside(self, videos: dict[str, MemoryVideo], keywords: str, is_rebuilt: bool) -> str:
        """Write `videos` to a store, and return what the user has to know."""
        assert self._source is not None
        subject = f"{counted(len(videos), 'finished video')} ({few(list(videos))})"
        is_remote = "://" in self._url
        folder, file_name = os.path.split(self._url if is_remote else os.path.abspath(self._url))
        content = [self._source.settings, [(name, v.hashes) for name, v in videos.items()]]
        name = keeping.name_aside(file_name, content, "new")
        # The error may be that the types of an attribute differ.
        given = {v.name: v.attributes for v in videos.values() if v.attributes is not None}
        uniform = attributes.convert_mixed_to_text(given)
        videos = {key: replace(v, attributes=uniform.get(v.name)) for key, v in videos.items()}
        source = replace(self._source, dataset=PurePath(name).stem, videos={}, scanned=videos)
        failures = []
        # The error may be that the store's disk is full, or that its bucket is out of reach.
        for parent in dict.fromkeys((folder, os.getcwd(), tempfile.gettempdir())):
            url = f"{parent}/{name}"
            try:
                keeping.prepare_aside_root(parent)
                with Cluster(None, self._reporter.say) as cluster:
                    result = pack_store(PackRequest(source, url), cluster, self._reporter)
            except VsodpipeError as error:
                failures.append(str(error))
                with suppress(OSError):
                    remove(get_partial_path(Path(url)))
                continue
            place = shorten_location(url)
            purpose = "add them"
            if is_rebuilt:
                purpose = "replace the store with them"
                keywords += ", force=True"
            return (
                f"{place} ({filesize.decimal(result.bytes)}) keeps {subject}. To {purpose}: "
                f"vp.write_store({self._url!r}, vp.Store({place!r}){keywords})"
            )
        # Frames that the store had are read from there, and another writer may have replaced them.
        new = {name: v for name, v in videos.items() if v.chunks and v.chunks.store is None}
        if 0 < len(new) < len(videos):
            lost = f"{few(sorted(videos.keys() - new))} could not be set aside: {failures[0]}"
            return f"{lost} {self._set_aside(new, keywords, is_rebuilt)}"
        return f"{subject} could not be set aside either: {failures[0]}"


class _ShardPlaces:
    """Tells where a video will begin in its shard, which decides its groups of H.264."""

    def __init__(
        self, source: MemorySource, store: Store | None, stored: Mapping[str, MemoryVideo]
    ) -> None:
        self._settings = source.settings
        self._capacities = read_capacities(store.groups) if store else {}
        self._videos: dict[str, tuple[Size, int, int]] = {}
        """Stored size, offset and length by name."""
        self._totals: Counter[Size] = Counter()
        self.arrays: set[str] = set(store.arrays if store else ())
        """The keys that any video has so far."""
        for video in stored.values():
            self.add_video(video.name, video.size, video.count, video.pixel_ratio)

    def add_video(self, name: str, native_size: Size, count: int, pixel_ratio: float = 1) -> None:
        size = self._settings.choose_size(native_size, pixel_ratio)
        old_size, offset, old_count = self._videos.get(name, (size, self._totals[size], 0))
        self._totals[old_size] -= old_count
        self._totals[size] += count
        self._videos[name] = size, offset, count

    def add_unread(self, images: Column) -> None:
        if self._settings.compression == "video":
            with suppress(DataError):  # the scan reports a bad video
                length, size = scan.measure_video(images)
                count = len(range(0, length, self._settings.require_stride()))
                self.add_video(clean_name(images.video), size, count)

    def locate(self, name: str, size: Size) -> tuple[int, int]:
        """Return the frames of this stored size before a video, and the frames of a shard."""
        _, offset, _ = self._videos.get(name, (size, self._totals[size], 0))
        arrays = sort_names(scan.assign_columns(self.arrays, self._settings))
        return offset, self._capacities.get(size) or choose_capacity(self._settings, arrays, size)


def _choose_folder(url: str) -> Path:
    """Return where chunks wait. The folder of a local store has room, while /tmp may be memory."""
    if "://" in url:
        return Path(tempfile.gettempdir())
    store = Path(os.path.abspath(url))
    if store.is_dir() and not os.access(store.parent, os.W_OK):
        return store
    return next(folder for folder in store.parents if os.path.lexists(folder))
