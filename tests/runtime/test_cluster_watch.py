"""The client says when workers are missing, paused or of another version, and their devices."""

import logging
import queue
import threading
from functools import partial

import pytest
from distributed import LocalCluster, Worker
from distributed.core import Status

from vsodpipe.errors import VsodpipeError
from vsodpipe.runtime import cluster, cluster_watch


@pytest.fixture
def warnings_queue(monkeypatch):
    monkeypatch.setattr(cluster_watch, "POLL_SECONDS", 0.02)
    lines = queue.SimpleQueue()
    monkeypatch.setattr(cluster_watch.log, "warning", lines.put)
    return lines


@pytest.fixture
def scheduler():
    loopback = {"host": "127.0.0.1", "dashboard_address": "127.0.0.1:0", "protocol": "tcp://"}
    options = {"processes": False, "silence_logs": logging.CRITICAL, "worker_class": Worker}
    with LocalCluster(
        n_workers=0, threads_per_worker=1, memory_limit=0, **loopback, **options
    ) as started:
        yield started


def test_missing_and_paused_workers_are_reported_while_the_job_waits(scheduler, warnings_queue):
    release = threading.Event()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(cluster, "_release", release, raising=False)

        def wait_for_release(_):
            from vsodpipe.runtime.cluster import _release

            return _release.wait(120)

        results = []
        tasks = cluster.map_unordered(wait_for_release, [0], scheduler.scheduler_address)
        job = threading.Thread(target=results.extend, args=(tasks,))
        job.start()
        try:
            assert "waiting for workers" in warnings_queue.get(timeout=120)
            scheduler.scale(1)
            scheduler.wait_for_workers(1, 120)
            (worker,) = scheduler.workers.values()
            scheduler.loop.add_callback(setattr, worker, "status", Status.paused)
            line = warnings_queue.get(timeout=120)
            assert "paused 1 of 1 worker" in line and "--memory-limit 0" in line
            scheduler.loop.add_callback(setattr, worker, "status", Status.running)
        finally:
            release.set()
            job.join(120)
    assert results == [True] and warnings_queue.empty()


def test_another_version_and_the_devices_are_reported(scheduler, warnings_queue, monkeypatch):
    def compute(network, device):
        cluster.report_device(device)
        return len(network)

    scheduler.scale(1)
    scheduler.wait_for_workers(1, 120)
    monkeypatch.setattr("distributed.Client.run", lambda *_, **__: {"tcp://old:1": "0.0.9"})
    said = []
    large = partial(compute, bytes(11 * 2**20))  # dask would warn of so large a task
    results = cluster.map_unordered(
        large, ["cuda"] * 3, scheduler.scheduler_address, say=said.append
    )
    assert list(results) == [11 * 2**20] * 3
    assert said[-1] == "computing with 1 worker on 1 cuda device"
    assert "another version runs on 1 worker (tcp://old:1)" in warnings_queue.get_nowait()
    monkeypatch.setattr(
        "distributed.Client.run", lambda *_, workers, **__: {workers[0]: ImportError()}
    )
    with pytest.raises(VsodpipeError, match="an older version, or none, is installed on tcp://"):
        list(cluster.map_unordered(abs, [1], scheduler.scheduler_address))


def test_shared_gpus_and_a_worker_without_one_show(warnings_queue):
    said = []
    watch = cluster_watch.ClusterWatch(None, None, said.append)
    for worker, device in {"a:1": "cuda", "a:2": "cuda:0", "b:1": "cuda:0", "c:1": "cpu"}.items():
        watch.note_device(f"tcp://{worker}", device)
    watch.report_changes()
    watch.report_changes()
    assert said == ["computing with 1 worker on the CPU, 3 workers on 2 cuda devices"]
    assert "workers on c compute on the CPU" in warnings_queue.get_nowait()
