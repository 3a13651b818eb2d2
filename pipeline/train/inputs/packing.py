"""The stores that `train` packs for itself: their place, packing, and keeping them for a run."""

import os
import shutil
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from itertools import chain, count, filterfalse
from pathlib import Path
from typing import Any

from rich import filesize

from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError
from vsodpipe.io.files import shorten_location
from vsodpipe.io.images import JPEG_SUFFIXES
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.models.recipe import Data
from vsodpipe.pack import for_stage
from vsodpipe.pack import job as pack_job
from vsodpipe.pack.estimate import estimate_pack
from vsodpipe.pack.exact import make_settings_exact
from vsodpipe.pack.features.feature_index import has_features
from vsodpipe.pack.maintenance import ledger
from vsodpipe.pack.sources.copied import open_listed_source
from vsodpipe.pack.transaction import journal
from vsodpipe.provenance.pack_options import PackOptions
from vsodpipe.provenance.records import store_record
from vsodpipe.provenance.records.store_record import parse_settings
from vsodpipe.resolve import store_names
from vsodpipe.resolve.choice import Choice, describe_need, needs_exact_store, open_dataset
from vsodpipe.runtime.cores import count_cores, use_cores
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import PackSettings, format_size
from vsodpipe.train.outputs.run_folder import Job

MAX_DISK_SHARE = 0.25
"""Share of the free space that the stores of a stage may take unasked."""


@dataclass
class StageStore:
    """The store of the dataset `split` for a stage with `data`, which may not exist yet."""

    job: Job
    source: Source
    split: Split
    data: Data
    reporter: Reporter

    @cached_property
    def stem(self) -> str:
        """Its path or URL, without size and suffix."""
        return store_names.locate_stem(self.source, self.split)

    @property
    def size(self) -> store_names.StageSize:
        """The size in its name."""
        is_exact = needs_exact_store(self.data) and self.source.store is None
        return "exact" if is_exact else self.data.size

    @cached_property
    def _settings(self) -> PackSettings:
        settings = for_stage.choose_options(self.data, self.split)
        if self.size == "exact":
            return make_settings_exact(settings, self.split, self.source.root)
        return settings

    @cached_property
    def bytes(self) -> int:
        """Its estimated size. Raises DataError if the dataset lacks the vectors for it."""
        return estimate_pack(open_listed_source(self.split, self.source.root, self._settings)).bytes

    def find(self, *, is_required: bool = False) -> Choice:
        """Look for a store that serves the stage; one that `is_required` may have any size."""
        need = describe_need(self.split, self.data, is_required=is_required)
        choice = open_dataset(self.source, self.split, need, self.job.open_store)
        url = choice.store.url if choice.store else ""
        is_repairable = store_names.is_sized(url) and Path(url, journal.DAMAGED).exists()
        return Choice(None, [], []) if is_repairable else choice

    def provide(self, found: Store | None) -> Store:
        """Return the store that was `found`, or else pack one. No other training will change it."""
        if found is not None and not store_names.is_sized(found.url):
            if self.source.store or not (self.data.features or has_features(found.url)):
                return found  # `train` updates a store of the user only to keep its features
        entries = ledger.Ledger(os.path.dirname(self.stem), self.split.original_name)
        if "://" in self.stem or not entries.is_writable:
            return found or self._pack(self._choose_place())
        with entries.hold(self.reporter.say):
            if found is None or _read_fingerprint(found.url) != found.fingerprint:
                found = self.find().store  # another training may have packed meanwhile
            if found is None:
                url = self._choose_place()
                if not os.path.exists(url):
                    entries.note_made(url)
                found = self._pack(url)
            self.job.claims.enter_context(entries.claim(found.url, self.job.run, self.job.result))
        return found

    def _choose_place(self) -> str:
        """Return an earlier local store that may be updated, or else the next free name."""
        earlier = store_names.list_sized_stores(self.stem, self.size)
        if self.data.features:  # an update of NAME.zarr keeps the features that it has
            usual = for_stage.choose_target(self.source, self.split, self.data, self._settings)
            earlier = [usual] * has_features(usual) + earlier
        numbers = chain([None], count(2))
        places = (store_names.name_sized_store(self.stem, self.size, n) for n in numbers)
        return next(chain(filter(self._may_update, earlier), filterfalse(os.path.exists, places)))

    def _may_update(self, url: str) -> bool:
        if self._has_other_settings(url) and not ledger.is_made_by_train(url):
            return False
        return not (ledger.is_read(url) if _is_damaged(url) else ledger.is_needed(url))

    def _has_other_settings(self, url: str) -> bool:
        with suppress(DataError):  # there is no store, or packing says what is wrong with it
            return parse_settings(store_record.read_attributes(url) or {}, url) != self._settings
        return False

    def _pack(self, url: str) -> Store:
        force = self._has_other_settings(url)
        if force or _is_damaged(url):  # or absent; an update says itself what has changed
            size = "its native size" if self.size == "exact" else format_size(self.data.size)
            times = "again" if os.path.exists(url) else "once"
            self.reporter.say(
                f"{shorten_location(url)}: packing {self.split.dataset} at {size}, {times} "
                f"(about {filesize.decimal(self.bytes)})"
            )
        arguments = (self.split, self.source.root, url, self._settings, self.reporter)
        with use_cores(count_cores()):  # the other ranks of this machine wait for the store
            pack_job.pack(*arguments, where=self.job.compute.cluster, force=force)
        return self.job.open_store(url)

    def format_command(self, **options: Any) -> str:
        """Return the command that packs just these frames; empty if nothing names them."""
        name = str(self.source.file)
        folder = Path(self.source.root, self.split.dataset)
        if catalogue.is_dataset(folder) and not store_names.is_part(self.source, self.split):
            name = shorten_location(str(folder))
        elif len(self.source.names()) > 1:
            return ""
        flow = "vectors" if for_stage.choose_options(self.data, self.split).has_vectors else None
        size = format_size(self.data.size)
        if self.size == "exact":  # by names alone, as the files may be remote
            size = "native"
            first = self.split.videos[0].frames[0]
            files = filter(None, (first.img, first.flow))
            are_jpegs = all(file.lower().endswith(JPEG_SUFFIXES) for file in files)
            options["compression"] = "jpeg" if are_jpegs else "lossless"
        return PackOptions(name, size=size, flow=flow, **options).format_command()


def _is_damaged(url: str) -> bool:
    return _read_fingerprint(url) is None or Path(url, journal.DAMAGED).exists()


def _read_fingerprint(url: str) -> str | None:
    with suppress(DataError):
        return Store(url).fingerprint
    return None


def find_obstacle(missing: Sequence[StageStore]) -> str | None:
    """Return what keeps `train` from packing the `missing` stores of one root, and a remedy."""
    if not missing:
        return None
    root = missing[0].source.root
    if "://" in root or not os.access(root, os.W_OK):
        cause = f"their root is {'at a URL' if '://' in root else 'read-only'}."
        purpose = "To stream, pack elsewhere and train on that store"
        commands = [store.format_command(out=f"{store.split.dataset}.zarr") for store in missing]
    else:
        needed = sum(store.bytes for store in missing)
        free = shutil.disk_usage(root).free
        if needed <= MAX_DISK_SHARE * free:
            return None
        cause = (
            f"a store would take {filesize.decimal(needed)}, more than {MAX_DISK_SHARE:.0%} of the "
            f"free {filesize.decimal(free)}."
        )
        if missing[0].size == "exact":  # a smaller store would change the samples
            return cause
        purpose = "For a smaller one"
        commands = []
        for store in missing:
            out = shorten_location(store_names.name_sized_store(store.stem, store.data.size))
            force = os.path.exists(out)
            commands.append(store.format_command(compression="jpeg", out=out, force=force))
    return f"{cause} {purpose}: {' && '.join(commands)}" if all(commands) else cause
