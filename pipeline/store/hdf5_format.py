"""HDF5 stores: one file with the same schema, and one frame per chunk.

h5py reads the metadata and the positions of the chunks; frames are then read like those of zarr
shards. As the HDF5 library may crash or hang on a damaged file, each file is first read in a
separate process, `python -m vsodpipe.store.hdf5_format FILE`.
"""

import json
import math
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import cache, partial
from pathlib import Path
from typing import Any

import numpy as np

from vsodpipe.arrays import get_array
from vsodpipe.attribute_table import Kind
from vsodpipe.errors import DataError, VsodpipeError
from vsodpipe.io.files import summarise_error
from vsodpipe.store import optional_tables, schema, shards, video_attributes
from vsodpipe.store.fetch import Files
from vsodpipe.store.zarr_format import name_shard_file

SUFFIXES = (".h5", ".hdf5")
TRIAL_SECONDS = 60
"""CPU time, not counting imports, after which reading the metadata counts as hanging."""
_WINDOWS_CRASH = 0xC0000000
"""The lowest exit code of a crashed process on Windows."""


def assemble(
    target: Path,
    metadata: dict[str, Any],
    tables: schema.Tables,
    attribute_arrays: video_attributes.Arrays,
    folder: Path,
) -> None:
    """Write the file from the shards of a pack in `folder`, copying their encoded frames."""
    import h5py

    about = schema.parse_metadata(metadata, "pack")
    # programs with HDF5 1.14 can read it, too
    with h5py.File(target, "w", libver=("v110", "v114")) as file:
        file.attrs["vsodpipe"] = json.dumps(metadata)
        for name in schema.compute_table_shapes(about):
            dataset = file.create_dataset(name, data=tables[name], track_times=False)
            _label_dimensions(dataset, schema.table_kind(name)[1])
        _write_attribute_group(file, attribute_arrays)
        for group in about.groups:
            for array in about.arrays:
                role = get_array(array).role
                codec = schema.codec(array, about.compression, "hdf5")
                shape = role.shape(group.size)
                dataset = file.create_dataset(
                    group.named(array),
                    shape=(group.frames, *shape),
                    dtype=role.dtype,
                    chunks=(1, *shape),
                    compression=1 if codec == "zlib" else None,
                    fillvalue=0,
                    track_times=False,
                )
                _label_dimensions(dataset, ("frame", *role.dimensions))
                array_metadata = schema.array_metadata(array, metadata["flow_vectors"])
                for key, value in array_metadata.items():
                    dataset.attrs[key] = value
                _copy_chunks(dataset, group, folder)


def replace_attributes(
    path: Path, metadata: dict[str, Any], attribute_arrays: video_attributes.Arrays
) -> None:
    """Give the file other attributes of its videos, and the root `metadata` that lists them."""
    import h5py

    with h5py.File(path, "r+", libver=("v110", "v114")) as file:
        for name in video_attributes.list_paths(json.loads(file.attrs["vsodpipe"]))[1:]:
            file.pop(name, None)
        if video_attributes.GROUP in file and not len(file[video_attributes.GROUP]):
            del file[video_attributes.GROUP]
        file.attrs["vsodpipe"] = json.dumps(metadata)
        _write_attribute_group(file, attribute_arrays)


def _write_attribute_group(file: Any, arrays: video_attributes.Arrays) -> None:
    import h5py

    for name, (kind, values) in arrays.items():
        dtype = h5py.string_dtype() if kind == "text" else video_attributes.DTYPES[kind]
        path = f"{video_attributes.GROUP}/{name}"
        dataset = file.create_dataset(path, data=np.array(values, dtype), track_times=False)
        _label_dimensions(dataset, ["video"])


def read_attribute_arrays(files: Files, kinds: Mapping[str, Kind]) -> list[bytes]:
    """Return some arrays of attributes, as `video_attributes.read_table` takes them."""
    arrays = []
    with _open_file(files) as file:
        for name, kind in kinds.items():
            dataset = _get_dataset(file, f"{video_attributes.GROUP}/{name}", files.url)
            if dataset.chunks is not None or dataset.id.get_storage_size() < dataset.size:
                raise schema.corrupt(files.url, f"unexpected layout of the attribute {name}")
            values = dataset.asstr()[()] if kind == "text" else dataset[()]
            arrays.append(video_attributes.encode_values(kind, values))
    return arrays


def _label_dimensions(dataset: Any, dimensions: Sequence[str]) -> None:
    for number, dimension in enumerate(dimensions):
        dataset.dims[number].label = dimension


def _copy_chunks(dataset: Any, group: schema.SizeGroup, folder: Path) -> None:
    """Copy the encoded frames of an array from its zarr shards in `folder` to HDF5 chunks."""
    length = shards.count_index_bytes(group.shard)
    for number in range(group.shards):
        path = folder / name_shard_file(dataset.name[1:], number)
        data = path.read_bytes()
        index = shards.parse_index(data[-length:], str(path), len(data))
        for row, (start, size) in enumerate(index.tolist()):
            if start != shards.ABSENT:
                offset = (number * group.shard + row, *(0 for _ in dataset.shape[1:]))
                dataset.id.write_direct_chunk(offset, data[start : start + size])


def has_other_content(path: str) -> bool:
    """Return whether a store that opens has datasets or attributes that `assemble` never writes."""
    import h5py

    with h5py.File(path, "r") as file:
        metadata = json.loads(file.attrs["vsodpipe"])
        about = schema.parse_metadata(metadata, path)
        names = {group.named(array) for group in about.groups for array in about.arrays}
        names |= {*schema.compute_table_shapes(about), *(group.path for group in about.groups)}
        names.update(video_attributes.list_paths(metadata))
        other_name = file.visit(lambda name: None if name in names else name)
        return other_name is not None or set(file.attrs) != {"vsodpipe"}


def load(files: Files) -> schema.Parts:
    """Open an HDF5 store. Raises DataError if its layout is not what `pack` writes."""
    if files.is_local and not Path(files.url).is_file():
        raise DataError(
            f"{files.url}: not a store. Make one with vsodpipe pack --format hdf5.", path=files.url
        )
    _probe_in_subprocess(files.url, files.revision.root)
    return _read_metadata(files)


@cache  # exceptions are not cached
def _probe_in_subprocess(url: str, _stamp: str | None) -> None:
    """Read the metadata in a separate process; raise DataError if that crashes or hangs.

    Other errors are left to the main process, which reports them properly.
    """
    call = [sys.executable, "-P", "-m", __name__, url, str(TRIAL_SECONDS)]
    silent = subprocess.DEVNULL
    # without a limit of CPU time, as on Windows, the clock decides
    timeout = None if hasattr(signal, "SIGXCPU") else 10 * TRIAL_SECONDS
    hangs = schema.corrupt(url, "the HDF5 library hangs when reading it")
    try:
        ended = subprocess.run(call, stdin=silent, stdout=silent, stderr=silent, timeout=timeout)
    except subprocess.TimeoutExpired as error:
        raise hangs from error
    if timeout is None and ended.returncode == -signal.SIGXCPU:
        raise hangs
    if not 0 <= ended.returncode < _WINDOWS_CRASH:
        raise schema.corrupt(url, "the HDF5 library crashes when reading it")


def _read_with_limits(url: str, seconds: int) -> None:
    """Read the metadata of a file with limited CPU time and without core dumps."""
    import h5py  # noqa: F401 (a slow import is no fault of the file)

    with suppress(ImportError):  # not on Windows
        import resource

        end = math.ceil(time.process_time()) + seconds
        for limit, most in ((resource.RLIMIT_CPU, end), (resource.RLIMIT_CORE, 0)):
            resource.setrlimit(limit, (most, resource.getrlimit(limit)[1]))
    files = Files(url, None, 0)
    about = _read_metadata(files).about
    if description := video_attributes.read_description(dict(about), url):
        video_attributes.read_table(url, description, None, partial(read_attribute_arrays, files))


def _read_metadata(files: Files) -> schema.Parts:
    """Do the work of `load`, without the test for crashes."""
    with _open_file(files) as file:
        try:
            metadata = json.loads(file.attrs.get("vsodpipe", "null"))
        except (ValueError, TypeError, RecursionError) as error:
            raise schema.corrupt(files.url, "its metadata is not JSON") from error
        if isinstance(metadata, dict) and video_attributes.GROUP not in file:
            metadata.pop(video_attributes.GROUP, None)  # an earlier version has rewritten the file
        about = schema.parse_metadata(metadata, files.url)
        about, tables = optional_tables.read_fitting_tables(
            files.url, about, partial(_read_tables, file, files.url)
        )
        pixels = {
            (group.path, array): _index_pixels(file, array, about, group, files)
            for group in about.groups
            for array in about.arrays
        }
        return schema.Parts(about, tables, pixels)


def _read_tables(file: Any, where: str, shapes: Mapping[str, list[int]]) -> schema.Tables:
    tables = {}
    for name, shape in shapes.items():
        table = _get_dataset(file, name, where)
        if table.dtype != np.dtype(schema.table_kind(name)[0]):
            raise schema.corrupt(where, f"type of {name}")
        if table.chunks is not None or table.id.get_storage_size() != table.nbytes:
            raise schema.corrupt(where, f"unexpected layout of {name}")
        try:
            tables[name] = np.asarray(table[()]).reshape(shape)
        except ValueError as error:
            raise schema.corrupt(where, f"shape of {name}") from error
    return tables


@contextmanager
def _open_file(files: Files) -> Iterator[Any]:
    import h5py

    try:
        with files.open_stream() as raw, h5py.File(raw, "r") as file:
            yield file
    except VsodpipeError:
        raise
    except Exception as error:  # damaged files raise anything in h5py
        raise DataError(
            f"{files.url}: not an HDF5 store ({summarise_error(error)}). {schema.REPACK}"
        ) from error


def _get_dataset(file: Any, name: str, where: str) -> Any:
    """Return an HDF5 dataset. Raises DataError if it is missing or stored outside the file."""
    import h5py

    dataset = file.get(name)
    if not isinstance(dataset, h5py.Dataset):
        raise schema.corrupt(where, f"{name} is missing")
    if dataset.file != file or dataset.external or dataset.is_virtual:
        raise schema.corrupt(where, f"{name} refers to another file")
    return dataset


def _index_pixels(
    file: Any, array: str, about: schema.Metadata, group: schema.SizeGroup, files: Files
) -> schema.PixelArray:
    """Check the layout of a pixel array, and return where each of its frames lies in the file."""
    role = get_array(array).role
    codec = schema.codec(array, about.compression, "hdf5")
    dataset = _get_dataset(file, group.named(array), files.url)
    shape = role.shape(group.size)
    if (
        dataset.shape != (group.frames, *shape)
        or dataset.dtype != np.dtype(role.dtype).newbyteorder("<")
        or dataset.chunks != (1, *shape)
        or dataset.compression != ("gzip" if codec == "zlib" else None)
        or dataset.shuffle
    ):
        raise schema.corrupt(files.url, f"unexpected layout of {array}")
    index = np.full((group.frames, 2), shards.ABSENT, np.uint64)

    def record_chunk(chunk: Any) -> None:
        index[chunk.chunk_offset[0]] = chunk.byte_offset, chunk.size

    dataset.id.chunk_iter(record_chunk)
    return schema.PixelArray(codec, role.dtype, shape, group.frames, [""], [0], {0: index})


if __name__ == "__main__":
    _read_with_limits(sys.argv[1], int(sys.argv[2]))
