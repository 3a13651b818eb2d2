"""Saying beforehand that an update copies much more than it changes.

Frames have a dense axis, so a video that leaves or gets another length moves all that follow.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from rich import filesize

from vsodpipe.errors import counted, shell
from vsodpipe.pack.writer.layout import ShardChange, ShardLayout, StoredState
from vsodpipe.runtime.progress import Reporter

MAX_COPIES_PER_CHANGE = 2
"""Bytes that an update may copy without a notice, for each byte that it reads from its source."""
MAX_NAMED_VIDEOS = 5
"""Videos that a remedy names."""


def report_copies(
    store: str,
    metadata: Mapping[str, Any],
    stored: StoredState[Any],
    layout: ShardLayout[Any],
    changes: Iterable[ShardChange],
    reporter: Reporter,
) -> int:
    """Return the bytes that `changes` copy within the store, and say so if they are many.

    That is more than one shard of all arrays, and much more than what is new.
    """
    if not stored.layout.videos:
        return 0
    copied_frames: Counter[str] = Counter()
    read_frames: Counter[str] = Counter()
    for change in changes:
        for span in change.shard.spans:
            video = layout.videos[span.video]
            for array, indices in stored.locate_copies(video, span, change.arrays).items():
                (read_frames if indices is None else copied_frames)[array] += span.stop - span.start

    groups = metadata["groups"]
    total_frames = stored.layout.offsets[-1]

    def estimate_bytes(frames_by_array: Mapping[str, int]) -> float:
        return sum(
            sum(group["bytes"].get(array, ())) * frames / total_frames
            for array, frames in frames_by_array.items()
            for group in groups
        )

    copied_bytes = round(estimate_bytes(copied_frames))
    shard_bytes = max(sum(map(max, group["bytes"].values())) for group in groups)
    if copied_bytes > max(shard_bytes, MAX_COPIES_PER_CHANGE * estimate_bytes(read_frames)):
        frames = f"{max(copied_frames.values())} of {counted(total_frames, 'frame')}"
        if "img" not in copied_frames:
            frames = f"{' and '.join(copied_frames)} of {frames}"
        reporter.say(
            f"{store}: this update writes {frames} again, about {filesize.decimal(copied_bytes)}, "
            f"{_explain_copies(store, stored.layout, layout)}"
        )
    return copied_bytes


def _explain_copies(store: str, old: ShardLayout[Any], new: ShardLayout[Any]) -> str:
    """Return the cause of the copies, and how to do without them."""
    if new.settings.container == "hdf5":
        return "since an HDF5 file is always written whole. A zarr store is updated in place."
    names = {video.name for video in new.videos}
    if removed := [video.name for video in old.videos if video.name not in names]:
        return f"to close the gap of what it removes. {_propose_selection(store, removed)}"
    remedy = "To copy nothing, pack such videos into a store of their own."
    if len(old.groups) == 1 < len(new.groups):
        return f"since a second frame size moves the arrays into a group for each size. {remedy}"
    for before, after in zip(old.videos, new.videos, strict=False):
        if before.name != after.name:
            return f"since {after.name} comes before stored videos. {remedy}"
        if (before.count, before.size) != (after.count, after.size):
            return f"since {after.name} has another length or size, which moves what follows it."
    return "since they share their shards with what has changed."


def _propose_selection(store: str, removed: Sequence[str]) -> str:
    condition = " and ".join(f"video != {name!r}" for name in removed[:MAX_NAMED_VIDEOS])
    command = shell("vsodpipe", "manifest", store, "--where", condition, "--name", "selection")
    limit_note = f" (for the first {MAX_NAMED_VIDEOS})" if len(removed) > MAX_NAMED_VIDEOS else ""
    return f"To copy nothing, leave the videos out of a manifest instead{limit_note}: {command}"
