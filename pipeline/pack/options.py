"""The options of `vsodpipe pack`; `vsodpipe pack --help` explains each of them."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.engine_options import EngineOptions
from vsodpipe.datasets.frame_selection import FrameSelection
from vsodpipe.datasets.hints.pack_commands import format_pack_command
from vsodpipe.datasets.masks.mask_options import MaskOptions
from vsodpipe.provenance.records.store_record import DECODE_KEYS
from vsodpipe.runtime.option_fields import collect_given
from vsodpipe.store.settings import FLOW_WORDS, Container, Flow


@dataclass(frozen=True)
class PackOptions(FrameSelection, MaskOptions, EngineOptions):
    """What to pack, how, and where. Settings that are not given are those of the store.

    Options that select frames, read masks or configure the engine belong to the base classes. Any
    other option that changes the store also needs a field of its name in `DecodeSettings`.
    """

    name: str
    """The first argument: a dataset, manifest, store, video, folder, glob or URL."""
    more: Sequence[str] = ()
    """Further videos, as a shell expands a glob."""
    container: Container = "zarr"
    size: str | None = None
    compression: str | None = None
    flow: str | None = None
    """The form in which flow is stored: `images`, `vectors` or `both`."""
    flow_error: float | None = None
    network: str | None = None
    """`--for`: the network whose training the store is for."""
    stage: str | None = None
    out: str | None = None
    remove: Sequence[str] = ()
    confirm: Sequence[str] = ()
    occlusion: bool = False
    no_occlusion: bool = False
    direction: str | None = None
    cuts: str | None = None
    maps: Sequence[str] = ()
    segments: str | None = None
    """A table whose rows name the parts of the videos to pack."""
    attributes: str | None = None
    """A table with a row for each video."""
    skip_bad: bool = False
    dry_run: bool = False
    cluster: str | None = None
    device: str = "auto"
    data: Path | None = None
    """The data root; None for the default."""
    force: bool = False
    allow_outdated: bool = False

    @property
    def names(self) -> tuple[str, ...]:
        """All datasets, files, folders, globs and URLs that were named."""
        return self.name, *self.more

    @property
    def stored_flow(self) -> Flow | None:
        """`--flow` in the spelling of a store's settings, as `raw` for `vectors`; None if unset."""
        return next((stored for stored, word in FLOW_WORDS.items() if word == self.flow), None)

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
        given = collect_given(self, PackOptions)
        return any(key in given for key in DECODE_KEYS) or bool(
            self.own_mask_options or self.more or self.segments or self.no_occlusion
        )

    @property
    def changes_settings(self) -> bool:
        """Whether any given option affects what is stored, such as `--size` or `--stride`."""
        values = (self.size, self.compression, self.flow, self.flow_error, self.network)
        return self.needs_decoding or any(value is not None for value in values)

    @property
    def reads_no_video(self) -> bool:
        """Whether `pack STORE` with these options only removes videos, or only reads a table."""
        return bool(self.remove or (self.attributes and not self.list_source_options()))

    def list_source_options(self) -> set[str]:
        """Return the given options for which `pack STORE` needs the sources of the store."""
        others = ("name", "more", "remove", "attributes", "confirm", "dry_run", "cluster", "data")
        return collect_given(self, PackOptions).keys() - {*others, "allow_outdated"}

    def format_command(self, **changes: Any) -> str:
        """Return the shell command with these options, after replacing the fields in `changes`."""
        options = replace(self, **changes)
        given = collect_given(options, PackOptions)
        flags = {key: value for key, value in given.items() if key not in ("name", "more")}
        return format_pack_command(*options.names, **flags)

    def format_confirming(self, videos: Sequence[str]) -> str:
        """Return the shell command that also confirms these videos."""
        return self.format_command(confirm=[*self.confirm, *videos])
