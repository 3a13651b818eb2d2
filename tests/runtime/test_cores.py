"""One place decides how many threads a pool gets."""

import threading
from concurrent.futures import CancelledError

import pytest

from vsodpipe.runtime import background, cluster, cores


@pytest.fixture(autouse=True)
def sixteen_cores(monkeypatch):
    monkeypatch.setattr("vsodpipe.runtime.cores._read_core_limit", lambda: 16)
    monkeypatch.setattr(cores, "_read_memory_limit", lambda: 2**36)
    monkeypatch.delenv("LOCAL_WORLD_SIZE", raising=False)


def test_memory_limits_the_threads():
    sizes = (1, cores.MAX_POOL_BYTES // 5, 2 * cores.MAX_POOL_BYTES)
    assert [cores.choose_threads(size) for size in sizes] == [16, 5, 2]


def test_ranks_share_the_cores_unless_one_works_alone(monkeypatch):
    monkeypatch.setenv("RANK", "5")
    monkeypatch.setenv("WORLD_SIZE", "8")
    monkeypatch.setenv("LOCAL_WORLD_SIZE", "4")
    assert cores.choose_threads() == cores.choose_loader_threads("cuda") == 4
    with cores.use_cores(cores.count_cores()):
        assert cores.choose_threads() == 16
    assert cores.choose_threads() == 4


@pytest.mark.parametrize(
    ("machine", "own_tasks", "machine_tasks", "expected"),
    [(16, 1, 4, 4), (16, 2, 4, 8), (64, 1, 4, 16), (16, 1, 40, 1)],
)
def test_workers_share_their_machine(monkeypatch, machine, own_tasks, machine_tasks, expected):
    monkeypatch.setattr(cores.os, "cpu_count", lambda: machine)
    assert cores.share_machine(own_tasks, machine_tasks) == expected


@pytest.mark.slow
def test_a_task_of_a_local_cluster_gets_its_share():
    assert list(cluster.map_unordered(cores.choose_threads, [1, 1], "local:2")) == [8, 8]


def test_tasks_without_a_cluster_run_in_threads_and_keep_their_order():
    together = threading.Barrier(3, timeout=60)
    counted = []

    def work(item, advance):
        together.wait()
        advance()
        return item

    results = cluster.map_unordered(work, range(6), advance=lambda: counted.append(1), threads=3)
    assert list(results) == [0, 1, 2, 3, 4, 5] and len(counted) == 6


def test_an_error_cancels_the_running_tasks():
    started = threading.Event()
    cancelled = []

    def work(item):
        if item == 0:
            started.wait(60)
            raise ValueError("bad")
        started.set()
        try:
            while True:
                background.check_cancelled()
        except CancelledError:
            cancelled.append(item)

    with pytest.raises(ValueError, match="bad"):
        list(cluster.map_unordered(work, range(2), threads=2))
    assert cancelled == [1]
