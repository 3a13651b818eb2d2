"""Matching the masks of a video to its frames, and checking them, on a worker."""

import hashlib
import json
import os
import zlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from pathlib import Path
from typing import Any

from vsodpipe.arrays import get_array, get_file_array, sort_names
from vsodpipe.datasets import array_files, mask_survey, objects
from vsodpipe.datasets.importing import own_masks
from vsodpipe.datasets.importing.mask_folders import is_object_folder
from vsodpipe.datasets.masks import WHITE_ON_BLACK, MaskEncoding
from vsodpipe.errors import DataError, counted
from vsodpipe.io import images
from vsodpipe.io.files import read_bytes
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.pack.sources import listing, mask_search
from vsodpipe.pack.sources.file_rows import FrameFile
from vsodpipe.pack.sources.listing import ListedVideo
from vsodpipe.pack.sources.scanned import Frames, Labels, ScannedVideo, compress
from vsodpipe.redaction import redact


@dataclass(frozen=True)
class MaskSettings:
    """How to read masks."""

    choice: str | None = None
    """The value of `--masks-as`."""
    is_official: bool = False
    """Whether they belong to a published dataset, whose background is dark."""


def scan_labels(
    source: ListedVideo,
    frames: Frames,
    masks: MaskSettings,
    previous: ScannedVideo | None,
    cached: Labels,
) -> Labels:
    """Return the labels of a video: those that the store has of it, `previous`, or `cached` ones.

    They are read anew if files have changed. Masks of another folder are added to the previous
    ones. Raises DataError for masks that match no frame, have another size, cannot be decoded, or
    are gone and would be lost.
    """
    known = previous.labels if previous else Labels()
    kinds = sort_names(["gt", *(kind for frame in source.frames for kind in frame.maps)])
    files: dict[str, dict[str, Any]] = {
        kind: {f.name: str(file) for f in source.frames if (file := f.files().get(kind))}
        for kind in kinds
    }
    earlier = _list_matched_masks(previous)
    earlier_folders = dict.fromkeys(_get_folder(urls[0]) for urls in earlier.values())
    current = _list_masks(source, earlier_folders)
    if current:
        files["gt"] = {}
    elif files["gt"]:
        earlier, earlier_folders = {}, {}
    stamps = {url: listing.read_stamp(url) for own in files.values() for url in own.values()}
    if not stamps and not current:
        if not earlier:
            return Labels()
        if previous and known.stamp and previous.frames.numbers == frames.numbers:
            return known
    current_folder = _get_folder(next(iter(current), ""))
    listings = [_list_images(folder) for folder in earlier_folders if folder != current_folder]
    listed = {url: stamp for own in (*listings, current) for url, stamp in own.items()}

    def hash_files(choice: str | None) -> str:
        return _hash_json([stamps, listed, choice, frames.numbers, frames.size])

    choices = [masks.choice] if masks.choice else [None, *mask_survey.CHOICES]
    if known.stamp in map(hash_files, choices):
        return known
    if cached.stamp == hash_files(masks.choice):
        return cached
    notes: list[str] = []
    for own in filter(None, listings):
        files["gt"] |= _match_masks(source, frames, list(own))[0]
    files["gt"] |= {
        n: urls for n, urls in earlier.items() if n in files["gt"] and urls[0] in listed
    }
    if current:
        matches, notes = _match_masks(source, frames, list(current))
        if others := files["gt"].keys() - matches.keys():
            notes.append(f"keeps {counted(len(others), 'mask')} of an earlier --masks folder")
        files["gt"] = {**{name: files["gt"][name] for name in others}, **matches}
    for name, urls in earlier.items():
        if name not in files["gt"] and _get_folder(urls[0]) != current_folder:
            raise DataError(
                f"{source.url}: its stored masks would be lost, as {urls[0]} is gone. Restore it, "
                "name its new place with --masks, or first take the video out with --remove."
            )
    labels = _read_labels(files, frames, masks, is_matched=bool(listed))
    return replace(labels, stamp=hash_files(masks.choice), note="; ".join(notes))


def _read_labels(
    files: Mapping[str, Mapping[str, Any]], frames: Frames, masks: MaskSettings, is_matched: bool
) -> Labels:
    """Check the `files` of the stored frames: array -> frame -> a file, or a list of masks."""
    names = frames.list_names()
    stored = {array: [_unwrap(own.get(name)) for name in names] for array, own in files.items()}
    stored = {array: urls for array, urls in stored.items() if any(urls)}
    mask_files = [file for file in stored.get("gt", ()) if file]
    survey = mask_survey.survey_masks(
        [url for file in mask_files for url in _wrap(file)],
        choice=masks.choice,
        expected=WHITE_ON_BLACK if masks.is_official else None,
        official=masks.is_official,
    )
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
            if any(isinstance(own, list) for own in labels.list_files()["gt"]):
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


def list_sources(labels: Labels) -> dict[str, list[FrameFile]]:
    """Return the file of each stored frame, for each array of the `labels`."""
    files = labels.list_files()
    masks = [list(map(listing.to_path, _wrap(own or ()))) for own in files.get("gt", ())]
    ids = objects.number_files(masks) if any(len(own) > 1 for own in masks) else {}
    numbered = [
        {url: ids.get(listing.to_path(url), 0) for url in _wrap(own)} if own else None
        for own in files.get("gt", ())
    ]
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


def _get_folder(url: str) -> str:
    return url.rpartition("/")[0] if "://" in url else os.path.dirname(url)


def _list_matched_masks(video: ScannedVideo | None) -> dict[str, list[str]]:
    """Return frame -> its stored masks, unless these are a part of the video's own layout."""
    if video is None or "gt" not in video.labels.arrays or "gt" in dict(video.labels.fingerprints):
        return {}
    pairs = zip(video.list_names(), video.labels.list_files()["gt"], strict=True)
    return {name: _wrap(file) for name, file in pairs if file}


def _list_masks(source: ListedVideo, earlier_folders: Collection[str]) -> dict[str, str]:
    """Return URL and stamp of each mask that has yet to be matched to a frame of `source`."""
    folder = source.mask_folder
    if folder is None:
        return {str(mask): listing.read_stamp(str(mask)) for mask in source.masks}
    known = {*earlier_folders, *map(_get_folder, earlier_folders)}  # or those of its objects
    has_others = earlier_folders and folder not in known
    if has_others and not source.is_mask_folder_named:  # those that the user has named stay
        return {}
    return _list_images(folder) or _list_object_images(folder)


def _list_object_images(folder: str) -> dict[str, str]:
    """Return the masks in the folders of the objects of a video."""
    inner = (path.rstrip("/") for path in mask_search.list_image_folders(folder))
    names = (name for name in inner if is_object_folder(name))
    return {url: stamp for n in names for url, stamp in _list_images(f"{folder}/{n}").items()}


def _list_images(folder: str) -> dict[str, str]:
    paths = {
        url: (listing.to_path(url), stamp) for url, stamp in listing.list_files(folder).items()
    }
    return {
        url: stamp
        for url, (path, stamp) in paths.items()
        if path.suffix.lower() in images.IMAGE_SUFFIXES and not path.name.startswith(".")
    }


def _match_masks(
    source: ListedVideo, frames: Frames, urls: Sequence[str]
) -> tuple[dict[str, list[str]], list[str]]:
    """Return frame name -> its masks, also for frames that are not stored, and what was assumed."""
    by_path = {Path(listing.to_path(url)): url for url in urls}
    if source.frames:
        names = [frame.name for frame in source.frames]
        matches, notes = own_masks.match_to_frames(source.url, names, list(by_path))
        positions = [position for position, name in enumerate(names) if name in matches]
    else:
        by_position, notes = own_masks.match_to_video_file(
            source.url, frames.total, list(by_path), assume_zero=True
        )
        matches = {f"{position:05d}": paths for position, paths in by_position.items()}
        positions = sorted(by_position)
    _check_numbering(source.url, positions, frames)
    return {name: [by_path[path] for path in paths] for name, paths in matches.items()}, notes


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
