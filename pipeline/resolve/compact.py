"""Read (`load_manifest`) and write (`encode_manifest`) manifest files of any size.

Version 1 lists every frame. If that exceeds the size limit, the compact version 2 is written, which
refers to ranges of the frames in a store. An *outline* is a parsed file of either version. Loading
expands its references, so callers always get a full manifest.
"""

from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path

import numpy as np

from vsodpipe.errors import DataError, RemoteError
from vsodpipe.io.validation import valid
from vsodpipe.manifest import ranges, schema
from vsodpipe.manifest.schema import (
    CompactManifest,
    CompactSplit,
    Manifest,
    Split,
    Video,
    VideoReference,
)
from vsodpipe.manifest.source import Source, attach_roots, read_outline, resolve_root
from vsodpipe.resolve import snapshot, stores
from vsodpipe.store.reader import Store
from vsodpipe.store.stored_frames import StoredFrames

_FRAME_BYTES = len('      {\n       "name": ""\n      }\n')
"""Minimum bytes per frame in a file of version 1, without the frame's name and paths."""
_PATH_BYTES = len(',\n       "": "//.png"')
"""Bytes per path of a stored frame, without the names of video, kind and frame."""


def load_manifest(file: Path | str, say: Callable[[str], None] | None = None) -> Source:
    """Read a manifest of any version from a JSON file or fsspec URL.

    `say` gets a note if a store has videos that the manifest lacks. Raises DataError with the first
    fault, and if a video that it refers to has changed.
    """
    outline = read_outline(file)
    open_url = cache(Store)
    source = expand_outline(outline, file, open_url)
    if say is not None:
        for note in describe_grown_stores(outline, file, open_url):
            say(f"note: {note}")
    return source


def describe_grown_stores(
    outline: schema.Outline, file: Path | str, open_url: Callable[[str], Store] = Store
) -> Iterator[str]:
    """Yield a sentence for each updated store with videos that a valid manifest lacks."""
    splits_by_store: dict[tuple[str, str], list[Split | CompactSplit]] = {}
    for split in outline.datasets:
        if reference := locate_store(outline, split, file):
            splits_by_store.setdefault(reference, []).append(split)
    for (url, fingerprint), splits in splits_by_store.items():
        try:
            store = open_url(url)
        except DataError, RemoteError:  # whoever reads the store reports that
            continue
        changes = (snapshot.describe_changes(store, fingerprint, split) for split in splits)
        if store.fingerprint != fingerprint and not any(changes):
            listed = {video.name for split in splits for video in split.videos}
            if note := snapshot.describe_unlisted(store, listed, file, outline.arguments):
                yield note


def expand_outline(
    outline: schema.Outline, file: Path | str, open_url: Callable[[str], Store] = Store
) -> Source:
    """Replace the references of an outline by the frames of its stores.

    `file` is where the outline was read, and resolves its relative roots. Raises DataError if a
    referenced video has changed.
    """
    if isinstance(outline, Manifest):
        return attach_roots(outline, file)
    open_url = cache(open_url)
    index_once = cache(index_videos)  # datasets may share a store, as after `--hold-out`
    splits = []
    with valid(f"{file}: not a valid manifest", schema.REWRITE):
        for split in outline.datasets:
            store = _open_store(outline, split, file, open_url)
            videos = index_once(store, snapshot.select_arrays(store, split)) if store else {}
            splits.append(expand_split(split, videos, file))
        manifest = Manifest.model_validate(dict(outline, version=1, datasets=tuple(splits)))
    return attach_roots(manifest, file)


def locate_store(
    outline: schema.Outline, split: Split | CompactSplit, file: Path | str
) -> tuple[str, str] | None:
    """Return the path or URL and the fingerprint of the store of a dataset; None for files."""
    fingerprint = outline.store if split.root is None else split.store
    root = outline.root if split.root is None else split.root
    return (resolve_root(root, file), fingerprint) if fingerprint else None


def _open_store(
    outline: schema.Outline,
    split: Split | CompactSplit,
    file: Path | str,
    open_url: Callable[[str], Store] = Store,
) -> Store | None:
    """Open the store of a dataset, if any. Raises DataError if one of its videos has changed."""
    if (reference := locate_store(outline, split, file)) is None:
        return None
    url, fingerprint = reference
    store = open_url(url)
    local_file = None if "://" in str(file) else Path(file)
    snapshot.check_videos(store, fingerprint, split, local_file)
    return store


def index_videos(store: Store, arrays: tuple[str, ...] | None = None) -> dict[str, Video]:
    """Return the videos of a store by name, with all of its `arrays` by default."""
    return {video.name: video for video in stores.describe_videos(store, arrays)}


def expand_split(split: CompactSplit, stored_videos: dict[str, Video], file: Path | str) -> Split:
    """Replace the references of one dataset of the manifest `file` by the frames of its store."""
    error_prefix = f"{file}: {split.dataset}"
    videos = tuple(
        video if isinstance(video, Video) else _expand_video(video, stored_videos, error_prefix)
        for video in split.videos
    )
    return Split.model_validate(dict(split, videos=videos))


def _expand_video(
    reference: VideoReference, stored_videos: dict[str, Video], error_prefix: str
) -> Video:
    """Return the stored video that `reference` names, reduced to the referenced frames."""
    video = stored_videos.get(reference.name)
    if video is None:
        raise DataError(
            f"{error_prefix}: no store has its video {reference.name}. {schema.REWRITE}"
        )
    try:
        if reference.ranges != ranges.format_all(len(video.frames)):
            video = video.keep_frames(ranges.parse_positions(reference.ranges, len(video.frames)))
        cuts = None
        if reference.cuts is not None:
            cuts = tuple(ranges.parse_positions(reference.cuts, len(video.frames), lowest=1))
    except ValueError as error:
        raise DataError(f"{error_prefix}/{reference.name}: {error}. {schema.REWRITE}") from error
    row = video.row if reference.row is None else reference.row
    fields = {"cuts": cuts, "ends": reference.ends, "inner_ends": reference.inner_ends, "row": row}
    if all(getattr(video, name) == value for name, value in fields.items()):
        return video
    return video.model_copy(update=fields)


def encode_manifest(manifest: Manifest, folder: Path) -> bytes:
    """Serialise a manifest for `folder`: as version 1 if that fits the limit, else as version 2.

    Only datasets in stores can be compacted, so a manifest of image files can still be too large.
    """
    if _may_fit(manifest):
        data = schema.dump(manifest)
        if len(data) <= schema.MAX_BYTES:
            return data
    file = folder / f"{manifest.name}.json"
    splits = []
    for split in manifest.datasets:
        store = _open_store(manifest, split, file)
        stored_videos = index_videos(store, snapshot.select_arrays(store, split)) if store else {}
        videos = tuple(
            _refer_to_video(video, stored_videos.get(video.name)) for video in split.videos
        )
        splits.append(CompactSplit.model_validate(dict(split, videos=videos)))
    return schema.dump(
        CompactManifest.model_validate(dict(manifest, version=2, datasets=tuple(splits)))
    )


def _may_fit(manifest: Manifest) -> bool:
    """Return False if version 1 is surely too large. Serialising it could take gigabytes."""
    min_bytes = 0
    for video in (video for split in manifest.datasets for video in split.videos):
        min_bytes += _FRAME_BYTES * len(video.frames)
        if isinstance(video.frames, StoredFrames):
            # The table has a zero-padded row for each frame name.
            all_name_lengths = np.count_nonzero(video.frames.names.table, axis=1)
            min_bytes += int(all_name_lengths.sum())
            for kind in video.contents or ():
                name_lengths = all_name_lengths[video.list_present(kind)]
                # An entry is `"KIND": "VIDEO/KIND/FRAME.png"`, so the kind appears twice.
                bytes_per_path = _PATH_BYTES + 2 * len(kind) + len(video.name)
                min_bytes += int(name_lengths.sum()) + len(name_lengths) * bytes_per_path
        if min_bytes > schema.MAX_BYTES:
            return False
    return True


def _refer_to_video(video: Video, stored_video: Video | None) -> Video | VideoReference:
    """Return `video` as ranges of `stored_video`, or unchanged if it is not a subset of it."""
    if stored_video is None:
        return video
    if video.size != stored_video.size or video.contents != stored_video.contents:
        return video
    frame_ranges = ranges.format_all(len(stored_video.frames))
    if video.frames != stored_video.frames:
        names = set(video.list_names())
        positions = [n for n, name in enumerate(stored_video.list_names()) if name in names]
        if video.frames != stored_video.keep_frames(positions).frames:  # the manifest was edited
            return video
        frame_ranges = ranges.format_positions(positions)
    return make_reference(video, frame_ranges)


def make_reference(video: Video, frame_ranges: str) -> VideoReference:
    """Return the entry of version 2 for a video that has these ranges of the stored frames."""
    return VideoReference(
        name=video.name,
        ranges=frame_ranges,
        cuts=None if video.cuts is None else ranges.format_positions(video.cuts),
        ends=video.ends,
        inner_ends=video.inner_ends,
        recording=video.recording,
        fingerprint=video.fingerprint,
        row=video.row,
    )
