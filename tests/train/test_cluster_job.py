"""The job of docs/clusters.md, with tiny videos, a dask scheduler and two nodes."""

import logging
import shlex
import shutil
import sys

import pytest
from distributed import LocalCluster, Worker

from helpers import ROOT, guides
from helpers.videos import render_shot, write_file, write_masks
from vsodpipe import models

s3fs = pytest.importorskip("s3fs", reason="s3fs is not installed (pip install s3fs)")

NETWORK = """
from torch import nn

class Tiny(nn.Conv2d):
    def __init__(self):
        super().__init__(3, 1, 1)

    def forward(self, img, flow):
        return super().forward(img + flow)
"""
SHORT = ("--device", "cpu", "--set", "epochs=1", "--set", "batch=2", "--set", "data.size=[32,32]")


def read_job(address):
    """Return the words of each command, with a small size and a quick engine."""
    page = (ROOT / "docs/clusters.md").read_text(encoding="utf-8")
    text = next(guides.blocks(page.partition("## A job from beginning to end")[2])).text
    for old, new in {"tcp://HOST:8786": address, "raft_large": "dis", "384": "32"}.items():
        text = text.replace(f" {old}", f" {new}")
    return [shlex.split(line) for line in text.splitlines()]


def upload_videos():
    system = s3fs.S3FileSystem()
    for number, name in enumerate(("city/a", "city/b", "wild/c", "wild/d")):
        write_file(f"upload/{name}.mp4", render_shot(number, 3))
        write_masks(f"upload/masks/{name[-1]}", range(3))
    system.put("upload/", "bucket", recursive=True)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore::ResourceWarning")
def test_the_job_leads_from_a_bucket_to_metrics(s3_server, vsodpipe, forks, tmp_path, monkeypatch):
    monkeypatch.setattr(models, "_registered", {})
    monkeypatch.setattr(sys, "path", [*sys.path])
    (tmp_path / "my_network.py").write_text(NETWORK)
    upload_videos()
    loopback = {"host": "127.0.0.1", "dashboard_address": "127.0.0.1:0", "protocol": "tcp://"}
    options = {"processes": False, "silence_logs": logging.CRITICAL, "worker_class": Worker}
    other = tmp_path / "node1"
    with LocalCluster(
        n_workers=1, threads_per_worker=1, memory_limit=0, **loopback, **options
    ) as c:
        for program, *words in read_job(c.scheduler_address):
            if program == "vsodpipe":
                code, out, err = vsodpipe(*words, "--json")
                assert code == 0, err
                continue
            shutil.copytree(tmp_path / "manifests", other / "manifests")
            shutil.copy(tmp_path / "my_network.py", other)
            train = [*words[words.index("train") :], *SHORT]
            ranks = forks.nodes([(tmp_path, train), (other, train)], s3_server.environment)
            assert [rank.code for rank in ranks] == [0, 0], ranks
    assert (other / "shards").is_dir() and not (other / "runs").exists()
    assert (tmp_path / "runs/all/checkpoints/best.pt").is_file()
    assert all(name in out for name in ("city_val", "wild_val"))
