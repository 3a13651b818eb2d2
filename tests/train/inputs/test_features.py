"""Training from cached features of a frozen encoder, and from stores that fit."""

import json
import shutil
import sys
from pathlib import Path

import numpy as np
import pytest
import torch
import xarray
import zarr

from helpers import small_job
from helpers.stores import pack_train
from vsodpipe import models
from vsodpipe.models import checkpoint, recipe
from vsodpipe.store import features
from vsodpipe.train import job as train_job
from vsodpipe.train import packing
from vsodpipe.train import stage_data as train_data

NETWORK = """
import torch
from torch import nn

class _Encoder(nn.Module):
    def __init__(self):
        super().__init__()
        self.conv, self.norm = nn.Conv2d(3, 5, 4, stride=4), nn.BatchNorm2d(5)

    def forward(self, img):
        return {output}

class Probe(nn.Module):
    frozen_encoder = "backbone"

    def __init__(self):
        super().__init__()
        self.backbone, self.head = _Encoder(), nn.Conv2d(5, 1, 1)

    def forward(self, img{argument}):
        return self.head(self.backbone(img) if features is None else features)
"""
SMALL = ("--set", "data.size=[32, 40]", "--set", "epochs=2", "--set", "batch=3")
COMPUTING = "computing the features"


def write_network(folder, output="self.norm(self.conv(img))", argument=", features=None"):
    (folder / "probe.py").write_text(NETWORK.format(output=output, argument=argument))


@pytest.fixture(autouse=True)
def own_network(monkeypatch, tmp_path):
    monkeypatch.setattr(models, "_registered", {})
    monkeypatch.setattr(sys, "path", [*sys.path])
    monkeypatch.setattr(features, "MAX_SHARD_FRAMES", 4)
    write_network(tmp_path)
    yield
    for name in [name for name in sys.modules if name.startswith("vsodpipe_own_")]:
        del sys.modules[name]


@pytest.fixture
def train(vsodpipe, source):
    def run(*words, code=0):
        ended, _, err = vsodpipe("train", "probe.py", "--manifest", source.file, *SMALL, *words)
        assert ended == code, err
        return " ".join(err.split())

    return run


@pytest.mark.slow
def test_an_hdf5_store_gets_its_features_in_a_zarr_copy(vsodpipe, source, tmp_path):
    pack_train(source, tmp_path / "TINY_train.h5", container="hdf5")
    code, _, err = vsodpipe("train", "probe.py", "--manifest", "TINY_train.h5", *SMALL)
    assert code == 0 and "streams from TINY_train.32x40.zarr" in err


def find_array(source):
    (folder,) = Path(source.root, "TINY_train.32x40.zarr").glob("features_*")
    return folder


def load_weights(run):
    return checkpoint.read(run, "Probe").state_dict


@pytest.mark.slow
def test_cached_features_train_as_the_encoder_does(train, source, tmp_path):
    train("--run", "direct", "--set", "data.features=false", "--set", "data.source=files")
    first, second = train("--run", "cached"), train("--run", "again")
    assert "packing TINY_train at 32x40, once" in first and COMPUTING in first
    assert "packing" not in second and COMPUTING not in second
    assert "streams from datasets/TINY_train.32x40.zarr" in second
    train("--run", "stored", "--set", "data.features=false")
    direct, cached, stored = (load_weights(tmp_path / n) for n in ("direct", "cached", "stored"))
    torch.testing.assert_close(cached, stored, atol=1e-5, rtol=0)
    for key in (key for key in direct if key.startswith("backbone.")):
        assert torch.equal(direct[key], cached[key]), f"{key} is frozen, statistics included"
    origin = json.loads((tmp_path / "cached/run.json").read_text())["features"]["TINY_train"]
    assert origin["encoder"] == "_Encoder" and len(origin["weights_sha256"]) == 64


@pytest.mark.slow
def test_zarr_and_xarray_read_the_features(train, source, vsodpipe, tmp_path):
    train("--run", "run")
    folder = find_array(source)
    group = zarr.open_group(folder.parent, mode="r")
    img = torch.from_numpy(group["img"][:]).permute(0, 3, 1, 2) / 255
    with torch.no_grad():
        expected = checkpoint.build(checkpoint.read(tmp_path / "run", "Probe")).backbone(img)
    np.testing.assert_allclose(group[folder.name][:], expected, atol=2e-3)
    assert group[folder.name].attrs["provenance"]["frames"] == "all"
    assert xarray.open_zarr(folder.parent)[folder.name].shape == (9, 5, 8, 10)
    assert f"{folder.name}: float16 5x8x10" in vsodpipe("store", folder.parent)[2]


@pytest.mark.slow
def test_only_missing_shards_are_computed(train, source):
    train()
    shards = sorted(find_array(source).glob("c/*/0/0/0"))
    content, inode = shards[1].read_bytes(), shards[0].stat().st_ino
    shards[1].unlink()
    assert COMPUTING in train()
    assert len(shards) == 3 and shards[1].read_bytes() == content
    assert shards[0].stat().st_ino == inode


@pytest.mark.slow
def test_changed_code_of_the_encoder_is_noticed(train, source, tmp_path):
    train()
    before = zarr.open_array(find_array(source), mode="r")[:]
    write_network(tmp_path, output="-self.norm(self.conv(img))")
    assert "gives other features than it did before" in train()
    np.testing.assert_array_equal(zarr.open_array(find_array(source), mode="r")[:], -before)


@pytest.mark.slow
def test_other_weights_get_an_array_of_their_own(train, source):
    train()
    assert COMPUTING in train("--set", "seed=1")
    assert COMPUTING not in train()


@pytest.mark.slow
def test_new_flow_keeps_the_features(train, source, vsodpipe):
    train()
    assert vsodpipe("flow", "TINY_train", "--engine", "dis", "--preset", "fast", "--force")[0] == 0
    assert vsodpipe("manifest", "TINY_train")[0] == 0
    said = train()
    assert "updating it" in said and COMPUTING not in said
    assert find_array(source).name in zarr.open_group(find_array(source).parent, mode="r")


@pytest.mark.slow
def test_damaged_features_are_computed_again(train, source):
    train()
    shards = sorted(find_array(source).glob("c/*/0/0/0"))
    contents, inode = [shard.read_bytes() for shard in shards], shards[2].stat().st_ino
    shards[0].write_bytes(b"")
    shards[1].write_bytes(b"\xff" * 8 + contents[1][8:])
    assert "2 damaged shards of features" in train()
    assert [shard.read_bytes() for shard in shards] == contents and shards[2].stat().st_ino == inode


@pytest.mark.slow
def test_a_store_for_another_purpose_stays(train, source):
    other = pack_train(source, Path(source.root, "TINY_train.zarr"), size=(16, 16))
    assert "streams from datasets/TINY_train.32x40.zarr" in train()
    assert zarr.open_group(other.path, mode="r")["img"].shape[1:3] == (16, 16)


@pytest.mark.slow
def test_pack_for_a_network_leaves_nothing_to_do(vsodpipe, source, tmp_path):
    code, _, err = vsodpipe("pack", source.file, "--for", "probe.py")
    assert code == 0 and "384x384" in err and "Next: vsodpipe train probe.py --manifest" in err
    assert not Path(source.root, "TINY_test.zarr").exists()
    code, _, err = vsodpipe("train", "probe.py", "--manifest", source.file, "--set", "epochs=1")
    assert code == 0 and "streams from" in err and "once" not in err


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (("--for", "probe.py", "--size", "64"), "Remove --size"),
        (("--for", "probe.py", "--format", "hdf5"), "only zarr stores hold"),
        (("--stage", "cpu"), "Add --for"),
    ],
)
def test_pack_refuses_options_that_contradict(vsodpipe, source, words, message):
    code, _, err = vsodpipe("pack", "TINY_train", *words)
    assert code == 2 and message in err


def test_pack_takes_the_size_of_the_stage(vsodpipe, source):
    code, out, _ = vsodpipe("pack", "TINY_train", "--for", "dbsnet", "--stage", "debug", "--json")
    assert code == 0
    assert zarr.open_group(json.loads(out)["path"], mode="r")["img"].shape == (9, 64, 96, 3)


@pytest.mark.slow
def test_workers_of_a_cluster_compute_the_same(train, source, tmp_path, forks):
    words = ("train", "probe.py", "--manifest", source.file, *SMALL, "--cluster", "local:1")
    ended = forks.run(*words, cwd=tmp_path)
    assert ended.code == 0 and "1 worker" in ended.err, ended.err
    remote = zarr.open_array(find_array(source), mode="r")[:]
    shutil.rmtree(find_array(source).parent)
    train()
    np.testing.assert_allclose(zarr.open_array(find_array(source), mode="r")[:], remote, atol=2e-3)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("network", "words", "message"),
    [
        ({"output": "[img]"}, (), "expected one tensor (N, C, h, w), got a list"),
        ({"output": "1e9 * img"}, (), "too large for float16"),
        ({"argument": ""}, (), "needs the argument features=None"),
        ({}, ("--set", "augment.rotate=5"), "cannot be cropped, rotated or scaled"),
        ({}, ("--set", "data.source=files"), "needs a store"),
    ],
)
def test_what_cannot_be_cached_is_refused(train, tmp_path, network, words, message):
    write_network(tmp_path, **network)
    assert message in train(*words, code=2)
    assert not (tmp_path / "runs").exists()


@pytest.mark.slow
def test_a_stage_uses_a_store_only_if_it_fits(source, tmp_path, quiet):
    job = small_job.job(source, tmp_path / "run", "data.size=[32, 40]")
    pack_train(source, Path(source.root, "TINY_train.zarr"))

    def name_reader(*assignments):
        stage = recipe.override(job.stages[0], assignments)
        data = train_data.select_data(stage, source)
        (reader,) = train_data.open_clips(
            job, data, packing.pack_missing_stores(job, data, quiet)
        ).readers
        return Path(reader.packing.url if reader.packing else "files").name

    assert name_reader() == "TINY_train.zarr"
    assert name_reader("data.size=[32, 32]") == "TINY_train.32x32.zarr"
    assert name_reader("data.source=files") == "files"
    for change in ("masks=soft", "resize=bicubic"):
        assert name_reader(f"data.{change}") == "TINY_train.exact.zarr", change
    first, second = sorted(Path(source.root, "TINY_train/ball/GT").iterdir())[:2]
    first.write_bytes(second.read_bytes())
    assert name_reader() == "TINY_train.32x40.zarr", "an outdated store is not used"


def test_held_out_videos_of_a_store_give_no_samples(source, tmp_path, quiet):
    job = small_job.job(source, tmp_path / "run", "data.size=[32, 40]", "validate.split=train")
    pack_train(source, Path(source.root, "TINY_train.zarr"))
    data = train_data.select_data(job.stages[0], source)
    clips = train_data.open_clips(job, data, packing.pack_missing_stores(job, data, quiet))
    batch = clips.batch([(0, 0, number) for number in range(len(clips))])
    (held_out,) = data.validation[0].videos
    assert {key[1] for key in batch["key"]} == {"ball", "cube"} - {held_out.name}


@pytest.mark.slow
def test_a_run_that_began_with_files_keeps_them(source, tmp_path, quiet, monkeypatch):
    monkeypatch.setattr(packing, "MAX_DISK_SHARE", 0)
    whole = small_job.job(source, tmp_path / "whole", "data.size=[32, 40]", "epochs=2")
    expected = checkpoint.read(train_job.train(whole, quiet), None).state_dict
    job = small_job.job(source, tmp_path / "run", "data.size=[32, 40]", "epochs=2")
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(train_job, "start_stage", interrupt)
        train_job.train(job, quiet)
    pack_train(source, Path(source.root, "TINY_train.zarr"))
    resumed = checkpoint.read(train_job.train(job, quiet, resume=True), None).state_dict
    torch.testing.assert_close(resumed, expected, atol=0, rtol=0)


def interrupt(*_):
    raise KeyboardInterrupt
