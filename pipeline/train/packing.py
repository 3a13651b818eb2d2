"""The stores that `train` packs for itself: whether there is a place for them, and the packing."""

import os
import shutil
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from rich import filesize

from vsodpipe.datasets import catalogue
from vsodpipe.errors import shell
from vsodpipe.io.files import shorten_path
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.models.recipe import Data
from vsodpipe.pack import for_stage, parts
from vsodpipe.pack import job as pack_job
from vsodpipe.pack.estimate import estimate_pack
from vsodpipe.pack.settings import PackSettings, format_size
from vsodpipe.pack.sources.copied import open_listed_source
from vsodpipe.runtime.cores import count_cores, use_cores
from vsodpipe.runtime.progress import Reporter

MAX_DISK_SHARE = 0.25
"""Share of the free space that the stores of a stage may take unasked."""


@dataclass
class MissingStore:
    """The store that the dataset `split` lacks for a stage with `data`."""

    source: Source
    split: Split
    data: Data

    @property
    def settings(self) -> PackSettings:
        """Its size and kind of flow."""
        return for_stage.choose_options(self.data)

    @cached_property
    def url(self) -> str:
        """Its place."""
        if self.data.features:  # an update of NAME.zarr keeps the features that it has
            usual = for_stage.choose_target(self.source, self.split, self.data, self.settings)
            if any(Path(usual).glob("features_*")):
                return usual
        return for_stage.name_sized_store(self.source, self.split, self.data)

    @cached_property
    def bytes(self) -> int:
        """Its estimated size. Raises DataError if the dataset lacks the vectors for it."""
        return estimate_pack(open_listed_source(self.split, self.source.root, self.settings)).bytes

    def pack(self, cluster: str | None, reporter: Reporter) -> None:
        """Say its place and size, and write or update it."""
        reporter.say(
            f"{shorten_url(self.url)}: packing {self.split.dataset} at "
            f"{format_size(self.data.size)}, once (about {filesize.decimal(self.bytes)})"
        )
        force = for_stage.has_other_settings(self.url, self.settings)
        root = self.source.root
        with use_cores(count_cores()):  # the other ranks of this machine wait for the store
            pack_job.pack(
                self.split, root, self.url, self.settings, reporter, where=cluster, force=force
            )

    def format_command(self, *options: str) -> str:
        """Return the command that packs just these frames; empty if nothing names them."""
        name: str | Path = self.source.file
        folder = Path(self.source.root, self.split.dataset)
        if catalogue.is_dataset(folder) and not parts.is_part(self.source, self.split):
            name = shorten_path(folder)
        elif len(self.source.names()) > 1:
            return ""
        flow = ("--flow", "vectors") if self.settings.has_vectors else ()
        size = format_size(self.data.size)
        return shell("vsodpipe", "pack", name, "--size", size, *flow, *options)


def shorten_url(url: str) -> str:
    """Return the path or URL of a store as a message names it."""
    return url if "://" in url else str(shorten_path(Path(url)))


def find_obstacle(missing: Sequence[MissingStore]) -> str:
    """Return why stores of one root are not packed unasked, and how to get them; else empty."""
    if not missing:
        return ""
    root = missing[0].source.root
    if "://" in root or not os.access(root, os.W_OK):
        state = "at a URL" if "://" in root else "read-only"
        commands = [s.format_command("--out", f"{s.split.dataset}.zarr") for s in missing]
        remedy = _propose("To stream, pack elsewhere and train on that store", commands)
        return f"their root is {state}.{remedy}"
    needed = sum(store.bytes for store in missing)
    free = shutil.disk_usage(root).free
    if needed <= MAX_DISK_SHARE * free:
        return ""
    commands = []
    for store in missing:
        force = ["--force"] if os.path.exists(store.url) else []
        options = ("--compression", "jpeg", "--out", shorten_url(store.url), *force)
        commands.append(store.format_command(*options))
    return (
        f"a store would take {filesize.decimal(needed)}, more than {MAX_DISK_SHARE:.0%} of the "
        f"free {filesize.decimal(free)}.{_propose('For a smaller one', commands)}"
    )


def _propose(purpose: str, commands: Sequence[str]) -> str:
    return f" {purpose}: {' && '.join(commands)}" if all(commands) else ""
