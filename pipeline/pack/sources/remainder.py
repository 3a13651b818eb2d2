"""The source for `pack STORE --remove VIDEO`, if the store was packed from a dataset's files.

It lists the remaining videos with their stored hashes. So the writer copies all frames from the
store itself, and the original files are not needed.
"""

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError, UsageError
from vsodpipe.manifest import inheritance
from vsodpipe.pack.source import (
    BadVideo,
    ListContext,
    Listing,
    Provenance,
    SourceAttributes,
    SourceSample,
    VideoOutline,
)
from vsodpipe.pack.sources.dataset import file_source
from vsodpipe.pack.sources.dataset.file_source import FileVideo
from vsodpipe.pack.writer.rows import ReadContext, RowReader
from vsodpipe.provenance import video_places
from vsodpipe.provenance.records.removed_videos import RemovedVideo
from vsodpipe.provenance.store_origin import locate_origin
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store import pack_record
from vsodpipe.store.reader import Store


@dataclass(frozen=True)
class RemainderSource:
    """The videos of `store` that are not removed; a `PackSource` from which nothing is read."""

    store: Store
    context: ReadContext
    is_cheap: bool = field(default=False, init=False)

    @property
    def dataset(self) -> str:
        """The name of the store's dataset."""
        return self.store.dataset

    def load_stored(self, url: str, metadata: Mapping[str, Any]) -> list[FileVideo]:
        """Return the videos of the existing store at `url`."""
        return file_source.load_file_videos(Store(url))

    def list_videos(self, context: ListContext[FileVideo]) -> Listing[FileVideo]:
        """Return the stored videos that `--remove` does not name."""
        videos = [video for video in context.stored if not context.is_removed(video.name)]
        skipped = [
            BadVideo(entry["video"], entry["reason"])
            for entry in context.metadata.get("skipped", ())
        ]
        names = [video.name for video in context.stored if context.is_removed(video.name)]
        removed = {*context.removed_earlier, *map(RemovedVideo, self._drop_deleted(names))}
        return Listing(videos, skipped, is_stored=not names, removed=removed)

    def outline_videos(self, stored: Sequence[FileVideo]) -> list[VideoOutline]:
        """Return the stored videos."""
        return [VideoOutline(v.name, v.size, v.count, is_stored=True) for v in stored]

    def _drop_deleted(self, names: list[str]) -> list[str]:
        """Return `names` without those that their dataset has lost, and may so get anew."""
        if not names or locate_origin(self.store) is not None:
            return names
        for root in video_places.list_data_roots(self.store):
            with suppress(DataError, UsageError):  # the dataset is not there
                present = {video.name for video in catalogue.find(self.dataset, root).videos}
                return [name for name in names if name in present]
        return names

    def list_whole_video(self, video: FileVideo) -> Sequence[str] | None:
        """Return the names of all frames of the original video; None if only a part is known."""
        return None if inheritance.METADATA_KEY in self.store.metadata else video.names

    def plan_readers(
        self, video: FileVideo, start: int, stop: int, arrays: Collection[str]
    ) -> list[RowReader]:
        """Raise DataError: the writer asks for readers only if stored frames are damaged."""
        raise DataError(
            f"{self.store.url}: {video.name} is damaged. Run its vsodpipe pack command again "
            "first: it rebuilds the damaged shards."
        )

    def check_unchanged(self, url: str) -> None:
        """Do nothing, since a changed source is noticed while it is read.

        The readers compare the store's fingerprint.
        """

    def describe(self, listing: Listing[FileVideo]) -> Provenance:
        """Return the store's present metadata, without the entries of the removed videos."""
        metadata = self.store.metadata
        record = pack_record.require_record(metadata, self.store.url)
        part = inheritance.read_part(metadata, self.store.url)
        return Provenance(
            dataset=self.dataset,
            split=metadata.get("split"),
            flow=metadata["flow"],
            vectors=metadata["flow_vectors"]["record"],
            flow_error=metadata["flow_vectors"]["max_error"],
            is_colored_first=file_source.is_colored_first(self.store),
            part=part.keep_videos([video.name for video in listing.videos]).as_metadata(),
            record=replace(record, inputs=file_source.collect_input_hashes(listing.videos)),
            skipped=listing.skipped or None,
            has_lossy_source=metadata["has_lossy_source"],
        )

    def collect_attributes(
        self, videos: Sequence[FileVideo], reporter: Reporter
    ) -> SourceAttributes:
        """Return only the names of the videos, whose attributes stay as they are."""
        recordings = inheritance.read_part(self.store.metadata, self.store.url).recordings
        return SourceAttributes(
            {video.name: recordings.get(video.name, "") for video in videos},
            partial(video_places.trace_store, self.store),
        )

    def report_videos(self, videos: Sequence[FileVideo], reporter: Reporter) -> None:
        """Report nothing, since a removal reads no source files."""

    def take_sample(self, frames: int) -> SourceSample:
        """Raise UsageError, since a removal adds no frames to estimate."""
        raise UsageError("--dry-run estimates what is added. Leave it out to remove videos.")
