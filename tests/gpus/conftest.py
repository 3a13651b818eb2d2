"""The GPUs, and the files on which their tests work."""

import os
import shutil
from contextlib import ExitStack
from functools import cache

import pytest


@pytest.fixture(scope="session")
def get_zygote(tmp_path_factory):
    from gpus.calls import start_zygote

    environment = os.environ | {
        "HF_HUB_OFFLINE": "1",
        "HF_HOME": str(tmp_path_factory.mktemp("hub")),
        "TORCH_HOME": str(tmp_path_factory.mktemp("torch")),
    }
    with ExitStack() as zygotes:
        yield cache(
            lambda simulates: zygotes.enter_context(
                start_zygote(tmp_path_factory.mktemp("gpus"), environment, simulates)
            )
        )


@pytest.fixture(scope="session")
def project_once(get_zygote, tmp_path_factory):
    from gpus.calls import IS_REAL, Gpus
    from gpus.project import create_project

    folder = tmp_path_factory.mktemp("project")
    Gpus(get_zygote(not IS_REAL), folder).call(create_project, given="cpu")
    return folder


@pytest.fixture
def project(project_once, tmp_path):
    """`tmp_path`, with the files of `create_project`."""
    return shutil.copytree(project_once, tmp_path, symlinks=True, dirs_exist_ok=True)


@pytest.fixture
def gpus(get_zygote, project):
    """Runs functions and commands in `project`, on a real card if there is one."""
    from gpus.calls import IS_REAL, Gpus

    return Gpus(get_zygote(not IS_REAL), project)


@pytest.fixture
def simulator(get_zygote, project):
    """The same, always on the simulated GPUs: for faults, limits and counts that only they have."""
    from gpus.calls import Gpus

    return Gpus(get_zygote(True), project)
