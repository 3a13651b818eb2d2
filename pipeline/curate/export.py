"""`vsodpipe export`: link datasets into the folder layout of published code, such as DPA.

`run` plans every file, checks the plan against the output folder, and only then writes. Names and
files that the published data loader could not read are changed, with a note that says why.
`export_plan` makes the plan, and `manifest.layouts.table` describes the layouts.
"""

import filecmp
import io
import os
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np
from PIL import Image

from vsodpipe.curate.export_plan import (
    ExportedFiles,
    ExportPlan,
    PlannedFile,
    plan_export,
)
from vsodpipe.datasets.masks import mask_decoding
from vsodpipe.datasets.naming import file_tree
from vsodpipe.errors import DataError, UsageError, counted
from vsodpipe.io import images
from vsodpipe.io.files import link_or_copy, read_bytes, replace_atomically, write_bytes
from vsodpipe.runtime.progress import Reporter


@dataclass(frozen=True)
class ExportSummary:
    """The result of an export: the datasets by name in `sets`, and numbers of files."""

    sets: dict[str, ExportedFiles]
    linked: int
    converted: int
    """Masks converted to the form that the loader reads."""
    lists: int
    kept: int
    """Files that already existed; not counted elsewhere."""
    notes: tuple[str, ...]


def run(
    names: Sequence[str], layout: str, out: Path, root: Path, reporter: Reporter
) -> ExportSummary:
    """Link datasets into a folder in a published layout. Files of an equal export are kept.

    Masks that the published loader would misread are converted: to PNG with the grey levels 0 and
    255, or with the palette indices 0 and 1.

    Args:
        names: Manifests, or datasets or groups of the data root.
        layout: A key of `LAYOUTS`.
        out: The output folder.
        root: The data root.
        reporter: Receives progress and warnings.

    Raises UsageError for unknown names and unsupported datasets. Raises DataError for missing
    files, conflicting names, and foreign files in `out`.
    """
    real_out = Path(os.path.realpath(out))
    if Path(os.path.realpath(root)) in (real_out, *real_out.parents):
        raise UsageError(f"{out} is inside the data root. Choose another folder.")
    plan = plan_export(names, layout, root, reporter)
    _require_sources(plan)
    existing = _list_reusable_files(out, plan)
    # The records are written first, so that no frame is ever without its record.
    for path, text in plan.folder_records.items():
        if text:
            write_bytes(out / path, text.encode())
        else:
            (out / path).unlink(missing_ok=True)
    counts = _write_files(out, plan, existing, reporter)
    if counts["converted"]:
        plan.notes.append(f"{counted(counts['converted'], 'mask', 'are')} converted to 0/255 PNG")
    if counts["indexed"]:
        plan.notes.append(
            f"{counted(counts['indexed'], 'mask', 'are')} converted to the palette indices 0 and "
            "1, because the loader takes 255 for void"
        )
    return ExportSummary(
        sets=plan.datasets,
        linked=counts["linked"],
        converted=counts["converted"] + counts["indexed"],
        lists=counts["lists"],
        kept=len(existing),
        notes=tuple(plan.notes),
    )


def _require_sources(plan: ExportPlan) -> None:
    """Raise DataError for a missing file, since half an export would block the next attempt."""
    for source, _, _ in plan.files.values():
        if isinstance(source, Path) and not source.is_file():
            raise DataError(f"{source}: no such file. Write its manifest again.")


def _list_reusable_files(out: Path, plan: ExportPlan) -> set[str]:
    """Return the files in `out` that can stay. Raises DataError for one of another export."""
    if out.exists() and not out.is_dir():
        raise DataError(f"{out}: is a file. Choose another folder with --out.")
    tree = file_tree.scan_folder(out) if out.exists() else {}
    existing = {folder + file for folder, files in tree.items() for file in files}
    for path in sorted(existing):
        planned = plan.files.get(path)
        if planned and _matches_planned_file(out / path, planned):
            continue
        if planned and _is_misread_mask(out / path, planned):
            existing.remove(path)
        else:
            raise DataError(
                f"{out} has other files: {path}. Choose a new folder with --out, and export "
                "all its datasets in one command."
            )
    return existing


def _write_files(
    out: Path, plan: ExportPlan, existing: set[str], reporter: Reporter
) -> Counter[str]:
    """Write the files that do not exist yet; return their number by kind."""
    todo = [path for path in plan.files if path not in existing]
    counts = Counter[str]()
    with reporter.task(f"export to {out}", len(todo), "file") as counter:
        for path in todo:
            source, _, reading = plan.files[path]
            data = _render_content(plan.files[path])
            if data is not None:
                (out / path).unlink(missing_ok=True)  # it may be a link to the user's own mask
                write_bytes(out / path, data)
                mask_kind = "indexed" if reading == "indices" else "converted"
                counts["lists" if isinstance(source, str) else mask_kind] += 1
            else:
                with replace_atomically(out / path) as partial:
                    link_or_copy(Path(source), partial)
                counts["linked"] += 1
            counter.advance()
    return counts


def format_summary(summary: ExportSummary, out: Path) -> Iterator[str]:
    """Yield the result as lines of text."""
    for dataset, files in summary.sets.items():
        size = f"{counted(files.videos, 'video')}, {counted(files.frames, 'frame')}"
        yield f"{dataset}: {size} in {out / files.folder}"
    for note in summary.notes:
        yield f"  note: {note}"
    existing = f", {summary.kept} already existed" if summary.kept else ""
    yield (
        f"{out}: {counted(summary.linked, 'link')}, {counted(summary.converted, 'mask')} and "
        f"{counted(summary.lists, 'list')} written{existing}"
    )


def _is_misread_mask(target: Path, planned: PlannedFile) -> bool:
    """Return whether `target` is the planned mask, but unconverted or with grey levels."""
    forms = (planned._replace(encoding=None), planned._replace(reading="grey"))
    return any(_matches_planned_file(target, form) for form in forms)


def _matches_planned_file(target: Path, planned: PlannedFile) -> bool:
    """Return whether a file of an earlier export is what this one would write."""
    source = planned.source
    if isinstance(source, Path) and not (target.exists() and source.exists()):
        return False
    data = _render_content(planned)
    if data is not None:
        return read_bytes(target) == data
    return os.path.samefile(target, source) or filecmp.cmp(target, source, shallow=False)


def _render_content(planned: PlannedFile) -> bytes | None:
    """Return the content of a list, or of a mask that needs converting; None for files to link."""
    source, encoding, reading = planned
    if isinstance(source, str):
        return source.encode()
    expects_same_levels = reading == "grey" and encoding == mask_decoding.WHITE_ON_BLACK
    if encoding is None or (expects_same_levels and mask_decoding.is_grey_png(source)):
        return None
    mask = mask_decoding.read_mask(source, encoding).astype(np.uint8)
    if reading == "grey":
        return images.encode_png(mask * 255)
    image = Image.fromarray(mask)
    image.putpalette([0, 0, 0, 255, 255, 255])  # so that a reader of grey levels sees it too
    content = io.BytesIO()
    image.save(content, "PNG", bits=8)
    return content.getvalue()
