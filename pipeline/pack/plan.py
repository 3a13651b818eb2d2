"""What `vsodpipe pack` is going to do for one store, and where each setting comes from."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any

from vsodpipe.pack.source import PackSource
from vsodpipe.provenance.pack_options import PackOptions
from vsodpipe.store.settings import FLOW_WORDS, PackSettings, format_size, parse_size

DEFAULT = "default"
SOURCE = "as the source"
STORE = "as the store"
RECIPE = "recipe"
OPTION = "option"
"""Where a setting can come from. Each of these overrides the ones above it."""

Layer = tuple[str, Mapping[str, Any]]
"""One of these, and the settings that it has."""


@dataclass(frozen=True)
class Setting:
    """The value of a setting, and where it comes from."""

    value: Any
    origin: str


@dataclass(frozen=True, kw_only=True)
class PackPlan:
    """The work for one store. Making it has written nothing."""

    source: str
    """What is read, in words."""
    url: str
    settings: Mapping[str, Setting]
    """By the names of the fields of `PackSettings`."""
    flow: str
    """Where the flow comes from, in words; empty if the store gets none."""
    open_source: Callable[[], PackSource[Any]]
    """Computes the flow files that are missing, loads the engine, and returns the source."""
    open_sample: Callable[[], PackSource[Any]] | None = None
    """Returns what a dry run measures instead, as long as flow files are missing."""
    remove: Sequence[str] = ()
    """The videos to take out of the store, as `--remove` names them."""
    notes: Sequence[str] = ()
    warnings: Sequence[str] = ()
    """What the store will not keep."""
    manifest: str | None = None
    """What a training takes to read the store; None if the store gets a manifest of its own."""
    weight: float | None = None
    """The sampling weight of the dataset in its manifest, which a store does not keep."""
    root: Path | None = None
    """As in `PackRequest`, and so is the next."""
    is_disposable: bool = False
    is_engine_new: bool = False
    """Whether the engine's options are still free: no flow exists that they have to match."""

    def format_lines(self) -> list[str]:
        """Return the plan for people."""
        shown = {
            key: f"{_format_setting(key, setting.value)} ({setting.origin})"
            for key, setting in self.settings.items()
            if key == "size" or (setting.value and key != "container")
        }
        flow = shown.pop("flow")
        lines = [f"plan: {self.source} to {self.url}; {', '.join(shown.values())}"]
        return lines + ([f"plan: {flow}, {self.flow}"] if self.flow else [])

    def as_record(self) -> dict[str, Any]:
        """Return the plan as JSON values."""
        settings = {key: vars(setting) for key, setting in self.settings.items()}
        return {"source": self.source, "store": self.url, "settings": settings, "flow": self.flow}


def _format_setting(key: str, value: Any) -> str:
    if key == "flow":
        return "flow images and vectors" if value == "both" else f"flow {FLOW_WORDS[value]}"
    name = key.replace("_", " ")
    return name if value is True else f"{name} {format_size(value) if key == 'size' else value}"


def merge_layers(layers: Iterable[Layer]) -> dict[str, Setting]:
    """Return each setting from the last of the `layers` that has it."""
    return {
        key: Setting(value, origin) for origin, values in layers for key, value in values.items()
    }


def list_values(settings: Mapping[str, Setting]) -> dict[str, Any]:
    """Return the values of settings, as `PackSettings` takes them."""
    return {key: setting.value for key, setting in settings.items()}


def list_stored(settings: PackSettings, keys: Iterable[str] | None = None) -> dict[str, Any]:
    """Return the settings that a store passes on; of `keys`, those that it has."""
    keys = keys or (key.name for key in fields(PackSettings) if key.name != "container")
    return {key: getattr(settings, key) for key in keys if hasattr(settings, key)}


def list_given(options: PackOptions) -> dict[str, Any]:
    """Return the settings that the user has given. Raises UsageError for an invalid size."""
    values: dict[str, Any] = {
        "container": options.container,
        "compression": options.compression,
        "flow": options.stored_flow,
        "flow_error": options.flow_error,
        "occlusion": options.occlusion or None,
    }
    values = {key: value for key, value in values.items() if value is not None}
    if options.size is not None:
        values["size"] = parse_size(options.size)
    if options.direction is not None:
        values["direction"] = None if options.direction == "forward" else options.direction
    if options.stride is not None or options.fps is not None:
        values |= {"stride": None if options.stride == 1 else options.stride, "fps": options.fps}
    return values
