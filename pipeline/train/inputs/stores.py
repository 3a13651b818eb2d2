"""Where a stage reads its data: image files, a store that fits, or one that is packed for it."""

from collections.abc import Container
from dataclasses import replace

from torch import nn

from vsodpipe.arrays import SOFT_MASKS
from vsodpipe.datasets.masks import mask_decoding
from vsodpipe.errors import UsageError
from vsodpipe.io.files import shorten_location
from vsodpipe.manifest import current, mask_reading
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.models.recipe import Data, Stage
from vsodpipe.pack.features.add_features import add_features
from vsodpipe.provenance import remedies
from vsodpipe.resolve.store_inputs import has_vector_files
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.reader import Store
from vsodpipe.stream.reading import store_choice
from vsodpipe.stream.reading.readers import is_zero_flow
from vsodpipe.train.inputs.packing import StageStore, find_obstacle
from vsodpipe.train.outputs.run_folder import Job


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
    wanted = [StageStore(job, source, source.split(name), data, reporter) for name in datasets]
    if data.features:
        assert encoder is not None
        return [_open_with_features(own, encoder) for own in wanted]
    reads_soft_masks = data.labels and data.masks == "soft"
    if data.takes_backward_flow:
        stores = list(map(_open_both_directions, wanted))
    elif data.source == "store" or (source.store and data.source == "auto"):
        stores = list(map(_require_store, wanted))
    elif data.source == "files":
        if reads_soft_masks and source.store:
            _warn_of_unread_soft_masks(job.open_store(source.store[0]), reporter)
        return []
    else:
        return _provide_stores(job, stage, wanted, from_files, reporter)
    for stage_store, store in zip(wanted, stores, strict=True):
        if reads_soft_masks and store.may_lack_soft_masks:
            _report_binary_masks(stage_store, store)
        _warn_of_small_frames(store, data, reporter)
    return stores


def _provide_stores(
    job: Job, stage: Stage, wanted: list[StageStore], from_files: Container[str], reporter: Reporter
) -> list[Store]:
    """Return the `wanted` stores, or say why the stage reads files."""
    ranks = job.ranks

    def read_files(reason: str) -> list[Store]:
        reporter.say(f"stage {stage.name}: reads image files, because {reason}")
        return []

    if any(own.split.dataset in from_files for own in wanted):
        return read_files("the run began with them.")
    choices = [(own, own.find()) for own in wanted]
    for own, choice in choices:
        for damage in (r.differences[0] for r in choice.refused if r.store is None):
            reporter.warn(f"a store of {own.split.dataset} cannot be used: {damage}")
    missing = [own for own, choice in choices if choice.store is None]
    for obstacle in filter(None, ranks.gather(ranks.run_on_each(lambda: find_obstacle(missing)))):
        return read_files(obstacle)

    def provide_stores() -> list[Store]:
        return [own.provide(choice.store) for own, choice in choices]

    # rank 0 goes first, so that only nodes with a disk of their own pack too
    first = ranks.run_on_each(lambda: provide_stores() if ranks.is_main else [])
    return ranks.run_on_each(lambda: first or provide_stores())


def provide_vectors(job: Job, data: Data, split: Split, reporter: Reporter) -> None:
    """Keep a store with the vectors of a validation split for the run, packed if they are files."""
    source = job.source.of(split)
    found = store_choice.find_vectors(source, split, data)
    if found is not None or has_vector_files(split, source.root):
        StageStore(job, source, source.split(split.dataset), data, reporter).provide(found)


def _require_store(wanted: StageStore) -> Store:
    """Return the store that was packed for this stage, or else the dataset's, of any size."""
    choice = wanted.find(is_required=True)
    if wanted.source.store and choice.refused and (root := choice.refused[0].store):
        return root  # its reader says what it lacks
    return wanted.provide(remedies.require_store(choice, wanted.source, wanted.split))


def _open_both_directions(wanted: StageStore) -> Store:
    """Return the store for a network that takes backward flow, which files lack."""
    if wanted.data.source == "files":
        raise UsageError("recipe key source: backward flow needs --set data.source=store.")
    if is_zero_flow("flow_backward", wanted.split, wanted.data):
        images = replace(wanted, data=replace(wanted.data, inputs=("img",)))
        return images.provide(images.find().store)
    return store_choice.open_both_directions(wanted.source, wanted.split, wanted.job.open_store)


def _report_binary_masks(wanted: StageStore, store: Store) -> None:
    """Tell a stage with soft masks what the `store` of an earlier version has lost, or may have."""
    source = wanted.source
    if "://" in source.root or not current.has_local_files(source, wanted.split):
        wanted.reporter.say(
            f"note: an earlier version has packed {store.url}. If its mask files have grey levels, "
            "pack them again with --force to train on those."
        )
        return
    encoding = mask_reading.get_mask_reading(wanted.split, source.root)
    for file in mask_reading.list_masks(wanted.split.videos, source.root):
        levels = mask_decoding.read_soft_mask(file, encoding)
        if ((levels > 0) & (levels < 255)).any():
            wanted.reporter.warn(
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


def _open_with_features(wanted: StageStore, encoder: nn.Module) -> Store:
    """Return the store with cached features; packs and computes what is missing."""
    job = wanted.job
    # On a disk, the other ranks wait at locks, which unlike a barrier have no time limit.
    takes_turns = "://" in wanted.stem
    if takes_turns and not job.ranks.is_main:
        job.ranks.barrier()
    store = wanted.provide(wanted.find().store)
    add_features(store, encoder, wanted.data, job.compute, wanted.reporter)
    if takes_turns and job.ranks.is_main:
        job.ranks.barrier()
    return store
