"""Hash the files of a dataset, so that later commands can tell whether they have changed.

    fingerprint_videos       a hash per video and kind of file (img, gt, ...); the main function
    hash_images_per_video    a hash per video, of its images only
    hash_images_per_frame    a hash per image
    hash_file_names          one hash of all file names, without their content

`add_fingerprints` saves hashes in a manifest, and `is_data_available` tells whether the files are
still there. File hashes are cached, so only changed files are read again.
"""

import hashlib
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from vsodpipe import arrays
from vsodpipe.datasets import catalogue
from vsodpipe.io.fingerprints import compute_digests, compute_fingerprints
from vsodpipe.manifest.schema import Manifest, Split, Video
from vsodpipe.manifest.source import Source


def fingerprint_videos(
    source: Source, split: Split, keys: Sequence[str] | None = None
) -> dict[str, dict[str, str]]:
    """Compute one hash for each video and kind of file.

    Data in a store or at a URL is not read. Its hashes are those that the manifest has saved in
    `Video.contents`, or else hashes of the file names.

    Args:
        source: The manifest.
        split: The dataset to hash.
        keys: The kinds of files, such as ("img", "gt"); by default all.

    Returns:
        For example `{"bear": {"img": "3fa2...", "gt": "91c0..."}}`. Kinds that a video lacks are
        left out.
    """
    source = source.of(split)
    video_kinds: list[tuple[Video, str]] = []
    for video in split.videos:
        kinds = video.list_kinds() if keys is None else keys
        video_kinds += [(video, kind) for kind in kinds if video.list_present(kind).any()]

    if "://" in source.root:  # a store or a URL
        hashes = [_hash_without_reading(video, kind) for video, kind in video_kinds]
    else:
        hashes = compute_fingerprints(
            {position: source.path(path) for position, path in _enumerate_paths(video, kind)}
            for video, kind in video_kinds
        )

    fingerprints: dict[str, dict[str, str]] = {video.name: {} for video in split.videos}
    for (video, kind), digest in zip(video_kinds, hashes, strict=True):
        fingerprints[video.name][kind] = digest
    return fingerprints


def hash_images_per_video(source: Source, split: Split) -> dict[str, str | None]:
    """Return video name -> one hash of all its images, by which copies of a video are recognised.

    If the files were deleted after packing, the hashes that the manifest has saved are returned, or
    None where it has none.
    """
    if not is_data_available(source, split):  # only a store exists
        return {video.name: (video.contents or {}).get("img") for video in split.videos}
    fingerprints = fingerprint_videos(source, split, ("img",))
    return {name: digests["img"] for name, digests in fingerprints.items()}


def hash_images_per_frame(source: Source, split: Split) -> dict[str, dict[str, str]]:
    """Return video name -> frame name -> a string that identifies the frame's image.

    The string is the hash of a local file, the URL of a remote file, or `VIDEO_HASH/FRAME_NAME` for
    a frame in a store.
    """
    source = source.of(split)
    if source.store is not None:  # the paths in a store change whenever a video is added
        fingerprints = fingerprint_videos(source, split, ("img",))
        return {
            video.name: {
                f.name: f"{fingerprints[video.name]['img']}/{f.name}" for f in video.frames
            }
            for video in split.videos
        }
    paths = {(v.name, f.name): source.path(f.img) for v in split.videos for f in v.frames}
    digests = [*paths.values()]
    if "://" not in source.root:
        digests = compute_digests([Path(path) for path in digests])
    frame_digests: dict[str, dict[str, str]] = {video.name: {} for video in split.videos}
    for (video, frame), digest in zip(paths, digests, strict=True):
        frame_digests[video][frame] = digest
    return frame_digests


def hash_file_names(dataset: catalogue.DatasetFolder) -> str:
    """Return a hash of the file names of a dataset: frames, masks and maps."""
    return _hash_rows(_list_name_rows(dataset))


def add_fingerprints(source: Source) -> Manifest:
    """Return the manifest with the hashes of its local files saved in each `Video.contents`."""

    def update_videos(split: Split) -> dict[str, tuple[Video, ...]]:
        if "://" in source.of(split).root:
            return {}
        fingerprints = fingerprint_videos(source, split)
        copies = (v.model_copy(update={"contents": fingerprints[v.name]}) for v in split.videos)
        return {"videos": tuple(copies)}

    return source.manifest.updated(update_videos)


def is_data_available(source: Source, split: Split) -> bool:
    """Return False if the local files of a dataset are gone, as when deleted after packing.

    Only the first image of a video is looked for. Data in a store or at a URL is assumed to exist.
    """
    source = source.of(split)
    first_images = (source.path(video.frames[0].img) for video in split.videos)
    return "://" in source.root or any(Path(file).is_file() for file in first_images)


def _enumerate_paths(video: Video, kind: str) -> Iterator[tuple[str, str]]:
    """Yield (frame position as text, relative path) for each file of `kind` in a video."""
    for position, frame in enumerate(video.frames):
        if path := frame.get_file(kind):
            yield str(position), path


def _hash_without_reading(video: Video, kind: str) -> str:
    """Return the hash of a video's files that the manifest has saved, else hash their paths."""
    saved_hashes = video.contents or {}
    if saved_hashes.get(kind):
        return saved_hashes[kind]
    return _hash_rows(f"{position} {path}" for position, path in _enumerate_paths(video, kind))


def _list_name_rows(dataset: catalogue.DatasetFolder) -> Iterator[str]:
    """Yield a line of file names per frame, as `bear/00000 00000.jpg 00000.png ...`.

    A hyphen stands for a missing file.
    """
    for video in dataset.videos:
        for frame in video.frames:
            files = [frame.img, frame.gt, *map(frame.maps.get, arrays.USUAL_MAPS)]
            names = " ".join(file.name if file else "-" for file in files)
            for kind in sorted(frame.maps.keys() - arrays.USUAL_MAPS):
                names += f" {kind}/{frame.maps[kind].name}"
            yield f"{video.name}/{frame.name} {names}"


def _hash_rows(rows: Iterable[str]) -> str:
    """Return a hash of 16 hex digits of lines of text."""
    digest = hashlib.sha256()
    separator = b""
    for row in rows:
        digest.update(separator + row.encode(errors="surrogateescape"))
        separator = b"\n"
    return digest.hexdigest()[:16]
