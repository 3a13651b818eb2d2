"""Results that one worker makes for all workers of a test run."""

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from vsodpipe.runtime import locks


def once(factory: pytest.TempPathFactory, name: str, make: Callable[[Path], object]) -> Path:
    """Return a folder that `make` fills once in a test run. Tests that change it copy it."""
    base = factory.getbasetemp()
    if "PYTEST_XDIST_WORKER" in os.environ:
        base = base.parent  # which all workers share
    folder, lock = base / name, base / f"{name}.lock"
    lock.touch()
    with locks.hold_lock(lock):
        if not folder.exists():
            partial = base / f"{name}-partial"
            partial.mkdir()
            make(partial)
            partial.rename(folder)
    return folder
