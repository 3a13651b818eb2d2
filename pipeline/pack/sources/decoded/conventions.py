"""Settle how the masks of the videos to scan are read, given the videos of the existing store.

The `Labels` of each stored video record its convention. `discovery.settling` has the rules.
"""

from collections.abc import Sequence

from vsodpipe.datasets.discovery import settling
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.masks.mask_options import MaskReading
from vsodpipe.pack.source import ListContext
from vsodpipe.pack.sources.decoded.label_reading import MaskSettings
from vsodpipe.pack.sources.decoded.mask_matching import choose_reading, index_stored_frames
from vsodpipe.provenance.records.scanned import Labels, ScannedVideo


def settle_masks(
    videos: Sequence[FoundVideo], settings: MaskSettings, context: ListContext[ScannedVideo]
) -> list[FoundVideo]:
    """Return `videos` with the conventions of their masks. Raises DataError."""
    labelled: dict[str, list[ScannedVideo]] = {}  # a recording has several segments
    for video in context.stored:
        if "gt" in video.labels.arrays:
            labelled.setdefault(video.url, []).append(video)

    def choose_options(video: FoundVideo) -> MaskReading | None:
        labels = labelled[video.url][0].labels if video.url in labelled else Labels()
        _, value_options = choose_reading(video, settings, labels)
        return value_options.reading

    def read_stored(video: FoundVideo) -> settling.StoredMasks:
        if video.url not in labelled:
            return settling.StoredMasks()
        parts = labelled[video.url]
        frames = {
            file: frame for part in parts for file, frame in index_stored_frames(part).items()
        }
        labels = max((part.labels for part in parts), key=lambda labels: labels.foreground)
        options, _ = choose_reading(video, settings, labels)
        is_evidence = (
            labels.foreground
            and not context.is_rebuilt
            and options.reads_like(labels.chosen_reading)
            and not frames.keys().isdisjoint(video.list_masks())
        )
        return settling.StoredMasks(frames, labels.reading if is_evidence else "")

    conventions = {url: parts[0].labels.convention for url, parts in labelled.items()}
    records = settling.MaskRecords(
        {url: convention for url, convention in conventions.items() if convention},
        read_stored,
        context.is_rebuilt,
    )
    return settling.settle_masks(
        videos, records, choose_options, context.reporter, is_official=settings.is_official
    )
