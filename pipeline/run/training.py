"""Choose the networks of a comparison, read the state of their run folders, and train them."""

import json
from contextlib import suppress
from pathlib import Path

from vsodpipe import models, record_files
from vsodpipe.errors import DataError, UsageError, shell, unknown
from vsodpipe.io.files import resolve_recorded_path
from vsodpipe.manifest.source import Source
from vsodpipe.models import choose, own_file, variants, weights_io
from vsodpipe.models.provenance import RunRecord, read_run_json
from vsodpipe.pack import for_stage
from vsodpipe.pack import job as pack_job
from vsodpipe.resolve.choice import choose_store, derive_requirements
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.run.datasets import Splits
from vsodpipe.run.options import Network, RunOptions
from vsodpipe.runtime import devices, own_code
from vsodpipe.runtime.progress import Reporter
from vsodpipe.train import continuing, run_folder
from vsodpipe.train import job as train_job
from vsodpipe.train.job import A2S_V2
from vsodpipe.train.own_videos import OtherDataError

DEFAULT_NETWORK = "dbsnet"
REFERENCE = "objects"
"""The network that comes with vsodpipe, and is tested beside the trained ones."""
RESERVED = ("baselines", "scores")
"""Folders beside those of the networks."""
TASKS = ("c", "d", "o", "t")


def choose_networks(options: RunOptions, splits: Splits) -> list[Network]:
    """Return the networks to train, then those that are only tested.

    Raises UsageError for an unknown network, stage or recipe key, and for a name that comes twice.
    """
    if options.networks:
        return list(options.networks)
    words = list(dict.fromkeys(options.network)) or [DEFAULT_NETWORK]
    if options.task is not None and A2S_V2 not in words:
        raise UsageError(f"--task is only for {A2S_V2}. Add --network {A2S_V2}, or remove it.")
    networks = [_choose_network(word, options, splits) for word in words]
    if splits.tests_videos and not options.no_objects:
        if REFERENCE in words:
            raise UsageError(
                f"--network {REFERENCE}: needs the folder of the pretrained one. Add --no-objects."
            )
        maps = options.folder / REFERENCE / "maps"
        networks.append(Network(name=REFERENCE, model=REFERENCE, maps=maps))
    names = [*RESERVED, *(network.name for network in networks)]
    if twice := [name for name in names if names.count(name) > 1]:
        raise UsageError(f"{options.folder / twice[0]} is needed twice. Rename your network.")
    return networks


def _choose_network(word: str, options: RunOptions, splits: Splits) -> Network:
    if word == A2S_V2:
        task = options.task or ("o" if splits.tests_videos else "c")
        if task not in TASKS:
            raise unknown("task", task, TASKS)
        run = options.folder / word
        if not (options.stage or run.exists()) and devices.resolve_device(options.device) == "cpu":
            small_stage = models.stages("a2s")["cpu"]
            variants.refuse_full_network_settings("a2s", [small_stage], options.backbone_weights)
        maps = run / f"stage2-{task}" / "maps"
        return Network(name=word, model=word, run=run, maps=maps, task=task)
    if own_code.parse_file_spec(word) is None and word not in models.names():
        raise unknown("network", word, (*models.names(), A2S_V2))
    name = own_file.register_network(word)
    run = options.folder / name
    names = options.stage or _choose_stage_names(name, run, options)
    try:
        begun = run_folder.read_recipe(run, name)
    except DataError, UsageError:  # a new run, or one that `check_run` will refuse
        begun = ()
    stages = choose.choose_stages(
        name, names, options.assignments, options.backbone_weights, begun=begun
    )
    datasets = [dataset.name for dataset in splits.datasets]
    stages = choose.fit_stages(name, stages, datasets)
    return Network(name=name, model=word, run=run, maps=run / "maps", stages=stages)


def _choose_stage_names(model: str, run: Path, options: RunOptions) -> tuple[str, ...]:
    """Return the stages for the device; --set applies to them, whichever they are."""
    begun = read_metadata(run).get("stages", ())
    return variants.choose_stage_names(model, devices.resolve_device(options.device), begun)


def list_runs(network: Network) -> list[Path]:
    """Return the run folders in which `network` is trained, in order."""
    if network.run is None or network.final_run is None:
        return []
    return [network.run / "stage1", network.final_run] if network.task else [network.run]


def read_metadata(run: Path) -> RunRecord:
    """Return the run.json of a run folder; empty if the run has not begun."""
    file = run / record_files.RUN
    metadata: RunRecord = read_run_json(run) if file.is_file() else {}
    if not isinstance(metadata, dict):
        raise DataError(f"{file}: expected an object. Restore the file, or delete {run}.")
    return metadata


def read_origin(network: Network) -> Path | None:
    """Return the manifest that the training of `network` began with; None if it has not begun."""
    for run in list_runs(network)[:1]:
        if metadata := read_metadata(run):
            return resolve_recorded_path(str(metadata.get("manifest")), run / record_files.RUN)
    return None


def is_trained(network: Network) -> bool:
    """Return whether the weights of `network` are final."""
    if network.final_run is None:
        return True
    stages = read_metadata(network.final_run).get("stages", [])
    return bool(stages) and (network.final_run / "checkpoints" / f"{stages[-1]}.pt").is_file()


def locate_weights(network: Network) -> Path:
    """Return the checkpoint of `network` that is tested."""
    return weights_io.locate(network.final_run or weights_io.SHIPPED / f"{network.model}.pt")


def read_step_seconds(run: Path) -> dict[str, list[float]]:
    """Return the time of each training step in the event log of a run folder, by stage."""
    file = run / record_files.EVENTS
    text = file.read_text(encoding="utf-8", errors="replace") if file.is_file() else ""
    stages: dict[str, list[float]] = {}
    for line in text.splitlines():
        with suppress(ValueError, KeyError, TypeError):  # a validation, or a row cut by a kill
            row = json.loads(line)
            seconds = float(row["seconds"])
            stages.setdefault(row["stage"], []).append(seconds)
    return stages


def sum_training_seconds(network: Network) -> float | None:
    """Return the time of all training steps so far; None before the first."""
    stages = [steps for run in list_runs(network) for steps in read_step_seconds(run).values()]
    return sum(map(sum, stages)) if stages else None


def check_run(network: Network, source: Source) -> None:
    """Raise UsageError if the run folder of `network` has a run of other data or settings."""
    if read_origin(network) is None:
        return
    run = list_runs(network)[0]
    if not network.stages:  # a2s-v2 keeps its own scores, and so needs the same test data
        if read_metadata(run).get("manifest_sha256") != source.sha256():
            raise explain_other_data(network)
        return
    try:
        stages = run_folder.read_saved_stages(run, own_file.register_network(network.model), source)
    except OtherDataError:
        raise explain_other_data(network) from None
    if difference := continuing.describe_recipe_mismatch(stages, network.stages):
        raise _explain_misfit(network, f"has other settings ({difference})")


def explain_other_data(network: Network) -> UsageError:
    """Return the error for a run that began with other datasets, frames or flow."""
    return _explain_misfit(network, "was trained on other datasets, frames or flow")


def _explain_misfit(network: Network, problem: str) -> UsageError:
    return UsageError(
        f"{network.run} {problem}. Repeat the options that it began with, choose another folder "
        f"with --out, or train again after: {shell('rm', '-r', network.run)}"
    )


def pack_stores(network: Network, source: Source, options: RunOptions, reporter: Reporter) -> None:
    """Pack the stores that stages with `data.source = "store"` stream from.

    Training packs those with cached features itself, as it has the encoder.
    """
    for stage in network.stages:
        if stage.data.source != "store" or stage.data.features:
            continue
        splits = [s for s in source.manifest.datasets if s.dataset in stage.data.datasets]
        datasets = [Dataset(source, split) for split in splits]
        for dataset in datasets or for_stage.select_training_data(list_datasets(source)):
            split = dataset.split
            if choose_store(dataset, derive_requirements(split, stage.data)).store is None:
                how = for_stage.choose_options(stage.data, split)
                target = for_stage.choose_target(dataset, stage.data, how)
                pack_job.pack(dataset, target, how, reporter, where=options.cluster)


def train(network: Network, source: Source, options: RunOptions, reporter: Reporter) -> None:
    """Train `network`, or continue its run. A finished run is checked and kept."""
    job = train_job.TrainOptions(
        model=network.model,
        manifest=source,
        recipe=network.stages,
        stage=options.stage if network.task else (),
        assignments=options.assignments if network.task else (),
        backbone_weights=options.backbone_weights if network.task else None,
        task=network.task,
        run=network.run,
        device=options.device,
        cluster=options.cluster,
        allow_outdated=True,  # `job.run` has checked
    )
    train_job.run(job, reporter)
