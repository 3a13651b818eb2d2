"""Derive the entries of the videos that earlier releases, or a killed command, have imported.

The hashes of their labels are unknown until an import has found the files: see `OlderLabels`.
"""

import os
from collections.abc import Container, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.arrays import get_file_array
from vsodpipe.datasets import given_flow, user_maps
from vsodpipe.datasets.discovery.patterns import is_pattern
from vsodpipe.datasets.importing import import_record, source_record
from vsodpipe.datasets.importing.label_folders import MAP_INPUT
from vsodpipe.datasets.naming import folders, frame_names
from vsodpipe.errors import DataError
from vsodpipe.io import derived
from vsodpipe.io.files import read_json
from vsodpipe.io.fingerprints import combine_digests, compute_digests
from vsodpipe.updates.hashes import hash_digests
from vsodpipe.updates.record import MASKS, VideoEntry

UNKNOWN = "?"
"""The hash of labels that a video has from files which no later import has compared."""


def convert_removed(dataset: Path) -> list[VideoEntry]:
    """Return the videos of `--remove`, which are known by their names and perhaps their content."""
    contents = import_record.read_removed_contents(dataset)
    names = {*contents, *(name for c in import_record.read_calls(dataset) for name in c.removed)}
    return [
        VideoEntry(name, "", contents[name].source if name in contents else "", is_removed=True)
        for name in sorted(names)
    ]


def convert_videos(dataset: Path, names: Sequence[str]) -> list[VideoEntry]:
    """Return the entries of some videos, from the records and links in their folders."""
    if not names:
        return []
    samples = {file.parent: (file, d) for file, d in source_record.read_samples(dataset).items()}
    # In a copy of the project, only these paths lead into the copy.
    converted = source_record.read_converted_files(dataset)
    by_content = {(os.path.basename(file), digest): file for file, digest in converted.items()}
    moved, copied = (_read_paths(dataset, key) for key in ("former_paths", "copied_paths"))
    calls = import_record.read_calls(dataset)
    has_pattern = any(is_pattern(source) for call in calls for source in call.sources)
    map_keys = {user_maps.get_key(text) for call in calls for text in call.maps}

    entries = []
    for name in names:
        rgb_dir = dataset / name / "RGB"
        if inputs := _read_inputs(rgb_dir / record_files.DECODED_FRAMES):
            file, digest = next(iter(inputs.items()))
            if file not in converted:
                file = by_content.get((os.path.basename(file), digest), file)
            folder, file_name = os.path.split(file)
            entry = VideoEntry(name, os.path.join(os.path.realpath(folder), file_name), digest)
        else:
            entry = _convert_frames(rgb_dir, copied.get(name, ""), samples)
        labels = {key: UNKNOWN for key, _ in _list_label_records(dataset / name, map_keys)}
        entries.append(
            replace(entry, labels=labels, has_pattern=has_pattern, is_unchecked=name in moved)
        )
    return entries


def _convert_frames(
    rgb_dir: Path, copied_path: str, samples: Mapping[Path, tuple[Path, str]]
) -> VideoEntry:
    """Return the entry of linked or copied frames. Links may show other frames by now."""
    files = {file.stem: file for file in folders.list_images(rgb_dir)}
    with suppress(DataError):  # the command that reads the frames reports their names
        files = folders.index_frames(rgb_dir)
    link = next(filter(Path.is_symlink, files.values()), None)
    path = os.path.dirname(os.path.realpath(link)) if link else copied_path
    digests: Mapping[str, str] = {}
    with suppress(DataError):  # the links are broken
        digests = dict(zip(files, compute_digests(files.values()), strict=True))
    if link and Path(path) in samples:
        sample, digest = samples[Path(path)]
        if sample.stem in files and digests.get(sample.stem) != digest:
            of_flow = _read_inputs(rgb_dir.parent / "FLOW" / record_files.FLOW)
            digests = of_flow if of_flow.get(sample.stem) == digest else {sample.stem: digest}
    content, images = hash_digests(digests) if digests else ("", {})
    return VideoEntry(rgb_dir.parent.name, path, content, images=images)


def adopt_paths(
    dataset: Path, recorded: Sequence[VideoEntry], found: Sequence[VideoEntry]
) -> list[VideoEntry]:
    """Give entries with no path, or that of a shared folder, the path of their found namesake."""
    by_name = {video.name: video for video in found}
    calls = import_record.read_calls(dataset)
    is_resumed = (dataset / record_files.UNFINISHED_IMPORT).exists()
    imported = {name for call in calls for name in call.videos or ()}
    knows_names = all(call.videos is not None for call in calls)

    def adopt_path(old: VideoEntry) -> VideoEntry:
        new = by_name.get(old.name)
        if new is None or old.path not in ("", os.path.dirname(new.path)):
            return old
        if old.is_removed:  # of a folder, only the digest of one image is known
            return replace(new, is_removed=True) if new.images else replace(old, path=new.path)
        is_imported = old.name in imported or is_resumed or not knows_names
        return replace(old, path=new.path) if old.path or is_imported else old

    return list(map(adopt_path, recorded))


def adopt_skipped_frames(
    dataset: Path, recorded: Sequence[VideoEntry], found: Sequence[VideoEntry]
) -> list[VideoEntry]:
    """Add to the entries of unchanged folders the images that `--stride` has left out."""
    by_path = {video.path: video for video in found}
    calls = import_record.read_calls(dataset)
    strides = {name: call.stride or 1 for call in calls for name in call.videos or ()}

    def adopt_frames(old: VideoEntry) -> VideoEntry:
        new = by_path.get(old.path)
        if new is None or not 0 < len(old.images) < len(new.images):
            return old
        stride = strides.get(old.name) or import_record.read_stride(dataset) or 1
        names = frame_names.subsample_frames(list(new.images), stride)
        is_same = old.images == {name: new.images[name] for name in names}
        return replace(old, content=new.content, images=new.images) if is_same else old

    return list(map(adopt_frames, recorded))


class OlderLabels:
    """Compares the labels that earlier releases have imported with the files that are found."""

    def __init__(self, dataset: Path) -> None:
        self._dataset = dataset
        self._converted = source_record.read_converted_files(dataset)
        self._has_stride = (import_record.read_stride(dataset) or 1) > 1

    def recall_hashes(
        self, old: VideoEntry, new: VideoEntry, files: Mapping[str, Sequence[str]]
    ) -> VideoEntry:
        """Return `old` with the hashes of `new` for the labels that it has got from `files`."""
        labels = dict(old.labels)
        is_in_place = old.path == new.path and not old.is_unchecked
        is_strided = self._has_stride or not old.images.keys() >= new.images.keys()
        for key, inputs in _list_label_records(self._dataset / old.name, labels):
            if labels.get(key) == UNKNOWN and files.get(key):
                present = _fingerprint_digests(compute_digests(files[key]))
                if isinstance(inputs, Path):
                    imported = _recall_map_sources(inputs, files[key], self._converted)
                else:
                    imported = set(inputs.values()) - {combine_digests({})}  # --unlabelled empty
                is_same = imported == present or (is_strided and imported <= present)
                if is_same or (is_in_place and self._are_untouched(files[key])):
                    labels[key] = new.labels[key]
                elif imported & present:  # another hash that shares files
                    labels[key] = f"{UNKNOWN} {new.labels[key]}"
            elif labels.get(key) == UNKNOWN and isinstance(inputs, Path):
                del labels[key]  # the user may have made this folder
        return replace(old, labels=labels)

    def _are_untouched(self, files: Sequence[str]) -> bool:
        """Return whether `files` are as the import has found them, and none beside them is gone.

        This serves a frame with a mask for each object, which has one fingerprint for all of them.
        """
        paths = list(map(os.path.realpath, files))
        if [self._converted.get(path) for path in paths] != compute_digests(paths):
            return False
        return self._reduced_folders.isdisjoint(f for path in paths for f in Path(path).parents[:2])

    @cached_property
    def _reduced_folders(self) -> set[Path]:
        gone = (file for file in self._converted if not os.path.exists(file))
        return {folder for file in gone for folder in Path(file).parents[:2]}


def _recall_map_sources(
    folder: Path, sources: Sequence[str], converted: Mapping[str, str]
) -> set[str]:
    """Return the fingerprints of the files from which a map without a record was imported."""
    paths = map(os.path.realpath, sources)
    if digests := [converted[path] for path in paths if path in converted]:
        return _fingerprint_digests(digests)
    files = (file for file in folder.glob("[!.]*") if file.is_file())
    return _fingerprint_digests(compute_digests(files))


def _fingerprint_digests(digests: Sequence[str]) -> set[str]:
    return {combine_digests({"0": digest}) for digest in digests}


def unlink_changed_labels(video_dir: Path) -> int:
    """Delete and count the links to masks and maps that no longer show what was imported."""
    count = 0
    for record_file in video_dir.glob(f"*/{record_files.CONVERTED_MASKS}"):
        inputs = _read_inputs(record_file)
        for link in filter(Path.is_symlink, folders.list_images(record_file.parent)):
            digests = compute_digests([link]) if link.exists() else []
            if [combine_digests({"0": digest}) for digest in digests] != [inputs.get(link.name)]:
                link.unlink()
                count += 1
    return count


def _list_label_records(
    video_dir: Path, map_keys: Container[str]
) -> Iterator[tuple[str, dict[str, str] | Path]]:
    """Yield the key of each imported label, with file name -> fingerprint of its source.

    The first releases wrote no record for a map, so one of `map_keys` may come with its folder.
    """
    label_folders = {
        MASKS: video_dir / "GT",
        **{key: video_dir / f"FLOW{suffix}" for key, suffix in given_flow.FOLDER_SUFFIXES.items()},
        **{get_file_array(kind).key: path for kind, path in folders.list_map_folders(video_dir)},
    }
    for key, folder in label_folders.items():
        inputs = _read_inputs(folder / record_files.CONVERTED_MASKS)
        if inputs and (key == MASKS or MAP_INPUT in inputs):
            settings = (import_record.MASK_RULE, MAP_INPUT)
            yield key, {k: v for k, v in inputs.items() if k not in settings}
        elif not inputs and key != MASKS and key in map_keys and folder.is_dir():
            if not (folder / record_files.FLOW).exists():  # or else an engine has computed it
                yield key, folder


def _read_inputs(record_file: Path) -> Mapping[str, str]:
    with suppress(DataError):  # the command that needs the record reports it
        if record := derived.read_record(record_file):
            return record.inputs
    return {}


def _read_paths(dataset: Path, key: str) -> dict[str, str]:
    with suppress(DataError, OSError, LookupError, TypeError, AttributeError):
        paths = read_json(dataset / record_files.IMPORT, "")[key]
        start = os.path.realpath(dataset)
        return {name: os.path.normpath(os.path.join(start, paths[name][0])) for name in paths}
    return {}
