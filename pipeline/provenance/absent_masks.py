"""Find the changed masks of a store's absent videos, for `pack` and for the check alike."""

from collections.abc import Callable, Collection, Iterator, Sequence
from pathlib import Path

from vsodpipe.datasets.discovery.absent_videos import Absence, MaskSearch, find_absent_masks
from vsodpipe.datasets.discovery.found import Conventions, FoundVideo, derive_video_name
from vsodpipe.datasets.discovery.search import Discovery
from vsodpipe.datasets.file_model import FrameFiles
from vsodpipe.datasets.found_labels import hash_found_labels, hash_mask_pixels
from vsodpipe.datasets.importing.annotations.label_targets import AbsentVideo
from vsodpipe.provenance.records.mask_choices import NO_MASKS, MaskChoice
from vsodpipe.provenance.records.scanned import ScannedVideo, decompress
from vsodpipe.updates.record import MASKS

type FindMasks = Callable[[Discovery, MaskSearch, Conventions], list[FoundVideo]]


def find_corrections(
    videos: Sequence[ScannedVideo],
    present_paths: Collection[str],
    choices: Sequence[MaskChoice],
    find_masks: FindMasks,
) -> Iterator[tuple[FoundVideo, MaskChoice]]:
    """Yield the absent recordings among `videos` that have other masks now. Raises DataError.

    `videos` have their present paths. `present_paths` are those of further and of removed videos.
    """
    by_url = {video.url: video for video in videos}
    absent = {url: v for url, v in by_url.items() if v.place.is_gone and _can_get_masks(v)}
    covering = {url: [c for c in choices if c.has_video(video)] for url, video in absent.items()}
    absences = [
        Absence(
            _describe_absent(video),
            video.labels.convention.source if video.labels.convention else "",
            list(map(_describe_search, covering[url])),
        )
        for url, video in absent.items()
    ]
    conventions = {v.labels.convention: v.url for v in videos if v.labels.convention}
    others = {*present_paths, *(by_url.keys() - absent.keys())}
    for found, search in find_absent_masks(
        absences, others, lambda discovery, search: find_masks(discovery, search, conventions)
    ):
        labels = absent[found.url].labels
        if hash_found_labels([found])[0][MASKS] == dict(labels.hashes).get(MASKS):
            continue
        if not labels.mask_pixels or labels.mask_pixels != hash_mask_pixels(found):
            own = (c for c in reversed(covering[found.url]) if _describe_search(c) == search)
            yield found, next(own, MaskChoice(sources=[]))


def _can_get_masks(video: ScannedVideo) -> bool:
    """Return False if the record of a video is not enough to compare and pair its masks."""
    labels = video.labels
    is_older = MASKS in labels.arrays and MASKS not in dict(labels.hashes)
    lacks_names = video.frames.files and (video.segment or not video.frames.images)
    return not (is_older or lacks_names or labels.fingerprints)  # such files lay beside the frames


def _describe_search(choice: MaskChoice) -> MaskSearch:
    source = NO_MASKS if choice.ignores_nearby else choice.pattern or choice.export
    return MaskSearch(source, tuple(choice.reading.classes))


def _describe_absent(video: ScannedVideo) -> AbsentVideo:
    frames: tuple[FrameFiles, ...] = ()
    if video.frames.files:  # a stride has left some files out of that list
        files = {name: Path(file) for name, file in decompress(video.frames.files)}
        first = next(iter(files.values()))
        names = decompress(video.frames.images)
        frames = tuple(FrameFiles(name, files.get(name) or first.with_stem(name)) for name in names)
    name = video.recording if video.pattern else derive_video_name(video.url)
    return AbsentVideo(
        video.url, name, video.stamp, frames, pattern=video.pattern, size=video.frames.size
    )
