"""The plans that copy what a manifest lists: the files of a dataset, or another store."""

import os
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from vsodpipe.datasets import card, catalogue
from vsodpipe.datasets.discovery import found
from vsodpipe.datasets.hints import manifest_commands
from vsodpipe.datasets.masks.mask_options import MaskReading
from vsodpipe.errors import DataError, UsageError, counted, few
from vsodpipe.flows import job as flow_job
from vsodpipe.manifest import build, freshness, mask_encodings
from vsodpipe.manifest.layouts.read import is_single_dataset
from vsodpipe.manifest.schema import Split, Video
from vsodpipe.manifest.source import read_manifest, read_outline
from vsodpipe.pack import for_stage, plan
from vsodpipe.pack.options import PackOptions
from vsodpipe.pack.plan import PackPlan
from vsodpipe.pack.planner import review
from vsodpipe.pack.planner.command import UNUSED_DEVICE, PackCommand, Target
from vsodpipe.pack.planner.engine import to_flow_options
from vsodpipe.pack.source import BadVideo, PackSource
from vsodpipe.pack.sources.copied import open_listed_source
from vsodpipe.pack.sources.dataset import screening
from vsodpipe.pack.sources.decoded import listing
from vsodpipe.pack.sources.decoded.decoded_source import DecodedSource
from vsodpipe.pack.transaction import destination
from vsodpipe.provenance.outdated import require_current
from vsodpipe.provenance.records.store_record import (
    DecodeSettings,
    list_stored_names,
)
from vsodpipe.provenance.store_origin import compute_folder_path, compute_origin_path
from vsodpipe.resolve import names, stores
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.resolve.store_inputs import has_vector_files
from vsodpipe.store.settings import PackSettings
from vsodpipe.updates.name_patterns import NamePatterns


def plan_copies(command: PackCommand) -> list[PackPlan]:
    """Return one plan for each dataset of the argument; with `--for`, for its training data."""
    options = command.options
    if options.device != "auto" and command.stage is None:
        raise UsageError(UNUSED_DEVICE)
    bad_videos = _open_datasets(command)
    datasets = list(bad_videos)
    if command.stage is not None:
        datasets = for_stage.select_training_data(datasets)
    if options.out and len(datasets) > 1:
        stored_name = Target.inspect(options.out).metadata.get("dataset")
        datasets = [dataset for dataset in datasets if dataset.name == stored_name] or datasets
    if options.out and len(datasets) > 1:
        raise UsageError(
            f"--out names one store, but {options.name} has {len(datasets)} datasets: "
            f"{few([dataset.name for dataset in datasets])}. Pack them one by one; to select "
            "one from a manifest, use vsodpipe manifest with --split and --name."
        )
    require_current(datasets, None, command.reporter.warn, allow_outdated=options.allow_outdated)
    plans = [_plan_copy(command, dataset, bad_videos[dataset]) for dataset in datasets]
    if not options.remove or len(plans) < 2:
        return plans

    # Each store gets the patterns of `--remove` that match its videos. Each pattern must match.
    all_videos: list[str] = []
    for number, dataset in enumerate(datasets):
        videos = list_stored_names(Target.inspect(plans[number].url).metadata)
        videos += [video.name for video in dataset.videos if video.name not in videos]
        matching = [
            text for text in options.remove if any(map(NamePatterns([text]).matches, videos))
        ]
        plans[number] = replace(plans[number], remove=matching)
        all_videos += videos
    unmatched = set(options.remove).difference(*(store_plan.remove for store_plan in plans))
    NamePatterns(unmatched).check_used(options.name, all_videos)
    return plans


def _open_datasets(command: PackCommand) -> dict[Dataset, dict[str, BadVideo]]:
    """Return each dataset of the argument, with the videos that `--skip-bad` has taken out."""
    options, reporter = command.options, command.reporter
    datasets = {}
    if options.skip_bad and (folders := _find_dataset_folders(command)):
        for folder in folders:  # their bad videos would keep `open_source` from listing them
            screened = command.screen_folder(folder.name, folder.parent)
            review.refuse_partial_flow(command, folder, screened)
            split = build.build_folder_split(
                screened.dataset, folder.parent, reporter, command.update_reading()
            )
            datasets[Dataset.from_folder(split, folder.parent, options.name)] = screened.unreadable
        return datasets

    # Ambiguous masks open only with the reading of their store. A manifest has its own encoding.
    reading = options.reading if options.name.endswith(".json") else command.update_reading()
    listed = names.open_source(options.name, reporter, data=options.data, reading=reading)
    for dataset in list_datasets(listed):
        good_part, bad = screening.screen_listed(dataset) if options.skip_bad else (dataset, {})
        datasets[good_part] = bad
    return datasets


def _find_dataset_folders(command: PackCommand) -> list[Path]:
    """Return the folders of the named dataset or of its splits; none for a manifest or store."""
    name, root = command.options.name, command.root
    if command.options.is_dataset:
        return [root / name]
    if names.is_in_data_root(name, root):
        if stores.open_stores(root, [name]):
            return []
        return [root / dataset for dataset in catalogue.list_group(name, root)]
    path = Path(os.path.abspath(name))
    return [path] if path.is_dir() and is_single_dataset(path, root) else []


def _plan_copy(command: PackCommand, dataset: Dataset, unreadable: dict[str, BadVideo]) -> PackPlan:
    options, stage = command.options, command.stage
    split = dataset.split
    has_vectors = partial(has_vector_files, split, dataset.root)
    target = _choose_copy_target(command, dataset, has_vectors)
    review.check_copy(command, dataset, target)

    dataset = _keep_reading(command, dataset, target)
    copied_store = dataset.open_store()
    if copied_store is None:
        chosen = command.choose_file_settings(target, has_vectors)
        description, flow_origin = f"the files of {dataset.name}", "from the flow files"
    else:
        chosen = command.choose_copy_settings(target, copied_store)
        description, flow_origin = copied_store.url, "copied"
    is_mapped = command.maps_flow(target)
    if is_mapped:
        flow_origin = "as given"
    elif stage is not None and chosen.origins["flow"] == plan.RECIPE:  # stills need no vectors
        chosen.values["flow"] = for_stage.choose_options(stage.data, split).flow
    settings = review.check_settings(command, PackSettings(**chosen.values), target)

    has_images = split.flow is not None or is_mapped
    warnings = review.warn_of_copy(command, dataset, target, settings)
    notes = []
    if command.further_given_keys and not settings.has_vectors:
        keys = " and ".join(sorted(command.further_given_keys))
        notes.append(f"{dataset.name}: the store gets its {keys} only with --flow both")
    if copied_store is None and not has_images and settings.flow == "both":
        notes.append(f"{dataset.name} has no flow images; readers render them from the vectors")
    origin = compute_origin_path(dataset, target.url)
    return PackPlan(
        source=f"a part of {description}" if dataset.is_part() else description,
        url=target.url,
        settings=chosen,
        flow=flow_origin if has_images or settings.has_vectors else "",
        open_source=lambda: open_listed_source(
            dataset, settings, options.skip_bad, unreadable, origin, with_flow=not is_mapped
        ),
        remove=options.remove,
        notes=notes,
        warnings=warnings,
        manifest=_choose_manifest_argument(command, dataset, target, has_images),
        weight=dataset.split.weight,
        root=Path(dataset.root) if dataset.has_local_files else None,
        is_disposable=stage is not None and options.out is None,
    )


def plan_completion(command: PackCommand, options: PackOptions, flow_kind: Any) -> PackPlan:
    """Return the plan that writes a dataset's missing flow files with the engine of `options`."""
    review.check_dataset_is_current(command)
    missing = command.flow_files.plan_completion(flow_kind, to_flow_options(options))
    files, reporter = command.screened.dataset, command.reporter
    # Only the names of the videos decide the path of the store.
    videos = tuple(Video.model_construct(name=video.name) for video in files.videos)
    stub = Split.model_construct(dataset=files.name, files="", videos=videos)
    dataset = Dataset.from_folder(stub, command.root, options.name)
    has_vectors = any(not job.is_flow_image or len(job.formats) > 1 for job in missing.jobs)
    target = _choose_copy_target(command, dataset, lambda: has_vectors)
    chosen = command.choose_file_settings(target, lambda: has_vectors)
    settings = review.check_settings(command, PackSettings(**chosen.values), target)

    def complete_and_list() -> PackSource[Any]:
        jobs = () if options.dry_run else missing.jobs
        faults = screening.complete_flow(files, jobs, options.skip_bad, reporter)
        screened = command.screen_folder(options.name, command.root).drop_videos(faults)
        reading = command.update_reading()
        split = build.build_folder_split(screened.dataset, command.root, reporter, reading)
        completed = Dataset.from_folder(split, command.root, options.name)
        completed = _keep_reading(command, completed, target)
        origin = compute_folder_path(command.root / options.name, target.url)
        return open_listed_source(
            completed, settings, options.skip_bad, screened.unreadable, origin
        )

    def decode_without_writing() -> PackSource[Any]:
        engine, _ = flow_job.create_job_engine(to_flow_options(options), reporter)
        return DecodedSource(
            dataset=options.name,
            split=None,
            url=target.url,
            videos=listing.add_stamps(list(found.dataset_to_found_videos(files.videos))),
            settings=DecodeSettings(**vars(settings), engine=engine.fingerprint),
            get_engine=lambda: engine,
        )

    flow_origin = "from the flow files"
    notes = []
    if missing.video_count:
        count = counted(missing.video_count, "video")
        flow_origin += f"; {options.engine} first computes those of {count}"
        notes.append(
            f"the flow files of {options.name} lack {count}; the missing flow will be written "
            "beside them"
        )
    return PackPlan(
        source=f"the files of {options.name}",
        url=target.url,
        settings=chosen,
        flow=flow_origin,
        open_source=complete_and_list,
        open_sample=decode_without_writing if missing.video_count else None,
        remove=options.remove,
        notes=notes,
        warnings=review.warn_of_cuts(command),
        manifest=_choose_manifest_argument(command, dataset, target, has_flow=True),
        root=Path(dataset.root),
        is_disposable=command.stage is not None and options.out is None,
    )


def _keep_reading(command: PackCommand, dataset: Dataset, target: Target) -> Dataset:
    """Return `dataset` with the reading of its store, unless an option or its manifest has one."""
    if dataset.is_stored:
        return dataset
    listed = dataset.split.chosen_reading
    is_manifest = str(dataset.source.file).endswith(".json")
    if not (is_manifest and (command.stage or not listed.reads_like(command.options))):
        update = replace(command.update_reading(target.url), **vars(listed))
        if not (reading := update.complete_for(dataset.name, dataset.root)).reads_like(listed):
            split = mask_encodings.apply_reading(dataset.split, dataset.root, reading)
            dataset = Dataset(dataset.source, split)
    elif target.settings and not target.reading.reads_like(listed):
        command.reporter.warn(
            f"{target.url}: had its masks {target.reading.describe()}, and now gets them "
            f"{listed.describe()}, as {dataset.source.file} does."
        )
    review.report_reading(command, dataset, target)
    return dataset


def _choose_copy_target(
    command: PackCommand, dataset: Dataset, has_vectors: Callable[[], bool]
) -> Target:
    options = command.options
    if options.out is not None:
        url = options.out.rstrip("/")
    elif options.container == "hdf5":
        url = f"{dataset.locate_stem()}.h5"
    elif command.stage is not None:
        values = command.choose_file_settings(Target("", {}, None), has_vectors).values
        url = for_stage.choose_target(dataset, command.stage.data, PackSettings(**values))
    elif dataset.is_stored:
        raise UsageError(
            f"{dataset.source.file}: leads to no source files from which to pack it again. "
            "To copy its stored frames, name a new store with --out."
        )
    else:
        url = f"{dataset.locate_stem()}.zarr"
    destination.check_name(url, options.container)
    return Target.inspect(url)


def _choose_manifest_argument(
    command: PackCommand, dataset: Dataset, target: Target, has_flow: bool
) -> str:
    """Return the value of `--manifest` for the training command that `pack` proposes."""
    name = command.options.name
    reading = dataset.split.reading or command.options.complete_from(target.reading)
    is_listed = name.endswith(".json") and _lists_reading(name, dataset.name, reading)
    if reading.reading_arguments and not is_listed:  # only the store has this ground truth
        return target.url
    if command.options.out is not None or not (command.stage or has_flow):
        return target.url
    if not command.options.is_dataset:
        return name
    # Prefer the dataset's manifest file to its name, if that file is up to date.
    group, _ = catalogue.get_group_and_split(card.load_cards(command.root), name)
    file = manifest_commands.MANIFESTS / f"{group}.json"
    if "store" not in manifest_commands.read_head(file):
        with suppress(DataError):  # there is no such file
            listed = read_manifest(file)
            splits = [split for split in listed.manifest.datasets if split.original_name == name]
            lacks_flow = has_flow and any(split.flow is None for split in splits)
            is_alike = all(split.chosen_reading.reads_like(reading) for split in splits)
            is_listed = bool(splits) and listed.root == os.path.realpath(command.root)
            if (
                is_listed
                and is_alike
                and not (lacks_flow or freshness.find_fault(listed, [s.dataset for s in splits]))
            ):
                return str(file)
    return str(Path(dataset.root, name)) if catalogue.data_option(dataset.root) else name


def _lists_reading(manifest: str, dataset: str, reading: MaskReading) -> bool:
    splits = (split for split in read_outline(manifest).datasets if split.dataset == dataset)
    return all(split.chosen_reading.reads_like(reading) for split in splits)
