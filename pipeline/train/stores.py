"""Where a stage reads its data: image files, a store that fits, or one that is packed for it."""

import math
from collections.abc import Container
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from torch import nn

from vsodpipe.errors import DataError, UsageError
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.models.recipe import Stage
from vsodpipe.pack import fit, for_stage
from vsodpipe.pack.features.add_features import add_features
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.reader import Store
from vsodpipe.stream import packed
from vsodpipe.stream.order import REMOTE_WINDOW
from vsodpipe.stream.readers import Reader, is_zero_flow
from vsodpipe.train.packing import MissingStore, find_obstacle, shorten_url
from vsodpipe.train.run_folder import Job
from vsodpipe.train.stage_run import StageRun


def open_stores(
    job: Job,
    stage: Stage,
    source: Source,
    datasets: tuple[str, ...],
    reporter: Reporter,
    *,
    encoder: nn.Module | None = None,
    from_files: Container[str] = (),
) -> list[Store]:
    """Return the store of each dataset of a stage, packed if need be; none if it reads files.

    `data.features` needs the stage's frozen `encoder`. `from_files` are the datasets that the run
    began to read as files, as it has to go on. All ranks must call this together.
    """
    splits = [source.split(name) for name in datasets]
    if stage.data.features:
        assert encoder is not None
        return [
            _open_with_features(job, stage, source, split, encoder, reporter) for split in splits
        ]
    if stage.data.takes_backward_flow:
        return [_open_both_directions(job, stage, source, split, reporter) for split in splits]
    if stage.data.source == "store" or (source.store and stage.data.source == "auto"):
        required = [_require_store(job, stage, source, split) for split in splits]
        for store in required:
            _warn_of_lost_detail(store, stage, reporter)
        return required
    if stage.data.source == "auto":
        reason = for_stage.describe_unstorable(stage.data)
        if reason or any(name in from_files for name in datasets):
            reason = f"{reason or 'the run began with them'}."
        else:
            stores, reason = _provide_stores(job, stage, source, splits, reporter)
            if not reason:
                return stores
        reporter.say(f"stage {stage.name}: reads image files, because {reason}")
    return []


def _provide_stores(
    job: Job, stage: Stage, source: Source, splits: list[Split], reporter: Reporter
) -> tuple[list[Store], str]:
    """Return a store for each of `splits`; or none, and why one of the ranks cannot pack them."""
    stores: dict[str, Store | None] = {}
    if "://" not in source.root:  # looking for stores at a URL would cost requests
        stores = {s.dataset: _find_intact_store(job, stage, source, s, reporter) for s in splits}
    missing = [MissingStore(source, s, stage.data) for s in splits if stores.get(s.dataset) is None]
    obstacle = job.ranks.run_on_each(lambda: find_obstacle(missing))
    if obstacle := next(filter(None, job.ranks.gather(obstacle)), ""):
        return [], obstacle

    def complete_stores() -> list[Store]:
        return [
            stores[split.dataset] or _find_or_pack(job, stage, source, split, reporter)
            for split in splits
        ]

    # rank 0 goes first, so that only nodes with a disk of their own pack too
    first = job.ranks.run_on_each(lambda: complete_stores() if job.ranks.is_main else [])
    return job.ranks.run_on_each(lambda: first or complete_stores()), ""


def describe_readers(stage: Stage, readers: tuple[Reader, ...]) -> list[str]:
    """Return a line that names the stores of a stage; none if it reads files."""
    urls = [reader.packing.url for reader in readers if reader.packing]
    names = ", ".join(map(shorten_url, urls))
    return [f"stage {stage.name}: streams from {names}"] if urls else []


def warn_of_narrow_batch_norm(run: StageRun, network: nn.Module) -> None:
    """Warn if batch norm sees few videos, because a micro-batch spans few lanes; see `lanes`."""
    window = run.clips.shard_window
    kinds = (nn.BatchNorm1d, nn.BatchNorm2d, nn.BatchNorm3d)
    has_batch_norm = any(isinstance(part, kinds) and part.training for part in network.modules())
    if window is None or not run.provenance.get("has_lanes") or not has_batch_norm:
        return
    parts = run.job.ranks.world * run.stage.accumulate
    shards = max(2, 2 * window.size // parts)
    enough = min(REMOTE_WINDOW, run.stage.batch // parts)
    if parts > 1 and shards < enough:
        run.reporter.warn(
            f"stage {run.stage.name}: batch norm sees few videos, as each micro-batch comes from "
            f"{shards} shards. For {enough}, start a run with "
            f"--set data.window={math.ceil(enough * parts / 2)}."
        )


def _find_store(job: Job, stage: Stage, source: Source, split: Split) -> Store | None:
    return for_stage.find_store(source, split, stage.data, job.cache, job.cache_bytes)


def _find_intact_store(
    job: Job, stage: Stage, source: Source, split: Split, reporter: Reporter
) -> Store | None:
    try:
        return _find_store(job, stage, source, split)
    except DataError as error:
        reporter.warn(f"a store of {split.dataset} cannot be used: {error}")
        return None


def _require_store(job: Job, stage: Stage, source: Source, split: Split) -> Store:
    """Return the store that was packed for this stage, or else the dataset's, of any size."""
    if Path(for_stage.name_sized_store(source, split, stage.data)).exists():
        if (store := _find_store(job, stage, source, split)) is not None:
            return store
    root = for_stage.open_root_store(source, job.cache, job.cache_bytes)
    return root or fit.choose_store(source, split, job.cache, job.cache_bytes)


def _open_both_directions(
    job: Job, stage: Stage, source: Source, split: Split, reporter: Reporter
) -> Store:
    """Return the store of `split` for a network that takes backward flow, which files lack."""
    if stage.data.source == "files":
        raise UsageError("recipe key source: backward flow needs --set data.source=store.")
    if is_zero_flow("flow_backward", split, stage.data):
        without_flow = replace(stage, data=replace(stage.data, inputs=("img",)))
        return _find_or_pack(job, without_flow, source, split, reporter)
    store = packed.open_both_directions(source, split, job.cache, job.cache_bytes)
    _warn_of_lost_detail(store, stage, reporter)
    return store


def _warn_of_lost_detail(store: Store, stage: Stage, reporter: Reporter) -> None:
    """Warn if a store has less than the stage asks for: binary masks, or smaller frames."""
    height, width = stage.data.size
    if stage.data.labels and stage.data.masks == "soft":
        reporter.warn(
            f"{store.url} only has binary masks, but the recipe has "
            "data.masks=soft. For soft masks, use --set data.source=files."
        )
    if store.stored[0] < height or store.stored[1] < width:
        reporter.warn(
            f"{store.url} has {store.stored[1]}x{store.stored[0]} px, enlarged to "
            f"{width}x{height}. Pack its source again with --size {height}x{width} --force."
        )


def _open_with_features(
    job: Job, stage: Stage, source: Source, split: Split, encoder: nn.Module, reporter: Reporter
) -> Store:
    """Return the store of `split` with cached features; packs and computes what is missing."""
    # On a disk, the other ranks wait at locks, which unlike a barrier have no time limit.
    takes_turns = "://" in for_stage.locate_stores(source)
    if takes_turns and not job.ranks.is_main:
        job.ranks.barrier()
    store = _find_or_pack(job, stage, source, split, reporter)
    add_features(store, encoder, stage.data, job.compute, reporter)
    if takes_turns and job.ranks.is_main:
        job.ranks.barrier()
    return store


def _find_or_pack(
    job: Job, stage: Stage, source: Source, split: Split, reporter: Reporter
) -> Store:
    with suppress(DataError):  # packing repairs it, or waits for the process that updates it
        if (store := _find_store(job, stage, source, split)) is not None:
            return store
    missing = MissingStore(source, split, stage.data)
    missing.pack(job.compute.cluster, reporter)
    return Store(missing.url, job.cache, job.cache_bytes)
