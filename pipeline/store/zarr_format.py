"""zarr stores: writing their metadata and tables with zarr, and loading them without it.

The attributes of the root say all that the reader has to know; the rest of the metadata is for
other programs. Opening reads zarr.json, and then all tables in parallel.
"""

import json
import warnings
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

import numpy as np

from vsodpipe.arrays import get_array
from vsodpipe.errors import DataError
from vsodpipe.io.files import summarise_error
from vsodpipe.store import schema, shards
from vsodpipe.store.fetch import Files

if TYPE_CHECKING:
    from zarr.abc.buffer import Buffer

METADATA_FILE = "zarr.json"
"""The file with the attributes of a store."""


def name_shard_file(array: str, number: int) -> str:
    """Return the file name of a shard; `array` includes the path of its group."""
    inner = len(get_array(array.rsplit("/", 1)[-1]).role.dimensions)
    return f"{array}/c/{number}{'/0' * inner}"


def encode_metadata_files(
    attributes: dict[str, Any], tables: schema.Tables
) -> list[tuple[str, bytes]]:
    """Return all files of a store except its shards, in writing order.

    The root's zarr.json comes last and completes the store.
    """
    import zarr
    from zarr.codecs import Crc32cCodec

    about = schema.check_attributes(attributes, "pack")
    files: dict[str, Buffer] = {}
    root = zarr.create_group(zarr.storage.MemoryStore(files), attributes=attributes)
    for group in about.groups:
        if group.path:
            root.create_group(group.path)
        for array in about.arrays:
            role = get_array(array).role
            shape = role.shape(group.size)
            root.create_array(
                group.named(array),
                shape=(group.frames, *shape),
                chunks=(1, *shape),
                shards=(group.shard, *shape),
                dtype=role.dtype,
                **_choose_codecs(schema.codec(array, about.compression, "zarr"), about),
                dimension_names=("frame", *role.dimensions),
                attributes=schema.array_attributes(array, attributes["flow_vectors"]),
            )
    for name in schema.table_names(about):
        table = root.create_array(
            name,
            shape=tables[name].shape,
            chunks=tables[name].shape,
            dtype=tables[name].dtype,
            compressors=Crc32cCodec(),
            dimension_names=schema.table_kind(name)[1],
            config={"write_empty_chunks": True},
        )
        table[...] = tables[name]
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # not every program reads consolidated metadata
        zarr.consolidate_metadata(root.store)
    last = files.pop("zarr.json")
    return [(name, data.to_bytes()) for name, data in {**files, "zarr.json": last}.items()]


def _choose_codecs(codec: shards.Codec, about: schema.Attributes) -> dict[str, Any]:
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
    attributes = root.get("attributes") if isinstance(root, dict) else None
    about = schema.check_attributes(attributes, files.url)
    pixels = {
        (group.path, array): _index_pixels(array, about, group)
        for group in about.groups
        for array in about.arrays
    }
    return schema.Parts(about, _read_tables(files, about), pixels)


def check_shard_sizes(files: Files, parts: schema.Parts) -> None:
    """Raise DataError if a shard of a local store is missing or has the wrong size."""
    for pixels in parts.pixels.values() if files.is_local else ():
        for name, size in zip(pixels.files, pixels.sizes, strict=True):
            if files.size(name) != size and (actual := files.size(name, fresh=True)) != size:
                reason = "missing" if actual is None else f"expected {size} bytes, got {actual}"
                raise shards.corruption_error(files.path(name), reason)


def _index_pixels(
    array: str, about: schema.Attributes, group: schema.SizeGroup
) -> schema.PixelArray:
    """Return the shards of a pixel array."""
    role = get_array(array).role
    sizes = group.bytes[array]
    folder, _, inner = name_shard_file(group.named(array), 0).rpartition("/c/0")
    names = [f"{folder}/c/{number}{inner}" for number in range(group.shards)]
    codec = schema.codec(array, about.compression, "zarr")
    return schema.PixelArray(
        codec, role.dtype, role.shape(group.size), group.shard, names, sizes, {}
    )


def _read_tables(files: Files, about: schema.Attributes) -> schema.Tables:
    """Return the tables; each is one chunk with a checksum at its end."""
    names = schema.table_names(about)
    chunks = [f"{name}/c{'/0' * len(schema.table_kind(name)[1])}" for name in names]
    tables = {}
    for name, chunk, data in zip(names, chunks, files.read_whole(chunks), strict=True):
        body = data[: -shards.CRC_BYTES]
        crc = data[-shards.CRC_BYTES :]
        if shards.crc32c(body) != int.from_bytes(crc, "little"):
            raise shards.corruption_error(files.path(chunk), "checksum mismatch")
        dtype = np.dtype(schema.table_kind(name)[0]).newbyteorder("<")
        try:
            tables[name] = about.table(name, np.frombuffer(body, dtype))
        except ValueError as error:
            raise shards.corruption_error(files.path(chunk), f"got {len(data)} bytes") from error
    return tables
