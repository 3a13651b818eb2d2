"""The simulated GPUs, and the files on which their tests work."""

import os
import shutil

import pytest


@pytest.fixture(scope="session")
def gpu_zygote(tmp_path_factory):
    from gpus.calls import start_zygote

    environment = os.environ | {
        "HF_HUB_OFFLINE": "1",
        "HF_HOME": str(tmp_path_factory.mktemp("hub")),
        "TORCH_HOME": str(tmp_path_factory.mktemp("torch")),
    }
    with start_zygote(tmp_path_factory.mktemp("gpus"), environment) as zygote:
        yield zygote


@pytest.fixture(scope="session")
def project_once(gpu_zygote, tmp_path_factory):
    from gpus.calls import Gpus
    from gpus.project import create_project

    folder = tmp_path_factory.mktemp("project")
    Gpus(gpu_zygote, folder).call(create_project, given="cpu")
    return folder


@pytest.fixture
def gpus(gpu_zygote, project_once, tmp_path):
    """Runs functions and commands in `tmp_path`, which has the files of `create_project`."""
    from gpus.calls import Gpus

    shutil.copytree(project_once, tmp_path, symlinks=True, dirs_exist_ok=True)
    return Gpus(gpu_zygote, tmp_path)
