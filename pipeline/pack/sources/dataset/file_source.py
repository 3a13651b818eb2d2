"""`FileSource`: the image, mask and flow files that a manifest lists, as the source of a store.

The store records no paths. It records *inputs*: one fingerprint for each video and kind of file,
under keys such as `bear/img`. An update compares these inputs, and reads only the changed files.
`pack/source.py` explains the methods that the writer calls.
"""

import hashlib
import json
import math
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import Any

import numpy as np

from vsodpipe.arrays import SOFT_MASKS, VECTOR_ARRAYS, Array, get_array, get_file_array, sort_names
from vsodpipe.datasets import array_files, given_flow
from vsodpipe.datasets.masks.mask_options import MaskReading
from vsodpipe.errors import DataError
from vsodpipe.flows.records.record import FlowAtCuts
from vsodpipe.flows.shot_ends import ClassifiedFlow, FlowRule, FlowStatus
from vsodpipe.io import derived
from vsodpipe.io.derived import Record
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.manifest import inheritance, maps
from vsodpipe.manifest.schema import Frame, Video
from vsodpipe.pack.source import (
    BadVideo,
    ListContext,
    Listing,
    Provenance,
    SourceAttributes,
    SourceSample,
    VideoOutline,
)
from vsodpipe.pack.sources.dataset.file_rows import plan_file_rows
from vsodpipe.pack.sources.inherited_attributes import inherit_attributes
from vsodpipe.pack.sources.kept_out import keep_out
from vsodpipe.pack.writer.rows import ReadContext, RowReader
from vsodpipe.provenance import flow_at_cuts, flow_status, video_places
from vsodpipe.provenance.import_facts import read_import_facts
from vsodpipe.provenance.records.removed_videos import RemovedVideo
from vsodpipe.provenance.records.store_record import ORIGIN
from vsodpipe.provenance.source_checksums import FrameFile
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.resolve.store_inputs import (
    FLOW_KIND,
    MASK_OPTIONS,
    MASK_READING,
    VectorFolders,
    get_input_kind,
    read_mask_reading,
)
from vsodpipe.runtime.background import check_cancelled
from vsodpipe.runtime.cluster import split_tasks
from vsodpipe.runtime.cores import THREAD_BYTES_PER_PIXEL, choose_threads
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store import pack_record
from vsodpipe.store.frame_facts import FrameFacts, encode_statuses, encode_times
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import PackSettings, Size

MAX_VIDEOS_PER_TASK = 64
"""Maximum videos whose files one task checks."""


@dataclass(frozen=True, slots=True)
class FileVideo:
    """A video of a manifest, or of a store that was packed from one; a `PackVideo`."""

    name: str
    size: Size
    cuts: tuple[int, ...] | None
    names: tuple[str, ...]
    """The name of each frame."""
    present: Mapping[str, Sequence[bool]]
    """For each of its arrays, which frames have it."""
    inputs: Mapping[str, str]
    """Kind of file, such as `img` -> the fingerprint of the video's files of that kind."""
    shared: Mapping[str, str]
    """The inputs that all videos share: the mask encoding and the fingerprint of the flow."""
    facts: FrameFacts = FrameFacts()
    pixel_ratio: float = 1

    @property
    def count(self) -> int:
        return len(self.names)

    def hash_arrays(self, settings: PackSettings) -> Mapping[str, str]:
        unknown = f"? {self.name}"  # for a store that has recorded no fingerprint
        hashes = {array: self.inputs.get(get_input_kind(array), unknown) for array in self.present}
        for array, key in (("gt", MASK_READING), ("flow_picture", FLOW_KIND)):
            if array in hashes:
                hashes[array] += f" {self.shared.get(key)}"
        for array in hashes:
            if get_array(array).origin == "objects":  # such an array follows from the masks
                hashes[array] += f" {hashes.get('gt')}"
        for array in hashes.keys() & given_flow.KEYS:
            # its fingerprint covers a folder, in which frames are found by name
            hashes[array] += _hash_json(self.names)
        return hashes

    def list_names(self) -> Sequence[str]:
        return self.names

    def list_present(self, array: str) -> Sequence[bool]:
        return self.present[array]


@dataclass(frozen=True)
class FileSource:
    """The files of one dataset of a manifest; a `PackSource`.

    The store gets exactly these videos, in this order. Methods raise DataError if the settings ask
    for flow vectors and the dataset has none.
    """

    listed: Dataset
    settings: PackSettings
    skip_bad: bool = False
    unreadable: Mapping[str, BadVideo] = field(default_factory=dict)
    """The videos that `--skip-bad` has already taken out of `listed`, by name."""
    origin: str | None = None
    """The list, manifest or store that `listed` is read from; see `store_origin`."""
    with_flow: bool = True
    """False if `--map flow` takes the place of the dataset's flow."""
    is_cheap: bool = field(default=True, init=False)

    @property
    def dataset(self) -> str:
        return self.listed.name

    @property
    def context(self) -> ReadContext:
        return ReadContext(self.settings)

    @cached_property
    def videos(self) -> list[FileVideo]:
        """The videos of the dataset, with the fingerprints of their files."""
        shared = self._shared_inputs
        inputs = self._fingerprint_files()
        videos = []
        for video in self.listed.videos:
            names = tuple(frame.name for frame in video.frames)
            files = self.list_files(video.name)
            present = {array: [url is not None for url in urls] for array, urls in files.items()}
            facts = self._collect_facts(video, present)
            videos.append(
                FileVideo(
                    video.name,
                    video.size,
                    video.cuts,
                    names,
                    present,
                    inputs[video.name],
                    shared,
                    facts,
                    self.listed.read_pixel_ratio(video),
                )
            )
        return videos

    def _collect_facts(self, video: Video, arrays: Collection[str]) -> FrameFacts:
        """Return the times of a video, and the status of its flow unless the store can tell it."""
        keys = {get_array(name).key for name in arrays}.intersection(VECTOR_ARRAYS)
        statuses = {}
        if self._needs_status:
            statuses = {key: self._classify_flow(video, key).statuses for key in keys}
        times = encode_times(self.listed.read_times(video))
        return FrameFacts(times, encode_statuses(statuses, len(video.frames)))

    @cached_property
    def _needs_status(self) -> bool:
        return flow_status.needs_table(self.listed)

    def _classify_flow(self, video: Video, key: str) -> ClassifiedFlow:
        return flow_status.classify_files(self.listed, video, key, of_vectors=bool(self._vectors))

    @property
    def _shared_inputs(self) -> dict[str, str]:
        return {
            MASK_READING: str(self.listed.mask_encoding),
            FLOW_KIND: str((self.listed.split.flow or {}).get("fingerprint")),
        }

    @cached_property
    def _by_name(self) -> dict[str, Video]:
        return {video.name: video for video in self.listed.videos}

    @cached_property
    def _vectors(self) -> VectorFolders | None:
        """The folders with each video's flow vectors; None if the store gets only flow images."""
        return self.listed.vector_folders if self.with_flow and self.settings.has_vectors else None

    @property
    def _given_arrays(self) -> tuple[str, ...]:
        return VECTOR_ARRAYS if self._vectors and self._vectors.given else ()

    @property
    def _vector_record(self) -> dict[str, Any] | None:
        return self._vectors.record if self._vectors else None

    @cached_property
    def _kinds(self) -> list[str]:
        """The kinds of the manifest's files that are stored."""
        has_images = self.with_flow and self.settings.flow != "raw"
        return [kind for kind in self.listed.split.list_kinds() if kind != "flow" or has_images]

    @cached_property
    def _file_arrays(self) -> dict[str, Array]:
        """Kind of file -> its array in the store. This includes maps derived from the masks."""
        array_by_kind = {kind: get_file_array(kind) for kind in self._kinds}
        for array in self.listed.maps.values():
            paths = (f.get_file(array.kind) for video in self.listed.videos for f in video.frames)
            files = (f"{self.listed.root}/{path}" for path in paths if path)
            array_by_kind[array.kind] = array_files.choose_stored_array(array, files)
        return array_by_kind

    def _locate_file(self, frame: Frame, array: Array) -> FrameFile:
        """Return the file from which `array` of a frame is read, or None.

        An array that is derived from the mask, such as object IDs, gets `{mask file: 0}`. The 0
        stands for a file that does not belong to one particular object.
        """
        if path := frame.get_file(array.kind):
            return f"{self.listed.root}/{path}"
        mask = maps.find_source(frame, array)
        return {f"{self.listed.root}/{mask}": 0} if mask else None

    def has_video(self, name: str) -> bool:
        return name in self._by_name

    def list_files(
        self, name: str, start: int = 0, stop: int | None = None
    ) -> dict[str, list[FrameFile]]:
        """Return array -> the file of each frame `start` to `stop` of the video `name`."""
        video = self._by_name[name]
        frames = video.frames[start:stop]
        files = {
            array.name: [self._locate_file(frame, array) for frame in frames]
            for array in self._file_arrays.values()
        }
        if vectors := self._vectors:
            for array, paths in vectors.locate_files(name, [f.name for f in frames]).items():
                files[array] = [*paths]
            if vectors.record.get("tail") == "none":  # then the last frames have no flow
                rule = FlowRule.from_record(vectors.record, "flow", stops_at_cuts=False)
                statuses = rule.classify_frames(len(video.frames), cuts=())[start:stop]
                for position in np.flatnonzero(statuses != FlowStatus.MEASURED):
                    files["flow"][position] = None
        return {array: urls for array, urls in files.items() if any(urls)}

    def _fingerprint_files(self) -> dict[str, dict[str, str]]:
        """Return video -> the fingerprints of its files as they are now."""
        inputs = self.listed.fingerprint_videos(self._kinds)
        if vectors := self._vectors:
            files = {
                (name, get_input_kind(array)): paths
                for name in vectors.folders
                for array, paths in vectors.index_files(name).items()
            }
            fingerprints = compute_fingerprints(files.values())
            for (name, kind), fingerprint in zip(files, fingerprints, strict=True):
                inputs[name][kind] = fingerprint
        return inputs

    def load_stored(self, url: str, metadata: Mapping[str, Any]) -> list[FileVideo]:
        return load_file_videos(Store(url, allow_damage=True))

    def list_videos(self, context: ListContext[FileVideo]) -> Listing[FileVideo]:
        """Return the videos that the store is to have.

        A stored video whose files have gone bad stays as it is.
        """
        offered = {RemovedVideo(video.name) for video in self.videos}
        removed = {video for video in offered if context.is_removed(video.name)}
        earlier = offered.intersection(context.removed_earlier) - removed
        removed |= keep_out(earlier, context)
        videos = [video for video in self.videos if RemovedVideo(video.name) not in removed]
        stored = {} if context.is_rebuilt else {video.name: video for video in context.stored}
        skipped = self._find_bad_videos(videos, stored, context) if self.skip_bad else {}
        # A bad video keeps its stored version, if it has one.
        videos = [video for video in videos if video.name not in skipped or video.name in stored]
        videos = [stored[video.name] if video.name in skipped else video for video in videos]
        for position, video in enumerate(stored.values()):
            if video.name in self.unreadable and not context.is_removed(video.name):
                videos.insert(position, video)
        skipped |= self.unreadable
        records = [bad.as_record() for bad in skipped.values()]
        is_stored = (
            not context.is_rebuilt
            and self._make_comparison_key(videos) == self._make_comparison_key(context.stored)
            and records == context.metadata.get("skipped", [])
            and self._part_metadata == context.metadata.get(inheritance.METADATA_KEY)
            and (
                self.listed.is_stored
                or self._reading.reads_like(read_mask_reading(context.metadata))
            )
        )
        return Listing(videos, list(skipped.values()), is_stored, removed=removed)

    def outline_videos(self, stored: Sequence[FileVideo]) -> list[VideoOutline]:
        """Return the videos that the store is to have, without reading their frames."""
        stored_images = {(video.name, video.inputs.get("img")) for video in stored}
        return [
            VideoOutline(v.name, v.size, v.count, (v.name, v.inputs.get("img")) in stored_images)
            for v in self.videos
        ]

    @cached_property
    def _reading(self) -> MaskReading:
        if self.listed.is_stored:
            return read_mask_reading(self.listed.store.metadata)
        return self.listed.split.chosen_reading

    @cached_property
    def _part_metadata(self) -> dict[str, Any] | None:
        """The metadata that marks a selection or split; None for a whole dataset."""
        return inheritance.make_stored_part(self.listed.split).as_metadata()

    def _make_comparison_key(self, videos: Sequence[FileVideo]) -> list[object]:
        """Return a value that is equal for two lists of videos if they give the same store."""
        # With `--map flow`, the stored status is that of the other flow.
        facts = [video.facts if self.with_flow else video.facts.times for video in videos]
        return [collect_input_hashes(videos), [video.cuts or () for video in videos], facts]

    def _find_bad_videos(
        self,
        videos: Sequence[FileVideo],
        stored: Mapping[str, FileVideo],
        context: ListContext[FileVideo],
    ) -> dict[str, BadVideo]:
        """Read the files of all new and changed videos once; return those that fail, by name."""
        requests = [
            (video.name, video.size, self.plan_readers(video, 0, video.count, video.present))
            for video in videos
            if video.name not in stored or stored[video.name].inputs != video.inputs
        ]
        batches = split_tasks(requests, MAX_VIDEOS_PER_TASK)

        def list_files(batch: Sequence[tuple[str, Size, list[RowReader]]]) -> list[str]:
            arrays = (files for name, _, _ in batch for files in self.list_files(name).values())
            return [file for files in arrays for file in files if isinstance(file, str)]

        reasons: dict[str, str] = {}
        title = f"scan {self.dataset}"
        with context.reporter.task(title, len(requests), "video") as counter:
            check = _FileChecker(self.context)
            pixels = max((math.prod(size) for _, size, _ in requests), default=1)
            for faults in context.cluster.map_unordered(
                check,
                batches,
                advance=counter.advance,
                list_files=list_files,
                threads=choose_threads(THREAD_BYTES_PER_PIXEL * pixels),
            ):
                reasons |= faults
        return {
            video.name: BadVideo(f"{self.dataset}/{video.name}", reasons[video.name])
            for video in videos
            if video.name in reasons
        }

    def list_whole_video(self, video: FileVideo) -> Sequence[str] | None:
        """Return the names of all frames of the original video; None if only a part is known."""
        return None if self._part_metadata else video.names

    def plan_readers(
        self, video: FileVideo, start: int, stop: int, arrays: Collection[str]
    ) -> list[RowReader]:
        files = self.list_files(video.name, start, stop)
        requested_files = {array: urls for array, urls in files.items() if array in arrays}
        return [
            plan_file_rows(
                video.names[start:stop],
                requested_files,
                video.size,
                self.listed.mask_encoding,
                self._given_arrays,
            )
        ]

    def check_unchanged(self, url: str) -> None:
        """Raise DataError if a file has changed between listing the videos and now."""
        before = flatten_input_hashes({video.name: video.inputs for video in self.videos})
        record = Record("vsodpipe pack", {}, before)
        derived.check_unchanged(
            url, record, lambda: flatten_input_hashes(self._fingerprint_files())
        )

    def _read_flow_at_cuts(self) -> FlowAtCuts:
        """Return how the flow was computed at scene changes, for the store's record."""
        if vectors := self._vectors:
            return flow_at_cuts.read_from_files(self.listed, vectors.record, vectors.folders)
        return flow_at_cuts.read_from_files(self.listed, self.listed.split.flow)

    def describe(self, listing: Listing[FileVideo]) -> Provenance:
        vectors = self._vector_record
        settings = {"dataset": self.dataset, **self.settings.as_record()}
        at_cuts = self._read_flow_at_cuts().select_videos([video.name for video in listing.videos])
        has_cuts = any(video.cuts for video in listing.videos)
        cuts_matter = at_cuts.stops_at_cuts or at_cuts.has_no_cuts or has_cuts
        details = at_cuts.to_record_entry() if cuts_matter else {}
        if self._reading.reading_arguments:
            details[MASK_OPTIONS] = self._reading.reading_arguments
        details |= read_import_facts(self.listed).to_record_entry()
        if self.origin:
            details[ORIGIN] = self.origin
        return Provenance(
            dataset=self.dataset,
            split=self.listed.split.split,
            flow=self.listed.split.flow or vectors,
            vectors=vectors,
            flow_error=self.settings.flow_error,
            is_colored_first=True,
            part=self._part_metadata,
            record=Record("vsodpipe pack", settings, collect_input_hashes(listing.videos), details),
            skipped=listing.skipped or None,
        )

    def collect_attributes(
        self, videos: Sequence[FileVideo], reporter: Reporter
    ) -> SourceAttributes:
        """Return the attributes that the dataset or store has."""
        recordings = {video.name: video.recording or "" for video in self.listed.videos}
        given = SourceAttributes(
            {video.name: recordings.get(video.name, "") for video in videos},
            partial(video_places.trace_dataset, self.listed),
        )
        listed_names = [video.name for video in videos if video.name in recordings]
        files = [] if self.listed.is_stored else self.listed.attribute_files
        return inherit_attributes(given, listed_names, files, self.listed.read_attributes, reporter)

    def report_videos(self, videos: Sequence[FileVideo], reporter: Reporter) -> None:
        """Report nothing: `manifest` or the planner has said how the masks are read."""

    def take_sample(self, frames: int) -> SourceSample:
        counts: Counter[Size] = Counter()
        present: set[str] = set()
        for video in self.listed.videos:
            counts[video.size] += len(video.frames)
            present.update(self.list_files(video.name))
        first = self.listed.videos[0]
        names = [frame.name for frame in first.frames[:frames]]
        files = self.list_files(first.name, 0, frames)
        reader = plan_file_rows(
            names, files, first.size, self.listed.mask_encoding, self._given_arrays
        )
        arrays = sort_names(present)
        return SourceSample(
            len(self.listed.videos), counts, arrays, first.size, [reader], self._by_name
        )


@dataclass(frozen=True)
class _FileChecker:
    """Reads all files of videos on a worker, and returns the fault of each bad one by its name."""

    context: ReadContext

    def __call__(
        self, batch: Sequence[tuple[str, Size, list[RowReader]]], advance: Callable[[], None]
    ) -> dict[str, str]:
        faults = {}
        for name, size, readers in batch:
            try:
                for reader in readers:
                    for read_row in reader.read_rows(self.context, size, decoded=iter(())):
                        check_cancelled()
                        read_row()
            except DataError as error:
                faults[name] = str(error)
            advance()
        return faults


def is_colored_first(store: Store) -> bool:
    """Return whether the flow images of a store were rendered before the flow was resized."""
    return "after" not in str(store.metadata.get("resize"))


def load_file_videos(store: Store) -> list[FileVideo]:
    """Return the videos of a store that was packed from files. Raises DataError."""
    record = pack_record.require_record(store.metadata, store.url)
    shared = {key: record.inputs.get(key, "") for key in (MASK_READING, FLOW_KIND)}
    tables = {array: store.has(array) for array in store.arrays if array != SOFT_MASKS}
    input_keys = [get_input_kind(array) for array in tables]
    videos = []
    for number, name in enumerate(store.videos):
        rows = slice(store.offsets[number], store.offsets[number + 1])
        present = {array: table[rows].tolist() for array, table in tables.items()}
        keys = (key for key in input_keys if f"{name}/{key}" in record.inputs)
        video = FileVideo(
            name=name,
            size=store.size(number),
            cuts=tuple(store.cuts(number)) if store.metadata["has_cuts"] else None,
            names=tuple(store.frames(number)),
            present={array: flags for array, flags in present.items() if any(flags)},
            inputs={key: record.inputs[f"{name}/{key}"] for key in keys},
            shared=shared,
            facts=FrameFacts.from_store(store, number),
            pixel_ratio=store.get_pixel_ratio(number),
        )
        videos.append(video)
    return videos


def collect_input_hashes(videos: Sequence[FileVideo]) -> dict[str, str]:
    """Return all fingerprints that a store of `videos` records, as its `packed_from.inputs`."""
    names = [(video.name, video.size, video.names) for video in videos]
    inputs = flatten_input_hashes({video.name: video.inputs for video in videos})
    vector_keys = [key for key in inputs if key.endswith(get_input_kind("flow"))]
    vector_inputs = {key: inputs.pop(key) for key in vector_keys}
    shared = videos[0].shared if videos else {}
    return {"names of frames": _hash_json(names), **shared, **inputs, **vector_inputs}


def flatten_input_hashes(inputs_by_video: Mapping[str, Mapping[str, str]]) -> dict[str, str]:
    """Return all fingerprints under keys VIDEO/KIND."""
    return {
        f"{video}/{kind}": fingerprint
        for video, inputs in inputs_by_video.items()
        for kind, fingerprint in inputs.items()
    }


def _hash_json(values: object) -> str:
    return hashlib.sha256(json.dumps(values).encode()).hexdigest()[:16]
