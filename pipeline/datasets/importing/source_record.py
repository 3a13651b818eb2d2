"""Record the state of an imported dataset's source files, to tell later when they have changed.

`scan_and_record` records whole folders, and `record_source_files` single files. `list_changed`
compares the record with the disk. It serves the sources that the plan of an update cannot read
cheaply: downloads of benchmarks, archives, and the exports of labelling tools.

For each source folder, the record has a hash of the file names, and digests of the files that were
converted. Linked files need no digest, because the dataset shows their current content. A pattern
is recorded like a folder that holds its matches. A missing folder is not a change, since datasets
are copied to other machines.
"""

import hashlib
import json
import os
import re
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from pydantic import BaseModel, TypeAdapter

from vsodpipe import record_files
from vsodpipe.datasets import source_paths
from vsodpipe.datasets.discovery import patterns
from vsodpipe.errors import DataError
from vsodpipe.io import archive, images
from vsodpipe.io.files import name_in_project, read_bytes, write_bytes
from vsodpipe.io.fingerprints import compute_digests, read_time_stamp

_SUFFIXES = tuple(
    images.IMAGE_SUFFIXES | images.VIDEO_SUFFIXES | {".json", ".xml", ".txt", ".npy", ".npz"}
)
_OUTPUT_FOLDERS = ("manifests", "runs")
"""Folders of the project that may lie below a source."""
_FLOW_FOLDER = re.compile(r"(^|_)FLOW(_(BACKWARD|COLOUR|FLO|KITTI|OCCLUSION|RAW))*$")
"""Matches the folders that `flow` writes, such as `FLOW_RAW` and `cat.mp4_FLOW`."""


class _FolderState(BaseModel):
    """The state of one source folder at the time of the import."""

    names: str | None = None
    """A hash of the file names; None if the user named only some files of the folder."""
    digests: dict[str, str] = {}
    """File name -> digest of the content, for converted files."""
    inner: list[str] | None = None
    """The subfolders, if the user named the whole folder. A new subfolder may be a new video."""
    stamps: dict[str, str] = {}
    """Size and time of each video file. While these stay the same, the file is not hashed again."""
    sample: tuple[str, str] | None = None
    """In earlier releases: name and digest of one linked file; see `older_records`."""


_RECORD = TypeAdapter(dict[str, _FolderState])


def scan_and_record(dataset: Path, sources: Iterable[str]) -> None:
    """Record the files at `sources` (files, folders, globs, patterns) in the folder `dataset`."""
    files = []
    listed_folders = []
    subfolders_by_parent = {}
    outputs = {os.path.realpath(path) for path in (dataset.parent, *_OUTPUT_FOLDERS)}
    for source in sources:
        if patterns.is_pattern(source):
            listed_folders.append(Path(source))
        for path in source_paths.expand_to_paths(source):
            if os.path.isfile(path):
                files.append(Path(path))
            for folder, subfolders, _ in os.walk(path):
                subfolders[:] = (
                    n for n in subfolders if not _is_hidden_or_output(Path(folder, n), outputs)
                )
                if subfolders:
                    subfolders_by_parent[Path(folder)] = sorted(subfolders)
                if names := _list_names(Path(folder)):
                    files += (Path(folder, name) for name in names)
                    listed_folders.append(Path(folder))
    record_source_files(
        dataset, files, {folder: hash_names(_list_names(folder)) for folder in listed_folders}
    )
    record = _read_record(dataset)
    for parent, subfolder_names in subfolders_by_parent.items():
        record.setdefault(name_in_project(parent, dataset), _FolderState()).inner = subfolder_names
    _write_record(dataset, record)


def read_samples(dataset: Path) -> dict[Path, str]:
    """Return the path and the digest of one linked file of each source folder."""
    dataset_dir = os.path.realpath(dataset)
    digests = {}
    for folder, entry in _read_record(dataset).items():
        if entry.sample is not None:
            name, digest = entry.sample
            digests[Path(os.path.realpath(os.path.join(dataset_dir, folder, name)))] = digest
    return digests


def read_converted_files(dataset: Path) -> dict[str, str]:
    """Return the path and the recorded digest of each source file that has no link to it."""
    dataset_dir = os.path.realpath(dataset)
    return {
        os.path.normpath(os.path.join(dataset_dir, folder, name)): digest
        for folder, entry in _read_record(dataset).items()
        for name, digest in entry.digests.items()
    }


def record_source_files(
    dataset: Path, files: Iterable[Path], name_hashes: Mapping[Path, str]
) -> None:
    """Add source files to the record of a dataset, whose links must already be written.

    Args:
        dataset: The folder of the dataset.
        files: The files that the import has linked or converted.
        name_hashes: Folder -> `hash_names` of its files, for folders that were imported whole.
            Their entries are replaced, whereas those of other folders are extended.
    """
    link_targets = _list_link_targets(dataset)
    converted_files = [f for f in files if os.path.realpath(f) not in link_targets and f.is_file()]
    new_entries = {folder: _FolderState(names=digest) for folder, digest in name_hashes.items()}
    for file in converted_files:
        if file.suffix.lower() in images.VIDEO_SUFFIXES:
            entry = new_entries.setdefault(file.parent, _FolderState())
            entry.stamps[file.name] = str(read_time_stamp(str(file)))
    for file, digest in zip(converted_files, compute_digests(converted_files), strict=True):
        new_entries.setdefault(file.parent, _FolderState()).digests[file.name] = digest
    record = _read_record(dataset)
    for folder, entry in new_entries.items():
        name = name_in_project(folder, dataset)
        if entry.names is None and name in record:
            record[name].digests |= entry.digests
            record[name].stamps |= entry.stamps
        else:
            record[name] = entry
    _write_record(dataset, record)


def _list_link_targets(dataset: Path) -> set[str]:
    """Return the real paths of the files that the links in a dataset point to."""
    targets = set()
    for folder, _, names in os.walk(dataset):
        for name in names:
            path = os.path.join(folder, name)
            if os.path.islink(path):
                targets.add(os.path.realpath(path))
    return targets


def list_changed(dataset: Path) -> list[Path]:
    """Return the source folders that are new or have other file names, and the changed files."""
    dataset_dir = os.path.realpath(dataset)
    changed = []
    recorded_digests: dict[str, str] = {}
    for name, entry in _read_record(dataset).items():
        folder = os.path.normpath(os.path.join(dataset_dir, name))
        names = _list_names(folder) if entry.names is not None else []
        if names and hash_names(names) != entry.names:
            changed.append(Path(folder))
        if entry.inner is not None:
            changed += _list_new_folders(Path(folder), entry.inner, dataset)
        recorded_digests |= _select_files_to_hash(os.path.join(folder, ""), entry)
    pairs = zip(recorded_digests.items(), compute_digests(recorded_digests), strict=True)
    return changed + [Path(file) for (file, recorded), digest in pairs if digest != recorded]


def _select_files_to_hash(prefix: str, entry: _FolderState) -> dict[str, str]:
    """Return path -> recorded digest for the files of a folder that must be hashed again.

    `prefix` is the folder with a final separator. Unreadable files are skipped, and so are videos
    with an unchanged stamp.
    """
    return {
        prefix + name: entry.digests[name]
        for name in entry.digests
        if (name not in entry.stamps or read_time_stamp(prefix + name) != entry.stamps[name])
        and os.access(prefix + name, os.R_OK)
    }


def _list_new_folders(parent: Path, recorded_names: Collection[str], dataset: Path) -> list[Path]:
    """Return the unrecorded subfolders of `parent` that have files to import."""
    outputs = {os.path.realpath(path) for path in (dataset.parent, *_OUTPUT_FOLDERS)}
    _, subfolders, _ = next(os.walk(parent), ("", [], []))
    new_folders = (parent / name for name in sorted(set(subfolders) - set(recorded_names)))
    return [
        folder
        for folder in new_folders
        if not _is_hidden_or_output(folder, outputs)
        and any(_list_names(Path(subfolder)) for subfolder, _, _ in os.walk(folder))
    ]


def _read_record(dataset: Path) -> dict[str, _FolderState]:
    """Return the record by folder; empty if the file is missing or damaged."""
    with suppress(DataError, ValueError, RecursionError):
        return _RECORD.validate_python(
            json.loads(read_bytes(dataset / record_files.IMPORT_SOURCES))
        )
    return {}


def _write_record(dataset: Path, record: dict[str, _FolderState]) -> None:
    values = _RECORD.dump_python(record, exclude_defaults=True)
    write_bytes(dataset / record_files.IMPORT_SOURCES, json.dumps(values).encode())


def _is_hidden_or_output(folder: Path, outputs: set[str]) -> bool:
    """Return whether a folder is hidden, an unpacked archive, a store, flow, or in `outputs`."""
    is_flow = _FLOW_FOLDER.search(folder.name) is not None
    is_output = is_flow or folder.name.endswith((archive.UNPACKED_SUFFIX, ".zarr"))
    return folder.name.startswith(".") or is_output or os.path.realpath(folder) in outputs


def _list_names(folder: Path | str) -> list[str]:
    """Return the names of the importable files in a folder, or the matches of a pattern."""
    if patterns.is_pattern(folder):
        return list(patterns.PathPattern(folder).files.values())
    with suppress(OSError), os.scandir(folder) as entries:
        files = (entry for entry in entries if entry.is_file() and entry.name[0] != ".")
        return sorted(
            f.name
            for f in files
            if f.name.lower().endswith(_SUFFIXES) or archive.is_archive(Path(f))
        )
    return []


def hash_names(names: Iterable[str]) -> str:
    """Return a hash of the `names` of files, whatever their order."""
    text = "/".join(sorted(names))
    return hashlib.sha256(text.encode(errors="surrogateescape")).hexdigest()[:16]
