"""The unfinished flow of a video, which is safe even where locks do not reach across nodes.

    .FLOW.partial/TOKEN/        the workspace of one process, with a random name
        .plan                   the record that the flow will have
        new/                    the draft
        old/                    the flow that it replaces, for a moment

A process continues an interrupted run by renaming that run's workspace. If the other process is
still alive, its paths now lead nowhere, and it gets a `DraftLostError`. Before a process publishes,
it deletes all other workspaces. It then changes the result only by renames out of and into its own
workspace, so at most one process can do so.
"""

import os
import secrets
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets.keeping import describe_old_flow
from vsodpipe.errors import DataError, counted, unwritable
from vsodpipe.flows.records.journal import count_finished_pairs
from vsodpipe.io import derived, sync
from vsodpipe.io.files import get_partial_path, remove, replace_file
from vsodpipe.io.inventory import index_files
from vsodpipe.io.precision import unify_precision
from vsodpipe.io.replacement import OldResult, is_undamaged, replace_folder
from vsodpipe.io.set_aside import FileKeeper
from vsodpipe.runtime.progress import Reporter

_DRAFT = "new"
_DISCARDED = ".old"
"""The suffix of a workspace that is being deleted."""
_CREATION_RACES = (FileNotFoundError, FileExistsError)
"""What creating a workspace raises if another process removes its folders meanwhile."""


class DraftLostError(Exception):
    """Another process has taken over or deleted the draft of this one."""


class Draft:
    """The workspace for `target`: a flow folder, or a video's record in a shared folder."""

    def __init__(self, target: Path) -> None:
        self.target = target
        self.workspace = get_partial_path(target) / secrets.token_hex(6)
        self.folder = self.workspace / _DRAFT
        self._old_folder = self.workspace / "old"
        self._plan_file = self.workspace / record_files.PLAN

    @property
    def is_lost(self) -> bool:
        """Whether the workspace was taken. Writers may recreate its folders, but not the plan."""
        return not self._plan_file.exists()

    def create(self, plan: bytes) -> None:
        """Start with an empty draft."""
        sync.make_folders(self.folder)
        self._plan_file.write_bytes(plan)
        sync.sync_paths([self._plan_file, self.workspace])

    def take_over(self, plan: bytes) -> bool:
        """Continue another workspace with the same `plan`; return whether there is one."""
        for workspace in _list_workspaces(self.target):
            with suppress(FileNotFoundError, NotADirectoryError):
                has_draft = workspace.suffix != _DISCARDED and (workspace / _DRAFT).is_dir()
                if has_draft and (workspace / record_files.PLAN).read_bytes() == plan:
                    replace_file(workspace, self.workspace)
                    remove(self._old_folder)
                    return True
        return False

    def exclude_others(self) -> None:
        """Delete all other workspaces, so that their processes cannot change the target."""
        if self.is_lost:
            raise DraftLostError(self.target)
        for workspace in _list_workspaces(self.target):
            if workspace != self.workspace:
                _discard_workspace(workspace)

    def retire(self, *paths: Path) -> None:
        """Move old flow, if it exists, into the workspace, with which it is deleted."""
        existing_paths = [path for path in paths if os.path.lexists(path)]
        if not existing_paths:
            return
        self._old_folder.mkdir(exist_ok=True)
        for path in existing_paths:
            move = replace_file if path.is_dir() else os.replace  # no sync for each image
            move(path, self._old_folder / path.name)
        sync.sync_paths([self._old_folder, self.target.parent])

    def replace_target(self, keeper: FileKeeper, *, keeps_edits: bool) -> None:
        """Publish the draft as the target folder, after `exclude_others`.

        With `keeps_edits`, flow images that the user has edited may stay.
        """

        def keeps_edit(file: Path) -> bool:
            return keeps_edits and file.suffix in (".jpg", ".png") and is_undamaged(file)

        def describe_old() -> OldResult:
            files = index_files(self.target, record_files.FLOW)
            old = describe_old_flow(self.target / record_files.FLOW, files)
            return replace(old, keeps_edit=keeps_edit)

        (self.folder / record_files.JOURNAL).unlink(missing_ok=True)
        replace_folder(
            self.folder, self.target, record_files.FLOW, describe_old, keeper, self.retire
        )


@contextmanager
def open_draft(target: Path, record: derived.Record, *, takes_over: bool) -> Iterator[Draft]:
    """Yield a draft to fill and publish; with `takes_over`, that of an interrupted run, if any.

    The workspace stays after an error, if it has a checkpoint and the error is no DataError.
    Work for another record has to be discarded, with a warning.
    """
    draft = Draft(target)
    plan = _dump_plan(record)
    other_pairs = sum(count_other_work(target, record).values())
    is_open = False
    try:
        if not (takes_over and draft.take_over(plan)):
            draft.create(plan)
        is_open = True
        if takes_over:
            if other_pairs:
                Reporter().warn(
                    f"{target}: discards the flow of {counted(other_pairs, 'frame')} that an "
                    "interrupted command had computed for other frames or settings."
                )
            draft.exclude_others()
        yield draft
        _discard_workspace(draft.workspace)
    except BaseException as error:
        is_lost = draft.is_lost if is_open else isinstance(error, _CREATION_RACES)
        with suppress(OSError):
            has_checkpoint = (draft.folder / record_files.JOURNAL).exists()
            if is_lost or isinstance(error, DataError) or not has_checkpoint:
                _discard_workspace(draft.workspace)
        if is_lost and isinstance(error, Exception):
            raise DraftLostError(target) from error
        if isinstance(error, OSError):
            raise unwritable(target, error) from error
        raise
    finally:
        _remove_if_empty(get_partial_path(target))


def discard_drafts(target: Path, record: derived.Record) -> None:
    """Delete what killed or slower processes have left beside a `target` that has this `record`.

    The work of a command with other settings stays, so that it can continue.
    """
    try:
        for workspace in set(_list_workspaces(target)) - count_other_work(target, record).keys():
            _discard_workspace(workspace)
    except OSError as error:
        raise unwritable(target, error) from error
    _remove_if_empty(get_partial_path(target))


def _dump_plan(record: derived.Record) -> bytes:
    settings = unify_precision(record.settings, keeps_imports=True)
    return replace(record, settings=settings, made={}).dump()


def count_other_work(target: Path, record: derived.Record) -> dict[Path, int]:
    """Return the finished frame pairs of each workspace that has any for another `record`."""
    counts = {}
    for workspace in _list_workspaces(target):
        with suppress(OSError):
            pairs = count_finished_pairs(workspace / _DRAFT)
            has_work = pairs and workspace.suffix != _DISCARDED
            if has_work and (workspace / record_files.PLAN).read_bytes() != _dump_plan(record):
                counts[workspace] = pairs
    return counts


def count_drafted_pairs(target: Path) -> int:
    """Return the frame pairs that any process has saved in a draft of `target`."""
    counts = (count_finished_pairs(workspace / _DRAFT) for workspace in _list_workspaces(target))
    return max(counts, default=0)


def _list_workspaces(target: Path) -> list[Path]:
    try:
        return list(get_partial_path(target).iterdir())
    except FileNotFoundError, NotADirectoryError:
        return []


def _discard_workspace(workspace: Path) -> None:
    """Rename a workspace first, so that nobody continues or publishes a part of it."""
    discarded = workspace.with_name(f"{secrets.token_hex(6)}{_DISCARDED}")
    with suppress(FileNotFoundError):
        replace_file(workspace, discarded)
        shutil.rmtree(discarded, ignore_errors=True)  # others may be deleting or writing there
        if discarded.is_file():  # earlier versions kept their files beside the workspaces
            discarded.unlink()


def _remove_if_empty(folder: Path) -> None:
    with suppress(OSError):
        folder.rmdir()
