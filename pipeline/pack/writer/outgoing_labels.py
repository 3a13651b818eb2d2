"""The *labels* (masks, object IDs and maps) that get no successor in the update of a store.

`list_dropped_labels` compares the store with its planned content, frame by frame. `release_labels`
writes those that may exist nowhere else as image files, at the size of their frames:

    .set-aside/gt-DATE-HASH_STORE/VIDEO/GT/00000.png

`report_labels` follows the commit, and says where they are. `outgoing` does the same for whole
videos.
"""

import os
from collections import Counter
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


class DroppedLabels(NamedTuple):
    """The labels of one video and array without a successor, by the positions of their frames."""

    video: str
    array: str
    lost: Sequence[int]
    """Those that may exist nowhere else."""
    unlabelled_count: int
    """How many of the others belong to frames that stay in the store."""
    has_frames: bool
    """Whether the video stays in the store, with its name and exactly its frames."""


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
        new = by_name.get(name)
        if not new or new.hash_arrays(settings)["img"] != hashes.get("img"):
            new = by_frames.get(hashes.get("img", ""), new)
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
    is_same = old_hashes.get("img") == new_hashes.get("img") and len(old_names) == len(new_names)
    if is_same:
        old_names = new_names  # a pattern may rename frames
    has_frames = is_same and new is not None and new.name == name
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
        yield DroppedLabels(name, array.name, lost, len(unlabelled), has_frames)


class AsideLabels(NamedTuple):
    """The labels that one update sets aside."""

    dropped: Sequence[DroppedLabels]
    folder: OutputFolder
    dataset: Path | None
    """The imported dataset from which the store takes these labels, if there is one."""

    def describe(self) -> str:
        """Return `2 masks (of cat)`. The object IDs and void pixels of a mask count as the mask."""
        masks = {labels.video: labels.lost for labels in self.dropped if labels.array == "gt"}
        counts: Counter[str] = Counter()
        for labels in self.dropped:
            if (
                get_array(labels.array).origin == "objects"
                and masks.get(labels.video) == labels.lost
            ):
                continue
            noun = "mask" if labels.array == "gt" else f"{get_array(labels.array).key} map"
            counts[noun] += len(labels.lost)
        videos = few(list(dict.fromkeys(labels.video for labels in self.dropped)))
        amounts = " and ".join(counted(count, noun) for noun, count in counts.items())
        return f"{amounts} (of {videos})"


def release_labels(
    sources: OldSources, dropped: Sequence[DroppedLabels], reporter: Reporter
) -> AsideLabels | None:
    """Make it safe to drop labels from a store. Raises VsodpipeError if it has to stay as it is."""
    counts = (
        ArrayCount(labels.video, get_array(labels.array).key, deleted=labels.unlabelled_count)
        for labels in dropped
        if get_array(labels.array).key not in sources.request.dropped_keys
    )
    report_losses(counts, reporter)
    if not (dropped := [labels for labels in dropped if labels.lost]):
        return None
    store = sources.store
    checksums = [
        store.checksums(array)[store.rows(store.video_numbers[video], frames)].tolist()
        for video, array, frames, *_ in dropped
    ]
    url = sources.request.url.rstrip("/")
    parent, file_name = os.path.split(url if "://" in url else os.path.abspath(url))
    kind = get_array(dropped[0].array).key
    name = keeping.name_aside(PurePath(file_name).stem, [dropped, checksums], kind)
    aside = AsideLabels(dropped, OutputFolder(f"{parent}/{name}"), _find_dataset(sources, dropped))
    try:
        keeping.prepare_aside_root(parent)
        for labels in dropped:
            _write_files(sources, aside, labels)
    except VsodpipeError as error:
        refusal = VsodpipeError(
            f"{sources.request.url}: stays as it is, since {aside.describe()} may exist nowhere "
            f"else, and cannot be set aside: {error}"
        )
        refusal.exit_code = error.exit_code
        raise refusal from error
    return aside


def report_labels(sources: OldSources, aside: AsideLabels, reporter: Reporter) -> None:
    """Tell the user where labels are set aside, once the store is updated."""
    warning = (
        f"{sources.request.url.rstrip('/')}: sets aside {aside.describe()} that may exist nowhere "
        f"else, in {shorten_location(aside.folder.url)}. Delete that if you do not need them."
    )
    command = _propose_restoring(sources, aside)
    reporter.warn(f"{warning} To restore them: {command}" if command else warning)


def _find_dataset(sources: OldSources, dropped: Sequence[DroppedLabels]) -> Path | None:
    folder = sources.dataset_folder
    if folder is None or not is_imported(folder):
        return None
    for video, array, *_ in dropped:
        is_separate = array in sources.stored_maps or sources.has_separate_masks(video)
        if is_separate or not (folder / video / "RGB").is_dir():
            return None
    return folder


def _write_files(sources: OldSources, aside: AsideLabels, labels: DroppedLabels) -> None:
    store, array = sources.store, get_array(labels.array)
    number = store.video_numbers[labels.video]
    names = store.frames(number)
    rows = store.rows(number, labels.lost)
    # `--masks` reads the object IDs from the masks, whereas a dataset has a folder for them.
    shows_ids = aside.dataset is None and "object_ids" not in sources.stored_maps
    richer_array = "object_ids" if shows_ids and store.has("object_ids")[rows].any() else SOFT_MASKS
    has_richer = store.has(richer_array)[rows] & (array.name == "gt")
    folder = f"{sources.name_recording(labels.video)}/{array.folder}"
    for frame, is_richer in zip(labels.lost, has_richer, strict=True):
        stored = get_array(richer_array) if is_richer else array
        try:
            values = store.read(number, frame, stored.name)
        except DataError:  # it is damaged, and so is lost already
            continue
        values = resize_frame(values, store.size(number), stored.role.is_discrete)
        suffix, data = array_files.encode_array(stored, values)
        aside.folder.write(f"{folder}/{names[frame]}{suffix}", data)


def _propose_restoring(sources: OldSources, aside: AsideLabels) -> str | None:
    """Return the command that brings all labels back through the store's dataset; or None."""
    videos = list(dict.fromkeys(labels.video for labels in aside.dropped))
    folder = shorten_location(aside.folder.url)
    if (dataset := aside.dataset) is None or "://" in folder or sources.has_chosen_reading(videos):
        return None
    if not all(labels.has_frames for labels in aside.dropped):
        return None
    url = sources.request.url.rstrip("/")
    container = "hdf5" if url.endswith(hdf5_format.SUFFIXES) else None
    options: dict[str, Any] = {"out": shorten_location(url), "container": container}
    if dataset.parent.resolve() != catalogue.data_root(None).resolve():
        options["data"] = dataset.parent
    copy = format_restoring_copy(Path(folder), shorten_path(dataset))
    return copy and f"{copy} && {format_pack_command(dataset.name, **options)}"
