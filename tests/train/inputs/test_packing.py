"""`train` packs the store that it lacks, or says why it reads image files."""

import os
import shlex
import shutil
from pathlib import Path

import pytest

from helpers import small_job, write_video
from vsodpipe.errors import UsageError
from vsodpipe.models.recipe import Data
from vsodpipe.pack.options import PackOptions
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.resolve.names import open_source
from vsodpipe.store.reader import Store
from vsodpipe.train import epoch_loop, packing
from vsodpipe.train.stage_data import open_clips, select_data

STORE = Path("datasets/TINY_train.32x32.zarr")
STREAMS = f"streams from {STORE}"


@pytest.fixture
def train(vsodpipe, source):
    def run(*words, code=0, manifest=source.file):
        ended, _, err = vsodpipe("train", "plainnet", "--manifest", manifest, *words)
        assert ended == code, err
        return err

    return run


def run_proposed_pack(vsodpipe, err):
    command = err.partition(": vsodpipe pack")[2].splitlines()[0]
    code, _, err = vsodpipe("pack", *shlex.split(command))
    assert code == 0, err


def set_free_bytes(monkeypatch, free):
    usage = shutil.disk_usage(".")._replace(free=free)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)


@pytest.mark.slow
def test_stages_and_runs_share_one_store_that_is_not_in_the_way(train, vsodpipe):
    err = train("--stage", "debug", "--stage", "other")
    assert err.count(f"{STORE}: packing TINY_train at 32x32, once (about") == 1
    assert err.count(STREAMS) == 2
    assert vsodpipe("pack", "TINY_train", "--size", "32", "--compression", "small")[0] == 0
    err = train()
    assert "packing" not in err and STREAMS in err


@pytest.mark.slow
def test_the_store_of_the_user_is_read_but_never_changed(train, vsodpipe):
    vsodpipe("pack", "TINY_train", "--size", "32")
    assert "streams from datasets/TINY_train.zarr" in train()
    write_video(Path("datasets/TINY_train/new"), 7, 3)
    vsodpipe("flow", "TINY_train", "--engine", "dis", "--preset", "ultrafast")
    assert STREAMS in train(manifest="TINY_train")
    assert (len(Store("datasets/TINY_train.zarr")), len(Store(str(STORE)))) == (9, 12)


@pytest.mark.slow
def test_a_store_takes_a_quarter_of_the_free_space_at_most(train, vsodpipe, source, monkeypatch):
    data = Data(size=(32, 32))
    needed = packing.StageStore(None, Dataset.from_name(source, "TINY_train"), data, None).bytes
    set_free_bytes(monkeypatch, 4 * needed - 1)
    err = train()
    assert "more than 25% of the free" in err and not STORE.exists()
    run_proposed_pack(vsodpipe, err)
    assert STREAMS in train()
    shutil.rmtree(STORE)
    set_free_bytes(monkeypatch, 4 * needed)
    assert STREAMS in train()


@pytest.mark.slow
def test_a_read_only_root_gets_a_store_elsewhere(train, vsodpipe, source, monkeypatch):
    monkeypatch.setattr(os, "access", lambda path, *_, **__: path != source.root)
    err = train()
    assert "their root is read-only" in err and not STORE.exists()
    run_proposed_pack(vsodpipe, err)
    assert "streams from TINY_train.zarr" in train(manifest="TINY_train.zarr")


@pytest.mark.slow
@pytest.mark.parametrize("masks", ["binary", "soft"])
def test_a_run_that_began_on_files_resumes_on_files(train, monkeypatch, masks):
    words = ("--run", "run", "--set", f"data.masks={masks}")

    def interrupt(*_):
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        set_free_bytes(patch, 1)
        patch.setattr(epoch_loop, "train_step", interrupt)
        train(*words, code=130)
    assert "because the run began with them" in train(*words)
    assert not list(STORE.parent.glob("*.zarr"))


@pytest.mark.slow
@pytest.mark.parametrize("name", ["zarr.json", "img/c/0/0/0/0"])
def test_train_repairs_its_own_store(train, vsodpipe, name):
    train("--set", "epochs=1")
    content = (STORE / name).read_bytes()
    (STORE / name).write_bytes(bytes(len(content)))
    if name != "zarr.json":
        assert "vsodpipe store --check" in train(code=2)
        assert "the next training" in vsodpipe("store", STORE, "--check")[2]
    assert STREAMS in train("--set", "epochs=1") and (STORE / name).read_bytes() == content


@pytest.mark.slow
def test_a_damaged_checkpoint_names_the_last_finished_stage(train):
    train("--run", "run")
    Path("run/checkpoints/last.pt").write_bytes(b"")
    assert "copy run/checkpoints/debug.pt over it" in train("--run", "run", code=2)
    shutil.copy("run/checkpoints/debug.pt", "run/checkpoints/last.pt")
    assert "is finished" in train("--run", "run")


def test_a_required_store_may_be_the_one_that_train_has_packed(source, tmp_path, quiet):
    for kind in ("auto", "store"):
        job = small_job.job(source, tmp_path, f"data.source={kind}")
        store = open_store(job, quiet)
        assert store.url.endswith("TINY_train.32x32.zarr")


def test_opening_the_data_of_a_stage_never_packs(source, tmp_path):
    job = small_job.job(source, tmp_path / "run")
    clips = open_clips(job, select_data(job.stages[0], source), stores={})
    assert len(clips) and not list(Path(source.root).rglob("*.zarr"))


def test_still_images_are_packed_without_backward_flow(tmp_path, quiet):
    write_video(tmp_path / "stills" / "a", 0, 1)
    source = open_source(tmp_path / "stills")
    changes = ('data.inputs=["img","flow_backward"]', "data.without_flow=zero")
    job = small_job.job(source, tmp_path, "data.datasets=[]", *changes)
    store = open_store(job, quiet)
    assert set(store.arrays) == {"img", "gt"}


SECOND = Path("datasets/TINY_train.32x32.2.zarr")


def correct_mask():
    shutil.copy("datasets/TINY_train/ball/GT/00004.png", "datasets/TINY_train/ball/GT/00000.png")


def open_store(job, reporter):
    data = select_data(job.stages[0], job.source)
    (store,) = packing.pack_missing_stores(job, data, reporter).values()
    return store


@pytest.mark.slow
def test_a_store_is_not_replaced_while_a_run_reads_it(source, tmp_path, quiet, monkeypatch):
    monkeypatch.chdir(tmp_path)
    first, second = (small_job.job(source, tmp_path / name) for name in ("first", "second"))
    with second.claims:
        with first.claims:
            store = open_store(first, quiet)
            mask = store.read(0, 0, "gt")
            correct_mask()
            assert open_store(second, quiet).url.endswith(SECOND.name)
            with pytest.raises(UsageError, match="is training on it"):
                packing.pack_job.run(PackOptions("TINY_train", out=str(STORE)), quiet)
            assert (store.read(0, 0, "gt") == mask).all()
        assert not STORE.exists(), "the superseded store outlives its run"
    assert SECOND.exists()


@pytest.mark.slow
def test_an_interrupted_run_keeps_its_store_until_it_is_deleted(train, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(epoch_loop, "train_step", interrupt)
        train("--run", "first", code=130)
    correct_mask()
    assert f"streams from {SECOND}" in train() and STORE.exists()
    shutil.rmtree("first")
    assert "packing" not in train() and not STORE.exists()
    shutil.copy("datasets/TINY_train/ball/GT/00003.png", "datasets/TINY_train/ball/GT/00001.png")
    err = train()
    assert f"{SECOND}: updating it, because" in err and "packing" not in err


@pytest.mark.slow
def test_a_store_of_the_user_stays_whatever_its_name(train, vsodpipe):
    train()
    assert (
        vsodpipe("pack", "TINY_train", "--compression", "jpeg", "--out", STORE, "--force")[0] == 0
    )
    fingerprint = Store(str(STORE)).fingerprint
    correct_mask()
    assert f"streams from {SECOND}" in train()
    assert Store(str(STORE)).fingerprint == fingerprint
