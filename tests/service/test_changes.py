"""What a page learns of changes, and which jobs would overwrite a file."""

import asyncio
from unittest.mock import Mock

import pytest

import vsodpipe.cli.main  # noqa: F401  (the commands that requests are made from)
from helpers.routed import connect, settings_of
from vsodpipe.io.files import write_bytes
from vsodpipe.service.jobs import hub
from vsodpipe.service.jobs.runner import Runner


def test_a_page_gets_each_change_once_or_is_told_to_reload(tmp_path, monkeypatch):
    monkeypatch.setattr(hub, "KEPT_CHANGES", 2)
    api = connect(settings_of(tmp_path))

    def submit(name):
        return api.post("/api/jobs", json={"kind": "stats", "arguments": {"names": [name]}}).json()

    def ask(earlier):
        return api.get("/api/changes", params={"after": earlier["cursor"]}).json()

    first = ask({"cursor": "of-another-server"})
    job = submit("a")
    second = ask(first)
    assert not first["is_complete"] and second["is_complete"]
    assert (second["jobs"], second["has_uploads"], ask(second)["jobs"]) == ([job], False, [])
    api.post("/api/uploads", json={"name": "a.mp4", "bytes": 1, "sources": "clips"})
    assert ask(second)["has_uploads"]
    submit("b")
    assert not ask(first)["is_complete"] and ask(second)["is_complete"]


@pytest.mark.parametrize(
    ("kind", "subject", "option", "name"),
    [
        ("report", "places", "out", "a.html"),
        ("stats", "names", "csv", "a.csv"),
        ("stats", "names", "preview", "a.jpg"),
        ("eval", "folders", "curves", "a.png"),
    ],
)
def test_a_job_overwrites_only_its_own_file_unasked(tmp_path, kind, subject, option, name):
    settings = settings_of(tmp_path)
    api = connect(settings)

    def submit(what, file, **more):
        arguments = {subject: [what], option: file}
        return api.post("/api/jobs", json={"kind": kind, "arguments": arguments, **more})

    assert submit("mine", name).status_code == 201
    assert "job 1 is going to write" in submit("theirs", f"runs/{name}").json()["error"]
    write_bytes(settings.runs / name, b"x")
    assert submit("mine", name).status_code == 200
    api.post("/api/jobs/1/cancel")
    assert submit("theirs", name).status_code == 412
    assert submit("theirs", name, replace=True).status_code == 201


def test_the_report_in_a_run_is_replaced_by_another_one_only_when_asked(tmp_path):
    settings = settings_of(tmp_path)
    api = connect(settings)
    write_bytes(settings.runs / "first/run.json", b"{}")
    job = {"kind": "report", "arguments": {"places": ["runs/first"]}}
    assert api.post("/api/jobs", json=job).status_code == 201
    write_bytes(settings.runs / "first/report.html", b"x")
    assert api.post("/api/jobs", json=job).status_code == 200
    job["arguments"]["protocol"] = "fbms"
    assert api.post("/api/jobs", json=job).status_code == 412
    assert api.post("/api/jobs", json={**job, "replace": True}).status_code == 201


def test_a_comparison_is_replaced_only_by_its_own_client(tmp_path):
    settings = settings_of(tmp_path)

    def submit(sender_id, network):
        job = {"kind": "run", "arguments": {"name": "LAB", "network": [network]}}
        return connect(settings, **{"x-sender-id": sender_id}).post("/api/jobs", json=job)

    assert [submit(*job).status_code for job in ("ax", "by", "az")] == [201, 412, 201]


def test_the_message_of_a_job_is_its_result_and_not_its_last_warning(tmp_path):
    runner = Runner(settings_of(tmp_path), hub.Hub())
    runner.get_log_file(1).parent.mkdir(parents=True, exist_ok=True)

    async def read_lines():
        stderr = asyncio.StreamReader()
        stderr.feed_data(b"clips.zarr: 8 frames\nwarning: cat is still\nNext: vsodpipe train\n")
        stderr.feed_eof()
        return [line async for line in runner._read_stderr(1, Mock(stderr=stderr))]

    assert asyncio.run(read_lines()) == ["clips.zarr: 8 frames"]
    assert runner._read_warnings(1) == ["cat is still"]
    runner.queue.close()
