"""Predictions over HTTP: their folder, their results at URLs, and videos of another machine."""

import io
import json
import re
import zipfile
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

pytest.importorskip("starlette", reason="the extra serve is not installed")

from starlette.testclient import TestClient

from faults.proxy import proxy
from helpers import write_video
from helpers.routed import settings_of
from helpers.serving import Server
from vsodpipe.io.files import write_bytes
from vsodpipe.service import client, part_size
from vsodpipe.service.data import files, state
from vsodpipe.service.jobs import requests, routes
from vsodpipe.service.server import process as server_process
from vsodpipe.service.server.app import assemble_app
from vsodpipe.service.server.settings import Settings

Run = Callable[..., tuple[int, str, str]]


@pytest.fixture
def settings(tmp_path: Path) -> Settings:
    return settings_of(tmp_path)


@pytest.mark.parametrize(("name", "inside"), [("TINY_test", "/maps/TINY_test"), ("T*", "")])
def test_maps_get_a_folder_of_their_own(settings: Settings, name: str, inside: str) -> None:
    write_video(settings.data / "TINY_test" / "dice", 1, 2, (32, 32))
    job = {"id": 7, "kind": "predict", "created": 0.0, "arguments": {"names": [name]}}
    (out,) = (
        word for word in requests.build_command_line(job, settings) if word.startswith("--out=")
    )
    assert out.startswith(f"--out={settings.runs}/predict-") and out.endswith(f"-7{inside}")
    job["arguments"] |= {"out": "runs/mine"}
    assert f"--out={settings.runs}/mine" in requests.build_command_line(job, settings)


def test_shipped_weights_are_named_as_in_a_shell(settings: Settings) -> None:
    def confine(kind, **arguments):
        return requests.validate_request(kind, arguments, settings).values["checkpoint"]

    named = ["motion", "mine=objects"]
    assert confine("predict", names=["a"], checkpoint=named) == named
    assert confine("test", model="motion", manifest="a.json", checkpoint="motion") == "motion"
    (settings.runs / "motion").mkdir(parents=True)
    assert confine("predict", names=["a"], checkpoint=["motion"]) == [f"{settings.runs}/motion"]


def test_results_are_at_urls(settings: Settings) -> None:
    maps, overlay = settings.runs / "p" / "a b_maps", settings.runs / "p" / "a b.vsod.mp4"
    for file in (overlay, maps / "0.png", maps / ".drafts" / "1.png", settings.data / "x"):
        write_bytes(file, b"content")
    row = {"video": "a b", "maps": {"motion": str(maps)}, "overlay": str(overlay), "frames": 1}
    row["elsewhere"] = str(settings.data / "x")
    app = assemble_app(settings, routes.router, files.create_router(settings))
    jobs = {1: {"kind": "predict", "summary": {"videos": [row]}}}
    app.state.jobs, app.state.settings = SimpleNamespace(get=jobs.__getitem__), settings
    client = TestClient(app)
    (video,) = client.get("/api/jobs/1/results").json()["videos"]
    urls = {file["name"]: file["url"] for file in video["files"]}
    assert set(urls) == {"a b_maps.zip", "a b.vsod.mp4"}
    assert client.get(urls["a b.vsod.mp4"]).content == b"content"
    with zipfile.ZipFile(io.BytesIO(client.get(urls["a b_maps.zip"]).content)) as archive:
        assert archive.namelist() == ["a b_maps/0.png"]
    for folder in ("../datasets/secret", ".hidden", "p/nothing"):
        assert client.get(f"/api/folders/{folder}.zip").status_code == 404
    assert client.get("/api/jobs/99/results").status_code == 404


@pytest.mark.slow
def test_a_local_video_is_sent_and_its_results_come_back(
    server: Server, vsodpipe: Run, tmp_path: Path, video_file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also over a bad connection, which breaks off every other request or response."""
    monkeypatch.setenv("VSODPIPE_TOKEN", server.token)  # as the proxy has another port
    monkeypatch.setattr(client.time, "sleep", lambda _: None)
    monkeypatch.setattr(part_size, "MAX_BYTES", 1000)
    with proxy("127.0.0.1", int(server.url.rpartition(":")[2])) as between:
        between.plan = lambda number: ("pass", "drop", "pass", "truncate")[number % 4]
        url = f"http://127.0.0.1:{between.port}"
        code, out, err = vsodpipe("predict", video_file.name, "--server", url, "--json")
    assert code == 0 and "trying again" in err, err
    assert sorted(json.loads(out)["files"][video_file.name]) == ["surf.vsod.mp4", "surf_maps"]
    assert len(list((tmp_path / "surf_maps").glob("*.png"))) == 4
    (job,) = re.findall(rf"{url}/#job-(\d+)", err)
    (video,) = server.get(f"/api/jobs/{job}/results").json["videos"]
    urls = {file["name"]: file["url"] for file in video["files"]}
    overlay = server.get(urls["surf.vsod.mp4"]).body
    assert len(overlay) > 1000 and (tmp_path / "surf.vsod.mp4").read_bytes() == overlay
    assert str(server.log.parent) not in err
    assert server.ask("DELETE", f"/api/jobs/{job}").status == 204
    for gone in (f"/api/jobs/{job}", f"/api/jobs/{job}/log", *urls.values()):
        assert server.get(gone).status == 404
    assert not list(server.log.parent.rglob("surf*")), "the upload or a result is left"
    everything = video_file.name, "surf.vsod.mp4", "other.mp4"
    code, _, err = vsodpipe("predict", *everything, "--server", server.url)
    assert "left out earlier results and small copies: surf.vsod.mp4" in err
    assert code == 2 and "other.mp4: no such file on this machine, but surf.mp4 is" in err


@pytest.fixture
def video_file(tmp_path: Path) -> Path:
    import cv2

    from vsodpipe import synthetic

    file = tmp_path / "surf.mp4"
    writer = cv2.VideoWriter(str(file), cv2.VideoWriter.fourcc(*"mp4v"), 10, (64, 48))
    for frame in synthetic.make_clip(0, 4, size=(48, 64)).img:
        writer.write(frame)
    writer.release()
    return file


def test_a_server_starts_in_an_empty_folder(
    vsodpipe: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    started: list[Any] = []
    monkeypatch.setattr(server_process, "run", lambda settings, _: started.append(settings))
    assert vsodpipe("serve")[0] == 0
    assert started[0].data == tmp_path / "datasets" and started[0].data.is_dir()
    vsodpipe("serve", "--data", "elsewhere")
    assert not (tmp_path / "elsewhere").exists(), "a mistyped folder must not appear"


def test_maps_are_a_layer_of_the_viewer(settings: Settings) -> None:
    write_video(settings.data / "TINY_test" / "dice", 1, 2, (32, 32))
    write_bytes(settings.runs / "p/maps/TINY_test/dice_maps/00001.png", b"content")
    client = TestClient(assemble_app(settings, state.create_router(settings)))
    answer = client.get("/api/data/TINY_test/frames?video=dice").json()
    url = "/runs/p/maps/TINY_test/dice_maps/00001.png"
    assert answer["maps"] == [{"run": "p", "files": [None, url]}]


def test_deleting_leaves_the_files_of_others(settings):
    mine = settings.runs / "shared/a_maps/0.png"
    others = [
        settings.runs / "shared/b_maps/0.png",
        settings.runs / "w.pt",
        settings.data / "a.mp4",
    ]
    for file in (mine, *others):
        write_bytes(file, b"content")
    row = {"video": "a", "maps": {"w": str(mine.parent)}, "checkpoint": str(others[1])}
    done = {"id": 1, "kind": "predict", "state": "done", "created": 0.0}
    done |= {"arguments": {"names": [str(others[2])]}, "summary": {"videos": [row]}}
    jobs = {1: done, 2: done | {"id": 2, "state": "running"}, 3: done | {"id": 3, "kind": "train"}}
    app = assemble_app(settings, routes.router)
    app.state.jobs = SimpleNamespace(get=jobs.__getitem__, delete=jobs.pop)
    app.state.settings = settings
    client = TestClient(app)
    assert [client.delete(f"/api/jobs/{n}").status_code for n in (2, 3, 4)] == [409, 409, 404]
    assert mine.exists()
    assert [client.delete("/api/jobs/1").status_code for _ in range(2)] == [204, 404]
    assert not mine.parent.exists() and all(file.exists() for file in others)
