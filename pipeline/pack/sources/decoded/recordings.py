"""Recognise the sources of stored videos by their content, wherever they lie now.

A *recording* is a video file or a folder of frames. `locate_recordings` follows those that have
moved, and `has_unchanged_source` tells whether stored frames could be decoded again.
"""

import hashlib
import os
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from vsodpipe.datasets import owners
from vsodpipe.datasets.discovery import locations
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.discovery.recognition import vacate_path
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError, RefusedError
from vsodpipe.io import images
from vsodpipe.io.fingerprints import compute_digests, compute_fingerprints
from vsodpipe.provenance.records.removed_videos import RemovedVideo
from vsodpipe.provenance.records.scanned import ScannedVideo, compress, decompress
from vsodpipe.provenance.source_checksums import hash_file
from vsodpipe.redaction import redact

SAMPLED_IMAGES = 7
"""The images by which a folder is recognised that has moved and lost some frames."""

Key = tuple[str, str]
"""The URL and the name of a stored recording."""


def has_unchanged_source(video: ScannedVideo) -> bool:
    """Return whether the files of a stored video exist with the content that was packed."""
    with suppress(DataError, RefusedError):
        if video.frames.files:
            files = {str(n): file for n, (_, file) in enumerate(decompress(video.frames.files))}
            return compute_fingerprints([files]) == [video.frames.content]
        stamp = locations.read_stamp(video.url)
        return stamp == video.stamp or _hash_video(video.url, stamp) == video.frames.content
    return False


def has_other_recording(video: ScannedVideo) -> bool:
    """Return whether the local path of a stored video has another one. This reads little."""
    if "://" in video.url or not os.path.exists(video.url):
        return False
    if not video.frames.files:
        size = str(os.path.getsize(video.url))  # a server may have got only the name
        return size != "0" and (size != get_search_key(video) or not has_unchanged_source(video))
    if os.path.isdir(video.url) and not folders.list_images(Path(video.url)):
        return False
    if not (samples := set(video.frames.samples.split())):
        return not has_unchanged_source(video)
    files = images.sample_evenly(decompress(video.frames.files), SAMPLED_IMAGES)
    hashes = _hash_images([(name, file) for name, file in files if os.access(file, os.R_OK)])
    return 2 * len(samples.intersection(hashes)) <= len(samples)


def describe_removed(video: ScannedVideo) -> RemovedVideo:
    """Return what a store remembers of a video that `--remove` takes out."""
    recording = video.segment.recording if video.segment else ""
    return RemovedVideo(
        video.name,
        redact(video.url),
        video.stamp,
        video.frames.content,
        video.former_urls,
        recording,
    )


def has_other_content(source: FoundVideo, removed: RemovedVideo) -> bool:
    """Return whether a recording is known to differ from the one that was `removed` at its path."""
    if not removed.stamp or source.stamp == removed.stamp:
        return False
    with suppress(DataError, RefusedError):
        files = [str(frame.img) for frame in source.frames] or [source.url]
        stamps = list(map(locations.read_stamp, files))
        if any(stamp.startswith("0 ") for stamp in stamps):  # a server has got only the names
            return False
        if source.frames:  # the stamp of a folder is the fingerprint of its images
            return True
        return stamps != [removed.stamp] and _hash_video(source.url, stamps[0]) != removed.content
    return False


def is_available(video: FoundVideo) -> bool:
    """Return whether the file or the frames of a recording can be reached."""
    with suppress(DataError):
        return bool(video.frames or locations.read_stamp(video.url))
    return False


def locate_recordings(
    stored: Sequence[ScannedVideo], listed: Sequence[FoundVideo]
) -> list[ScannedVideo]:
    """Return the `stored` videos, with new paths if their recordings are `listed` elsewhere.

    Only files of the same size are compared. Whole videos at URLs are left to
    `naming.merge_videos`, since that would download them once more.
    """
    samples = {_identify_recording(v): v for v in stored if v.segment or "://" not in v.url}
    listed_by_url = {video.url: video for video in listed}
    url_counts = Counter(url for url, _ in samples)
    displaced = {}
    taken_urls = set()
    for key, old in samples.items():
        source = listed_by_url.get(old.url)
        may_be_there = source is not None or url_counts[old.url] > 1
        if may_be_there and ((source and source.stamp == old.stamp) or has_unchanged_source(old)):
            taken_urls.add(old.url)
        else:
            displaced[key] = old
    has_segments = any(video.segment for video in displaced.values())
    others = [v for v in listed if v.url not in taken_urls and (has_segments or "://" not in v.url)]
    sources = _find_sources(displaced, others) if displaced else {}
    taken_urls.update(source.url for source in sources.values())
    lost = {
        key: old
        for key, old in displaced.items()
        if key not in sources and (old.url in listed_by_url or not os.path.exists(old.url))
    }
    sources |= _find_edited_folders(lost, [v for v in others if v.url not in taken_urls])
    taken_urls.update(source.url for source in sources.values())

    def locate_video(video: ScannedVideo) -> ScannedVideo:
        key = _identify_recording(video)
        if key in sources:
            return _move_video(video, sources[key])
        return _vacate_path(video) if key in displaced and video.url in taken_urls else video

    return list(map(locate_video, stored))


def _identify_recording(video: ScannedVideo) -> Key:
    return video.url, video.segment.recording if video.segment else video.name


def _find_sources(
    displaced: Mapping[Key, ScannedVideo], listed: Sequence[FoundVideo]
) -> dict[Key, FoundVideo]:
    """Return the `listed` video that has the content of each of the `displaced` recordings."""
    by_search_key = defaultdict(list)
    for video in listed:
        with suppress(DataError):  # the scan reports it
            source = replace(video, stamp=video.stamp or locations.read_stamp(video.url))
            by_search_key[read_search_key(source)].append(source)
    by_content = defaultdict(list)
    sought_keys = {get_search_key(old) for old in displaced.values() if not old.frames.files}
    for search_key, candidates in by_search_key.items():
        for source in candidates:
            if source.frames:  # the stamp of a folder is a hash of all its images
                by_content[source.stamp].append(source)
            elif search_key in sought_keys:
                with suppress(DataError):
                    by_content[_hash_video(source.url, str(source.stamp))].append(source)

    sources = {}
    used_urls = set()
    for key, old in displaced.items():
        candidates = by_content[old.stamp if old.frames.files else old.frames.content]
        if old.frames.files:
            grown = by_search_key[old.frames.first_image]
            if old.segment or (len(grown) == 1 and not has_unchanged_source(old)):
                candidates = [*candidates, *grown]
            candidates = [c for c in candidates if has_unchanged_source(_move_video(old, c))]
        if unused := [source for source in candidates if source.url not in used_urls]:
            old_stem = owners.get_stem(old.url)
            sources[key] = min(unused, key=lambda source: owners.get_stem(source.url) != old_stem)
            used_urls.add(sources[key].url)
    return sources


def _find_edited_folders(
    lost: Mapping[Key, ScannedVideo], listed: Sequence[FoundVideo]
) -> dict[Key, FoundVideo]:
    """Return for each `lost` folder of frames another one that has most of its sampled images."""
    keys_by_sample = defaultdict(list)
    for key, old in lost.items():
        for sample in set(old.frames.samples.split()):
            keys_by_sample[sample].append(key)
    matches = []
    for source in listed if keys_by_sample else ():
        with suppress(DataError):  # the scan reports it
            hashes = _hash_images([(frame.name, str(frame.img)) for frame in source.frames])
            shared = Counter(key for image in hashes for key in keys_by_sample.get(image, ()))
            for key, count in shared.items():
                if 2 * count > len(lost[key].frames.samples.split()):
                    matches.append((key, source, count))
    # A folder that was edited in its place stays there.
    matches.sort(key=lambda match: (lost[match[0]].url != match[1].url, -match[2]))
    sources: dict[Key, FoundVideo] = {}
    used_urls = set()
    for key, source, _ in matches:
        if key not in sources and source.url not in used_urls:
            sources[key] = source
            used_urls.add(source.url)
    return {key: source for key, source in sources.items() if source.url != lost[key].url}


def sample_images(files: Sequence[tuple[str, str]]) -> str:
    """Return `Frames.samples`, given the name and the file of each stored frame."""
    samples = images.sample_evenly(files, SAMPLED_IMAGES)
    # Many videos have black frames of the same names, so equal images count once.
    by_digest = dict(zip(compute_digests(file for _, file in samples), samples, strict=True))
    return " ".join(_hash_images([*by_digest.values()])) if len(by_digest) > 2 else ""


def _hash_images(files: Sequence[tuple[str, str]]) -> list[str]:
    """The names count too, since masks are matched by them."""
    pairs = zip(files, compute_digests(file for _, file in files), strict=True)
    texts = (f"{name}/{digest}".encode(errors="surrogateescape") for (name, _), digest in pairs)
    return [hashlib.sha256(text).hexdigest()[:8] for text in texts]


def get_search_key(video: ScannedVideo) -> str:
    """Return the size of a stored video's file, or the hash of the first image in its folder."""
    return video.frames.first_image if video.frames.files else video.stamp.partition(" ")[0]


def read_search_key(video: FoundVideo) -> str:
    """Return the same for a recording that a command has found. Raises DataError."""
    if video.frames:
        return hash_file(str(video.frames[0].img))
    return (video.stamp or locations.read_stamp(video.url)).partition(" ")[0]


def list_moves(stored: Sequence[ScannedVideo], located: Sequence[ScannedVideo]) -> dict[str, str]:
    """Return old URL -> new URL, without passwords, given the result of `locate_recordings`."""
    pairs = zip(stored, located, strict=True)
    return {redact(old.url): redact(new.url) for old, new in pairs if old.url != new.url}


def _vacate_path(video: ScannedVideo) -> ScannedVideo:
    """Return a stored video whose file is gone, once another video has its path."""
    _, name = _identify_recording(video)
    url = vacate_path(video.url, name)
    former_urls = owners.move_place(video.place, url).former_urls
    frames = video.frames
    if frames.files:
        files = [(frame, vacate_path(file, name)) for frame, file in decompress(frames.files)]
        frames = replace(frames, files=compress(files))
    return replace(video, url=url, frames=frames, former_urls=former_urls)


def _move_video(video: ScannedVideo, source: FoundVideo) -> ScannedVideo:
    former_urls = owners.move_place(video.place, source.url).former_urls
    moved = replace(video, url=source.url, pattern=source.pattern, former_urls=former_urls)
    if not source.frames:
        return replace(moved, stamp=str(source.stamp))
    file_by_name = {frame.name: str(frame.img) for frame in source.frames}
    files = [(name, file_by_name.get(name, "")) for name in video.list_names()]
    return replace(moved, frames=replace(video.frames, files=compress(files)))


def _hash_video(url: str, stamp: str) -> str:
    return hash_file(locations.locate_file(url, stamp))
