"""What the code assumes about the system: quotas, file systems, and modules of Unix."""

import errno
import fcntl
import os
import stat
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

import psutil
import pytest
import torch

from vsodpipe.runtime import cgroups, cores, devices, locks, torch_threads


@pytest.fixture
def cgroup(monkeypatch):
    """The files of a control group, on a machine with 64 cores and 256 GiB."""
    texts = {}
    monkeypatch.setattr(cgroups, "_read_text", lambda file: texts.get(file.as_posix(), ""))
    monkeypatch.setattr(psutil.Process, "cpu_affinity", lambda _: range(64))
    memory = SimpleNamespace(total=2**38, available=2**38)
    monkeypatch.setattr(psutil, "virtual_memory", lambda: memory)
    for name in ("_read_core_limit", "_read_memory_limit"):
        monkeypatch.setattr(cores, name, getattr(cores, name).__wrapped__)
    return texts


def test_the_quota_of_a_container_limits_the_cores(cgroup):
    cgroup["/sys/fs/cgroup/cpu.max"] = "max 100000\n"
    assert cores.count_cores() == 64
    cgroup["/proc/self/cgroup"] = "0::/job/step\n"
    cgroup["/sys/fs/cgroup/job/cpu.max"] = "250000 100000\n"
    assert cores.count_cores() == cores.choose_loader_threads("cuda") == 3
    cgroup["/sys/fs/cgroup/cpu/cpu.cfs_quota_us"] = "200000\n"
    cgroup["/sys/fs/cgroup/cpu/cpu.cfs_period_us"] = "100000\n"
    assert cores.count_cores() == 2


def test_the_quota_limits_torch(cgroup, monkeypatch, two_threads):
    cgroup["/sys/fs/cgroup/cpu.max"] = "100000 100000\n"
    monkeypatch.setattr(torch_threads, "_THREADS", 2)
    devices.resolve_device("cpu")
    assert torch.get_num_threads() == 1
    torch_threads.use_threads(10**7)
    assert torch.get_num_threads() == 1


def test_the_memory_of_a_job_limits_threads_and_processes(cgroup):
    assert (cores.choose_threads(2**26), cores.choose_processes(2**26)) == (32, 64)
    cgroup["/sys/fs/cgroup/memory.max"] = str(2**30)
    cgroup["/sys/fs/cgroup/memory.current"] = str(2**29)
    assert (cores.choose_threads(2**26), cores.choose_processes(2**26)) == (4, 6)
    assert cores.choose_threads(2**31) == cores.choose_processes(2**31) == 1


def test_a_read_only_folder_needs_no_lock(tmp_path, monkeypatch):
    open_file = os.open

    def open_read_only(path, flags, *mode):
        if flags & os.O_ACCMODE != os.O_RDONLY:
            raise OSError(errno.EROFS, "Read-only file system")
        return open_file(path, flags, *mode)

    with monkeypatch.context() as patch:
        patch.setattr(os, "open", open_read_only)
        with locks.hold_lock_or_raise(tmp_path, BlockingIOError):
            assert not list(tmp_path.iterdir())


def test_the_lock_of_a_folder_is_held_by_one_at_a_time(tmp_path):
    holders = []

    def count_holders(_):
        with locks.hold_lock(tmp_path):
            holders.append(1)
            time.sleep(0.001)
            count = len(holders)
            holders.pop()
        return count

    with ThreadPoolExecutor(4) as pool:
        assert set(pool.map(count_holders, range(40))) == {1}
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("kind", ["folder", "file"])
def test_locks_on_a_network_file_system(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    """NFS grants the lock of a folder to every node, and locks files only for writers."""
    real = fcntl.flock

    def flock(handle: int, operation: int) -> None:
        if stat.S_ISDIR(os.fstat(handle).st_mode):
            return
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
    monkeypatch.setattr(locks, "_IS_WINDOWS", True)
    monkeypatch.delattr(locks, "fcntl")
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
        "from vsodpipe.runtime import locks\n"
        "locks._IS_WINDOWS = True\n"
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


@pytest.mark.parametrize("is_nfs", [False, True])
def test_a_user_who_may_only_read_a_lock_respects_it_and_leaves_it(tmp_path, monkeypatch, is_nfs):
    real_open, real_flock = os.open, fcntl.flock

    def open_to_read(file, flags, *mode):
        if flags & os.O_RDWR:
            raise PermissionError(errno.EACCES, "Permission denied")
        return real_open(file, flags, *mode)

    def flock(handle, operation):
        if is_nfs and operation & fcntl.LOCK_EX:
            raise OSError(errno.EBADF, "Bad file descriptor")
        real_flock(handle, operation)

    with monkeypatch.context() as patch:
        with locks.hold_lock(tmp_path):
            (file,) = tmp_path.iterdir()
            patch.setattr(os, "open", open_to_read)
            patch.setattr(fcntl, "flock", flock)
            with (
                pytest.raises(BlockingIOError),
                locks.hold_lock_or_raise(tmp_path, BlockingIOError),
            ):
                pass
        file.write_text("")
        with locks.hold_lock_or_raise(tmp_path, BlockingIOError):
            pass
    assert file.exists()


def test_a_generator_takes_a_lock_while_the_interpreter_exits(tmp_path):
    program = (
        "import sys, pathlib\n"
        "from vsodpipe.runtime.locks import hold_lock\n"
        "def load(hold_lock=hold_lock, folder=pathlib.Path(sys.argv[1]), sys=sys):\n"
        "    try:\n"
        "        yield\n"
        "    finally:\n"
        "        with hold_lock(folder):\n"
        "            print(sys.meta_path)\n"  # None once nothing can be imported
        "batches = load()\n"
        "next(batches)"
    )
    done = subprocess.run([sys.executable, "-c", program, tmp_path], capture_output=True, text=True)
    assert (done.stdout, done.stderr) == ("None\n", "")
