"""Decide whether a training stage reads image files or stores, and open the stores.

The entry point is `open_stores`. The recipe key `data.source` is "files", "store" (a store must
exist) or "auto" (pack a store if none fits, and read files if packing is impossible). Cached
features and backward flow exist only in stores. `packing.StageStore` finds or packs a single store.
"""

from collections.abc import Container
from dataclasses import replace

from torch import nn

from vsodpipe.arrays import SOFT_MASKS
from vsodpipe.datasets.masks import mask_decoding
from vsodpipe.errors import UsageError
from vsodpipe.io.files import shorten_location
from vsodpipe.manifest import hashing, mask_encodings
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.models.recipe import Data, Stage
from vsodpipe.pack.features.add_features import add_features
from vsodpipe.provenance import remedies
from vsodpipe.resolve.store_inputs import has_vector_files
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.reader import Store
from vsodpipe.stream.reading import store_choice
from vsodpipe.stream.reading.readers import is_zero_flow
from vsodpipe.train.inputs.packing import StageStore, explain_why_not_packable
from vsodpipe.train.settings import Job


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
    """Return the store of each dataset, packed if necessary; empty if the stage reads files.

    All ranks must call this together.

    Args:
        job: The settings of the run.
        stage: The stage of the recipe that reads the data.
        source: The manifest.
        datasets: Names of datasets of the manifest that have the same data root.
        reporter: Receives progress and notes.
        encoder: The frozen encoder of the stage; required if the recipe caches features.
        from_files: Datasets that a resumed run has read as files so far, and must keep reading so.
    """
    data = stage.data
    stage_stores = [
        StageStore(job, source, source.split(name), data, reporter) for name in datasets
    ]
    if data.features:
        assert encoder is not None
        return [_open_with_features(stage_store, encoder) for stage_store in stage_stores]
    # Soft masks have grey levels. `source.store` is set if the manifest's root is itself a store.
    reads_soft_masks = data.labels and data.masks == "soft"
    if data.takes_backward_flow:
        stores = list(map(_open_both_directions, stage_stores))
    elif data.source == "store" or (source.store and data.source == "auto"):
        stores = list(map(_require_store, stage_stores))
    elif data.source == "files":
        if reads_soft_masks and source.store:
            store_url = source.store.url
            _warn_of_unread_soft_masks(job.open_store(store_url), reporter)
        return []
    else:  # "auto"
        return _pack_or_fall_back(job, stage, stage_stores, from_files, reporter)
    for stage_store, store in zip(stage_stores, stores, strict=True):
        if reads_soft_masks and store.may_lack_soft_masks:
            _report_binary_masks(stage_store, store)
        _warn_of_small_frames(store, data, reporter)
    return stores


def _pack_or_fall_back(
    job: Job,
    stage: Stage,
    stage_stores: list[StageStore],
    from_files: Container[str],
    reporter: Reporter,
) -> list[Store]:
    """Find or pack all stores. If that is impossible, print the reason and return no store."""
    ranks = job.ranks

    def fall_back_to_files(reason: str) -> list[Store]:
        reporter.say(f"stage {stage.name}: reads image files, because {reason}")
        return []

    if any(stage_store.split.dataset in from_files for stage_store in stage_stores):
        return fall_back_to_files("the run began with them.")
    choices = [(stage_store, stage_store.find()) for stage_store in stage_stores]
    for stage_store, choice in choices:
        for candidate in choice.refused:
            if candidate.store is None:  # it could not even be opened
                damage = candidate.differences[0]
                reporter.warn(f"a store of {stage_store.split.dataset} cannot be used: {damage}")
    missing_stores = [stage_store for stage_store, choice in choices if choice.store is None]

    # All ranks must read the same source, so one rank that cannot pack decides for all.
    local_reason = ranks.run_on_each(lambda: explain_why_not_packable(missing_stores))
    reasons = [reason for reason in ranks.gather(local_reason) if reason]
    if reasons:
        return fall_back_to_files(reasons[0])

    def provide_stores() -> list[Store]:
        return [stage_store.provide(choice.store) for stage_store, choice in choices]

    # Rank 0 packs first. Other ranks then find its stores, unless their node has a separate disk.
    main_stores = ranks.run_on_each(lambda: provide_stores() if ranks.is_main else [])
    return ranks.run_on_each(lambda: main_stores or provide_stores())


def provide_vectors(job: Job, data: Data, split: Split, reporter: Reporter) -> None:
    """Prepare the store from which validation reads the flow vectors of `split`.

    An existing store is protected from repacking; otherwise vector files are packed. Nothing
    happens if there is neither.
    """
    source = job.source.of(split)
    vector_store = store_choice.find_vectors(source, split, data)
    if vector_store is not None or has_vector_files(split, source.root):
        StageStore(job, source, source.split(split.dataset), data, reporter).provide(vector_store)


def _require_store(stage_store: StageStore) -> Store:
    """Return an existing store of the dataset, of any frame size. Raises if there is none."""
    choice = stage_store.find(is_required=True)
    if stage_store.source.store and choice.refused:
        manifest_store = choice.refused[0].store
        if manifest_store:
            return manifest_store  # the reader will report which array is missing
    return stage_store.provide(
        remedies.require_store(choice, stage_store.source, stage_store.split)
    )


def _open_both_directions(stage_store: StageStore) -> Store:
    """Return the store for a network that takes backward flow, which files lack."""
    if stage_store.data.source == "files":
        raise UsageError("recipe key source: backward flow needs --set data.source=store.")
    if is_zero_flow("flow_backward", stage_store.split, stage_store.data):
        # This dataset gets zeros as flow, so a store of its images is enough.
        image_store = replace(stage_store, data=replace(stage_store.data, inputs=("img",)))
        return image_store.provide(image_store.find().store)
    return store_choice.open_both_directions(
        stage_store.source, stage_store.split, stage_store.job.open_store
    )


def _report_binary_masks(stage_store: StageStore, store: Store) -> None:
    """Warn that an earlier version of `pack` has, or may have, binarised soft masks."""
    source = stage_store.source
    if "://" in source.root or not hashing.is_data_available(source, stage_store.split):
        stage_store.reporter.say(
            f"note: an earlier version has packed {store.url}. If its mask files have grey levels, "
            "pack them again with --force to train on those."
        )
        return
    encoding = mask_encodings.find_encoding(stage_store.split, source.root)
    for file in mask_encodings.list_masks(stage_store.split.videos, source.root):
        levels = mask_decoding.read_soft_mask(file, encoding)
        if ((levels > 0) & (levels < 255)).any():
            stage_store.reporter.warn(
                f"{store.url} only has binary masks, but the recipe has data.masks=soft, and "
                f"{shorten_location(file)} is soft. Pack the store again with --force."
            )
            return


def _warn_of_unread_soft_masks(store: Store, reporter: Reporter) -> None:
    if SOFT_MASKS in store.arrays:
        reporter.warn(
            f"with data.source=files, {store.url} only gives binary masks, but the recipe has "
            "data.masks=soft. Use --set data.source=store."
        )


def _warn_of_small_frames(store: Store, data: Data, reporter: Reporter) -> None:
    """Warn if packing has resized frames to less than the stage takes."""
    height, width = data.size
    if store.find_resized_size() and (store.stored[0] < height or store.stored[1] < width):
        remedy = store.choose_remedy(
            f"Pack its source again with --size {height}x{width} --force.",
            f"size=({height}, {width}) and force=True",
        )
        reporter.warn(
            f"{store.url} has {store.stored[1]}x{store.stored[0]} px, enlarged to "
            f"{width}x{height}. {remedy}"
        )


def _open_with_features(stage_store: StageStore, encoder: nn.Module) -> Store:
    """Return the store with cached features; packs and computes what is missing."""
    job = stage_store.job
    # For a remote store, rank 0 goes first while the others wait at a barrier. On a disk, file
    # locks order the ranks instead, which unlike a barrier have no time limit.
    is_remote = "://" in stage_store.stem
    if is_remote and not job.ranks.is_main:
        job.ranks.barrier()
    store = stage_store.provide(stage_store.find().store)
    add_features(store, encoder, stage_store.data, job.compute, stage_store.reporter)
    if is_remote and job.ranks.is_main:
        job.ranks.barrier()
    return store
