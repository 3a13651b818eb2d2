"""Find out how the sources of an imported dataset have changed, and propose commands to update it.

Sources are the user's files that `vsodpipe import` linked or converted. `plan_repair` looks for
changed files and broken links, follows renamed folders, and repeats the recorded import commands
(`ImportCall`) with the current paths. Nothing is written.
"""

import os
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.discovery import patterns
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.file_model import FrameFiles
from vsodpipe.datasets.importing import import_record, renaming, source_record
from vsodpipe.datasets.importing.broken_links import find_label_links
from vsodpipe.datasets.importing.import_record import ImportCall
from vsodpipe.datasets.naming import folders
from vsodpipe.datasets.owners import is_deleted
from vsodpipe.errors import few, shell
from vsodpipe.io.files import shorten_location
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
    # Such commands also warn of an edited table themselves, if they use attributes.
    tables = [] if limit.is_set else import_record.read_tables(folder)
    changed_paths += (Path(table.file) for table in tables if table.is_edited())
    if not changed_paths and not broken_links:
        return None
    missing_folders = sorted({_find_missing_root(file) for file in broken_links.values()})
    names = few([shorten_location(str(path)) for path in (*changed_paths, *missing_folders)])
    reason = f"its sources have changed since the import: {names}"

    # Repeat the imports that read an affected path, or all imports if none is known to.
    all_calls = [call for call in import_record.read_calls(folder) if call.sources]
    paths = [*changed_paths, *broken_links.values()]
    calls = [call for call in all_calls if _reads_any(call, paths)] or all_calls
    renamed_folders = _find_renamed(folder, missing_folders)
    new_paths = {old: new for old, new in renamed_folders.items() if _contains_source(old, calls)}
    lost_videos = sorted(
        link.parent.name
        for link, file in broken_links.items()
        if link.name == "RGB" and not _can_reimport(link.parent.name, file, renamed_folders)
    )
    if lost_videos:
        lost_videos = sorted(set(lost_videos).difference(_list_moved(folder, changed_paths)))

    card = import_record.read_card_key(folder)
    import_words = ("vsodpipe", "import", *([card] if card else ["--own", folder.name]))
    data_option = catalogue.data_option(folder.parent)
    argument_lists = _update_arguments(calls, new_paths, is_benchmark=bool(card))
    has_other_videos = bool(argument_lists and (changed_paths or renamed_folders))
    # Every import reads the tables again, and drops the links to deleted masks.
    unlinked_videos = {link.parent.name for link in broken_links}.difference(lost_videos)
    if not argument_lists and (unlinked_videos or tables):
        argument_lists = _update_arguments(all_calls, {}, is_benchmark=bool(card))[:1]
    if not argument_lists and not card:
        lost_videos = sorted(unlinked_videos.union(lost_videos))
        edited = [shorten_location(table.file) for table in tables if table.is_edited()]
        argument_lists = [["--attributes", file] for file in edited[:1]]

    vanished_videos = {
        link.parts[-3]
        for link, source in (find_label_links(folder) if broken_links else {}).items()
        if source and _follow_renaming(renamed_folders, source) == source
    }.difference(lost_videos)
    if vanished_videos:
        argument_lists = [[*arguments, "--force"] for arguments in argument_lists]
        read_videos = {v for c in calls if _drop_missing_paths(c).sources for v in c.videos or ()}
        lost_videos = sorted([*lost_videos, *(vanished_videos - read_videos)])

    is_all_lost = len(lost_videos) == len(list(folder.glob("*/RGB"))) and not has_other_videos
    # --remove works neither on a benchmark nor on all videos of a dataset.
    cannot_remove = lost_videos and (card or is_all_lost)
    if cannot_remove or not (lost_videos or argument_lists):
        command = shell(*import_words, "NEW_PATH", "--force", *data_option)
        return Repair(f"{reason}. Restore them, or run {command}", [])
    if lost_videos:  # in the first import, which would otherwise read their broken links
        argument_lists = argument_lists or [[]]
        argument_lists[0] += chain.from_iterable(("--remove", video) for video in lost_videos)
    commands = [shell(*import_words, *arguments, *data_option) for arguments in argument_lists]
    if vanished_videos:  # the disk of their masks may only be unmounted
        remedy = f"Restore them. If they are deleted, run: {' && '.join(commands)}"
        return Repair(f"{reason}. {remedy}", [])
    has_no_videos = any(arguments[:1] == ["--attributes"] for arguments in argument_lists)
    if has_no_videos and any(map(is_deleted, renaming.locate_videos(folder).values())):
        remedy = f"If its changed rows were written for the deleted videos, run: {commands[0]}"
        return Repair(f"{reason}. {remedy}", [])
    return Repair(reason, commands, lost_videos)


def _update_arguments(
    calls: Sequence[ImportCall], new_paths: Mapping[Path, Path], *, is_benchmark: bool
) -> list[list[object]]:
    """Return the arguments, with the current paths, of each import that still has sources."""
    argument_lists = []
    for call in calls:
        moved_call = call.convert_paths(partial(_follow_renaming, new_paths))
        valid_call = _drop_missing_paths(moved_call)
        if not valid_call.sources:
            continue
        arguments = valid_call.list_arguments()
        if moved_call.sources != call.sources and not is_benchmark:
            arguments.append("--force")  # or `--own` refuses frames from another folder
        argument_lists.append(arguments)
    return argument_lists


def _find_broken_links(dataset: Path) -> dict[Path, Path]:
    """Return the folders, such as `cat/RGB`, whose links are all broken, each with one target."""
    if not import_record.is_imported(dataset):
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


def _contains_source(folder: Path, calls: Sequence[ImportCall]) -> bool:
    """Return whether `folder` is, or contains, a path that one of the imports has named."""
    paths = (Path(os.path.realpath(path)) for call in calls for path in call.list_paths())
    return any(path.is_relative_to(folder) for path in paths)


def _find_renamed(dataset: Path, missing: Sequence[Path]) -> dict[Path, Path]:
    """Return old -> new path for the `missing` folders that have been renamed.

    The import recorded the digests of some sample files. A folder counts as renamed if exactly one
    folder beside it has these files.
    """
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
    if not existing_digests:
        return False
    return compute_digests(list(existing_digests)) == list(existing_digests.values())


def _follow_renaming(new_paths: Mapping[Path, Path], path: str) -> str:
    """Return the current path of `path`, given old -> new path of the renamed folders."""
    real_path = Path(os.path.realpath(path))
    for old_folder, new_folder in new_paths.items():
        if real_path.is_relative_to(old_folder):
            return str(new_folder / real_path.relative_to(old_folder))
    return path


def _list_moved(dataset: Path, changed_paths: Sequence[Path]) -> Collection[str]:
    """Return the videos that an import would recognise in the new and changed folders."""
    videos = []
    for folder in {Path(parent) for path in changed_paths for parent, _, _ in os.walk(path)}:
        if frames := tuple(FrameFiles(file.stem, file) for file in folders.list_images(folder)):
            videos.append(FoundVideo(str(folder), folder.name, frames=frames))
    videos.sort(key=lambda video: video.url)
    return renaming.recognise_videos(dataset, videos, ()).old_paths.keys()


def _can_reimport(video: str, frame: Path, new_paths: Mapping[Path, Path]) -> bool:
    """Return whether a new import would find a video again.

    Args:
        video: The name of the video in the dataset.
        frame: The missing target of one of its links.
        new_paths: Old -> new path of the renamed folders.
    """
    new_frame = Path(_follow_renaming(new_paths, str(frame)))
    if new_frame == frame:  # its frames may only have other numbers
        return video in frame.parent.parts[-2:] and bool(folders.list_images(frame.parent))
    return new_frame.exists()


def _drop_missing_paths(call: ImportCall) -> ImportCall:
    """Return the call without those videos, masks and maps whose paths no longer exist."""
    return replace(
        call,
        sources=tuple(filter(_has_any_file, call.sources)),
        masks=call.masks if call.masks and source_record.has_match(call.masks) else None,
        maps=tuple(text for text in call.maps if source_record.has_match(text.partition("=")[2])),
    )


def _has_any_file(source: str) -> bool:
    """Return False also for a folder whose last video was deleted, which `import` refuses."""
    files = source_record.list_files(source)
    return os.path.isfile(source) or any(os.path.basename(file)[0] != "." for file in files)
