"""`VideoEntry.labels` of the videos that discovery has found."""

from collections import defaultdict
from collections.abc import Container, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from vsodpipe.arrays import get_file_array
from vsodpipe.datasets.discovery import locations, settling
from vsodpipe.datasets.discovery.found import FileSet, FoundVideo, list_masks_with_values
from vsodpipe.datasets.importing.mask_objects import locate_object_ids
from vsodpipe.datasets.masks import class_values
from vsodpipe.datasets.masks.mask_options import MaskReading, are_values
from vsodpipe.errors import DataError, UsageError, shell
from vsodpipe.runtime.option_fields import format_flags
from vsodpipe.updates.confirmation import require_own_class
from vsodpipe.updates.hashes import hash_all_pixels, hash_labels
from vsodpipe.updates.record import MASKS


def hash_found_labels(
    videos: Sequence[FoundVideo], maps: Mapping[str, Mapping[str, FileSet]] = {}
) -> list[dict[str, str]]:
    """Return the labels of each video, with each key that any of them has. Raises DataError.

    `maps` has for the key of each `--map` the files of the videos, by their names.
    """
    groups = [list_label_files(video, maps) for video in videos]
    for video, group in zip(videos, groups, strict=True):
        if MASKS in group:
            group[MASKS] += _list_id_files(video.masks)
    hashes = iter(hash_labels([files for group in groups for files in group.values()]))
    no_labels = dict.fromkeys((key for group in groups for key in group), "")
    labels = [no_labels | dict(zip(group, hashes, strict=False)) for group in groups]
    for video, video_labels in zip(videos, labels, strict=True):
        if video.masks and video.masks.original_hash:
            video_labels[MASKS] = video.masks.original_hash
    return labels


def hash_mask_pixels(video: FoundVideo) -> str:
    """Return `VideoEntry.mask_pixels` of a video."""
    return hash_all_pixels([*list_label_files(video).get(MASKS, ()), *_list_id_files(video.masks)])


def _list_id_files(masks: FileSet | None) -> list[str]:
    """Return the files that tell the objects of converted masks apart."""
    files = (locate_object_ids(Path(mask)) for mask in (masks.origins if masks else ()))
    return [str(file) for file in files if file.exists()]


def list_label_files(
    video: FoundVideo, maps: Mapping[str, Mapping[str, FileSet]] = {}
) -> dict[str, list[str]]:
    """Return `gt` or the key of a map -> its files, unless they are at URLs."""
    files_by_kind = defaultdict(list)
    for frame in video.frames:
        for kind, file in frame.files().items():
            files_by_kind[kind].append(str(file))
    files = {
        get_file_array(kind).key: files
        for kind, files in files_by_kind.items()
        if get_file_array(kind).origin in ("masks", "files") and kind != "img"
    }
    file_sets = {MASKS: video.masks} | {key: sets.get(video.name) for key, sets in maps.items()}
    for key, file_set in file_sets.items():
        if file_set is not None and "://" not in file_set.source:
            files[key] = file_set.list_files()
    return files


def list_mask_sources(videos: Sequence[FoundVideo]) -> set[str]:
    """Return the `Convention.source` of each source that gives masks to any of the `videos`."""
    examples = {video.masks.source: video for video in videos if video.masks}
    return set(filter(None, map(settling.find_source, examples.values())))


def drop_unread_labels(
    labels: Mapping[str, str], recorded: Mapping[str, str], read: Container[str]
) -> dict[str, str]:
    """Return the `labels` of a video in its place, which keeps those of a source that is not read.

    `recorded` has the source of each label that it has, and `read` those of the command.
    """
    return {key: files for key, files in labels.items() if files or recorded.get(key, "") in read}


def require_same_class(
    result: str,
    videos: Sequence[FoundVideo],
    reading: MaskReading,
    earlier: Sequence[MaskReading],
    confirmed: Iterable[str],
) -> None:
    """Raise UnconfirmedError if new `videos` get other classes than all `earlier` readings have.

    A source may have its own if the earlier ones mean nothing in it, as in another encoding.
    """
    labelled = [video for video in videos if video.masks or video.has_masks]
    if not labelled or any(set(old.classes) == set(reading.classes) for old in earlier):
        return
    masks = list_masks_with_values(labelled)
    for old in earlier:
        if set(old.classes).intersection(reading.classes) or _has_values(masks, old):
            options = shell(*format_flags({"classes": old.classes}))
            require_own_class(result, [video.name for video in labelled], options, confirmed)


def _has_values(masks: Sequence[str], reading: MaskReading) -> bool:
    with suppress(DataError, UsageError):
        if masks and are_values(reading.classes):
            class_values.require_inherited_class(reading, masks)
            return True
    return False


def make_sharing_error(first: str, second: str, mask: str) -> DataError:
    """Return the error for the videos at two paths or URLs, which would both get a `mask`."""
    path = locations.to_path(second)
    return DataError(
        f"{first} and {second} have the same name, and would share the masks ({mask}). Put masks "
        f"into folders like those of their videos, such as {path.parent.name}/{path.stem}. If the "
        "first video is no longer wanted, take it out with --remove."
    )
