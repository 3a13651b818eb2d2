"""What `vsodpipe pack` says about a store: its lines, warnings and JSON values."""

from collections import Counter
from dataclasses import asdict
from pathlib import Path
from typing import Any

from vsodpipe.errors import counted, few, shell
from vsodpipe.flows import shots
from vsodpipe.pack.estimate import PackEstimate
from vsodpipe.pack.preview import UpdatePreview
from vsodpipe.pack.writer.layout import ShardLayout
from vsodpipe.pack.writer.request import PackResult
from vsodpipe.runtime.progress import Reporter, format_duration
from vsodpipe.store.settings import format_size

LISTED_FAULTS = 10
"""Skipped videos that the summary names; the store has all."""
MAX_STRETCH = 1.05
"""Factor by which an aspect ratio may change before the summary mentions it."""
LARGE_STORE_BYTES = 10**9
"""From this size on, the summary of an uncompressed store names the compression `video`."""

Summary = tuple[dict[str, Any], list[str]]
"""The values for --json, and the lines for people."""


def summarize_estimate(url: str, estimate: PackEstimate) -> Summary:
    """Return the summary of a dry run."""
    line = (
        f"{url}: {counted(estimate.frames, 'frame')} of {', '.join(estimate.arrays)}, about "
        f"{estimate.bytes / 1e6:.0f} MB in {counted(estimate.files, 'file')}, "
        f"{format_duration(estimate.seconds)} in one process "
        f"(measured on {counted(estimate.measured, 'frame')})"
    )
    return asdict(estimate), [line]


def summarize_removal(url: str, update: UpdatePreview) -> Summary:
    """Return the summary of a dry run that adds nothing."""
    line = (
        f"{url}: would keep {counted(update.frames, 'frame')} of "
        f"{counted(update.videos, 'video')}, and copy about {update.copied_bytes / 1e6:.0f} MB"
    )
    return {"videos": update.videos, "frames": update.frames}, [line]


def summarize_result(result: PackResult, manifest: Path | None, reporter: Reporter) -> Summary:
    """Return the summary of a written store, and warn of the videos that were skipped.

    `manifest` is the manifest file that was written for the store, if any.
    """
    layout = result.layout
    skipped = result.listing.skipped
    for bad in skipped[:LISTED_FAULTS]:
        reporter.warn(f"skipped: {bad.reason}")
    cut_count = sum(len(video.cuts or ()) for video in layout.videos)
    sizes = few([format_size(group.size) for group, _ in layout.groups], 3)
    headline = (
        f"{result.path}: {counted(result.frames, 'frame')} at {sizes} of "
        f"{counted(len(layout.videos), 'video')}"
    )
    headline += " (already up to date); " if result.kept else f", {result.computed} of them new; "
    if result.metadata.get("has_cuts"):
        headline += f"{counted(cut_count, 'cut')}; "
    headline += f"{result.bytes / 1e6:.0f} MB of {', '.join(result.metadata['arrays'])}"
    lines = [headline]
    if cut_count and layout.settings.detects_cuts:
        names = [video.name for video in layout.videos if video.cuts]
        lines.append(f"no flow or clip crosses the cuts of {few(names)}. {shots.advise_no_cuts()}")
    lines += _describe_stretch(layout)
    if layout.settings.compression == "raw" and result.bytes >= LARGE_STORE_BYTES:
        lines.append("--compression video makes a lossy zarr store of about a thirtieth the size")
    if result.listing.unlisted_count:
        count = counted(result.listing.unlisted_count, "video")
        lines.append(f"kept {count} of the store not named this time")
    if result.removed:
        lines.append(f"removed {counted(len(result.removed), 'video')}: {few(result.removed)}")
    if skipped:
        command = shell("vsodpipe", "store", result.path)
        lines.append(f"skipped {counted(len(skipped), 'bad video')}; {command} lists all")
    store_json = {
        "path": result.path,
        "manifest": manifest,
        "videos": len(layout.videos),
        "frames": result.frames,
        "sizes": {format_size(group.size): group.frames for group, _ in layout.groups},
        "shards": result.shards,
        "bytes": result.bytes,
        "cuts": cut_count,
        "computed": result.computed,
        "removed": list(result.removed),
        "kept": result.kept,
        "skipped": [bad.as_record() for bad in skipped],
    }
    return store_json, lines


def _describe_stretch(layout: ShardLayout[Any]) -> list[str]:
    """Return a line if frames are stored with another aspect ratio."""
    size = layout.settings.size
    if not isinstance(size, tuple):
        return []
    stretched: Counter[tuple[int, int]] = Counter()
    for video in layout.videos:
        height, width = size
        native_height, native_width = video.size
        stretch = height * native_width * video.pixel_ratio / (width * native_height)
        if not 1 / MAX_STRETCH < stretch < MAX_STRETCH:
            stretched[video.size] += 1
    if not stretched:
        return []
    natives = few([format_size(native) for native, _ in stretched.most_common()], 3)
    return [
        f"{counted(stretched.total(), 'video')} stretched from {natives} (height x width); "
        f"--size short:{min(size)} keeps the aspect ratio"
    ]
