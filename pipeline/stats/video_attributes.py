"""The attributes of the videos of several datasets, for expressions, splits and tables."""

from collections.abc import Collection, Sequence
from functools import cached_property

from vsodpipe import attribute_names
from vsodpipe.attribute_table import AttributeTable, Kind, Value, unify_kinds
from vsodpipe.errors import UsageError, unknown
from vsodpipe.resolve.dataset import Dataset


class VideoAttributes:
    """Reads the attributes of `datasets` on first use. Its methods raise DataError.

    A dataset is known by its name, so a part of it has the same attributes.
    """

    def __init__(self, datasets: Sequence[Dataset]) -> None:
        self._datasets = datasets
        self._kinds: dict[str, Kind] = {}

    @cached_property
    def _tables(self) -> dict[str, AttributeTable]:
        return {dataset.name: dataset.read_attributes() for dataset in self._datasets}

    def list_names(self) -> list[str]:
        return list(dict.fromkeys(n for table in self._tables.values() for n in table.kinds))

    def find_kind(self, name: str) -> Kind | None:
        """Return the kind of an attribute or of its `has_NAME`; None if there is no such name."""
        if name not in self.list_names():
            is_flag = name.removeprefix(attribute_names.FLAG_PREFIX) in self.list_names()
            return "bool" if is_flag else None
        if name not in self._kinds:
            tables = [table.select_columns([name]) for table in self._tables.values()]
            self._kinds |= unify_kinds(tables, list(self._tables))
        return self._kinds[name]

    def require_name(self, option: str, name: str) -> None:
        """Raise UsageError unless some dataset has this attribute."""
        if not self.list_names():
            raise UsageError(
                f"{option} {name}: the data has no attributes. Add a table of them with "
                "--attributes of vsodpipe import or pack."
            )
        if self.find_kind(name) is None:
            raise unknown(f"attribute in {option}:", name, self.list_names())

    def get_value(self, name: str, dataset: str, video: str) -> Value | None:
        """Return the value of an attribute or of its `has_NAME`; None if the video has none."""
        columns = self._tables[dataset].columns
        if name in columns or name in self._kinds:
            return columns.get(name, {}).get(video)
        stem = name.removeprefix(attribute_names.FLAG_PREFIX)
        is_flag = stem != name and name not in self.list_names()
        return video in columns.get(stem, {}) if is_flag else None

    def list_values(self, name: str) -> set[Value]:
        """Return all values of an attribute, also those of videos that a selection has left out."""
        return {v for table in self._tables.values() for v in table.columns.get(name, {}).values()}

    def hash_columns(self, names: Collection[str]) -> dict[str, dict[str, str]]:
        """Return the original name of each dataset -> attribute -> a hash of its values."""
        known = self.list_names() if names else []
        stems = [n if n in known else n.removeprefix(attribute_names.FLAG_PREFIX) for n in names]
        return {
            d.split.original_name: {n: self._tables[d.name].hash_column(n) for n in sorted(stems)}
            for d in (self._datasets if names else ())
        }
