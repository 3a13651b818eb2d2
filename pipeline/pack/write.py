"""Writing the store of a dataset's files: one task per shard, and the metadata last.

An interrupted pack continues with the shards that are missing.
"""

import json
import os
from collections.abc import Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from vsodpipe.io import derived
from vsodpipe.io.files import remove
from vsodpipe.io.output import OutputFolder
from vsodpipe.manifest.schema import Split
from vsodpipe.pack import destination, metadata, shard
from vsodpipe.pack import plan as pack_plan
from vsodpipe.pack.features import feature_index
from vsodpipe.pack.plan import PackPlan
from vsodpipe.pack.settings import PackSettings
from vsodpipe.runtime import cluster
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store import hdf5_format, reader, schema, zarr_format

HDF5_FILE = "store.h5"
"""Name of an HDF5 store while it lies beside the shards that it is assembled from."""


@dataclass(frozen=True)
class PackResult:
    """Result of a pack."""

    path: str
    frames: int
    shards: int
    bytes: int
    kept: bool
    """Whether an existing store from the same files was kept."""


def pack(
    split: Split,
    root: str,
    target: str | Path,
    options: PackSettings,
    reporter: Reporter,
    *,
    where: str | None = None,
    force: bool = False,
) -> PackResult:
    """Write the store of `split` (files relative to `root`) to `target`, a path or URL.

    `where` is a cluster as in `cluster.map_unordered`. An existing store is kept if its source
    files are unchanged, and packed again if not. A store with other options is only replaced with
    `force`, anything else never. A damaged source file ends the pack, and nothing is left behind.
    """
    url = str(target).rstrip("/")
    destination.check_name(url, options)
    plan = pack_plan.make_plan(split, root, options)
    is_remote = "://" in url
    is_hdf5 = options.container == "hdf5"

    def read_inputs() -> Mapping[str, str]:
        return pack_plan.make_plan(split, root, options).record.inputs

    feature_arrays = feature_index.list_arrays(OutputFolder(url))
    can_keep = partial(destination.can_keep, url, plan, force)
    claim: AbstractContextManager[Path | str | None]
    if is_remote:
        claim = destination.claim_url(url, plan, can_keep, reporter.say)
    else:
        part = HDF5_FILE if is_hdf5 else ""
        claim = derived.build_result_with(
            Path(url), plan.record, read_inputs, can_keep, resume=True, part=part, say=reporter.say
        )
    with claim as folder:
        if folder is not None:
            output = OutputFolder(str(folder))
            notes = _write_shards(plan, output, reporter, where)
            if is_remote:  # before its metadata completes the store
                derived.check_unchanged(url, plan.record, read_inputs)
                destination.check_claim(url, plan)
            tables = _finish_store(plan, output, notes)
            if not (is_remote or is_hdf5 or force):
                checksums = tables["stored_crc32c"][:, plan.arrays.index("img")]
                feature_index.carry_over_arrays(Path(url), Path(output.url), checksums)
    feature_index.report_dropped_arrays(OutputFolder(url), feature_arrays, reporter)
    store = reader.Store(url)
    size = os.path.getsize(url) if is_hdf5 else store.nbytes
    return PackResult(url, len(store), plan.shards, size, kept=folder is None)


def _write_shards(
    plan: PackPlan, output: OutputFolder, reporter: Reporter, where: str | None
) -> dict[str, shard.Note]:
    """Write the shards that are not finished yet; return the notes of all shards by file name."""
    tasks = list(plan.tasks(output))
    present = set(output.list_files())
    notes = {}
    missing = []
    for task in tasks:
        data = output.read(task.note) if task.note in present else None
        if data is None:
            missing.append(task)
        else:
            notes[task.note] = json.loads(data)
    total = len(plan.entries)
    finished = total - sum(len(task.entries) for task in missing)
    with reporter.task(f"pack {plan.split.dataset}", total, "frame", finished) as counter:
        results = cluster.map_unordered(shard.write_shard, missing, where, say=reporter.say)
        for frames, name, note in results:
            notes[name] = note
            counter.advance(frames)
    return {task.note: notes[task.note] for task in tasks}


def _finish_store(
    plan: PackPlan, output: OutputFolder, notes: Mapping[str, shard.Note]
) -> schema.Tables:
    """Write the zarr metadata, or assemble the HDF5 file; return the tables of the store."""
    attributes, tables = metadata.describe(plan, notes)
    if plan.options.container == "hdf5":
        folder = Path(output.url)
        hdf5_format.assemble(folder / HDF5_FILE, attributes, tables, folder)
        return tables
    for name, data in zarr_format.encode_metadata_files(attributes, tables):
        output.write(name, data)
    output.remove([*notes])
    if "://" not in output.url:
        remove(Path(output.url, shard.NOTES_FOLDER))
    return tables
