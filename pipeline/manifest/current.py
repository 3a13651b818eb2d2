"""Check whether a manifest still matches its files, and compute fingerprints of the files.

Commands call `check_up_to_date` before they use a manifest. With their results they save
`fingerprint_videos`: for each video, one hash of all files of a kind, such as `img` or `gt`. File
hashes are cached, so both steps read only the files that have changed.
"""

import hashlib
import os
from collections.abc import Callable, Iterable, Iterator, Sequence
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
    """Return fingerprints of the files of each video of `split`, by kind such as `img` and `gt`.

    `keys` are the wanted kinds; by default all. Kinds without files are left out. For files at a
    URL, the fingerprints come from the manifest, or are based on file names if it has none.
    """
    source = source.of(split)
    video_kinds: list[tuple[Video, str]] = []
    for video in split.videos:
        kinds = video.list_kinds() if keys is None else keys
        video_kinds += [(video, kind) for kind in kinds if video.list_present(kind).any()]

    def list_paths(video: Video, kind: str, resolve: Callable[[str], str]) -> dict[str, str]:
        paths = enumerate(frame.get_file(kind) for frame in video.frames)
        return {str(number): resolve(path) for number, path in paths if path}

    def hash_paths(video: Video, kind: str) -> str:
        paths = list_paths(video, kind, str)
        return _hash_rows(f"{number} {path}" for number, path in paths.items())

    if "://" in source.root:
        hashes = [
            (video.contents or {}).get(kind) or hash_paths(video, kind)
            for video, kind in video_kinds
        ]
    else:
        hashes = compute_fingerprints(
            list_paths(video, kind, source.path) for video, kind in video_kinds
        )
    fingerprints: dict[str, dict[str, str]] = {video.name: {} for video in split.videos}
    for (video, kind), digest in zip(video_kinds, hashes, strict=True):
        fingerprints[video.name][kind] = digest
    return fingerprints


def fingerprint_frames(source: Source, split: Split) -> dict[str, str | None]:
    """Return video -> fingerprint of the images, to recognise copies; None where unknown."""
    if not has_local_files(source, split):  # only a store exists
        return {video.name: (video.contents or {}).get("img") for video in split.videos}
    contents = fingerprint_videos(source, split, ("img",))
    return {name: digests["img"] for name, digests in contents.items()}


def has_local_files(source: Source, split: Split) -> bool:
    """Return whether the files of `split` exist locally; a store can be used without them."""
    source = source.of(split)
    return "://" in source.root or Path(source.path(split.videos[0].frames[0].img)).is_file()


def hash_frames(source: Source, split: Split) -> dict[str, dict[str, str]]:
    """Return video -> frame -> digest of its image (for files at a URL, their paths)."""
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
    """Return the manifest with the fingerprints of its local files."""

    def update_videos(split: Split) -> dict[str, tuple[Video, ...]]:
        if "://" in source.of(split).root:
            return {}
        fingerprints = fingerprint_videos(source, split)
        copies = (v.model_copy(update={"contents": fingerprints[v.name]}) for v in split.videos)
        return {"videos": tuple(copies)}

    return source.manifest.updated(update_videos)


def check_up_to_date(source: Source, datasets: Sequence[str] | None = None) -> None:
    """Raise DataError if the manifest is outdated."""
    if reason := describe_outdated(source, datasets):
        raise DataError(reason)


def check_files_are_listed(source: Source, reporter: Reporter) -> None:
    """Check a manifest before its files are exported or selected.

    Raises DataError if the manifest is outdated, and a listed image is missing or the flow does not
    match. Other changes, such as added videos, only cause a warning.
    """
    if source.is_built:
        return
    reason = describe_outdated(source)
    if not reason:
        return
    for split in source.manifest.datasets:
        split_source = source.of(split)
        if "://" not in split_source.root:
            files = (
                split_source.path(frame.img) for video in split.videos for frame in video.frames
            )
            if not all(map(os.path.isfile, files)) or find_flow_fault(split, split_source.root):
                raise DataError(reason)
    reporter.warn(reason)


def describe_outdated(source: Source, datasets: Sequence[str] | None = None) -> str | None:
    """Describe how the manifest is outdated for `datasets` (default: all), with a remedy.

    Frames and masks may change their content, but not their number, size or encoding. Flow must
    match the manifest and the current frames. Returns None if all is fine, and for files at a URL,
    which are not checked.
    """
    for split in source.manifest.datasets:
        source = source.of(split)
        if "://" not in source.root and (datasets is None or split.dataset in datasets):
            if changed := _find_file_changes(source, split):
                remedy = format_remedy(source, split)
                return f"{source.file}: {changed} since it was written. {remedy}"
            if encoding := _find_encoding_change(source, split):
                return f"{source.file}: {encoding}. {format_remedy(source, split)}"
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
            continue  # unknown flow
        video_label = f"{split.dataset}/{video.name}"
        if metadata["fingerprint"] != split.flow["fingerprint"]:
            actual = flow_record.describe_metadata(metadata)
            expected = flow_record.describe_metadata(split.flow)
            remedy = format_remedy(source, split) if source else "Run vsodpipe manifest."
            return f"{video_label}: its flow is {actual}, the manifest says {expected}. {remedy}"
        source_digests = {} if "made_from" in metadata else metadata["source"]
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
    """Describe added, removed or resized files of `split`."""
    folder = _locate_dataset(source, split)
    if split.files is not None and folder.is_dir():
        if hash_file_names(catalogue.find(split.original_name, folder.parent)) != split.files:
            return f"frames or masks of {split.dataset} were added, removed or renamed"
    for video in split.videos:
        first = Path(source.path(video.frames[0].img))
        if first.is_file() and images.image_size(first) != video.size:
            return f"the frames of {split.dataset}/{video.name} have changed their size"
    return None


def _locate_dataset(source: Source, split: Split) -> Path:
    """Return the folder of the dataset, which can be below the root in a mixture."""
    parts = split.videos[0].frames[0].img.split("/")
    name = split.original_name
    for depth, part in enumerate(parts, 1):
        if make_name_key(part) == name:
            return Path(source.root, *parts[:depth])
    return Path(source.root, name)


def format_remedy(source: Source, split: Split) -> str:
    """Return the advice to write the manifest of `source` again, with the options that it had."""
    if source.manifest.made_by is not None:
        rewrite = manifest_commands.format_rewrite(Path(source.file))
        return f"Run: {rewrite or source.manifest.made_by}"
    folder = _locate_dataset(source, split)
    if split.files is None and not catalogue.is_dataset(folder):  # of a list, or a published layout
        return REWRITE
    data_option = catalogue.data_option(folder.parent)
    file = Path(source.file)
    out_option = manifest_commands.list_out_option(file.parent) if file.suffix == ".json" else ()
    return f"Run: {shell('vsodpipe', 'manifest', source.manifest.name, *out_option, *data_option)}"


def _hash_rows(rows: Iterable[str]) -> str:
    digest = hashlib.sha256()
    separator = b""
    for row in rows:
        digest.update(separator + row.encode(errors="surrogateescape"))
        separator = b"\n"
    return digest.hexdigest()[:16]
