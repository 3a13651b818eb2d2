"""A shared server for tests that need no special options."""

import shutil
from collections.abc import Iterator

import pytest

from helpers.routed import settings_of
from helpers.serving import Server, serving, write_data
from vsodpipe.service.jobs.queue import OPEN


@pytest.fixture
def settings(tmp_path, monkeypatch):
    """The settings of a service in the working directory."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("VSODPIPE_DATA", raising=False)
    return settings_of(tmp_path)


@pytest.fixture(scope="session")
def shared_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """The process behind `server`, which takes seconds to start."""
    home = tmp_path_factory.mktemp("serve")
    (home / "datasets").mkdir()
    with serving(home / "datasets", log=home / "log") as running:
        yield running


@pytest.fixture
def server(shared_server: Server) -> Iterator[Server]:
    """A server without open jobs, on nothing but the data of `write_data`."""
    home = shared_server.log.parent
    write_data(home / "datasets")
    yield shared_server
    for job in shared_server.get("/api/jobs?limit=500").json["jobs"]:
        if job["state"] in OPEN:
            shared_server.post(f"/api/jobs/{job['id']}/cancel")
            shared_server.wait(job["id"])
    data = (*home.glob("datasets/[!.]*"), *home.glob("datasets/.sources"))
    for folder in (*data, *home.glob("manifests"), *home.glob("runs")):
        shutil.rmtree(folder)
