"""The place where a store is written: whether what is there can stay, and taking it over."""

import json
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

from vsodpipe.errors import DataError, UsageError, VsodpipeError
from vsodpipe.io import derived
from vsodpipe.io.derived import PLAN
from vsodpipe.io.output import OutputFolder
from vsodpipe.pack import shard
from vsodpipe.pack.plan import PackPlan
from vsodpipe.pack.settings import PackSettings
from vsodpipe.store import hdf5_format, reader, schema, zarr_format
from vsodpipe.store.zarr_format import ROOT


def check_name(url: str, options: PackSettings) -> None:
    """Raise UsageError if the suffix of `url` does not fit the container in `options`."""
    is_hdf5 = url.endswith(hdf5_format.SUFFIXES)
    if options.container == "hdf5" and (not is_hdf5 or "://" in url):
        raise UsageError(f"{url}: HDF5 can only be written to a local file NAME.h5. Copy it later.")
    if options.container == "zarr" and is_hdf5:
        raise UsageError(f"{url}: HDF5 suffix. Add --format hdf5, or name it NAME.zarr.")


def can_keep(url: str, plan: PackPlan, force: bool, say: Callable[[str], None]) -> bool:
    """Return whether the existing store can stay. Raises DataError if it is something else."""
    if "://" not in url:
        if not os.path.lexists(url):
            return False
    else:
        names = OutputFolder(url).list_files()
        is_unfinished = ROOT not in names and PLAN in names
        if not names or is_unfinished:
            return False
    attributes = _read_attributes(url)
    if attributes is None:
        raise DataError(f"{url}: already exists and is not a store. Use --out.")
    if force:  # it may be damaged
        return False
    record = derived.parse_record(attributes.get("packed_from"), url, "Use --force to replace it.")
    is_whole = partial(_has_all_shards, OutputFolder(url), attributes)
    return derived.can_reuse_record(url, record, plan.record, is_whole=is_whole, say=say)


@contextmanager
def claim_url(
    url: str,
    plan: PackPlan,
    fits: Callable[[Callable[[str], None]], bool],
    say: Callable[[str], None],
) -> Iterator[str | None]:
    """Do what `derived.build_result_with` does at a URL, where nothing can be locked or renamed.

    Yields `url`, or None if the store there `fits`. A file with the plan marks the folder as ours
    until the store is complete.
    """
    output = OutputFolder(url)
    content = plan.record.dump()
    if fits(say):
        names = output.list_files()  # a killed run may have left its plan or notes
        output.remove([name for name in names if name.startswith(".")])
        yield None
        return
    if ROOT in output.list_files() or output.read(PLAN) != content:
        output.write(PLAN, b"outdated")
        _delete_unfinished(output)
        output.write(PLAN, content)
    try:
        yield url
    except DataError:  # after other errors, the next run continues
        with suppress(VsodpipeError):
            _delete_unfinished(output)
            output.remove([PLAN])
        raise
    output.remove([PLAN])


def check_claim(url: str, plan: PackPlan) -> None:
    """Raise VsodpipeError if another process has claimed `url` since `claim_url`."""
    if OutputFolder(url).read(PLAN) != plan.record.dump():
        raise VsodpipeError(f"{url}: another process is packing there. Stop one, run again.")


def _delete_unfinished(output: OutputFolder) -> None:
    """Delete all files except the plan. Notes go first, as they mark shards as finished."""
    names = set(output.list_files()) - {PLAN}
    notes = {name for name in names if name.startswith(f"{shard.NOTES_FOLDER}/")}
    output.remove([*notes])
    output.remove([*names - notes])


def _has_all_shards(output: OutputFolder, attributes: dict[str, Any], _: derived.Record) -> bool:
    """Return whether a zarr store has all its shards; HDF5 stores are a single file."""
    if output.url.endswith(hdf5_format.SUFFIXES):
        return True
    files = {
        zarr_format.name_shard_file(group.named(array), number)
        for group in (schema.SizeGroup(**values) for values in attributes["groups"])
        for array, sizes in group.bytes.items()
        for number, size in enumerate(sizes)
        if size
    }
    return files.issubset(output.list_files())


def _read_attributes(url: str) -> dict[str, Any] | None:
    """Return the attributes of a store of any version, None if it is not a store."""
    try:
        if url.endswith(hdf5_format.SUFFIXES):
            return reader.Store(url).attributes
        attributes = json.loads(OutputFolder(url).read(ROOT) or b"")["attributes"]
        return attributes if attributes["schema"]["name"] == schema.SCHEMA else None
    except (DataError, ValueError, KeyError, TypeError):
        return None
