"""Making a worker that outlasts its jobs run the present code of an engine, or refuse.

The user's engine file and the modules beside it are run again for each job, since they may load
weights or have been edited. Python cannot reload an installed package, so its change is refused.
"""

import hashlib
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from vsodpipe.errors import VsodpipeError
from vsodpipe.runtime import own_code

_file_stamps: dict[str, dict[str, tuple[int, int] | None]] = {}
"""Engine name -> the size and time of each module that its creation has imported."""


def hash_own_code(name: str) -> str:
    """Return a hash of an engine's file and the user's modules that it imports; else empty."""
    digest = hashlib.sha256()
    files = _list_own_files(name)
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
    for file, stamp in _file_stamps.get(name, {}).items():
        if _read_stamp(file) not in (stamp, None):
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


@contextmanager
def record_imports(name: str) -> Iterator[None]:
    """Remember the installed modules that the block imports to create the engine `name`."""
    earlier_modules = set(sys.modules)
    try:
        yield
    finally:
        own_files = set(map(str, _list_own_files(name)))
        stamps = _file_stamps.setdefault(name, {})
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
