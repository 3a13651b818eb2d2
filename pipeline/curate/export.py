"""`vsodpipe export`: write datasets in the folder layout of published code, such as DPA.

`run` plans every file, checks the plan against the output folder, and only then writes. Names and
files that the published data loader could not read are changed, with a note that says why.
`export_plan` makes the plan, `export_folder` compares it with an earlier export, and
`manifest.layouts.table` describes the layouts.
"""

import os
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from vsodpipe.curate import export_files, export_folder
from vsodpipe.curate.export_plan import ExportedFiles, ExportPlan, plan_export
from vsodpipe.errors import DataError, UsageError, counted
from vsodpipe.io import sync
from vsodpipe.io.files import write_bytes
from vsodpipe.runtime.progress import Reporter


@dataclass(frozen=True)
class ExportSummary:
    """The result of an export: the datasets by name in `sets`, and numbers of files."""

    sets: dict[str, ExportedFiles]
    linked: int
    """Hard links and plain copies."""
    converted: int
    """Masks converted to the form that the loader reads, and the images of stores."""
    lists: int
    kept: int
    """Files that already existed; not counted elsewhere."""
    removed: int
    """Files of an earlier export that the datasets no longer have."""
    notes: tuple[str, ...]

    @property
    def has_changes(self) -> bool:
        return bool(self.linked or self.converted or self.lists or self.removed)


def run(
    names: Sequence[str],
    layout: str,
    out: Path,
    root: Path,
    reporter: Reporter,
    *,
    allow_outdated: bool = False,
) -> ExportSummary:
    """Write datasets into a folder in a published layout. An earlier export there is updated.

    The folder has no symbolic links, so it can be archived or moved.
    Masks that the published loader would misread are converted: to PNG with the grey levels 0 and
    255, or with the palette indices 0 and 1.

    Args:
        names: Manifests, stores, or datasets or groups of the data root.
        layout: A key of `LAYOUTS`.
        out: The output folder.
        root: The data root.
        reporter: Receives progress and warnings.
        allow_outdated: Whether to export data whose sources have changed.

    Raises UsageError for unknown names and unsupported datasets. Raises DataError for missing
    files, conflicting names, and foreign files in `out`.
    """
    real_out = Path(os.path.realpath(out))
    if Path(os.path.realpath(root)) in (real_out, *real_out.parents):
        raise UsageError(f"{out} is inside the data root. Choose another folder.")
    plan = plan_export(names, layout, root, reporter, allow_outdated)
    _require_sources(plan)
    existing = export_folder.review_folder(out, layout, plan)
    export_folder.delete_files(out, existing.obsolete)
    # The records are written first, so that no frame is ever without its record.
    for path, text in plan.folder_records.items():
        if text:
            write_bytes(out / path, text.encode())
        else:
            (out / path).unlink(missing_ok=True)
    counts = _write_files(out, plan, existing.current, reporter)
    if counts or existing.obsolete or not export_folder.is_finished(out):
        export_folder.write_record(out, layout, plan)
    if counts["converted"]:
        plan.notes.append(f"{counted(counts['converted'], 'mask', 'are')} converted to 0/255 PNG")
    if counts["indexed"]:
        plan.notes.append(
            f"{counted(counts['indexed'], 'mask', 'are')} converted to the palette indices 0 and "
            "1, because the loader takes 255 for void"
        )
    if counts:
        for note in plan.notes:
            reporter.say(f"note: {note}")
    for warning in plan.warnings:
        reporter.warn(warning)
    return ExportSummary(
        sets=plan.datasets,
        linked=counts["linked"],
        converted=counts["converted"] + counts["indexed"] + counts["stored"],
        lists=counts["lists"],
        kept=len(existing.current),
        removed=len(existing.obsolete),
        notes=tuple(plan.notes),
    )


def _require_sources(plan: ExportPlan) -> None:
    """Raise DataError for a missing file, since half an export would block the next attempt."""
    for source, _, _ in plan.files.values():
        if isinstance(source, Path) and not source.is_file():
            raise DataError(f"{source}: no such file. Write its manifest again.")


def _write_files(
    out: Path, plan: ExportPlan, current: set[str], reporter: Reporter
) -> Counter[str]:
    """Write the files that are not `current`; return their number by kind."""
    todo = [path for path in plan.files if path not in current]
    counts = Counter[str]()
    sync.make_folders(out)
    with reporter.task(f"export to {out}", len(todo), "file") as counter:
        for path in todo:
            announce = partial(export_folder.add_to_journal, out, path)
            counts[export_files.write_file(out / path, plan.files[path], announce)] += 1
            counter.advance()
    sync.sync_paths((out / path).parent for path in todo)
    return counts


def format_summary(summary: ExportSummary, out: Path) -> tuple[str, ...]:
    """Return a line for each dataset, or a single one if nothing had to be written."""
    if not summary.has_changes:
        return (f"{out} is up to date",)
    return tuple(
        f"{dataset}: {counted(files.videos, 'video')}, {counted(files.frames, 'frame')} in "
        f"{out / files.folder}"
        for dataset, files in summary.sets.items()
    )
