"""Stores of the version with two packers stay current, grow, and are finished if interrupted.

`stores.zip` was written by that version, with shards of four frames: a dataset and video files,
their stores with cached features, and two interrupted packs. `later` has one more video for both.
"""

import json
import shutil
import zipfile
from pathlib import Path

import fsspec
import pytest
import torch

from helpers.stores import have_same_files, use_small_shards
from helpers.videos import read_store
from vsodpipe.io.output import OutputFolder
from vsodpipe.models.recipe import Data
from vsodpipe.pack.features import encoder_worker
from vsodpipe.pack.features.add_features import ComputeResources, add_features
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store import features
from vsodpipe.store.reader import Store

SIZE = ("--size", "32x40")
FILES = ("OLD_train", *SIZE)
VIDEOS = ("clips", "--masks", "truth", "--engine", "engine.py", *SIZE)


@pytest.fixture
def pack(vsodpipe, tmp_path, monkeypatch):
    use_small_shards(monkeypatch)
    monkeypatch.setattr(features, "MAX_SHARD_FRAMES", 4)
    with zipfile.ZipFile(Path(__file__).with_name("stores.zip")) as archive:
        archive.extractall(tmp_path)

    def run(*words):
        code, out, err = vsodpipe("pack", *words, "--json")
        assert code == 0, err
        return json.loads(out)

    return run


def cache_features(url, monkeypatch):
    """Return the first frame that has to be computed in each shard of features."""
    starts = []
    write = encoder_worker.FeatureWriter.__call__

    def count(self, task, advance):
        starts.append(min(set(task.frames) - task.stored.keys()))
        write(self, task, advance)

    with monkeypatch.context() as patch:
        patch.setattr(encoder_worker.FeatureWriter, "__call__", count)
        encoder = torch.nn.AvgPool2d(8)
        add_features(
            Store(url), encoder, Data(labels=False), ComputeResources(), Reporter(quiet=True)
        )
    return starts


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "url"), [(FILES, "datasets/OLD_train.zarr"), ((*VIDEOS, "--occlusion"), "clips.zarr")]
)
def test_a_store_is_current_and_grows(pack, monkeypatch, words, url):
    before = read_store(url)
    manifest = Path("manifests/clips.json").read_bytes()
    assert pack(*words, "--out", url)["computed"] == 0
    assert cache_features(url, monkeypatch) == []
    assert Path("manifests/clips.json").read_bytes() == manifest
    shutil.copytree("later", ".", dirs_exist_ok=True)
    assert pack(*words, "--out", url)["computed"] == 1
    after = read_store(url)
    assert list(after) == ["a", "b", "c"] and {name: after[name] for name in "ab"} == before
    assert cache_features(url, monkeypatch) == [11, 12]


def test_other_stores_are_accepted(pack, monkeypatch, trusted_hdf5):
    assert pack("OLD_train", "--engine", "engine.py", "--out", "computed.zarr")["computed"] == 0
    assert cache_features("outgrown.zarr", monkeypatch) == [5, 8]


@pytest.mark.slow
def test_an_hdf5_store_grows(pack):
    assert pack(*FILES, "--format", "hdf5")["kept"]
    shutil.copytree("later", ".", dirs_exist_ok=True)
    assert pack(*FILES, "--format", "hdf5")["computed"] == 1
    pack(*FILES, "--format", "hdf5", "--out", "datasets/fresh.h5")
    fresh, grown = Store("datasets/fresh.h5"), Store("datasets/OLD_train.h5")
    assert grown.metadata == {**fresh.metadata, "keeps_soft_masks": False}
    everything = dict.fromkeys(fresh.arrays, range(len(fresh)))
    assert grown.read_chunks(everything) == fresh.read_chunks(everything)


@pytest.mark.slow
def test_interrupted_packs_are_finished(pack, tmp_path):
    url = f"memory://{tmp_path.name}/unfinished.zarr"
    for name in OutputFolder(".unfinished_files.zarr.partial").list_files():
        data = Path(".unfinished_files.zarr.partial", name).read_bytes()
        fsspec.filesystem("memory").pipe_file(f"{url}/{name}", data)
    for out in ("fresh.zarr", "unfinished_files.zarr", url):
        pack(*FILES, "--out", out)
    assert have_same_files(Path("unfinished_files.zarr"), Path("fresh.zarr"))
    assert OutputFolder(url).list_files() == OutputFolder("fresh.zarr").list_files()
    for out in ("unfinished_videos.zarr", "videos.zarr"):
        pack(*VIDEOS, "--occlusion", "--out", out)
    assert read_store("unfinished_videos.zarr") == read_store("videos.zarr")
    assert not Path("unfinished_videos.zarr/.pack").exists()
