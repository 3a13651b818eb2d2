"""Several users: who owns a dataset, and what becomes of the copies that they have sent."""

import asyncio
import os
import shutil
import time
from dataclasses import replace
from pathlib import Path
from unittest.mock import MagicMock, Mock

import pytest
from starlette.testclient import TestClient

import vsodpipe.cli.main  # noqa: F401  (the commands that requests are made from)
from helpers import write_video
from helpers.routed import settings_of
from helpers.videos import render_shot, write_file
from vsodpipe.errors import UsageError
from vsodpipe.io.files import write_bytes
from vsodpipe.service import client
from vsodpipe.service.data import copies, inputs, upload
from vsodpipe.service.jobs import ownership
from vsodpipe.service.jobs.hub import Hub
from vsodpipe.service.jobs.requests import validate_request
from vsodpipe.service.jobs.runner import Runner
from vsodpipe.service.senders import UNKNOWN, Sender
from vsodpipe.service.server.app import assemble_app
from vsodpipe.store.reader import Store

ANN = Sender("ann@laptop", "a" * 16, "key of Ann")
BOB = Sender("bob@desk", "b" * 16, "key of Bob")
SMALL = ("--engine", "dis", "--size", "32")


def locate_sent(sender, name="clips"):
    return f".sources/+inputs/{name}-{sender.id}/home/clips"


def test_ownership_is_decided_when_a_job_starts(tmp_path):
    settings = settings_of(tmp_path)
    runner = Runner(settings, Hub())

    def submit(sender, **more):
        arguments = {"name": "clips", "own": True, "source": [locate_sent(sender)], **more}
        return runner.submit("import", arguments, sender)["id"]

    def start(job):
        asyncio.run(runner._check_ownership(job))
        log = runner.get_log_file(job)
        return log.read_text() if log.exists() else ""

    failed, first, second = submit(BOB, stride=2), submit(ANN), submit(BOB)
    assert start(failed) == start(first) == ""
    estimate = {"name": locate_sent(BOB), "out": "b.zarr", "dry_run": True}
    start(runner.submit("pack", estimate, BOB)["id"])
    assert runner.queue.list_owners() == {"clips": ANN}
    write_bytes(settings.data / "clips/cat/RGB/00000.jpg", b"")
    with pytest.raises(UsageError, match="clips: belongs to ann@laptop. Choose another name"):
        start(second)
    assert start(submit(ANN, stride=3)) == ""
    assert start(submit(BOB, stride=3)).startswith("warning: clips belongs to ann@laptop, and your")
    assert [runner.get(job)["sender"] for job in (first, second)] == ["ann@laptop", "bob@desk"]
    runner.queue.close()


def test_a_dataset_of_an_earlier_version_belongs_to_the_sender_of_its_files(tmp_path):
    settings = settings_of(tmp_path)
    write_bytes(settings.data / "clips/import.json", f'"../{locate_sent(ANN)}"'.encode())

    def check(sender, **arguments):
        request = validate_request("pack", arguments, settings)
        return ownership.check_target(replace(request, sender=sender), {}, settings)

    assert check(ANN, name=locate_sent(ANN)) is None
    assert check(UNKNOWN, name=locate_sent(ANN)) is None
    assert check(BOB, name="clips", out="clips.zarr") is None
    with pytest.raises(UsageError, match="belongs to another sender.* with --out clips.zarr"):
        check(BOB, name=locate_sent(BOB))
    assert "your videos join" in check(BOB, name=locate_sent(BOB), out="clips.zarr")


def test_only_old_copies_that_nothing_uses_expire(tmp_path):
    settings = settings_of(tmp_path)
    ages = {"old": 31, "young": 29, "linked": 400, "imported": 400, "listed": 400, "queued": 400}
    folders = {name: settings.inputs / f"{name}-{ANN.id}" for name in ages}
    for name, days in ages.items():
        write_bytes(folders[name] / "home/0.png", b"x" * days)
        os.utime(folders[name], (time.time() - days * 86400,) * 2)
    (settings.data / "stills/RGB").mkdir(parents=True)
    (settings.data / "stills/RGB/0.png").symlink_to(folders["linked"] / "home/0.png")
    write_bytes(settings.data / "decoded/import.json", f'"{folders["imported"]}/a.mp4"'.encode())
    write_bytes(settings.manifests / "a.json", f'"{folders["listed"]}"'.encode())

    copies.delete_expired(settings, {folders["queued"].name})
    rows = {
        row["dataset"]: row for row in copies.list_copies(settings, {folders["young"].name: ANN})
    }
    assert rows.keys() == ages.keys() - {"old"}
    young = rows["young"]
    assert (young["sender"], young["bytes"], young["used_by"]) == ("ann@laptop", 29, [])
    assert young["expires"] == pytest.approx(time.time() + 86400, abs=3600)
    assert (rows["imported"]["used_by"], rows["imported"]["expires"]) == (["decoded"], None)
    with pytest.raises(UsageError, match="only frames or masks of stills"):
        copies.delete_folder(folders["linked"].name, settings)
    copies.delete_folder(folders["imported"].name, settings)
    assert folders["linked"].exists() and not folders["imported"].exists()


def test_a_command_renews_its_copies(tmp_path):
    settings = settings_of(tmp_path)
    (folder := settings.inputs / f"old-{ANN.id}").mkdir(parents=True)
    os.utime(folder, (0, 0))
    app = assemble_app(settings, inputs.create_router(settings))
    app.state.jobs = MagicMock()
    api = TestClient(app, headers=ANN.format_headers())
    assert api.post(f"/api/inputs/{folder.name}", json={"files": []}).is_success
    copies.delete_expired(settings, ())
    assert folder.exists()


def test_an_upload_remembers_its_sender_and_that_its_dataset_was_new(tmp_path, monkeypatch):
    settings = settings_of(tmp_path)
    monkeypatch.setattr(upload, "_check_content", lambda *_: None)
    app = assemble_app(settings, upload.create_router(settings))
    app.state.jobs = Mock(**{"submit.return_value": {"id": 1}})
    api = TestClient(app)
    about = {"name": "a.mp4", "bytes": 1, "dataset": "clips"}
    begun = api.post("/api/uploads", json=about, headers=BOB.format_headers()).json()
    write_bytes(settings.data / "clips/cat/RGB/00000.jpg", b"")
    api.patch(f"/api/uploads/{begun['id']}", content=b"x", headers={"upload-offset": "0"})
    assert app.state.jobs.submit.call_args.args[2:] == (BOB, True)


@pytest.fixture
def run_as(server, vsodpipe, monkeypatch):
    home = Path.cwd()

    def run(sender, *words, code=0):
        monkeypatch.setattr(Sender, "describe_this_user", lambda: sender)
        monkeypatch.setattr(client.Server, "load_key", lambda _: None)
        monkeypatch.chdir(home / sender.id)
        ended, _, err = vsodpipe(*words, "--server", server.url)
        assert ended == code, err
        return err

    write_file(home / ANN.id / "clips/cat.mp4", render_shot(0, 3))
    write_file(home / BOB.id / "clips/dog.mp4", render_shot(1, 3))
    return run


@pytest.mark.slow
def test_two_users_with_one_name(server, run_as, monkeypatch):
    def list_videos(name):
        return list(Store(f"{server.url}/data/{name}.zarr").videos)

    assert "warning" not in run_as(ANN, "pack", "clips", *SMALL)
    assert "For yours, write ./clips" in run_as(BOB, "pack", "clips", "--out", "copy.zarr")
    said = run_as(BOB, "pack", "./clips", *SMALL, code=2)
    assert "clips.zarr: belongs to ann@laptop" in said and "sending" not in said
    assert "warning: clips.zarr belongs" in run_as(BOB, "pack", "./clips", "--out", "clips.zarr")
    assert (list_videos("copy"), list_videos("clips")) == (["cat"], ["cat", "dog"])
    assert server.get("/api/jobs").json["jobs"][0]["sender"] == "bob@desk"

    upload_files = client.Server.upload_files

    def let_ann_finish_first(self, *arguments):
        monkeypatch.setattr(client.Server, "upload_files", upload_files)
        run_as(ANN, "pack", "./clips", *SMALL, "--out", "mine.zarr")
        return upload_files(self, *arguments)

    write_file(Path("clips/eel.mp4"), render_shot(2, 3))
    monkeypatch.setattr(client.Server, "upload_files", let_ann_finish_first)
    said = run_as(BOB, "pack", "./clips", *SMALL, "--out", "mine.zarr", code=2)
    assert "mine.zarr: belongs to ann@laptop" in said and list_videos("mine") == ["cat"]


@pytest.mark.slow
def test_copies_stay_as_long_as_their_store(server, run_as):
    write_video(Path(BOB.id, "frames/ant"), 1, 2)
    run_as(ANN, "pack", "clips", *SMALL, "--out", "a.zarr")
    run_as(BOB, "import", "--own", "b", "frames")
    data = server.log.parent / "datasets"
    for folder in data.glob(".sources/+inputs/*"):
        os.utime(folder, (0, 0))

    def list_copies():
        return {r["sender"]: r["used_by"] for r in server.get("/api/inputs").json["copies"]}

    assert list_copies() == {"ann@laptop": ["a.zarr"], "bob@desk": ["b"]}
    assert server.ask("DELETE", f"/api/inputs/b-{BOB.id}").status == 409
    shutil.rmtree(data / "a.zarr")
    assert list_copies() == {"bob@desk": ["b"]}
