"""What an imported dataset remembers of its sources, to tell when they have changed.

A linked file needs no digest, as the dataset shows its present content. So the record has the
digests of the files that were converted, and the names of the files in their folders. A folder that
is gone is no change, unless the dataset links to it: datasets are made to travel. A pattern is
recorded like a folder that has its matches.
"""

import glob
import hashlib
import json
import os
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from pydantic import BaseModel, TypeAdapter, ValidationError

from vsodpipe.datasets.discovery import patterns
from vsodpipe.errors import DataError
from vsodpipe.io import archive, images
from vsodpipe.io.files import name_in_project, read_bytes, write_bytes
from vsodpipe.io.fingerprints import compute_digests, read_time_stamp
from vsodpipe.runtime.time_limit import NO_LIMIT, TimeLimit

FILE = ".sources.json"
"""File in the folder of a dataset."""
_SUFFIXES = tuple(
    images.IMAGE_SUFFIXES | images.VIDEO_SUFFIXES | {".json", ".xml", ".txt", ".npy", ".npz"}
)
_OUTPUT_FOLDERS = ("manifests", "runs")
"""Folders of the project that may lie below a source."""


class _Folder(BaseModel):
    names: str | None = None
    """A hash of the names of its files; None if only some of them were named."""
    digests: dict[str, str] = {}
    inner: list[str] | None = None
    """Its folders, if it was named and has any; a further one may be a new video."""
    stamps: dict[str, str] = {}
    """Size and time of its video files, which are not read again while they keep these."""
    sample: tuple[str, str] | None = None
    """Name and digest of one linked file, by which the folder is recognised after a renaming."""


_RECORD = TypeAdapter(dict[str, _Folder])


def record_places(dataset: Path, places: Iterable[str]) -> None:
    """Remember the files at `places`, which are files, folders, globs and patterns."""
    files = []
    listed = []
    parents = {}
    outputs = {os.path.realpath(path) for path in (dataset.parent, *_OUTPUT_FOLDERS)}
    for place in places:
        if patterns.is_pattern(place):
            listed.append(Path(place))
        for path in _expand(place):
            if os.path.isfile(path):
                files.append(Path(path))
            for folder, inner, _ in os.walk(path):
                inner[:] = (n for n in inner if not _is_left_out(Path(folder, n), outputs))
                if inner:
                    parents[Path(folder)] = sorted(inner)
                if names := _list_names(Path(folder)):
                    files += (Path(folder, name) for name in names)
                    listed.append(Path(folder))
    record_files(dataset, files, {folder: hash_names(_list_names(folder)) for folder in listed})
    record = _read_record(dataset)
    for parent, own in parents.items():
        record.setdefault(name_in_project(parent, dataset), _Folder()).inner = own
    _write_record(dataset, record)


def exists(source: str) -> bool:
    """Return whether a file or folder is there, or a glob or a pattern has a match."""
    return bool(_expand(source))


def _expand(source: str) -> list[str]:
    if patterns.is_pattern(source):
        return list(patterns.PathPattern(source).files)
    return [source] if os.path.exists(source) else glob.glob(source, recursive=True)


def read_samples(dataset: Path) -> dict[Path, str]:
    """Return the path and the digest of one linked file of each source folder."""
    start = os.path.realpath(dataset)
    return {
        Path(os.path.realpath(os.path.join(start, folder, entry.sample[0]))): entry.sample[1]
        for folder, entry in _read_record(dataset).items()
        if entry.sample is not None
    }


def record_files(dataset: Path, files: Iterable[Path], names: Mapping[Path, str]) -> None:
    """Remember source `files`, and the hashes of the `names` in folders, besides the others."""
    linked = {
        os.path.realpath(path)
        for folder, _, own in os.walk(dataset)
        for name in own
        if os.path.islink(path := os.path.join(folder, name))
    }
    converted = []
    samples: dict[Path, Path] = {}
    for file in files:
        if os.path.realpath(file) in linked:
            samples.setdefault(file.parent, file)
        elif file.is_file():
            converted.append(file)
    fresh = {folder: _Folder(names=digest) for folder, digest in names.items()}
    for file, digest in zip(samples.values(), compute_digests([*samples.values()]), strict=True):
        fresh.setdefault(file.parent, _Folder()).sample = file.name, digest
    for file in (file for file in converted if file.suffix.lower() in images.VIDEO_SUFFIXES):
        fresh.setdefault(file.parent, _Folder()).stamps[file.name] = str(read_time_stamp(str(file)))
    for file, digest in zip(converted, compute_digests(converted), strict=True):
        fresh.setdefault(file.parent, _Folder()).digests[file.name] = digest
    record = _read_record(dataset)
    for folder, entry in fresh.items():
        name = name_in_project(folder, dataset)
        if entry.names is None and name in record:
            record[name].digests |= entry.digests
            record[name].stamps |= entry.stamps
            record[name].sample = entry.sample or record[name].sample
        else:
            record[name] = entry
    _write_record(dataset, record)


def forget_patterns(dataset: Path, kept: Iterable[str]) -> None:
    """Forget the patterns that are not among the `kept` paths, as later ones have replaced them."""
    names = {name_in_project(path, dataset) for path in kept}
    record = _read_record(dataset)
    start = os.path.realpath(dataset)
    dropped = {n for n in record.keys() - names if patterns.is_pattern(os.path.join(start, n))}
    if dropped:
        _write_record(dataset, {name: record[name] for name in record if name not in dropped})


def forget_videos(
    dataset: Path, videos: Collection[str], dropped: Iterable[str], kept: Iterable[str]
) -> None:
    """Forget the sources of removed `videos`, so that changes of them are not reported.

    These are the files and folders with their names, and the places that are `dropped` but not
    `kept`.
    """
    old, places = ([Path(os.path.realpath(path)) for path in paths] for paths in (dropped, kept))

    def is_forgotten(path: Path) -> bool:
        inner = [path.relative_to(place) for place in places if path.is_relative_to(place)]
        if not inner:
            return any(map(path.is_relative_to, old))
        return all({*own.parts, own.stem}.intersection(videos) for own in inner)

    record = {}
    for name, entry in _read_record(dataset).items():
        folder = Path(os.path.realpath(dataset / name))
        digests = {f: digest for f, digest in entry.digests.items() if not is_forgotten(folder / f)}
        present = _list_names(folder)
        if is_forgotten(folder):
            entry.names = entry.inner = entry.sample = None
        elif entry.names == hash_names({*present, *(entry.digests.keys() - digests.keys())}):
            entry.names = hash_names(present)  # the file of a video was deleted first
        if digests or entry.names or entry.inner or entry.sample:
            stamps = {file: stamp for file, stamp in entry.stamps.items() if file in digests}
            record[name] = entry.model_copy(update={"digests": digests, "stamps": stamps})
    _write_record(dataset, record)


def list_changed(dataset: Path, limit: TimeLimit = NO_LIMIT) -> list[Path]:
    """Return the source files of a dataset that have changed, and folders with other files."""
    start = os.path.realpath(dataset)
    entries = _load_entries(dataset)  # validating them all may take seconds
    folders = []
    files: list[Path] = []
    for part in limit.split(list(entries), "source folders"):
        digests: dict[str, str] = {}
        for name, entry in _validate_entries({name: entries[name] for name in part}).items():
            folder = os.path.normpath(os.path.join(start, name))
            names = _list_names(folder) if entry.names is not None else []
            if names and hash_names(names) != entry.names:
                folders.append(Path(folder))
            if entry.inner is not None:
                folders += _list_new_folders(Path(folder), entry.inner, dataset)
            digests |= _list_suspects(os.path.join(folder, ""), entry, limit)
        pairs = zip(digests.items(), compute_digests(digests), strict=True)
        files += (Path(file) for (file, recorded), digest in pairs if digest != recorded)
    return folders + files


def _list_suspects(prefix: str, entry: _Folder, limit: TimeLimit) -> dict[str, str]:
    """Return path and digest of the files that are there, except videos that are untouched."""
    return {
        prefix + name: entry.digests[name]
        for names in limit.split(list(entry.digests), "source files")
        for name in names
        if (name not in entry.stamps or read_time_stamp(prefix + name) != entry.stamps[name])
        and os.access(prefix + name, os.R_OK)
    }


def hash_record(dataset: Path) -> str:
    """Return a hash of the recorded names and contents."""
    values = _RECORD.dump_python(_read_record(dataset), exclude={"__all__": {"stamps", "sample"}})
    return hashlib.sha256(json.dumps(values).encode()).hexdigest()[:16]


def _list_new_folders(parent: Path, known: Collection[str], dataset: Path) -> list[Path]:
    """Return the folders in `parent` that are not `known`, and have files to import."""
    outputs = {os.path.realpath(path) for path in (dataset.parent, *_OUTPUT_FOLDERS)}
    _, inner, _ = next(os.walk(parent), ("", [], []))
    new = (parent / name for name in sorted(set(inner) - set(known)))
    return [
        folder
        for folder in new
        if not _is_left_out(folder, outputs)
        and any(_list_names(Path(below)) for below, _, _ in os.walk(folder))
    ]


def _read_record(dataset: Path) -> dict[str, _Folder]:
    """Return the record by folder; earlier versions wrote none."""
    return _validate_entries(_load_entries(dataset))


def _load_entries(dataset: Path) -> dict[str, object]:
    with suppress(DataError, ValueError, TypeError, RecursionError):
        return dict(json.loads(read_bytes(dataset / FILE)))
    return {}


def _validate_entries(entries: dict[str, object]) -> dict[str, _Folder]:
    with suppress(ValidationError):
        return _RECORD.validate_python(entries)
    return {}


def _write_record(dataset: Path, record: dict[str, _Folder]) -> None:
    values = _RECORD.dump_python(record, exclude_defaults=True)
    write_bytes(dataset / FILE, json.dumps(values).encode())


def _is_left_out(folder: Path, outputs: set[str]) -> bool:
    is_ours = folder.name.endswith(("_FILES", ".zarr")) or "FLOW" in folder.name
    return folder.name.startswith(".") or is_ours or os.path.realpath(folder) in outputs


def _list_names(folder: Path | str) -> list[str]:
    """Return the names of the files in a folder that an import may read, or a pattern's."""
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
