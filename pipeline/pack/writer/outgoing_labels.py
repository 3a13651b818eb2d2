"""The *labels* (masks, object IDs and maps) that get no successor in the update of a store.

`list_dropped_labels` compares the store with its planned content, frame by frame. `release_labels`
writes those that may exist nowhere else as image files, at the size of their frames:

    .set-aside/gt-HASH_STORE/VIDEO/GT/00000.png

`outgoing` does the same for whole videos.
"""

import os
from collections.abc import Iterator, Mapping, Sequence
from itertools import compress
from pathlib import Path, PurePath
from typing import Any, NamedTuple

import numpy as np

from vsodpipe.arrays import SOFT_MASKS, Array, get_array
from vsodpipe.datasets import array_files, catalogue, keeping
from vsodpipe.datasets.hints.pack_commands import format_pack_command
from vsodpipe.datasets.importing.import_record import is_imported
from vsodpipe.datasets.keeping import OutgoingVideo
from vsodpipe.datasets.left_out import ArrayCount, report_losses
from vsodpipe.errors import DataError, VsodpipeError, counted, few
from vsodpipe.io.files import shorten_location, shorten_path
from vsodpipe.io.output import OutputFolder
from vsodpipe.io.set_aside import format_restoring_copy
from vsodpipe.pack.source import PackVideo
from vsodpipe.pack.sources.old_sources import OldSources
from vsodpipe.pack.writer.layout import ShardLayout
from vsodpipe.pack.writer.rows import resize_frame
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store import hdf5_format
from vsodpipe.store.reader import Store


class DroppedLabels(NamedTuple):
    """The labels of one video and array without a successor, by the positions of their frames."""

    video: str
    array: str
    lost: Sequence[int]
    """Those that may exist nowhere else."""
    unlabelled_count: int
    """How many of the others belong to frames that stay in the store."""
    staying: Sequence[int]
    """The frames that have this array both before and after the update."""
    has_frames: bool
    """Whether the frames of all `lost` labels stay in the store."""


def is_label(array: Array) -> bool:
    return array.name == "gt" or array.is_map


def list_dropped_labels(
    sources: OldSources,
    stored_videos: Sequence[PackVideo],
    layout: ShardLayout[Any],
    outgoing: Sequence[OutgoingVideo],
) -> list[DroppedLabels]:
    """Return the labels that the planned `layout` lacks, except those that go with their video."""
    if not sources.attributes:
        return []
    try:
        store = sources.store
    except DataError:  # only `--force` gets here, and `review` has said what is lost
        return []
    if not any(is_label(get_array(array)) for array in store.arrays):
        return []
    settings = layout.settings
    is_written = sources.is_from_arrays
    settled = {
        video.name
        for video in outgoing
        if (video.is_given_up and (is_written or not video.has_successor)) or video.is_endangered()
    }
    old_hashes = {video.name: video.hash_arrays(settings) for video in stored_videos}
    by_name = {video.name: video for video in layout.videos}
    by_frames = {video.hash_arrays(settings)["img"]: video for video in layout.videos}
    dropped: list[DroppedLabels] = []
    for name in store.videos:
        hashes = old_hashes.get(name, {})
        new = by_name.get(name) or by_frames.get(hashes.get("img", ""))
        new_hashes = new.hash_arrays(settings) if new else {}
        if name not in settled and not (hashes and hashes == new_hashes):
            dropped += _compare_video(sources, name, hashes, new, new_hashes)
    return dropped


def _compare_video(
    sources: OldSources,
    name: str,
    old_hashes: Mapping[str, str],
    new: PackVideo | None,
    new_hashes: Mapping[str, str],
) -> Iterator[DroppedLabels]:
    store = sources.store
    number = store.video_numbers[name]
    rows = slice(store.offsets[number], store.offsets[number + 1])
    old_names: Sequence[str] = store.frames(number)
    new_names = new.list_names() if new else ()
    if old_hashes.get("img") == new_hashes.get("img") and len(old_names) == len(new_names):
        old_names = new_names  # a pattern may rename frames
    new_arrays = {get_array(array).key: array for array in new_hashes}  # a role may have changed
    new_frames = set(new_names)
    has_same_masks = "gt" in old_hashes and old_hashes["gt"] == new_hashes.get("gt")
    has_mask = store.has("gt")[rows]
    lost_masks: set[int] = set()
    for array in filter(is_label, map(get_array, store.arrays)):
        labelled = set()
        if new and array.key in new_arrays:
            labelled = set(compress(new_names, new.list_present(new_arrays[array.key])))
        frames = np.flatnonzero(store.has(array.name)[rows]).tolist()
        dropped = [frame for frame in frames if old_names[frame] not in labelled]
        follows_masks = array.origin == "objects" and array.name not in sources.stored_maps
        if follows_masks and not has_same_masks:  # corrected masks may rightly have no object IDs
            dropped = [frame for frame in dropped if frame in lost_masks or not has_mask[frame]]
        if not dropped:
            continue
        lost = sources.find_lost_labels(name, array.name, dropped)
        if lost:  # Empty masks are all alike, so the others may only seem to have a source.
            lost = sorted({*lost, *(frame for frame in dropped if old_names[frame] in new_frames)})
        if array.name == "gt":
            lost_masks = set(lost)
        unlabelled = {old_names[frame] for frame in {*dropped} - {*lost}} & new_frames
        staying = [frame for frame in frames if old_names[frame] in labelled]
        has_frames = {old_names[frame] for frame in lost} <= new_frames
        yield DroppedLabels(name, array.name, lost, len(unlabelled), staying, has_frames)


def release_labels(
    sources: OldSources, dropped: Sequence[DroppedLabels], reporter: Reporter
) -> None:
    """Make it safe to drop labels from a store. Raises VsodpipeError if it has to stay as it is."""
    counts = (
        ArrayCount(labels.video, get_array(labels.array).key, deleted=labels.unlabelled_count)
        for labels in dropped
    )
    report_losses(counts, reporter)
    url = sources.request.url.rstrip("/")
    for name in dict.fromkeys(labels.array for labels in dropped if labels.lost):
        array = get_array(name)
        videos = [labels for labels in dropped if labels.array == name and labels.lost]
        noun = "mask" if name == "gt" else f"{array.key} map"
        count = counted(sum(len(labels.lost) for labels in videos), noun)
        subject = f"{count} (of {few([labels.video for labels in videos])})"
        dataset = _find_dataset_for(sources, array, videos)
        try:
            # `--masks` and `--map` replace all labels of a video, so they need the others too.
            aside = _write_files(sources.store, url, array, videos, with_staying=dataset is None)
        except VsodpipeError as error:
            refusal = VsodpipeError(
                f"{url}: stays as it is, since {subject} may exist nowhere else, and cannot be set "
                f"aside: {error}"
            )
            refusal.exit_code = error.exit_code
            raise refusal from error
        remedy = _propose_restoring(sources, array, aside, dataset)
        are_frames_there = all(labels.has_frames for labels in videos)
        purpose = "To restore them" if are_frames_there else "With their frames, this restores them"
        reporter.warn(
            f"{url}: sets aside {subject} that may exist nowhere else, in {aside}. Delete that if "
            f"you do not need them. {purpose}: {remedy}"
        )


def _find_dataset_for(
    sources: OldSources, array: Array, videos: Sequence[DroppedLabels]
) -> Path | None:
    """Return the imported dataset from which the store takes these labels, if there is one."""
    folder = sources.dataset_folder
    if folder is None or not is_imported(folder) or array.name in sources.stored_maps:
        return None
    names = [labels.video for labels in videos]
    if array.name == "gt" and any(map(sources.has_separate_masks, names)):
        return None
    return folder if all((folder / name / "RGB").is_dir() for name in names) else None


def _write_files(
    store: Store, url: str, array: Array, videos: Sequence[DroppedLabels], *, with_staying: bool
) -> str:
    """Write labels to a folder beside the store, whose name depends on their content."""
    frames_by_video = {
        labels.video: sorted([*labels.lost, *(labels.staying if with_staying else ())])
        for labels in videos
    }
    checksums = store.checksums(array.name)
    contents = [
        (video, frames, checksums[store.rows(store.video_numbers[video], frames)].tolist())
        for video, frames in frames_by_video.items()
    ]
    parent, file_name = os.path.split(url if "://" in url else os.path.abspath(url))
    name = keeping.name_aside(PurePath(file_name).stem, keeping.hash_content(contents), array.key)
    aside = OutputFolder(f"{parent}/{name}")
    for video, frames in frames_by_video.items():
        number = store.video_numbers[video]
        names = store.frames(number)
        is_soft = store.has(SOFT_MASKS)[store.offsets[number] :] if array.name == "gt" else None
        for frame in frames:
            stored = get_array(SOFT_MASKS) if is_soft is not None and is_soft[frame] else array
            try:
                values = store.read(number, frame, stored.name)
            except DataError:  # it is damaged, and so is lost already
                continue
            values = resize_frame(values, store.size(number), stored.role.is_discrete)
            suffix, data = array_files.encode_array(stored, values)
            aside.write(f"{video}/{array.folder}/{names[frame]}{suffix}", data)
    return shorten_location(aside.url)


def _propose_restoring(sources: OldSources, array: Array, aside: str, dataset: Path | None) -> str:
    request = sources.request
    store = shorten_location(request.url.rstrip("/"))
    container = "hdf5" if sources.store.url.endswith(hdf5_format.SUFFIXES) else None
    options = {"out": store, "container": container}
    if dataset is not None and "://" not in aside:
        copy = format_restoring_copy(Path(aside), shorten_path(dataset))
        data = (
            None
            if dataset.parent.resolve() == catalogue.data_root(None).resolve()
            else dataset.parent
        )
        return f"{copy} && {format_pack_command(dataset.name, data=data, **options)}"
    if sources.is_from_arrays:
        return f"pass these files to write_store as {array.key}."
    names = sources.list_arguments()
    if names and array.name != "gt":
        role = f":{array.role.name}" if array.is_own else ""
        maps = [f"{array.key}{role}={aside}"]
        return format_pack_command(*names, maps=maps, **options)
    if names and sources.is_decoded:
        return format_pack_command(*names, masks=aside, **options)
    return "copy these files to the place of the originals, and pack again."
