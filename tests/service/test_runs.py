"""What the step Train says of a run while jobs work on it, and after its data has changed."""

import os
import shlex
import sys
from pathlib import Path

import pytest

pytest.importorskip("starlette", reason="the extra serve is not installed")

import vsodpipe as vp
from helpers.routed import connect
from helpers.uploading import make_masks, make_video, prepare, run_job, send
from vsodpipe import models
from vsodpipe.io.files import write_bytes
from vsodpipe.service.data import pairing, pairing_process, removal, upload

NETWORK = """
from torch import nn

class Probe(nn.Module):
    def __init__(self):
        super().__init__()
        self.head = nn.Conv2d(3, 1, 1)

    def forward(self, img):
        return self.head(img)
"""
SPLIT = {"names": ["toy"], "hold_out": 0.25}
MANIFEST = "manifests/toy-split.json"
LOSS = "The unfinished run first cannot continue once its data has changed."


@pytest.fixture
def client(settings, monkeypatch):
    monkeypatch.setattr(upload, "_probe_file", lambda *_: None)
    monkeypatch.setattr(
        pairing.Pairings, "_run_process", staticmethod(pairing_process.pair_uploads)
    )
    return connect(settings)


@pytest.fixture
def queue(client):
    return client.app._app.state.jobs.queue


@pytest.fixture
def add_videos(client, settings):
    def add_videos(*names):
        for name in names:
            send(client, f"{name}.mp4", make_video(ord(name[0])))
            send(client, f"{name}.zip", make_masks(""))
        prepare(client, settings)
        run_job("manifest", SPLIT, settings)

    return add_videos


@pytest.fixture
def train(vsodpipe, add_videos, monkeypatch):
    """Return a function that trains `runs/first` on four videos, and returns code and messages."""
    monkeypatch.setattr(models, "_registered", {})
    monkeypatch.setattr(sys, "path", [*sys.path])
    Path("probe.py").write_text(NETWORK)
    add_videos("ant", "bee", "cat", "dog")
    words = ("--run", "runs/first", "--set", "data.size=[48,64]", "--set", "epochs=1")
    yield lambda: vsodpipe("train", "probe.py", "--manifest", MANIFEST, *words)[::2]
    for name in [name for name in sys.modules if name.startswith("vsodpipe_own_")]:
        del sys.modules[name]


@pytest.fixture
def cancelled_run(train, monkeypatch):
    from vsodpipe.train import epoch_loop

    def interrupt(*_, **__):
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(epoch_loop.StageTrainer, "save_epoch", interrupt)
        assert train()[0] == 130


def read_run(client):
    (run,) = client.get("/api/runs").json()["runs"]
    return run


def submit(client, kind, **arguments):
    return client.post("/api/jobs", json={"kind": kind, "arguments": arguments})


@pytest.mark.slow
@pytest.mark.parametrize("change", ["video", "masks", "replaced masks", "split"])
def test_a_change_that_ends_a_run_is_announced_and_then_named(
    client, settings, queue, vsodpipe, add_videos, train, cancelled_run, change
):
    if change == "split":
        assert LOSS in submit(client, "manifest", **SPLIT | {"hold_out": 0.5}).json()["error"]
        run_job("manifest", SPLIT | {"hold_out": 0.5}, settings)
    elif change == "replaced masks":
        assert LOSS in send(client, "bee.zip", make_masks("", left=30)).json()["error"]
        send(client, "bee.zip", make_masks("", left=30), replace=True)
        add_videos()
    else:
        url = f"/api/sources/toy/videos/bee.mp4/removal?only_masks={change == 'masks'}"
        assert client.get(url).json()["losses"] == [LOSS]
        job = client.post(url).json()["job"]
        assert vsodpipe(*shlex.split(job["command"])[1:])[0] == 0
        assert removal.finish_removal(queue.get_removal(job["id"]), settings)
        queue.end(job["id"], "done", 0)
    run = read_run(client)
    causes = {"video": "no longer has bee", "masks": "bee was removed", "split": "no longer has"}
    cause = causes.get(change, "bee was changed")
    assert run["continue_arguments"] is None and cause in run["obstacle"]
    assert "--" not in run["obstacle"] and str(settings.runs.parent) not in run["obstacle"]
    code, message = train()
    assert code == 2 and cause in " ".join(message.split())
    assert client.get("/api/sources/toy/videos/cat.mp4/removal").json()["losses"] == []


@pytest.mark.slow
def test_new_videos_end_no_run_and_are_not_called_changed_masks(
    client, add_videos, train, cancelled_run
):
    add_videos("emu", "fox")
    assert read_run(client)["continue_arguments"]["resume"] == "runs/first"
    assert client.get("/api/sources/toy/videos/emu.mp4/removal").json()["losses"] == []
    assert train()[0] == 0
    vp.commands.test("runs/first", network="probe.py", dataset=["toy_train", "toy_val"], quiet=True)
    vp.commands.eval("runs/first/maps", quiet=True)
    add_videos("gnu")
    run = read_run(client)
    faults = {row["fault"] for row in run["scores"]}  # one of the two splits has the new video
    assert faults == {None, "Videos were added or removed. Evaluate the run again."}
    assert [Path(url).name.endswith("-best.pt") for url in run["weights"]] == [True]


def test_a_comparison_is_the_training_of_its_networks(client, settings, queue):
    for network in ("dbsnet", "ianet"):
        write_bytes(settings.runs / "toy" / network / "run.json", b'{"stages": ["main"]}')

    def list_states():
        runs = client.get("/api/runs").json()["runs"]
        return {run["name"]: (run["state"], [job["id"] for job in run["jobs"]]) for run in runs}

    job = submit(client, "run", name="Toy").json()["id"]
    assert list_states() == {"toy/dbsnet": ("training", [job]), "toy/ianet": ("unfinished", [])}
    write_bytes(settings.runs / "toy/dbsnet/checkpoints/main.pt", b"weights")
    assert list_states()["toy/dbsnet"] == ("finished", [job])


def test_the_report_of_a_comparison_stays_outdated_after_an_evaluation(client, settings):
    names = ["report.html", "table.md", "dpa/run.json", "dpa/scores.json", "dpa/report.html"]
    for second, name in enumerate(names, 1):
        write_bytes(settings.runs / "toy" / name, b"{}")
        os.utime(settings.runs / "toy" / name, (second, second))
    run = read_run(client)
    assert run["outdated_reports"] == ["/runs/toy/report.html", "/runs/toy/table.md"]
    assert run["reports"] == ["/runs/toy/dpa/report.html", *run["outdated_reports"]]
    assert not run["is_report_outdated"] and client.get("/runs/toy/table.md").is_success


def test_two_trainings_get_no_common_folder(client):
    arguments = {"model": "dbsnet", "manifest": "toy.json", "run": "runs/first"}
    job = submit(client, "train", **arguments).json()
    assert job["title"] == "train dbsnet on toy.json (runs/first)"
    assert submit(client, "train", **arguments).json()["id"] == job["id"]
    assert submit(client, "train", **arguments, set=["epochs=2"]).status_code == 409
    assert [each["id"] for each in read_run(client)["jobs"]] == [job["id"]]
