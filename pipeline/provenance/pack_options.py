"""The options of `vsodpipe pack` as a record; `vsodpipe pack --help` explains each of them.

The class lies outside `pack`, because readers of stores also use `format_command`, to propose a
`pack` command in their messages.
"""

from collections.abc import Sequence
from dataclasses import dataclass, fields, replace
from pathlib import Path
from typing import Any

from vsodpipe.datasets import catalogue
from vsodpipe.errors import shell
from vsodpipe.flows.engine_options import EngineOptions
from vsodpipe.store.settings import FLOW_WORDS, Container, Flow

_FLAGS = {"container": "--format", "network": "--for", "maps": "--map"}
"""The options whose flags differ from their names."""


@dataclass(frozen=True)
class PackOptions(EngineOptions):
    """What to pack, how, and where. Settings that are not given are those of the store."""

    name: str
    """The first argument: a dataset, manifest, store, video, folder, glob or URL."""
    more: Sequence[str] = ()
    """Further videos, as a shell expands a glob."""
    container: Container = "zarr"
    size: str | None = None
    compression: str | None = None
    flow: str | None = None
    """The form in which flow is stored: `images` (or `picture`), `vectors` (`raw`), `both`."""
    flow_error: float | None = None
    network: str | None = None
    """`--for`: the network whose training the store is for."""
    stage: str | None = None
    out: str | None = None
    remove: Sequence[str] = ()
    occlusion: bool = False
    direction: str | None = None
    masks: str | None = None
    masks_as: str | None = None
    maps: Sequence[str] = ()
    stride: int | None = None
    fps: float | None = None
    skip_bad: bool = False
    dry_run: bool = False
    cluster: str | None = None
    device: str = "auto"
    data: Path | None = None
    """The data root; None for the default."""
    force: bool = False
    unlabelled: str | None = None
    """What a frame without a mask file means; `empty` gives it an empty mask."""

    @property
    def names(self) -> tuple[str, ...]:
        """All datasets, files, folders, globs and URLs that were named."""
        return self.name, *self.more

    @property
    def stored_flow(self) -> Flow | None:
        """`--flow` in the spelling of a store's settings, as `raw` for `vectors`; None if unset."""
        for stored_name, option_name in FLOW_WORDS.items():
            if self.flow in (stored_name, option_name):
                return stored_name
        return None

    @property
    def is_dataset(self) -> bool:
        """Whether one dataset of the data root is named, and nothing else."""
        if self.more or not catalogue.is_plain_name(self.name):
            return False
        return (catalogue.data_root(self.data) / self.name).is_dir()

    @property
    def needs_engine(self) -> bool:
        """Whether an option is given that requires an engine."""
        return bool(self.engine_settings) or self.occlusion or self.direction == "both"

    @property
    def needs_decoding(self) -> bool:
        """Whether an option requires scanning the videos, so that copying files is not enough."""
        choices = (self.masks, self.unlabelled, self.stride, self.fps, self.direction)
        has_choice = any(value is not None for value in choices)
        return has_choice or self.occlusion or bool(self.more)

    @property
    def changes_settings(self) -> bool:
        """Whether any given option affects what is stored, such as `--size` or `--stride`."""
        values = (self.size, self.compression, self.flow, self.flow_error, self.network)
        return self.needs_decoding or any(value is not None for value in values)

    def format_command(self, **changes: Any) -> str:
        """Return the shell command with these options, after replacing the fields in `changes`."""
        options = replace(self, **changes)
        words: list[object] = ["vsodpipe", "pack", *options.names]
        for option in fields(options):
            if option.name in ("name", "more"):  # the positional arguments
                continue
            flag = _FLAGS.get(option.name, f"--{option.name.replace('_', '-')}")
            value = getattr(options, option.name)
            if option.name in ("remove", "maps"):
                for repeated_value in value:
                    words += [flag, repeated_value]
            elif value != option.default:
                words += [flag] if value is True else [flag, value]
        return shell(*words)
