"""How the sources of an imported dataset have changed, and the commands that update the dataset."""

import os
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.discovery import patterns
from vsodpipe.datasets.importing import data_folder, source_record
from vsodpipe.datasets.importing.data_folder import ImportCall
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError, few, shell
from vsodpipe.io.files import read_json, shorten_location
from vsodpipe.io.fingerprints import compute_digests
from vsodpipe.runtime.time_limit import NO_LIMIT, TimeLimit


class Repair(NamedTuple):
    """Why a dataset is outdated, and what updates it."""

    reason: str
    commands: list[str]
    """Empty if only the user knows where the sources are now; the reason then has the remedy."""
    removed: Sequence[str] = ()
    """The videos that these commands take out of the dataset."""


def plan_repair(folder: Path, limit: TimeLimit = NO_LIMIT) -> Repair | None:
    """Return the repair of the imported dataset in `folder`; None if its sources are unchanged."""
    changed = source_record.list_changed(folder, limit)
    # commands with a time limit go on to read the files, and so report broken links themselves
    broken = {} if limit.is_set else _find_broken_links(folder)
    if not changed and not broken:
        return None
    gone = sorted({_find_missing_root(file) for file in broken.values()})
    names = few([shorten_location(str(path)) for path in (*changed, *gone)])
    reason = f"its sources have changed since the import: {names}"
    calls = [call for call in data_folder.read_calls(folder) if call.sources]
    paths = [*changed, *broken.values()]
    calls = [call for call in calls if _reads_any(call, paths)] or calls
    renamed = _find_renamed(folder, [path for path in gone if _is_named(path, calls)])
    lost = sorted(
        link.parent.name
        for link, file in broken.items()
        if link.name == "RGB" and not _keeps_name(link.parent.name, file, renamed)
    )
    card = None
    with suppress(DataError, AttributeError):
        card = read_json(folder / data_folder.RECORD, "").get("card")
    start = ("vsodpipe", "import", *([card] if card else ["--own", folder.name]))
    data = catalogue.data_option(folder.parent)
    commands = []
    for call in calls:
        moved = call.convert_paths(partial(_follow_renaming, renamed))
        present = _drop_missing_paths(moved)
        force = ["--force"] if moved.sources != call.sources and not card else []
        if present.sources:
            commands.append(shell(*start, *present.list_arguments(), *force, *data))
    has_new_videos = bool(commands and (changed or renamed))
    is_all_lost = len(lost) == len(list(folder.glob("*/RGB"))) and not has_new_videos
    if (lost and (card or is_all_lost)) or not (lost or commands):
        again = shell(*start, "NEW_PATH", "--force", *data)
        return Repair(f"{reason}. Restore them, or run {again}", [])
    if lost:  # in the first import, which would otherwise read their broken links
        removal = shell(*chain.from_iterable(("--remove", video) for video in lost))
        commands[:1] = [f"{commands[0] if commands else shell(*start, *data)} {removal}"]
    return Repair(reason, commands, lost)


def _find_broken_links(dataset: Path) -> dict[Path, Path]:
    """Return the folders, such as `cat/RGB`, whose links are all broken, each with one target."""
    broken = {}
    for video in folders.list_entries(dataset) if data_folder.is_imported(dataset) else ():
        for folder in filter(folders.guess_kind, folders.list_entries(video)):
            files = folders.list_images(folder)
            if files and not any(map(os.path.exists, files)):
                broken[folder] = Path(os.path.realpath(files[0]))
    return broken


def _find_missing_root(file: Path) -> Path:
    """Return the outermost folder of a missing `file` that is missing too; else its own folder."""
    return next((path for path in reversed(file.parents) if not path.exists()), file.parent)


def _reads_any(call: ImportCall, paths: Collection[Path]) -> bool:
    bases = [os.path.realpath(patterns.locate_base(source)) for source in call.list_paths()]
    return any(Path(os.path.realpath(p)).is_relative_to(base) for p in paths for base in bases)


def _is_named(folder: Path, calls: Sequence[ImportCall]) -> bool:
    """Return whether a `folder` is a part of a path that the user has typed."""
    paths = (Path(os.path.realpath(path)) for call in calls for path in call.list_paths())
    return any(path.is_relative_to(folder) for path in paths)


def _find_renamed(dataset: Path, missing: Sequence[Path]) -> dict[Path, Path]:
    """Return the new path of each `missing` folder whose files are now in one folder beside it."""
    samples = source_record.read_samples(dataset) if missing else {}
    renamed = {}
    for old in (folder for folder in missing if not folder.exists()):
        digests = {f.relative_to(old): samples[f] for f in samples if f.is_relative_to(old)}
        candidates = [new for new in folders.list_entries(old.parent) if _has_files(new, digests)]
        if len(candidates) == 1:
            renamed[old] = candidates[0]
    return renamed


def _has_files(folder: Path, digests: Mapping[Path, str]) -> bool:
    """Return whether `folder` has some of these files, and none of them with another digest."""
    present = {folder / file: digests[file] for file in digests if os.path.isfile(folder / file)}
    return bool(present) and compute_digests(list(present)) == list(present.values())


def _follow_renaming(renamed: Mapping[Path, Path], path: str) -> str:
    real = Path(os.path.realpath(path))
    old = next(filter(real.is_relative_to, renamed), None)
    return path if old is None else str(renamed[old] / real.relative_to(old))


def _keeps_name(video: str, frame: Path, renamed: Mapping[Path, Path]) -> bool:
    """Return whether an import finds the `video` of a missing `frame` again, under its name."""
    moved = Path(_follow_renaming(renamed, str(frame)))
    if moved == frame:  # its frames may only have other numbers
        return video in frame.parent.parts[-2:] and bool(folders.list_images(frame.parent))
    return moved.exists() and moved.parts.count(video) == frame.parts.count(video)


def _drop_missing_paths(call: ImportCall) -> ImportCall:
    return replace(
        call,
        sources=tuple(filter(source_record.exists, call.sources)),
        masks=call.masks if call.masks and source_record.exists(call.masks) else None,
        maps=tuple(text for text in call.maps if source_record.exists(text.partition("=")[2])),
    )
