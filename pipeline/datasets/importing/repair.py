"""Find out how the sources of an imported dataset have changed, and propose commands to update it.

Sources are the user's files that `vsodpipe import` linked or converted. `plan_repair` looks for
changed files and broken links, follows renamed folders, and repeats the recorded import commands
(`ImportCall`) with the current paths. Nothing is written.
"""

import os
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from vsodpipe import record_files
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
    """Shell commands. Empty if the sources cannot be found; `reason` then ends with a remedy."""
    removed: Sequence[str] = ()
    """The videos that these commands take out of the dataset."""


def plan_repair(folder: Path, limit: TimeLimit = NO_LIMIT) -> Repair | None:
    """Return the repair of the imported dataset in `folder`; None if its sources are unchanged."""
    changed_paths = source_record.list_changed(folder, limit)
    # commands with a time limit go on to read the files, and so report broken links themselves
    broken_links = {} if limit.is_set else _find_broken_links(folder)
    if not changed_paths and not broken_links:
        return None
    missing_folders = sorted({_find_missing_root(file) for file in broken_links.values()})
    names = few([shorten_location(str(path)) for path in (*changed_paths, *missing_folders)])
    reason = f"its sources have changed since the import: {names}"
    calls = [call for call in data_folder.read_calls(folder) if call.sources]
    paths = [*changed_paths, *broken_links.values()]
    calls = [call for call in calls if _reads_any(call, paths)] or calls
    new_paths = _find_renamed(folder, [path for path in missing_folders if _is_named(path, calls)])
    lost_videos = sorted(
        link.parent.name
        for link, file in broken_links.items()
        if link.name == "RGB" and not _keeps_name(link.parent.name, file, new_paths)
    )
    card = None
    with suppress(DataError, AttributeError):
        card = read_json(folder / record_files.IMPORT, "").get("card")
    dataset_args = [card] if card else ["--own", folder.name]
    import_words = ("vsodpipe", "import", *dataset_args)
    data_option = catalogue.data_option(folder.parent)
    commands = []
    for call in calls:
        moved_call = call.convert_paths(partial(_follow_renaming, new_paths))
        valid_call = _drop_missing_paths(moved_call)
        force = ["--force"] if moved_call.sources != call.sources and not card else []
        if valid_call.sources:
            commands.append(
                shell(*import_words, *valid_call.list_arguments(), *force, *data_option)
            )
    has_new_videos = bool(commands and (changed_paths or new_paths))
    is_all_lost = len(lost_videos) == len(list(folder.glob("*/RGB"))) and not has_new_videos
    # --remove works neither on a benchmark nor on all videos of a dataset.
    cannot_remove = lost_videos and (card or is_all_lost)
    if cannot_remove or not (lost_videos or commands):
        command = shell(*import_words, "NEW_PATH", "--force", *data_option)
        return Repair(f"{reason}. Restore them, or run {command}", [])
    if lost_videos:  # in the first import, which would otherwise read their broken links
        removal = shell(*chain.from_iterable(("--remove", video) for video in lost_videos))
        if not commands:
            commands.append(shell(*import_words, *data_option))
        commands[0] += f" {removal}"
    return Repair(reason, commands, lost_videos)


def _find_broken_links(dataset: Path) -> dict[Path, Path]:
    """Return the folders, such as `cat/RGB`, whose links are all broken, each with one target."""
    if not data_folder.is_imported(dataset):
        return {}
    broken_links = {}
    for video in folders.list_entries(dataset):
        for folder in filter(folders.guess_kind, folders.list_entries(video)):
            files = folders.list_images(folder)
            if files and not any(map(os.path.exists, files)):
                broken_links[folder] = Path(os.path.realpath(files[0]))
    return broken_links


def _find_missing_root(file: Path) -> Path:
    """Return the outermost folder of a missing `file` that is missing too; else its own folder."""
    return next((path for path in reversed(file.parents) if not path.exists()), file.parent)


def _reads_any(call: ImportCall, paths: Collection[Path]) -> bool:
    """Return whether any of `paths` lies in a source of the videos, masks or maps of `call`."""
    bases = [os.path.realpath(patterns.locate_base(source)) for source in call.list_paths()]
    return any(Path(os.path.realpath(p)).is_relative_to(base) for p in paths for base in bases)


def _is_named(folder: Path, calls: Sequence[ImportCall]) -> bool:
    """Return whether a `folder` is a part of a path that the user has typed."""
    paths = (Path(os.path.realpath(path)) for call in calls for path in call.list_paths())
    return any(path.is_relative_to(folder) for path in paths)


def _find_renamed(dataset: Path, missing: Sequence[Path]) -> dict[Path, Path]:
    """Return old -> new path for each `missing` folder whose files are in exactly one sibling."""
    samples = source_record.read_samples(dataset) if missing else {}
    new_paths = {}
    for old_folder in missing:
        if old_folder.exists():
            continue
        digests = {
            f.relative_to(old_folder): samples[f] for f in samples if f.is_relative_to(old_folder)
        }
        candidates = [
            new for new in folders.list_entries(old_folder.parent) if _has_files(new, digests)
        ]
        if len(candidates) == 1:
            new_paths[old_folder] = candidates[0]
    return new_paths


def _has_files(folder: Path, digests: Mapping[Path, str]) -> bool:
    """Return whether `folder` has some of these files, and none of them with another digest."""
    existing_digests = {
        folder / file: digests[file] for file in digests if os.path.isfile(folder / file)
    }
    return bool(existing_digests) and compute_digests(list(existing_digests)) == list(
        existing_digests.values()
    )


def _follow_renaming(new_paths: Mapping[Path, Path], path: str) -> str:
    """Return the current path of `path`, given old -> new path of the renamed folders."""
    real_path = Path(os.path.realpath(path))
    old_folder = next(filter(real_path.is_relative_to, new_paths), None)
    return (
        path
        if old_folder is None
        else str(new_paths[old_folder] / real_path.relative_to(old_folder))
    )


def _keeps_name(video: str, frame: Path, new_paths: Mapping[Path, Path]) -> bool:
    """Return whether an import finds the `video` of a missing `frame` again, under its name."""
    new_frame = Path(_follow_renaming(new_paths, str(frame)))
    if new_frame == frame:  # its frames may only have other numbers
        return video in frame.parent.parts[-2:] and bool(folders.list_images(frame.parent))
    return new_frame.exists() and new_frame.parts.count(video) == frame.parts.count(video)


def _drop_missing_paths(call: ImportCall) -> ImportCall:
    return replace(
        call,
        sources=tuple(filter(source_record.exists, call.sources)),
        masks=call.masks if call.masks and source_record.exists(call.masks) else None,
        maps=tuple(text for text in call.maps if source_record.exists(text.partition("=")[2])),
    )
