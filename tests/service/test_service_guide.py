"""The commands of the server in docs/clusters.md, against a server on loopback."""

import json
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from helpers import guides, write_video

pytestmark = pytest.mark.slow


@pytest.fixture
def flow_record(server):
    """Give the server DAVIS_train; return the file that is there once that has flow."""
    video = server.log.parent / "datasets/DAVIS_train/bear"
    write_video(video, 1, 3)
    return video / "FLOW/flow.json"


def test_commands_run_on_the_server(server, flow_record, vsodpipe):
    guides.write_mp4(Path("surf.mp4"))
    changes = {
        "http://127.0.0.1:8765": server.url,
        "surf.mp4": "surf.mp4 --checkpoint motion",  # these two download nothing
        "DAVIS_train": "DAVIS_train --engine dis",
    }
    for line in guides.read_commands("clusters.md", "Serve a lab", changes, block=1):
        code, _, err = vsodpipe(*shlex.split(line)[1:])
        assert code == 0, err
    assert Path("surf.vsod.mp4").is_file() and flow_record.is_file()


@pytest.mark.skipif(not shutil.which("curl"), reason="curl is not installed")
def test_curl_starts_a_job(server, flow_record):
    changes = {"http://localhost:8765": server.url}
    (line,) = guides.read_commands("clusters.md", "HTTP interface", changes)
    answer = subprocess.check_output([*shlex.split(line), "--silent", "--noproxy", "*"])
    assert server.wait(json.loads(answer)["id"])["state"] == "done"
    assert flow_record.is_file()
