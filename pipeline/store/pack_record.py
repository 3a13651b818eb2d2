"""The record of how a store was made, which its root has under the key `packed_from`.

    made_by     the command, or `schema.WRITE_STORE`
    settings    size, compression and so on
    inputs      fingerprints of the source files, under keys such as `bear/img`
    made        further details of the packing, each under the key of the module that writes it

No frame depends on the record, so a store opens without it: `read_record` gives an empty part for
one that is missing or damaged. Code that compares a store with its sources calls `require_record`.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from pydantic import TypeAdapter, ValidationError

from vsodpipe.io import derived
from vsodpipe.store import schema

KEY = "packed_from"


@dataclass(frozen=True)
class PackRecord(derived.Record):
    """The record of a store."""

    @property
    def is_from_arrays(self) -> bool:
        """Whether `write_store` has made the store, so that no command can read its source."""
        return self.made_by == schema.WRITE_STORE

    def has_files(self, kind: str) -> bool:
        """Return whether any video was packed from files of a `kind`, such as `img` or `gt`."""
        return any(key.endswith(f"/{kind}") for key in self.inputs)

    def read_detail[T](self, key: str, detail_type: type[T]) -> T | None:
        """Return the entry `key` of `made`; None if it is missing, or is no `detail_type`."""
        if key not in self.made:
            return None
        try:
            return TypeAdapter(detail_type).validate_python(self.made[key])
        except ValidationError:
            return None


def read_record(metadata: Mapping[str, Any]) -> PackRecord:
    """Return the record in the `metadata` of a store, with empty parts for what it lacks."""
    content = _read_dict(metadata, KEY)
    return PackRecord(
        made_by=str(content.get("made_by", "")),
        settings=_read_dict(content, "settings"),
        inputs=_read_dict(content, "inputs"),
        made=_read_dict(content, "made"),
    )


def require_record(metadata: Mapping[str, Any], url: str) -> PackRecord:
    """Return the record of the store at `url`. Raises DataError if it is missing or damaged."""
    derived.parse_record(metadata.get(KEY), url, schema.REPACK)
    return read_record(metadata)


def _read_dict(values: Mapping[str, Any], key: str) -> dict[str, Any]:
    value = values.get(key)
    return value if isinstance(value, dict) else {}
