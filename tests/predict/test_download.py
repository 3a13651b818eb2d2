"""Downloads of pretrained weights, against a hub on loopback that fails in many ways."""

import errno
import hashlib
import http.server
import json
import socket
import threading
from pathlib import Path
from types import SimpleNamespace

import huggingface_hub
import numpy as np
import pytest
from huggingface_hub import constants

from helpers import backbone
from vsodpipe import models
from vsodpipe.errors import WeightsError
from vsodpipe.flows.engines.raft import weights as raft_weights
from vsodpipe.io import images
from vsodpipe.models.networks import _backbones, _downloads, _hub
from vsodpipe.predict import default, download
from vsodpipe.runtime import downloads

WEIGHTS = b"weights" * 100
SHA256 = hashlib.sha256(WEIGHTS).hexdigest()
MAIN = "a" * 40
DINO = _downloads.DINO
TIMM = _backbones.name_hub_model("resnet34")


class Handler(http.server.BaseHTTPRequestHandler):
    """Serves one file under every name, after the `faults` of its server."""

    def do_HEAD(self):
        hub = self.server
        hub.requests.append(f"{self.command} {self.path}")
        fault = hub.faults.pop(0) if hub.faults else None
        revision = self.path.split("/")[-2]
        if fault == "slow":
            hub.ended.wait(10)
        if fault in ("slow", "drop"):
            return
        if fault is None and len(revision) == 40 and hub.only_main:
            fault = hub.only_main
        self.send_response(fault or 200)
        self.send_header("Content-Length", "0" if fault else str(len(hub.content)))
        self.send_header("X-Repo-Commit", revision if len(revision) == 40 else MAIN)
        self.send_header("ETag", f'"{hub.etag}"')
        if fault == 429:
            self.send_header("Retry-After", "7")
        self.end_headers()
        if self.command == "GET" and not fault:
            self.wfile.write(hub.content)

    do_GET = do_HEAD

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
    vars(server).update(requests=[], faults=[], pauses=[], only_main=0, ended=threading.Event())
    vars(server).update(content=WEIGHTS, etag=SHA256)
    use_endpoint(monkeypatch, server.url)
    monkeypatch.setattr(constants, "HF_HUB_CACHE", str(tmp_path / "cache"))
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", False)
    monkeypatch.setattr(constants, "HF_HUB_DISABLE_IMPLICIT_TOKEN", True)
    monkeypatch.setattr(constants, "HF_HUB_DISABLE_TELEMETRY", True)
    monkeypatch.setenv("TORCH_HOME", str(tmp_path / "torch"))
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    monkeypatch.setattr(downloads, "time", SimpleNamespace(sleep=server.pauses.append))
    monkeypatch.setattr(_downloads, "SHA256", dict.fromkeys(_downloads.ALL, SHA256))
    records = {
        name: SimpleNamespace(name="V", url=f"{server.url}/models/{name}-{SHA256[:8]}.pth")
        for name in raft_weights.DEFAULT_WEIGHTS
    }
    monkeypatch.setattr(raft_weights, "DEFAULT_WEIGHTS", records)
    thread = threading.Thread(target=server.serve_forever, args=(0.01,))
    thread.start()
    yield server
    server.ended.set()
    server.shutdown()
    server.server_close()
    thread.join()


FETCH = {
    "pinned": lambda: _downloads.fetch_weights(DINO)[0],
    "backbone": lambda: _backbones.fetch_timm(TIMM),
    "raft": lambda: raft_weights._fetch_pretrained(
        "raft_small", raft_weights.DEFAULT_WEIGHTS["raft_small"]
    ),
}
every_source = pytest.mark.parametrize("fetch", FETCH.values(), ids=FETCH)


def test_the_pinned_commit_is_asked_for_once(hub):
    assert FETCH["pinned"]().read_bytes() == WEIGHTS
    assert all(_downloads.COMMITS[DINO] in request for request in hub.requests)
    hub.requests.clear()
    assert FETCH["pinned"]().read_bytes() == WEIGHTS
    assert hub.requests == []


@pytest.mark.parametrize("status", [403, 404])
def test_a_mirror_with_only_main(hub, status):
    hub.only_main = status
    assert FETCH["pinned"]().parent.name == MAIN
    assert not _downloads.describe_missing([DINO])


@pytest.mark.parametrize("announced", [True, False])
def test_other_weights_are_refused(hub, announced):
    hub.only_main = 404
    hub.content = b"newer"
    if announced:
        hub.etag = hashlib.sha256(hub.content).hexdigest()
    with pytest.raises(WeightsError, match=f"{hub.url} sends a file with the wrong SHA-256"):
        FETCH["pinned"]()
    assert any(request.startswith("GET") for request in hub.requests) != announced
    assert _downloads.describe_missing([DINO])


@every_source
def test_a_corrupt_file_in_the_cache_is_downloaded_again(hub, fetch):
    fetch().write_bytes(WEIGHTS[:9])
    hub.faults = [403, 403]
    with pytest.raises(WeightsError, match="SHA-256.*HTTP 403"):
        fetch()
    hub.faults = []
    assert fetch().read_bytes() == WEIGHTS


@every_source
@pytest.mark.parametrize(
    ("faults", "pauses"), [([429], [7]), ([503, 502, 500], [1, 2, 4]), (["drop"], [1])]
)
def test_transient_errors_are_retried(hub, fetch, faults, pauses):
    hub.faults = list(faults)
    assert fetch().read_bytes() == WEIGHTS
    assert hub.pauses == pauses


def test_a_slow_mirror_gets_more_time(hub, monkeypatch):
    monkeypatch.setattr(_hub, "HUB_TIMEOUTS", (0.05, 30))
    hub.faults = ["slow"]
    assert FETCH["pinned"]().read_bytes() == WEIGHTS
    monkeypatch.setattr(_hub, "HUB_TIMEOUTS", (0.05,))
    hub.faults = ["slow"] * 3
    with pytest.raises(WeightsError, match=f"{hub.url} is too slow.*3 attempts"):
        FETCH["backbone"]()


@every_source
@pytest.mark.parametrize(
    ("status", "words"), [(429, r"429, too many requests \(4 attempts\)"), (401, r"401\. ")]
)
def test_a_refusal_names_status_and_endpoint(hub, fetch, status, words):
    hub.faults = [status] * 9
    with pytest.raises(WeightsError, match=f"{hub.url} answered HTTP {words}"):
        fetch()


@pytest.mark.parametrize(
    ("error", "words"),
    [
        (OSError(errno.ENOSPC, "No space left on device"), "no space left.*Free some space"),
        (RuntimeError("I/O: No space left on device (os error 28)"), "no space left"),
        (OSError(errno.EROFS, "Read-only file system", "blobs"), "Read-only.*Set HF_HUB_CACHE"),
        (OSError(errno.EACCES, "Permission denied", "blobs"), "cannot be written.*denied"),
    ],
)
def test_faults_of_the_disk_name_the_cache(hub, monkeypatch, error, words):
    def fail(*_, **__):
        raise error

    monkeypatch.setattr(huggingface_hub, "hf_hub_download", fail)
    warnings = []
    assert default.choose_network(warnings.append) == "motion"
    with pytest.raises(WeightsError, match=words) as caught:
        _downloads.fetch_weights(*_downloads.ALL)
    assert warnings[0].endswith(str(caught.value)) and constants.HF_HUB_CACHE in warnings[0]
    assert "connect" not in warnings[0].lower() and hub.pauses == []


@every_source
def test_a_file_in_the_way_of_the_cache(hub, fetch, tmp_path):
    (tmp_path / "cache").touch()
    (tmp_path / "torch").touch()
    with pytest.raises(WeightsError, match="the cache .* cannot be written"):
        fetch()


def test_no_connection_and_offline_mode_are_not_retried(hub, monkeypatch):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{closed.getsockname()[1]}"
        use_endpoint(monkeypatch, url)
        with pytest.raises(WeightsError, match=f"cannot connect to {url}.*vsodpipe download"):
            FETCH["pinned"]()
        monkeypatch.setattr(constants, "HF_HUB_OFFLINE", True)
        with pytest.raises(WeightsError, match="HF_HUB_OFFLINE forbids") as caught:
            FETCH["pinned"]()
    assert hub.pauses == [] and "objects" not in str(caught.value)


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
    assert code == 2 and "error: cannot download raft_small." in err and "HTTP 403" in err
    assert _hub.find_cached(TIMM) is not None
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
    assert record["made"].pop("pretrained_weights") == _downloads.SHA256
    file.write_text(json.dumps(record))
    assert "done before" in vsodpipe(*call)[2]
