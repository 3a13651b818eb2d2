"""Where a stage reads its data: image files, a store that fits, or one that is packed for it."""

import math
from collections.abc import Container
from dataclasses import replace

from torch import nn

from vsodpipe.errors import DataError, UsageError
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.models.recipe import Data, Stage
from vsodpipe.pack import remedies
from vsodpipe.pack.features.add_features import add_features
from vsodpipe.pack.remedies import shorten_url
from vsodpipe.predict.flow import stored
from vsodpipe.resolve import store_names
from vsodpipe.resolve.store_inputs import has_vector_files
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.reader import Store
from vsodpipe.stream import packed
from vsodpipe.stream.order import REMOTE_WINDOW
from vsodpipe.stream.readers import Reader, is_zero_flow
from vsodpipe.train.packing import StageStore, find_obstacle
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
    data = stage.data
    wanted = [StageStore(source, source.split(name), data) for name in datasets]
    if data.features:
        assert encoder is not None
        return [_open_with_features(job, own, encoder, reporter) for own in wanted]
    if data.takes_backward_flow:
        stores = [_open_both_directions(job, own, reporter) for own in wanted]
    elif data.source == "store" or (source.store and data.source == "auto"):
        stores = [_require_store(job, own, reporter) for own in wanted]
    elif data.source == "files":
        return []
    else:
        return _provide_stores(job, stage, wanted, from_files, reporter)
    for store in stores:
        _warn_of_lost_detail(store, stage, reporter)
    return stores


def _provide_stores(
    job: Job,
    stage: Stage,
    wanted: list[StageStore],
    from_files: Container[str],
    reporter: Reporter,
) -> list[Store]:
    """Return the `wanted` stores, or say why the stage reads files."""

    def read_files(reason: object) -> list[Store]:
        reporter.say(f"stage {stage.name}: reads image files, because {reason}")
        return []

    if stage.data.labels and stage.data.masks == "soft":
        return read_files("the recipe has data.masks=soft, and a store has binary masks.")
    if (resize := stage.data.resize) != "bilinear":
        return read_files(f"the recipe has data.resize={resize}, unlike a store.")
    if any(own.split.dataset in from_files for own in wanted):
        return read_files("the run began with them.")
    choices = [(own, own.find(job)) for own in wanted]
    for own, choice in choices:
        for refused in (r for r in choice.refused if r.store is None and choice.store is None):
            reporter.warn(
                f"a store of {own.split.dataset} cannot be used: {refused.differences[0]}"
            )
    missing = [own for own, choice in choices if choice.store is None]
    obstacles = job.ranks.gather(job.ranks.run_on_each(lambda: find_obstacle(missing)))
    for obstacle in filter(None, obstacles):
        return read_files(obstacle)

    def provide_stores() -> list[Store]:
        return [own.provide(job, choice.store, reporter) for own, choice in choices]

    # rank 0 goes first, so that only nodes with a disk of their own pack too
    first = job.ranks.run_on_each(lambda: provide_stores() if job.ranks.is_main else [])
    return job.ranks.run_on_each(lambda: first or provide_stores())


def provide_vectors(job: Job, data: Data, split: Split, reporter: Reporter) -> None:
    """Keep a store with the vectors of a validation split for the run, packed if they are files."""
    source = job.source.of(split)
    found = stored.open_vectors(source, split, data)
    if found is not None or has_vector_files(split, source.root):
        wanted = StageStore(source, source.split(split.dataset), data)
        wanted.provide(job, found.store if found else None, reporter)


def name_stores(readers: tuple[Reader, ...]) -> list[str]:
    """Return the stores of a stage as messages name them; none if it reads files."""
    return [shorten_url(reader.packing.url) for reader in readers if reader.packing]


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


def _require_store(job: Job, wanted: StageStore, reporter: Reporter) -> Store:
    """Return the store that was packed for this stage, or else the dataset's, of any size."""
    choice = wanted.find(job, is_required=True)
    if choice.store is not None:
        return wanted.provide(job, choice.store, reporter)
    if wanted.source.store and choice.refused and (root := choice.refused[0].store):
        return root  # its reader says what it lacks
    raise DataError(remedies.explain_absence(choice.refused, wanted.source, wanted.split))


def _open_both_directions(job: Job, wanted: StageStore, reporter: Reporter) -> Store:
    """Return the store for a network that takes backward flow, which files lack."""
    if wanted.data.source == "files":
        raise UsageError("recipe key source: backward flow needs --set data.source=store.")
    if is_zero_flow("flow_backward", wanted.split, wanted.data):
        images = replace(wanted, data=replace(wanted.data, inputs=("img",)))
        return images.provide(job, images.find(job).store, reporter)
    return packed.open_both_directions(wanted.source, wanted.split, job.cache, job.cache_bytes)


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
    job: Job, wanted: StageStore, encoder: nn.Module, reporter: Reporter
) -> Store:
    """Return the store with cached features; packs and computes what is missing."""
    # On a disk, the other ranks wait at locks, which unlike a barrier have no time limit.
    takes_turns = "://" in store_names.locate_stores(wanted.source)
    if takes_turns and not job.ranks.is_main:
        job.ranks.barrier()
    store = wanted.provide(job, wanted.find(job).store, reporter)
    add_features(store, encoder, wanted.data, job.compute, reporter)
    if takes_turns and job.ranks.is_main:
        job.ranks.barrier()
    return store
