"""`--server`: commands on a server give the same output and exit code as here."""

import asyncio
import json
import os
import pty
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import httpx2
import numpy as np
import pytest

from helpers.routed import settings_of
from helpers.serving import Server, Stuck
from vsodpipe.datasets.masks import mask_decoding
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes
from vsodpipe.runtime.progress import Reporter
from vsodpipe.service import client
from vsodpipe.service.jobs import events
from vsodpipe.service.jobs.hub import Hub
from vsodpipe.service.jobs.runner import Runner
from vsodpipe.service.replacing import refuse_replacing

Run = Callable[..., tuple[int, str, str]]


def test_a_refused_replacement_names_what_a_shell_can_do():
    refusal = refuse_replacing("good.json: already exists.")
    response = httpx2.Response(refusal.status_code, json={"error": refusal.detail})
    error = client.Server("http://127.0.0.1:1", "token")._parse_error(response, "POST")
    assert str(error).startswith("good.json: already exists. Give the result another name")


def last_lines(text: str) -> list[str]:
    """Return the lines of stderr without rates, times and servers."""
    told = ("frame/s", "/frame", " s;", "estimating", "running on http://", "is waiting")
    return [line for line in text.splitlines() if not any(word in line for word in told)]


@pytest.mark.slow
def test_commands_give_the_same_output_on_a_server(
    server: Server, vsodpipe: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    home = server.log.parent
    call = ("flow", "TINY_test", "--engine", "dis")
    code, out, err = vsodpipe(*call, "--server", server.url)
    assert (code, out) == (0, "")
    shutil.rmtree(home / "datasets/TINY_test/dice/FLOW")
    monkeypatch.chdir(home)
    monkeypatch.setenv("VSODPIPE_DATA", str(home / "datasets"))
    local = vsodpipe(*call)[2].replace(f"{home}/", "")  # the server does not tell where it is
    assert last_lines(err) == last_lines(local), "other lines than locally"
    monkeypatch.setenv("VSODPIPE_SERVER", server.url)
    code, out, err = vsodpipe("manifest", "TINY_test", "--json", "-q")
    assert code == 0 and "manifests/tiny.json" in out and err == ""
    for file in (home / "datasets/TINY_test/dice/GT").iterdir():
        moved = np.roll(
            mask_decoding.read_mask(file, WHITE_ON_BLACK).astype(np.uint8) * 255, 1, axis=1
        )
        target = home / "runs/mine/maps/TINY_test/dice" / file.name
        write_bytes(target, images.encode_png(moved))
    score = ("eval", "runs/mine/maps", "--manifest", "manifests/tiny.json", "--workers", "1")
    there, here = vsodpipe(*score), vsodpipe(*score, "--server", "")
    assert (there[0], there[1]) == (here[0], here[1]) and here[0] == 0, "another table than locally"
    there, here = vsodpipe("flow", "NOPE"), vsodpipe("flow", "NOPE", "--server", "")
    assert there[0] == here[0] == 2, "another exit code than locally"
    assert there[2].splitlines()[-1].startswith("error: unknown dataset 'NOPE'")
    assert here[2].splitlines()[-1].startswith("error: unknown dataset 'NOPE'")


def test_a_task_seen_only_at_its_end_is_shown(capsys: pytest.CaptureFixture[str]) -> None:
    """This happens for slow connections and interrupted streams."""
    about = {"total": 9, "unit": "frame", "elapsed": 60.0, "note": ""}
    ends = [{"label": label, "done": 9, "resumed_at": 4, **about} for label in ("one", "two")]
    before = {"label": "three", "done": 9, "resumed_at": 9, **about}
    with client._EventPrinter(Reporter(), "http://server", lines=True) as view:
        for data in (*ends, *ends, before):
            view.show("progress", data)
    lines = capsys.readouterr().err.splitlines()
    assert [line.partition(" (")[0] for line in lines] == ["one: 9/9 frames", "two: 9/9 frames"]


def test_every_task_of_a_job_is_reported_to_its_end(data_root: Path) -> None:
    """Also if all of them start and end between two polls."""
    runner = Runner(settings_of(data_root.parent), Hub())
    job = runner.submit("flow", {"names": ["TINY_train", "TINY_test"], "engine": "dis"})["id"]
    path = (runner.settings.data / "three").as_posix()  # which no client may see
    for label, done in (("one", 0), ("one", 9), ("two", 0), ("two", 9), (path, 9)):
        runner._update_progress(
            job, json.dumps({"progress": {"label": label, "done": done}}).encode()
        )
    runner._end_job(job, "done", 0, None)

    async def told() -> str:
        return "".join([part.decode() async for part in events.stream_job(runner, job, 0)])

    before_its_end = asyncio.run(told()).partition("event: job")[0]
    ends = re.findall(r'"label": "([\w/]+)", "done": (\d)', before_its_end)
    assert ends == [("one", "9"), ("two", "9"), (f"{runner.settings.data.name}/three", "9")]
    runner.queue.close()


def test_wrong_addresses(server: Server, vsodpipe: Run) -> None:
    for url, said in (
        ("http://127.0.0.1:9", "no vsodpipe serve is running there"),
        ("ftp://x", "expected http://HOST:PORT"),
        ("http://me:secret@x", "put the token in VSODPIPE_TOKEN"),
        ("http://a..b", "expected http://HOST:PORT"),
        ("http://[::1", "expected http://HOST:PORT"),
        (f"{server.url}/static", "/static/api/me: not found"),
    ):
        code, _, err = vsodpipe("flow", "TINY_test", "--server", url)
        assert code in (1, 2) and said in err and len(err.splitlines()) == 1, err
    code, _, err = vsodpipe("flow", "TINY_test", "--data", "x", "--server", server.url)
    assert code == 2 and "--data is not available over HTTP: the server has one" in err


def child(server: Server, **more: Any) -> subprocess.Popen[bytes]:
    words = ["flow", "TINY_test", "--engine=dis", "--gap=2", "--force", "--server", server.url]
    return subprocess.Popen([sys.executable, "-m", "vsodpipe", *words], **more)


def running(server: Server) -> dict[str, Any]:
    """Return the running job as soon as it reports progress."""
    until = time.monotonic() + 120
    while time.monotonic() < until:
        for job in server.get("/api/jobs?state=running").json["jobs"]:
            if job["progress"]:
                return dict(job)
        time.sleep(0.05)
    raise AssertionError("no job runs")


@pytest.mark.slow
def test_ctrl_c_leaves_or_cancels(server: Server) -> None:
    root = server.log.parent / "datasets"
    held = Stuck(root / "TINY_test/dice/RGB")
    piped = child(server, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE)
    job = running(server)
    piped.send_signal(signal.SIGINT)
    said = piped.communicate(timeout=240)[1].decode()
    assert piped.returncode == 130 and f"job {job['id']} keeps running" in said
    assert '-X POST -H "Authorization: Bearer $(cat ' in said and server.token not in said
    assert f'.token)" {server.url}/api/jobs/{job["id"]}/cancel' in said
    assert server.get(f"/api/jobs/{job['id']}").json["state"] == "running"
    master, slave = pty.openpty()
    terminal = child(server, stdin=slave, stderr=slave)  # the same request: the same job
    os.close(slave)
    shown = b""
    while b"flow TINY_test" not in shown:
        shown += os.read(master, 4096)
    terminal.send_signal(signal.SIGINT)
    while b"[Y/n]" not in shown:
        shown += os.read(master, 4096)
    os.write(master, b"n\n")
    assert terminal.wait(240) == 130
    os.close(master)
    assert server.wait(job["id"])["state"] == "cancelled"
    held.release()  # only now, as it might finish before it is stopped
