"""Which stores `train` has made, and which runs need them.

The ledger lies beside the stores, in `.train/DATASET/`. It has these files:

    STORE.made          `train` has packed the store, and may replace or delete it
    STORE.superseded    the same, and a later training has taken another one in its place
    STORE.TOKEN.run     names a run that needs the store; locked while the run reads it
"""

import glob
import json
import os
import secrets
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from vsodpipe.errors import DataError, UsageError
from vsodpipe.io.files import name_in_project, read_json, remove, write_bytes
from vsodpipe.resolve.store_names import SIZED_STORE
from vsodpipe.runtime import locks

FOLDER = ".train"
_MARKS = ("made", "superseded")


class Ledger:
    """The entries of the stores of a `dataset` in the local `folder`."""

    def __init__(self, folder: str, dataset: str) -> None:
        self._stores = Path(folder)
        self._entries = Path(folder, FOLDER, dataset)

    @property
    def is_writable(self) -> bool:
        """Whether entries can be added."""
        places = (self._entries, self._entries.parent, self._stores)
        return os.access(next((p for p in places if p.exists()), self._stores), os.W_OK)

    @contextmanager
    def hold(self, say: Callable[[str], None]) -> Iterator[None]:
        """Keep other trainings from choosing, packing and deleting these stores."""
        self._entries.mkdir(parents=True, exist_ok=True)
        with locks.hold_lock(self._entries, say):
            yield

    def note_made(self, url: str) -> None:
        """Note that `train` packs a store. The ledger has to be held."""
        (self._entries / f"{Path(url).name}.made").touch()

    @contextmanager
    def claim(self, url: str, run: Path, result: Path) -> Iterator[None]:
        """Keep a store for `run` during the block, and until the run has written its `result`.

        The store supersedes the others of its name and size. The ledger has to be held on entry.
        """
        name = Path(url).name
        for mark in (file for kind in _MARKS for file in list(self._entries.glob(f"*.{kind}"))):
            if _name_family(mark.stem) == _name_family(name):
                mark.replace(mark.with_suffix(".made" if mark.stem == name else ".superseded"))
        file = self._entries / f"{name}.{secrets.token_hex(8)}.run"
        paths = {"run": run, "result": result}
        entry = {key: name_in_project(path, self._entries) for key, path in paths.items()}
        write_bytes(file, json.dumps(entry).encode())
        try:
            with locks.hold_lock(file):
                self._remove_unneeded()
                yield
        finally:  # if another training holds the ledger, that one cleans up
            with suppress(OSError), locks.hold_lock_or_raise(self._entries, BlockingIOError):
                self._remove_unneeded()

    def _remove_unneeded(self) -> None:
        for file in list(self._entries.glob("*.run")):
            if not _is_held(file) and _find_unfinished_run(file) is None:
                file.unlink()
        for mark in list(self._entries.glob("*.superseded")):
            store = self._stores / mark.stem
            if not is_needed(str(store)):
                remove(store)
                mark.unlink()


def is_made_by_train(url: str) -> bool:
    """Return whether `train` has packed a store for itself."""
    return any(_list_entries(url, kind) for kind in _MARKS)


def is_read(url: str) -> bool:
    """Return whether a running training has claimed a store."""
    return any(map(_is_held, _list_entries(url, "*.run")))


def is_needed(url: str) -> bool:
    """Return whether a running or an interrupted training has claimed a store."""
    return is_read(url) or any(map(_find_unfinished_run, _list_entries(url, "*.run")))


def check_unread(url: str) -> None:
    """Raise UsageError if a running training has claimed a store that is about to change."""
    for file in filter(_is_held, _list_entries(url, "*.run")):
        raise UsageError(
            f"{url}: {locks.describe_holder(file)} is training on it. Wait for that, or choose "
            "another store with --out."
        )


def disown(url: str) -> None:
    """Note that the user has packed a store, so that `train` never deletes it."""
    for kind in _MARKS:
        for mark in _list_entries(url, kind):
            mark.unlink(missing_ok=True)


def _list_entries(url: str, pattern: str) -> list[Path]:
    if "://" in url:
        return []
    store = Path(os.path.abspath(url))
    return list((store.parent / FOLDER).glob(f"*/{glob.escape(store.name)}.{pattern}"))


def _name_family(store: str) -> str:
    match = SIZED_STORE.fullmatch(store)
    return match["family"] if match else store


def _is_held(file: Path) -> bool:
    try:
        with locks.hold_lock_or_raise(file, BlockingIOError):
            return False
    except BlockingIOError:
        return True
    except OSError:  # its run has just finished
        return False


def _find_unfinished_run(file: Path) -> Path | None:
    """Return the run of a claim if it has started, and can be resumed."""
    with suppress(DataError, KeyError, TypeError):
        entry = read_json(file)
        run: Path = file.parent / entry["run"]
        if (run / "run.json").is_file() and not (file.parent / entry["result"]).exists():
            return run
    return None
