"""Apply `--cuts` to scanned videos, also to those of an existing store.

A scan always detects cuts, and `Frames.ignored_cuts` keeps those that do not count. So another
value of `--cuts` needs no new scan, and only videos whose cuts change get their flow again.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from vsodpipe.errors import few
from vsodpipe.pack.sources.decoded.recordings import has_unchanged_source
from vsodpipe.pack.sources.mapped_video import get_scan
from vsodpipe.pack.writer.layout import ShardLayout
from vsodpipe.provenance.records.scanned import Frames, ScannedVideo
from vsodpipe.provenance.records.store_record import DecodeSettings, read_cuts_setting
from vsodpipe.runtime.progress import Reporter
from vsodpipe.updates.confirmation import UnconfirmedError
from vsodpipe.updates.name_patterns import NamePatterns


def apply_cut_rule(
    videos: Sequence[ScannedVideo],
    settings: DecodeSettings,
    listed_urls: Collection[str],
    reporter: Reporter,
) -> list[ScannedVideo]:
    """Return `videos` with the cuts that count, where their flow can be computed again."""
    results = []
    stuck = []
    for video in videos:
        frames = _choose_cuts(video.frames, settings)
        if frames is video.frames:
            results.append(video)
        elif settings.engine is None or video.url in listed_urls or has_unchanged_source(video):
            results.append(replace(video, frames=frames))
        else:
            results.append(video)
            stuck.append(video.name)
    if stuck:
        reporter.warn(
            f"the cuts and the flow of {few(stuck)} stay as they are, since the source is gone or "
            "has changed. To update them, pack these videos again."
        )
    return results


def require_confirmed_cuts(
    store: str,
    metadata: Mapping[str, Any],
    layout: ShardLayout[Any],
    confirmed: Iterable[str],
) -> None:
    """Raise UnconfirmedError if a new value of `--cuts` cannot reach some videos of `layout`."""
    settings = layout.settings
    if not isinstance(settings, DecodeSettings) or settings.cuts == read_cuts_setting(metadata):
        return
    patterns = NamePatterns(confirmed)
    scans = filter(None, map(get_scan, layout.videos))
    stuck = (video.name for video in scans if _choose_cuts(video.frames, settings) != video.frames)
    if names := [name for name in stuck if not patterns.matches(name)]:
        error = UnconfirmedError(
            f"{store}: stays as it is, since {few(names)} would keep the old cuts and flow: the "
            "source is gone or has changed. Restore it, or drop such a video with --remove."
        )
        error.videos = names
        raise error


def _choose_cuts(frames: Frames, settings: DecodeSettings) -> Frames:
    if not (frames.cuts or frames.ignored_cuts):
        return frames
    if frames.inherited.selections:  # the copy of a selection, whose cuts may be gaps
        return frames
    detected = tuple(sorted({*frames.cuts, *frames.ignored_cuts}))
    # Earlier releases have taken some pairs of frames for a cut.
    has_none = settings.cuts == "none" or len(frames.candidates) == 2
    cuts, ignored_cuts = ((), detected) if has_none else (detected, ())
    return frames if cuts == frames.cuts else replace(frames, cuts=cuts, ignored_cuts=ignored_cuts)
