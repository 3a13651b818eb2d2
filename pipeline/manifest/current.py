"""Check whether a manifest still matches its files, and compute fingerprints of the files.

Commands call `check_up_to_date` before they use a manifest. With their results they save
`fingerprint_videos`: for each video, one hash of all files of a kind, such as `img` or `gt`. File
hashes are cached, so both steps read only the files that have changed.
"""

import hashlib
import os
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from vsodpipe import arrays
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.hints import manifest_commands
from vsodpipe.datasets.masks import mask_decoding, mask_survey
from vsodpipe.errors import DataError, shell
from vsodpipe.flows.records import record as flow_record
from vsodpipe.io import images
from vsodpipe.io.fingerprints import compute_digests, compute_fingerprints
from vsodpipe.io.text import make_name_key
from vsodpipe.manifest import mask_reading
from vsodpipe.manifest.schema import REWRITE, Manifest, Source, Split, Video
from vsodpipe.runtime.progress import Reporter

_COMPARED_MASKS = 4
"""Number of changed masks that are read with both the recorded and the detected encoding."""
_MAX_MASK_DIFFERENCE = 0.01
"""Share of the foreground by which the two readings of a mask may differ and still be equal."""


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


def fingerprint_frames(source: Source, split: Split) -> dict[str, str | None]:
    """Return video name -> one hash of all its images, by which copies of a video are recognised.

    If the files were deleted after packing, the hashes that the manifest has saved are returned, or
    None where it has none.
    """
    if not has_local_files(source, split):  # only a store exists
        return {video.name: (video.contents or {}).get("img") for video in split.videos}
    fingerprints = fingerprint_videos(source, split, ("img",))
    return {name: digests["img"] for name, digests in fingerprints.items()}


def has_local_files(source: Source, split: Split) -> bool:
    """Return False if the local files of a dataset are gone, as when deleted after packing.

    Only the first image is looked for. Data in a store or at a URL is assumed to exist.
    """
    source = source.of(split)
    return "://" in source.root or Path(source.path(split.videos[0].frames[0].img)).is_file()


def hash_frames(source: Source, split: Split) -> dict[str, dict[str, str]]:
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


def add_fingerprints(source: Source) -> Manifest:
    """Return the manifest with the hashes of its local files saved in each `Video.contents`."""

    def update_videos(split: Split) -> dict[str, tuple[Video, ...]]:
        if "://" in source.of(split).root:
            return {}
        fingerprints = fingerprint_videos(source, split)
        copies = (v.model_copy(update={"contents": fingerprints[v.name]}) for v in split.videos)
        return {"videos": tuple(copies)}

    return source.manifest.updated(update_videos)


def check_up_to_date(source: Source, datasets: Sequence[str] | None = None) -> None:
    """Raise DataError if the manifest is outdated for `datasets` (default: all)."""
    if reason := describe_outdated(source, datasets):
        raise DataError(reason)


def check_files_are_listed(source: Source, reporter: Reporter) -> None:
    """Warn if a manifest is outdated but usable, and raise DataError if it is unusable.

    An outdated manifest is unusable if a listed image is missing or its flow is stale. It stays
    usable after other changes, such as added videos.
    """
    if source.is_built:  # just built in memory from the files, so it cannot be outdated
        return
    reason = describe_outdated(source)
    if not reason:
        return
    for split in source.manifest.datasets:
        split_source = source.of(split)
        if "://" in split_source.root:
            continue
        frames = (frame for video in split.videos for frame in video.frames)
        has_all_images = all(os.path.isfile(split_source.path(frame.img)) for frame in frames)
        if not has_all_images or find_flow_fault(split, split_source.root):
            raise DataError(reason)
    reporter.warn(reason)


def describe_outdated(source: Source, datasets: Sequence[str] | None = None) -> str | None:
    """Return a message that says why a manifest is outdated and how to update it, or None.

    `datasets` limits the check to the datasets of these names.
    """
    for split in source.manifest.datasets:
        source = source.of(split)
        if "://" not in source.root and (datasets is None or split.dataset in datasets):
            if file_change := _find_file_changes(source, split):
                remedy = format_remedy(source, split)
                return f"{source.file}: {file_change} since it was written. {remedy}"
            if encoding_change := _find_encoding_change(source, split):
                return f"{source.file}: {encoding_change}. {format_remedy(source, split)}"
            if fault := find_flow_fault(split, source.root, source):
                return fault
    return None


def _find_encoding_change(source: Source, split: Split) -> str | None:
    """Describe a change of the mask encoding since the manifest was written; None if unchanged.

    Only masks that have changed are read.
    """
    if split.masks is None:
        return None
    fingerprints = fingerprint_videos(source, split, ("gt",))
    # `video.contents` has the hashes from when the manifest was written.
    changed_videos = [
        video
        for video in split.videos
        if video.contents is not None
        and video.contents.get("gt") != fingerprints[video.name].get("gt")
    ]
    files = mask_reading.list_masks(changed_videos, source.root)
    if not files:
        return None
    recorded_encoding = mask_decoding.MaskEncoding.parse(split.masks)
    try:
        detected_encoding = mask_survey.survey_masks(files).reading
    except mask_survey.UnclearMasksError:
        return None  # ambiguous masks: the user has chosen the encoding
    if detected_encoding == recorded_encoding:
        return None
    # Two encodings may still give the same masks, so compare the results on a sample.
    for file in images.sample_evenly(files, _COMPARED_MASKS):
        old_mask = mask_decoding.read_mask(file, recorded_encoding)
        new_mask = mask_decoding.read_mask(file, detected_encoding)
        if (old_mask != new_mask).sum() > _MAX_MASK_DIFFERENCE * max(1, new_mask.sum()):
            actual = mask_survey.describe_encoding(detected_encoding)
            expected = mask_survey.describe_encoding(recorded_encoding)
            return f"the masks of {split.dataset} are {actual} now, not {expected} as it says"
    return None


def hash_file_names(dataset: catalogue.Dataset) -> str:
    """Return a hash of the file names of a dataset: frames, masks and maps."""
    return _hash_rows(_list_name_rows(dataset))


def _list_name_rows(dataset: catalogue.Dataset) -> Iterator[str]:
    """Yield a line of file names per frame, as `bear/00000 00000.jpg 00000.png ...` (-: no
    file).
    """
    for video in dataset.videos:
        for frame in video.frames:
            files = [frame.img, frame.gt, *map(frame.maps.get, arrays.USUAL_MAPS)]
            names = " ".join(file.name if file else "-" for file in files)
            for kind in sorted(frame.maps.keys() - arrays.USUAL_MAPS):
                names += f" {kind}/{frame.maps[kind].name}"
            yield f"{video.name}/{frame.name} {names}"


def find_flow_fault(split: Split, root: Path | str, source: Source | None = None) -> str | None:
    """Return an error message if the flow of `split` below folder `root` is stale, else None.

    Flow is stale if it has other settings than in the manifest, or was computed from other frames.
    `source` is the manifest that `split` was read from, if any; the message says how to rewrite it.
    """
    if split.flow is None:
        return None
    frame_files = [f"{root}/{frame.img}" for video in split.videos for frame in video.frames]
    digest_of = dict(zip(frame_files, compute_digests(frame_files), strict=True))
    for video in split.videos:
        first_flow = next((frame.flow for frame in video.frames if frame.flow), None)
        metadata = flow_record.read_beside(Path(root, first_flow)) if first_flow else None
        if metadata is None:
            continue  # without a flow.json, there is nothing to compare
        video_label = f"{split.dataset}/{video.name}"
        if metadata["fingerprint"] != split.flow["fingerprint"]:
            actual = flow_record.describe_metadata(metadata)
            expected = flow_record.describe_metadata(split.flow)
            remedy = format_remedy(source, split) if source else "Run vsodpipe manifest."
            return f"{video_label}: its flow is {actual}, the manifest says {expected}. {remedy}"
        if "made_from" in metadata:  # converted from other flow files, not computed from frames
            continue
        source_digests = metadata["source"]  # frame name -> image hash when the flow was computed
        if not source_digests:
            continue
        for frame in video.frames:
            file = f"{root}/{frame.flow or frame.img}"
            if os.path.islink(file) and frame.flow:  # an export may have renamed it
                file = os.path.realpath(file)
            if source_digests.get(Path(file).stem) != digest_of[f"{root}/{frame.img}"]:
                manifest = source.local_file if source else None
                advice = flow_record.format_remedy(split.original_name, root, manifest=manifest)
                return f"the flow of {video_label} was made from other frames. {advice}"
    return None


def _find_file_changes(source: Source, split: Split) -> str | None:
    """Return a message if files of `split` were added, removed, renamed or resized, else None."""
    folder = _locate_dataset(source, split)
    saved_names_hash = split.files
    if saved_names_hash is not None and folder.is_dir():
        dataset = catalogue.find(split.original_name, folder.parent)
        if hash_file_names(dataset) != saved_names_hash:
            return f"frames or masks of {split.dataset} were added, removed or renamed"
    for video in split.videos:
        first_image = Path(source.path(video.frames[0].img))
        if first_image.is_file() and images.image_size(first_image) != video.size:
            return f"the frames of {split.dataset}/{video.name} have changed their size"
    return None


def _locate_dataset(source: Source, split: Split) -> Path:
    """Return the dataset's folder, found by its name in the path of the first image.

    In a manifest that joins several data roots, the folder is not directly below the root.
    """
    parts = split.videos[0].frames[0].img.split("/")
    name = split.original_name
    for depth, part in enumerate(parts, 1):
        if make_name_key(part) == name:
            return Path(source.root, *parts[:depth])
    return Path(source.root, name)


def format_remedy(source: Source, split: Split) -> str:
    """Return the advice to write the manifest of `source` again, with the options that it had."""
    if source.manifest.made_by is not None:  # the manifest has recorded its command
        rewrite = manifest_commands.format_rewrite(Path(source.file))
        return f"Run: {rewrite or source.manifest.made_by}"
    folder = _locate_dataset(source, split)
    has_names_hash = split.files is not None
    if not has_names_hash and not catalogue.is_dataset(folder):
        # Made from a txt list or a published layout, by a command that is unknown here.
        return REWRITE
    data_option = catalogue.data_option(folder.parent)
    file = Path(source.file)
    out_option = manifest_commands.list_out_option(file.parent) if file.suffix == ".json" else ()
    return f"Run: {shell('vsodpipe', 'manifest', source.manifest.name, *out_option, *data_option)}"


def _hash_rows(rows: Iterable[str]) -> str:
    """Return a hash of 16 hex digits of lines of text."""
    digest = hashlib.sha256()
    separator = b""
    for row in rows:
        digest.update(separator + row.encode(errors="surrogateescape"))
        separator = b"\n"
    return digest.hexdigest()[:16]
