"""Packing from a bucket to a bucket, with a dask scheduler and workers that share no folder."""

import json
import os
import signal
import time

import pytest

from helpers.videos import read_store, render_shot, write_file, write_masks
from vsodpipe.provenance.records import store_record

s3fs = pytest.importorskip("s3fs", reason="s3fs is not installed (pip install s3fs)")

PACK = ("pack", "s3://bucket/raw/*.mp4", "--masks", "s3://bucket/masks", "--size", "24x32")
PACK += ("--engine", "dis", "--preset", "ultrafast", "--occlusion", "--json")
WORKER = """
import asyncio, os, pathlib, signal
from distributed import Worker
from vsodpipe.pack.writer.shard_writer import ShardWriter

write_files = ShardWriter.write_files

def write_or_die(*arguments):
    note = write_files(*arguments)
    try:  # the first worker that has written a shard dies before it says so
        os.close(os.open({mark!r}, os.O_CREAT | os.O_EXCL))
    except FileExistsError:
        return note
    os.kill(os.getpid(), signal.SIGKILL)

async def work():
    loopback = dict(host="127.0.0.1", dashboard_address="127.0.0.1:0")
    async with Worker({address!r}, nthreads=1, **loopback) as worker:
        await worker.finished()

ShardWriter.write_files = write_or_die
asyncio.run(work())
"""


def upload_video(folder, name, frames):
    write_masks(folder / name, [0, len(frames) - 1])
    system = s3fs.S3FileSystem()
    system.put_file(write_file(folder / f"{name}.mp4", frames), f"bucket/raw/{name}.mp4")
    for mask in (folder / name).iterdir():
        system.put_file(mask, f"bucket/masks/{name}/{mask.name}")


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore::ResourceWarning")
def test_a_killed_worker_and_new_videos_give_the_store_of_one_process(
    s3_server, vsodpipe, forks, tmp_path, monkeypatch
):
    from dask.distributed import LocalCluster

    monkeypatch.setattr(store_record, "MAX_SHARD_FRAMES", 8)
    upload_video(tmp_path / "up", "long", [*render_shot(0, 13), *render_shot(1, 9)])
    upload_video(tmp_path / "up", "short", render_shot(2, 3))
    folders = [tmp_path / name for name in ("one", "two")]
    with LocalCluster(n_workers=0, host="127.0.0.1", dashboard_address="127.0.0.1:0") as cluster:
        program = WORKER.format(address=cluster.scheduler_address, mark=str(tmp_path / "died"))
        workers = []
        for folder in folders:
            folder.mkdir()
            workers.append(forks.start(code=program, cwd=folder, env=s3_server.environment))
        try:
            deadline = time.monotonic() + 120
            while len(cluster.scheduler.workers) < 2:
                assert time.monotonic() < deadline, [forks.said(worker) for worker in workers]
                time.sleep(0.05)
            words = (*PACK, "--out", "s3://bucket/s.zarr", "--cluster", cluster.scheduler_address)
            code, _, err = vsodpipe(*words)
            assert code == 0 and (tmp_path / "died").exists(), err
            upload_video(tmp_path / "up", "zebra", render_shot(4, 10))
            code, out, err = vsodpipe(*words)
            assert code == 0 and json.loads(out)["computed"] == 1, err
        finally:
            for worker in workers:
                os.kill(worker, signal.SIGKILL)
                forks.wait(worker)
    assert vsodpipe(*PACK, "--out", "s.zarr")[0] == 0
    assert read_store("s3://bucket/s.zarr") == read_store("s.zarr")
    assert not any(list(folder.iterdir()) for folder in folders), "no file in between"
