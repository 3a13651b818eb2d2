"""Downloads of pretrained weights with the real clients, from servers on loopback."""

import gc
import hashlib
import http.server
import json
import subprocess
import sys
import threading
import time
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
from huggingface_hub import constants

from helpers import backbone
from helpers.hub import MAIN, make_default_environment, serve_hub
from helpers.web import serve_site
from vsodpipe import Predictor, models
from vsodpipe.errors import WeightsError
from vsodpipe.flows.engines.raft import weights as raft_weights
from vsodpipe.io import images
from vsodpipe.models.networks import _backbones, _downloads
from vsodpipe.predict import download

# The clients leave the connection of a refused request to the garbage collector.
pytestmark = pytest.mark.filterwarnings("ignore::ResourceWarning")

WEIGHTS = b"weights" * 100
SHA256 = hashlib.sha256(WEIGHTS).hexdigest()
DINO = _downloads.DINO
TIMM = _backbones.name_hub_model("resnet34")


class Handler(http.server.BaseHTTPRequestHandler):
    """Serves one file under every name, after the `faults` of its server."""

    def do_HEAD(self):
        hub = self.server
        hub.requests.append(f"{self.command} {self.path}")
        fault = hub.faults.pop(0) if hub.faults else None
        revision = self.path.split("/")[-2]
        self.send_response(fault or 200)
        self.send_header("Content-Length", "0" if fault else str(len(hub.content)))
        self.send_header("X-Repo-Commit", revision if len(revision) == 40 else MAIN)
        self.send_header("ETag", f'"{hashlib.sha256(hub.content).hexdigest()}"')
        self.end_headers()
        if self.command == "GET" and not fault:
            self.wfile.write(hub.content)

    def do_GET(self):
        if self.path.startswith("/api/"):  # the client's own questions
            self.send_error(404)
        else:
            self.do_HEAD()

    def log_message(self, *_):
        pass


def use_endpoint(monkeypatch, url):
    monkeypatch.setattr(constants, "ENDPOINT", url)
    template = url + "/{repo_id}/resolve/{revision}/{filename}"
    monkeypatch.setattr(constants, "HUGGINGFACE_CO_URL_TEMPLATE", template)


@pytest.fixture
def hub(tmp_path, monkeypatch):
    """A server for the hub and for RAFT, and empty caches."""
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    server.url = f"http://127.0.0.1:{server.server_port}"
    vars(server).update(requests=[], faults=[], content=WEIGHTS)
    use_endpoint(monkeypatch, server.url)
    monkeypatch.setattr(constants, "HF_HUB_CACHE", str(tmp_path / "cache"))
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", False)
    monkeypatch.setattr(constants, "HF_HUB_ETAG_TIMEOUT", constants.DEFAULT_ETAG_TIMEOUT)
    monkeypatch.setattr(constants, "HF_HUB_DISABLE_IMPLICIT_TOKEN", True)
    monkeypatch.setattr(constants, "HF_HUB_DISABLE_TELEMETRY", True)
    monkeypatch.setenv("TORCH_HOME", str(tmp_path / "torch"))
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    monkeypatch.setattr(_downloads, "SHA256", dict.fromkeys(_downloads.COMMITS, SHA256))
    records = {
        name: SimpleNamespace(name="V", url=f"{server.url}/models/{name}-{SHA256[:8]}.pth")
        for name in raft_weights.DEFAULT_WEIGHTS
    }
    monkeypatch.setattr(raft_weights, "DEFAULT_WEIGHTS", records)
    thread = threading.Thread(target=server.serve_forever, args=(0.01,))
    thread.start()
    yield server
    server.shutdown()
    server.server_close()
    thread.join()
    gc.collect()


FETCH = {
    "pinned": lambda: _downloads.fetch_weights(DINO)[0],
    "backbone": lambda: _backbones.fetch_timm(TIMM),
    "raft": lambda: raft_weights._fetch_pretrained(raft_weights.DEFAULT_WEIGHTS["raft_small"]),
}
every_source = pytest.mark.parametrize("fetch", FETCH.values(), ids=FETCH)


@every_source
def test_a_download_is_announced_and_made_once(hub, fetch, caplog):
    assert fetch().read_bytes() == WEIGHTS
    hub.requests.clear()
    assert fetch().read_bytes() == WEIGHTS
    assert hub.requests == []
    (line,) = (r.getMessage() for r in caplog.records if r.name.startswith("vsodpipe"))
    assert line.startswith("Downloading ") and hub.url in line


def test_the_pinned_commit_is_asked_for(hub):
    assert not _downloads.is_cached(DINO)
    assert FETCH["pinned"]().parent.name == _downloads.COMMITS[DINO]
    assert _downloads.is_cached(DINO)


@pytest.mark.parametrize("source", FETCH)
def test_other_weights_are_refused(hub, source):
    hub.content = b"newer"
    for _ in range(2):  # also when they are in the cache
        with pytest.raises(WeightsError, match=f"{hub.url}.*wrong SHA-256"):
            FETCH[source]()
    assert not _downloads.is_cached(DINO)


@pytest.mark.parametrize("source", FETCH)
def test_a_corrupt_file_in_the_cache_is_downloaded_again(hub, source):
    FETCH[source]().write_bytes(WEIGHTS.upper())
    assert FETCH[source]().read_bytes() == WEIGHTS


@every_source
def test_a_failure_is_one_line_that_says_how_to_work_offline(hub, fetch):
    hub.faults = [403] * 3
    with pytest.raises(WeightsError, match=f"{hub.url}.*403.*vsodpipe download --out") as caught:
        fetch()
    assert "\n" not in str(caught.value) and caught.value.exit_code == 2


def test_the_retries_of_the_client_do_not_show_a_password(hub, monkeypatch, caplog):
    use_endpoint(monkeypatch, hub.url.replace("://", "://lab:secret@"))
    monkeypatch.setattr(time, "sleep", lambda _: None)
    hub.faults = [503] * 2
    assert FETCH["backbone"]().read_bytes() == WEIGHTS
    assert f"503 thrown while requesting HEAD {hub.url}" in caplog.text
    assert "secret" not in caplog.text


@every_source
def test_a_fault_of_the_cache_names_its_folder(hub, fetch, tmp_path):
    (tmp_path / "cache").touch()
    (tmp_path / "torch").touch()
    with pytest.raises(WeightsError, match="cannot download") as caught:
        fetch()
    assert str(tmp_path) in str(caught.value)


def test_offline_no_weaker_network_takes_over(hub, monkeypatch):
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", True)
    with pytest.raises(WeightsError, match=r"HF_HUB_OFFLINE.*use Predictor\('motion'\)"):
        Predictor()
    assert hub.requests == []


FETCH_DEFAULTS = """
import sys
from vsodpipe.flows.engines.raft import weights
from vsodpipe.models.networks import _backbones, dbsnet

record = weights.DEFAULT_WEIGHTS["raft_large"]
record.value.url = sys.argv[1]
print(weights.download_pretrained(record))
print(_backbones.fetch_timm(_backbones.name_hub_model(dbsnet.Options().backbone)))
"""


@pytest.mark.slow
def test_the_default_weights_arrive_with_the_default_settings_of_the_clients(tmp_path):
    """The hub's client then uses Xet, and names the cached file by another hash than SHA-256."""
    file = tmp_path / f"raft_large-{SHA256[:8]}.pth"
    file.write_bytes(WEIGHTS)
    with serve_site(tmp_path) as site, serve_hub("timm/mobilevit_s.cvnets_in1k", file) as xet_hub:
        command = [sys.executable, "-c", FETCH_DEFAULTS, f"{site.url}/{file.name}"]
        environment = make_default_environment(tmp_path / "home", xet_hub.url)
        for _ in range(2):
            printed = subprocess.check_output(command, env=environment, text=True)
            paths = list(map(Path, printed.splitlines()))
            assert [path.read_bytes() for path in paths] == [WEIGHTS, WEIGHTS]
            assert all(path.is_relative_to(tmp_path / "home/.cache") for path in paths)
    assert (len(site.requests), xet_hub.downloads) == (1, 1)


def test_the_folder_of_download_serves_a_machine_without_internet(
    hub, vsodpipe, tmp_path, monkeypatch
):
    code, out, err = vsodpipe("download", "--out", "stick", "--json")
    assert code == 0, err
    files = json.loads(out)["files"]
    assert set(files) == set(download.list_downloads(()))
    assert not any(path.is_symlink() for path in (tmp_path / "stick").rglob("*"))
    monkeypatch.setattr(constants, "HF_HUB_CACHE", str(tmp_path / "stick/huggingface/hub"))
    monkeypatch.setenv("TORCH_HOME", str(tmp_path / "stick/torch"))
    hub.requests.clear()
    for fetch in FETCH.values():
        assert fetch().is_relative_to(tmp_path / "stick")
    assert vsodpipe("download")[0] == 0
    assert hub.requests == []


def test_download_goes_on_after_a_failure(hub, vsodpipe):
    hub.faults = [403]
    code, _, err = vsodpipe("download", "raft_small", "ianet")
    assert code == 2 and "error: cannot download raft_small." in err and "403" in err
    assert _downloads.is_cached(TIMM)
    code, _, err = vsodpipe("download", "raft")
    assert code == 2 and "Did you mean raft_" in err


def test_each_network_names_its_downloads(vsodpipe):
    assert download.list_downloads(["dpa", "raft_small", "dpa_pretrain", "ianet"]) == [
        "timm/vgg16.tv_in1k",
        "raft_small",
        "timm/resnet34.tv_in1k",
    ]
    for name in models.names():
        has_backbone = hasattr(models.load(name).Options(), "backbone_weights")
        assert download.list_downloads([name]) or not has_backbone, name
    code, _, err = vsodpipe("download", "motion")
    assert code == 0 and "motion: needs no download" in err


@pytest.mark.slow
def test_maps_name_their_downloads_and_older_maps_stay_valid(vsodpipe, tmp_path, monkeypatch):
    backbone.use(monkeypatch)
    (tmp_path / "clip").mkdir()
    (tmp_path / "clip/0.png").write_bytes(images.encode_png(np.zeros((32, 48, 3), np.uint8)))
    call = ("predict", "clip", "--no-overlay")
    assert vsodpipe(*call)[0] == 0
    (file,) = Path(tmp_path / "clip_maps").glob("*.json")
    record = json.loads(file.read_text())
    pins = {hub_id: _downloads.SHA256[hub_id] for hub_id in _downloads.ALL}
    assert record["made"].pop("pretrained_weights") == pins
    file.write_text(json.dumps(record))
    assert "done before" in vsodpipe(*call)[2]
