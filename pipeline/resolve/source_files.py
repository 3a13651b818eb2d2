"""The fingerprints of what a store was packed from: as its record has them, and as they are now."""

from collections.abc import Container, Iterator, Mapping
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

import numpy as np

from vsodpipe.arrays import SOFT_MASKS
from vsodpipe.datasets import array_files, catalogue
from vsodpipe.datasets.hints import manifest_commands
from vsodpipe.datasets.lists.videos import is_list
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io import derived
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.manifest import current, maps, mask_reading
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.resolve import names, store_inputs
from vsodpipe.resolve.differences import Inputs, is_decoded
from vsodpipe.resolve.store_inputs import FLOW_KIND, MASK_READING, name_input
from vsodpipe.store import filesystem, schema, view
from vsodpipe.store.reader import Store

Files = dict[str, dict[str, Mapping[str, Path | str]]]
"""Video -> frame -> kind -> its file."""


def read_inputs(store: Store, source: Source, split: Split) -> Inputs:
    """Return the inputs of the videos of `split`; none if their files are not on this machine."""
    if source.store is not None:
        return _read_copied_inputs(store, filesystem.open_store(*source.store), split)
    if "://" in source.root or not current.has_local_files(source, split):
        return Inputs({}, {})
    files = list_files(source, split)
    numbers = (n for n, name in enumerate(store.videos) if name in files)
    if any(len(store.frames(n)) > len(files[store.videos[n]]) for n in numbers):
        whole = _list_whole(source, split)  # a fingerprint covers all stored frames of a video
        files = {name: whole.get(name, {}) | own for name, own in files.items()}
    packed, latest = map(dict, fingerprint_files(store, files, split, source.root))
    reading = mask_reading.get_mask_reading(split, source.root)
    if not is_decoded(store):
        latest |= {
            MASK_READING: str(reading),
            FLOW_KIND: str((split.flow or {}).get("fingerprint")),
        }
        packed |= {key: _read_record(store).get(key, "") for key in (MASK_READING, FLOW_KIND)}
    elif split.masks is not None and catalogue.is_dataset(Path(source.root, store.dataset)):
        with suppress(DataError, UsageError):  # it has a bad video, which a part may well lack
            dataset = names.open_source(store.dataset, data=Path(source.root))
            packed[MASK_READING] = str(dataset.split(store.dataset).masks)
            latest[MASK_READING] = split.masks
    for array in maps.list_maps(split, reading).values():
        paths = (own.get(array.kind) for frames in files.values() for own in frames.values())
        wanted = array_files.choose_stored_array(array, filter(None, paths))
        if array.key in store.maps and wanted.channels > store.maps[array.key].channels:
            latest[wanted.name] = "in colour"  # earlier versions stored such images in grey
    return Inputs(packed, latest)


def fingerprint_files(store: Store, files: Files, split: Split, root: str) -> Inputs:
    """Return the inputs of the stored videos among `files`, those of `split` in `root`."""
    recorded = _select_videos(_read_record(store), files)
    has_images = "flow_picture" in store.arrays or "flow" not in store.arrays
    kinds = () if has_images and not is_decoded(store) else ("flow",)
    groups: dict[str, dict[str, Path | str]] = {}
    for number, video in enumerate(store.videos):
        for position, frame in enumerate(store.frames(number) if video in files else ()):
            for kind, path in files[video].get(frame, {}).items():
                if kind not in kinds:
                    groups.setdefault(f"{video}/{kind}", {})[str(position)] = path
        if video in files and f"{video}/gt" not in recorded and any(store.annotated(number)):
            groups.pop(f"{video}/gt", None)  # its masks are those of `pack --masks`
    if "flow" in store.arrays and not is_decoded(store):
        try:
            for video, folder in store_inputs.find_vectors(split, root).folders.items():
                groups[f"{video}/{name_input('flow')}"] = {**store_inputs.list_folder_files(folder)}
        except DataError:  # vectors are large, and often deleted after packing
            recorded = {k: v for k, v in recorded.items() if not k.endswith(name_input("flow"))}
    return Inputs(recorded, dict(zip(groups, compute_fingerprints(groups.values()), strict=True)))


def list_dataset_files(dataset: catalogue.Dataset) -> Files:
    """Return the files of a dataset's folder."""
    return {video.name: {f.name: f.files() for f in video.frames} for video in dataset.videos}


def list_files(source: Source, split: Split) -> Files:
    """Return the files of a dataset of a manifest."""
    return {
        video.name: {
            frame.name: {kind: source.path(path) for kind, path in frame.files().items()}
            for frame in video.frames
        }
        for video in split.videos
    }


def open_lists(source: Source) -> Iterator[Source]:
    """Yield the lists of frames that a local manifest was made of, if they can still be read."""
    commands = manifest_commands.list_commands(source.local_file) if source.local_file else []
    for words in manifest_commands.split_commands(" && ".join(commands)):
        start = next((Path(value) for word, value in pairwise(words) if word == "--root"), None)
        for file in filter(is_list, words):
            with suppress(DataError, UsageError):  # commands that name the list report it
                yield names.open_source(file, start=start)


def _list_whole(source: Source, split: Split) -> Files:
    """Return the files of the folder or list that `split` was selected from, if that is here."""
    with suppress(DataError, UsageError):
        if catalogue.is_dataset(Path(source.root, split.original_name)):
            return list_dataset_files(catalogue.find(split.original_name, Path(source.root)))
        for listed in open_lists(source):
            if split.original_name in listed.names():
                return list_files(listed, listed.split(split.original_name))
    return {}


def _read_copied_inputs(store: Store, root: Store, split: Split) -> Inputs:
    """Return the inputs of a copy of the store `root`, which are checksums of its frames."""
    ends = np.cumsum([len(video.frames) for video in split.videos])
    rows = np.split(view.locate_frames(root, split), ends[:-1])
    latest = {}
    for array in (array for array in store.arrays if root.name_source(array) in root.arrays):
        for video, own in zip(split.videos, rows, strict=True):
            if array != SOFT_MASKS and root.has(array)[own].any():
                digest = store_inputs.hash_stored_frames(root, array, own)
                latest[f"{video.name}/{name_input(array)}"] = digest
    return Inputs(_select_videos(_read_record(store), {v.name for v in split.videos}), latest)


def _read_record(store: Store) -> Mapping[str, str]:
    record = store.attributes.get("packed_from")
    return derived.parse_record(record, store.url, schema.REPACK).inputs


def _select_videos(inputs: Mapping[str, str], videos: Container[str]) -> dict[str, str]:
    return {name: value for name, value in inputs.items() if name.rpartition("/")[0] in videos}
