"""The attributes of the videos of a store: an optional group that is read only on request.

    video_attributes/video       the names of the videos, as strings
    video_attributes/NAME        bool, int64, float64 or strings
    video_attributes/has_NAME    bool; only if a video has no value

The root lists the columns with a checksum. Values belong to names, so the group stays right if an
earlier version, which leaves it as it is, adds or removes videos.
"""

import struct
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any

import numpy as np
from pydantic import BaseModel, ValidationError, field_validator

from vsodpipe import attribute_names
from vsodpipe.attribute_table import AttributeTable, Kind, Value
from vsodpipe.store import schema, shards

GROUP = "video_attributes"
"""The name of the group, and the key of the metadata that describes it."""
VIDEO = "video"
DTYPES: dict[Kind, str] = {"bool": "bool", "integer": "int64", "float": "float64", "text": "string"}
FILL_VALUES: dict[Kind, Value] = {"bool": False, "integer": -100, "float": float("nan"), "text": ""}
"""What stands in the place of a missing value. PyTorch's cross entropy ignores the class -100."""
_LENGTH = struct.Struct("<I")

Arrays = dict[str, tuple[Kind, Sequence[Any]]]
"""The kind and the values of each array of the group."""


class Description(BaseModel):
    """The entry `GROUP` in the metadata of a store."""

    videos: int
    types: dict[str, Kind]
    crc32c: dict[str, int]
    """The checksum of each array, as `encode_values` gives it."""

    @field_validator("types", "crc32c")
    @classmethod
    def _check_names(cls, values: dict[str, Any]) -> dict[str, Any]:
        if not all(name.isidentifier() for name in values):
            raise ValueError("expected names")
        return values


def read_description(metadata: Mapping[str, Any], url: str) -> Description | None:
    """Return what the root says of the group; None if the store has none. Raises DataError."""
    if not isinstance(values := metadata.get(GROUP), dict) or "crc32c" not in values:
        return None
    try:
        return Description.model_validate(values)
    except ValidationError as error:
        raise schema.corrupt(url, f"invalid {GROUP}") from error


def list_paths(metadata: Mapping[str, Any]) -> list[str]:
    """Return the paths of the group and its arrays; none if the store has no attributes."""
    values = metadata.get(GROUP)
    arrays = values.get("crc32c") if isinstance(values, dict) else None
    return [GROUP, *(f"{GROUP}/{name}" for name in arrays)] if isinstance(arrays, dict) else []


def build_arrays(table: AttributeTable, videos: Sequence[str]) -> Arrays:
    arrays: Arrays = {VIDEO: ("text", videos)} if table else {}
    for name, kind in table.kinds.items():
        values = table.list_values(name, videos)
        arrays[name] = kind, [FILL_VALUES[kind] if value is None else value for value in values]
        if None in values:
            arrays[attribute_names.name_flag(name)] = (
                "bool",
                [value is not None for value in values],
            )
    return arrays


def describe_arrays(table: AttributeTable, arrays: Arrays) -> dict[str, Any]:
    """Return the entries that the metadata gets; none for an empty table."""
    if not table:
        return {}
    checksums = {name: shards.crc32c(encode_values(*array)) for name, array in arrays.items()}
    description = Description(videos=len(arrays[VIDEO][1]), types=table.kinds, crc32c=checksums)
    return {GROUP: description.model_dump()}


def encode_values(kind: Kind, values: Sequence[Any]) -> bytes:
    """Return an array as zarr's codecs `bytes` and `vlen-utf8` write it."""
    if kind != "text":
        return np.asarray(values, np.dtype(DTYPES[kind]).newbyteorder("<")).tobytes()
    texts = [value.encode() for value in values]
    return _LENGTH.pack(len(texts)) + b"".join(_LENGTH.pack(len(text)) + text for text in texts)


def _decode_values(kind: Kind, data: bytes) -> list[Any]:
    if kind != "text":
        return list(np.frombuffer(data, np.dtype(DTYPES[kind]).newbyteorder("<")).tolist())
    texts = []
    end = _LENGTH.size
    while end < len(data):
        start = end + _LENGTH.size
        end = start + _LENGTH.unpack_from(data, end)[0]
        texts.append(data[start:end].decode())
    return texts


def read_table(
    url: str,
    description: Description,
    wanted: Collection[str] | None,
    read_arrays: Callable[[Mapping[str, Kind]], Sequence[bytes]],
) -> AttributeTable:
    """Return the `wanted` columns, by default all. Raises DataError if they are damaged.

    `read_arrays` returns some arrays of the group in the form of `encode_values`.
    """
    kinds = {n: kind for n, kind in description.types.items() if wanted is None or n in wanted}
    if not kinds:
        return AttributeTable()
    flags = [flag for flag in map(attribute_names.name_flag, kinds) if flag in description.crc32c]
    array_kinds: dict[str, Kind] = {VIDEO: "text", **kinds, **dict.fromkeys(flags, "bool")}
    arrays = {}
    for (name, kind), data in zip(array_kinds.items(), read_arrays(array_kinds), strict=True):
        where = f"{url}/{GROUP}/{name}"
        if shards.crc32c(data) != description.crc32c.get(name):
            raise shards.corruption_error(where, "checksum mismatch")
        try:
            arrays[name] = _decode_values(kind, data)
        except (ValueError, struct.error) as error:
            raise shards.corruption_error(where, "invalid values") from error
        if len(arrays[name]) != description.videos:
            raise shards.corruption_error(where, f"expected {description.videos} values")
    table = AttributeTable(kinds)
    for name in kinds:
        has_value = arrays.get(attribute_names.name_flag(name), [True] * description.videos)
        rows = zip(arrays[VIDEO], arrays[name], has_value, strict=True)
        table.columns[name] = {video: value for video, value, is_there in rows if is_there}
    return table
