"""The disks of a cluster: read-only datasets, and scratch without links."""

import errno
import os
import shlex
from pathlib import Path

import pytest

from helpers import write_video
from vsodpipe import VideoDataset
from vsodpipe.errors import DataError
from vsodpipe.io.files import link_folder

TRAIN = "train dbsnet --stage debug --set epochs=1 --set steps_per_epoch=1 --set batch=2 --run run"


@pytest.fixture
def run(vsodpipe, tmp_path, monkeypatch):
    """Run a command beside the read-only folder `central`, and return the last line of stderr."""
    central = tmp_path / "central"
    for seed, video in enumerate(("bear", "bus")):
        write_video(central / "DAVIS_train" / video, seed, 3)
    access = os.access

    def check_access(path, mode, **options):  # permissions would not stop root
        is_refused = mode & os.W_OK and Path(path).resolve().is_relative_to(central)
        return not is_refused and access(path, mode, **options)

    def run_line(line, code=0):
        result, _, err = vsodpipe(*shlex.split(line))
        assert result == code, err
        return err.strip().rpartition("\n")[2]

    monkeypatch.setattr(os, "access", check_access)
    return run_line


@pytest.fixture
def no_links(monkeypatch):
    def refuse(*_, **__):
        raise OSError(errno.EPERM, os.strerror(errno.EPERM))

    monkeypatch.setattr(os, "link", refuse)
    monkeypatch.setattr(os, "symlink", refuse)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "code", "root"),
    [
        ("flow central/DAVIS_train --engine dis", 2, "datasets"),
        ("flow davis --engine dis", 2, "central"),
        ("manifest central/DAVIS_train", 0, "datasets"),
    ],
)
def test_advice_leads_from_a_read_only_dataset_to_a_training(run, monkeypatch, line, code, root):
    monkeypatch.setenv("VSODPIPE_DATA", root)
    advice = run(line, code)
    assert "vsodpipe import davis " in advice
    for command, options in (("import", ""), ("flow", " --engine dis"), ("manifest", "")):
        advice = run(command + advice.split(f": vsodpipe {command}")[1] + options)
    run(TRAIN + advice.split("vsodpipe train dbsnet")[1])
    assert Path("run/checkpoints/last.pt").is_file() and not list(Path("central").rglob("FLOW"))


@pytest.mark.slow
def test_the_writers_need_no_links(run, no_links):
    run("import --own mine_train central/DAVIS_train")
    run("flow mine_train --engine dis --format jpg --format vectors --format flo")
    run("manifest mine_train --name mine")
    run(f"{TRAIN} --manifest mine")
    run("test dbsnet --checkpoint run --manifest mine --dataset mine_train")
    for store in ("mine.zarr", "mine.h5 --format hdf5"):
        run(f"pack mine_train --flow vectors --out {store}")
        assert VideoDataset(store.split()[0], flow="vectors")[5]["flow"].any()


def test_a_link_that_is_needed_names_the_cause(tmp_path, no_links):
    with pytest.raises(DataError, match="has no symbolic links"):
        link_folder(tmp_path, tmp_path / "link")
