"""Datasets and runs as listed by the service, and when they are counted again."""

import json
import os
import shutil
import threading
import time
from collections.abc import Iterator
from contextlib import chdir
from pathlib import Path
from typing import Any

import numpy as np
import pytest

pytest.importorskip("starlette", reason="the extra serve is not installed")

from starlette.testclient import TestClient

import vsodpipe as vp
from helpers.routed import connect, settings_of
from helpers.stores import pack_train, use_small_shards
from helpers.videos import render_shot, write_file
from vsodpipe import record_files
from vsodpipe.datasets.naming import folders as dataset_folders
from vsodpipe.flows.records import record as flow_record
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes
from vsodpipe.manifest.source import Source
from vsodpipe.service.data import inventory
from vsodpipe.service.data import state as data_state
from vsodpipe.service.jobs import requests as job_requests
from vsodpipe.service.server.app import assemble_app
from vsodpipe.service.server.settings import Settings


@pytest.fixture
def settings(source: Source, tmp_path: Path) -> Settings:
    return settings_of(tmp_path)


@pytest.fixture
def client(settings: Settings) -> Iterator[TestClient]:
    with TestClient(assemble_app(settings, data_state.create_router(settings))) as made:
        yield made


def rows(client: TestClient) -> dict[str, dict[str, Any]]:
    return {row["name"]: row for row in client.get("/api/data").json()["datasets"]}


def size(*folders: Path) -> int:
    return sum(file.stat().st_size for folder in folders for file in folder.rglob("*.*"))


def test_datasets(
    client: TestClient, settings: Settings, source: Source, monkeypatch: pytest.MonkeyPatch
) -> None:
    use_small_shards(monkeypatch)
    root = settings.data
    packed = pack_train(source, root / "TINY_train.zarr")
    (root / "HALF.zarr").mkdir()
    (root / "TINY_test" / "dice" / "RGB" / "00004.png").unlink()
    (root / "no data").mkdir()
    found = rows(client)
    assert list(found) == ["TINY_test", "TINY_train"]
    one, two = found["TINY_train"], found["TINY_test"]
    assert (one["videos"], one["frames"], one["masks"]) == (2, 9, 9)
    assert (two["videos"], two["frames"], two["masks"]) == (1, 4, 5)
    flow = source.split("TINY_train").flow
    assert flow is not None
    fingerprint = flow["fingerprint"]
    assert one["flow"] == [
        {"form": "FLOW", "fingerprint": fingerprint, "engine": "dis", "videos": 2}
    ]
    assert one["manifests"] == ["/manifests/tiny.json"] == two["manifests"]
    (store,) = one["stores"]
    assert store["url"] == "/data/TINY_train.zarr" and store["frames"] == 9
    assert (store["bytes"], store["fingerprint"]) == (packed.bytes, fingerprint)
    assert one["bytes"] == size(root / "TINY_train") + packed.bytes and two["stores"] == []
    # mixed flow, which commands refuse, is shown
    folder = root / "TINY_train" / "cube" / "FLOW"
    other = flow_record.add_fingerprint({"engine": {"engine": "other"}})
    write_bytes(folder / record_files.FLOW, flow_record.make_derived_record(other).dump())
    kinds = {(row["fingerprint"], row["videos"]) for row in rows(client)["TINY_train"]["flow"]}
    assert kinds == {(fingerprint, 1), (other["fingerprint"], 1)}
    write_bytes(settings.manifests / "b.json", b'{"datasets": [{"dataset": "a\\"\\u00e9"}]}')
    assert inventory.read_dataset_names(settings.manifests / "b.json") == ['a"\u00e9']


def test_a_store_without_a_folder_is_counted_and_shown(client, settings, source) -> None:
    pack_train(source, settings.data / "alone.zarr")
    mask = images.read_map(settings.data / "TINY_train" / "cube" / "GT" / "9.png")
    shutil.rmtree(settings.data / "TINY_train")
    row = rows(client)["alone"]
    assert (row["form"], row["videos"], row["frames"], row["masks"]) == ("store", 2, 9, 9)
    assert row["flow"][0]["engine"] == "dis" and row["stores"][0]["url"] == "/data/alone.zarr"
    videos = client.get("/api/data/alone").json()["videos"]
    assert videos[1] == {"name": "cube", "frames": 4, "masks": 4}
    frame = client.get("/api/data/alone/frames?video=cube").json()["frames"][1]
    shown = {k: images.decode_map(k, client.get(frame[k]).content) for k in ("img", "gt", "flow")}
    assert {image.shape for image in shown.values()} == {tuple(row["stores"][0]["size"])}
    assert (shown["gt"] == 255).mean() == pytest.approx((mask > 0).mean(), abs=0.03)
    for query in ("video=cube&frame=4", "video=cube&frame=-1", "video=cube&frame=0&key=x", ""):
        assert client.get(f"/api/data/alone/image?{query}").status_code == 404


@pytest.mark.slow
def test_flow_is_shown_from_a_store_with_only_vectors(client, settings, tmp_path) -> None:
    video = write_file(tmp_path / "cat.mp4", render_shot(0, 3))
    options = {"engine": "dis", "size": 32, "compression": "video", "quiet": True}
    with chdir(tmp_path):
        vp.commands.pack(video, out=settings.data / "cat.zarr", **options)
    frame = client.get("/api/data/cat/frames?video=cat").json()["frames"][1]
    assert frame["gt"] is None
    assert images.decode_image("flow", client.get(frame["flow"]).content).shape == (32, 32, 3)


def test_a_flat_dataset_is_counted_and_shown(client, settings) -> None:
    for file in (settings.data / "TINY_train").glob("*/[RG]*/*"):
        name = f"{file.parts[-3]}_{file.name}"
        write_bytes(settings.data / "FLAT_train" / file.parent.name / name, file.read_bytes())
    row = rows(client)["FLAT_train"]
    assert (row["videos"], row["frames"], row["masks"], row["problem"]) == (2, 9, 9, None)
    frames = client.get("/api/data/FLAT_train/frames?video=cube").json()["frames"]
    assert frames[3]["gt"] == "/data/FLAT_train/GT/cube_11.png"


def test_the_curves_of_a_run_grow(client, settings) -> None:
    assert client.get("/api/curves/a").json() == {"stages": []}
    step = json.dumps({"stage": "cpu", "loss": 0.5, "lr": 0.1}).encode() + b"\n"
    for steps in (1, 2):
        write_bytes(settings.runs / "a" / "events.jsonl", step * steps + step[:9])
        assert client.get("/api/curves/a").json()["stages"][0]["loss"] == [0.5] * steps
    write_bytes(settings.runs.parent / "events.jsonl", step)
    assert client.get("/api/curves/%2E%2E").json() == {"stages": []}


def test_unchanged_folders_are_not_read_again(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    past = time.time() - 60
    for folder, _, _ in os.walk(settings.data):
        os.utime(folder, (past, past))
    listed: list[str] = []
    entries = dataset_folders.list_entries

    def counted(path: Path) -> list[Path]:
        listed.append(str(path))
        return entries(path)

    monkeypatch.setattr(dataset_folders, "list_entries", counted)
    made = inventory.Inventory(settings)
    before = made.list_datasets()
    assert any(path.endswith("ball/RGB") for path in listed)
    listed.clear()
    assert made.list_datasets() == before and not [path for path in listed if "/TINY" in path]
    (settings.data / "TINY_train" / "ball" / "GT" / "00001.png").unlink()
    after = made.list_datasets()
    assert after[1]["masks"] == before[1]["masks"] - 1
    assert [path for path in listed if "TINY" in path] == [
        str(settings.data / "TINY_train" / "ball" / "GT")
    ]


def test_proposed_flow_fits_the_data_root(client: TestClient, settings: Settings) -> None:
    shutil.rmtree(settings.data / "TINY_test" / "dice" / "FLOW")
    engine = {"engine": "raft_small", "updates": 6, "max_side": 320}
    record = flow_record.add_fingerprint({"engine": engine, "gap": 2, "format": "png"})
    for file in settings.data.glob(f"TINY_train/*/FLOW/{record_files.FLOW}"):
        write_bytes(file, flow_record.make_derived_record(record).dump())
    arguments = client.get("/api/data/TINY_test").json()["flow_arguments"]
    assert arguments == {"names": ["TINY_test"], **engine, "gap": 2, "format": ["png"]}
    assert job_requests.validate_request("flow", arguments, settings).arguments == arguments


def test_videos_and_their_frames(client: TestClient, settings: Settings) -> None:
    name = "a #1?"
    (settings.data / "TINY_train" / "ball").rename(settings.data / "TINY_train" / name)
    (settings.data / "TINY_train" / name / "GT" / "00001.png").unlink()
    maps = settings.runs / "mine" / "maps" / "TINY_train" / name
    write_bytes(maps / "00002.png", b"x")
    videos = client.get("/api/data/TINY_train").json()["videos"]
    assert {"name": name, "frames": 5, "masks": 4} in videos
    found = client.get("/api/data/TINY_train/frames", params={"video": name}).json()
    frame = found["frames"][1]
    start = "/data/TINY_train/a%20%231%3F"
    assert frame["img"] == f"{start}/RGB/00001.jpg" and frame["gt"] is None
    assert frame["flow"] == f"{start}/FLOW/00001.jpg" and len(found["frames"]) == 5
    url = "/runs/mine/maps/TINY_train/a%20%231%3F/00002.png"
    assert found["maps"] == [{"run": "mine", "files": [None, None, url, None, None]}]
    for path in ("none", "none/frames", "..", "%2e%2e/frames", ".service", "a%00b"):
        assert client.get(f"/api/data/{path}").status_code == 404, path
    assert client.get("/api/data/TINY_train/frames?video=../x").status_code == 404
    (settings.data / "TINY_train" / name / "RGB" / "00002.jpg").unlink()
    broken = client.get("/api/data/TINY_train/frames", params={"video": name})
    assert broken.status_code == 400 and "matches no frame by number" in broken.json()["error"]


def test_runs(settings: Settings) -> None:
    client = connect(settings)
    assert client.get("/api/runs").json() == {"runs": []}
    run = settings.runs / "a b"
    write_bytes(run / "run.json", b'{"model": "dpa", "stages": ["main"]}')
    write_bytes(run / "report.html", b"x")
    write_bytes(run / "checkpoints" / "last.pt", b"x")
    total = {"jf": 0.5, "mae": None, "sm": "x"}
    about = {"D": {"total": total, "protocol": {"headline": ["jf", "mae"]}}}
    scores = {"methods": {"a b": {"datasets": about}}}
    write_bytes(run / "scores.json", json.dumps(scores).encode())
    write_bytes(settings.runs / "broken" / "run.json", b"[")
    write_bytes(settings.runs / "no run" / "x.json", b"{}")
    (found,) = client.get("/api/runs").json()["runs"]
    assert (found["name"], found["model"], found["stages"]) == ("a b", "dpa", ["main"])
    assert found["reports"] == ["/runs/a%20b/report.html"] and found["checkpoints"] == ["last"]
    fault = "cannot be checked: maps or manifest are gone"
    row = {"method": "a b", "dataset": "D", "scores": {"J&F": 0.5}, "notes": [], "fault": fault}
    assert found["scores"] == [{**row, "is_outdated": False}]
    assert (found["state"], found["continue_arguments"]) == ("unfinished", None)
    write_bytes(run / "checkpoints" / "main.pt", b"x")
    assert client.get("/api/runs").json()["runs"][0]["state"] == "finished"


def test_nested_runs_are_listed(settings: Settings) -> None:
    """`vsodpipe run` writes runs/NAME/NETWORK, and one report in runs/NAME."""
    client = connect(settings)
    comparison = settings.runs / "tiny"
    write_bytes(comparison / "dpa" / "run.json", b'{"model": "dpa"}')
    write_bytes(comparison / "dpa" / "checkpoints" / "last.pt", b"x")
    write_bytes(comparison / "dpa" / "maps" / "TINY_train" / "ball" / "00000.png", b"x")
    write_bytes(comparison / "scores" / "dpa.json", b"{}")
    write_bytes(comparison / "report.html", b"x")
    write_bytes(settings.runs / "chain" / "chain.json", b'{"name": "a2s"}')
    write_bytes(settings.runs / "chain" / "step" / "run.json", b'{"model": "dpa"}')
    about = {"D": {"total": {"jf": 0.5}, "protocol": {"headline": ["jf"]}}}
    scores = json.dumps({"methods": {"stage2-o": {"datasets": about}}}).encode()
    write_bytes(settings.runs / "chain" / "stage2-o" / "scores.json", scores)
    runs = {run["name"]: run for run in client.get("/api/runs").json()["runs"]}
    assert sorted(runs) == ["chain", "tiny/dpa"]
    assert [row["scores"] for row in runs["chain"]["scores"]] == [{"J&F": 0.5}]
    nested = runs["tiny/dpa"]
    assert (nested["checkpoints"], nested["maps"]) == (["last"], ["TINY_train"])
    assert nested["reports"] == ["/runs/tiny/report.html"]
    (maps,) = client.get("/api/data/TINY_train/frames?video=ball").json()["maps"]
    assert maps["run"] == "tiny/dpa"
    assert maps["files"][0] == "/runs/tiny/dpa/maps/TINY_train/ball/00000.png"


def test_still_images_whose_names_look_like_frames(tmp_path: Path) -> None:
    names = [f"ILSVRC2012_test_{number:08d}" for number in (4, 423, 770)]
    for name in names:
        for file in (f"RGB/{name}.png", f"GT/{name}.png"):
            image = images.encode_png(np.full((8, 8), 255, np.uint8))
            write_bytes(tmp_path / "datasets/DUTS_train" / file, image)
    client = TestClient(
        assemble_app(settings_of(tmp_path), data_state.create_router(settings_of(tmp_path)))
    )
    (row,) = client.get("/api/data").json()["datasets"]
    assert (row["videos"], row["frames"], row["masks"]) == (0, 3, 3)
    (video,) = client.get("/api/data/DUTS_train").json()["videos"]
    answer = client.get("/api/data/DUTS_train/frames", params={"video": video["name"]})
    assert [frame["name"] for frame in answer.json()["frames"]] == names


def test_a_request_during_a_scan_gets_the_next_one(settings, monkeypatch):
    datasets = inventory.Inventory(settings)
    assert "TINY_test" in [row["name"] for row in datasets.list_datasets()]
    scan = datasets._scan
    answers = []
    second = threading.Thread(target=lambda: answers.extend(datasets.list_datasets()))

    def scan_and_change():
        monkeypatch.setattr(datasets, "_scan", scan)
        rows = scan()
        shutil.rmtree(settings.data / "TINY_test")
        second.start()
        return rows

    monkeypatch.setattr(datasets, "_scan", scan_and_change)
    datasets.list_datasets()
    second.join()
    assert answers and "TINY_test" not in [row["name"] for row in answers]
