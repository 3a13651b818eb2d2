"""Hash the files that a store was packed from, to detect that the store is outdated.

A store's metadata has one hash per video and kind of file, under keys such as `bear/img` and
`bear/gt`. These are its *inputs*. `read_inputs` returns the recorded and the current hashes, which
`differences.py` compares. A *decoded* store was packed by decoding videos, with flow
computed on the way.
"""

from collections.abc import Container, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from itertools import pairwise
from pathlib import Path

import numpy as np

from vsodpipe.arrays import SOFT_MASKS, get_array
from vsodpipe.datasets import array_files, catalogue, given_flow
from vsodpipe.datasets.hints import manifest_commands
from vsodpipe.datasets.lists.videos import is_list
from vsodpipe.datasets.masks import class_values
from vsodpipe.datasets.masks.mask_options import are_values
from vsodpipe.datasets.masks.void_masks import find_void_masks
from vsodpipe.errors import DataError, UsageError
from vsodpipe.flows.foreign import given_vectors
from vsodpipe.flows.records.record import has_fingerprint
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.manifest.schema import Split
from vsodpipe.manifest.source import Source
from vsodpipe.resolve import names, store_inputs
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.resolve.differences import InputHashes, is_decoded
from vsodpipe.resolve.store_inputs import FLOW_KIND, MASK_READING, get_input_kind
from vsodpipe.store import pack_record, view
from vsodpipe.store.reader import Store

Files = dict[str, dict[str, Mapping[str, Path | str]]]
"""Video -> frame -> kind -> its file."""


def read_inputs(store: Store, dataset: Dataset) -> InputHashes:
    """Return the hashes of a dataset's files when `store` was packed, and their hashes now.

    If the dataset is itself a store, its frame checksums are used. If its files are remote or
    deleted, both mappings are empty, so that nothing counts as changed.
    """
    split = dataset.split
    if dataset.is_stored:
        return _read_copied_inputs(store, dataset.store, split)
    if dataset.is_remote or not dataset.is_available():
        return InputHashes({}, {})
    files = list_files(dataset)
    if _has_more_frames(store, files):
        # A hash covers all stored frames of a video, including frames that `split` leaves out.
        all_files = _list_whole_dataset_files(dataset)
        files = {video: all_files.get(video, {}) | frames for video, frames in files.items()}
    file_hashes = fingerprint_files(store, files, split, dataset.root)
    packed_hashes = dict(file_hashes.packed)
    current_hashes = dict(file_hashes.current)

    # How mask values are interpreted, and the settings of the flow, count as inputs too.
    mask_encoding = dataset.mask_encoding
    reading = store_inputs.read_mask_reading(store.metadata)
    if not is_decoded(store):
        current_hashes[MASK_READING] = str(mask_encoding)
        current_hashes[FLOW_KIND] = str((split.flow or {}).get("fingerprint"))
        packed_hashes |= {
            key: _read_recorded_hashes(store).get(key, "") for key in (MASK_READING, FLOW_KIND)
        }
        if has_fingerprint(split.flow, packed_hashes[FLOW_KIND]):
            current_hashes[FLOW_KIND] = packed_hashes[FLOW_KIND]
    elif reading.reading_arguments and (are_values(reading.classes) or not reading.classes):
        packed_hashes[MASK_READING] = reading.describe()
        current_hashes[MASK_READING] = split.chosen_reading.describe()
    elif split.masks is not None and catalogue.is_dataset(Path(dataset.root, store.dataset)):
        # For a decoded store, assume the encoding that is detected in the dataset's folder.
        with suppress(DataError, UsageError):  # a broken video need not be part of `split`
            folder = names.open_source(store.dataset, data=Path(dataset.root))
            packed_hashes[MASK_READING] = str(folder.split(store.dataset).masks)
            current_hashes[MASK_READING] = split.masks
    # Earlier versions stored colour maps in grey. An extra key makes such a store differ.
    for array in dataset.maps.values():
        expected_array = array_files.choose_stored_array(array, _iterate_paths(files, array.kind))
        if array.key in store.maps and expected_array.channels > store.maps[array.key].channels:
            current_hashes[expected_array.name] = "in colour"
    return InputHashes(packed_hashes, current_hashes)


def _has_more_frames(store: Store, files: Files) -> bool:
    """Return whether any video of `files` has more frames in the store."""
    return any(
        len(store.frames(number)) > len(files[video])
        for number, video in enumerate(store.videos)
        if video in files
    )


def _iterate_paths(files: Files, kind: str) -> Iterator[Path | str]:
    for frames in files.values():
        for frame_files in frames.values():
            if path := frame_files.get(kind):
                yield path


def fingerprint_files(store: Store, files: Files, split: Split, root: str) -> InputHashes:
    """Return the recorded and current hashes of the videos that are in both `store` and `files`.

    `split` and the data root `root` are used to find the files of flow vectors.
    """
    packed_hashes = _select_videos(_read_recorded_hashes(store), files)
    # Flow images (the kind "flow") count only if the store was packed from them.
    has_only_vectors = "flow" in store.arrays and "flow_picture" not in store.arrays
    has_own_flow = is_decoded(store) or store_inputs.has_mapped_flow(store.metadata)
    ignored_kinds = ("flow",) if has_only_vectors or has_own_flow else ()
    files_by_input: dict[str, dict[str, Path | str]] = {}
    void = class_values.parse_void(store_inputs.read_mask_reading(store.metadata))
    for video_index, video in enumerate(store.videos):
        if video not in files:
            continue
        for position, frame in enumerate(store.frames(video_index)):
            for kind, path in files[video].get(frame, {}).items():
                if kind not in ignored_kinds:
                    files_by_input.setdefault(f"{video}/{kind}", {})[str(position)] = path
        if void and (masks := files_by_input.pop(f"{video}/gt", None)):
            annotated = store.annotated(video_index)
            left_out = find_void_masks((f for n, f in masks.items() if not annotated[int(n)]), void)
            if labelled := {n: file for n, file in masks.items() if file not in left_out}:
                files_by_input[f"{video}/gt"] = labelled
        if f"{video}/gt" not in packed_hashes and any(store.annotated(video_index)):
            files_by_input.pop(f"{video}/gt", None)  # the stored masks came from `pack --masks`
    if "flow" in store.arrays and not has_own_flow:
        try:
            vectors = store_inputs.find_vectors(split, root)
            for video in vectors.folders:
                for array, vector_files in vectors.index_files(video).items():
                    files_by_input[f"{video}/{get_input_kind(array)}"] = {**vector_files}
        except DataError:  # vectors are large, and often deleted after packing
            kinds = tuple(f"/{get_input_kind(array)}" for array in given_flow.KEYS)
            packed_hashes = {k: v for k, v in packed_hashes.items() if not k.endswith(kinds)}
    hashes = compute_fingerprints(files_by_input.values())
    return InputHashes(packed_hashes, dict(zip(files_by_input, hashes, strict=True)))


def list_dataset_files(dataset: catalogue.DatasetFolder) -> Files:
    """Return the files of a dataset's folder."""
    foreign_flow = given_vectors.index_flow_images(dataset.videos)
    files: Files = {}
    for video in dataset.videos:
        frames = video.frames
        if flow := foreign_flow.get(video.name):
            frames = tuple(replace(frame, flow=flow.get(frame.name)) for frame in frames)
        files[video.name] = {frame.name: frame.files() for frame in frames}
    return files


def list_files(dataset: Dataset) -> Files:
    """Return the files of a dataset of a manifest."""
    return {
        video.name: {
            frame.name: {kind: dataset.locate_file(path) for kind, path in frame.files().items()}
            for frame in video.frames
        }
        for video in dataset.videos
    }


def open_lists(source: Source) -> Iterator[Source]:
    """Open the txt lists that a manifest was made from, as named in its recorded commands.

    Lists that can no longer be read are skipped.
    """
    manifest = source.local_file
    for words in manifest_commands.list_recorded_words(manifest) if manifest else ():
        root_option = next(
            (Path(value) for word, value in pairwise(words) if word == "--root"), None
        )
        for file in filter(is_list, words):
            with suppress(DataError, UsageError):  # commands that name the list report it
                yield names.open_source(file, start=root_option)


def _list_whole_dataset_files(dataset: Dataset) -> Files:
    """Return all files of the folder or txt list that `dataset` is a part of; empty if gone."""
    name = dataset.split.original_name
    with suppress(DataError, UsageError):
        if catalogue.is_dataset(Path(dataset.root, name)):
            return list_dataset_files(catalogue.find(name, Path(dataset.root)))
        for frame_list in open_lists(dataset.source):
            if name in frame_list.names():
                return list_files(Dataset.from_name(frame_list, name))
    return {}


def _read_copied_inputs(store: Store, original: Store, split: Split) -> InputHashes:
    """Return the hashes for a store packed from the store `original`, from frame checksums."""
    video_stops = np.cumsum([len(video.frames) for video in split.videos])
    indices_by_video = np.split(view.locate_frames(original, split), video_stops[:-1])
    current_hashes = {}
    for array in store.arrays:
        if get_array(array).origin == "engine" and store_inputs.has_mapped_flow(store.metadata):
            continue
        if original.name_source(array) not in original.arrays:
            continue
        for video, frame_indices in zip(split.videos, indices_by_video, strict=True):
            if array != SOFT_MASKS and original.has(array)[frame_indices].any():
                digest = store_inputs.hash_stored_frames(original, array, frame_indices)
                current_hashes[f"{video.name}/{get_input_kind(array)}"] = digest
    return InputHashes(
        _select_videos(_read_recorded_hashes(store), {v.name for v in split.videos}), current_hashes
    )


def _read_recorded_hashes(store: Store) -> Mapping[str, str]:
    return pack_record.require_record(store.metadata, store.url).inputs


def _select_videos(inputs: Mapping[str, str], videos: Container[str]) -> dict[str, str]:
    """Keep the hashes whose key `VIDEO/KIND` belongs to one of `videos`."""
    return {name: value for name, value in inputs.items() if name.rpartition("/")[0] in videos}
