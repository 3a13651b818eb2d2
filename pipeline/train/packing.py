"""Find or pack the stores from which a training stage reads (`pack_missing_stores`).

The recipe key `data.source` is "files", "store" (a store must exist) or "auto" (pack a store if
none fits, and read files if packing is impossible). Cached features and backward flow exist only in
stores.

`train` packs image files into a store at the stage's input size, such as `DAVIS.352x352.zarr`, or
into `DAVIS.exact.zarr` if the stage needs the original pixels. `StageStore.find` looks for a
suitable store, and `StageStore.provide` packs one if necessary. The run then *claims* the store in
the *ledger*, a record of which runs use which store, so that no other training repacks the store.

If features are needed and the data is read-only, they and the store go to a cache folder.
"""

import os
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import groupby
from pathlib import Path
from typing import Any

from rich import filesize
from torch import nn

from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError, UsageError, unwritable
from vsodpipe.io.disk_space import describe_shortage, measure_free_bytes
from vsodpipe.io.files import shorten_location
from vsodpipe.io.images import JPEG_SUFFIXES
from vsodpipe.io.output import OutputFolder
from vsodpipe.io.sync import make_folders
from vsodpipe.models.checkpoint import Checkpoint
from vsodpipe.models.provenance import TrainingProvenance
from vsodpipe.models.recipe import Data, Stage
from vsodpipe.pack import for_stage
from vsodpipe.pack import job as pack_job
from vsodpipe.pack.estimate import estimate_pack
from vsodpipe.pack.features.add_features import add_features
from vsodpipe.pack.features.feature_index import has_features
from vsodpipe.pack.for_stage import make_settings_exact
from vsodpipe.pack.maintenance import ledger
from vsodpipe.pack.options import PackOptions
from vsodpipe.pack.sources.copied import open_listed_source
from vsodpipe.pack.transaction import journal
from vsodpipe.provenance import remedies
from vsodpipe.provenance.records import store_record
from vsodpipe.provenance.records.store_record import parse_settings
from vsodpipe.redaction import redact
from vsodpipe.resolve import store_names
from vsodpipe.resolve.choice import (
    StoreChoice,
    choose_store,
    derive_requirements,
    needs_exact_store,
)
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.resolve.store_inputs import has_vector_files
from vsodpipe.runtime import locks
from vsodpipe.runtime.cores import count_cores, use_cores
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import PackSettings, format_size
from vsodpipe.stream.reading import sources
from vsodpipe.stream.reading.readers import is_zero_flow
from vsodpipe.train import checks, review
from vsodpipe.train.settings import Job, StageData

MAX_DISK_SHARE = 0.25
"""Fraction of the free disk space that `train` may fill with the stores of one stage."""


def pack_missing_stores(
    job: Job,
    data: StageData,
    reporter: Reporter,
    encoder: nn.Module | None = None,
    saved: Checkpoint | None = None,
) -> dict[str, Store]:
    """Return the store of each training set by its name, except for those that are read as files.

    All ranks must call this together. A stage that caches features needs its frozen `encoder`.
    `saved` is the checkpoint that the run resumes from, if any.
    """
    stage = data.stage
    stores_by_name: dict[str, Store] = {}
    # Whether to read stores or files is decided per data root.
    for _, group in groupby(data.whole_training, lambda dataset: dataset.root):
        datasets = list(group)
        stage_stores = [StageStore(job, dataset, stage.data, reporter) for dataset in datasets]
        if stage.data.features:
            assert encoder is not None
            stores = [_pack_with_features(stage_store, encoder) for stage_store in stage_stores]
        elif stage.data.takes_backward_flow:
            stores = list(map(_provide_both_directions, stage_stores))
            _check_given_stores(stage_stores, stores, is_new_run=saved is None)
        elif stage.data.source == "files":
            if saved is None:
                checks.check_soft_masks_are_read(job, datasets[0], stage.data)
            stores = []
        elif stage.data.source == "store" or datasets[0].is_stored:
            stores = list(map(_require_store, stage_stores))
            _check_given_stores(stage_stores, stores, is_new_run=saved is None)
        else:
            stores = _pack_or_fall_back(job, stage, stage_stores, saved, reporter)
        if stores:
            names = [dataset.name for dataset in datasets]
            stores_by_name.update(zip(names, stores, strict=True))
    return stores_by_name


def provide_vectors(job: Job, data: Data, dataset: Dataset, reporter: Reporter) -> None:
    """Prepare the store from which validation reads the flow vectors of `dataset`.

    An existing store is protected from repacking; otherwise vector files are packed. Nothing
    happens if there is neither.
    """
    vector_store = sources.find_vectors(dataset, data)
    if vector_store is not None or has_vector_files(dataset.split, dataset.root):
        whole = Dataset.from_name(job.source, dataset.name)  # `dataset` may be its held-out part
        StageStore(job, whole, data, reporter).provide(vector_store)


@dataclass
class StageStore:
    """Finds or packs the store of one dataset for one training stage."""

    job: Job
    dataset: Dataset
    data: Data
    """The data settings of the stage's recipe, such as the input size."""
    reporter: Reporter

    @cached_property
    def stem(self) -> str:
        """The path or URL of the store, without size and suffix."""
        return self.dataset.locate_stem()

    @property
    def _cache(self) -> Path | None:
        """`--cache-dir`, unless the store has flow vectors for `test`, which lacks that option."""
        return self.job.cache if self.data.features else None

    def _choose_stem(self, store: Store | None) -> str:
        """Return the stem of `store`, or for a new one: beside the data, or else in the cache."""
        derived = store_names.locate_derived(self.dataset.location, self._cache)
        if store is not None:
            is_cached = os.path.dirname(store.url) == derived
        else:
            is_cached = not OutputFolder(os.path.dirname(self.stem)).is_writable()
        if not is_cached:
            return self.stem
        try:
            make_folders(Path(derived))
        except OSError as error:
            raise unwritable(derived, error) from error
        return f"{derived}/{self.dataset.name_store()}"

    @property
    def size(self) -> store_names.StageSize:
        """The size in the name of the store: (height, width) or "exact"."""
        is_exact = needs_exact_store(self.data) and not self.dataset.is_stored
        return "exact" if is_exact else self.data.size

    @cached_property
    def _settings(self) -> PackSettings:
        settings = for_stage.choose_options(self.data, self.dataset.split)
        if self.size == "exact":
            return make_settings_exact(settings, self.dataset)
        return settings

    @cached_property
    def bytes(self) -> int:
        """The estimated size on disk. Raises DataError if required flow vectors are missing."""
        return estimate_pack(open_listed_source(self.dataset, self._settings)).bytes

    def find(self, *, is_required: bool = False) -> StoreChoice:
        """Look for an existing store that fits the stage. Without one, `.store` is None.

        `is_required` says that only an existing store will do, so any frame size is accepted. A
        damaged store that `train` can pack again counts as missing.
        """
        need = derive_requirements(self.dataset.split, self.data, is_required=is_required)
        choice = choose_store(self.dataset, replace(need, cache=self._cache), self.job.open_store)
        url = choice.store.url if choice.store else ""
        is_repairable = store_names.is_sized(url) and Path(url, journal.DAMAGED).exists()
        return StoreChoice(store=None, accepted=[], refused=[]) if is_repairable else choice

    def provide(self, store: Store | None) -> Store:
        """Return a store that is ready for training, and claim it if other runs might repack it.

        `store` is what `find` has found, or None to pack a store now.
        """
        if store is not None and not self._needs_claim(store):
            return store
        stem = self._choose_stem(store)
        if store is None and stem != self.stem:
            folder = redact(shorten_location(os.path.dirname(self.stem)))
            self.reporter.say(
                f"note: {folder} cannot be written, so the "
                f"store for this stage goes to {os.path.dirname(stem)}"
            )
        store_ledger = ledger.Ledger(os.path.dirname(stem), self.dataset.split.original_name)
        if "://" in stem or not store_ledger.is_writable:  # no claim is possible
            return store or self._pack(self._choose_url(stem))
        with store_ledger.hold(self.reporter.say):
            if store is None or _read_fingerprint(store.url) != store.fingerprint:
                store = self.find().store  # another training may have packed meanwhile
            if store is None:
                url = self._choose_url(stem)
                if not os.path.exists(url):
                    store_ledger.note_made(url)
                store = self._pack(url)
            self.job.claims.enter_context(
                store_ledger.claim(store.url, self.job.run, self.job.result)
            )
        return store

    def _needs_claim(self, store: Store) -> bool:
        """Return whether another training might update `store`, so that it needs a claim."""
        if store_names.is_sized(store.url):  # NAME.SIZE.zarr, as `train` names its stores
            return True
        if self.dataset.is_stored:  # the store is the dataset itself
            return False
        # `train` updates a store of the user only to keep its cached encoder features.
        return bool(self.data.features) or has_features(store.url)

    def _choose_url(self, stem: str) -> str:
        """Return where to pack: an existing store that may be updated, or the next free name."""
        existing_urls = store_names.list_sized_stores(stem, self.size)
        if self.data.features and stem == self.stem:  # an update of NAME.zarr keeps its features
            default_url = for_stage.choose_target(self.dataset, self.data, self._settings)
            if has_features(default_url):
                existing_urls.insert(0, default_url)
        for url in existing_urls:
            if self._is_safe_to_overwrite(url):
                return url

        url = store_names.format_sized_store_path(stem, self.size)
        number = 1
        while os.path.exists(url):
            number += 1
            url = store_names.format_sized_store_path(stem, self.size, number)
        return url

    def _is_safe_to_overwrite(self, url: str) -> bool:
        """Return whether repacking would neither undo the user's settings nor disturb a run."""
        if self._has_other_settings(url) and not ledger.is_made_by_train(url):
            return False
        if _is_damaged(url):
            return not ledger.is_being_read(url)  # by a running training
        return not ledger.is_needed(url)  # by a running or an interrupted training

    def _has_other_settings(self, url: str) -> bool:
        with suppress(DataError):  # there is no store, or packing says what is wrong with it
            return parse_settings(store_record.read_metadata(url) or {}, url) != self._settings
        return False

    def _pack(self, url: str) -> Store:
        """Create, update or replace the store at `url`, and open it."""
        force = self._has_other_settings(url)
        if force or _is_damaged(url):  # a mere update prints its own message
            size = "its native size" if self.size == "exact" else format_size(self.data.size)
            times = "again" if os.path.exists(url) else "once"
            self.reporter.say(
                f"{shorten_location(url)}: packing {self.dataset.name} at {size}, {times} "
                f"(about {filesize.decimal(self.bytes)})"
            )
        arguments = (self.dataset, url, self._settings, self.reporter)
        with use_cores(count_cores()):  # the other ranks of this machine wait for the store
            pack_job.pack(*arguments, where=self.job.compute.cluster, force=force)
        return self.job.open_store(url)

    def format_command(self, **options: Any) -> str:
        """Return the `vsodpipe pack` command for this store, with further `PackOptions`.

        The result is empty if the dataset cannot be named apart from the rest of its manifest.
        """
        name = str(self.dataset.source.file)
        folder = Path(self.dataset.root, self.dataset.name)
        if catalogue.is_dataset(folder) and not self.dataset.is_part():
            name = shorten_location(str(folder))
        elif len(self.dataset.source.names()) > 1:
            return ""
        flow = (
            "vectors"
            if for_stage.choose_options(self.data, self.dataset.split).has_vectors
            else None
        )
        size = format_size(self.data.size)
        if self.size == "exact":  # detect JPEG by extension, as the files may be remote
            size = "native"
            first = self.dataset.videos[0].frames[0]
            files = filter(None, (first.img, first.flow))
            are_jpegs = all(file.lower().endswith(JPEG_SUFFIXES) for file in files)
            options["compression"] = "jpeg" if are_jpegs else "lossless"
        return PackOptions(name, size=size, flow=flow, **options).format_command()


def _pack_or_fall_back(
    job: Job,
    stage: Stage,
    stage_stores: list[StageStore],
    saved: Checkpoint | None,
    reporter: Reporter,
) -> list[Store]:
    """Find or pack all stores. If that is impossible, print the reason and return no store."""
    ranks = job.ranks

    def fall_back_to_files(reason: str) -> list[Store]:
        reporter.say(f"stage {stage.name}: reads image files, because {reason}")
        return []

    if saved is not None and _began_with_files(saved.provenance, stage, stage_stores):
        return fall_back_to_files("the run began with them.")
    choices = [(stage_store, stage_store.find()) for stage_store in stage_stores]
    for stage_store, choice in choices:
        for candidate in choice.refused:
            if candidate.store is None:  # it could not even be opened
                damage = candidate.differences[0]
                reporter.warn(f"a store of {stage_store.dataset.name} cannot be used: {damage}")
    missing_stores = [stage_store for stage_store, choice in choices if choice.store is None]

    # All ranks must read the same source, so one rank that cannot pack decides for all.
    with ranks.fail_together():
        local_reason = explain_why_not_packable(missing_stores)
    reasons = [reason for reason in ranks.gather(local_reason) if reason]
    if reasons:
        return fall_back_to_files(reasons[0])

    # Rank 0 packs first. Other ranks then find its stores, unless their node has a separate disk.
    for is_own_turn in (ranks.is_main, not ranks.is_main):
        with ranks.fail_together():
            if is_own_turn:
                stores = [stage_store.provide(choice.store) for stage_store, choice in choices]
    return stores


def _began_with_files(
    provenance: TrainingProvenance, stage: Stage, stage_stores: Sequence[StageStore]
) -> bool:
    """Return whether a run has read one of these datasets as files, and so must go on that way."""
    if stage.name in provenance.get("stages_from_files", ()):
        return True
    stored_names = provenance.get("stores", ())
    return any(stage_store.dataset.name not in stored_names for stage_store in stage_stores)


def _check_given_stores(
    stage_stores: Sequence[StageStore], stores: Sequence[Store], *, is_new_run: bool
) -> None:
    """Check what stores may lack that were not packed for this stage."""
    for stage_store, store in zip(stage_stores, stores, strict=True):
        data = stage_store.data
        if is_new_run and data.labels and data.masks == "soft" and store.may_lack_soft_masks:
            checks.check_soft_masks_are_stored(stage_store.dataset, store, stage_store.reporter)
        review.warn_of_small_frames(store, data, stage_store.reporter)


def _require_store(stage_store: StageStore) -> Store:
    """Return an existing store of the dataset, of any frame size. Raises if there is none."""
    choice = stage_store.find(is_required=True)
    if stage_store.dataset.is_stored and choice.refused:
        manifest_store = choice.refused[0].store
        if manifest_store:
            return manifest_store  # the reader will report which array is missing
    dataset = stage_store.dataset
    takes_vectors = stage_store.data.needs_vectors and not dataset.split.is_still
    if takes_vectors and choice.store is None and not choice.refused:
        raise DataError(
            f"{dataset.name}: has no store with flow vectors. {remedies.propose_vectors(dataset)}"
        )
    return stage_store.provide(remedies.require_store(choice, dataset))


def _provide_both_directions(stage_store: StageStore) -> Store:
    """Return the store for a network that takes backward flow, which files lack."""
    if stage_store.data.source == "files":
        raise UsageError(
            f"recipe key source: backward flow needs {spell_options(set='data.source=store')}."
        )
    if is_zero_flow("flow_backward", stage_store.dataset.split, stage_store.data):
        # This dataset gets zeros as flow, so a store of its images is enough.
        image_store = replace(stage_store, data=replace(stage_store.data, inputs=("img",)))
        return image_store.provide(image_store.find().store)
    return sources.open_both_directions(stage_store.dataset, stage_store.job.open_store)


def _pack_with_features(stage_store: StageStore, encoder: nn.Module) -> Store:
    """Return the store with cached features; packs and computes what is missing."""
    job = stage_store.job
    # For a remote store, rank 0 goes first while the others wait at a barrier. On a disk, file
    # locks order the ranks instead, which unlike a barrier have no time limit.
    is_remote = "://" in stage_store.stem
    if is_remote and not job.ranks.is_main:
        job.ranks.barrier()
    store = stage_store.provide(stage_store.find().store)
    if "://" not in store.url and os.access(store.url, os.W_OK):
        # Wait for a running update, after which the features belong to the new store.
        with locks.hold_lock(Path(store.url), stage_store.reporter.say):
            is_updated = _read_fingerprint(store.url) != store.fingerprint
        if is_updated:
            store = stage_store.provide(stage_store.find().store)
    fallback = store_names.locate_derived(store.url, job.cache)
    add_features(store, encoder, stage_store.data, job.compute, stage_store.reporter, fallback)
    if is_remote and job.ranks.is_main:
        job.ranks.barrier()
    return store


def _is_damaged(url: str) -> bool:
    """Return whether a store is missing, unreadable, or marked as damaged."""
    return _read_fingerprint(url) is None or Path(url, journal.DAMAGED).exists()


def _read_fingerprint(url: str) -> str | None:
    with suppress(DataError):
        return Store(url).fingerprint
    return None


def explain_why_not_packable(stores: Sequence[StageStore]) -> str | None:
    """Return why `train` cannot pack `stores`, with a remedy; None if it can.

    All `stores` must have the same data root.
    """
    if not stores:
        return None
    root = stores[0].dataset.root
    if "://" in root or not os.access(root, os.W_OK):
        cause = f"their root is {'at a URL' if '://' in root else 'read-only'}."
        purpose = "To stream, pack elsewhere and train on that store"
        commands = [store.format_command(out=f"{store.dataset.name}.zarr") for store in stores]
    else:
        needed_bytes = sum(store.bytes for store in stores)
        free_bytes = measure_free_bytes(root) or 0
        cause = describe_shortage("a store", needed_bytes, free_bytes, MAX_DISK_SHARE)
        if not cause:
            return None
        if stores[0].size == "exact":  # a smaller store would change the samples
            return cause
        purpose = "For a smaller one"
        commands = []
        for store in stores:
            out = shorten_location(store_names.format_sized_store_path(store.stem, store.data.size))
            force = os.path.exists(out)
            commands.append(store.format_command(compression="jpeg", out=out, force=force))
    return f"{cause} {purpose}: {' && '.join(commands)}" if all(commands) else cause
