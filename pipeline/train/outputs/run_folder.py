"""The settings of a training run (`Job`), and the files in its run folder.

`train.loop` uses this module to lock the folder, to record the *provenance* (what the run was
trained on), and to check on resuming that data and recipe are unchanged. The arguments
`data_by_stage` and `clips` have an item per stage: its datasets, and its training samples.

recipe.toml      the effective recipe of every stage
run.json         model, stages, videos, samples, fingerprints of manifest, flow and initial weights
events.jsonl     one row per step and validation
checkpoints/     last.pt; STAGE.pt after each stage; STAGE-best.pt by the recipe's metric;
                 best.pt is that of the latest stage
bad_batch.json   the samples of a batch with a NaN or infinite loss
"""

import hashlib
import json
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import torch

from vsodpipe import __version__, models, record_files
from vsodpipe.errors import DataError, UsageError, few, shell, use_slashes
from vsodpipe.io import derived, sync
from vsodpipe.io.files import is_leftover, read_json, remove, write_bytes
from vsodpipe.io.text import read_toml
from vsodpipe.manifest import hashing
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.models import checkpoint, recipe, trained
from vsodpipe.pack.features.add_features import Compute
from vsodpipe.predict.flow import settings as flow_settings
from vsodpipe.redaction import redact
from vsodpipe.runtime import locks
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.reader import CACHE_BYTES, Store
from vsodpipe.stream.loader import Clips
from vsodpipe.train.inputs import accounting, data_hashes
from vsodpipe.train.inputs.splits import StageData
from vsodpipe.train.parallel.distributed import Distributed


class OtherDataError(DataError):
    """A run was started with other training or validation data."""


@dataclass(frozen=True, order=True)
class Position:
    """The next step of a run."""

    stage: int = 0
    epoch: int = 0
    step: int = 0


@dataclass(frozen=True)
class Job:
    """Settings of one training run."""

    model: str
    source: Source
    stages: tuple[recipe.Stage, ...]
    run: Path
    """The run folder."""
    device: str
    workers: int
    """The number of data loading threads."""
    init: tuple[Path, ...] = ()
    """Runs or checkpoints with the initial weights of the first stage."""
    ranks: Distributed = Distributed()
    """The world size and the rank of this process."""
    logs: tuple[str, ...] = ()
    """Loggers besides `events.jsonl`."""
    strict_data: bool = False
    """Fail if the manifest lacks a dataset of the recipe."""
    compiled: bool = False
    """Use torch.compile."""
    cache: Path | None = None
    """Local cache for remote stores."""
    cache_bytes: int = CACHE_BYTES
    compute: Compute = Compute()
    """Where stores are packed and features computed."""
    claims: ExitStack = field(default_factory=ExitStack, compare=False, repr=False)
    """Keeps other trainings from repacking this run's stores; closed when `loop.train` ends."""

    @property
    def result(self) -> Path:
        """The checkpoint of the last stage, which exists once the run is finished."""
        return self.run / "checkpoints" / f"{self.stages[-1].name}.pt"

    @property
    def last(self) -> Path:
        """The checkpoint to resume from."""
        return self.run / "checkpoints" / "last.pt"

    @property
    def events(self) -> Path:
        """The event log; only rank 0 writes it."""
        return self.run / record_files.EVENTS if self.ranks.is_main else Path(os.devnull)

    def open_store(self, url: str) -> Store:
        """Open a store; a remote one is read through the cache of the run."""
        return Store(url, self.cache, self.cache_bytes)


def check_new(run: Path) -> None:
    """Raise UsageError if `run` exists and has contents.

    Leftovers of a run that was killed before it started are ignored.
    """
    if run.exists() and (not run.is_dir() or _has_contents(run)):
        remedy = "Choose another folder with --run."
        if (run / record_files.RUN).is_file():
            remedy += f" Continue it with --resume {shell(run)}."
        raise UsageError(f"{run}: already exists. {remedy}")


_NEW_RUN_REMEDY = "For a new run, choose another folder with --run."
_FIRST_FILES = ("checkpoints", "checkpoints/last.pt", record_files.RECIPE)
"""Files that `train` writes before run.json."""


def _has_contents(run: Path) -> bool:
    """Return whether a folder has more than leftovers of a killed run."""
    paths = [path for path in run.rglob("*") if not is_leftover(path.name)]
    names = {path.relative_to(run).as_posix() for path in paths}
    if not names:
        return False
    is_killed_run = "checkpoints" in names and names.issubset(_FIRST_FILES)
    return not is_killed_run


def locate_initial_weights(job: Job) -> list[Path]:
    """Resolve the paths of `--init` to checkpoint files.

    Usually there is one. If the first stage merges several stages (`init_from`), the user gives a
    path for each in order, one run folder with all of them, or one checkpoint of the stage itself.

    Raises UsageError for any other number of paths, and WeightsError for a missing file.
    """
    init_stages = job.stages[0].init_from
    paths = job.init
    if len(paths) == 1 and paths[0].is_dir():
        paths *= max(1, len(init_stages))  # the same run folder for each stage
    if len(paths) > 1 and len(paths) != len(init_stages):
        needs = f"needs {', '.join(init_stages)}" if init_stages else "takes one"
        raise UsageError(f"--init: got {len(paths)}, but stage {job.stages[0].name} {needs}.")
    if len(paths) == 1:
        return [checkpoint.locate(paths[0])]
    files = []
    for path, stage_name in zip(paths, init_stages, strict=True):
        file = path / "checkpoints" / f"{stage_name}.pt" if path.is_dir() else path
        files.append(checkpoint.locate(file))
    return files


def build_provenance(
    job: Job, data_by_stage: Sequence[StageData], clips: Sequence[Clips]
) -> dict[str, Any]:
    """Return what `run.json` and every checkpoint record of the data and the initial weights."""
    flow_entries = _describe_flow(job, data_by_stage, clips)
    initial_weights = _describe_initial_weights(job)

    # Each of these maps the name of a stage to facts about its datasets.
    trained_on = {}
    training_sets = {}
    missing_datasets = {}
    validated_on = {}
    validation_videos = {}
    if job.init:
        init_files = locate_initial_weights(job)
        trained_on[trained.INITIAL_WEIGHTS] = trained.read_training_videos(init_files)
    stages_from_files = []
    for stage, data, stage_clips in zip(job.stages, data_by_stage, clips, strict=True):
        training_splits = [data.training.split(name) for name in data.datasets]
        trained_on[stage.name] = _fingerprint_videos(job.source, training_splits)
        training_sets[stage.name] = accounting.account_for_datasets(stage, data, stage_clips)
        missing_datasets[stage.name] = list(data.lacking)
        validated_on[stage.name] = _fingerprint_videos(job.source, data.validation)
        validation_videos[stage.name] = {
            split.dataset: [video.name for video in split.videos] for split in data.validation
        }
        if not any(reader.packing for reader in stage_clips.readers):  # only stores have `packing`
            stages_from_files.append(stage.name)

    network_code = models.code(job.model)  # empty for a built-in network
    return {
        **({"network": network_code} if network_code else {}),
        "manifest": redact(use_slashes(str(job.source.file))),
        **data_hashes.build_hash_entries(job.source, job.stages),
        **flow_entries,
        "initial_weights": initial_weights,
        "trained_on": trained_on,
        "training_sets": training_sets,
        "frames_and_masks": _hash_frames_and_masks(job.source, data_by_stage),
        "stores": describe_stores(clips),
        "has_lanes": True,  # the order of samples; see `stream.sampling.lanes`
        "stages_from_files": stages_from_files,
        "features": _describe_features(clips),
        "recipe_also_names": missing_datasets,
        "validated_on": validated_on,
        "best_chosen_on": validation_videos,
    }


def _describe_flow(
    job: Job, data_by_stage: Sequence[StageData], clips: Sequence[Clips]
) -> dict[str, Any]:
    """Return the entries of the provenance about flow, without the zero flow of still images."""
    names = dict.fromkeys(name for data in data_by_stage for name in data.datasets)
    splits = {name: job.source.split(name) for name in names}
    records = {name: split.flow for name, split in splits.items() if not split.is_still}
    flows_at_cuts = []
    for stage, stage_clips in zip(job.stages, clips, strict=True):
        for reader in stage_clips.readers:
            if reader.dataset in records:
                flows_at_cuts.append(reader.read_flow_at_cuts())
                # A manifest describes only flow images; the store describes the vectors.
                if stage.data.needs_vectors and reader.packing:
                    records[reader.dataset] = reader.packing.flow_records[stage.data.flow]
    return {
        "flow": {name: record["fingerprint"] for name, record in records.items() if record},
        "flow_records": {name: record for name, record in records.items() if record},
        "frame_rates": {name: flow_settings.name_frame_rate(splits[name]) for name in records},
        "flow_stops_at_cuts": bool(flows_at_cuts) and all(flow.stops for flow in flows_at_cuts),
        "flow_crosses_cuts": any(flow.crossed_videos for flow in flows_at_cuts),
    }


def _describe_initial_weights(job: Job) -> object:
    """Return the initial checkpoints with their hashes, else the backbone weights or "random"."""
    if job.init:
        paths = locate_initial_weights(job)
        files = [{"file": use_slashes(str(path)), "sha256": hash_file(path)} for path in paths]
        return files[0] if len(files) == 1 else files
    stage = job.stages[0]
    pretrained_file = checkpoint.locate_pretrained(stage)
    if pretrained_file is not None:
        return {"pretrained": stage.pretrained, "sha256": hash_file(pretrained_file)}
    return recipe.to_dict(stage.network).get("backbone_weights") or "random"


def _describe_features(clips: Sequence[Clips]) -> dict[str, Any]:
    """Return dataset -> the description of the cached features in its store, if any."""
    features = {}
    for stage_clips in clips:
        for reader in stage_clips.readers:
            if reader.packing and reader.packing.features is not None:
                features[reader.dataset] = reader.packing.features
    return features


def _fingerprint_videos(
    source: Source, splits: Sequence[Split]
) -> dict[str, dict[str, str | None]]:
    """Return dataset -> video -> hash of the frames."""
    return {split.dataset: hashing.hash_images_per_video(source, split) for split in splits}


def identify_data(job: Job, data_by_stage: Sequence[StageData]) -> dict[str, Any]:
    """Return the names and hashes of a run's data, without paths, for comparison between nodes."""
    names = {name for data in data_by_stage for name in data.datasets}
    content_hashes = _hash_frames_and_masks(job.source, data_by_stage)
    return {
        "datasets": ", ".join(sorted(names)),
        **data_hashes.hash_manifest_entries(job.source, job.stages),
        **{f"frames and masks of {name}": digest for name, digest in content_hashes.items()},
    }


def _hash_frames_and_masks(source: Source, data_by_stage: Sequence[StageData]) -> dict[str, str]:
    """Return dataset -> hash of its frames and masks, for local files."""
    names = dict.fromkeys(name for data in data_by_stage for name in data.datasets)
    hashes = {name: data_hashes.hash_contents(source, source.split(name)) for name in names}
    return {name: digest for name, digest in hashes.items() if digest is not None}


def describe_stores(clips: Sequence[Clips]) -> dict[str, str]:
    """Return dataset -> image size and lossy compression, if any, of its training store."""
    readers = (reader for stage_clips in clips for reader in stage_clips.readers)
    return {reader.dataset: reader.packing.pixels for reader in readers if reader.packing}


def find_changed_data(
    job: Job, data_by_stage: Sequence[StageData], provenance: Mapping[str, Any]
) -> list[str]:
    """Return the datasets whose frames or masks have changed since the run started."""
    old = provenance.get("frames_and_masks", {})
    new = _hash_frames_and_masks(job.source, data_by_stage)
    return [name for name, digest in new.items() if old.get(name, digest) != digest]


def check_unchanged(
    job: Job,
    data_by_stage: Sequence[StageData],
    clips: Sequence[Clips],
    provenance: Mapping[str, Any],
) -> None:
    """Raise DataError if frames, masks or stores have changed since the run started."""
    if changed := find_changed_data(job, data_by_stage, provenance):
        raise DataError(
            f"{job.run}: frames or masks of {few(changed)} have changed since the run started. "
            f"Start a new run; to keep the weights, add --init {shell(job.run)}."
        )
    stores = describe_stores(clips)
    old = provenance.get("stores", stores)
    if repacked := derived.list_changed_keys(old, stores):
        changes = few([derived.describe_change(name, old, stores) for name in repacked])
        raise DataError(
            f"{job.run}: the stores were packed in another way when this run began: {changes}. "
            f"Pack them as before, or start a new run; --init {shell(job.run)} takes over its "
            "weights."
        )


def check_recipe(job: Job, saved: checkpoint.Checkpoint, reporter: Reporter) -> None:
    """Raise UsageError if recipe.toml has changed since the stage in last.pt was trained.

    If the code of the user's own network has changed, a warning is enough.
    """
    if changed_code := models.describe_code_change(job.model, saved.provenance.get("network")):
        is_finished = saved.training["position"]["stage"] >= len(job.stages)
        effect = "its weights come from the old code" if is_finished else "using the new version"
        reporter.warn(f"{changed_code} has changed since this run began; {effect}.")
    old = recipe.to_dict(saved.stage)
    new = next(recipe.to_dict(stage) for stage in job.stages if stage.name == saved.stage.name)
    if changed := derived.list_changed_keys(old, new):
        changes = few([derived.describe_change(key, old, new) for key in changed])
        raise UsageError(
            f"{job.run}: recipe.toml has changed since this run was trained: {changes}. "
            "Restore it, or start a new run: "
            f"{shell('--recipe', job.run / 'recipe.toml', '--init', job.run)}"
        )


def write_metadata(job: Job, provenance: dict[str, Any]) -> None:
    """Write `recipe.toml` and `run.json`."""
    stage_tables = {stage.name: recipe.to_dict(stage) for stage in job.stages}
    write_bytes(job.run / record_files.RECIPE, recipe.to_toml(stage_tables).encode())
    record = {
        "model": job.model,
        "stages": [stage.name for stage in job.stages],
        "device": job.device,
        "processes": job.ranks.world,
        "vsodpipe": __version__,
        "torch": str(torch.__version__),
        **provenance,
    }
    write_bytes(job.run / record_files.RUN, json.dumps(record, indent=1).encode() + b"\n")


def record_accumulate(job: Job, stage: recipe.Stage, accumulate: int) -> None:
    """Record in `run.json` that a stage ran out of memory and now has more micro-batches."""
    if job.ranks.is_main:
        record = read_json(job.run / record_files.RUN)
        record.setdefault("accumulate_after_out_of_memory", {})[stage.name] = accumulate
        write_bytes(job.run / record_files.RUN, json.dumps(record, indent=1).encode() + b"\n")


def read_saved_stages(run: Path, model: str, source: Source) -> tuple[recipe.Stage, ...]:
    """Return the saved stages of a run folder.

    Raises DataError if `run` is not a valid run folder, or has another model or other
    training data. Test data may change, and validation data once the run has finished.
    """
    record_file = run / record_files.RUN
    recipe_file = run / record_files.RECIPE
    if not record_file.is_file() or not recipe_file.is_file():
        raise DataError(f"{run} is not a run folder (no run.json). Start one with vsodpipe train.")
    record = read_json(record_file)
    recipes = read_toml(recipe_file)
    try:
        trained_model = record["model"]
        stage_tables = [recipes[name] for name in record["stages"]]
    except (TypeError, KeyError) as error:
        raise DataError(f"{run}: run.json or recipe.toml is corrupt. Start a new run.") from error
    if trained_model != model:
        raise DataError(f"{run} is a run of {trained_model}, not {model}. {_NEW_RUN_REMEDY}")
    stages = tuple(recipe.stage_from_dict(s, models.load(model).Options) for s in stage_tables)
    is_finished = bool(stages) and (run / "checkpoints" / f"{stages[-1].name}.pt").is_file()
    if not data_hashes.has_same_data(record, source, stages, is_finished):
        raise OtherDataError(
            f"{source.file} is not the manifest that {run} was started with. {_NEW_RUN_REMEDY}"
        )
    return stages


@contextmanager
def lock_run_folder(job: Job) -> Iterator[None]:
    """Create the run folder and lock it during the block.

    The lock ends with the process. Raises UsageError if another process trains in the folder.
    """
    sync.make_folders(job.run)

    def explain_busy(holder: object) -> UsageError:
        return UsageError(f"{job.run}: {holder} is training in it. Wait for it, or stop it.")

    with locks.hold_lock_or_raise(job.run, explain_busy):
        yield


def remove_unless_started(run: Path) -> None:
    """Remove the folder of a failed run, unless it has logged a step or a bad batch."""
    events = run / record_files.EVENTS
    has_steps = events.is_file() and events.stat().st_size > 0
    if not has_steps and not (run / record_files.BAD_BATCH).is_file():
        remove(run)


def truncate_events(run: Path, stages: list[str], position: Position) -> None:
    """Remove rows of `events.jsonl` that a resumed run will repeat."""
    file = run / record_files.EVENTS
    rows = []
    text = file.read_text(encoding="utf-8", errors="replace") if file.is_file() else ""
    for line in text.splitlines():
        try:
            row = json.loads(line)
            row_position = Position(stages.index(row["stage"]), row["epoch"], row["step"])
        except (ValueError, KeyError, TypeError, RecursionError):  # an incomplete row, after a kill
            continue
        if row_position < position:
            rows.append(line + "\n")
    write_bytes(file, "".join(rows).encode())


def hash_file(file: Path) -> str:
    """Return the SHA-256 of the contents of `file`."""
    return hashlib.sha256(file.read_bytes()).hexdigest()
