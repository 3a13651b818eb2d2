"""Matching the masks of a video to its frames, and checking them, on a worker."""

import hashlib
import json
import os
import tempfile
import zlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from pathlib import Path
from typing import Any

import numpy as np

from vsodpipe.arrays import get_array, get_file_array, sort_names
from vsodpipe.datasets import array_files
from vsodpipe.datasets.discovery import locations, patterns
from vsodpipe.datasets.discovery.found import FileSet, FoundVideo
from vsodpipe.datasets.discovery.locations import get_folder
from vsodpipe.datasets.discovery.matching import FrameMatch, Matcher
from vsodpipe.datasets.importing.mask_rules import LOSSLESS
from vsodpipe.datasets.masks import mask_survey, objects
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK, MaskEncoding, read_mask
from vsodpipe.errors import DataError, counted, shell
from vsodpipe.io import images
from vsodpipe.io.files import read_bytes
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.pack.sources.decoded import mask_rows
from vsodpipe.provenance.records.scanned import Frames, Labels, ScannedVideo, compress, decompress
from vsodpipe.provenance.source_checksums import FrameFile
from vsodpipe.redaction import redact


@dataclass(frozen=True)
class MaskSettings:
    """How to read masks."""

    choice: str | None = None
    """The value of `--masks-as`."""
    is_official: bool = False
    """Whether they belong to a published dataset, whose background is dark."""
    unlabelled: str | None = None
    """The value of `--unlabelled`; with None, each stored video stays as it is."""


def scan_labels(
    source: FoundVideo,
    frames: Frames,
    masks: MaskSettings,
    previous: ScannedVideo | None,
    cached: Labels,
) -> Labels:
    """Return the labels of a video: those that the store has of it, `previous`, or `cached` ones.

    They are read anew if files have changed. Masks of another folder are added to the previous
    ones, while a pattern replaces these. Raises DataError for masks that match no frame, have
    another size, cannot be decoded, or are gone and would be lost.
    """
    known = previous.labels if previous else Labels()
    kinds = sort_names(["gt", *(kind for frame in source.frames for kind in frame.maps)])
    files: dict[str, dict[str, Any]] = {
        kind: {f.name: str(file) for f in source.frames if (file := f.files().get(kind))}
        for kind in kinds
    }
    is_filled = masks.unlabelled == "empty" if masks.unlabelled else known.is_filled
    earlier = _list_matched_masks(previous)
    mask_set = _choose_masks(source, known, earlier)
    current = mask_set.read_stamps()
    if current:
        files["gt"] = {}
    elif files["gt"]:
        earlier = {}
    stamps = {url: locations.read_stamp(url) for urls in files.values() for url in urls.values()}
    if not stamps and not current:
        if not earlier:
            return Labels()
        has_same_frames = previous is not None and previous.frames.numbers == frames.numbers
        if has_same_frames and known.stamp and known.is_filled == is_filled:
            return known
    if previous and known.pattern and earlier and not current:
        mask_set = _recall_pattern(previous, frames)
        current = mask_set.read_stamps()
    pattern = redact(mask_set.source) if patterns.is_pattern(mask_set.source) else ""
    if pattern or known.pattern:
        earlier = {}
    current_folders = set(map(get_folder, current))
    earlier_folders = dict.fromkeys(get_folder(urls[0]) for urls in earlier.values())
    listings = [locations.list_images(f) for f in earlier_folders if f not in current_folders]
    listed = {url: stamp for listing in (*listings, current) for url, stamp in listing.items()}

    def hash_files(choice: str | None, settings: Sequence[object]) -> str:
        return _hash_json([stamps, listed, choice, frames.numbers, frames.size, *settings])

    settings = (pattern, is_filled)
    for choice in [masks.choice] if masks.choice else [None, *mask_survey.CHOICES]:
        if known.stamp == hash_files(choice, settings):
            return known
        if known.stamp == hash_files(choice, ()):  # by a version without these settings
            if not any(settings) and not _may_be_misread(known):
                return known
            masks = replace(masks, choice=choice)
    stamp = hash_files(masks.choice, settings)
    if cached.stamp == stamp:
        return cached
    if not mask_set.placed:  # so that its folder is not listed again
        mask_set = replace(mask_set, folder=None, files=tuple(current))
    match = _match_with_earlier(source, frames, mask_set, earlier, listings)
    dropped = _list_matched_masks(previous).keys() - match.files.keys()
    if dropped and pattern != known.pattern:
        match.notes.append(f"{counted(len(dropped), 'frame')} lost the mask of earlier --masks")
    files["gt"] |= {name: list(urls) for name, urls in match.files.items()}
    video = ScannedVideo(source.url, source.name, source.stamp or "", frames)
    labels = _read_labels(files, video, masks, is_matched=bool(listed))
    if "gt" in labels.arrays:
        labels = _complete_masks(labels, frames, match.object_ids, is_filled)
    note = "; ".join(match.notes)
    return replace(labels, stamp=stamp, note=note, doubt=match.doubt, pattern=pattern)


def _may_be_misread(labels: Labels) -> bool:
    """Return whether masks may be lossy cut-outs or overlap, which earlier versions misread."""
    masks = filter(None, labels.list_files().get("gt", ()))
    return any(isinstance(mask, list) or not mask.lower().endswith(LOSSLESS) for mask in masks)


def _match_with_earlier(
    source: FoundVideo,
    frames: Frames,
    masks: FileSet,
    earlier: Mapping[str, Sequence[str]],
    listings: Sequence[Collection[str]],
) -> FrameMatch:
    """Match `masks` to the frames. Frames without one keep a mask from an earlier folder.

    `earlier` has the stored masks by frame, and `listings` the present files of their folders.
    Raises DataError if a stored mask from another folder would be lost.
    """
    current_folders = set(map(get_folder, masks.list_files()))
    match = _match_masks(source, frames, masks) if current_folders else FrameMatch({})
    kept: dict[str, tuple[str, ...]] = {}
    for listing in filter(None, listings):
        kept |= _match_masks(source, frames, FileSet(files=tuple(listing))).files
    for name, urls in earlier.items():
        if name in kept and any(urls[0] in listing for listing in listings):
            kept[name] = tuple(urls)
        is_lost = name not in kept and name not in match.files
        if is_lost and get_folder(urls[0]) not in current_folders:
            raise _make_loss_error(source.url, urls[0])
    if current_folders and (others := kept.keys() - match.files.keys()):
        match.notes.append(f"keeps {counted(len(others), 'mask')} of an earlier --masks folder")
    return replace(match, files=kept | match.files)


def _make_loss_error(video: str, mask: str) -> DataError:
    return DataError(
        f"{video}: its stored masks would be lost, as {mask} is gone. Restore it, name its new "
        "place with --masks, or first take the video out with --remove."
    )


def _recall_pattern(stored: ScannedVideo, frames: Frames) -> FileSet:
    """Return the masks that a pattern gave a `stored` video. Raises DataError if some are gone."""
    labels = stored.labels
    if labels.left_out and stored.frames.numbers != frames.numbers:
        raise DataError(
            f"{stored.url}: other frames are stored now. Name the video with "
            f"{shell('--masks', labels.pattern)} again."
        )
    placed = []
    for name, masks in zip(stored.list_names(), number_masks(labels), strict=True):
        for file, object_id in (masks or {}).items():
            if "://" not in file and not os.path.exists(file):
                raise _make_loss_error(stored.url, file)
            placed.append(patterns.PatternFile(file, frame=name, object=str(object_id or "")))
    return FileSet(placed=tuple(placed), source=labels.pattern)


def _complete_masks(
    labels: Labels, frames: Frames, object_ids: Mapping[str, int], is_filled: bool
) -> Labels:
    """Return `labels` with what their files alone do not tell: IDs, overlaps and empty frames."""
    masks = [_wrap(files or ()) for files in labels.list_files()["gt"]]
    encoding = MaskEncoding.parse(labels.reading)
    has_overlap = any(
        objects.have_overlap([np.flatnonzero(read_mask(file, encoding)) for file in files])
        for files in masks
        if len(files) > 1
    )
    ids = compress([[object_ids[file] for file in files] for files in masks]) if object_ids else ""
    if not (ids or has_overlap or is_filled):
        return labels
    ends = labels.ends
    if is_filled and frames.count < frames.total:
        pairs = zip(frames.list_names(), frames.list_numbers(), strict=True)
        ends = tuple(name for name, number in pairs if number in (0, frames.total - 1))
    content = _hash_json([labels.content, ids, has_overlap, is_filled])
    return replace(
        labels,
        content=content,
        object_ids=ids,
        has_overlap=has_overlap,
        is_filled=is_filled,
        ends=ends,
    )


def _survey_masks(
    files: Sequence[str | list[str] | None], video: ScannedVideo, masks: MaskSettings
) -> mask_survey.Survey:
    """Detect the encoding of the masks of each stored frame, which may be cut out of that frame."""
    positions = {url: position for position, urls in enumerate(files) for url in _wrap(urls or ())}
    with tempfile.TemporaryDirectory(prefix="vsodpipe-frames-") as folder:
        return mask_survey.survey_masks(
            list(positions),
            choice=masks.choice,
            expected=WHITE_ON_BLACK if masks.is_official else None,
            official=masks.is_official,
            image_files=mask_rows.FramesOnDemand(video, list(positions.values()), Path(folder)),
        )


def _read_labels(
    files: Mapping[str, Mapping[str, Any]],
    video: ScannedVideo,
    masks: MaskSettings,
    is_matched: bool,
) -> Labels:
    """Check the `files` of the stored frames: array -> frame -> a file, or a list of masks."""
    frames = video.frames
    names = frames.list_names()
    stored = {array: [_unwrap(urls.get(name)) for name in names] for array, urls in files.items()}
    stored = {array: urls for array, urls in stored.items() if any(urls)}
    mask_files = [file for file in stored.get("gt", ()) if file]
    survey = _survey_masks(stored.get("gt", ()), video, masks)
    checksums = {
        array: [
            file
            and _unwrap([_check_file(url, array, frames, survey.reading) for url in _wrap(file)])
            for file in urls
        ]
        for array, urls in stored.items()
    }
    beside = {
        array: {str(place): url for place, url in enumerate(urls) if url}
        for array, urls in stored.items()
        if array != "gt" or not is_matched
    }
    left_out = len(files["gt"]) - len(mask_files)
    unused = [_wrap(files["gt"][name]) for name in files["gt"].keys() - set(names)]
    annotated = sorted(files["gt"], key=images.natural_key)
    ends = tuple(name for name in annotated[:1] + annotated[-1:] if name in names)
    return Labels(
        content=_hash_json([checksums, str(survey.reading)]),
        arrays=tuple(stored),
        files=compress(stored),
        reading=str(survey.reading),
        foreground=survey.foreground,
        fingerprints=tuple(zip(beside, compute_fingerprints(beside.values()), strict=True)),
        left_out=left_out,
        left_out_files=sum(map(len, unused)) if any(len(own) > 1 for own in unused) else None,
        ends=ends if left_out else None,
        doubtful_levels=survey.doubtful_levels,
    )


def complete_arrays(videos: Sequence[ScannedVideo]) -> list[ScannedVideo]:
    """Return `videos` with the arrays that their labels have in a store of all of them.

    If the masks of one video tell objects apart, all masks give objects, and if the depth images
    of one are in colour, all are stored so. A video whose files are gone stays as it is.
    """
    present = [video for video in videos if video.labels.arrays and _has_files(video.labels)]
    added = {name for video in videos for name in video.labels.arrays}
    for labels in (video.labels for video in present):
        if "gt" in labels.arrays:
            if labels.object_ids or any(isinstance(f, list) for f in labels.list_files()["gt"]):
                added.add("object_ids")  # a file for each object
            added.update(objects.list_arrays(MaskEncoding.parse(labels.reading)))
        for kind in set(labels.arrays) - {"gt"}:
            files = (str(file) for file in labels.list_files().get(kind, ()) if file)
            added.add(array_files.choose_stored_array(get_array(kind), files).name)
    by_kind = {array.kind: array for array in map(get_array, sort_names(added))}
    from_masks = [array.name for array in by_kind.values() if array.origin == "objects"]
    completed = {}
    for video in present:
        own = [by_kind[get_array(name).kind].name for name in video.labels.arrays]
        names = sort_names([*own, *(from_masks if "gt" in own else ())])
        completed[id(video)] = replace(video, labels=replace(video.labels, arrays=names))
    return [completed.get(id(video), video) for video in videos]


def _has_files(labels: Labels) -> bool:
    """Return whether the first file of a video's labels is still there, or at a URL."""
    files = next(iter(labels.list_files().values()))
    first = _wrap(next(filter(None, files)))[0]
    return "://" in first or os.path.exists(first)


def number_masks(labels: Labels) -> list[dict[str, int] | None]:
    """Return the masks of each stored frame with the IDs of their objects; see `join_objects`."""
    masks = [_wrap(files or ()) for files in labels.list_files().get("gt", ())]
    if labels.object_ids:
        ids = decompress(labels.object_ids)
    else:
        paths = [list(map(locations.to_path, files)) for files in masks]
        id_of = objects.number_files(paths) if any(len(files) > 1 for files in masks) else {}
        ids = [[id_of.get(path, 0) for path in files] for files in paths]
    return [dict(zip(*pair, strict=True)) or None for pair in zip(masks, ids, strict=True)]


def list_sources(labels: Labels) -> dict[str, list[FrameFile]]:
    """Return the file of each stored frame, for each array of the `labels`."""
    files = labels.list_files()
    numbered = number_masks(labels)
    sources: dict[str, list[FrameFile]] = {}
    for array in map(get_array, labels.arrays):
        own = files.get(array.kind) or [None] * len(numbered)
        if array.origin == "objects" and numbered:
            sources[array.name] = [file or mask for file, mask in zip(own, numbered, strict=True)]
        else:
            sources[array.name] = list(own)
    return sources


def _wrap(file: str | Sequence[str]) -> list[str]:
    return [file] if isinstance(file, str) else list(file)


def _unwrap(values: Any) -> Any:
    """Return the only item of a list, and anything else as it is."""
    return values[0] if isinstance(values, list) and len(values) == 1 else values


def _list_matched_masks(video: ScannedVideo | None) -> dict[str, list[str]]:
    """Return frame -> its stored masks, unless these are a part of the video's own layout."""
    if video is None or "gt" not in video.labels.arrays or "gt" in dict(video.labels.fingerprints):
        return {}
    pairs = zip(video.list_names(), video.labels.list_files()["gt"], strict=True)
    return {name: _wrap(file) for name, file in pairs if file}


def _choose_masks(
    source: FoundVideo, known: Labels, earlier: Mapping[str, Sequence[str]]
) -> FileSet:
    """Return the masks to match. Those found nearby do not displace the `earlier` ones."""
    masks = source.masks
    if masks is None or (known.pattern and not masks.is_named):
        return FileSet()
    if masks.is_named or masks.folder is None or not earlier:
        return masks
    folders = {get_folder(urls[0]) for urls in earlier.values()}
    folders |= set(map(get_folder, folders))  # objects may have folders of their own
    return masks if masks.folder in folders else FileSet()


def _match_masks(source: FoundVideo, frames: Frames, masks: FileSet) -> FrameMatch:
    """Match `masks` to all frames of a video, also to those that are not stored."""
    names = [frame.name for frame in source.frames]
    match = Matcher(source.name, source.url, masks).match(names or frames.total, assume_zero=True)
    if names:
        positions = [position for position, name in enumerate(names) if name in match.files]
    else:
        positions = sorted(map(int, match.files))
    _check_numbering(source.url, positions, frames)
    return match


def _check_numbering(url: str, positions: Sequence[int], frames: Frames) -> None:
    """Raise DataError if masks at these ascending `positions` seem to count the selected frames.

    Such a series ends where the selection ends, long before the video does.
    """
    if len(positions) < 2 or set(positions) <= set(frames.list_numbers()):
        return
    step = min(later - earlier for earlier, later in pairwise(positions))
    last = positions[-1]
    if last - 1 <= frames.count <= last + step < frames.total:
        raise DataError(
            f"{url}: its masks end at number {last}, so they seem to count the {frames.count} "
            f"frames that --stride or --fps selects, not all {frames.total}. Number each mask as "
            "its frame in the whole video; if they are, remove those of frames that are not stored."
        )


def _check_file(url: str, array: str, frames: Frames, reading: MaskEncoding) -> int:
    """Return the checksum of a file. Raises DataError unless it decodes to the frames' size."""
    data = read_bytes(url)
    size = array_files.decode_array(get_file_array(array), url, data, reading).shape[:2]
    images.check_size(url, size, frames.size, "like its frame", "Export it at that size.")
    return zlib.crc32(data)


def _hash_json(values: object) -> str:
    return hashlib.sha256(redact(json.dumps(values)).encode()).hexdigest()[:16]
