"""The attribute `packed_from` of a store, which says how the store was made.

    settings    size, compression and so on: a `PackSettings`, or one of its subclasses here
    inputs      fingerprints of the source files, under keys such as `bear/img`
    made        further details, such as `COPY_OF` and `ORIGIN`

The class of the settings tells the kind of source. Use `parse_settings` to read them.
"""

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, Literal

from pydantic import TypeAdapter, ValidationError

from vsodpipe.arrays import sort_names
from vsodpipe.errors import DataError
from vsodpipe.flows.output.formats import FLOW_FORMATS
from vsodpipe.flows.records import record as flow_record
from vsodpipe.io import derived
from vsodpipe.io.output import OutputFolder
from vsodpipe.store import hdf5_format, reader, schema
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import PackSettings
from vsodpipe.store.zarr_format import ROOT

COPY_OF = "copy_of"
"""Key in `packed_from.made`: the fingerprint of the store of which this store is a copy."""
ORIGIN = "origin"
"""Key in `packed_from.made`: the path of the list, manifest or store that was packed."""
MAX_SHARD_FRAMES = 256
"""Maximum frames per shard of decoded videos, whose flow is computed at the native size."""


@dataclass(frozen=True, kw_only=True)
class DecodeSettings(PackSettings):
    """The settings of a store whose videos are decoded, and get their flow on the way."""

    engine: Mapping[str, Any] | None = None
    """Fingerprint of the flow engine; None for a store without flow."""
    occlusion: bool = False
    direction: Literal["both"] | None = None
    """None for forward flow alone."""
    stride: int | None = None
    fps: float | None = None

    @property
    def flow_arrays(self) -> tuple[str, ...]:
        """The arrays that hold the forward flow, if the store has any."""
        vectors = ("flow",) if self.flow != "picture" else ()
        images = ("flow_picture",) if self.flow != "raw" else ()
        return (*vectors, *images)

    @property
    def computed_arrays(self) -> tuple[str, ...]:
        """The arrays that come from decoding a video."""
        if self.engine is None:
            return ("img",)
        backward = ("flow_backward",) if self.direction else ()
        occlusion = ("occlusion",) if self.occlusion else ()
        return sort_names(("img", *self.flow_arrays, *backward, *occlusion))

    @property
    def has_vectors(self) -> bool:
        """Whether the store gets flow vectors."""
        return "flow" in self.computed_arrays

    def as_record(self) -> dict[str, Any]:
        """Return the settings as the store's metadata has them."""
        record = super().as_record()
        record |= {key: getattr(self, key) for key in ("engine", "occlusion", "stride", "fps")}
        if self.direction:
            record["direction"] = self.direction
        return record

    def limit_shard(self, frames: int) -> int:
        """Return the frames per shard, given the number of `frames` that its bytes would allow."""
        return min(MAX_SHARD_FRAMES, frames)

    def describe_flow(self, form: str) -> dict[str, Any] | None:
        """Return the metadata that `vsodpipe flow --format FORM` gives the engine's flow."""
        if self.engine is None:
            return None
        colors = {"colour": "frame"} if FLOW_FORMATS[form].is_flow_image else {}
        pairs = {"direction": "forward", "gap": 1, "tail": "backward"}
        settings = {"version": 1, "engine": dict(self.engine), **pairs, **colors}
        return flow_record.add_fingerprint({**settings, "format": FLOW_FORMATS[form].words})


@dataclass(frozen=True, kw_only=True)
class MemorySettings(DecodeSettings):
    """The settings of a store that `write_store` makes of Python arrays."""

    has_given_flow: bool = False
    """Whether the user passes the flow, in place of an engine."""

    @property
    def has_vectors(self) -> bool:
        """Whether the store gets flow vectors."""
        return "flow" in (self.flow_arrays if self.has_given_flow else self.computed_arrays)

    def as_record(self) -> dict[str, Any]:
        """Return the settings as the store's metadata has them."""
        return super().as_record() | {"has_given_flow": self.has_given_flow}

    def describe_flow(self, form: str) -> dict[str, Any] | None:
        """Return the metadata of the flow in this format; given flow is that of another program."""
        if not self.has_given_flow:
            return super().describe_flow(form)
        colors = {"colour": "frame"} if FLOW_FORMATS[form].is_flow_image else {}
        settings = {"engine": {"engine": "unknown"}, "direction": "forward", "gap": 1, **colors}
        return flow_record.add_fingerprint({**settings, "format": FLOW_FORMATS[form].words})


_MEMORY_SETTINGS = TypeAdapter(MemorySettings)
_FILE_SETTINGS = TypeAdapter(PackSettings)
_DECODE_SETTINGS = TypeAdapter(DecodeSettings)
_SOURCE_DESCRIPTIONS = {
    PackSettings: "the files of a dataset",
    DecodeSettings: "videos that were decoded for it",
    MemorySettings: "the arrays of vsodpipe.write_store",
}


def parse_settings(attributes: Mapping[str, Any], url: str) -> PackSettings:
    """Return the settings of the store at `url`, from its attributes. Raises DataError."""
    try:
        values = attributes["packed_from"]["settings"]
        if "has_given_flow" in values:
            return _MEMORY_SETTINGS.validate_python(values)
        if "engine" in values:
            return _DECODE_SETTINGS.validate_python(values)
        return _FILE_SETTINGS.validate_python(values)
    except (KeyError, TypeError, ValidationError) as error:
        raise DataError(f"{url}: its settings are corrupt. Use --force to replace it.") from error


def has_computed_flow(attributes: Mapping[str, Any]) -> bool:
    """Return whether `pack` computed the flow of a store itself, instead of reading flow files."""
    with suppress(DataError):
        settings = parse_settings(attributes, "")
        return isinstance(settings, DecodeSettings) and settings.engine is not None
    return False


def check_settings(
    name: str, attributes: Mapping[str, Any], dataset: str, settings: PackSettings
) -> None:
    """Raise DataError unless the store `name` was made of `dataset` with `settings`."""
    stored_settings = parse_settings(attributes, name)
    if type(stored_settings) is not type(settings):
        stored_source = _SOURCE_DESCRIPTIONS[type(stored_settings)]
        new_source = _SOURCE_DESCRIPTIONS[type(settings)]
        raise DataError(
            f"{name}: was made with other settings: from {stored_source}, not from {new_source}. "
            "Use --force to replace it, or choose another with --out."
        )
    record = derived.parse_record(attributes["packed_from"], name, "Use --force to replace it.")
    # a store of videos is named after its folder, which may have been renamed
    dataset_name = (
        record.settings.get("dataset") if isinstance(stored_settings, DecodeSettings) else dataset
    )
    record = replace(record, inputs={})
    requested_record = replace(record, settings={"dataset": dataset_name, **settings.as_record()})
    derived.can_reuse_record(name, record, requested_record)


def is_copy(store: Store) -> bool:
    """Return whether a store was packed from another one, and so not from files."""
    record = store.attributes.get("packed_from")
    return isinstance(record, dict) and COPY_OF in (record.get("made") or ())


def read_attributes(url: str) -> dict[str, Any] | None:
    """Return the attributes of a store of any version, None if it is not a store."""
    try:
        if url.endswith(hdf5_format.SUFFIXES):
            return reader.Store(url).attributes
        attributes = json.loads(OutputFolder(url).read(ROOT) or b"")["attributes"]
        return dict(attributes) if attributes["schema"]["name"] == schema.SCHEMA else None
    except (DataError, ValueError, KeyError, TypeError, NotADirectoryError):
        return None
