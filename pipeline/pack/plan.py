"""`PackPlan`: what `vsodpipe pack` is going to do for one store.

Each setting, such as the size, remembers where its value comes from, so that the plan can show
`size 384x384 (as the store)`. The planner stacks these origins as layers; see `merge_layers`.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any, TypedDict

from vsodpipe.pack.source import PackSource
from vsodpipe.provenance.pack_options import PackOptions
from vsodpipe.store.settings import FLOW_WORDS, PackSettings, format_size, parse_size

DEFAULT = "default"
SOURCE = "as the source"
STORE = "as the store"
RECIPE = "recipe"
OPTION = "option"
"""The origins of a setting, as the plan prints them. Each overrides the origins above it."""

Layer = tuple[str, Mapping[str, Any]]
"""An origin, and the settings that it supplies."""


@dataclass(frozen=True)
class Setting:
    """The value of a setting, and where it comes from."""

    value: Any
    origin: str


class PlanRecord(TypedDict):
    """A `PackPlan` in the output of `vsodpipe pack --json`."""

    source: str
    store: str
    settings: dict[str, dict[str, Any]]
    """The fields of each `Setting`, by the name of the setting."""
    flow: str


@dataclass(frozen=True, kw_only=True)
class PackPlan:
    """The work for one store. Making it has written nothing."""

    source: str
    """What is read, in words."""
    url: str
    settings: Mapping[str, Setting]
    """The settings by their field names in `PackSettings`."""
    flow: str
    """Where the flow comes from, in words; empty if the store gets none."""
    open_source: Callable[[], PackSource[Any]]
    """Computes the flow files that are missing, loads the engine, and returns the source."""
    open_sample: Callable[[], PackSource[Any]] | None = None
    """Replaces `open_source` in a dry run if flow files are missing, so that none are written."""
    remove: Sequence[str] = ()
    """The videos to take out of the store, as `--remove` names them."""
    notes: Sequence[str] = ()
    warnings: Sequence[str] = ()
    """What the store will not keep."""
    manifest: str | None = None
    """The value for `train --manifest`; None if `pack` writes a manifest for the store."""
    weight: float | None = None
    """The sampling weight of the dataset in its manifest, which a store does not keep."""
    root: Path | None = None
    """The data root. A video may be dropped from the store if its files are still there."""
    is_disposable: bool = False
    """Whether the store is only a cache for a training, so that an update may drop videos."""
    is_engine_new: bool = False
    """Whether the engine's options are still free: no flow exists that they have to match."""

    def format_lines(self) -> list[str]:
        """Return the lines that `pack` prints before it starts. Unset settings are left out."""
        descriptions = {
            key: f"{_format_setting(key, setting.value)} ({setting.origin})"
            for key, setting in self.settings.items()
            if key == "size" or (setting.value and key != "container")
        }
        flow = descriptions.pop("flow")
        lines = [f"plan: {self.source} to {self.url}; {', '.join(descriptions.values())}"]
        if self.flow:
            lines.append(f"plan: {flow}, {self.flow}")
        return lines

    def as_record(self) -> PlanRecord:
        """Return the plan as JSON values."""
        settings = {key: vars(setting) for key, setting in self.settings.items()}
        return {"source": self.source, "store": self.url, "settings": settings, "flow": self.flow}


def _format_setting(key: str, value: Any) -> str:
    if key == "flow":
        return "flow images and vectors" if value == "both" else f"flow {FLOW_WORDS[value]}"
    if key == "size":
        return f"size {format_size(value)}"
    name = key.replace("_", " ")
    return name if value is True else f"{name} {value}"


def merge_layers(layers: Iterable[Layer]) -> dict[str, Setting]:
    """Merge layers of settings, where a later layer overrides the earlier ones.

    `[(DEFAULT, {"flow": "picture"}), (OPTION, {"flow": "raw"})]` gives `{"flow": Setting("raw",
    OPTION)}`.
    """
    return {
        key: Setting(value, origin) for origin, values in layers for key, value in values.items()
    }


def strip_origins(settings: Mapping[str, Setting]) -> dict[str, Any]:
    """Return the settings without their origins, as keyword arguments for `PackSettings`."""
    return {key: setting.value for key, setting in settings.items()}


def settings_to_dict(settings: PackSettings, keys: Iterable[str] | None = None) -> dict[str, Any]:
    """Return fields of `settings` as a dict, for a layer.

    `keys` selects the fields. The default is what an update inherits: all fields of `PackSettings`
    except `container`.
    """
    keys = keys or (key.name for key in fields(PackSettings) if key.name != "container")
    return {key: getattr(settings, key) for key in keys if hasattr(settings, key)}


def read_given_settings(options: PackOptions) -> dict[str, Any]:
    """Return the settings that the user has given. Raises UsageError for an invalid size."""
    values: dict[str, Any] = {
        "container": options.container,
        "compression": options.compression,
        "flow": options.stored_flow,
        "flow_error": options.flow_error,
        "occlusion": options.occlusion or None,
    }
    values = {key: value for key, value in values.items() if value is not None}
    # From here on, None is a value that overrides the store's: native size, forward, all frames.
    if options.size is not None:
        values["size"] = parse_size(options.size)
    if options.direction is not None:
        values["direction"] = None if options.direction == "forward" else options.direction
    if options.stride is not None or options.fps is not None:
        values |= {"stride": None if options.stride == 1 else options.stride, "fps": options.fps}
    return values
