"""The videos of `write_store` as a `PackSource`.

The record of the store has a hash of each array of each video. A later call compares its own
hashes with these, and so writes only the arrays that have changed. A *column* is what one video
has under one key, such as `videos["cat"]["gt"]`.
"""

import math
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np

from vsodpipe.arrays import get_array, sort_names
from vsodpipe.datasets import given_flow
from vsodpipe.datasets.discovery.recognition import clean_name
from vsodpipe.datasets.left_out import report_losses
from vsodpipe.datasets.uneven_steps import note_uneven_steps
from vsodpipe.errors import DataError, UsageError, few
from vsodpipe.flows import Engine
from vsodpipe.io import derived
from vsodpipe.io.conversion_loss import describe_lost_contrast
from vsodpipe.manifest import inheritance
from vsodpipe.manifest.schema import Selection
from vsodpipe.pack.source import (
    BadVideo,
    ListContext,
    Listing,
    Provenance,
    SourceAttributes,
    SourceSample,
    VideoOutline,
)
from vsodpipe.pack.sources.kept_out import keep_out
from vsodpipe.pack.sources.memory import scan
from vsodpipe.pack.sources.memory.attributes import join_dicts
from vsodpipe.pack.sources.memory.chunks import VideoChunks
from vsodpipe.pack.sources.memory.columns import Block, Column, Videos, list_video_names
from vsodpipe.pack.sources.memory.rows import StoredMaskIDs, plan_rows
from vsodpipe.pack.sources.memory.scan import MemoryVideo
from vsodpipe.pack.writer.rows import ReadContext, RowReader, StoredRows
from vsodpipe.provenance.records.removed_videos import RemovedVideo
from vsodpipe.provenance.records.store_record import MemorySettings, read_cuts_setting
from vsodpipe.runtime.cluster import Cluster
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.python_call import name_option
from vsodpipe.store import pack_record, schema
from vsodpipe.store.frame_facts import FrameFacts
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import MAX_VIDEO_FRAMES, Size, check_frame_count, check_video_count

LENGTHS = "video_lengths"
"""Key in `packed_from.made`: the length of each video before a stride."""


@dataclass(frozen=True, kw_only=True)
class MemorySource:
    """The user's `videos`. New videos follow the stored ones, which stay unless removed."""

    dataset: str
    split: str | None
    videos: Videos
    settings: MemorySettings
    get_engine: Callable[[], Engine] | None = None
    """Returns the flow engine of the calling process or worker; None if no flow is computed."""
    engine: Engine | None = None
    """The engine of the main process, which is timed for the advice on speed."""
    skip_bad: bool = False
    scanned: Mapping[str, MemoryVideo | BadVideo] = field(default_factory=dict)
    """The videos that are read and encoded already, as they could be read only once."""
    is_cheap: bool = field(default=False, init=False)
    _blocks: dict[str, Block] = field(default_factory=dict, init=False, compare=False)

    @property
    def context(self) -> ReadContext:
        """The settings and the flow engine, which all readers share."""
        return ReadContext(self.settings, self.get_engine)

    def load_stored(self, url: str, metadata: Mapping[str, Any]) -> list[MemoryVideo]:
        """Return the videos of the existing store at `url`."""
        return load_memory_videos(Store(url, allow_damage=True))

    def list_videos(self, context: ListContext[MemoryVideo]) -> Listing[MemoryVideo]:
        """Return the videos that the store is to have.

        With `skip_bad`, a stored video whose values are bad stays as it is.
        """
        stored = [] if context.is_rebuilt else context.stored
        kept = {video.name: video for video in stored if not context.is_removed(video.name)}
        given_names = list_video_names(self.videos) or list(self.scanned)
        removed = _list_removed(given_names, context)
        names = [name for name in given_names if RemovedVideo(clean_name(name)) not in removed]

        only_stored = [kept[name] for name in sorted(kept.keys() - map(clean_name, names))]
        has_same_cut_rule = read_cuts_setting(context.metadata) == self.settings.cuts
        if not has_same_cut_rule:
            self._check_new_cut_rule(only_stored)
        check_video_count(len(only_stored) + len(names))
        self._check_frame_count(names, sum(video.count for video in only_stored))

        skipped = []
        for video in self._scan_videos(names, context):
            if isinstance(video, BadVideo):
                skipped.append(video)
                continue
            if video.name in kept:
                _check_replacement(kept[video.name], video)
            kept[video.name] = video
        videos = scan.complete_object_ids(list(kept.values()))
        check_same_keys(videos)

        has_same_skipped = [bad.as_record() for bad in skipped] == context.metadata.get("skipped")
        is_stored = videos == stored and has_same_skipped and has_same_cut_rule
        return Listing(videos, skipped, is_stored, removed)

    def outline_videos(self, stored: Sequence[MemoryVideo]) -> list[VideoOutline]:
        """Return the videos of the store. One with its stored length and size counts as stored."""
        outlines = {v.name: VideoOutline(v.name, v.size, v.count, is_stored=True) for v in stored}
        for name in list_video_names(self.videos):
            with suppress(DataError):  # the sample reports a bad video
                length, size = scan.measure_video(self.list_columns(name)["img"])
                count = math.ceil(length / self.settings.require_stride())
                outline = VideoOutline(clean_name(name), size, count)
                if outlines.get(outline.name) != replace(outline, is_stored=True):
                    outlines[outline.name] = outline
        return list(outlines.values())

    def _scan_videos(
        self, names: Sequence[str], context: ListContext[MemoryVideo]
    ) -> Iterator[MemoryVideo | BadVideo]:
        """Yield the given videos. Those that have failed or were read before are not read again."""
        unread_count = len(set(names) - self.scanned.keys())
        reporter = context.reporter if unread_count else Reporter(quiet=True)
        with reporter.task(f"scan {self.dataset}", unread_count, "video") as counter:
            for name in names:
                if reason := context.failed.get(clean_name(name)):
                    yield BadVideo(name, reason)
                else:
                    yield self.scanned.get(name) or self._scan_video(name, context.cluster)
                counter.advance(name not in self.scanned)

    def _scan_video(self, name: str, cluster: Cluster) -> MemoryVideo | BadVideo:
        columns = self.list_columns(name)
        if cluster.has_workers:
            for column in columns.values():
                column.check_picklable()
        try:
            return scan.scan_video(columns, self.settings)
        except DataError as error:
            if not self.skip_bad:
                raise
            return BadVideo(name, str(error))

    def _check_new_cut_rule(self, unlisted: Sequence[MemoryVideo]) -> None:
        """Raise UsageError if stored videos would need their frames for another value of `cuts`."""
        if names := [v.name for v in unlisted if v.cuts or self.settings.cuts != "none"]:
            raise UsageError(
                f"another value of {name_option('cuts')} may change the cuts and the flow of "
                f"{few(names)}. Pass these videos too, or write another store."
            )

    def _check_frame_count(self, names: Sequence[str], frame_count: int) -> None:
        """Refuse videos that would make the store too long, by their lengths alone."""
        for name in (name for name in names if name not in self.scanned):
            length = 0
            with suppress(DataError):  # the scan reports a bad video
                length = len(self.list_columns(name)["img"].list_frames())
            if length <= MAX_VIDEO_FRAMES:  # a longer video is a bad one
                frame_count += math.ceil(length / self.settings.require_stride())
            check_frame_count(frame_count)

    def list_columns(self, name: str) -> dict[str, Column]:
        """Return the columns of a video. Raises UsageError if its flow does not fit the store."""
        columns = scan.collect_columns(self.videos, name, self._blocks)
        if "flow" in columns and self.settings.engine is not None:
            raise make_two_flows_error(name)
        given_flow.check_keys(columns, has_vectors="flow" in columns)
        if "flow_backward" in columns and not self.settings.has_vectors:
            raise UsageError("flow_backward: is stored as vectors. Pass flow='both'.")
        if ("flow" in columns) != self.settings.has_given_flow:
            difference = "has flow" if "flow" in columns else "has no flow"
            raise UsageError(
                f"video {name}: {difference}, unlike other videos of the store. Pass flow for all "
                "videos or for none; to change that in an existing store, add force=True."
            )
        return columns

    def list_whole_video(self, video: MemoryVideo) -> int:
        """Return the length of the user's video, before any stride."""
        return video.numbers.stop

    def plan_readers(
        self, video: MemoryVideo, start: int, stop: int, arrays: Collection[str]
    ) -> list[RowReader]:
        """Return readers for `arrays` of the stored frames `start` to `stop` - 1.

        Of a video that the user has not passed this time, only the object IDs of its binary masks
        can be made. The writer asks for other arrays only if they are damaged in the store, which
        raises DataError.
        """
        if video.stored_masks and set(arrays) == {"object_ids"} and not video.has_given_ids:
            indices = video.stored_masks.indices[start:stop]
            return [StoredMaskIDs(replace(video.stored_masks, indices=indices))]
        if not (video.columns or video.chunks):
            raise DataError(
                f"video {video.name}: is damaged in the store. Pass it to vsodpipe.write_store "
                "again, or remove it."
            )
        return plan_rows(video, start, stop, arrays)

    def check_unchanged(self, url: str) -> None:
        """Do nothing, since a changed source is noticed while it is read.

        The readers compare each frame with its scan.
        """

    def describe(self, listing: Listing[MemoryVideo]) -> Provenance:
        """Return the metadata that the store records about this source."""
        settings = self.settings
        inputs = {
            _make_input_key(video.name, array): video.hashes[array]
            for video in listing.videos
            for array in sort_names(video.hashes)
        }
        lengths = [video.numbers.stop for video in listing.videos]
        selections = tuple(
            Selection(option=flag, of_frames=sum(lengths)) for flag in settings.frame_flags
        )
        vectors = settings.describe_flow("raw") if settings.has_vectors else None
        recorded_settings = {"dataset": self.dataset, **settings.as_record()}
        return Provenance(
            dataset=self.dataset,
            split=self.split,
            flow=vectors if settings.flow == "raw" else settings.describe_flow("png"),
            vectors=vectors,
            flow_error=settings.flow_error,
            is_colored_first=False,
            part=inheritance.StoredPart(selections=selections or None).as_metadata(),
            record=derived.Record(
                schema.WRITE_STORE, recorded_settings, inputs, {LENGTHS: lengths}
            ),
            skipped=listing.skipped,
        )

    def collect_attributes(
        self, videos: Sequence[MemoryVideo], reporter: Reporter
    ) -> SourceAttributes:
        """Return the dicts under the key `attributes`. Raises DataError for mixed types."""
        given = {video.name: video.attributes for video in videos if video.attributes is not None}
        recordings = {video.name: "" for video in videos}
        return SourceAttributes(recordings, inherited=[join_dicts(given)] if given else [])

    def report_videos(self, videos: Sequence[MemoryVideo], reporter: Reporter) -> None:
        """Tell of uneven steps, labels that a stride skips, and lost contrast."""
        if self.settings.engine is not None:
            given = (video for video in videos if video.columns or video.chunks)
            note_uneven_steps(((v.name, np.frombuffer(v.facts.times)) for v in given), reporter)
        report_losses((count for video in videos for count in video.counts), reporter)
        if names := [video.name for video in videos if video.has_lost_contrast]:
            reporter.warn(describe_lost_contrast(names))

    def take_sample(self, frames: int) -> SourceSample:
        """Return frame counts and readers of the first frames, for the estimate of a dry run.

        It reads one frame of each video, and the start of the first video.
        """
        counts: Counter[Size] = Counter()
        first_video = None
        video_count = 0
        for name in list_video_names(self.videos):
            columns = self.list_columns(name)
            try:
                length, size = scan.measure_video(columns["img"])
                first_video = first_video or scan.scan_video(columns, self.settings, frames)
            except DataError:
                if not self.skip_bad:
                    raise
                continue
            counts[size] += math.ceil(length / self.settings.require_stride())
            video_count += 1
        if first_video is None:
            raise DataError("dry_run estimates what is added, but there is no good video.")
        arrays = sort_names(first_video.hashes)
        readers = plan_rows(first_video, 0, first_video.count, arrays)
        return SourceSample(video_count, counts, arrays, first_video.size, readers)


def make_two_flows_error(video: str) -> UsageError:
    """Return the error for given flow in a store whose flow an engine computes."""
    return UsageError(
        f"video {video}, key flow: is given, but an engine computes the flow of this store. Leave "
        "out the key, or the options of the engine; to replace stored flow, add force=True."
    )


def _make_input_key(video: str, array: str) -> str:
    """Return the key of an array's hash in the record.

    It avoids the form `VIDEO/img`, which marks the files of a dataset.
    """
    return f"{array} of {video}"


def load_memory_videos(store: Store) -> list[MemoryVideo]:
    """Return the videos of a store of `write_store`. Raises DataError."""
    record = pack_record.require_record(store.metadata, store.url)
    try:
        return [_load_video(store, record, number) for number in range(len(store.videos))]
    except (LookupError, TypeError) as error:
        raise DataError(
            f"{store.url}: its record is corrupt. Write all videos again with force=True."
        ) from error


def locate_chunks(store: Store, name: str) -> VideoChunks:
    """Return the encoded frames of a stored video."""
    number = store.video_numbers[name]
    return VideoChunks(None, store, range(store.offsets[number], store.offsets[number + 1]))


def _load_video(store: Store, record: derived.Record, number: int) -> MemoryVideo:
    name = store.videos[number]
    rows = slice(store.offsets[number], store.offsets[number + 1])
    # the maps of `pack --map` have a record of their own
    recorded_arrays = (
        array for array in store.arrays if _make_input_key(name, array) in record.inputs
    )
    hashes = {
        array: record.inputs[_make_input_key(name, array)] for array in ("img", *recorded_arrays)
    }
    masks = StoredRows(store.url, store.fingerprint, ("gt",), range(rows.start, rows.stop))
    return MemoryVideo(
        name=name,
        size=store.size(number),
        numbers=range(0, record.made[LENGTHS][number], record.settings["stride"] or 1),
        cuts=tuple(store.cuts(number)),
        hashes=hashes,
        present={array: store.has(array)[rows] for array in hashes},
        facts=FrameFacts.from_store(store, number),
        stored_masks=masks if "gt" in hashes else None,
        pixel_ratio=store.get_pixel_ratio(number),
    )


def _check_replacement(stored: MemoryVideo, given: MemoryVideo) -> None:
    """Raise DataError if `given` lacks an array of `stored`. Derived object IDs do not count."""
    derived_ids = () if given.has_given_ids else ("object_ids",)
    check_kept_arrays(stored, given.hashes.keys() - derived_ids, has_times=bool(given.facts.times))


def check_kept_arrays(stored: MemoryVideo, columns: Collection[str], *, has_times: bool) -> None:
    """Raise DataError if a video leaves out masks, a map or times that the store has."""
    given_keys = {get_array(name).key for name in columns}
    if "object_ids" in given_keys:
        given_keys.add("gt")
    if not stored.has_given_ids:  # any stored IDs are derived again from the masks
        given_keys.add("object_ids")
    lost_keys = [
        array.key
        for array in map(get_array, stored.hashes)
        if array.key not in given_keys and (array.origin != "engine" or "flow" in columns)
    ]
    if stored.facts.times and not has_times:
        lost_keys.append(schema.TIME)
    if lost_keys:
        raise DataError(
            f"video {stored.name}: would lose its stored {lost_keys[0]}. Pass that key too, or "
            "write all videos again with force=True."
        )


def check_same_keys(videos: Sequence[MemoryVideo]) -> None:
    """Raise UsageError if videos disagree on roles, backward flow or occlusion."""
    _check_roles(videos)
    for key in given_flow.KEYS[1:]:
        without = [video.name for video in videos if key not in video.hashes]
        if 0 < len(without) < len(videos):
            raise UsageError(
                f"video {without[0]}: has no {key}. Pass it for all videos or for none."
            )


def _check_roles(videos: Sequence[MemoryVideo]) -> None:
    """Raise UsageError if videos disagree on a map's role, as in `edge:mask` and `edge:float`."""
    first_uses: dict[str, tuple[str, str]] = {}
    for video in videos:
        for array in (array for array in map(get_array, video.hashes) if array.is_own):
            other_video, role = first_uses.setdefault(array.key, (video.name, array.role.name))
            if role != array.role.name:
                raise UsageError(
                    f"video {video.name}, key {array.key}:{array.role.name}: expected the role "
                    f"{role}, as in video {other_video}."
                )


def _list_removed(names: Sequence[str], context: ListContext[MemoryVideo]) -> set[RemovedVideo]:
    """Return the videos that a call with these `names` removes, and those that stay out."""
    given = {RemovedVideo(clean_name(name)) for name in names}
    stored = {RemovedVideo(video.name) for video in context.stored}
    earlier = set(context.removed_earlier)
    removed = {video for video in given | stored | earlier if context.is_removed(video.name)}
    named = (given & earlier) - removed
    remedy = "write that video alone into the store"
    return removed | keep_out(named, context, remedy, is_alone=given <= named) | (earlier - named)
