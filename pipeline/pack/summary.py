"""What `vsodpipe pack` says about a store: its lines, warnings and JSON values."""

from collections import Counter
from dataclasses import asdict
from pathlib import Path
from typing import Any

from rich import filesize

from vsodpipe.errors import counted, few, shell
from vsodpipe.flows import shots
from vsodpipe.io.files import shorten_location
from vsodpipe.pack.estimate import PackEstimate
from vsodpipe.pack.preview import UpdatePreview
from vsodpipe.pack.sources.mapped_video import get_scan
from vsodpipe.pack.writer.layout import ShardLayout
from vsodpipe.pack.writer.request import PackResult
from vsodpipe.provenance.store_plan import list_gone_sources
from vsodpipe.runtime.progress import Reporter, format_duration
from vsodpipe.store.settings import format_size
from vsodpipe.updates.confirmation import describe_gone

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
        f"{filesize.decimal(estimate.bytes)} in {counted(estimate.files, 'file')}, "
        f"{format_duration(estimate.seconds)} in one process "
        f"(measured on {counted(estimate.measured, 'frame')})"
    )
    return asdict(estimate), [line]


def summarize_removal(url: str, update: UpdatePreview) -> Summary:
    """Return the summary of a dry run that adds nothing."""
    line = (
        f"{url}: would keep {counted(update.frames, 'frame')} of "
        f"{counted(update.videos, 'video')}, and copy about {filesize.decimal(update.copied_bytes)}"
    )
    return {"videos": update.videos, "frames": update.frames}, [line]


def format_line(result: PackResult, manifest: Path | None) -> str:
    """Return what a store has, and what has changed. `manifest` was written for it, if any was."""
    layout = result.layout
    scans = list(filter(None, map(get_scan, layout.videos)))
    gone = list(map(shorten_location, list_gone_sources(result.path, result.metadata, scans)))
    is_current = result.kept and not gone
    sizes = few([format_size(group.size) for group, _ in layout.groups], 3)
    parts = [
        f"{result.path}: {counted(result.frames, 'frame')} at {sizes} of "
        f"{counted(len(layout.videos), 'video')}{' (already up to date)' if is_current else ''}",
        f"{filesize.decimal(result.bytes)} of {', '.join(result.metadata['arrays'])}",
    ]
    added = result.added if len(result.added) < len(layout.videos) else ()
    changes = {"new": added, "changed": result.changed, "removed": result.removed}
    parts += [f"{kind}: {few(names)}" for kind, names in changes.items() if names]
    if gone:
        parts.append(describe_gone(gone))
    if manifest is not None and not result.kept:
        parts.append(f"wrote {manifest}")
    return "; ".join(parts)


def report_result(result: PackResult, reporter: Reporter, *, is_update: bool) -> None:
    """Warn of skipped videos, and note the cuts and missing masks of those that were written."""
    layout = result.layout
    skipped = result.listing.skipped
    for bad in skipped[:LISTED_FAULTS]:
        reporter.warn(f"skipped: {bad.reason}")
    if len(skipped) > LISTED_FAULTS:
        command = shell("vsodpipe", "store", result.path)
        reporter.warn(f"skipped {counted(len(skipped), 'bad video')}; {command} lists all")
    names = {*result.added, *result.changed}
    written = [video for video in layout.videos if video.name in names]
    unlabelled = [v.name for v in written if "gt" not in v.hash_arrays(layout.settings)]
    if unlabelled and "gt" in layout.arrays:
        reporter.say(f"note: without any mask: {few(unlabelled)}")
    with_cuts = [video.name for video in written if video.cuts]
    if with_cuts and layout.settings.detects_cuts:
        reporter.say(
            f"note: no flow or clip crosses the cuts of {few(with_cuts)}. {shots.advise_no_cuts()}"
        )
    if layout.settings.compression == "raw" and result.bytes >= LARGE_STORE_BYTES and not is_update:
        reporter.say("note: --compression video makes a lossy store of about a thirtieth the size")


def format_json(result: PackResult, manifest: Path | None) -> dict[str, Any]:
    """Return the values of `--json` for a written store."""
    layout = result.layout
    return {
        "path": result.path,
        "manifest": manifest,
        "videos": len(layout.videos),
        "frames": result.frames,
        "sizes": {format_size(group.size): group.frames for group, _ in layout.groups},
        "shards": result.shards,
        "bytes": result.bytes,
        "cuts": sum(len(video.cuts or ()) for video in layout.videos),
        "computed": result.computed,
        "removed": list(result.removed),
        "kept": result.kept,
        "skipped": [bad.as_record() for bad in result.listing.skipped],
    }


def note_stretch(layout: ShardLayout[Any], reporter: Reporter) -> None:
    """Say if frames are stored with another aspect ratio."""
    size = layout.settings.size
    if not isinstance(size, tuple):
        return
    stretched: Counter[tuple[int, int]] = Counter()
    for video in layout.videos:
        height, width = size
        native_height, native_width = video.size
        stretch = height * native_width * video.pixel_ratio / (width * native_height)
        if not 1 / MAX_STRETCH < stretch < MAX_STRETCH:
            stretched[video.size] += 1
    if stretched:
        natives = few([format_size(native) for native, _ in stretched.most_common()], 3)
        reporter.say(
            f"note: {counted(stretched.total(), 'video')} stretched from {natives} "
            f"(height x width); --size short:{min(size)} keeps the aspect ratio"
        )
