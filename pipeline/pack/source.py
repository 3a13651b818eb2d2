"""The interface between the writer of stores and the sources in `pack.sources`.

The writer calls a `PackSource` in this order: `load_stored` for the videos of the existing store,
`list_videos` for the videos that the store is to have, `describe` for the metadata, `plan_readers`
for each missing range of frames, and `check_unchanged` before the commit.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol, TypedDict

from vsodpipe.attribute_table import AttributeRows
from vsodpipe.datasets.attributes.kept_tables import KeptTable
from vsodpipe.datasets.owners import VideoPlace
from vsodpipe.io.derived import Record
from vsodpipe.pack.transaction.journal import PackJournal
from vsodpipe.pack.writer.rows import ReadContext, RowReader
from vsodpipe.provenance.records.removed_videos import RemovedVideo
from vsodpipe.runtime.cluster import Cluster
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.frame_facts import FrameFacts
from vsodpipe.store.settings import PackSettings, Size


class PackVideo(Protocol):
    """A video of a store, as it is or as it will be."""

    @property
    def name(self) -> str:
        """Its name in the store."""

    @property
    def size(self) -> Size:
        """The native size of its frames."""

    @property
    def pixel_ratio(self) -> float:
        """The width / height of a pixel of these frames, as a player shows it."""

    @property
    def count(self) -> int:
        """Number of its stored frames."""

    @property
    def cuts(self) -> Sequence[int] | None:
        """The stored frames that begin a new shot; None if they were not searched for."""

    @property
    def facts(self) -> FrameFacts:
        """The times of its stored frames, and what only the source can tell of their flow."""

    def hash_arrays(self, settings: PackSettings) -> Mapping[str, str]:
        """Return for each array of the video a hash of the inputs that decide its content.

        The writer copies an array from the existing store if its hash is unchanged. The hash need
        not cover `settings`, which the writer compares separately.
        """

    def list_names(self) -> Sequence[str]:
        """Return the name of each stored frame."""

    def list_present(self, array: str) -> Sequence[bool]:
        """Return whether each stored frame has `array`, which is one of the video's."""


class SkippedRecord(TypedDict):
    """An entry of `skipped` in a store's metadata: a video that was left out, and why."""

    video: str
    reason: str


@dataclass(frozen=True, slots=True)
class BadVideo:
    """A video that cannot be packed, and why."""

    url: str
    reason: str

    def as_record(self) -> SkippedRecord:
        """Return its entry of `skipped` in the metadata of a store."""
        return {"video": self.url, "reason": self.reason}


@dataclass(frozen=True, kw_only=True)
class ListContext[V: PackVideo]:
    """What `PackSource.list_videos` needs to know about the existing store and the job."""

    metadata: Mapping[str, Any]
    """The metadata of the existing store; empty for a new store."""
    stored: Sequence[V]
    """The videos of the existing store."""
    is_rebuilt: bool
    """Whether the `stored` videos have to be read again."""
    can_copy: bool = False
    """Whether a rebuilt store keeps its settings, and so the videos that cannot be read again."""
    is_removed: Callable[[str], bool]
    """Returns whether the video of this name is to be left out."""
    removed_earlier: Collection[RemovedVideo] = ()
    """The videos that earlier commands have removed; see `sources.kept_out`."""
    is_forced: bool = False
    """Whether the command has `--force`."""
    confirmed: Collection[str] = ()
    """The values of `--confirm`."""
    failed: Mapping[str, str] = field(default_factory=dict)
    """Name -> error of each video whose flow the engine could not compute. It counts as bad."""
    journal: PackJournal
    """The hidden folder in the store that lets an interrupted job resume."""
    files: Collection[str]
    """All files of the store and its journal."""
    cluster: Cluster
    reporter: Reporter


@dataclass(frozen=True)
class Listing[V: PackVideo]:
    """The videos that a store is to have, in order."""

    videos: Sequence[V]
    skipped: Sequence[BadVideo]
    is_stored: bool
    """Whether the existing store has exactly these videos, so that nothing has to be written."""
    removed: Collection[RemovedVideo] = ()
    """The videos of `--remove`, in this command or earlier, that later updates leave out."""
    moved: Mapping[str, str] = field(default_factory=dict)
    """The old URL of each stored recording that has moved -> its new one."""
    copied: Collection[str] = ()
    """The names of the videos that a rebuilt store keeps, since they cannot be read again."""


@dataclass(frozen=True, kw_only=True)
class Provenance:
    """The metadata that a store gets from its source."""

    dataset: str
    split: str | None
    flow: Mapping[str, Any] | None
    """Metadata of the flow images, else of the vectors."""
    vectors: Mapping[str, Any] | None
    """Metadata of the flow vectors; None if the store has none."""
    flow_error: float | None
    """Bound of the error of the vectors in stored pixels; None if they are exact."""
    is_colored_first: bool
    """Whether the flow images were rendered before the flow was resized."""
    part: Mapping[str, Any] | None
    """Which part of a dataset it holds; see `manifest.inheritance`. None for a whole one."""
    record: Record
    """The record `packed_from`: the settings, and the fingerprints of the inputs."""
    skipped: Sequence[BadVideo] | None
    """The videos that `--skip-bad` has left out. None omits the key `skipped`."""
    files: Mapping[str, bytes] = field(default_factory=dict)
    """Further files of the store, for `PackSource.load_stored`."""
    keeps_soft_masks: bool = True
    """False if masks are copied from a store that may have lost their grey levels."""
    has_lossy_source: bool = False
    """Whether frames are copied from a store whose compression had changed them."""


@dataclass(frozen=True)
class SourceSample:
    """What an estimate needs to know about a source."""

    video_count: int
    """The number of videos."""
    frame_counts: Mapping[Size, float]
    """Approximate number of frames by native size."""
    arrays: tuple[str, ...]
    size: Size
    """Native size of the frames that `readers` read."""
    readers: Sequence[RowReader]
    """Readers for a few frames of one video."""
    names: Collection[str] = ()
    """The names of the videos, where a store will have the same."""


@dataclass(frozen=True, slots=True)
class VideoOutline:
    """A video as far as its header tells. The length may be an estimate."""

    name: str
    size: Size
    count: int
    is_stored: bool = False
    """Whether the store has these frames under this name."""


@dataclass(frozen=True)
class SourceAttributes:
    """What a source knows of the attributes of the videos of a store."""

    recordings: Mapping[str, str]
    """The name of each video -> for a segment that of its recording, else ""."""
    locate_videos: Callable[[], Mapping[str, VideoPlace]] = dict
    """Returns the places that are known, perhaps also of videos that the store leaves out."""
    inherited: Sequence[AttributeRows] = ()
    """Those of its dataset, store or arrays."""
    segments: Sequence[AttributeRows] = ()
    """Those of each table of segments that was read."""
    files: list[KeptTable] | None = None
    """The files of a dataset that `inherited` was read from; None if no dataset was read."""

    def list_segments(self) -> set[str]:
        return {video for video, recording in self.recordings.items() if recording}


class PackSource[V: PackVideo](Protocol):
    """Videos to pack, with the settings that they are read with."""

    @property
    def dataset(self) -> str:
        """The name of their dataset."""

    @property
    def context(self) -> ReadContext:
        """The settings, and the engine if there is one."""

    @property
    def is_cheap(self) -> bool:
        """Whether reading everything again is fast, because no flow is computed.

        If so, a damaged store is rebuilt without `--force`, and a job that fails on bad input
        deletes its unfinished shards instead of keeping them for a retry.
        """

    def load_stored(self, url: str, metadata: Mapping[str, Any]) -> list[V]:
        """Return the videos of a store of this kind of source. Raises DataError if damaged."""

    def list_videos(self, context: ListContext[V]) -> Listing[V]:
        """Return the videos that the store is to have. Raises DataError for a bad one."""

    def outline_videos(self, stored: Sequence[V]) -> list[VideoOutline]:
        """Return about what `list_videos` would without removals, but decode and write nothing."""

    def list_whole_video(self, video: V) -> Sequence[str] | int | None:
        """Return the names of all frames of the source video, including frames that are not stored.

        A video file has no frame names, so its length is returned instead. None means unknown.
        """

    def plan_readers(
        self, video: V, start: int, stop: int, arrays: Collection[str]
    ) -> list[RowReader]:
        """Return readers for some `arrays` of the stored frames `start` to `stop` - 1."""

    def check_unchanged(self, url: str) -> None:
        """Raise DataError if source files have changed while the store at `url` was written.

        A source whose readers already notice such changes does nothing here.
        """

    def describe(self, listing: Listing[V]) -> Provenance:
        """Return the metadata that the store records about this source."""

    def collect_attributes(self, videos: Sequence[V], reporter: Reporter) -> SourceAttributes:
        """Return the attributes that the source has for the result of `list_videos`."""

    def report_videos(self, videos: Sequence[V], reporter: Reporter) -> None:
        """After packing, tell the user what was inferred, such as the encoding of the masks."""

    def take_sample(self, frames: int) -> SourceSample:
        """Return frame counts, and readers for at most `frames` frames, for a dry run."""
