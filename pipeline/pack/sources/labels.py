"""Finding the masks of a video, matching them to its frames, and checking them, on a worker."""

import hashlib
import json
import zlib
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import PurePosixPath

from vsodpipe.datasets import frame_names, mask_survey
from vsodpipe.datasets.masks import WHITE_ON_BLACK, MaskEncoding
from vsodpipe.errors import DataError
from vsodpipe.io import images
from vsodpipe.io.files import read_bytes
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.pack.sources import file_rows, listing
from vsodpipe.pack.sources.listing import ListedVideo
from vsodpipe.pack.sources.scanned import Frames, Labels, compress

FILE_ARRAYS = ("gt", "depth", "thermal")
"""Arrays that come from files beside the frames."""


@dataclass(frozen=True)
class MaskSource:
    """Where the masks are, and how to read them."""

    folder: str | None = None
    """Path or URL of `--masks`, with a folder for each video."""
    is_single: bool = False
    """Whether there is one video only, whose masks may lie in `folder` itself."""
    choice: str | None = None
    """The value of `--masks-as`."""
    is_official: bool = False
    """Whether they belong to a published dataset, whose background is dark."""


def scan_labels(source: ListedVideo, frames: Frames, masks: MaskSource, known: Labels) -> Labels:
    """Return the labels of a video: `known`, if their files are unchanged or were not asked for.

    Raises DataError for masks that match no frame, have another size or cannot be decoded.
    """
    if masks.folder is None and not source.frames:
        return known
    files = {
        array: {f.name: str(getattr(f, array)) for f in source.frames if getattr(f, array)}
        for array in FILE_ARRAYS
    }
    listed = _list_masks(source, masks)
    if listed:
        files["gt"] = {}
    stamps = {
        url: listing.read_stamp(url) for by_name in files.values() for url in by_name.values()
    }
    stamp = _hash_json([stamps, listed, masks.choice, frames.numbers, frames.size])
    if not stamps and not listed:
        return Labels()
    if stamp == known.stamp:
        return known
    note = ""
    if listed:
        files["gt"], note = _match_masks(source, frames.total, list(listed))
    names = frames.list_names()
    stored = {array: [by_name.get(name) for name in names] for array, by_name in files.items()}
    stored = {array: urls for array, urls in stored.items() if any(urls)}
    survey = mask_survey.survey_masks(
        [url for url in stored.get("gt", ()) if url],
        choice=masks.choice,
        expected=WHITE_ON_BLACK if masks.is_official else None,
        official=masks.is_official,
    )
    checksums = {
        array: [url and _check_file(url, array, frames, survey.reading) for url in urls]
        for array, urls in stored.items()
    }
    content = _hash_json([checksums, str(survey.reading)])
    beside = {
        array: {str(place): url for place, url in enumerate(urls) if url}
        for array, urls in stored.items()
        if array != "gt" or not listed
    }
    return Labels(
        stamp=stamp,
        content=content,
        arrays=tuple(stored),
        files=compress(stored),
        reading=str(survey.reading),
        foreground=survey.foreground,
        note=note,
        fingerprints=tuple(zip(beside, compute_fingerprints(beside.values()), strict=True)),
    )


def _list_masks(source: ListedVideo, masks: MaskSource) -> dict[str, str]:
    """Return URL and stamp of each mask of a video that has yet to be matched to a frame."""
    if masks.folder is None:
        return {str(mask): listing.read_stamp(str(mask)) for mask in source.masks}
    stem = PurePosixPath(source.url.partition("?")[0]).stem
    names = [source.name, *([] if source.frames else [stem]), *([""] if masks.is_single else [])]
    for name in dict.fromkeys(names):
        files = listing.list_files(f"{masks.folder}/{name}".rstrip("/"))
        if mask_files := {url: stamp for url, stamp in files.items() if _is_image(url)}:
            return mask_files
    return {}


def _is_image(url: str) -> bool:
    path = PurePosixPath(url)
    return path.suffix.lower() in images.IMAGE_SUFFIXES and not path.name.startswith(".")


def _match_masks(
    source: ListedVideo, total: int, urls: Sequence[str]
) -> tuple[dict[str, str], str]:
    """Return frame name -> mask, and what was assumed. `total` is the length of the video."""
    names = [frame.name for frame in source.frames] or [f"{n:05d}" for n in range(total)]
    by_path = {PurePosixPath(url): url for url in urls}
    matches = frame_names.match_files(names, by_path)
    if matches.extra:
        raise DataError(
            f"{source.url}: {len(matches.extra)} masks match no frame by number (first: "
            f"{by_path[min(matches.extra)]}). The {len(names)} frames are {names[0]} to "
            f"{names[-1]}. Rename or remove these masks."
        )
    note = f"{matches.describe_shift('mask')}: paired in order" if matches.shift else ""
    return {name: by_path[path] for name, path in matches.require_one_per_frame().items()}, note


def _check_file(url: str, array: str, frames: Frames, reading: MaskEncoding) -> int:
    """Return the checksum of a file. Raises DataError unless it decodes to the frames' size."""
    data = read_bytes(url)
    size = file_rows.decode_file(array, data, url, reading).shape[:2]
    images.check_size(url, size, frames.size, "like its frame", "Export it at that size.")
    return zlib.crc32(data)


def _hash_json(values: object) -> str:
    return hashlib.sha256(json.dumps(values).encode()).hexdigest()[:16]
