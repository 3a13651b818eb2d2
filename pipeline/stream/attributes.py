"""The attributes of videos, such as labels and captions, as keys of samples."""

import logging
from collections.abc import Container, Sequence
from dataclasses import dataclass, field
from functools import cache
from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray

from vsodpipe import attribute_names
from vsodpipe.arrays import is_own_key
from vsodpipe.attribute_table import AttributeTable, Kind, unify_kinds
from vsodpipe.errors import UsageError, counted, few, names_of, unknown
from vsodpipe.provenance.outdated import require_current
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.store.reader import Store
from vsodpipe.store.video_attributes import DTYPES, FILL_VALUES
from vsodpipe.stream import arguments
from vsodpipe.stream.reading.readers import Reader
from vsodpipe.stream.reading.store_reader import StoreReader

log = logging.getLogger(__name__)


@dataclass(frozen=True)
class SampleAttributes:
    """The attributes that samples have, with a table for each reader."""

    kinds: dict[str, Kind] = field(default_factory=dict)
    tables: Sequence[AttributeTable] = ()

    @property
    def keys(self) -> tuple[str, ...]:
        """Each attribute with its `has_NAME`."""
        return tuple(key for name in self.kinds for key in (name, attribute_names.name_flag(name)))

    def list_values(self, name: str, videos: Sequence[tuple[int, str]]) -> list[Any]:
        """Return the value of each (reader, video); None where it has none."""
        values = [self.tables[reader].columns.get(name, {}).get(video) for reader, video in videos]
        if self.kinds[name] == "float":  # another dataset may have integers
            return [None if value is None else float(value) for value in values]
        return values

    def build_batch(self, videos: Sequence[tuple[int, str]]) -> dict[str, Any]:
        """Return the `keys` of a batch with a sample of each (reader, video)."""
        batch: dict[str, Any] = {}
        for name, kind in self.kinds.items():
            values = self.list_values(name, videos)
            batch[name] = [FILL_VALUES[kind] if value is None else value for value in values]
            if kind != "text":
                batch[name] = torch.tensor(batch[name], dtype=getattr(torch, DTYPES[kind]))
            batch[attribute_names.name_flag(name)] = torch.tensor(
                [value is not None for value in values]
            )
        return batch

    def warn_of_gaps(self, readers: Sequence[Reader], held_out: Container[tuple[str, str]]) -> None:
        for name, kind in self.kinds.items():
            videos = [
                video
                for reader, table in zip(readers, self.tables, strict=True)
                for video in reader.videos
                if video not in table.columns.get(name, ())
                and (reader.dataset, video) not in held_out
            ]
            if videos:
                _warn_once(
                    f"{name}: is missing for {counted(len(videos), 'video')} ({few(videos, 3)}), "
                    f"whose samples have {FILL_VALUES[kind]!r} in its place, and False in "
                    f"{attribute_names.name_flag(name)}."
                )


def choose_attributes(
    readers: Sequence[Reader], keys: Sequence[str] | None, tuple_names: Sequence[str] | None
) -> tuple[SampleAttributes, Sequence[str] | None]:
    """Return the attributes among the arguments `keys` and `as_tuple`, and the other keys to read.

    Raises UsageError for an unknown name that may be a misspelled attribute.
    """
    if keys is None and tuple_names is None:
        return SampleAttributes(), None
    given = list(tuple_names or ()) if keys is None else names_of("keys", keys, '("img", "gt")')
    candidates = [
        key
        for key in filter(arguments.may_be_attribute, given)
        if not any(
            key.removeprefix(attribute_names.FLAG_PREFIX) in reader.maps for reader in readers
        )
    ]
    attributes = read_attributes(readers, candidates)
    for key in (key for key in candidates if key not in attributes.keys):
        known = read_attributes(readers, None).kinds
        if known or (
            keys is None and not is_own_key(key.removeprefix(attribute_names.FLAG_PREFIX))
        ):
            maps = (name for reader in readers for name in reader.maps)
            raise unknown("key", key, dict.fromkeys((*known, *arguments.KEYS, *maps)))
    others = [key for key in given if key not in attributes.keys]
    if keys is None:
        return attributes, arguments.list_read_keys(others)
    for name in filter(arguments.may_be_attribute, tuple_names or ()):
        if (
            name not in attributes.keys
            and name.removeprefix(attribute_names.FLAG_PREFIX) not in given
        ):
            raise UsageError(f"as_tuple: {name} is not among keys. Add it, or remove keys.")
    return attributes, ["img"] if given and not others else others


def read_attributes(readers: Sequence[Reader], keys: Sequence[str] | None) -> SampleAttributes:
    """Return those of `keys` that are attributes; all for None. Raises DataError.

    A key `has_NAME` stands for NAME.
    """
    if keys is not None and not keys:
        return SampleAttributes()
    wanted = keys and [
        n for key in keys for n in (key, key.removeprefix(attribute_names.FLAG_PREFIX))
    ]
    tables = [_read_table(_get_data(reader), wanted) for reader in readers]
    kinds = unify_kinds(tables, [reader.dataset for reader in readers])
    return SampleAttributes({n: kinds[n] for n in wanted or kinds if n in kinds}, tables)


def _get_data(reader: Reader) -> Dataset | Store:
    return reader.store if isinstance(reader, StoreReader) else reader.origin


def _read_table(data: Dataset | Store, names: Sequence[str] | None) -> AttributeTable:
    if isinstance(data, Dataset) and not data.is_stored:
        return data.read_attributes(names)
    store = data if isinstance(data, Store) else data.store
    return store.open_current().read_attribute_table(names)


def list_attributes(
    readers: Sequence[Reader],
    rows: NDArray[np.int64],
    of_samples: SampleAttributes,
    allow_outdated: bool,
) -> dict[str, list[Any]]:
    """Return the name and all attributes of the video in each row of (reader, video).

    The attributes `of_samples` keep the values that they had when the dataset was created.
    Raises DataError if one of the others is outdated.
    """
    attributes = read_attributes(readers, None)
    if others := attributes.kinds.keys() - of_samples.kinds.keys():
        require_current(map(_get_data, readers), others, _warn_once, allow_outdated=allow_outdated)
    videos = [(index, name) for index, reader in enumerate(readers) for name in reader.videos]
    starts = np.cumsum([0, *(len(reader.videos) for reader in readers)])
    positions = (starts[rows[:, 0]] + rows[:, 1]).tolist()
    columns = {name: attributes.list_values(name, videos) for name in attributes.kinds}
    columns |= {name: of_samples.list_values(name, videos) for name in of_samples.kinds}
    columns = {"video": [f"{readers[index].dataset}/{name}" for index, name in videos], **columns}
    return {name: list(map(values.__getitem__, positions)) for name, values in columns.items()}


@cache
def _warn_once(message: str) -> None:
    log.warning(message)
