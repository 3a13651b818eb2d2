"""What a dry run can tell of an update without scanning a video: its length, and its copies."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

from vsodpipe.errors import DataError
from vsodpipe.pack.plan import PackPlan
from vsodpipe.pack.source import PackSource
from vsodpipe.pack.sources.added_maps import add_maps
from vsodpipe.pack.sources.dataset.file_source import load_file_videos
from vsodpipe.pack.writer import copy_notice
from vsodpipe.pack.writer.layout import ShardLayout, describe_stored
from vsodpipe.provenance.records import removed_videos, store_record
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import PackSettings, Size, check_frame_count
from vsodpipe.updates.name_patterns import NamePatterns


@dataclass(frozen=True)
class UpdatePreview:
    """The store as it would be after a job."""

    videos: int
    frames: int
    copied_bytes: int
    """The bytes that the job would copy within the store."""
    only_removes: bool


@dataclass(frozen=True)
class _UnreadVideo:
    """As much of a `PackVideo` as a layout needs. The store has none of its `arrays`."""

    name: str
    size: Size
    count: int
    arrays: Sequence[str]
    pixel_ratio: float = 1

    def hash_arrays(self, settings: PackSettings) -> Mapping[str, str]:
        return dict.fromkeys(self.arrays, f"unread {self.name}")


def preview_update(
    plan: PackPlan, source: PackSource[Any], force: bool, reporter: Reporter
) -> UpdatePreview:
    """Say what the job would say of its copies. Raises UsageError for too many frames.

    `source` is the result of `plan.open_sample` if the plan has that, and else of `open_source`.
    """
    url = plan.url
    settings = source.context.settings
    metadata: Mapping[str, Any] = {}
    stored_videos: list[Any] = []
    with suppress(DataError):  # there is no store yet, or the job would rebuild or refuse it
        if not force and (recorded := store_record.read_metadata(url)):
            if plan.open_sample:  # it stands in for the files of a dataset
                stored_videos = load_file_videos(Store(url, allow_damage=True))
            else:
                source = add_maps(source, {}, (), (), url, recorded, reporter)
                stored_videos = source.load_stored(url, recorded)
            metadata = recorded
    stored = describe_stored(url, metadata, stored_videos, settings)

    removal = NamePatterns(plan.remove)
    by_name = {video.name: video for video in stored_videos}
    kept_out = {video.name for video in removed_videos.read_removed(metadata)} - by_name.keys()
    outlines = source.outline_videos([] if plan.open_sample else stored_videos)
    if plan.open_sample:
        lengths = {(video.name, video.count) for video in stored_videos}
        outlines = [replace(o, is_stored=(o.name, o.count) in lengths) for o in outlines]
    for name in (*by_name, *kept_out):  # which counts the patterns as used
        removal.matches(name)
    outlines = [o for o in outlines if not removal.matches(o.name) and o.name not in kept_out]
    if not force:
        removal.check_used(url, list(by_name))
    arrays = stored.layout.arrays
    videos: list[Any] = [
        by_name[o.name] if o.is_stored else _UnreadVideo(o.name, o.size, o.count, arrays)
        for o in outlines
    ]
    layout = ShardLayout(videos, settings, stored.layout.capacities)
    check_frame_count(layout.offsets[-1])

    copied_bytes = 0
    if stored_videos and videos and videos != stored_videos:
        changes = stored.plan_changes(layout)
        copied_bytes = copy_notice.report_copies(url, metadata, stored, layout, changes, reporter)
    only_removes = bool(plan.remove) and all(outline.is_stored for outline in outlines)
    return UpdatePreview(len(videos), layout.offsets[-1], copied_bytes, only_removes)
