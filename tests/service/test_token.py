"""There is always a token, and sent copies belong to their sender."""

import json
import os
import signal
import socket
import stat
from dataclasses import replace
from pathlib import Path

import pytest

import vsodpipe as vp
from helpers.routed import connect, settings_of
from helpers.serving import quiet_port, serving
from helpers.videos import render_shot, write_file
from vsodpipe.errors import RefusedError, UsageError, VsodpipeError
from vsodpipe.io import remote
from vsodpipe.io.files import write_bytes
from vsodpipe.io.remote import local_tokens
from vsodpipe.service.senders import Sender

ANN = Sender("ann@laptop", "a" * 16, "key of Ann")
FOLDER = f"clips-{ANN.id}"
COPIES = f".sources/+inputs/{FOLDER}"


@pytest.fixture(autouse=True)
def own_state(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setattr(local_tokens, "CHECK_SECONDS", 0)
    monkeypatch.delenv("VSODPIPE_TOKEN", raising=False)


def test_a_token_goes_only_to_the_running_server_that_has_made_it(monkeypatch):
    file = local_tokens.locate_token_file(8765)
    token = local_tokens.keep_secret(file)
    assert stat.S_IMODE(file.stat().st_mode) == 0o600 and local_tokens.keep_secret(file) == token
    with local_tokens.announce_server(8765):
        for host in ("localhost", "127.0.0.1", "[::1]"):
            assert local_tokens.find_token(f"http://{host}:8765/data/a") == token
        for host in (
            "localhost:8766",
            "localhost",
            "lab:8765",
            "localhost:8765@lab",
            "127.0.0.2:8765",
        ):
            assert local_tokens.find_token(f"http://{host}/data/a") is None
        with monkeypatch.context() as patch:
            patch.setattr(socket, "gethostname", lambda: "another-node")
            assert local_tokens.find_token("http://localhost:8765") is None
        record = file.with_suffix(".json")
        record.write_text(json.dumps(json.loads(record.read_text()) | {"pid": os.getppid()}))
        assert local_tokens.find_token("http://localhost:8765") is None
    assert local_tokens.find_token("http://localhost:8765") is None


def test_a_folder_that_takes_no_secret_is_named(tmp_path):
    (tmp_path / "state").touch()
    with pytest.raises(UsageError, match="cannot be kept: .* Set XDG_STATE_HOME"):
        local_tokens.keep_secret(local_tokens.locate_token_file(1))


@pytest.mark.slow
def test_a_plain_server_admits_its_own_user_and_no_other(vsodpipe, tmp_path, monkeypatch):
    (root := tmp_path / "lab/datasets").mkdir(parents=True)
    write_file(Path("cat.mp4"), render_shot(0, 3))
    port = quiet_port()
    url = f"http://localhost:{port}"
    with serving(root, "--port", str(port), log=tmp_path / "log") as first:
        code, _, err = vsodpipe("pack", "cat.mp4", "--size", "32", "--server", url)
        assert code == 0 and "VSODPIPE_SERVER=" not in err, err
        assert len(vp.VideoDataset(f"{url}/manifests/cat.json")) == 3
        assert replace(first, headers={}).get("/data/cat.zarr/zarr.json").status == 401
        with pytest.raises(OSError):  # so no other program can become localhost
            socket.create_server(("::1", port), family=socket.AF_INET6)
        with monkeypatch.context() as patch:
            patch.setenv("XDG_STATE_HOME", str(tmp_path / "of another user"))
            code, _, err = vsodpipe("stats", "cat", "--server", url)
            assert code == 2 and "Set VSODPIPE_TOKEN" in err
            with pytest.raises(RefusedError, match="requires a token"):
                remote.read_file(f"{url}/manifests/cat.json")
        first.stop(signal.SIGKILL)
    assert local_tokens.find_token(url) is None
    with serving(root, "--port", str(port), log=tmp_path / "log") as second:
        assert second.headers == first.headers
        assert local_tokens.find_token(url) not in (tmp_path / "log").read_text()


@pytest.fixture
def settings(tmp_path):
    """A server to which Ann has sent a video."""
    settings = settings_of(tmp_path)
    connect(settings, **ANN.format_headers()).post(f"/api/inputs/{FOLDER}", json={"files": []})
    write_bytes(settings.data / COPIES / "home/cat.mp4", b"private")
    return settings


@pytest.mark.parametrize("other", [Sender(), replace(ANN, key=""), replace(ANN, key="of Bob")])
def test_only_the_sender_gets_at_copies(settings, other):
    file = f"/api/inputs/{FOLDER}/home/cat.mp4"
    own = connect(settings, **ANN.format_headers())
    assert own.get(file).content == b"private"
    listing = own.get(f"/api/inputs/{FOLDER}").json()
    job = {"kind": "predict", "arguments": {"names": [f"{COPIES}/home/cat.mp4"]}}
    assert own.post("/api/jobs", json=job).status_code == 201

    api = connect(settings, **other.format_headers())
    answers = [api.get(file), api.delete(file), api.get(f"/api/inputs/{FOLDER}")]
    answers += [api.post(f"/api/inputs/{FOLDER}", json=listing)]
    answers += [api.post(f"/api/jobs{end}", json=job) for end in ("", "/check", "/inputs")]
    assert [answer.status_code for answer in answers] == [403] * 7
    assert api.get(f"/data/{COPIES}/home/cat.mp4").status_code == 404
    # Equal files of one sender are linked instead of sent.
    twin = api.post(f"/api/inputs/twin-{ANN.id}", json=listing)
    assert twin.json() == listing if other.key else twin.status_code == 403


def test_a_sender_with_a_new_key_can_send_again(settings):
    api = connect(settings, **replace(ANN, key="new").format_headers())
    assert "Delete them on the page" in api.get(f"/api/inputs/{FOLDER}").json()["error"]
    assert api.delete(f"/api/inputs/{FOLDER}").is_success
    assert api.post(f"/api/inputs/{FOLDER}", json={"files": []}).is_success


@pytest.mark.parametrize(
    "path",
    [
        *(".sources", ".sources/+inputs", ".sources/*/*/home", ".sources/+inputs/clips-*/home"),
        *(".sources/{video}", ".service/uploads", ".service/uploads/0/part"),
    ],
)
def test_no_job_names_a_place_around_the_copies(settings, path):
    job = {"kind": "import", "arguments": {"name": "a", "own": True, "source": [path]}}
    assert "is not inside" in connect(settings).post("/api/jobs", json=job).json()["error"]


@pytest.mark.parametrize(
    "path", ["", "**/*.mp4", "*/*/*/home/*", "[.]sources", "*/*/*/*/{video}.mp4"]
)
def test_no_search_of_the_data_root_finds_copies(settings, path):
    write_file(settings.data / COPIES / "home/cat.mp4", render_shot(0, 2))
    with pytest.raises(VsodpipeError):
        vp.commands.pack(str(settings.data / path), out="found.zarr", quiet=True)
