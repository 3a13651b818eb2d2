"""One of several processes dies: a dask scheduler, or a rank under torchrun."""

import json
import os
import signal
import subprocess
import sys
import time
from dataclasses import replace
from pathlib import Path

import pytest

from helpers import TESTS
from vsodpipe.errors import VsodpipeError
from vsodpipe.manifest.source import Source
from vsodpipe.models import networks
from vsodpipe.runtime import cluster
from vsodpipe.runtime.progress import Reporter
from vsodpipe.train import job as train_job
from vsodpipe.train import run_folder
from vsodpipe.train.settings import Job

EXTRA = TESTS / "extra_models"


def wait_for(found: object, running: subprocess.Popen[str], seconds: float = 240) -> None:
    until = time.monotonic() + seconds
    while not found():  # type: ignore[operator]
        assert time.monotonic() < until and running.poll() is None, running.communicate()[1]
        time.sleep(0.02)


@pytest.fixture
def script(tmp_path: Path) -> Path:
    """The command line with the test network, slow steps and a checkpoint after each."""
    file = tmp_path / "script.py"
    file.write_text(
        "import time\nfrom vsodpipe.__main__ import main\n"
        "from vsodpipe.models import networks\nfrom vsodpipe.train import epoch_loop\n"
        f"networks.__path__.append({str(EXTRA)!r})\n"
        "epoch_loop.SAVE_SECONDS = 0.0\nreal = epoch_loop.train_step\n"
        "def step(*given):\n    time.sleep(0.3)\n    return real(*given)\n"
        "epoch_loop.train_step = step\nmain()\n"
    )
    return file


def losses(run: Path) -> list[float]:
    rows = [json.loads(row) for row in (run / "events.jsonl").read_text().splitlines()]
    return [row["loss"] for row in rows if "loss" in row]


@pytest.mark.slow
def test_rank_0_dies_under_torchrun(
    source: Source, tmp_path: Path, script: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The others end; the continued run gives the same result."""
    start = [sys.executable, "-m", "torch.distributed.run", "--standalone"]
    start += ["--nproc-per-node", "2", "--", str(script), "train", "plainnet"]
    start += ["--manifest", str(source.file), "--device", "cpu"]
    environment = {**os.environ, "OMP_NUM_THREADS": "1"}
    run = tmp_path / "run"
    start += ["--run", str(run), "--set", "epochs=3"]
    running = subprocess.Popen(start, stderr=subprocess.PIPE, text=True, env=environment)
    events = run / "events.jsonl"
    wait_for(lambda: events.is_file() and events.read_text().count("\n") > 1, running)
    listed = subprocess.run(
        ["ps", "-o", "pid=", "--ppid", str(running.pid)], capture_output=True, text=True
    )
    ranks = sorted(int(line) for line in listed.stdout.split())
    os.kill(ranks[0], signal.SIGKILL)
    err = running.communicate(timeout=240)[1]
    assert running.returncode == 1 and f"Signal 9 (SIGKILL) received by PID {ranks[0]}" in err
    for left in ranks:
        with pytest.raises(ProcessLookupError):
            os.kill(left, 0)
    monkeypatch.setattr(networks, "__path__", [*networks.__path__, str(EXTRA)])
    stages = run_folder.read_saved_stages(run, "plainnet", source)
    job = Job("plainnet", source, stages, run, "cpu", 0)
    train_job.train(job, Reporter(quiet=True), resume=True)  # in one process, with the same result
    train_job.train(replace(job, run=tmp_path / "whole"), Reporter(quiet=True))
    sys.modules.pop("vsodpipe.models.networks.plainnet", None)
    assert len(losses(run)) == 6
    assert losses(run) == pytest.approx(losses(tmp_path / "whole"), abs=1e-6)


SCHEDULER = """
import time
from dask.distributed import LocalCluster
started = dict(processes=False, protocol="tcp", dashboard_address=":0")
with LocalCluster(n_workers=1, threads_per_worker=1, **started) as cluster:
    print(cluster.scheduler_address, flush=True)
    time.sleep(100)
"""


@pytest.mark.slow
def test_a_scheduler_that_dies() -> None:
    """The job ends with one line and does not wait forever."""
    started = subprocess.Popen([sys.executable, "-c", SCHEDULER], stdout=subprocess.PIPE, text=True)
    assert started.stdout is not None
    address = started.stdout.readline().strip()
    found = []
    with pytest.raises(VsodpipeError, match="lost the connection to the scheduler") as error:
        for one in cluster.map_unordered(time.sleep, [0.1] * 100, address):
            found.append(one)
            started.kill()
    assert found and address in str(error.value) and "\n" not in str(error.value)
    started.communicate()


SCORING = """
import sys
import numpy as np
from pathlib import Path
from vsodpipe.io.files import write_bytes
from vsodpipe.io.images import encode_png
from vsodpipe.manifest.schema import Frame, Manifest, Split, Video
from vsodpipe.manifest.source import Source
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.score import frames

if __name__ == "__main__":
    folder = Path(sys.argv[1])
    mask = np.zeros((20, 20), np.uint8)
    mask[:, :9] = 255
    for name, picture in (("gt", mask), ("map", 255 - mask)):
        write_bytes(folder / f"{name}.png", encode_png(picture))
    entry = Frame(name="0", img="map.png", gt="gt.png")
    split = Split(dataset="d", videos=[Video(name="v", size=mask.shape, frames=[entry])])
    source = Source(Manifest(name="d", root=".", datasets=[split]), "d", str(folder))
    item = frames.FrameToScore(Dataset(source, split), "v", entry, str(folder / "map.png"))
    for _ in frames.run([item] * 50_000, 1 + 1):
        print("scored", flush=True)
"""


@pytest.mark.slow
def test_the_workers_of_a_killed_command_end(tmp_path: Path) -> None:
    """Only the command is killed, as when memory runs out; its workers notice."""
    file = tmp_path / "scores.py"
    file.write_text(SCORING)
    running = subprocess.Popen(
        [sys.executable, str(file), str(tmp_path)],
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
    )
    assert running.stdout is not None and running.stdout.readline() == "scored\n"
    running.kill()
    running.communicate()
    until = time.monotonic() + 120
    while left := _session(running.pid):
        assert time.monotonic() < until, f"still running: {left}"
        time.sleep(0.1)


def _session(number: int) -> str:
    listed = ["ps", "-o", "pid=,args=", "-s", str(number)]
    return subprocess.run(listed, capture_output=True, text=True).stdout
