"""Which segments of a recording are affected if its masks have changed."""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from vsodpipe.datasets.discovery import settling
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.discovery.matching import Matcher
from vsodpipe.errors import DataError
from vsodpipe.provenance.records import label_checksums
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.provenance.source_checksums import FrameFile
from vsodpipe.store.reader import Store
from vsodpipe.updates.record import MASKS


def list_unaffected(store: Store, segments: Sequence[ScannedVideo], found: FoundVideo) -> list[str]:
    """Return the `segments` whose frames all have the masks that they would get from `found`."""
    with suppress(DataError):  # `pack` says what is wrong
        masks = _pair_masks(segments, found)
        return [segment.name for segment in segments if _has_masks(store, segment, masks)]
    return []


def _pair_masks(segments: Sequence[ScannedVideo], found: FoundVideo) -> dict[str, FrameFile]:
    """Return the masks of each frame of a recording, by the convention of its segments."""
    if found.masks is None:
        return {frame.name: str(frame.gt) for frame in found.frames if frame.gt}
    names = next((v.labels.convention.names for v in segments if v.labels.convention), "")
    frames = segments[0].frames
    matcher = Matcher.from_video(found)
    matcher = replace(matcher, frames=matcher.frames or frames.total, dropped=frames.dropped)
    pairs = settling.match_files(matcher, names).files
    return {name: files if len(files) > 1 else files[0] for name, files in pairs.items()}


def _has_masks(store: Store, segment: ScannedVideo, masks: dict[str, FrameFile]) -> bool:
    stored = label_checksums.index_checksums(store, segment.name, MASKS)
    found = {
        name: label_checksums.compute_checksums(MASKS, [masks[name]])
        for name in segment.list_names()
        if name in masks
    }
    return found == {name: {checksum} for name, checksum in stored.items()}
