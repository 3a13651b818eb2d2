"""`vsodpipe export`: write datasets in the folder layout of published code, such as DPA.

`run` plans every file, checks the plan against the output folder, and only then writes. Names and
files that the published data loader could not read are changed, with a note that says why.
`export_plan` makes the plan, and `manifest.layouts.table` describes the layouts.
"""

import filecmp
import io
import os
import shutil
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np
from numpy.typing import NDArray
from PIL import Image

from vsodpipe.curate.export_plan import (
    ExportedFiles,
    ExportPlan,
    PlannedFile,
    StoredImage,
    plan_export,
)
from vsodpipe.datasets.masks import mask_decoding
from vsodpipe.datasets.naming import file_tree
from vsodpipe.errors import DataError, UsageError, counted
from vsodpipe.io import images, sync
from vsodpipe.io.files import get_partial_path, read_bytes, replace_atomically, write_bytes
from vsodpipe.manifest.layouts.table import MaskReading
from vsodpipe.runtime.progress import Reporter


@dataclass(frozen=True)
class ExportSummary:
    """The result of an export: the datasets by name in `sets`, and numbers of files."""

    sets: dict[str, ExportedFiles]
    linked: int
    """Hard links, or copies where these are impossible."""
    converted: int
    """Masks converted to the form that the loader reads, and the images of stores."""
    lists: int
    kept: int
    """Files that already existed; not counted elsewhere."""
    notes: tuple[str, ...]


def run(
    names: Sequence[str],
    layout: str,
    out: Path,
    root: Path,
    reporter: Reporter,
    *,
    allow_outdated: bool = False,
) -> ExportSummary:
    """Write datasets into a folder in a published layout. Files of an equal export are kept.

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
    existing -= plan.folder_records.keys()
    for path in sorted(existing):
        planned = plan.files.get(path)
        is_equal = planned and _matches_planned_file(out / path, planned)
        if not (is_equal or (planned and _is_misread_mask(out / path, planned))):
            raise DataError(
                f"{out} has other files: {path}. Choose a new folder with --out, and export "
                "all its datasets in one command."
            )
        if not is_equal or (out / path).is_symlink():
            existing.remove(path)
    return existing


def _write_files(
    out: Path, plan: ExportPlan, existing: set[str], reporter: Reporter
) -> Counter[str]:
    """Write the files that do not exist yet; return their number by kind."""
    todo = [path for path in plan.files if path not in existing]
    counts = Counter[str]()
    with reporter.task(f"export to {out}", len(todo), "file") as counter:
        for path in todo:
            planned = plan.files[path]
            data = _render_content(planned, Path(path).suffix)
            (out / path).unlink(missing_ok=True)  # it may be a link to the user's own file
            if data is None:
                _link_or_copy(os.path.realpath(str(planned.source)), out / path)
            else:
                write_bytes(out / path, data)
            counts["linked" if data is None else _name_rendering(planned)] += 1
            counter.advance()
    sync.sync_paths((out / path).parent for path in todo)
    return counts


def _link_or_copy(source: str, target: Path) -> None:
    """Make a hard link, which is whole at once and so waits for no disk, or else a copy."""
    try:
        sync.make_folders(target.parent)
        os.link(source, target)
        get_partial_path(target).unlink(missing_ok=True)  # of an interrupted copy
    except OSError:
        with replace_atomically(target) as partial:
            shutil.copy2(source, partial)


def _name_rendering(planned: PlannedFile) -> str:
    """Return the kind under which a file that is no link is counted."""
    if isinstance(planned.source, Path):
        return "indexed" if planned.reading == "indices" else "converted"
    return "lists" if isinstance(planned.source, str) else "stored"


def format_summary(summary: ExportSummary, out: Path) -> tuple[str, ...]:
    """Return a line for each dataset, or a single one if nothing had to be written."""
    if not (summary.linked or summary.converted or summary.lists):
        return (f"{out} is up to date",)
    return tuple(
        f"{dataset}: {counted(files.videos, 'video')}, {counted(files.frames, 'frame')} in "
        f"{out / files.folder}"
        for dataset, files in summary.sets.items()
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
    data = _render_content(planned, target.suffix)
    if data is not None:
        return read_bytes(target) == data
    return target.samefile(str(source)) or filecmp.cmp(target, str(source), shallow=False)


def _render_content(planned: PlannedFile, suffix: str) -> bytes | None:
    """Return the content of a file with this `suffix`; None if its source can be linked."""
    source, encoding, reading = planned
    if isinstance(source, str):
        return source.encode()
    if isinstance(source, StoredImage):
        if source.kind == "gt":
            return _encode_mask(source.dataset.read_mask(source.frame), reading)
        image = source.dataset.read_image(source.frame, source.kind)
        return images.encode_jpeg(image) if suffix == ".jpg" else images.encode_png(image)
    expects_same_levels = reading == "grey" and encoding == mask_decoding.WHITE_ON_BLACK
    if encoding is None or (expects_same_levels and mask_decoding.is_grey_png(source)):
        return None
    return _encode_mask(mask_decoding.read_mask(source, encoding), reading)


def _encode_mask(foreground: NDArray[np.bool_], reading: MaskReading) -> bytes:
    mask = foreground.astype(np.uint8)
    if reading == "grey":
        return images.encode_png(mask * 255)
    image = Image.fromarray(mask)
    image.putpalette([0, 0, 0, 255, 255, 255])  # so that a reader of grey levels sees it too
    content = io.BytesIO()
    image.save(content, "PNG", bits=8)
    return content.getvalue()
