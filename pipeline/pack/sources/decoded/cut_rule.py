"""Apply `--cuts` to scanned videos, also to those of an existing store.

A scan always detects cuts, and `Frames.ignored_cuts` keeps those that do not count. So another
value of `--cuts` needs no new scan, and only videos whose cuts change get their flow again.
"""

from collections.abc import Collection, Sequence
from dataclasses import replace

from vsodpipe.errors import few
from vsodpipe.pack.sources.decoded.recordings import has_unchanged_source
from vsodpipe.provenance.records.scanned import Frames, ScannedVideo
from vsodpipe.provenance.records.store_record import DecodeSettings
from vsodpipe.runtime.progress import Reporter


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
