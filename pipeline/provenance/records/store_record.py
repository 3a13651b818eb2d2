"""The settings and the source of a store, as its record (`store.pack_record`) tells them.

`read_metadata` loads the metadata, and `parse_settings` returns the settings in a class that
depends on the source: `PackSettings` for copied files, `DecodeSettings` for decoded videos, and
`MemorySettings` for Python arrays. `check_settings` refuses an update with other settings.
`has_computed_flow` and `is_copy` answer single questions about the source.
"""

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from inspect import get_annotations
from typing import Any, Literal

from pydantic import TypeAdapter, ValidationError

from vsodpipe.arrays import sort_names
from vsodpipe.datasets.frame_selection import FRAME_OPTIONS, FrameSelection
from vsodpipe.errors import DataError
from vsodpipe.flows.flow_options import FLOW_FORMATS
from vsodpipe.flows.records import record as flow_record
from vsodpipe.io import derived
from vsodpipe.io.output import OutputFolder
from vsodpipe.runtime.option_fields import collect_given
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.store import hdf5_format, pack_record, reader, schema, spare_metadata
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import FLOW_WORDS, PackSettings, format_size
from vsodpipe.store.zarr_format import METADATA_FILE

COPY_OF = "copy_of"
"""Key in `packed_from.made`: the fingerprint of the store of which this store is a copy."""
ORIGIN = "origin"
"""Key in `packed_from.made`: the path of the list, manifest or store that was packed."""
MAX_SHARD_FRAMES = 256
"""Maximum frames per shard of decoded videos, whose flow is computed at the native size."""


@dataclass(frozen=True, kw_only=True)
class DecodeSettings(FrameSelection, PackSettings):
    """The settings of a store for which `pack` decodes videos, and may compute their flow."""

    engine: Mapping[str, Any] | None = None
    """Fingerprint of the flow engine; None for a store without flow."""
    occlusion: bool = False
    """Whether occlusion masks are computed with the flow."""
    direction: Literal["both"] | None = None
    """`both` adds backward flow. The default, forward flow only, is None and is not recorded."""
    cuts: Literal["none"] | None = None
    """`none` turns the detection of cuts off. An update may change it, without `--force`."""

    @property
    def computed_arrays(self) -> tuple[str, ...]:
        """The names of the arrays that `pack` computes from a video: its frames and their flow."""
        if self.engine is None:
            return ("img",)
        backward = ("flow_backward",) if self.direction else ()
        occlusion = ("occlusion",) if self.occlusion else ()
        return sort_names(("img", *self.flow_arrays, *backward, *occlusion))

    @property
    def has_vectors(self) -> bool:
        """Whether the store gets flow vectors."""
        return "flow" in self.computed_arrays

    @property
    def detects_cuts(self) -> bool:
        """See `PackSettings`."""
        return self.cuts is None

    def as_record(self) -> dict[str, Any]:
        """Return the settings as JSON values for `packed_from.settings`."""
        record = super().as_record() | {"engine": self.engine, "occlusion": self.occlusion}
        # The other fields appear only if they are set, so that older stores still fit.
        given = collect_given(self, DecodeSettings)
        return record | self.frame_record | {key: given[key] for key in DECODE_KEYS if key in given}

    def as_shard_record(self) -> dict[str, Any]:
        """Return the settings that all shards depend on. The cuts are in the hash of each video."""
        return {key: value for key, value in self.as_record().items() if key != "cuts"}

    def limit_shard(self, frames: int) -> int:
        """Cap a proposed number of `frames` per shard at `MAX_SHARD_FRAMES`."""
        return min(MAX_SHARD_FRAMES, frames)

    def describe_flow(self, format_name: str) -> dict[str, Any] | None:
        """Return the flow's metadata as `vsodpipe flow` would record it; None without flow.

        `format_name` is a file format of flow, a key of `FLOW_FORMATS`.
        """
        if self.engine is None:
            return None
        settings = {
            "version": 1,
            "engine": dict(self.engine),
            "direction": "forward",
            "gap": 1,  # flow leads to the next frame
            "tail": "backward",  # the last frame has no next one, and uses the previous frame
        }
        return _complete_flow_metadata(settings, format_name)


DECODE_KEYS = (*(key for key in get_annotations(DecodeSettings) if key != "engine"), *FRAME_OPTIONS)
"""The settings that only decoded videos have, such as `stride`. Each has an option of its name."""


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
        """Return the settings as JSON values for `packed_from.settings`."""
        return super().as_record() | {"has_given_flow": self.has_given_flow}

    def describe_flow(self, format_name: str) -> dict[str, Any] | None:
        """Return the flow's metadata. Flow that the user has passed gets the engine `unknown`."""
        if not self.has_given_flow:
            return super().describe_flow(format_name)
        return describe_given_flow(format_name)


def describe_given_flow(format_name: str) -> dict[str, Any]:
    """Return the metadata of the flow that `pack --map` or `write_store` has been given."""
    settings = {"engine": {"engine": "unknown"}, "direction": "forward", "gap": 1}
    return _complete_flow_metadata(settings, format_name)


def _complete_flow_metadata(settings: Mapping[str, Any], format_name: str) -> dict[str, Any]:
    """Return flow `settings` together with their file format and their fingerprint."""
    flow_format = FLOW_FORMATS[format_name]
    metadata = dict(settings)
    if flow_format.is_flow_image:
        metadata["colour"] = "frame"  # the colours are normalised for each frame separately
    metadata["format"] = flow_format.description
    return flow_record.add_fingerprint(metadata)


_MEMORY_SETTINGS = TypeAdapter(MemorySettings)
_FILE_SETTINGS = TypeAdapter(PackSettings)
_DECODE_SETTINGS = TypeAdapter(DecodeSettings)
_SOURCE_DESCRIPTIONS = {
    PackSettings: "the files of a dataset",
    DecodeSettings: "videos that were decoded for it",
    MemorySettings: "the arrays of vsodpipe.write_store",
}


def parse_settings(metadata: Mapping[str, Any], url: str) -> PackSettings:
    """Return the settings of the store at `url`, from its metadata. Raises DataError."""
    values = pack_record.read_record(metadata).settings
    with suppress(ValidationError):
        # The class is not recorded, but each subclass adds a key that its base class lacks.
        if "has_given_flow" in values:
            return _MEMORY_SETTINGS.validate_python(values)
        if "engine" in values:
            return _DECODE_SETTINGS.validate_python(values)
        if values:
            return _FILE_SETTINGS.validate_python(values)
    raise DataError(
        f"{url}: its settings are corrupt. Use {spell_options(force=True)} to replace it."
    )


def read_cuts_setting(metadata: Mapping[str, Any]) -> str | None:
    """Return `none` if a store was packed with `--cuts none`; else None."""
    return pack_record.read_record(metadata).settings.get("cuts")


def has_computed_flow(metadata: Mapping[str, Any]) -> bool:
    """Return whether `pack` computed the flow of a store itself, instead of reading flow files."""
    with suppress(DataError):
        settings = parse_settings(metadata, url="")  # the URL only serves the error message
        return isinstance(settings, DecodeSettings) and settings.engine is not None
    return False


def check_settings(
    name: str, metadata: Mapping[str, Any], dataset: str, settings: PackSettings
) -> None:
    """Raise DataError if an update asks for other settings than the store at `name` has."""
    stored_settings = parse_settings(metadata, name)
    if type(stored_settings) is not type(settings):
        stored_source = _SOURCE_DESCRIPTIONS[type(stored_settings)]
        new_source = _SOURCE_DESCRIPTIONS[type(settings)]
        raise DataError(
            f"{name}: was made with other settings: from {stored_source}, not from {new_source}. "
            "Use --force to replace it, or choose another with --out."
        )
    record = pack_record.require_record(metadata, name)
    requested_settings = {"dataset": dataset, **settings.as_record()}
    if isinstance(stored_settings, DecodeSettings):
        # A store of videos is named after its folder, which may have been renamed: accept any name.
        requested_settings["dataset"] = record.settings.get("dataset")
        requested_settings["cuts"] = stored_settings.cuts  # only videos with cuts are affected
    # No inputs, since an update may change the source files.
    stored_words = {**record.settings, **_spell_values(stored_settings)}
    stored_record = replace(record, settings=stored_words, inputs={})
    requested_record = replace(stored_record, settings=requested_settings | _spell_values(settings))
    # Called only for the DataError that it raises, which lists the settings that differ.
    derived.can_reuse_record(name, stored_record, requested_record)


def _spell_values(settings: PackSettings) -> dict[str, str]:
    """Return the settings that users write in another way than the record does."""
    return {"size": format_size(settings.size), "flow": FLOW_WORDS[settings.flow]}


def list_stored_names(metadata: Mapping[str, Any]) -> list[str]:
    """Return the names of a store's videos; empty if its metadata is corrupt."""
    names = metadata.get("videos")
    return list(map(str, names)) if isinstance(names, list) else []


def is_copy(store: Store) -> bool:
    """Return whether a store was packed from another one, and so not from files."""
    return COPY_OF in store.record.made


def is_packed_from_files(store: Store) -> bool:
    """Return whether an update of a store may read files of the user."""
    return not is_copy(store)


def read_metadata(url: str) -> dict[str, Any] | None:
    """Return the metadata of a store of any version, None if it is not a store.

    Raises DamagedMetadataError if the store has lost its metadata, but has a spare copy.
    """
    root = None
    with suppress(DataError, ValueError, KeyError, TypeError, NotADirectoryError):
        if url.endswith(hdf5_format.SUFFIXES):
            return reader.Store(url).metadata
        root = OutputFolder(url).read(METADATA_FILE)
        metadata = json.loads(root or b"")["attributes"]  # a missing file fails as invalid JSON
        if metadata["schema"]["name"] == schema.SCHEMA:
            return dict(metadata)
    if root is not None:
        spare_metadata.check_metadata(url)
    return None
