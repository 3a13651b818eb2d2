"""The client says when workers are missing, paused or of another version, and their devices."""

import os
import queue
import socket
import threading
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest
from distributed.core import Status

from helpers.cluster import start_scheduler
from helpers.videos import render_shot, write_file, write_masks
from vsodpipe.errors import UsageError, VsodpipeError, WeightsError, format_notes
from vsodpipe.runtime import cluster, cluster_watch, worker_errors


@pytest.fixture
def warnings_queue(monkeypatch):
    monkeypatch.setattr(cluster_watch, "POLL_SECONDS", 0.02)
    lines = queue.SimpleQueue()
    monkeypatch.setattr(cluster_watch.log, "warning", lines.put)
    return lines


@pytest.fixture
def scheduler():
    with start_scheduler(workers=0) as started:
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


@pytest.mark.slow
def test_the_devices_are_reported_and_another_version_is_refused(scheduler, monkeypatch):
    def compute(network, device):
        cluster.report_device(device)
        return len(network)

    scheduler.scale(1)
    scheduler.wait_for_workers(1, 120)
    said = []
    large = partial(compute, bytes(11 * 2**20))  # dask would warn of so large a task
    results = cluster.map_unordered(
        large, ["cuda"] * 3, scheduler.scheduler_address, say=said.append
    )
    assert list(results) == [11 * 2**20] * 3
    assert said[-1] == "computing with 1 worker on 1 cuda device"
    monkeypatch.setattr("distributed.Client.run", lambda *_, workers, **__: {workers[0]: "0.0.9"})
    with pytest.raises(VsodpipeError, match=r"0\.0\.9 is installed on tcp://"):
        list(cluster.map_unordered(abs, [1], scheduler.scheduler_address))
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


def raise_error(error):
    raise error


@pytest.mark.slow
def test_errors_name_their_worker_and_the_files_that_it_lacks(scheduler, tmp_path, monkeypatch):
    scheduler.scale(1)
    address = scheduler.scheduler_address
    worker = f"worker 0 ({socket.gethostname()})"
    weights = tmp_path / "raft.pth"

    def fail(error):
        with pytest.raises(Exception) as caught:
            list(cluster.map_unordered(raise_error, [error], address))
        return caught.value

    error = fail(WeightsError(f"{weights}: no such file."))
    assert type(error) is WeightsError and str(error) == f"{worker}: {weights}: no such file."
    assert format_notes(fail(ValueError("a bug"))) == f", on {worker}"
    assert f"(numpy), on {worker}. Install" in str(fail(ImportError("numpy")))
    weights.touch()
    assert str(fail(WeightsError(f"{weights}: corrupt."))) == f"{worker}: {weights}: corrupt."
    hide_from_workers(monkeypatch, weights)
    error = fail(WeightsError(f"{weights}: no such file.", path=weights))
    assert type(error) is UsageError and f"{weights}: is here, but not on {worker}." in str(error)


def hide_from_workers(monkeypatch, path):
    """Let `path` seem absent to the checks of workers, which are threads of this process."""

    def exists(name):
        is_client = threading.current_thread() is threading.main_thread()
        return os.path.exists(name) and (is_client or not Path(name).is_relative_to(path))

    monkeypatch.setattr(worker_errors, "os", SimpleNamespace(path=SimpleNamespace(exists=exists)))


@pytest.mark.slow
@pytest.mark.parametrize(
    "hidden", ["raw/a.mp4", "masks/a", ".out.zarr.partial", "datasets/TINY_train/ball/GT"]
)
def test_a_file_that_a_worker_lacks_is_no_bad_video(
    scheduler, source, vsodpipe, tmp_path, monkeypatch, hidden
):
    scheduler.scale(1)
    write_file("raw/a.mp4", render_shot(0, 3))
    write_masks("masks/a", [0])
    hide_from_workers(monkeypatch, tmp_path / hidden)
    names = ["TINY_train"] if "TINY" in hidden else ["raw", "--masks", "masks"]
    options = ("--out", "out.zarr", "--skip-bad", "--cluster", scheduler.scheduler_address)
    code, _, err = vsodpipe("pack", *names, *options)
    assert code == 2 and hidden in err and "is here, but not on worker 0" in err, err
