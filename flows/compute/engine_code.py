"""Making a process that outlasts its jobs run the present code of an engine, or refuse.

The user's engine file and the modules beside it are run again for each job, since they may load
weights or have been edited. Python cannot reload an installed package, so its change is refused.
"""

import hashlib
import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from vsodpipe.errors import VsodpipeError
from vsodpipe.runtime import own_code

_file_stamps: dict[str, dict[str, tuple[int, int] | None]] = {}
"""Engine name or file -> the size and time of each module that its creation has imported."""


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


def prepare_job(name: str, client_hash: str) -> None:
    """Let the next creation of an engine run its files again. Raises VsodpipeError for old code.

    `client_hash` is the client's result of `hash_own_code`.
    """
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
        own_code.forget_files(files)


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
    """Remember the installed modules that the block imports to create the engine `name`."""
    earlier_modules = set(sys.modules)
    try:
        yield
    finally:
        own_files = set(map(str, _list_own_files(name)))
        stamps = _file_stamps.setdefault(_make_key(name), {})
        for module in set(sys.modules) - earlier_modules:
            file = getattr(sys.modules.get(module), "__dict__", {}).get("__file__")
            if isinstance(file, str) and not own_code.is_own_module(module):
                if os.path.realpath(file) not in own_files:
                    stamps[file] = _read_stamp(file)


def _read_stamp(file: str) -> tuple[int, int] | None:
    with suppress(OSError):
        status = os.stat(file)
        return status.st_size, status.st_mtime_ns
    return None
