"""The stores that `train` packs for itself: their place, packing, and keeping them for a run."""

import os
import shutil
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from itertools import count
from pathlib import Path
from typing import Any, NamedTuple

from rich import filesize

from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.models.recipe import Data
from vsodpipe.pack import destination, for_stage, journal, ledger
from vsodpipe.pack import job as pack_job
from vsodpipe.pack.estimate import estimate_pack
from vsodpipe.pack.options import PackOptions
from vsodpipe.pack.remedies import shorten_url
from vsodpipe.pack.settings import PackSettings, format_size
from vsodpipe.pack.sources.copied import open_listed_source
from vsodpipe.pack.sources.settings import parse_settings
from vsodpipe.resolve import store_names
from vsodpipe.resolve.choice import Choice, describe_need, open_dataset
from vsodpipe.runtime.cores import count_cores, use_cores
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.reader import Store
from vsodpipe.train.run_folder import Job

MAX_DISK_SHARE = 0.25
"""Share of the free space that the stores of a stage may take unasked."""


@dataclass
class StageStore:
    """The store of the dataset `split` for a stage with `data`, which may not exist yet."""

    source: Source
    split: Split
    data: Data

    @property
    def settings(self) -> PackSettings:
        """Its size and kind of flow."""
        return for_stage.choose_options(self.data)

    @cached_property
    def bytes(self) -> int:
        """Its estimated size. Raises DataError if the dataset lacks the vectors for it."""
        return estimate_pack(open_listed_source(self.split, self.source.root, self.settings)).bytes

    def find(self, job: Job, *, is_required: bool = False) -> Choice:
        """Look for a store that serves the stage; one that `is_required` may have any size."""
        need = describe_need(self.split, self.data, is_required=is_required)
        choice = open_dataset(self.source, self.split, need, job.cache, job.cache_bytes)
        url = choice.store.url if choice.store else ""
        is_repairable = store_names.is_sized(url) and Path(url, journal.DAMAGED).exists()
        return Choice(None, [], choice.refused) if is_repairable else choice

    def provide(self, job: Job, found: Store | None, reporter: Reporter) -> Store:
        """Return the store that was `found`, or else pack one. No other training will change it."""
        if found is not None and not store_names.is_sized(found.url):
            if self.source.store or not (self.data.features or _has_features(found.url)):
                return found  # `train` updates a store of the user only to keep its features
        folder = store_names.locate_stores(self.source)
        entries = ledger.Ledger(folder, self.split.original_name)
        if "://" in folder or not entries.is_writable:
            return found or self._pack(job, self._choose_place(), reporter)
        with entries.hold(reporter.say):
            if found is None or _read_fingerprint(found.url) != found.fingerprint:
                found = self.find(job).store  # another training may have packed meanwhile
            if found is None:
                url = self._choose_place()
                if not os.path.exists(url):
                    entries.note_made(url)
                found = self._pack(job, url, reporter)
            job.claims.enter_context(entries.claim(found.url, job.run, job.result))
        return found

    def name_place(self, number: int = 1) -> str:
        """Return one of the places at which `train` packs it."""
        name = store_names.name_store(self.source, self.split)
        folder = store_names.locate_stores(self.source)
        return store_names.name_sized_store(folder, name, self.data.size, number)

    def _choose_place(self) -> str:
        """Return an earlier store that may be updated, or else a new place."""
        folder = store_names.locate_stores(self.source)
        if "://" in folder:
            return self.name_place()
        name = store_names.name_store(self.source, self.split)
        earlier = store_names.list_sized_stores(folder, name, self.data.size)
        if self.data.features:  # an update of NAME.zarr keeps the features that it has
            usual = for_stage.choose_target(self.source, self.split, self.data, self.settings)
            earlier = [usual] * _has_features(usual) + earlier
        unused = (url for url in map(self.name_place, count(1)) if not os.path.exists(url))
        return next(filter(self._may_update, earlier), None) or next(unused)

    def _may_update(self, url: str) -> bool:
        if self._has_other_settings(url) and not ledger.is_made_by_train(url):
            return False
        return not (ledger.is_read(url) if _is_damaged(url) else ledger.is_needed(url))

    def _has_other_settings(self, url: str) -> bool:
        with suppress(DataError):  # there is no store, or packing says what is wrong with it
            return parse_settings(destination.read_attributes(url) or {}, url) != self.settings
        return False

    def _pack(self, job: Job, url: str, reporter: Reporter) -> Store:
        force = self._has_other_settings(url)
        if force or _is_damaged(url):  # or absent; an update says itself what has changed
            size = format_size(self.data.size)
            times = "again" if os.path.exists(url) else "once"
            reporter.say(
                f"{shorten_url(url)}: packing {self.split.dataset} at {size}, {times} "
                f"(about {filesize.decimal(self.bytes)})"
            )
        root = self.source.root
        with use_cores(count_cores()):  # the other ranks of this machine wait for the store
            where = job.compute.cluster
            pack_job.pack(self.split, root, url, self.settings, reporter, where=where, force=force)
        return Store(url, job.cache, job.cache_bytes)

    def format_command(self, **options: Any) -> str | None:
        """Return the command that packs just these frames; None if nothing names them."""
        name = str(self.source.file)
        folder = Path(self.source.root, self.split.dataset)
        if catalogue.is_dataset(folder) and not store_names.is_part(self.source, self.split):
            name = shorten_url(str(folder))
        elif len(self.source.names()) > 1:
            return None
        flow = "vectors" if self.settings.has_vectors else None
        return PackOptions(name, size=format_size(self.data.size), flow=flow).format_command(
            **options
        )


def _has_features(url: str) -> bool:
    return any(Path(url).glob("features_*"))


def _is_damaged(url: str) -> bool:
    return _read_fingerprint(url) is None or Path(url, journal.DAMAGED).exists()


def _read_fingerprint(url: str) -> str | None:
    with suppress(DataError):
        return Store(url).fingerprint
    return None


class Obstacle(NamedTuple):
    """Why stores are not packed unasked, and the commands that pack them for a `purpose`."""

    cause: str
    purpose: str
    commands: Sequence[str | None]

    def __str__(self) -> str:
        if None in self.commands:
            return f"{self.cause}."
        return f"{self.cause}. {self.purpose}: {' && '.join(map(str, self.commands))}"


def find_obstacle(missing: Sequence[StageStore]) -> Obstacle | None:
    """Return what keeps `train` from packing the `missing` stores of one root, if anything."""
    if not missing:
        return None
    root = missing[0].source.root
    if "://" in root or not os.access(root, os.W_OK):
        return Obstacle(
            f"their root is {'at a URL' if '://' in root else 'read-only'}",
            "To stream, pack elsewhere and train on that store",
            [store.format_command(out=f"{store.split.dataset}.zarr") for store in missing],
        )
    needed = sum(store.bytes for store in missing)
    free = shutil.disk_usage(root).free
    if needed <= MAX_DISK_SHARE * free:
        return None
    commands = []
    for store in missing:
        out = shorten_url(store.name_place())
        force = os.path.exists(out)
        commands.append(store.format_command(compression="jpeg", out=out, force=force))
    return Obstacle(
        f"a store would take {filesize.decimal(needed)}, more than {MAX_DISK_SHARE:.0%} of the "
        f"free {filesize.decimal(free)}",
        "For a smaller one",
        commands,
    )
