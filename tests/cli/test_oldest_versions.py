"""The lower bounds in pyproject.toml are true: the main job runs with exactly these versions.

The test installs them from the package index. The oldest torch is a download of several GB; with
VSODPIPE_TEST_KEEP_TORCH=1, torch and torchvision are those of this environment.
"""

import os
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
import torch

from helpers import ROOT, write_video
from helpers.videos import render_shot, write_file
from helpers.web import serve_site

EXTRAS = ("remote", "serve")
ON_A_CLUSTER = """
import subprocess, sys
from distributed import LocalCluster
loopback = dict(host="127.0.0.1", dashboard_address="127.0.0.1:0", protocol="tcp://")
with LocalCluster(n_workers=1, threads_per_worker=1, processes=False, **loopback) as cluster:
    code = subprocess.call([*sys.argv[1:], "--cluster", cluster.scheduler_address])
sys.exit(code)
"""


def run(*words, cwd=None):
    process = subprocess.run([*map(str, words)], cwd=cwd, capture_output=True, text=True)
    assert process.returncode == 0, f"{words}\n{process.stdout}{process.stderr}"
    return process.stdout


def install_oldest(folder):
    """Make an environment with the oldest version of each dependency; return its Python."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    extras = (line for extra in EXTRAS for line in project["optional-dependencies"][extra])
    pins = [line.replace(">=", "==") for line in (*project["dependencies"], *extras)]
    run(sys.executable, "-m", "venv", "--without-pip", folder)
    python = folder / "bin" / "python"
    if os.environ.get("VSODPIPE_TEST_KEEP_TORCH"):  # what is installed comes first on the path
        pins = [pin for pin in pins if not pin.startswith("torch")]
        (packages,) = folder.glob("lib/*/site-packages")
        (packages / "torch.pth").write_text(str(Path(torch.__file__).parents[1]))
    run(
        sys.executable,
        "-m",
        "pip",
        "--python",
        python,
        "install",
        "--no-compile",
        *pins,
        "-e",
        ROOT,
    )
    return python


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore::ResourceWarning")
def test_the_main_job_runs_with_the_oldest_versions(tmp_path, s3_server):
    python = install_oldest(tmp_path / "venv")
    program = python.with_name("vsodpipe")

    def vsodpipe(line, *starter):
        return run(*starter, program, *line.split(), cwd=tmp_path)

    for seed, name in enumerate(("DAVIS_train/a", "DAVIS_train/b", "DAVIS_test/c")):
        write_video(tmp_path / "datasets" / name, seed, 4, (64, 96))
    vsodpipe("flow DAVIS_train DAVIS_test --engine dis", python, "-c", ON_A_CLUSTER)
    vsodpipe("manifest")
    vsodpipe("pack DAVIS_train --size 64x96")
    vsodpipe("pack DAVIS_test --size 64x96 --format hdf5 --out test.h5")
    vsodpipe("store datasets/DAVIS_train.zarr --check --preview preview.jpg")
    vsodpipe("store test.h5 --check")
    stage = '--stage debug --set steps_per_epoch=2 --set data.datasets=["DAVIS_train"]'
    vsodpipe(f"train dbsnet --manifest manifests/davis.json --run runs/a {stage}")
    write_file(tmp_path / "site" / "a.mp4", render_shot(0, 4))
    with serve_site(tmp_path / "site") as site:
        vsodpipe(f"pack {site.url}/a.mp4 --engine dis --size 48x64 --out s3://bucket/a.zarr")
    vsodpipe("store s3://bucket/a.zarr --check")
