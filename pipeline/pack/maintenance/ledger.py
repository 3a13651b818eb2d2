"""Tracking the stores that `train` packs for itself, so that it can delete the outdated ones.

A store is deleted once it is superseded and no running or resumable training needs it. The ledger
is the folder `.train/DATASET/` beside the stores, with these files:

    STORE.made          `train` has packed the store, and may replace or delete it
    STORE.superseded    as `.made`, but a later training has chosen a newer store
    STORE.TOKEN.run     the claim of a run that needs the store; locked while the run reads it

`train` writes these files through `Ledger`. The functions below that class take the path of a
store, and serve other commands too.
"""

import glob
import json
import os
import secrets
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io.files import name_in_project, read_json, remove, write_bytes
from vsodpipe.resolve.store_names import SIZED_STORE
from vsodpipe.runtime import locks

_MARKS = ("made", "superseded")


class Ledger:
    """The entries of the stores of a `dataset` in the local `folder`."""

    def __init__(self, folder: str, dataset: str) -> None:
        self._stores_dir = Path(folder)
        self._ledger_dir = Path(folder, record_files.TRAIN_LEDGER, dataset)

    @property
    def is_writable(self) -> bool:
        """Whether entries can be added."""
        for folder in (self._ledger_dir, self._ledger_dir.parent):
            if folder.exists():
                return os.access(folder, os.W_OK)
        return os.access(self._stores_dir, os.W_OK)

    @contextmanager
    def hold(self, say: Callable[[str], None]) -> Iterator[None]:
        """Lock the ledger, so that no other training chooses, packs or deletes these stores."""
        self._ledger_dir.mkdir(parents=True, exist_ok=True)
        with locks.hold_lock(self._ledger_dir, say):
            yield

    def note_made(self, url: str) -> None:
        """Mark a store as packed by `train`. Call this inside `hold`."""
        (self._ledger_dir / f"{Path(url).name}.made").touch()

    @contextmanager
    def claim(self, url: str, run: Path, result: Path) -> Iterator[None]:
        """Protect a store from deletion while a run needs it. Enter this inside `hold`.

        Other versions of the store, with the same dataset and size, become superseded.

        Args:
            url: The path of the store.
            run: The folder of the run.
            result: The file that marks the run as finished. Until it exists, the claim outlasts the
                block, so that the run can resume.
        """
        name = Path(url).name
        for kind in _MARKS:
            for mark in list(self._ledger_dir.glob(f"*.{kind}")):
                if _strip_version(mark.stem) == _strip_version(name):
                    mark.replace(mark.with_suffix(".made" if mark.stem == name else ".superseded"))
        file = self._ledger_dir / f"{name}.{secrets.token_hex(8)}.run"
        paths = {"run": run, "result": result}
        entry = {key: name_in_project(path, self._ledger_dir) for key, path in paths.items()}
        write_bytes(file, json.dumps(entry).encode())
        try:
            with locks.hold_lock(file):
                self._remove_unneeded()
                yield
        finally:  # if another training holds the ledger, that one cleans up
            with suppress(OSError), locks.hold_lock_or_raise(self._ledger_dir, BlockingIOError):
                self._remove_unneeded()

    def _remove_unneeded(self) -> None:
        """Delete the claims of ended runs, and then the superseded stores without a claim."""
        for file in list(self._ledger_dir.glob("*.run")):
            if not _is_locked(file) and _find_unfinished_run(file) is None:
                file.unlink()
        for mark in list(self._ledger_dir.glob("*.superseded")):
            store = self._stores_dir / mark.stem
            if not is_needed(str(store)):
                remove(store)
                mark.unlink()


def is_made_by_train(url: str) -> bool:
    """Return whether `train` has packed a store for itself."""
    return any(_list_entries(url, kind) for kind in _MARKS)


def is_being_read(url: str) -> bool:
    """Return whether a running training has claimed a store."""
    return any(map(_is_locked, _list_entries(url, "*.run")))


def is_needed(url: str) -> bool:
    """Return whether a running or an interrupted training has claimed a store."""
    return is_being_read(url) or any(map(_find_unfinished_run, _list_entries(url, "*.run")))


def check_not_being_read(url: str) -> None:
    """Raise UsageError if a running training has claimed a store that is about to change."""
    file = next(filter(_is_locked, _list_entries(url, "*.run")), None)
    if file is not None:
        raise UsageError(
            f"{url}: {locks.describe_holder(file)} is training on it. Wait for that, or choose "
            "another store with --out."
        )


def mark_as_user_store(url: str) -> None:
    """Note that the user has packed a store, so that `train` never deletes it."""
    for kind in _MARKS:
        for mark in _list_entries(url, kind):
            mark.unlink(missing_ok=True)


def _list_entries(url: str, pattern: str) -> list[Path]:
    """Return the ledger files `STORE.pattern` of a store. A store at a URL has none."""
    if "://" in url:
        return []
    store = Path(os.path.abspath(url))
    return list(
        (store.parent / record_files.TRAIN_LEDGER).glob(f"*/{glob.escape(store.name)}.{pattern}")
    )


def _strip_version(store: str) -> str:
    """Return the part of a store's name that all its versions share: dataset and size."""
    match = SIZED_STORE.fullmatch(store)
    return match["family"] if match else store


def _is_locked(file: Path) -> bool:
    try:
        with locks.hold_lock_or_raise(file, BlockingIOError):
            return False
    except BlockingIOError:
        return True
    except OSError:  # its run has just finished
        return False


def _find_unfinished_run(file: Path) -> Path | None:
    """Return the run folder that a `.run` file names, if the run can be resumed; else None."""
    with suppress(DataError, KeyError, TypeError):
        entry = read_json(file)
        run: Path = file.parent / entry["run"]
        if (run / record_files.RUN).is_file() and not (file.parent / entry["result"]).exists():
            return run
    return None
