"""A real `vsodpipe serve` process for tests."""

import json
import os
import random
import signal
import socket
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from helpers import write_video
from vsodpipe.io.files import lock_partial_folder


@dataclass
class Answer:
    """An answer of the server."""

    status: int
    headers: Any
    body: bytes

    @property
    def json(self) -> Any:
        return json.loads(self.body)


@dataclass
class Server:
    """A server process and its address."""

    process: subprocess.Popen[str]
    url: str
    log: Path
    headers: dict[str, str] = field(default_factory=dict)
    """Headers of every request; at first those with the token."""

    @property
    def token(self) -> str:
        return self.headers["Authorization"].removeprefix("Bearer ")

    def ask(
        self, method: str, path: str, body: Any = None, headers: dict[str, str] | None = None
    ) -> Answer:
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        call = urllib.request.Request(
            self.url + path, data, self.headers | (headers or {}), method=method
        )
        try:
            with urllib.request.urlopen(call, timeout=120) as answer:
                return Answer(answer.status, answer.headers, answer.read())
        except urllib.error.HTTPError as error:
            with error:
                return Answer(error.code, error.headers, error.read())

    def get(self, path: str, **headers: str) -> Answer:
        return self.ask("GET", path, headers=headers)

    def post(self, path: str, body: Any = None, **headers: str) -> Answer:
        return self.ask("POST", path, {} if body is None else body, headers)

    def submit(self, kind: str, **arguments: Any) -> dict[str, Any]:
        answer = self.post("/api/jobs", {"kind": kind, "arguments": arguments})
        assert answer.status in (200, 201), answer.body
        return answer.json

    def wait(self, job: int, *states: str, seconds: float = 120) -> dict[str, Any]:
        """Return the job once it is in one of the `states` [default: ended]."""
        until = time.monotonic() + seconds
        while True:
            now = self.get(f"/api/jobs/{job}").json
            if now["state"] in (states or ("done", "failed", "cancelled")):
                return now
            assert time.monotonic() < until, now
            time.sleep(0.02)

    def stop(self, number: int = signal.SIGTERM) -> int:
        self.process.send_signal(number)
        return self.process.wait(120)


def write_data(root: Path) -> Path:
    """Write TINY_train (two videos), TINY_test (one) and LONG_train (three of four frames)."""
    write_video(root / "TINY_train" / "ball", 1, 5)
    write_video(root / "TINY_train" / "cube", 2, 4)
    write_video(root / "TINY_test" / "dice", 3, 5)
    for name in ("one", "two", "zoo"):
        write_video(root / "LONG_train" / name, 4, 4)
    return root


def format_coco(video: str) -> str:
    """Return a COCO file with a rectangle in three frames of 48x64 pixels."""
    frames = [
        {"id": n, "file_name": f"{video}/{n:05d}.jpg", "width": 64, "height": 48} for n in range(3)
    ]
    shape = {"category_id": 1, "segmentation": [[8, 20, 30, 20, 30, 40, 8, 40]]}
    labels = [{"id": n, "image_id": n, **shape} for n in range(3)]
    return json.dumps(
        {"categories": [{"id": 1, "name": "cat"}], "images": frames, "annotations": labels}
    )


def quiet_port() -> int:
    """Return a free port that the system does not assign to other programs.

    So a restarted server finds its port free.
    """
    first = int(Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()[0])
    while True:
        port = random.randrange(10_000, first)
        with socket.socket() as free, suppress(OSError):
            free.bind(("127.0.0.1", port))
            return port


def start(root: Path, *options: str, log: Path, **environment: str) -> Server:
    """Start a server on a free port, or the one in `options`.

    `root` is its data root, the parent of its home folder.
    """
    words = [
        "serve",
        "--data",
        str(root),
        *(() if "--port" in options else ("--port", "0")),
        *options,
    ]
    unset = {"VSODPIPE_TOKEN", "VSODPIPE_SERVER", "VSODPIPE_DATA"}
    kept = {key: value for key, value in os.environ.items() if key not in unset}
    with open(log, "a") as file:
        place = file.tell()
        process = subprocess.Popen(
            [sys.executable, "-m", "vsodpipe", *words],
            cwd=root.parent,
            stderr=file,
            env=kept | environment,
            text=True,
        )
    until = time.monotonic() + 240
    while True:
        said = log.read_text()[place:]
        for line in said.splitlines(keepends=True):
            if line.startswith("{") and line.endswith("\n"):
                event = json.loads(line)
                if event["event"] == "serving":
                    token = environment.get("VSODPIPE_TOKEN")
                    token = token or Path(event["token_file"]).read_text()
                    return Server(process, event["url"], log, {"Authorization": f"Bearer {token}"})
        assert process.poll() is None and time.monotonic() < until, said
        time.sleep(0.02)


class Stuck:
    """Locks one video, so that a job waits before it until `release`. No test depends on timing.

    The flow of the videos before it is finished by then.
    """

    def __init__(self, frames: Path) -> None:
        self._stack = ExitStack()
        self._stack.enter_context(lock_partial_folder(frames.with_name("FLOW"), lambda _: None))

    def wait(self, *folders: Path, seconds: float = 120) -> None:
        """Wait until the flow of the other videos is finished."""
        until = time.monotonic() + seconds
        while not all((folder / "flow.json").is_file() for folder in folders):
            assert time.monotonic() < until
            time.sleep(0.02)

    def release(self) -> None:
        """Let the job go on."""
        self._stack.close()


@contextmanager
def serving(root: Path, *options: str, log: Path, **environment: str) -> Iterator[Server]:
    """Start a server, and stop it after the test."""
    server = start(root, *options, log=log, **environment)
    try:
        yield server
    finally:
        if server.process.poll() is None:
            server.process.terminate()
            try:
                server.process.wait(20)
            except subprocess.TimeoutExpired:
                server.process.kill()
                server.process.wait()
