"""Find the changed masks of a dataset's absent videos, for `import` and for the check alike."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from vsodpipe import record_files
from vsodpipe.datasets.discovery.absent_videos import Absence, MaskSearch, find_absent_masks
from vsodpipe.datasets.discovery.found import FoundVideo, derive_video_name
from vsodpipe.datasets.discovery.search import Discovery
from vsodpipe.datasets.found_labels import hash_found_labels, hash_mask_pixels, list_label_files
from vsodpipe.datasets.importing import findings, import_record, older_records
from vsodpipe.datasets.importing.annotations.label_targets import AbsentVideo
from vsodpipe.datasets.importing.import_record import ImportCall
from vsodpipe.datasets.importing.import_types import ImportCommand, ImportSettings
from vsodpipe.datasets.naming import folders
from vsodpipe.io import derived, images
from vsodpipe.updates.hashes import hash_pixels
from vsodpipe.updates.plan import has_same_pixels
from vsodpipe.updates.record import MASKS, VideoEntry


class Correction(NamedTuple):
    """An absent video with other masks than the dataset has."""

    entry: VideoEntry
    """What the dataset is to record."""
    video: FoundVideo
    """It has its name in the dataset."""
    length: int
    """The number of frames of its file."""
    settings: ImportSettings


def find_corrections(
    dataset: Path,
    entries: Sequence[VideoEntry],
    new_paths: Sequence[str],
    calls: Sequence[ImportCall],
    work_dir: Path,
) -> Iterator[Correction]:
    """Yield them for the planned `entries`, and convert labels below `work_dir`.

    Only decoded videos count, since linked frames are gone with their files. Raises DataError.
    """
    lengths = {
        entry.name: record.made["length"]
        for entry in entries
        if entry.is_absent and not entry.is_removed
        if entry.labels.get(MASKS) != older_records.UNKNOWN
        if folders.list_images(frames := dataset / entry.name / "RGB")
        if (record := derived.read_record(frames / record_files.DECODED_FRAMES))
        if "length" in record.made
    }
    if not lengths:
        return
    absent = {entry.path: entry for entry in entries if entry.name in lengths}
    conventions = import_record.read_conventions(dataset).get(MASKS, {})
    covering = {
        path: [call for call in calls if entry.name in (call.videos or ()) or call.contains([path])]
        for path, entry in absent.items()
    }
    absences = [
        Absence(
            _describe_absent(dataset, entry),
            conventions[entry.name].source if entry.name in conventions else "",
            list(map(_describe_search, covering[path])),
        )
        for path, entry in absent.items()
    ]

    def find_masks(discovery: Discovery, search: MaskSearch) -> list[FoundVideo]:
        command = ImportCommand((), ImportSettings(masks=search.source, classes=search.classes))
        finding = findings.Finding(command, discovery, discovery.videos)
        return list(findings.find_labels(finding, dataset, entries, work_dir).videos)

    others = [*new_paths, *(v.path for v in entries if v.path and v.name not in lengths)]
    for video, search in find_absent_masks(absences, others, find_masks):
        old = absent[video.url]
        labels = {**old.labels, MASKS: hash_found_labels([video])[0][MASKS]}
        if labels == old.labels:
            continue
        files = list_label_files(video)[MASKS]
        new = replace(old, labels=labels, mask_pixels=hash_mask_pixels(video), written="")
        if not has_same_pixels(old, new):
            own = (c for c in reversed(covering[old.path]) if _describe_search(c) == search)
            call = next(own, ImportCall())
            yield Correction(
                replace(new, pixels={**old.pixels, MASKS: hash_pixels(files)}),
                replace(video, name=old.name),
                lengths[old.name],
                ImportSettings(**call.mask_arguments),
            )


def _describe_search(call: ImportCall) -> MaskSearch:
    return MaskSearch(call.masks, tuple(call.classes))


def _describe_absent(dataset: Path, entry: VideoEntry) -> AbsentVideo:
    name = entry.name if entry.has_pattern else derive_video_name(entry.path)
    size = images.image_size(folders.list_images(dataset / entry.name / "RGB")[0])
    return AbsentVideo(entry.path, name, entry.stamp, size=size)
