"""The commands of the server in docs/server.md, against a server on loopback."""

import json
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from helpers import guides, write_video
from helpers.serving import format_coco
from helpers.videos import render_shot, write_file
from vsodpipe.io.remote.local_tokens import find_token
from vsodpipe.store.reader import Store

pytestmark = pytest.mark.slow


@pytest.fixture
def flow_record(server):
    """Give the server DAVIS_train; return the file that is there once that has flow."""
    video = server.log.parent / "datasets/DAVIS_train/bear"
    write_video(video, 1, 3)
    return video / "FLOW/flow.json"


def test_commands_run_on_the_server(server, vsodpipe):
    guides.write_mp4(Path("surf.mp4"))
    write_file(Path("clips/cat.mp4"), render_shot(0, 3))
    Path("labels.json").write_text(format_coco("cat"))
    changes = {
        "http://HOST:8765": server.url,
        "raft_large": "dis",  # these download nothing
        "flow surf.mp4": "flow surf.mp4 --engine dis",
        "predict surf.mp4": "predict surf.mp4 --checkpoint motion",
    }
    for line in guides.read_commands("server.md", "Server", changes):
        code, _, err = vsodpipe(*shlex.split(line)[1:])
        assert code == 0, err
    assert Path("surf.vsod.mp4").is_file() and Path("surf.mp4_FLOW/flow.json").is_file()
    assert Store(f"{server.url}/data/mine.zarr").has("gt").all()


@pytest.mark.skipif(not shutil.which("curl"), reason="curl is not installed")
def test_curl_starts_a_job(server, flow_record):
    changes = {"http://localhost:8765": server.url, "$VSODPIPE_TOKEN": find_token(server.url)}
    (line,) = guides.read_commands("server.md", "HTTP interface", changes)
    answer = subprocess.check_output([*shlex.split(line), "--silent", "--noproxy", "*"])
    assert server.wait(json.loads(answer)["id"])["state"] == "done"
    assert flow_record.is_file()
