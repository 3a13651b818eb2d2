"""What the code assumes about the system: quotas, file systems, and modules of Unix."""

import errno
import fcntl
import os
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import dask.system
import pytest
from filelock import FileLock  # noqa: F401  (must be loaded before a test hides fcntl)

from vsodpipe.runtime import locks
from vsodpipe.runtime.cores import choose_loader_threads, count_cores


def test_the_quota_of_a_container_limits_the_cores(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dask.system, "CPU_COUNT", 3)
    assert count_cores() == 3 and choose_loader_threads("cuda") == 3


@pytest.mark.parametrize("kind", ["folder", "file"])
def test_locks_on_a_network_file_system(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    """NFS refuses exclusive locks on what is not open for writing."""
    real = fcntl.flock

    def flock(handle: int, operation: int) -> None:
        if fcntl.fcntl(handle, fcntl.F_GETFL) & os.O_ACCMODE == os.O_RDONLY:
            raise OSError(errno.EBADF, "Bad file descriptor")
        real(handle, operation)

    monkeypatch.setattr(fcntl, "flock", flock)
    path = tmp_path / "results"
    path.mkdir() if kind == "folder" else path.touch()
    with locks.hold_lock(path), pytest.raises(BlockingIOError):
        with locks.hold_lock_or_raise(path, BlockingIOError):
            pass
    with locks.hold_lock_or_raise(path, BlockingIOError):
        pass
    assert path.is_file() or not [*path.iterdir()]


@pytest.fixture
def without_fcntl(tmp_path, monkeypatch):
    """As on Windows."""
    (tmp_path / "temp").mkdir()
    monkeypatch.setitem(sys.modules, "fcntl", None)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "temp"))
    monkeypatch.setenv("TMPDIR", str(tmp_path / "temp"))


@pytest.mark.parametrize("kind", ["folder", "file"])
def test_locks_without_fcntl(without_fcntl, tmp_path, kind):
    path = tmp_path / "results"
    path.mkdir() if kind == "folder" else path.touch()
    with locks.hold_lock(path):
        with pytest.raises(BlockingIOError), locks.hold_lock_or_raise(path, BlockingIOError):
            pass
        path.rename(tmp_path / "finished")
    with pytest.raises(FileNotFoundError), locks.hold_lock(path):
        pass


def test_a_lock_without_fcntl_is_held_by_one_at_a_time(without_fcntl, tmp_path, monkeypatch):
    monkeypatch.setattr(locks, "_POLL_SECONDS", 0.0001)
    counter = tmp_path / "counter"
    counter.write_text("0")

    def increment(_):
        with locks.hold_lock(counter):
            count = int(counter.read_text())
            time.sleep(0.001)
            counter.write_text(str(count + 1))

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(increment, range(40)))
    assert counter.read_text() == "40"


def test_a_lock_without_fcntl_ends_with_its_process(without_fcntl, tmp_path):
    program = (
        "import sys, pathlib\n"
        "from filelock import FileLock\n"
        "from vsodpipe.runtime import locks\n"
        "sys.modules['fcntl'] = None\n"
        "with locks.hold_lock(pathlib.Path(sys.argv[1])):\n"
        "    input('locked\\n')"
    )
    command = [sys.executable, "-c", program, tmp_path]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline() == b"locked\n"
        with pytest.raises(BlockingIOError), locks.hold_lock_or_raise(tmp_path, BlockingIOError):
            pass
        holder.kill()
    with locks.hold_lock_or_raise(tmp_path, BlockingIOError):
        pass
