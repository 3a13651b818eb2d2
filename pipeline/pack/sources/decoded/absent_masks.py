"""Give the absent videos of a store the corrected masks that their sources have for them."""

from collections.abc import Sequence
from dataclasses import replace
from functools import cache, partial
from pathlib import Path

from vsodpipe.datasets.discovery.absent_videos import MaskSearch
from vsodpipe.datasets.discovery.found import Conventions, FoundVideo
from vsodpipe.datasets.discovery.search import Discovery
from vsodpipe.datasets.found_labels import hash_mask_pixels
from vsodpipe.pack.source import ListContext
from vsodpipe.pack.sources.decoded import conventions, label_hashes, mask_matching
from vsodpipe.pack.sources.decoded.label_exports import find_lasting_masks
from vsodpipe.pack.sources.decoded.label_reading import MaskSettings
from vsodpipe.provenance.absent_masks import find_corrections
from vsodpipe.provenance.records.mask_choices import MaskChoice
from vsodpipe.provenance.records.scanned import Labels, ScannedVideo


def correct_masks(
    videos: Sequence[ScannedVideo],
    present_paths: Sequence[str],
    choices: Sequence[MaskChoice],
    root: Path,
    context: ListContext[ScannedVideo],
) -> list[ScannedVideo]:
    """Return all `videos` of a store, with new labels for some absent ones. Raises DataError."""

    def find_masks(discovery: Discovery, search: MaskSearch, kept: Conventions) -> list[FoundVideo]:
        return find_lasting_masks(
            discovery, search.source, root, search.classes, is_required=False, conventions=kept
        )

    by_choice: dict[str, tuple[MaskChoice, list[FoundVideo]]] = {}
    for found, choice in find_corrections(videos, present_paths, choices, find_masks):
        by_choice.setdefault(choice.model_dump_json(), (choice, []))[1].append(found)
    by_url: dict[str, list[ScannedVideo]] = {}
    for video in videos if by_choice else ():
        by_url.setdefault(video.url, []).append(video)
    corrected: dict[str, ScannedVideo] = {}
    for choice, sources in by_choice.values():
        settings = MaskSettings(for_new_masks=choice.reading, unlabelled=choice.unlabelled)
        for source in conventions.settle_masks(sources, settings, context):
            corrected |= _read_masks(source, by_url[source.url], settings)
    return [corrected.get(video.name, video) for video in videos]


def _read_masks(
    source: FoundVideo, videos: Sequence[ScannedVideo], settings: MaskSettings
) -> dict[str, ScannedVideo]:
    """Return the whole video or the segments of one recording by name, with its present masks."""
    (hashes,) = label_hashes.hash_videos([source])
    hash_pixels = cache(partial(hash_mask_pixels, source))
    recording = None
    corrected = {}
    for video in videos:
        old = label_hashes.outdate_labels(video, hashes)
        if video.segment:
            recording = recording or mask_matching.RecordingLabels(source, video.frames, settings)
            labels = recording.scan_segment(video.frames, old, is_rebuilt=False)
        else:
            labels = mask_matching.scan_labels(source, video.frames, settings, old, Labels())
        labels = label_hashes.add_hashes(labels, hashes, None, hash_pixels)
        corrected[video.name] = replace(video, labels=labels, export="")
    return corrected
