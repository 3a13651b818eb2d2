"""The plans that copy what a manifest lists: image files, or the frames of another store.

`plan_listed` resolves the argument of `pack` to a manifest, and returns one plan for each of its
datasets. No flow is computed here. The other public functions are steps that `completion` shares.
"""

import os
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import NamedTuple

from vsodpipe.datasets import card, catalogue
from vsodpipe.datasets.hints import flow_hints, manifest_commands
from vsodpipe.datasets.removal import Removal
from vsodpipe.errors import DataError, UsageError, few, shell
from vsodpipe.flows.records.remedy import format_flow_remedy
from vsodpipe.manifest import build, freshness
from vsodpipe.manifest.layouts.read import is_single_dataset
from vsodpipe.manifest.schema import Manifest, Source, Split, read_manifest
from vsodpipe.pack import for_stage, plan
from vsodpipe.pack.plan import PackPlan
from vsodpipe.pack.planner import parts
from vsodpipe.pack.planner.context import PlanContext, Target, inspect_target
from vsodpipe.pack.planner.engine import make_device_error
from vsodpipe.pack.planner.inherit import (
    DECODE_KEYS,
    check_settings,
    choose_copy_settings,
    choose_file_settings,
)
from vsodpipe.pack.source import BadVideo
from vsodpipe.pack.sources.copied import open_listed_source
from vsodpipe.pack.sources.dataset import screening
from vsodpipe.pack.sources.dataset.dataset_flow import DatasetFlow
from vsodpipe.pack.transaction import destination
from vsodpipe.pack.writer import overwrite_check
from vsodpipe.provenance import changes
from vsodpipe.provenance.origin_changes import compute_origin_path
from vsodpipe.provenance.records.store_record import DecodeSettings
from vsodpipe.resolve import names, store_names, stores
from vsodpipe.resolve.store_inputs import has_vector_files
from vsodpipe.store.settings import PackSettings


class _ListedDataset(NamedTuple):
    """One dataset of the manifest."""

    source: Source
    split: Split
    unreadable: dict[str, BadVideo]
    """The videos that `--skip-bad` has taken out of `split`, by name."""


def plan_listed(context: PlanContext) -> list[PackPlan]:
    """Return one plan for each dataset of the argument; with `--for`, for its training data."""
    options = context.options
    if options.device != "auto" and context.stage is None:
        raise make_device_error()
    datasets = _list_datasets(context)
    if context.stage is not None:
        splits = tuple(dataset.split for dataset in datasets)
        training_ids = set(map(id, for_stage.select_training_splits(splits)))
        datasets = [dataset for dataset in datasets if id(dataset.split) in training_ids]
    if options.out and len(datasets) > 1:
        raise UsageError(
            f"--out names one store, but {options.name} has {len(datasets)} datasets: "
            f"{few([split.dataset for _, split, _ in datasets])}. Pack them one by one; to select "
            "one from a manifest, use vsodpipe manifest with --split and --name."
        )
    plans = [_plan_dataset(context, *dataset) for dataset in datasets]
    if options.remove and len(datasets) > 1:
        return _assign_removals(context, plans, [split for _, split, _ in datasets])
    return plans


def _assign_removals(
    context: PlanContext, plans: Sequence[PackPlan], splits: Sequence[Split]
) -> list[PackPlan]:
    """Give each plan only the patterns of `--remove` that match a video of its store or dataset.

    A pattern that matches no video at all is an error.
    """
    patterns = context.options.remove
    assigned = []
    all_names: list[str] = []
    for store_plan, split in zip(plans, splits, strict=True):
        videos = overwrite_check.list_stored_names(inspect_target(store_plan.url).attributes)
        videos += [video.name for video in split.videos if video.name not in videos]
        matching = [
            pattern for pattern in patterns if any(map(Removal([pattern]).is_removed, videos))
        ]
        assigned.append(replace(store_plan, remove=matching))
        all_names += videos
    unmatched = set(patterns).difference(*(store_plan.remove for store_plan in assigned))
    Removal(unmatched).check_used(context.options.name, all_names)
    return assigned


def _list_datasets(context: PlanContext) -> list[_ListedDataset]:
    """Open the datasets of the argument. With `--skip-bad`, set their bad videos aside."""
    options = context.options
    if options.skip_bad and (folders := _find_dataset_folders(context)):
        return [_open_folder(context, folder) for folder in folders]
    manifest_source = names.open_source(
        options.name, context.reporter, data=options.data, masks_as=options.masks_as
    )
    changes.warn_of_changes(manifest_source, None, context.reporter.warn)
    datasets = []
    for split in manifest_source.manifest.datasets:
        source = manifest_source.of(split)
        screened = screening.screen_split(source, split) if options.skip_bad else (split, {})
        datasets.append(_ListedDataset(source, *screened))
    if str(manifest_source.file).endswith(".json"):
        readable = manifest_source.manifest.model_copy(
            update={"datasets": [dataset.split for dataset in datasets]}
        )
        freshness.warn_or_raise_if_outdated(
            replace(manifest_source, manifest=readable), context.reporter
        )
    return datasets


def _find_dataset_folders(context: PlanContext) -> list[Path]:
    """Return the folder of the dataset that the argument names, or the folders of its splits.

    The result is empty for any other argument, such as a manifest file or a store.
    """
    name = context.options.name
    if context.options.is_dataset:
        return [context.root / name]
    if names.is_in_data_root(name, context.root):
        if stores.open_stores(context.root, [name]):
            return []
        return [context.root / dataset for dataset in catalogue.list_group(name, context.root)]
    path = Path(os.path.abspath(name))
    return [path] if path.is_dir() and is_single_dataset(path, context.root) else []


def _open_folder(context: PlanContext, folder: Path) -> _ListedDataset:
    """Return a dataset folder without its bad videos, for `--skip-bad`."""
    options = context.options
    screened = context.screen_folder(folder.name, folder.parent)
    files = DatasetFlow(screened.dataset)
    if screened.unreadable and files.is_partial and files.engine is not None:
        engine = flow_hints.read_engine(files.engine).options
        command = options.format_command(name=folder.name, data=folder.parent, **engine)
        raise DataError(f"{folder}: some of its good videos have no flow. Run: {command}")
    split = build.build_folder_split(
        screened.dataset, folder.parent, context.reporter, options.masks_as
    )
    return _ListedDataset(
        make_single_dataset_manifest(split, folder.parent, options.name), split, screened.unreadable
    )


def make_single_dataset_manifest(split: Split, root: Path, name: str) -> Source:
    """Return an in-memory manifest with the single dataset `split`, whose files are below `root`.

    `name` is the user's argument, which stands for the manifest's file in messages.
    """
    manifest = Manifest.model_construct(
        name=split.dataset, root=os.path.realpath(root), datasets=(split,)
    )
    return Source(manifest, name, manifest.root, is_built=True)


def _plan_dataset(
    context: PlanContext, source: Source, split: Split, unreadable: dict[str, BadVideo]
) -> PackPlan:
    """Return the plan for one dataset of the manifest."""
    options = context.options
    has_vectors = partial(has_vector_files, split, source.root)
    target = inspect_target(choose_target(context, source, split, has_vectors))
    if source.store and os.path.realpath(target.url) == os.path.realpath(source.store.url):
        raise UsageError(f"{target.url}: is the store to read from. Name another one with --out.")
    _refuse_partial_dataset(context, source, split, target)

    source_store = stores.open_store(source, split)  # None if the dataset consists of files
    if source_store is None:
        settings = choose_file_settings(
            context, target, source_settings={}, has_vectors=has_vectors
        )
    else:
        settings = choose_copy_settings(context, target, source_store)
    if context.stage is not None and settings["flow"].origin == plan.RECIPE:
        # Ask again with the dataset, since still images need no vectors.
        flow = for_stage.choose_options(context.stage.data, split).flow
        settings["flow"] = plan.Setting(flow, plan.RECIPE)
    pack_settings = check_settings(context, PackSettings(**plan.strip_origins(settings)))

    warnings = []
    if split.flow is None and not pack_settings.has_vectors:
        remedy = format_flow_remedy(split.original_name, source.root, "", source.local_file)
        warnings.append(f"{split.dataset} has no flow, so its store has none. {remedy}")
    elif options.is_dataset:
        warnings += list_cut_warnings(context)
    warnings += _list_replacement_warnings(target, split, pack_settings)
    notes = []
    if source_store is None and split.flow is None and pack_settings.flow == "both":
        notes.append(f"{split.dataset} has no flow images; readers render them from the vectors")

    description = f"the files of {split.dataset}" if source_store is None else source_store.url
    origin = compute_origin_path(source, split, target.url)
    has_flow = split.flow is not None or pack_settings.has_vectors
    flow_origin = "from the flow files" if source_store is None else "copied"
    return PackPlan(
        source=f"a part of {description}" if store_names.is_part(source, split) else description,
        url=target.url,
        settings=settings,
        flow=flow_origin if has_flow else "",
        open_source=partial(
            open_listed_source,
            split,
            source.root,
            pack_settings,
            options.skip_bad,
            unreadable,
            origin,
        ),
        remove=options.remove,
        notes=notes,
        warnings=warnings,
        manifest=choose_manifest_argument(context, source, target, has_flow=split.flow is not None),
        weight=split.weight,
        root=None if "://" in source.root else Path(source.root),
        is_disposable=context.stage is not None and options.out is None,
    )


def _list_replacement_warnings(
    target: Target, split: Split, pack_settings: PackSettings
) -> list[str]:
    """Return a warning of what a store of decoded videos loses if listed files replace it."""
    stored = target.settings
    if not isinstance(stored, DecodeSettings):
        return []
    decode_options = {
        key: value for key, value in plan.settings_to_dict(stored, DECODE_KEYS).items() if value
    }
    lost = [shell(*flow_hints.format_settings(decode_options))] if decode_options else []
    if target.has_flow:
        has_flow = split.flow is not None or pack_settings.has_vectors
        lost.append("the flow of its engine" if has_flow else "all its flow")
    if stored.has_vectors and not pack_settings.has_vectors:
        lost.append("its vectors")
    if not lost:
        return []
    return [f"{target.url}: was made by decoding; replacing it by a copy drops {', '.join(lost)}."]


def choose_target(
    context: PlanContext, source: Source, split: Split, has_vectors: Callable[[], bool]
) -> str:
    """Return the path or URL of the store of a dataset."""
    options = context.options
    name = store_names.choose_store_name(source, split)
    if options.out is not None:
        url = options.out.rstrip("/")
    elif options.container == "hdf5":
        url = f"{store_names.locate_store_folder(source)}/{name}.h5"
    elif context.stage is not None:
        empty_target = Target("", {}, None)
        values = plan.strip_origins(choose_file_settings(context, empty_target, {}, has_vectors))
        url = for_stage.choose_target(source, split, context.stage.data, PackSettings(**values))
    elif source.store is not None:
        raise UsageError(f"{source.file}: is a store already. Name the new one with --out.")
    else:
        url = f"{source.root}/{name}.zarr"
    destination.check_name(url, options.container)
    return url


def _refuse_partial_dataset(
    context: PlanContext, source: Source, split: Split, target: Target
) -> None:
    """Raise UsageError if a selection or split would replace the store of its whole dataset."""
    if target.attributes.get("dataset") != split.original_name:
        return
    # A store or folder that was made from a selection is a part, even if all of it is packed.
    if split.selections or split.origin or store_names.is_part(source, split):
        videos = [video.name for video in split.videos]
        part = parts.DatasetPart(context.options.name, videos, split.frames, split.selections or ())
        parts.refuse_replacing_whole(target.url, target.attributes, part)


def list_cut_warnings(context: PlanContext) -> list[str]:
    """Return a warning if the flow files of the dataset cross cuts."""
    options = context.options
    files = context.flow_files
    with_cuts = files.list_recorded_cut_videos()
    if not with_cuts or files.engine is None:
        return []
    remedy = ""
    if options.container == "zarr":
        engine = flow_hints.read_engine(files.engine).options
        remedy = f" For the flow of each shot: {options.format_command(**engine, force=True)}"
    return [f"clips will not span the cuts of {few(with_cuts)}, but their flow files do.{remedy}"]


def choose_manifest_argument(
    context: PlanContext, source: Source, target: Target, has_flow: bool
) -> str:
    """Return the value of `--manifest` for the training command that `pack` proposes."""
    options = context.options
    if options.out is not None or not (context.stage or has_flow):
        return target.url
    if not options.is_dataset:
        return options.name
    # Prefer the dataset's manifest file to its name, if that file is up to date.
    group, _ = catalogue.get_group_and_split(card.load_cards(context.root), options.name)
    file = manifest_commands.MANIFESTS / f"{group}.json"
    is_listed = manifest_commands.has_any_dataset(file, [options.name], context.root)
    if is_listed and _is_up_to_date(file, options.name, has_flow):
        return str(file)
    return (
        str(Path(source.root, options.name)) if catalogue.data_option(source.root) else options.name
    )


def _is_up_to_date(file: Path, dataset: str, has_flow: bool) -> bool:
    """Return whether the manifest `file` lists the current files of `dataset`, with its flow."""
    try:
        listed = read_manifest(file)
        splits = [split for split in listed.manifest.datasets if split.original_name == dataset]
        if has_flow and any(split.flow is None for split in splits):
            return False
        return not freshness.describe_outdated(listed, [split.dataset for split in splits])
    except DataError:
        return False
