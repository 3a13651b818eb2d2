"""The dicts that the videos of `write_store` have under the key `attributes`."""

from collections.abc import Mapping
from typing import Any

from vsodpipe import attribute_names
from vsodpipe.attribute_table import KINDS, AttributeRows, Value, format_value
from vsodpipe.datasets.attributes import cells, table_file
from vsodpipe.errors import DataError

KEY = "attributes"
Attributes = Mapping[str, Value | None]


def convert_dict(video: str, given: Any) -> dict[str, Value | None]:
    """Return the attributes of a video as plain values. Raises DataError."""
    prefix = f"video {video}, key {KEY}"
    if not callable(getattr(given, "keys", None)):
        raise DataError(
            f"{prefix}: expected a dict, as in {{'label': 3}}, got {type(given).__name__}."
        )
    values: dict[str, Value | None] = {}
    for name in given.keys():
        cleaned = attribute_names.clean_title(str(name))
        if not isinstance(name, str) or name != cleaned or not name:
            raise DataError(
                f"{prefix}: expected names of letters, digits and _, got {name!r}. Rename it, as "
                f"to {cleaned or 'label'!r}."
            )
        if conflict := attribute_names.find_conflict(name, values):
            raise DataError(
                f"{prefix}: {name} {conflict}. Rename it, as to "
                f"{attribute_names.propose_name(name)!r}."
            )
        try:
            values[name] = cells.convert_object(given[name])
        except ValueError as error:
            raise DataError(f"{prefix}: {name} {error}.") from error
    return values


def convert_mixed_to_text(dicts: Mapping[str, Attributes]) -> dict[str, dict[str, Value | None]]:
    """Return the attributes of several videos, with text for those that have mixed types."""
    names = {name for values in dicts.values() for name in values}
    columns = {name: cells.unify_values([v.get(name) for v in dicts.values()]) for name in names}
    mixed = {name for name, column in columns.items() if isinstance(column, int)}
    return {
        video: {n: format_value(v) if n in mixed and v is not None else v for n, v in row.items()}
        for video, row in dicts.items()
    }


def join_dicts(dicts: Mapping[str, Attributes]) -> AttributeRows:
    """Return the attributes of several videos as columns. Raises DataError for mixed types."""
    videos = list(dicts)
    columns = {}
    for name in dict.fromkeys(name for values in dicts.values() for name in values):
        values = [dicts[video].get(name) for video in videos]
        column = cells.unify_values(values)
        if isinstance(column, int):
            raise DataError(
                f"video {videos[column]}, key {KEY}: {name} is {KINDS[type(values[column])]}, "
                "unlike in the videos before. Give all its values one type, and None for none."
            )
        columns[name] = column
    return table_file.select_rows(columns, {video: n for n, video in enumerate(videos)})
