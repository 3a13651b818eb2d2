"""Removing an uploaded video from its store, its manifests and the uploads."""

import shlex
import shutil
from pathlib import Path
from urllib.parse import quote

import pytest

pytest.importorskip("starlette", reason="the extra serve is not installed")


import vsodpipe as vp
from helpers.routed import connect
from helpers.videos import render_shot, write_file, write_masks
from vsodpipe.manifest.source import read_outline
from vsodpipe.resolve import compact
from vsodpipe.service.data import removal
from vsodpipe.service.data.pairing_process import Pairing
from vsodpipe.store.reader import Store

SIZE = (36, 48)
SOURCES = Path("datasets/.sources/toy")
STORE = "datasets/toy.zarr"


@pytest.fixture
def client(settings):
    """The service in this process. It queues jobs, and starts none."""
    return connect(settings)


def upload(*names):
    for seed, name in enumerate(names):
        write_file(SOURCES / f"videos/{name}.mp4", render_shot(seed, 4, SIZE))
        write_masks(SOURCES / "masks" / name, range(4), SIZE)


def prepare(*names, **options):
    upload(*names)
    places = {"masks": str(SOURCES / "masks"), "out": STORE}
    vp.commands.pack(str(SOURCES / "videos"), engine="dis", size=32, **places, **options)


def link(name):
    return f"/api/sources/toy/videos/{quote(name)}.mp4/removal"


def list_uploads():
    return sorted(path.name for path in SOURCES.glob("*/*"))


def list_frames():
    """Return the frames of all manifests, as (manifest, dataset, video, frame)."""
    return {
        (file.stem, split.dataset, video.name, frame)
        for file in Path("manifests").glob("*.json")
        for split in compact.load_manifest(file).manifest.datasets
        for video in split.videos
        for frame in video.list_names()
    }


@pytest.mark.slow
@pytest.mark.parametrize("compression", ["raw", "video"])
def test_manifests_lose_the_video_and_nothing_else(
    client, settings, vsodpipe, monkeypatch, compression
):
    prepare("ant", "-b: é #[1]", "cat", compression=compression)
    video = "-b_ é #[1]"
    shutil.copytree(STORE, "datasets/twin.zarr")  # which has the same fingerprint
    vp.commands.manifest("twin", "toy", name="mixed")
    vp.commands.manifest("toy", where=f"video == {video!r}", name="only")
    vp.commands.manifest("toy", where=f"video != {video!r}", hold_out=0.5, name="without")
    with monkeypatch.context() as patch:
        patch.setattr(compact, "_may_fit", lambda _: False)
        vp.commands.manifest("toy", where="brightness > p10", name="large")
    before = list_frames()
    plan = client.get(link("-b: é #[1]")).json()
    losses = {manifest["name"]: manifest["is_deleted"] for manifest in plan["manifests"]}
    assert losses == {
        "large.json": False,
        "mixed.json": False,
        "only.json": True,
        "toy.json": False,
    }

    planned = removal.plan_removal("toy", "-b: é #[1].mp4", Pairing(), settings)
    job = client.post(link("-b: é #[1]")).json()["job"]
    assert not removal.finish_removal(planned, settings)  # as after a job that has failed
    assert list_frames() == before and len(list_uploads()) == 6
    code, _, err = vsodpipe(*shlex.split(job["command"])[1:])
    assert code == 0, err
    manifests = client.get("/api/data/toy/manifests").json()["manifests"]
    assert [m["name"] for m in manifests if not m["is_outdated"]] == ["toy.json", "without.json"]
    for _ in range(2):  # as after a crash
        assert removal.finish_removal(planned, settings)
    assert list_frames() == {row for row in before if row[2] != video or row[1] == "twin"}
    assert list_uploads() == ["ant", "ant.mp4", "cat", "cat.mp4"]
    assert read_outline("manifests/large.json").version == 2
    manifests = client.get("/api/data/toy/manifests").json()["manifests"]
    current = [m["name"] for m in manifests if not m["is_outdated"]]
    assert current == ["large.json", "mixed.json", "toy.json", "without.json"]
    code, _, err = vsodpipe("manifest", "--check", "large", "mixed", "toy")
    assert code == 0, err


def test_a_video_that_is_not_packed_goes_with_its_masks(client):
    upload("ant", "bee")
    plan = client.get(link("bee")).json()
    assert plan.pop("masks") == 4 and not any(plan.values())
    assert client.post(link("bee")).json() == {"job": None}
    assert list_uploads() == ["ant", "ant.mp4"]
    assert client.post(link("bee")).status_code == 404


@pytest.mark.slow
def test_the_last_video_takes_its_store_along(client):
    prepare("ant")
    shutil.copytree(STORE, "datasets/twin.zarr")
    vp.commands.manifest("toy", "twin", name="mixed")
    assert client.get(link("ant")).json()["is_last"]
    assert client.post(link("ant")).json() == {"job": None}
    assert not SOURCES.exists() and not Path(STORE).exists()
    assert {row[:2] for row in list_frames()} == {("mixed", "twin")}
    assert len(vp.VideoDataset("manifests/mixed.json")) == 4


@pytest.mark.slow
def test_what_would_harm_other_work_is_refused(client):
    prepare("a*", "ant", "bee")
    assert "would also remove ant" in client.post(link("a*")).json()["error"]
    training = {"kind": "train", "arguments": {"model": "dbsnet", "manifest": "toy.json"}}
    job = client.post("/api/jobs", json=training).json()["id"]
    for answer in (client.get(link("ant")), client.post(link("ant"))):
        assert answer.status_code == 409 and f"job {job} (train)" in answer.json()["error"]
    client.post(f"/api/jobs/{job}/cancel")
    assert client.post(link("ant")).status_code == 202
    assert client.post(link("bee")).status_code == 409
    assert len(Store(STORE).videos) == 3 and len(list_uploads()) == 6
