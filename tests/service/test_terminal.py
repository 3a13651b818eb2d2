"""`serve` on a terminal, and on a system without `resource` and process groups (Windows)."""

import os
import re
import subprocess
import sys
import urllib.request

import psutil
import pytest

pytest.importorskip("starlette", reason="the extra serve is not installed")

from vsodpipe.service.jobs import processes

WITHOUT_RESOURCE = """
import runpy, sys
import psutil  # which needs it on Linux, but not on Windows
sys.modules["resource"] = None
runpy.run_module("vsodpipe", run_name="__main__")
"""


@pytest.mark.slow
def test_a_person_is_told_where_to_go(tmp_path):
    pty = pytest.importorskip("pty")
    reader, terminal = pty.openpty()
    words = [sys.executable, "-c", WITHOUT_RESOURCE, "serve", "--port", "0"]
    with open(reader) as screen, subprocess.Popen(words, cwd=tmp_path, stderr=terminal) as server:
        os.close(terminal)
        try:
            first = screen.readline()
            address = re.fullmatch(
                r"Open (http://127\.0\.0\.1:\d+)/#token=(\w+) in a browser\.\n", first
            )
            assert address, first
            token = {"Authorization": f"Bearer {address[2]}"}
            request = urllib.request.Request(f"{address[1]}/api/jobs", headers=token)
            with urllib.request.urlopen(request, timeout=120) as answer:
                assert answer.status == 200
        finally:
            server.terminate()
        rest = [screen.readline() for _ in range(4)]
    assert rest[0].startswith("Everyone with the token sees") and ".token" in rest[1]
    assert re.fullmatch(r"[\d:]{8} ended\n", rest[3]), "requests are no news on a terminal"


def test_a_job_is_killed_with_its_workers_without_process_groups(monkeypatch):
    monkeypatch.delattr(os, "killpg", raising=False)
    worker = "import time; print(flush=True); time.sleep(600)"
    job = f"import subprocess, sys; subprocess.run([sys.executable, '-c', {worker!r}])"
    with subprocess.Popen([sys.executable, "-c", job], stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        assert len(psutil.Process(process.pid).children()) == 1
        processes.kill_group(process.pid)
        assert process.communicate(timeout=60)[0] == b""  # ends when both have closed the pipe
