"""Result folders: built once, reused while their inputs are unchanged, with their provenance.

    with derived.build_result(folder / RECORD, record, inputs) as draft:
        if draft is not None:  # else `folder` has this result already
            (draft / "00000.png").write_bytes(...)

Each result folder (flow, maps, a store, pseudo labels) holds its provenance in a JSON record:

    made_by     the command
    settings    every setting that affects the result
    inputs      name of each input -> digest or fingerprint of its content (`io.fingerprints`)
    made        what was produced, such as the number of files, and the inventory (`io.inventory`)

Whether a result is still valid depends on content only, never on names, paths or dates.
"""

import json
import os
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path, PurePath
from typing import Any

from vsodpipe import record_files
from vsodpipe.errors import DataError, counted, few
from vsodpipe.io import inventory
from vsodpipe.io.files import (
    is_being_made,
    is_free,
    lock_partial_folder,
    read_json,
    remove,
    use_partial_path,
)
from vsodpipe.io.precision import are_equivalent
from vsodpipe.io.replacement import OldResult, is_undamaged, recover_folder, replace_folder
from vsodpipe.io.set_aside import FileKeeper
from vsodpipe.runtime.python_call import spell_options


class OtherInputsError(DataError):
    """A folder that the user has chosen holds the result of other inputs."""


@dataclass(frozen=True)
class Record:
    """The provenance of a result folder."""

    made_by: str
    settings: Mapping[str, Any]
    inputs: Mapping[str, str]
    made: dict[str, Any] = field(default_factory=dict)

    def dump(self) -> bytes:
        """Return the record as JSON."""
        return json.dumps(asdict(self), indent=1).encode() + b"\n"


def read_record(file: Path | str) -> Record | None:
    """Return the record in `file`, a path or URL; None if there is no file. Raises DataError."""
    if isinstance(file, Path) and not file.is_file():
        return None
    folder = os.path.dirname(file)
    return parse_record(read_json(file, f"Delete {folder}."), str(file), f"Delete {folder}.")


def parse_record(content: Any, location: str, remedy: str) -> Record:
    """Return the record in parsed JSON from `location`. Raises DataError if it is not one."""
    try:
        record = Record(**content)
        if not all(isinstance(x, dict) for x in (record.settings, record.inputs, record.made)):
            raise TypeError
    except TypeError as error:
        raise DataError(f"{location}: not a record of results. {remedy}") from error
    return record


def describe_old_result(
    record_file: Path, suffixes: Collection[str], *, keeps_edits: bool = False
) -> OldResult:
    """Return what the record of a result says of its files.

    Without an inventory, all files with one of the `suffixes` may be the result's. `keeps_edits`
    lets edited files stay.
    """
    record = None
    with suppress(DataError):
        record = read_record(record_file)
    written = inventory.FileInventory.parse(record.made) if record else None
    if written is None:
        return OldResult(is_doubtful=lambda name: os.path.splitext(name)[1] in suffixes)
    return OldResult(inventory=written, keeps_edit=lambda file: keeps_edits and is_undamaged(file))


def publish_result(
    draft: Path,
    note: Path,
    record: Record,
    describe_old: Callable[[], OldResult],
    keeper: FileKeeper,
) -> list[str]:
    """Give `draft` the `record` with its inventory, and let it replace the folder of `note`.

    Returns the files that are brought back, as `replace_folder` does.
    """
    files = inventory.index_files(draft, note.name)
    record.made[inventory.KEY] = inventory.FileInventory.take(files).dump()
    (draft / note.name).write_bytes(record.dump())
    return replace_folder(draft, note.parent, note.name, describe_old, keeper)


def list_changed_keys(old: Mapping[str, Any], new: Mapping[str, Any]) -> list[str]:
    """Return the keys whose values differ, including those that only one side has."""
    return [key for key in {**old, **new} if not are_equivalent(old.get(key), new.get(key))]


@contextmanager
def build_result(
    note: Path,
    record: Record,
    inputs: Callable[[], Mapping[str, str]],
    *,
    force: bool = False,
    anew: bool = False,
    chosen: bool = False,
    resume: bool = False,
    is_whole: Callable[[Record], bool] = lambda _: True,
    say: Callable[[str], None] = lambda _: None,
    keeper: FileKeeper | None = None,
    keeps_edits: bool | None = None,
    describe_old: Callable[[Path], OldResult] | None = None,
) -> Iterator[Path | None]:
    """Yield an empty folder to fill, or None if the result is there already.

    At the end of the block, the folder gets `record` as file `note` and becomes `note.parent`, in
    one step. `record.made` may be filled during the block. Processes that make the same result wait
    for each other. After an error nothing is left behind; with `resume`, only a DataError deletes
    the files, and the next call for the same record yields them again.

    `inputs` reads `record.inputs` once more: a DataError says if they changed meanwhile. For the
    other arguments and errors see `can_reuse_result`; `anew` rebuilds the result even if it is
    valid.

    The user's files in the old folder stay, or go to `keeper` (`io.replacement`). Edited files can
    stay if `keeps_edits`, which by default is true without `force` and `anew`. `describe_old` gets
    the new folder, and replaces `describe_old_result`.
    """

    def is_reusable(say: Callable[[str], None]) -> bool:
        return not anew and can_reuse_result(
            note, record, force=force, chosen=chosen, is_whole=is_whole, say=say
        )

    def describe_files(draft: Path) -> OldResult:
        if describe_old is not None:
            return describe_old(draft)
        suffixes = {file.suffix for file in inventory.index_files(draft, note.name).values()}
        may_keep = not (force or anew) if keeps_edits is None else keeps_edits
        return describe_old_result(note, suffixes, keeps_edits=may_keep)

    path = note.parent
    if os.path.abspath(path) == os.getcwd():
        if not is_reusable(say):
            raise refuse_working_folder(path)
        yield None
        return
    if not is_being_made(path):
        is_done = False
        with suppress(DataError):  # raised below, when no other process works on it
            is_done = is_reusable(lambda _: None)  # without a lock, which needs permission to write
        if is_done:
            yield None
            return
    with lock_partial_folder(path, say) as partial, ExitStack() as stack:
        plan = replace(record, made={}).dump()
        plan_file = partial / record_files.PLAN
        earlier_plan = plan_file.read_bytes() if resume and plan_file.is_file() else None
        other_work = inventory.index_files(partial) if earlier_plan not in (None, plan) else {}
        recover_folder(path)
        if is_reusable(say):
            if not other_work:
                remove(partial)
            yield None
            return
        keeper = keeper or stack.enter_context(FileKeeper(path))
        with use_partial_path(path, resume):
            if other_work:
                keeper.reporter.warn(
                    f"{path}: discards {counted(len(other_work), 'file')} that an interrupted "
                    "command had made for other inputs or settings."
                )
            if earlier_plan != plan:
                for leftover in partial.iterdir():
                    remove(leftover)
                plan_file.write_bytes(plan)
            yield partial
            check_unchanged(path, record, inputs)
            plan_file.unlink()
            names = publish_result(partial, note, record, lambda: describe_files(partial), keeper)
            if names := [name for name in names if not PurePath(name).name.startswith(".")]:
                say(f"{path}: brings back {counted(len(names), 'deleted file')}: {few(names)}")


def refuse_working_folder(path: Path) -> DataError:
    """Return the error for a result that would leave the user's shell in a deleted folder."""
    return DataError(f"{path}: is the folder you are in. Choose another, such as ./results.")


def check_unchanged(
    path: Path | str, record: Record, inputs: Callable[[], Mapping[str, str]]
) -> None:
    """Raise DataError if the `inputs` are no longer those in the record of `path`."""
    if changed := list_changed_keys(record.inputs, inputs()):
        raise DataError(f"{path}: {few(changed)} changed while it was made. Run again.")


def can_reuse_result(
    file: Path,
    wanted: Record,
    *,
    force: bool = False,
    chosen: bool = False,
    is_whole: Callable[[Record], bool] = lambda _: True,
    say: Callable[[str], None] = lambda _: None,
) -> bool:
    """Return whether the folder with the record `file` already holds the `wanted` result.

    False means that the result has to be made, replacing the old one. That is the case if the
    folder is empty, if `is_whole(record)` finds files missing, or if the inputs have changed; `say`
    reports the last two. Raises DataError for files that this package did not write and, unless
    `force`, for a result with other settings. In a folder that the user has `chosen`, it also
    raises if more than half of the inputs differ, since the result then probably belongs to
    something else.
    """
    folder = file.parent
    existing = read_record(file)
    if existing is None:
        if is_free(folder):
            return False
        raise DataError(
            f"{folder}: holds files that {wanted.made_by} did not write. "
            "Move them away, or choose another folder."
        )
    return can_reuse_record(
        folder, existing, wanted, force=force, chosen=chosen, is_whole=is_whole, say=say
    )


def can_reuse_record(
    folder: Path | str,
    found: Record,
    wanted: Record,
    *,
    force: bool = False,
    chosen: bool = False,
    is_whole: Callable[[Record], bool] = lambda _: True,
    say: Callable[[str], None] = lambda _: None,
) -> bool:
    """Do the same as `can_reuse_result` for `folder`, whose record `found` is already read."""
    settings, inputs = json.loads(json.dumps([wanted.settings, wanted.inputs]))  # no tuples
    if settings_changed := list_changed_keys(found.settings, settings):
        if force:
            return False
        changes = few([describe_change(key, found.settings, settings) for key in settings_changed])
        raise DataError(
            f"{folder}: was made with other settings: {changes}. Use {spell_options(force=True)} "
            "to replace it, or choose another folder."
        )
    if changed := list_changed_keys(found.inputs, inputs):
        if chosen and not force and 2 * len(changed) > len({**found.inputs, **inputs}):
            raise OtherInputsError(
                f"{folder}: holds results for other inputs. Choose another folder, or use "
                f"{spell_options(force=True)} to replace them."
            )
        return False
    if not is_whole(found):
        say(f"note: {folder}: recreating missing or damaged files.")
        return False
    return True


def describe_change(key: str, old: Mapping[str, Any], new: Mapping[str, Any]) -> str:
    """Describe how the value of `key` differs: `size 384 instead of 256`."""
    previous = old.get(key)
    current = new.get(key)
    if isinstance(previous, dict) and isinstance(current, dict):
        if previous.get(key) != current.get(key):  # another engine, say, has other settings anyway
            return describe_change(key, previous, current)
        return ", ".join(
            describe_change(inner, previous, current)
            for inner in list_changed_keys(previous, current)
        )
    before, now = ("unset" if v is None else json.dumps(v)[:60] for v in (previous, current))
    return f"{key} {before} instead of {now}"
