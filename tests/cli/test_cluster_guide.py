"""The commands of docs/clusters.md, with tiny videos, a bucket, a dask scheduler and CPU ranks."""

import re
import shlex
import shutil
import sys
from pathlib import Path

import pytest

from helpers import guides, write_video
from helpers.cluster import start_scheduler
from helpers.videos import render_shot, write_file, write_masks
from vsodpipe import VideoDataset, commands, models
from vsodpipe.manifest import schema
from vsodpipe.manifest.source import read_outline
from vsodpipe.stats import leaks

s3fs = pytest.importorskip("s3fs", reason="s3fs is not installed (pip install s3fs)")

pytestmark = [
    pytest.mark.slow,
    pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore::ResourceWarning"),
]
NETWORK = """
from torch import nn

class Tiny(nn.Conv2d):
    def __init__(self):
        super().__init__(3, 1, 1)

    def forward(self, img, flow):
        return super().forward(img + flow)
"""
SHORT = ("--device", "cpu", "--set", "epochs=1", "--set", "batch=2", "--set", "data.size=[32,32]")


@pytest.fixture(autouse=True)
def network(tmp_path, monkeypatch):
    monkeypatch.setattr(models, "_registered", {})
    monkeypatch.setattr(sys, "path", [*sys.path])
    (tmp_path / "my_network.py").write_text(NETWORK)


@pytest.fixture
def on_cluster():
    """The changes that lead a command to a scheduler on loopback, and to a quick engine."""
    with start_scheduler(workers=1) as cluster:
        yield {"raft_large": "dis", "tcp://HOST:8786": cluster.scheduler_address}


@pytest.fixture
def run(vsodpipe):
    """Return a function that runs a line of the page, and returns its stdout."""

    def run_line(line, *more):
        program, *words = shlex.split(line)
        code, out, err = vsodpipe(*words, *more)
        assert (program, code) == ("vsodpipe", 0), err
        return out

    return run_line


def read_commands(heading, changes):
    return guides.read_commands("clusters.md", heading, changes)


def read_training(line):
    """Return the words that torchrun passes to each rank, for a short training."""
    words = shlex.split(line)
    return [*words[words.index("train") :], *SHORT]


def write_davis():
    for seed, video in enumerate(("DAVIS_train/bear", "DAVIS_train/boat", "DAVIS_test/dog")):
        write_video(Path("datasets", video), seed, 3)


def test_ranks_train_on_the_flow_of_local_workers(run, forks, tmp_path):
    write_davis()
    run(*read_commands("Flow and packing with dask", {"--cluster": "--engine dis --cluster"}))
    commands.flow("DAVIS_test", engine="dis")
    commands.manifest()
    changes = {"dbsnet": "my_network.py", "cuda:0,cuda:1": "cpu"}
    train, test = read_commands("Multi-GPU training with DDP", changes)
    ranks = forks.ranks(2, *read_training(train), cwd=tmp_path)
    assert [rank.code for rank in ranks] == [0, 0], ranks
    run(test, "--network", "my_network.py")
    assert len(list(Path("runs/first/maps/DAVIS_test/dog").glob("*.png"))) == 3


def test_the_job_leads_from_a_bucket_to_metrics(s3_server, on_cluster, run, forks, tmp_path):
    for number, name in enumerate(("city/a", "city/b", "wild/c", "wild/d")):
        write_file(f"upload/{name}.mp4", render_shot(number, 3))
        write_masks(f"upload/masks/{name[-1]}", range(3))
    s3fs.S3FileSystem().put("upload/", "bucket", recursive=True)
    other = tmp_path / "node1"
    for line in read_commands("Use a bucket", {"size 384": "size 32", **on_cluster}):
        if not line.startswith("torchrun"):
            out = run(line, "--json")
            continue
        shutil.copytree(tmp_path / "manifests", other / "manifests")
        shutil.copy(tmp_path / "my_network.py", other)
        train = read_training(line)
        ranks = forks.nodes([(tmp_path, train), (other, train)], s3_server.environment)
        assert [rank.code for rank in ranks] == [0, 0], ranks
    assert (other / "shards").is_dir() and not (other / "runs").exists()
    assert (tmp_path / "runs/all/checkpoints/best.pt").is_file()
    assert all(name in out for name in ("city_val", "wild_val"))


def test_the_loop_packs_stores_for_one_training(s3_server, on_cluster, run, monkeypatch):
    head, pack, _, manifest, train = read_commands("Pack a million clips", on_cluster)
    parts = re.findall(r"\d", head)
    for part in parts:
        for number, name in enumerate((f"a{part}", f"b{part}")):
            write_file(f"upload/raw/{part}/{name}.mp4", render_shot(2 * int(part) + number, 4))
            write_masks(f"upload/masks/{name}", range(4))
    s3fs.S3FileSystem().put("upload/", "bucket", recursive=True)
    for part in parts:
        run(pack.replace("$part", part), "--size", "32")
    monkeypatch.setattr(schema, "MAX_BYTES", 10_000)
    monkeypatch.setattr(leaks, "MAX_COMPARED_FRAMES", 10)
    stores = [f"s3://bucket/clips{part}.zarr" for part in parts]
    run(manifest.replace("s3://bucket/clips{0..4}.zarr", " ".join(stores)))  # as bash expands it
    assert read_outline("manifests/million.json").version == 2
    run(train, *SHORT)
    (folder,) = Path("runs").iterdir()
    assert (folder / "checkpoints/best.pt").is_file()
    assert all(f"clips{part}_train" in (folder / "run.json").read_text() for part in parts)
    samples = VideoDataset("manifests/million.json", split="train")
    assert len(samples) == 5 * 4 and samples[19]["flow"].any()


def test_training_reads_a_bucket_through_a_cache(s3_server, run):
    write_davis()
    commands.flow("DAVIS_train", engine="dis")
    run("vsodpipe pack DAVIS_train --out s3://bucket/DAVIS_train.zarr")
    store = ("--manifest", "s3://bucket/DAVIS_train.zarr")
    run("vsodpipe train my_network.py --cache-dir shards", *store, *SHORT)
    assert list(Path("runs").glob("*/checkpoints/last.pt")) and list(Path("shards").iterdir())
