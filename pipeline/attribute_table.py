"""`AttributeTable`: the attributes of some videos, by column and by the name of the video."""

import hashlib
import json
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Literal, NamedTuple, Self

from vsodpipe import attribute_names
from vsodpipe.errors import DataError, counted, few

Value = bool | int | float | str
Kind = Literal["bool", "integer", "float", "text"]
KINDS: dict[type, Kind] = {bool: "bool", int: "integer", float: "float", str: "text"}
MAX_COLUMNS = 1000
MAX_INTEGER = 2**63 - 1
MAX_EXACT_INTEGER = 2**53
"""Up to here, a float tells integers apart."""


@dataclass
class AttributeTable:
    """Columns of one kind each. A video without a value has no entry in that column."""

    kinds: dict[str, Kind] = field(default_factory=dict)
    columns: dict[str, dict[str, Value]] = field(default_factory=dict)
    """Attribute -> video -> value."""

    def __bool__(self) -> bool:
        return bool(self.kinds)

    def select_videos(self, videos: Collection[str]) -> Self:
        """Return a copy with all columns, but only the values of these `videos`."""
        wanted = set(videos)
        columns = {
            name: {video: value for video, value in column.items() if video in wanted}
            for name, column in self.columns.items()
        }
        return type(self)(dict(self.kinds), columns)

    def select_columns(self, wanted: Collection[str] | None) -> Self:
        """Return those of the `wanted` columns that it has; all for None."""
        kinds = {n: kind for n, kind in self.kinds.items() if wanted is None or n in wanted}
        return type(self)(kinds, {name: self.columns[name] for name in kinds})

    def drop_empty_columns(self) -> Self:
        return self.select_columns([name for name, column in self.columns.items() if column])

    def sort_columns(self, first: Iterable[str]) -> Self:
        """Return the table with the columns in the order of `first`, and then the others."""
        kinds = {name: self.kinds[name] for name in (*first, *self.kinds) if name in self.kinds}
        return type(self)(kinds, {name: self.columns[name] for name in kinds})

    def list_videos(self) -> set[str]:
        """Return the videos that have any value."""
        return {video for column in self.columns.values() for video in column}

    def list_values(self, name: str, videos: Iterable[str]) -> list[Value | None]:
        """Return the value of each video; None where it has none."""
        return list(map(self.columns.get(name, {}).get, videos))

    def erase(self, columns: Iterable[str], videos: Collection[str]) -> None:
        """Delete values. A column that no video has any longer is deleted too."""
        erased = set(videos)
        for name in [name for name in columns if name in self.kinds]:
            self.columns[name] = {v: x for v, x in self.columns[name].items() if v not in erased}
            if not self.columns[name]:
                del self.kinds[name], self.columns[name]

    def update(self, other: AttributeTable) -> None:
        """Take over the values of `other`. A column gets the kind that holds the values of both."""
        for name, column in other.columns.items():
            kept = {v: x for v, x in self.columns.get(name, {}).items() if v not in column}
            kind = other.kinds[name]
            if kept:
                kind = join_kinds([self.kinds[name], kind]) if column else self.kinds[name]
            self.kinds[name] = kind
            self.columns[name] = {v: convert_value(x, kind) for v, x in (kept | column).items()}

    def hash_column(self, name: str) -> str:
        values = sorted(self.columns.get(name, {}).items())
        return hashlib.sha256(json.dumps(values).encode()).hexdigest()[:16]

    def describe_columns(self) -> str:
        """Return the columns for a message, as in `label (integer), caption (text)`."""
        return few([f"{name} ({kind})" for name, kind in self.kinds.items()], 12)

    def check_names(self, place: str, map_keys: Collection[str] = ()) -> None:
        """Raise DataError if columns from several sources, or a column and a map, share a name."""
        if len(self.kinds) > MAX_COLUMNS:
            raise DataError(
                f"{place}: has {counted(len(self.kinds), 'attribute')}, the limit is "
                f"{MAX_COLUMNS}. Leave some columns out."
            )
        seen: list[str] = []
        for name in self.kinds:
            conflict = attribute_names.find_conflict(name, seen)
            if name.removeprefix(attribute_names.FLAG_PREFIX) in map_keys:
                conflict = "is the key of a map"
            if conflict:
                raise DataError(
                    f"{place}: the attribute {name} {conflict}. Rename it, as to "
                    f"{attribute_names.propose_name(name)}."
                )
            seen.append(name)


class AttributeRows(NamedTuple):
    """What one source says of some `videos`. If one of them has no value, its cell is empty."""

    table: AttributeTable
    videos: Collection[str]

    def write_into(self, target: AttributeTable) -> None:
        """Replace the values of its videos in its columns."""
        target.erase(self.table.kinds, self.videos)
        target.update(self.table)


def join_kinds(kinds: Iterable[Kind]) -> Kind:
    """Return the kind that holds values of all `kinds`."""
    distinct = set(kinds)
    if len(distinct) == 1:
        return distinct.pop()
    return "float" if distinct == {"integer", "float"} else "text"


def convert_value(value: Value, kind: Kind) -> Value:
    """Return a value as one of `kind`, which `join_kinds` has chosen."""
    if kind == "text":
        return format_value(value)
    return float(value) if kind == "float" else value


def format_value(value: Value) -> str:
    """Return a value as the cell of a table."""
    return str(value).lower() if isinstance(value, bool) else str(value)


def unify_kinds(tables: Sequence[AttributeTable], places: Sequence[str]) -> dict[str, Kind]:
    """Return the kind of each column in several datasets. Raises DataError if they disagree."""
    kinds: dict[str, Kind] = {}
    for name in dict.fromkeys(name for table in tables for name in table.kinds):
        pairs = [(t, place) for t, place in zip(tables, places, strict=True) if name in t.kinds]
        filled = [(table, place) for table, place in pairs if table.columns[name]] or pairs[:1]
        place_by_kind = {table.kinds[name]: place for table, place in filled}
        kinds[name] = join_kinds(place_by_kind)
        if kinds[name] == "text" and len(place_by_kind) > 1:
            found = " and ".join(f"{kind} in {place}" for kind, place in place_by_kind.items())
            raise DataError(
                f"the attribute {name} is {found}. Give it one type; the title {name}:text in a "
                "table makes it text."
            )
    return kinds
