"""Decide what an export keeps, replaces and deletes in a folder that an earlier one has written.

Only files that an export wrote, and that are unchanged, are replaced or deleted. Its record has
their inventory, and its journal those of an interrupted export. Other files may lie beside the
folders of the datasets, but not in them, where a loader would read them.
"""

import os
from collections.abc import Collection
from contextlib import suppress
from functools import cache
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from vsodpipe import record_files
from vsodpipe.curate import export_files
from vsodpipe.curate.export_plan import ExportPlan
from vsodpipe.datasets.naming.folders import is_hidden
from vsodpipe.errors import DataError, few
from vsodpipe.io import derived, inventory
from vsodpipe.io.files import read_bytes, write_bytes
from vsodpipe.io.inventory import FileInventory


class ExistingFiles(NamedTuple):
    """The files of an earlier export, by their relative paths."""

    current: set[str]
    obsolete: list[str]
    """Those that the plan no longer has."""


def review_folder(out: Path, layout: str, plan: ExportPlan) -> ExistingFiles:
    """Compare `out` with the plan. Raises DataError if the export would harm or mix in a file."""
    if out.exists() and not out.is_dir():
        raise DataError(f"{out}: is a file. Choose another folder with --out.")
    written = FileInventory(_read_inventory(out, layout, plan).marks | _read_journal(out))
    files = _index_files(out, plan)
    current = {
        path
        for path in files.keys() & plan.files.keys()
        if export_files.is_current(files[path], plan.files[path])
    }
    outgoing = {p: files[p] for p in files if p not in current and p not in plan.folder_records}
    _refuse_own_sources(out, outgoing.values(), plan)
    digests = inventory.digest_files(outgoing)

    def is_ours(path: str) -> bool:
        if _is_record(path) or written.has_content(path, digests.get(path)):
            return True
        return path in plan.files and export_files.is_link_to(files[path], plan.files[path])

    if foreign := [path for path in outgoing if not is_ours(path)]:
        raise DataError(
            f"{out} has files that were edited there, or that export did not write: "
            f"{few(foreign, 3)}. Move them away, or choose a new folder with --out."
        )
    return ExistingFiles(current, [path for path in outgoing if path not in plan.files])


def _refuse_own_sources(out: Path, outgoing: Collection[Path], plan: ExportPlan) -> None:
    """Raise DataError if a file that would be replaced or deleted is one that the export reads."""
    resolve_folder = cache(os.path.realpath)

    def locate(file: Path) -> str:
        return os.path.join(resolve_folder(file.parent), file.name)

    places = set(map(locate, outgoing))
    for source, _, _ in plan.files.values() if places else ():
        if isinstance(source, Path) and places & {locate(source), os.path.realpath(source)}:
            raise DataError(
                f"{out} has the files that are to be exported, such as {source}. Choose a new "
                "folder with --out."
            )


def _read_inventory(out: Path, layout: str, plan: ExportPlan) -> FileInventory:
    """Return what an earlier export has written. Raises DataError if that was of other data."""
    record = derived.read_record(out / record_files.EXPORT)
    if record is None:
        return FileInventory()
    datasets = list(map(str, record.settings.get("datasets", ())))
    if record.settings.get("layout") != layout or not plan.datasets.keys() >= set(datasets):
        raise DataError(
            f"{out} has an export of {few(datasets)} with --layout {record.settings.get('layout')}."
            " Choose a new folder with --out, or export all its datasets in one command."
        )
    return FileInventory.parse(record.made) or FileInventory()


def _read_journal(out: Path) -> set[str]:
    journal = out / record_files.JOURNAL
    return set(read_bytes(journal).decode(errors="replace").split()) if journal.is_file() else set()


def add_to_journal(out: Path, path: str, digest: str) -> None:
    """Note a file that is about to be written, so that it is known as ours after a kill."""
    with open(out / record_files.JOURNAL, "a", encoding="ascii") as journal:
        journal.write(f"\n{FileInventory.take({}, {path: digest}).dump()}")


def is_finished(out: Path) -> bool:
    """Return whether the record in `out` is that of the last export."""
    return (out / record_files.EXPORT).is_file() and not (out / record_files.JOURNAL).exists()


def _index_files(out: Path, plan: ExportPlan) -> dict[str, Path]:
    """Return the files in the folders of the datasets, without hidden ones of other programs."""
    top_folders = sorted({path.partition("/")[0] for path in plan.files})
    return {
        f"{top}/{path}": file
        for top in top_folders
        for path, file in inventory.index_files(out / top).items()
        if _is_record(path) or not any(map(is_hidden, path.split("/")))
    }


def _is_record(path: str) -> bool:
    return path.endswith((record_files.INHERITED, record_files.FLOW))


def delete_files(out: Path, paths: list[str]) -> None:
    """Delete files, and the folders that become empty, which a loader would take for videos."""
    for path in paths:
        (out / path).unlink()
        with suppress(OSError):  # the first folder that is not empty
            for folder in PurePosixPath(path).parents[:-1]:
                (out / folder).rmdir()


def write_record(out: Path, layout: str, plan: ExportPlan) -> None:
    """Record the files of a finished export."""
    written = FileInventory.take({path: out / path for path in plan.files})
    settings = {"layout": layout, "datasets": list(plan.datasets)}
    record = derived.Record("vsodpipe export", settings, {}, {inventory.KEY: written.dump()})
    write_bytes(out / record_files.EXPORT, record.dump())
    (out / record_files.JOURNAL).unlink(missing_ok=True)
