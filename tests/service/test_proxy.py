"""The server behind a proxy: nginx as it comes and as the example sets it up, and bad links."""

import json
import os
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import httpx2
import pytest
from starlette.requests import HTTPConnection

import vsodpipe as vp
from helpers.nginx import format_example_site, format_plain_proxy, run_nginx
from helpers.routed import settings_of
from helpers.serving import quiet_port, serving
from helpers.videos import render_shot, write_file
from vsodpipe.errors import UsageError, VsodpipeError
from vsodpipe.runtime.progress import Counter, Reporter
from vsodpipe.service import client, part_size
from vsodpipe.service.client import Server
from vsodpipe.service.server import guard, telemetry

TOKEN = "a-token-for-the-tests"
PACK = ("pack", "cat.mp4", "--engine", "dis", "--size", "32", "--json")


def write_large_video(path):
    """Write three frames, and 5 MB of the padding that MP4 allows."""
    write_file(path, render_shot(0, 3))
    with open(path, "ab") as file:
        file.write((5 * 10**6 + 8).to_bytes(4, "big") + b"free" + bytes(5 * 10**6))


@pytest.fixture
def guarded(tmp_path, monkeypatch):
    (root := tmp_path / "lab/datasets").mkdir(parents=True)
    monkeypatch.setenv("VSODPIPE_TOKEN", TOKEN)
    with serving(root, log=root.with_name("log"), VSODPIPE_TOKEN=TOKEN) as server:
        yield server


@pytest.mark.slow
def test_commands_and_streams_pass_a_plain_proxy(guarded, vsodpipe, tmp_path, monkeypatch):
    write_large_video(Path("cat.mp4"))
    port = quiet_port()
    monkeypatch.setenv("VSODPIPE_SERVER", url := f"http://127.0.0.1:{port}/lab")
    with run_nginx(tmp_path, format_plain_proxy(port, guarded.url), port):
        code, out, err = vsodpipe(*PACK)
        assert code == 0 and "warning" not in err, err
        assert json.loads(out)["manifest_url"] == f"{url}/manifests/cat.json"
        streamed = vp.VideoDataset(f"{url}/manifests/cat.json")[1]["img"]
    assert streamed.equal(vp.VideoDataset(tmp_path / "lab/datasets/cat.zarr")[1]["img"])
    assert "too large body" in (tmp_path / "nginx.log").read_text()


@pytest.mark.slow
def test_the_example_serves_over_tls(guarded, tmp_path):
    write_large_video(tmp_path / "cat.mp4")
    port = quiet_port()
    site = format_example_site(tmp_path, port, guarded.url)
    url = f"https://127.0.0.1:{port}/vsodpipe"
    trust = {"SSL_CERT_FILE": str(tmp_path / "certificate.pem"), "VSODPIPE_SERVER": url}

    def run_python(*words):
        command = [sys.executable, *words]
        done = subprocess.run(command, cwd=tmp_path, env=os.environ | trust, capture_output=True)
        assert done.returncode == 0, done.stderr.decode()
        return done.stdout.decode()

    with run_nginx(tmp_path, site, port):
        store = json.loads(run_python("-m", "vsodpipe", *PACK))["store_url"]
        program = f"import vsodpipe as vp; print(vp.VideoDataset({store!r})[2]['img'].shape[0])"
        assert run_python("-c", program) == "3\n"
        with pytest.raises(VsodpipeError, match="certificate is refused.*SSL_CERT_FILE"):
            Server(url, token=None).check_is_running()
    assert "too large body" not in (tmp_path / "nginx.log").read_text()


@pytest.mark.parametrize(
    ("headers", "is_taken"),
    [
        ({"origin": "https://lab.example", "sec-fetch-site": "same-origin"}, True),
        ({"origin": "http://lab.example", "x-requested-with": "vsodpipe"}, True),
        ({"origin": "http://evil.example"}, False),
        ({"origin": "null"}, False),
        ({"origin": "https://a.lab.example", "sec-fetch-site": "same-site"}, False),
        ({"sec-fetch-site": "cross-site", "x-requested-with": "vsodpipe"}, False),
    ],
)
def test_only_the_own_page_may_post_through_a_proxy(tmp_path, headers, is_taken):
    pairs = [(k.encode(), v.encode()) for k, v in {"host": "127.0.0.1:8765", **headers}.items()]
    request = HTTPConnection({"type": "http", "method": "POST", "path": "/login", "headers": pairs})
    layer = guard.Guard(None, settings_of(tmp_path), telemetry.Meters())
    assert (layer._find_refusal(request, telemetry.GUEST, 100) is None) == is_taken


class Link(client.Server):
    """Takes an upload at `speed` bytes a second of its own clock; `fault(size)` spoils a part."""

    def __init__(self, monkeypatch, speed, fault=lambda size: None):
        super().__init__("http://lab", None)
        self.now, self.speed, self.fault = 0.0, speed, fault
        self.content, self.sizes = b"", []
        monkeypatch.setattr(client, "time", self)

    def monotonic(self):
        return self.now

    def sleep(self, seconds):
        self.now += seconds

    @contextmanager
    def open(self, method, path, body=None, **headers):
        if method == "PATCH":
            self.sizes.append(len(body))
            self.sleep(min(60, len(body) / self.speed))
            is_late = len(body) > 60 * self.speed
            if error := self.fault(len(body)) or (is_late and ConnectionError("timed out")):
                raise error
            assert headers["Upload-Offset"] == str(len(self.content))
            self.content += body
        state = {"id": "a", "offset": len(self.content), "job": None}
        yield httpx2.Response(200, json=state)

    def send(self, file, size):
        file.write_bytes(content := bytes(range(250)) * (size // 250))
        self.upload_files([file], {}, Counter("send", size, "byte", 0), Reporter(quiet=True))
        assert self.content == content


def test_parts_shrink_on_a_slow_link_and_below_the_limit_of_a_proxy(tmp_path, monkeypatch):
    slow = Link(monkeypatch, speed=3000)
    slow.send(tmp_path / "a.mp4", 600_000)
    assert slow.sizes[:5] == [2**19, 2**18, 2**17, 2**16, 2**15] and slow.sizes[-2] == 2**15

    refusal = client._TooLargeError("a proxy refuses")
    limited = Link(monkeypatch, 10**7, lambda size: size > 2**20 and refusal)
    limited.send(tmp_path / "a.mp4", 6_000_000)
    assert limited.sizes[:6] == [2**19, 2**20, 2**21, 2**20, 2**20, 2**20]
    closed = Link(monkeypatch, 10**7, lambda size: refusal)
    with pytest.raises(UsageError, match="a proxy refuses"):
        closed.send(tmp_path / "a.mp4", 600_000)
    assert closed.sizes[-1] == part_size.MIN_BYTES


def test_an_upload_without_progress_ends_although_the_server_answers(tmp_path, monkeypatch):
    link = Link(monkeypatch, 10**7, lambda size: ConnectionError("reset"))
    with pytest.raises(VsodpipeError, match=r"no progress for 300 s \(reset\)"):
        link.send(tmp_path / "a.mp4", 1000)
    assert 300 < link.now < 305
