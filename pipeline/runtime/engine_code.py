"""Making a process that outlasts its jobs run the present code of an engine, or refuse.

The user's engine file and the modules beside it are run again for each job, since they may load
weights or have been edited. So are the modules of any folder that an engine adds to `sys.path`,
whose names another project may use too. Python cannot reload an installed package, so its change
is refused.
"""

import hashlib
import os
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from vsodpipe.errors import VsodpipeError
from vsodpipe.runtime import own_code
from vsodpipe.runtime.stamps import Stamp, read_stamp

_file_stamps: dict[str, dict[str, Stamp | None]] = {}
"""Engine name or file -> the size and time of each module that its creation has imported."""


@dataclass
class _WorkerHistory:
    """What the jobs so far have done to this process."""

    last_job: tuple[str, str] | None = None
    """The engine and the job for which it has loaded code."""
    start_folders: frozenset[str] = frozenset()
    """`sys.path` before the first job."""
    engine_folders: set[str] = field(default_factory=set)
    """The folders that the creation of an engine has added to `sys.path`."""


_history = _WorkerHistory()


def hash_own_code(name: str) -> str:
    """Return a hash of an engine's file and the user's modules that it imports; else empty."""
    return hash_files(_list_own_files(name))


def hash_files(files: Sequence[Path]) -> str:
    digest = hashlib.sha256()
    for file in files:
        digest.update(hashlib.sha256(file.read_bytes()).digest())
    return digest.hexdigest()[:16] if files else ""


def _list_own_files(name: str) -> list[Path]:
    parsed = own_code.parse_file_spec(name)
    if parsed is None or not parsed[0].is_file():
        return []
    return [parsed[0].resolve(), *own_code.list_own_imports(parsed[0])]


def prepare_job(name: str, job: str, client_hash: str) -> None:
    """Let the first engine of a job run its files again. Raises VsodpipeError for old code.

    `client_hash` is the client's result of `hash_own_code`.
    """
    if _history.last_job == (name, job):
        return
    if _history.last_job is None:
        _history.start_folders = frozenset(sys.path)
    if file := _find_changed_import(name):
        raise VsodpipeError(
            f"cluster: {file} has changed since a worker imported it. Restart the workers."
        )
    if files := _list_own_files(name):
        if client_hash and hash_own_code(name) != client_hash:
            raise VsodpipeError(
                f"cluster: {files[0]}, or a module that it imports, differs between this machine "
                "and a worker. Copy or mount the same files there, and run again."
            )
        _unload_project_modules()
        own_code.forget_files(files)
    _history.last_job = name, job


def _unload_project_modules() -> None:
    """Forget the modules of the folders that have come into `sys.path` since the first job."""
    added = set(sys.path) - _history.start_folders
    folders = [os.path.abspath(f) for f in added if "site-packages" not in Path(f).parts]
    packages, compiled_packages = set(), set()
    for name, file in _list_module_files(sys.modules.copy()):
        package = name.partition(".")[0]
        stem = os.path.normpath(file).removesuffix(".py").removesuffix(f"{os.sep}__init__")
        if not file.endswith(".py"):  # Python cannot load an extension twice
            compiled_packages.add(package)
        elif any(stem == os.path.join(folder, *name.split(".")) for folder in folders):
            packages.add(package)
    packages -= compiled_packages
    for name in [name for name in sys.modules.copy() if name.partition(".")[0] in packages]:
        del sys.modules[name]
    sys.path[:] = [folder for folder in sys.path if folder not in _history.engine_folders & added]
    _history.engine_folders.clear()


def _list_module_files(names: Iterable[str]) -> Iterator[tuple[str, str]]:
    """Yield the name and the file of each of these imported modules that has a file."""
    for name in names:
        file = getattr(sys.modules.get(name), "__dict__", {}).get("__file__")
        if isinstance(file, str):
            yield name, file


def check_imported_files(name: str) -> None:
    """Raise VsodpipeError if this process has old code of a package that the engine imports."""
    if file := _find_changed_import(name):
        raise VsodpipeError(f"{file}: has changed since the engine imported it. Restart Python.")


def _find_changed_import(name: str) -> str | None:
    stamps = _file_stamps.get(_make_key(name), {}).items()
    return next((file for file, stamp in stamps if _read_stamp(file) not in (stamp, None)), None)


def _make_key(name: str) -> str:
    """Return the same key for all functions of an engine's file."""
    parsed = own_code.parse_file_spec(name)
    return name if parsed is None else str(parsed[0].resolve())


@contextmanager
def record_imports(name: str) -> Iterator[None]:
    """Remember the modules and folders that the block adds to create the engine `name`."""
    earlier_modules, earlier_folders = set(sys.modules), set(sys.path)
    try:
        yield
    finally:
        _history.engine_folders |= set(sys.path) - earlier_folders
        own_files = set(map(str, _list_own_files(name)))
        stamps = _file_stamps.setdefault(_make_key(name), {})
        for module, file in _list_module_files(set(sys.modules) - earlier_modules):
            if not own_code.is_own_module(module) and os.path.realpath(file) not in own_files:
                stamps[file] = _read_stamp(file)


def _read_stamp(file: str) -> Stamp | None:
    """Return a stamp that stays when an installer links the file into another environment."""
    stamp = read_stamp(file)
    return None if stamp is None else stamp._replace(ctime_ns=0)
