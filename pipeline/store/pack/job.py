"""Packing: one task per shard. The metadata is written last, and an interrupted pack continues."""

import json
import os
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import asdict, dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError, UsageError, VsodpipeError, counted, shell
from vsodpipe.flows import job as flow_job
from vsodpipe.flows import record as flow_record
from vsodpipe.io import derived
from vsodpipe.io.derived import PLAN
from vsodpipe.io.files import remove
from vsodpipe.io.output import OutputFolder
from vsodpipe.manifest.open import open_manifest
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.models.recipe import Stage
from vsodpipe.runtime import cluster
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter, duration
from vsodpipe.store import hdf5_format, reader, schema, shards, zarr_format
from vsodpipe.store.pack import feature_index, for_stage, metadata, next_step, shard
from vsodpipe.store.pack import plan as pack_plan
from vsodpipe.store.pack.options import JobOptions as JobOptions
from vsodpipe.store.pack.plan import PackOptions, PackPlan
from vsodpipe.store.videos import job as video_job
from vsodpipe.store.videos import sources as video_sources

ROOT = "zarr.json"
"""File that completes a zarr store."""
BUILT = "store.h5"
"""Name of an HDF5 store beside the shards that it is made from."""
MEASURED = 4
"""Frames that `estimate` encodes."""


@dataclass(frozen=True)
class Packed:
    """Result of a pack."""

    path: str
    frames: int
    shards: int
    bytes: int
    kept: bool
    """Whether an existing store from the same files was kept."""


@dataclass(frozen=True)
class PackEstimate:
    """What a pack would write."""

    frames: int
    arrays: tuple[str, ...]
    bytes: int
    files: int
    seconds: float
    """With one process, extrapolated from the measured frames."""
    measured: int


def run(options: JobOptions, reporter: Reporter) -> Outcome:
    """Pack a dataset, all of a manifest, or videos; or estimate it. See `pack` for the errors."""
    cluster.check(options.cluster)
    stage = _choose_stage(options)
    size = pack_plan.parse_size(options.size or "384")
    how = PackOptions(size, options.compression, options.container, options.flow or "picture")
    if stage is not None:
        recipe = for_stage.choose_options(stage.data)
        how = replace(how, size=recipe.size, flow=recipe.flow)
        reporter.say(f"packing for stage {stage.name} of {options.network}")
    if not _reads_videos(options, how, reporter):
        return _pack_files(options, how, stage, reporter)
    if (
        options.flow is None and stage is None and options.engine is not None
    ):  # vectors cost no more once they are computed
        how = replace(how, flow="both")
    outcome = video_job.run(options, how, reporter)
    if stage is not None and stage.data.features and not options.dry_run:
        outcome.value["features"] = _pack_features(options, outcome.value["path"], stage, reporter)
    return outcome


def _reads_videos(options: JobOptions, how: PackOptions, reporter: Reporter) -> bool:
    """Return whether videos have to be decoded or flow computed, as no files have all of it."""
    is_dataset = (catalogue.data_root(options.data) / options.name).is_dir() and catalogue.is_bare(
        options.name
    )
    if options.needs_decoding or (not is_dataset and video_sources.names_videos(options.name)):
        return True
    if options.engine is None:
        return options.needs_engine
    if not is_dataset or how.flow != "picture":
        return True
    try:
        (split,) = open_manifest(
            options.name, data=options.data, masks_as=options.masks_as
        ).manifest.datasets
    except DataError:  # only some videos have flow
        return True
    if split.flow is None:
        return True
    engine, _ = flow_job.create_engine(options.flow_options(), Reporter(quiet=True))
    if split.flow.get("engine") == engine.fingerprint:
        return False
    reporter.say(f"note: the flow files of {split.dataset} are of another engine, and not used")
    return True


def _pack_files(
    options: JobOptions, how: PackOptions, stage: Stage | None, reporter: Reporter
) -> Outcome:
    """Pack the frames, masks and flow that a manifest lists."""
    source = open_manifest(options.name, reporter, data=options.data, masks_as=options.masks_as)
    splits = source.manifest.datasets
    if stage is not None:
        splits = for_stage.select_training_splits(splits)
    if options.out is not None and len(splits) > 1:
        raise UsageError(f"--out: {options.name} has {len(splits)} datasets. Pack one by one.")
    lines, values = [], {}
    for split in splits:
        target = _choose_target(options, source, split, how, stage)
        step = _estimate_split if options.dry_run else _pack_split
        value, line = step(options, source.root, split, target, how, reporter)
        if stage is not None and stage.data.features:
            value["features"] = _pack_features(options, target, stage, reporter)
            line += f", and {value['features'] or 'the features of the frozen encoder'}"
        values[split.dataset] = value
        lines.append(line)
    result = values if len(values) > 1 else next(iter(values.values()))
    if options.dry_run:
        return Outcome(result, tuple(lines))
    first = splits[0]
    training = next_step.name_training(first, first.flow is not None and how.flow != "raw")
    if stage is not None:
        training = [str(options.network), *(["--stage", stage.name] if options.stage else [])]
    if options.out is not None or not training:
        return Outcome(result, tuple(lines), shell("vsodpipe", "store", target))
    following = next_step.propose_training(options.name, source.root, first, training)
    return Outcome(result, tuple(lines), following)


def _choose_stage(options: JobOptions) -> Stage | None:
    """Return the stage of `--for`, None without that option."""
    if options.network is None:
        if options.stage is not None:
            raise UsageError("--stage is that of a network. Add --for NETWORK.")
        if options.device != "auto" and options.engine is None:
            raise UsageError("--device is for --engine or --for. Add one, or remove --device.")
        return None
    if options.size is not None or options.flow is not None:
        raise UsageError("--for takes size and flow from the recipe. Remove --size and --flow.")
    from vsodpipe.store.pack import for_network  # imports torch

    stage = for_network.choose_stage(options.network, options.stage, options.device)
    for_network.check_container(options.container, options.network, stage)
    return stage


def _choose_target(
    options: JobOptions, source: Source, split: Split, how: PackOptions, stage: Stage | None
) -> str:
    if options.out is not None:
        return options.out
    if options.container == "hdf5":
        return f"{for_stage.locate_stores(source)}/{split.dataset}.h5"
    if stage is None and source.store is not None:
        raise UsageError(f"{source.file}: is the manifest of a store. Name the new one with --out.")
    if stage is None:
        return f"{source.root}/{split.dataset}.zarr"
    return for_stage.choose_target(source, split, stage.data, how)


def _estimate_split(
    options: JobOptions, root: str, split: Split, target: str, how: PackOptions, reporter: Reporter
) -> tuple[dict[str, Any], str]:
    plan = estimate(split, root, how)
    line = (
        f"{target}: {counted(plan.frames, 'frame')} of {', '.join(plan.arrays)}, about "
        f"{plan.bytes / 1e6:.0f} MB in {counted(plan.files, 'file')}, "
        f"{duration(plan.seconds)} in one process (measured on {plan.measured} frames)"
    )
    return asdict(plan), line


def _pack_split(
    options: JobOptions, root: str, split: Split, target: str, how: PackOptions, reporter: Reporter
) -> tuple[dict[str, Any], str]:
    store = pack(split, root, target, how, reporter, where=options.cluster, force=options.force)
    if split.flow is None and how.flow == "picture":
        remedy = flow_record.remedy(split.dataset, root)
        reporter.warn(f"{split.dataset} has no flow, so its store has none. {remedy}")
    size = options.size or "x".join(map(str, how.size or ()))
    line = (
        f"{store.path}: {counted(store.frames, 'frame')} at {size}, "
        f"{store.bytes / 1e6:.0f} MB in {counted(store.shards, 'shard')} per array"
        f"{' (already up to date)' if store.kept else ''}"
    )
    return asdict(store), line


def _pack_features(options: JobOptions, url: str, stage: Stage, reporter: Reporter) -> str | None:
    """Add a stage's features to its store and return the name of their array; None in a dry run."""
    if options.dry_run:
        return None
    from vsodpipe.store.pack import for_network

    compute = for_network.Compute(options.device, options.cluster)
    return for_network.pack_features(url, str(options.network), stage, compute, reporter)


def pack(
    split: Split,
    root: str,
    target: str | Path,
    options: PackOptions,
    reporter: Reporter,
    *,
    where: str | None = None,
    force: bool = False,
) -> Packed:
    """Write the store of `split` (files relative to `root`) to `target`, a path or URL.

    `where` is a cluster as in `cluster.map_unordered`. An existing store is kept if its source
    files are unchanged, and packed again if not. A store with other options is only replaced with
    `force`, anything else never. A damaged source file ends the pack, and nothing is left behind.
    """
    url = str(target).rstrip("/")
    _check_name(url, options)
    plan = pack_plan.make(split, root, options)
    remote, hdf5 = "://" in url, options.container == "hdf5"

    def inputs() -> Mapping[str, str]:
        return pack_plan.make(split, root, options).record.inputs

    fits = partial(_fits, url, plan, force)
    place: AbstractContextManager[Path | str | None]
    if remote:
        place = _at_url(url, plan, fits, reporter.say)
    else:
        part, say = BUILT if hdf5 else "", reporter.say
        place = derived.making(
            Path(url), plan.record, inputs, fits, resume=True, part=part, say=say
        )
    with place as folder:
        if folder is not None:
            output = OutputFolder(str(folder))
            notes = _write_shards(plan, output, reporter, where)
            if remote:  # before its metadata completes the store
                derived.check_unchanged(url, plan.record, inputs)
                if output.read(PLAN) != plan.record.dump():
                    raise VsodpipeError(
                        f"{url}: another process is packing there. Stop one, run again."
                    )
            attributes, tables = metadata.describe(plan, notes)
            if hdf5:
                local = Path(output.url)
                hdf5_format.assemble(local / BUILT, attributes, tables, local)
            else:
                for name, data in zarr_format.metadata_files(attributes, tables):
                    output.write(name, data)
                output.remove([*notes])
                if not remote:
                    remove(Path(output.url, ".done"))
                if not remote and not force:
                    checksums = tables["stored_crc32c"][:, plan.arrays.index("img")]
                    feature_index.carry_over_arrays(Path(url), Path(output.url), checksums)
    store = reader.Store(url)
    size = os.path.getsize(url) if hdf5 else store.nbytes
    return Packed(url, len(store), plan.shards, size, folder is None)


def estimate(split: Split, root: str, options: PackOptions) -> PackEstimate:
    """Return what `pack` would write, measured on the first frames."""
    plan = pack_plan.make(split, root, options)
    task = next(plan.tasks(OutputFolder("")))
    entries = task.entries[:MEASURED]
    started = time.perf_counter()
    encoded = [shard.encode(task, entry, array)[0] for entry in entries for array in plan.arrays]
    took = time.perf_counter() - started
    height, width = task.group.size
    scale = sum(g.frames * g.size[0] * g.size[1] for g in plan.groups) / (height * width)
    count = plan.shards * len(plan.arrays) + 2 * len(schema.TABLES)
    indices = sum(g.shards * shards.index_bytes(g.shard) for g in plan.groups) * len(plan.arrays)
    return PackEstimate(
        frames=len(plan.entries),
        arrays=plan.arrays,
        bytes=round(sum(len(c) for c in encoded if c) / len(entries) * scale) + indices,
        files=1 if options.container == "hdf5" else count,
        seconds=took / len(entries) * scale,
        measured=len(entries),
    )


def _check_name(url: str, options: PackOptions) -> None:
    is_hdf5 = url.endswith(hdf5_format.SUFFIXES)
    if options.container == "hdf5" and (not is_hdf5 or "://" in url):
        raise UsageError(f"{url}: HDF5 can only be written to a local file NAME.h5. Copy it later.")
    if options.container == "zarr" and is_hdf5:
        raise UsageError(f"{url}: HDF5 suffix. Add --format hdf5, or name it NAME.zarr.")


def _fits(url: str, plan: PackPlan, force: bool, say: Callable[[str], None]) -> bool:
    """Return whether the existing store can stay. Raises DataError if it is something else."""
    if "://" not in url:
        if not os.path.lexists(url):
            return False
    elif not (names := OutputFolder(url).names()) or (ROOT not in names and PLAN in names):
        return False
    attributes = _attributes(url)
    if attributes is None:
        raise DataError(f"{url}: already exists and is not a store. Use --out.")
    if force:  # it may be damaged
        return False
    record = derived.parse(attributes.get("packed_from"), url, "Use --force to replace it.")
    is_whole = partial(_is_whole, OutputFolder(url), attributes)
    return derived.fits(url, record, plan.record, is_whole=is_whole, say=say)


@contextmanager
def _at_url(
    url: str,
    plan: PackPlan,
    fits: Callable[[Callable[[str], None]], bool],
    say: Callable[[str], None],
) -> Iterator[str | None]:
    """Do what `derived.making` does at a URL, where nothing can be locked or renamed.

    The plan marks the folder as ours until the store is complete.
    """
    output, content = OutputFolder(url), plan.record.dump()
    if fits(say):
        names = output.names()  # with those of a run that was killed at its very end
        output.remove([name for name in names if name.startswith(".")])
        yield None
        return
    if ROOT in output.names() or output.read(PLAN) != content:
        output.write(PLAN, b"outdated")
        _clear(output)
        output.write(PLAN, content)
    try:
        yield url
    except DataError:  # after other errors, the next run continues
        with suppress(VsodpipeError):
            _clear(output)
            output.remove([PLAN])
        raise
    output.remove([PLAN])


def _clear(output: OutputFolder) -> None:
    """Delete an unfinished store but for its plan; first the notes, which vouch for the shards."""
    names = set(output.names()) - {PLAN}
    notes = {name for name in names if name.startswith(".done/")}
    output.remove([*notes])
    output.remove([*names - notes])


def _is_whole(output: OutputFolder, attributes: dict[str, Any], _: derived.Record) -> bool:
    """Return whether a zarr store has all its shards; HDF5 stores are a single file."""
    if output.url.endswith(hdf5_format.SUFFIXES):
        return True
    files = {
        zarr_format.shard_file(group.named(array), number)
        for group in (schema.SizeGroup(**values) for values in attributes["groups"])
        for array, sizes in group.bytes.items()
        for number, size in enumerate(sizes)
        if size
    }
    return files.issubset(output.names())


def _attributes(url: str) -> dict[str, Any] | None:
    """Return the attributes of a store of any version, None if it is not a store."""
    try:
        if url.endswith(hdf5_format.SUFFIXES):
            return reader.Store(url).attributes
        attributes = json.loads(OutputFolder(url).read(ROOT) or b"")["attributes"]
        return attributes if attributes["schema"]["name"] == schema.SCHEMA else None
    except (DataError, ValueError, KeyError, TypeError):
        return None


def _write_shards(
    plan: PackPlan, output: OutputFolder, reporter: Reporter, where: str | None
) -> dict[str, dict[str, Any]]:
    """Write the shards that are not finished yet; return the notes of all shards."""
    tasks, notes, todo = list(plan.tasks(output)), {}, []
    present = set(output.names())
    for task in tasks:
        data = output.read(task.note) if task.note in present else None
        if data is None:
            todo.append(task)
        else:
            notes[task.note] = json.loads(data)
    finished = sum(len(task.entries) for task in tasks) - sum(len(t.entries) for t in todo)
    title = f"pack {plan.split.dataset}"
    with reporter.task(title, len(plan.entries), "frame", finished) as counter:
        for frames, name, note in cluster.map_unordered(shard.write, todo, where, say=reporter.say):
            notes[name] = note
            counter.advance(frames)
    return {task.note: notes[task.note] for task in tasks}
