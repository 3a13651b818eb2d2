"""Settings of all processes, and the fixtures of those that run tests."""

import atexit
import gc
import os
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from itertools import count

import pytest

MEMORY_FOLDER = "/dev/shm"
MIN_FREE_MEMORY = 2**31
"""Bytes that `MEMORY_FOLDER` must have free, which is more than a container has by default."""

# No test may look for credentials on the network, even if it opens an S3 address by mistake.
os.environ["AWS_EC2_METADATA_DISABLED"] = "true"

# Waiting threads of torch sleep, as they would take the cores from other tests.
os.environ.setdefault("OMP_WAIT_POLICY", "PASSIVE")

# With this policy, Linux lets a thread run on after it has woken another one, which could only
# wait for the GIL.
with suppress(AttributeError, OSError):
    os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))

# Every process starts seconds faster with compiled modules. They stay in `__pycache__`, because
# with any other folder, Python would ignore those that pip has compiled for the libraries.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
sys.dont_write_bytecode = False

# Tests do not wait for the disk; `faults/power.py` checks what is synced, and when.
os.fsync = lambda descriptor: None

# Imports make no garbage, and there are hundreds of thousands of objects to look through.
gc.disable()


@pytest.hookimpl(tryfirst=True)  # before `-m` selects
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark the slow cases of each `sweep(n)` as `exhaustive`, except for every n-th one."""
    positions: defaultdict[str, Iterator[int]] = defaultdict(count)
    for item in items:
        if (sweep := item.get_closest_marker("sweep")) and item.get_closest_marker("slow"):
            if next(positions[item.nodeid.partition("[")[0]]) % sweep.args[0]:
                item.add_marker("exhaustive")


def pytest_collection_finish() -> None:
    """Collect the garbage of tests, not looking at what was there before them."""
    gc.freeze()
    gc.set_threshold(10_000, 10, 10)
    gc.enable()


def pytest_unconfigure() -> None:
    """Spare the interpreter seconds of collections at its exit, after those of pytest.

    Triton would report frozen objects as leaks.
    """
    atexit.register(gc.unfreeze if sys.modules.get("triton") else gc.freeze)


def move_temporary_files_to_memory() -> None:
    """Spare the disk some 100,000 small files, unless TMPDIR names a place for them."""
    if "TMPDIR" in os.environ or not os.access(MEMORY_FOLDER, os.W_OK):
        return
    mount = os.statvfs(MEMORY_FOLDER)
    if mount.f_bavail * mount.f_frsize >= MIN_FREE_MEMORY and not mount.f_flag & os.ST_NOEXEC:
        os.environ["TMPDIR"] = tempfile.tempdir = MEMORY_FOLDER


def pytest_configure(config: pytest.Config) -> None:
    """Load the fixtures, except where tests are only handed out to workers (`-n`).

    That process would import torch for nothing while the workers wait for it.
    """
    real_data = os.environ.get("VSODPIPE_TEST_DATA")
    if real_data and not os.path.isdir(real_data):  # or a typo would only skip tests
        raise pytest.UsageError(
            f"VSODPIPE_TEST_DATA={real_data}: no such folder. See CONTRIBUTING.md, or unset it."
        )
    if sys.platform == "linux" and config.getoption("markexpr").startswith("not slow"):
        move_temporary_files_to_memory()
    is_worker = hasattr(config, "workerinput")
    if is_worker:
        config.pluginmanager.import_plugin("helpers.collection")
    if is_worker or not config.getoption("numprocesses", None):
        config.pluginmanager.import_plugin("helpers.isolation")
        config.pluginmanager.import_plugin("helpers.fixtures")
