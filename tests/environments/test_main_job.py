"""The main job as a user runs it: each command is a new process of the installed program.

These tests use nothing of Unix. CI runs them with the oldest libraries, on Windows and on macOS.
"""

import json
import os
import re
import subprocess
import sys

import pytest
import torch
from torchvision.models.optical_flow import raft_small

import vsodpipe as vp
from helpers import write_video
from helpers.videos import render_shot, write_file, write_masks
from helpers.web import serve_site

pytestmark = [
    pytest.mark.main_job,
    # old libraries use what their newer dependencies have deprecated
    pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore::ResourceWarning"),
]

SIZE = (72, 96)
DEBUG = "--stage debug --set steps_per_epoch=3 --set epochs=1 --set batch=2"


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Run a command line with the paths of this system; return stdout and stderr."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONIOENCODING", "utf-8")

    def run_line(line):
        words = [word if "://" in word else word.replace("/", os.sep) for word in line.split()]
        process = subprocess.run(
            [sys.executable, "-m", "vsodpipe", *words], capture_output=True, encoding="utf-8"
        )
        assert process.returncode == 0, f"{line}\n{process.stdout}{process.stderr}"
        return process.stdout, process.stderr

    return run_line


@pytest.fixture
def davis_like(tmp_path):
    for seed, name in enumerate(("DAVIS_train/a", "DAVIS_train/b", "DAVIS_test/c")):
        write_video(tmp_path / "datasets" / name, seed, 5, SIZE)


def test_from_frames_to_a_report(run, davis_like, tmp_path):
    run("flow DAVIS_train DAVIS_test --engine dis")
    run("manifest")
    assert "\\" not in (tmp_path / "manifests/davis_train.txt").read_text()
    run("manifest manifests/davis_train.txt --out from_rows")
    assert len(vp.VideoDataset("from_rows/davis.json")) == 10
    manifest = "--manifest manifests/davis.json"
    _, err = run(
        f'train dbsnet {manifest} --run runs/a {DEBUG} --set data.datasets=["DAVIS_train"]'
    )
    assert re.search(r"Next: vsodpipe test [^'\n]*$", err.strip())
    run(f"test dbsnet --checkpoint runs/a {manifest}")
    out, _ = run(f"eval runs/a/maps {manifest} --json")
    (method,) = json.loads(out)["methods"].values()
    assert 0 <= method["datasets"]["DAVIS_test"]["total"]["j_mean"] <= 1
    run(f"report runs/a {manifest}")
    assert (tmp_path / "report.html").is_file()
    run("pack DAVIS_test --size 64x96 --format hdf5 --out test.h5")
    run("store test.h5 --check --preview preview.jpg")


@pytest.mark.parametrize("compression", ["lossless", "video"])
def test_from_videos_to_a_store_that_is_updated(run, tmp_path, compression):
    def add_video(name, seed):
        write_file(tmp_path / f"clips/{name}.mp4", render_shot(seed, 4, SIZE))
        write_masks(tmp_path / f"masks/{name}", range(4), SIZE)

    add_video("one", 0)
    add_video("two", 2)
    pack = "pack clips/*.mp4 --masks masks --out datasets/clips.zarr"
    run(f"{pack} --engine dis --size native --compression {compression}")
    assert (tmp_path / "manifests/clips.json").is_file()
    open_dataset = vp.VideoDataset("clips", frames_per_clip=2)  # which must not be in the way
    assert open_dataset[0]["img"].shape == (2, 3, *SIZE)
    add_video("three", 4)
    run(pack)
    run("pack datasets/clips.zarr --remove one")
    run("store datasets/clips.zarr --check")
    batches = vp.VideoLoader(vp.VideoDataset("clips"), batch_size=2, shuffle=True)
    assert sum(len(batch["gt"]) for batch in batches) == 8


def test_namesakes_in_class_folders_keep_their_masks(run, tmp_path):
    for seed, name in enumerate(("cats/a", "dogs/a")):
        write_file(tmp_path / f"clips/{name}.mp4", render_shot(seed, 2, SIZE))
    write_masks(tmp_path / "masks/dogs/a", range(2), SIZE)
    run("pack clips --masks masks --size native")
    assert {sample["video"] for sample in vp.VideoDataset("clips")} == {"clips/dogs-a.mp4"}


def test_all_parameters_learn_in_mixed_precision(run, davis_like):
    run("pack DAVIS_train --engine dis --size 64x96")
    keys = '--set precision=bf16 --set data.datasets=["DAVIS_train"]'
    _, err = run(f"train motion --manifest datasets/DAVIS_train.zarr --run a {DEBUG} {keys}")
    assert "no gradient" not in err


def test_raft(run, tmp_path):
    write_video(tmp_path / "datasets/A/a", 0, 3, (128, 160))
    torch.save(raft_small().state_dict(), tmp_path / "raft.pth")
    run("flow A --weights raft.pth --updates 4 --tolerance 0.1")
    assert len(list(tmp_path.glob("datasets/A/a/FLOW/*.jpg"))) == 3


def test_from_a_web_server_over_a_cluster_to_a_bucket(run, tmp_path, s3_server):
    write_file(tmp_path / "site/a (1).mp4", render_shot(0, 4))
    options = "--engine dis --size 48x64 --cluster local:1 --out s3://bucket/a.zarr"
    with serve_site(tmp_path / "site") as site:
        run(f"pack {site.url}/a%20%281%29.mp4 {options}")
    assert {path for path, _ in site.requests} == {"/a%20%281%29.mp4"}
    run("store s3://bucket/a.zarr --check")
