"""zarr stores: writing their metadata and tables, and loading them without zarr.

The metadata of the root says all that the reader has to know; that of the arrays is for
other programs. Opening reads zarr.json, and then all tables in parallel.
"""

import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

import numpy as np
from numpy.typing import NDArray

from vsodpipe.arrays import get_array
from vsodpipe.attribute_table import Kind
from vsodpipe.errors import DataError
from vsodpipe.io.files import summarise_error
from vsodpipe.store import optional_tables, schema, shards, video_attributes
from vsodpipe.store.fetch import Files

if TYPE_CHECKING:
    from zarr.abc.buffer import Buffer

METADATA_FILE = "zarr.json"
"""The file with the metadata of a store."""


def name_shard_file(array: str, number: int) -> str:
    """Return the file name of a shard; `array` includes the path of its group."""
    inner = len(get_array(array.rsplit("/", 1)[-1]).role.dimensions)
    return f"{array}/c/{number}{'/0' * inner}"


def encode_metadata_files(
    metadata: dict[str, Any],
    tables: schema.Tables,
    user_nodes: Mapping[str, Any],
    attribute_arrays: video_attributes.Arrays,
) -> list[tuple[str, bytes]]:
    """Return all files of a store except its shards, in writing order.

    The root's zarr.json comes last and completes the store. It also lists the `user_nodes`, the
    metadata of further arrays and groups by path.
    """
    about = schema.parse_metadata(metadata, "pack")
    files: dict[str, bytes] = {}
    for group in about.groups:
        if group.path:
            files[f"{group.path}/{METADATA_FILE}"] = _encode_json(_describe_group({}))
        for array in about.arrays:
            role = get_array(array).role
            shape = role.shape(group.size)
            files[f"{group.named(array)}/{METADATA_FILE}"] = encode_array_metadata(
                shape=(group.frames, *shape),
                chunks=(1, *shape),
                shards=(group.shard, *shape),
                dtype=role.dtype,
                fill_value=shards.UNUSED_FILL_VALUE
                if np.all(tables.get(f"has_{array}", True))
                else 0,
                **_choose_codecs(schema.codec(array, about.compression, "zarr"), about),
                dimension_names=("frame", *role.dimensions),
                attributes=schema.array_metadata(array, metadata["flow_vectors"]),
            )
    for name in schema.compute_table_shapes(about):
        table, dimensions = tables[name], schema.table_kind(name)[1]
        files[f"{name}/{METADATA_FILE}"] = _encode_json(
            _describe_chunk(table.shape, table.dtype.name, dimensions)
        )
        files[_name_table_file(name)] = _encode_table(table)
    files |= _encode_attribute_group(attribute_arrays)
    members = _consolidate_metadata(files, user_nodes)
    files[METADATA_FILE] = _encode_json(_describe_group(metadata, members))
    return list(files.items())


def _encode_attribute_group(arrays: video_attributes.Arrays) -> dict[str, bytes]:
    group = video_attributes.GROUP
    files = {f"{group}/{METADATA_FILE}": _encode_json(_describe_group({}))} if arrays else {}
    for name, (kind, values) in arrays.items():
        dtype = video_attributes.DTYPES[kind]
        node = _describe_chunk((len(values),), dtype, ["video"])
        files[f"{group}/{name}/{METADATA_FILE}"] = _encode_json(node)
        files[f"{group}/{name}/c/0"] = _add_checksum(video_attributes.encode_values(kind, values))
    return files


def list_attribute_files(metadata: Mapping[str, Any]) -> list[str]:
    """Return the files that the attributes of the videos have in a store with this root."""
    paths = video_attributes.list_paths(metadata)
    return [*(f"{path}/{METADATA_FILE}" for path in paths), *(f"{path}/c/0" for path in paths[1:])]


def read_attribute_arrays(files: Files, kinds: Mapping[str, Kind]) -> list[bytes]:
    chunks = files.read_whole([f"{video_attributes.GROUP}/{name}/c/0" for name in kinds])
    return [bytes(chunk[: -shards.CRC_BYTES]) for chunk in chunks]


def encode_array_metadata(**arguments: Any) -> bytes:
    """Return the zarr.json of an array with these arguments of `zarr.create_array`.

    The array is created alone. In a group, zarr would parse the root's metadata for each array,
    which takes quadratic time if the videos have many sizes.
    """
    import zarr

    files: dict[str, Buffer] = {}
    zarr.create_array(zarr.storage.MemoryStore(files), **arguments)
    return files[METADATA_FILE].to_bytes()


def _describe_group(
    metadata: dict[str, Any], members: dict[str, Any] | None = None
) -> dict[str, Any]:
    """Return the metadata of a group; with `members`, it is consolidated."""
    inline = {"kind": "inline", "must_understand": False, "metadata": members}
    consolidated = {} if members is None else {"consolidated_metadata": inline}
    return {"attributes": metadata, "zarr_format": 3, **consolidated, "node_type": "group"}


def _consolidate_metadata(files: dict[str, bytes], user_nodes: Mapping[str, Any]) -> dict[str, Any]:
    """Return the `user_nodes`, and the metadata of all groups and arrays among `files`, by path.

    The paths are sorted by depth and name, because zarr needs siblings to be adjacent.
    """
    members = dict(user_nodes)
    for file, data in files.items():
        path, _, name = file.rpartition("/")
        if name == METADATA_FILE:
            node = json.loads(data)
            members[path] = _describe_group({}, {}) if node["node_type"] == "group" else node
    for path in user_nodes:  # a user's array outlasts the group of a size that has left the store
        if (parent := path.rpartition("/")[0]) and parent not in members:
            members[parent] = _describe_group({}, {})
            files[f"{parent}/{METADATA_FILE}"] = _encode_json(_describe_group({}))
    paths = sorted(members, key=lambda path: (path.count("/"), path.casefold()))
    return {path: members[path] for path in paths}


def _encode_json(metadata: dict[str, Any]) -> bytes:
    return json.dumps(metadata, indent=2).encode()


def _name_table_file(name: str) -> str:
    return f"{name}/c{'/0' * len(schema.table_kind(name)[1])}"


def _describe_chunk(shape: Sequence[int], dtype: str, dimensions: Sequence[str]) -> dict[str, Any]:
    """Return the metadata with which other programs read an array of one chunk with a checksum."""
    serializer: dict[str, Any] = {"name": "vlen-utf8", "configuration": {}}
    if dtype != "string":
        byte_order = {"configuration": {"endian": "little"}} if np.dtype(dtype).itemsize > 1 else {}
        serializer = {"name": "bytes", **byte_order}
    return {
        "shape": shape,
        "data_type": dtype,
        "chunk_grid": {"name": "regular", "configuration": {"chunk_shape": shape}},
        "chunk_key_encoding": {"name": "default", "configuration": {"separator": "/"}},
        "fill_value": "" if dtype == "string" else np.dtype(dtype).type(0).item(),
        "codecs": [serializer, {"name": "crc32c"}],
        "attributes": {},
        "dimension_names": dimensions,
        "zarr_format": 3,
        "node_type": "array",
        "storage_transformers": [],
    }


def is_table(node: Any) -> bool:
    """Return whether the `zarr.json` of an array is exactly what `pack` writes for a table."""
    with suppress(LookupError, TypeError):
        dimensions = node["dimension_names"]
        expected = _describe_chunk(node["shape"], node["data_type"], dimensions)
        return bool(node == expected and dimensions[0] in ("frame", "video"))
    return False


def _encode_table(table: NDArray[Any]) -> bytes:
    """Return the only chunk of a table, as `_read_tables` reads it."""
    return _add_checksum(table.astype(table.dtype.newbyteorder("<"), copy=False).tobytes())


def _add_checksum(body: bytes) -> bytes:
    return body + shards.crc32c(body).to_bytes(shards.CRC_BYTES, "little")


def _choose_codecs(codec: shards.Codec, about: schema.Metadata) -> dict[str, Any]:
    """Return the arguments of zarr for an array with this encoding."""
    from zarr.codecs import BloscCodec

    from vsodpipe.store.jpeg_codec import JpegCodec
    from vsodpipe.store.video_codecs import BoundedFlowCodec, H264Codec

    if codec in shards.JPEG_SETTINGS:
        return {"serializer": JpegCodec(shards.JPEG_SETTINGS[codec][0]), "compressors": None}
    if codec == "raw":
        return {"compressors": None}
    if codec == "h264":
        return {"serializer": H264Codec(), "compressors": None}
    if codec == "bounded-flow":
        assert about.flow_vectors.max_error is not None
        return {"serializer": BoundedFlowCodec(about.flow_vectors.max_error), "compressors": None}
    name, level, is_shuffled = shards.BLOSC_SETTINGS[codec]
    shuffle: Literal["shuffle", "noshuffle"] = "shuffle" if is_shuffled else "noshuffle"
    item_bytes = 2 if is_shuffled else 1
    blosc = BloscCodec(cname=name, clevel=level, shuffle=shuffle, typesize=item_bytes)
    return {"compressors": blosc}


def load(files: Files) -> schema.Parts:
    """Open a zarr store. Raises DataError if it is incomplete, or not what `pack` writes."""
    where = files.path(METADATA_FILE)
    try:
        (data,) = files.read_whole([METADATA_FILE])
    except DataError as error:
        if "://" not in files.url and files.size(METADATA_FILE) is None:
            reason = "it has no zarr.json" if Path(files.url).exists() else "no such folder"
        else:
            reason = str(error).rstrip(".")
        raise DataError(
            f"{files.url}: not a store: {reason}. Make one with vsodpipe pack.", path=files.url
        ) from error
    try:
        root = json.loads(bytes(data))
    except (ValueError, RecursionError) as error:
        raise schema.corrupt(where, f"not JSON, {summarise_error(error)}") from error
    metadata = root.get("attributes") if isinstance(root, dict) else None
    about = schema.parse_metadata(metadata, files.url)
    pixels = {
        (group.path, array): _index_pixels(array, about, group)
        for group in about.groups
        for array in about.arrays
    }
    about, tables = optional_tables.read_fitting_tables(
        files.url, about, partial(_read_tables, files)
    )
    return schema.Parts(about, tables, pixels)


def check_shard_sizes(files: Files, parts: schema.Parts) -> None:
    """Raise DataError if a shard of a local store is missing or has the wrong size."""
    for pixels in parts.pixels.values() if files.is_local else ():
        for name, size in zip(pixels.files, pixels.sizes, strict=True):
            if files.size(name) != size and (actual := files.size(name, fresh=True)) != size:
                reason = "missing" if actual is None else f"expected {size} bytes, got {actual}"
                raise shards.corruption_error(files.path(name), reason)


def _index_pixels(array: str, about: schema.Metadata, group: schema.SizeGroup) -> schema.PixelArray:
    """Return the shards of a pixel array."""
    role = get_array(array).role
    sizes = group.bytes[array]
    folder, _, inner = name_shard_file(group.named(array), 0).rpartition("/c/0")
    names = [f"{folder}/c/{number}{inner}" for number in range(group.shards)]
    codec = schema.codec(array, about.compression, "zarr")
    return schema.PixelArray(
        codec, role.dtype, role.shape(group.size), group.shard, names, sizes, {}
    )


def _read_tables(files: Files, shapes: Mapping[str, list[int]]) -> schema.Tables:
    """Return the tables with these `shapes`; each is one chunk with a checksum at its end."""
    chunks = [_name_table_file(name) for name in shapes]
    tables = {}
    for name, chunk, data in zip(shapes, chunks, files.read_whole(chunks), strict=True):
        body = data[: -shards.CRC_BYTES]
        crc = data[-shards.CRC_BYTES :]
        if shards.crc32c(body) != int.from_bytes(crc, "little"):
            raise shards.corruption_error(files.path(chunk), "checksum mismatch")
        dtype = np.dtype(schema.table_kind(name)[0]).newbyteorder("<")
        try:
            tables[name] = np.frombuffer(body, dtype).reshape(shapes[name])
        except ValueError as error:
            raise shards.corruption_error(files.path(chunk), f"got {len(data)} bytes") from error
    return tables
