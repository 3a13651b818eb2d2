"""Flow computed by workers equals that of one process, even if workers die."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import dask.distributed
import numpy as np
import pytest
import torch

from helpers import files_below, write_video
from helpers.cluster import start_scheduler
from helpers.systems import IS_WINDOWS
from helpers.zygote import Zygote
from vsodpipe import flows
from vsodpipe.datasets import catalogue
from vsodpipe.errors import UsageError, VsodpipeError
from vsodpipe.flows import job as flow_job
from vsodpipe.flows.compute import workers
from vsodpipe.flows.job import EngineSpec, FlowOptions
from vsodpipe.io.files import remove, write_bytes
from vsodpipe.runtime import cluster, cores, devices, locks
from vsodpipe.runtime.progress import Reporter

Run = Callable[..., tuple[int, str, str]]

PLUGIN = """
import os, signal, time
from vsodpipe import flows

def create(name, *, marker="", seconds=0.0):
    engine = flows.create("dis", preset="ultrafast")
    plain = engine.clip
    def clip(frames, direction="forward", gap=1):
        for number, flow in enumerate(plain(frames, direction, gap)):
            time.sleep(seconds)
            if marker and number == 2:
                try:
                    open(marker, "x").close()
                except FileExistsError:
                    pass
                else:
                    os.kill(os.getpid(), signal.SIGKILL)
            yield flow
    engine.clip = clip
    return engine

def slow(name):
    return create(name, seconds=0.1)
"""


@pytest.fixture
def plugin(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A package with two engines: `deadly`, which kills its process once, and `slow`."""
    folder = tmp_path / "plugin"
    info = folder / "plug-1.dist-info"
    write_bytes(folder / "plug_engine.py", PLUGIN.encode())
    write_bytes(info / "METADATA", b"Metadata-Version: 2.1\nName: plug\nVersion: 1\n")
    points = "[vsodpipe.engines]\ndeadly = plug_engine\nslow = plug_engine:slow\n"
    write_bytes(info / "entry_points.txt", points.encode())
    monkeypatch.syspath_prepend(str(folder))
    monkeypatch.setenv("PYTHONPATH", str(folder), prepend=os.pathsep)
    return folder


@pytest.fixture
def root(tmp_path: Path) -> Path:
    for seed, (name, frames) in enumerate({"a": 6, "b": 9, "c": 5}.items()):
        write_video(tmp_path / "data" / "S" / name, seed, frames)
    return tmp_path / "data"


def flow_of(folder: Path) -> dict[str, bytes]:
    names = (n for n in files_below(folder) if "FLOW" in n and (folder / n).is_file())
    return {name: (folder / name).read_bytes() for name in names}


def expected(root: Path, quiet: Reporter) -> dict[str, bytes]:
    """The flow of an uninterrupted run in this process; its files are deleted afterwards."""
    engine = flows.create("dis", preset="ultrafast")
    dataset = catalogue.find("S", root)
    flow_job.compute_dataset_flow(dataset, engine, FlowOptions(), quiet)
    found = flow_of(root)
    assert len(found) == 6 + 9 + 5 + 3
    for video in dataset.videos:
        remove(video.flow_folder)
    return found


@pytest.mark.slow
def test_a_killed_worker_is_replaced_and_nothing_is_lost_or_counted_twice(
    root: Path, plugin: Path, quiet: Reporter, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    plain = expected(root, quiet)
    counted = []
    monkeypatch.setattr(
        "vsodpipe.runtime.progress.Counter.advance", lambda counter: counted.append(1)
    )
    said: list[str] = []
    monkeypatch.setattr(quiet, "say", said.append)
    spec = EngineSpec("deadly", {"marker": str(tmp_path / "marker")}, 1)
    engine = flows.create("deadly")
    monkeypatch.chdir(root)  # the paths are relative, the workers somewhere else
    dataset = catalogue.find("S", Path("."))
    # the only worker, whose replacement may take as long as it needs
    with dask.config.set({"distributed.deploy.lost-worker-timeout": "1ms"}):
        done = flow_job.compute_dataset_flow(
            dataset, engine, FlowOptions(), quiet, where="local:1", spec=spec
        )
    assert (tmp_path / "marker").exists(), "no worker died"
    assert flow_of(root) == plain
    assert not [name for name in files_below(root) if "partial" in name]
    assert (done.videos, done.frames, done.computed, done.kept) == (3, 20, 20, 0)
    assert len(counted) == 20
    assert said[0].startswith("1 worker of tcp://")


def test_another_engine_on_the_workers_is_noticed(root: Path, quiet: Reporter) -> None:
    engine = flows.create("dis", preset="fast")
    work = flow_job.plan_tasks(catalogue.find("S", root), engine, FlowOptions(), force=False)[0]
    with pytest.raises(VsodpipeError, match="the engine of a worker is"):
        spec = EngineSpec("dis", {"preset": "medium"})
        flow_job._compute_on_worker(spec, engine.fingerprint, FlowOptions(), work, lambda: None)
    assert not (root / "S/a/FLOW").exists()


@pytest.mark.slow
def test_an_existing_scheduler_and_a_damaged_frame(
    root: Path, vsodpipe: Run, quiet: Reporter
) -> None:
    from dask.distributed import LocalCluster

    plain = expected(root, quiet)
    with LocalCluster(n_workers=1, threads_per_worker=2, dashboard_address=":0") as own:
        address = own.scheduler_address
        call = ("flow", "S", "--data", root, "--engine", "dis", "--preset", "ultrafast")
        code, _, err = vsodpipe(*call, "--cluster", address)
        assert code == 0 and f"1 worker of {address}" in err, err
        assert "20 frames of 3 videos" in err
        assert flow_of(root) == plain
        frame = root / "S/b/RGB/00004.jpg"
        frame.write_bytes(frame.read_bytes()[:-200])
        code, _, err = vsodpipe(*call, "--cluster", address)
        assert code == 2 and f"{frame}: damaged image" in err, (
            "the error of the worker is not shown"
        )
        assert not [name for name in files_below(root) if "partial" in name]
        assert len(own.scheduler_info["workers"]) == 1, "the user's scheduler was closed"


@pytest.mark.parametrize(
    "where", ["local", "local:0", "local:x", "host", "host:80", "local:-1", ""]
)
def test_invalid_addresses(where: str) -> None:
    with pytest.raises(UsageError, match=f"--cluster {where}: expected local:N"):
        cluster.check_cluster(where)


def test_no_scheduler_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    from dask import distributed

    def refuse(*_: object, **__: object) -> None:
        raise OSError("Timed out trying to connect")

    monkeypatch.setattr(distributed, "Client", refuse)
    with pytest.raises(
        VsodpipeError, match="tcp://localhost:1: no dask scheduler is running there"
    ):
        next(cluster.map_unordered(str, [1], "tcp://localhost:1"))


def start(forks: Zygote, root: Path, plugin: Path) -> int:
    """Start the slow flow of S on a worker; return once a video is being written."""
    forks = forks.at(root.parent, f"import sys; sys.path.insert(0, {str(plugin)!r})")
    job = forks.start("flow", "S", "--data", root, "--engine", "slow", "--cluster", "local:1")
    while not [*root.glob("S/*/.FLOW.partial/*/new/*.jpg")]:
        assert forks.ended(job, 0.01) is None, forks.said(job)
    return job


def alive(session: int) -> list[int]:
    """Return the processes of a session."""
    listed = subprocess.run(
        ["ps", "-o", "pid=", "-s", str(session)], capture_output=True, text=True
    )
    return [int(line) for line in listed.stdout.split()]


def gone(session: int) -> bool:
    until = time.monotonic() + 120
    while alive(session) and time.monotonic() < until:
        time.sleep(0.1)
    return not alive(session)


@pytest.mark.slow
def test_kill_and_continue(root: Path, plugin: Path, quiet: Reporter, forks: Zygote) -> None:
    plain = expected(root, quiet)
    job = start(forks, root, plugin)
    os.kill(job, signal.SIGKILL)  # only the command; its worker must notice
    forks.wait(job)
    engine = flows.create("dis", preset="ultrafast")
    flow_job.compute_dataset_flow(catalogue.find("S", root), engine, FlowOptions(), quiet)
    assert flow_of(root) == plain
    assert not [name for name in files_below(root) if "partial" in name]
    assert gone(job)
    assert flow_of(root) == plain


@pytest.mark.slow
def test_ctrl_c_leaves_nothing_running(root: Path, plugin: Path, forks: Zygote) -> None:
    job = start(forks, root, plugin)
    os.killpg(job, signal.SIGINT)
    ended = forks.wait(job)
    assert ended.code == 130, ended.err
    last = ended.err.splitlines()[-1]
    assert last == "error: interrupted. Run the same command again to continue."
    assert "Traceback" not in ended.err
    assert gone(job)
    assert not [name for name in files_below(root) if "partial" in name]


def test_two_commands_at_once_wait_for_each_other(root: Path, quiet: Reporter) -> None:
    video = catalogue.find("S", root).videos[0]
    code = (
        "import sys; from pathlib import Path; from vsodpipe.runtime import locks\n"
        "with locks.hold_lock(Path(sys.argv[1]), print): print('mine')"
    )
    place = video.frames[0].img.parent
    with locks.hold_lock(place):
        other = subprocess.Popen(
            [sys.executable, "-u", "-c", code, str(place)], stdout=subprocess.PIPE, text=True
        )
        assert other.stdout is not None
        holder = "another process" if IS_WINDOWS else f"process {os.getpid()}"
        waits = f"waiting for {holder}, which is using {place}\n"
        assert other.stdout.readline() == waits
        with pytest.raises(subprocess.TimeoutExpired):
            other.wait(0.1)
    assert other.communicate(timeout=240)[0] == "mine\n"
    assert np.all([not name.endswith("lock") for name in files_below(root)])


def test_workers_of_one_machine_share_its_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    chosen = {}

    def create(name: str, **options: object) -> object:
        chosen[name] = options
        return SimpleNamespace()

    monkeypatch.setattr(flows, "create", create)
    monkeypatch.setattr(workers, "_get_memory_budget", lambda device: 12.0)
    assert cluster.divide_cores("tcp://host:1") == (None, 1)
    cores, count = cluster.divide_cores("local:4")
    assert cores is not None and cores >= 1 and count == 4
    workers.get_engine(EngineSpec("raft_small", {"device": "cpu"}, None, 4))
    assert chosen["raft_small"] == {"device": "cpu", "memory": 3.0}
    workers.get_engine(EngineSpec("raft_small", {"device": "cpu", "memory": 1.0}, None, 4))
    assert chosen["raft_small"] == {"device": "cpu", "memory": 1.0}
    monkeypatch.setattr(devices, "count_devices", lambda kind: 2)
    monkeypatch.setattr(torch.cuda, "device_count", lambda: 2)
    monkeypatch.setattr(devices.cuda, "find_fault", lambda _: "")
    shares = [("cuda", 0, 6.0), ("cuda", 1, None), ("cuda:1", 1, 4.0), ("mps", 2, 4.0)]
    for device, number, memory in shares:  # of three workers on two GPUs
        workers._worker_states.clear()
        monkeypatch.setattr(cluster, "get_worker_number", lambda number=number: number)
        engine = workers.get_engine(EngineSpec("raft_small", {"device": device}, None, 3))
        assert chosen["raft_small"].get("memory") == memory
    assert engine.say is cluster.warn_client
    workers._worker_states.clear()


_running: list[int] = []


def use_engine(number):
    engine = workers.get_engine(EngineSpec("raft_small", {"device": "cpu"}))
    _running.append(number)
    time.sleep(0.05)
    users = len(_running)
    _running.remove(number)
    return id(engine), users, torch.get_num_threads(), cores.count_own_cores()


@pytest.mark.slow
def test_the_threads_of_a_worker_take_turns_with_one_raft_on_all_cores(monkeypatch):
    monkeypatch.setattr(flows, "create", lambda name, **options: SimpleNamespace())
    monkeypatch.setattr(workers, "_worker_states", {})
    monkeypatch.setattr(cores, "count_cores", lambda: 6)
    monkeypatch.setattr(os, "cpu_count", lambda: 6)
    with start_scheduler(workers=1, threads=3) as scheduler:
        results = set(cluster.map_unordered(use_engine, range(6), scheduler.scheduler_address))
    assert [result[1:] for result in results] == [(1, 6, 6)]


@pytest.mark.slow
@pytest.mark.parametrize("advances", [True, False])
def test_dying_workers_end_only_a_job_that_does_not_advance(tmp_path, advances):
    started, heard = tmp_path / "started", tmp_path / "heard"

    def die_once(item, advance):
        if started.exists():
            return item
        started.touch()
        while advances and not heard.exists():
            advance()
            time.sleep(0.05)
        os._exit(1)

    results = cluster.map_unordered(die_once, ["video"], "local:1", advance=heard.touch)
    with dask.config.set({"distributed.scheduler.allowed-failures": 0}):
        if advances:
            assert list(results) == ["video"]
        else:
            with pytest.raises(VsodpipeError, match="nothing advanced meanwhile"):
                list(results)
