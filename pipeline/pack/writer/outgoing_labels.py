"""The *labels* (masks, object IDs and maps) that get no successor in the update of a store.

`list_dropped_labels` compares the store with its planned content, frame by frame. `release_labels`
writes those that may exist nowhere else as image files, at the size of their frames:

    .set-aside/gt-HASH_STORE/VIDEO/GT/00000.png

`report_labels` follows the commit, and says how to restore them. `outgoing` does the same for whole
videos.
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
    if not sources.metadata:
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
        has_frames = {old_names[frame] for frame in lost} <= new_frames
        yield DroppedLabels(name, array.name, lost, len(unlabelled), has_frames)


class AsideLabels(NamedTuple):
    """The labels of one array that are set aside."""

    array: Array
    videos: Sequence[DroppedLabels]
    folder: OutputFolder
    dataset: Path | None
    """The imported dataset from which the store takes these labels, if there is one."""
    has_ids: bool
    """Whether the files of masks show their object IDs."""

    def describe(self) -> str:
        noun = "mask" if self.array.name == "gt" else f"{self.array.key} map"
        count = counted(sum(len(labels.lost) for labels in self.videos), noun)
        return f"{count} (of {few([labels.video for labels in self.videos])})"


def release_labels(
    sources: OldSources, dropped: Sequence[DroppedLabels], reporter: Reporter
) -> list[AsideLabels]:
    """Make it safe to drop labels from a store. Raises VsodpipeError if it has to stay as it is."""
    counts = (
        ArrayCount(labels.video, get_array(labels.array).key, deleted=labels.unlabelled_count)
        for labels in dropped
    )
    report_losses(counts, reporter)
    asides = []
    for name in dict.fromkeys(labels.array for labels in dropped if labels.lost):
        videos = [labels for labels in dropped if labels.array == name and labels.lost]
        aside = _plan_aside(sources, get_array(name), videos)
        try:
            for labels in videos:
                _write_files(sources, sources.store, aside, labels.video, labels.lost)
        except VsodpipeError as error:
            refusal = VsodpipeError(
                f"{sources.request.url}: stays as it is, since {aside.describe()} may exist "
                f"nowhere else, and cannot be set aside: {error}"
            )
            refusal.exit_code = error.exit_code
            raise refusal from error
        asides.append(aside)
    return asides


def report_labels(sources: OldSources, asides: Sequence[AsideLabels], reporter: Reporter) -> None:
    """Tell the user where labels are set aside, once the store is updated."""
    url = sources.request.url.rstrip("/")
    for aside in asides:
        are_frames_there = all(labels.has_frames for labels in aside.videos)
        purpose = "To restore them" if are_frames_there else "With their frames, this restores them"
        reporter.warn(
            f"{url}: sets aside {aside.describe()} that may exist nowhere else, in "
            f"{shorten_location(aside.folder.url)}. Delete that if you do not need them. "
            f"{purpose}: {_propose_restoring(sources, aside)}"
        )
        if aside.dataset is None:
            _add_present_labels(sources, Store(url, allow_damage=True), aside)


def _add_present_labels(sources: OldSources, store: Store, aside: AsideLabels) -> None:
    """Complete the files, since `--masks` and `--map` replace all labels of a recording."""
    recordings = {sources.name_recording(labels.video) for labels in aside.videos}
    for number, video in enumerate(store.videos):
        if sources.name_recording(video) in recordings:
            has_label = store.has(aside.array.name)[
                store.offsets[number] : store.offsets[number + 1]
            ]
            _write_files(sources, store, aside, video, np.flatnonzero(has_label).tolist())


def _plan_aside(sources: OldSources, array: Array, videos: Sequence[DroppedLabels]) -> AsideLabels:
    """Choose a folder beside the store, whose name depends on the content of the labels."""
    store = sources.store
    rows = [store.rows(store.video_numbers[labels.video], labels.lost) for labels in videos]
    checksums = store.checksums(array.name)[np.concatenate(rows)].tolist()
    content_hash = keeping.hash_content([videos, checksums])
    url = sources.request.url.rstrip("/")
    parent, file_name = os.path.split(url if "://" in url else os.path.abspath(url))
    name = keeping.name_aside(PurePath(file_name).stem, content_hash, array.key)
    dataset = _find_dataset_for(sources, array, videos)
    shows_ids = array.name == "gt" and dataset is None and "object_ids" not in sources.stored_maps
    has_ids = shows_ids and bool(store.has("object_ids")[np.concatenate(rows)].any())
    return AsideLabels(array, videos, OutputFolder(f"{parent}/{name}"), dataset, has_ids)


def _find_dataset_for(
    sources: OldSources, array: Array, videos: Sequence[DroppedLabels]
) -> Path | None:
    folder = sources.dataset_folder
    if folder is None or not is_imported(folder) or array.name in sources.stored_maps:
        return None
    names = [labels.video for labels in videos]
    if array.name == "gt" and any(map(sources.has_separate_masks, names)):
        return None
    return folder if all((folder / name / "RGB").is_dir() for name in names) else None


def _write_files(
    sources: OldSources, store: Store, aside: AsideLabels, video: str, frames: Sequence[int]
) -> None:
    number = store.video_numbers[video]
    names = store.frames(number)
    richer_array = "object_ids" if aside.has_ids else SOFT_MASKS
    has_richer = store.has(richer_array)[store.rows(number, frames)] & (aside.array.name == "gt")
    folder = f"{sources.name_recording(video)}/{aside.array.folder}"
    for frame, is_richer in zip(frames, has_richer, strict=True):
        stored = get_array(richer_array) if is_richer else aside.array
        try:
            values = store.read(number, frame, stored.name)
        except DataError:  # it is damaged, and so is lost already
            continue
        values = resize_frame(values, store.size(number), stored.role.is_discrete)
        suffix, data = array_files.encode_array(stored, values)
        aside.folder.write(f"{folder}/{names[frame]}{suffix}", data)


def _propose_restoring(sources: OldSources, aside: AsideLabels) -> str:
    array, dataset = aside.array, aside.dataset
    folder = shorten_location(aside.folder.url)
    url = sources.request.url.rstrip("/")
    container = "hdf5" if url.endswith(hdf5_format.SUFFIXES) else None
    options: dict[str, Any] = {"out": shorten_location(url), "container": container}
    if dataset is not None and "://" not in folder:
        if dataset.parent.resolve() != catalogue.data_root(None).resolve():
            options["data"] = dataset.parent
        copy = format_restoring_copy(Path(folder), shorten_path(dataset))
        return f"{copy} && {format_pack_command(dataset.name, **options)}"
    if sources.is_from_arrays:
        values = " (white is True)" if array.role.name == "mask" and not aside.has_ids else ""
        key = "object_ids" if aside.has_ids else array.key
        return f"read these images, and pass their values{values} to write_store as {key}."
    if array.name != "gt" and (names := sources.list_arguments()):
        role = f":{array.role.name}" if array.is_own else ""
        return format_pack_command(*names, maps=[f"{array.key}{role}={folder}"], **options)
    videos = [labels.video for labels in aside.videos]
    if sources.is_decoded and (urls := sources.list_recordings(videos)):
        if sources.has_chosen_reading(videos):
            options["masks_as"] = "objects" if aside.has_ids else "white"
        return format_pack_command(*urls, masks=folder, **options)
    return "copy these files to the place of the originals, and pack again."
