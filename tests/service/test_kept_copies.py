"""A sent copy is not destroyed while a dataset or a job depends on it."""

from pathlib import Path
from unittest import mock

import pytest
from sequences.shell import succeed

import vsodpipe as vp
from helpers import write_video
from helpers.routed import connect, settings_of
from helpers.videos import render_shot, write_file, write_masks
from vsodpipe.service.data import copies, inputs
from vsodpipe.service.data.job_inputs import describe_inputs
from vsodpipe.service.input_files import ClientFiles, is_inner_path
from vsodpipe.service.jobs.requests import validate_request
from vsodpipe.service.senders import Sender
from vsodpipe.store.reader import Store

FOLDER = f"lab-{'0' * 16}"


@pytest.fixture
def settings(tmp_path, monkeypatch):
    settings = settings_of(tmp_path)
    (settings.inputs / FOLDER).mkdir(parents=True)
    monkeypatch.chdir(settings.inputs / FOLDER)
    return settings


def test_a_dataset_keeps_the_copies_that_are_deleted_or_replaced(settings, tmp_path):
    write_video(Path("cat"), 1, 3)
    succeed(f"import --own lab cat --data {settings.data}")
    links = sorted(settings.data.glob("lab/cat/RGB/*"))
    before = [link.read_bytes() for link in links]
    deleted, emptied, replaced = (f"cat/RGB/{link.name}" for link in links)
    url = f"/api/inputs/{FOLDER}"
    wanted = {"files": [{"path": emptied, "bytes": 0, "modified": 1}]}
    with connect(settings, **Sender("ann", "0" * 16, "key").format_headers()) as client:
        with mock.patch.object(copies, "list_folders_in_use", lambda _: {FOLDER}):
            for answer in (client.delete(f"{url}/{deleted}"), client.post(url, json=wanted)):
                assert "an earlier job still needs" in answer.json()["error"]
        assert client.delete(f"{url}/{deleted}").is_success
        assert client.post(url, json=wanted).is_success
    (tmp_path / "upload").write_bytes(b"new")
    batch = inputs.InputBatch(folder=FOLDER, files=[{"path": replaced, "bytes": 3, "modified": 1}])
    inputs.add_batch(tmp_path / "upload", batch, settings)
    assert [file.read_bytes() for file in sorted(Path("cat/RGB").iterdir())] == [b"", b"new"]
    assert [link.read_bytes() for link in links] == before


def test_the_planner_chooses_the_masks_and_sources_of_a_table(settings):
    for seed, name in enumerate(("hall", "park")):
        write_file(f"{name}s/{name}.mp4", render_shot(seed, 2))
        write_masks(f"drawn_{name}/{name}", [0])
        Path(f"{name}.csv").write_text(f"video,start_frame,end_frame\n{name},0,2\n")
        options = f"--masks drawn_{name} --segments {name}.csv --size 16"
        succeed(f"pack {name}s {options} --out {settings.data / 'lab.zarr'}")
    here = Path.cwd()
    Path("drawn_hall").rename("deleted")
    arguments = {"name": str(here / "halls/hall.mp4"), "out": "lab.zarr"}
    request = validate_request("pack", arguments, settings)
    found = describe_inputs(request, settings, ClientFiles(folder=FOLDER))
    paths = [found.masks, *found.segments, *found.sources]
    assert paths == [str(here / name) for name in ("drawn_hall", "hall.csv", "halls")]
    without_masks = ClientFiles(folder=FOLDER, gone=[found.masks])
    assert describe_inputs(request, settings, without_masks).masks is None


def test_a_name_may_have_any_letter_but_no_control_character():
    assert all(is_inner_path(f"a{letter}b.mp4") for letter in "é猫\u202f\u3000\u200c\xa0🐈")
    assert not any(is_inner_path(f"a{sign}b.mp4") for sign in "\0\n\x1b\x85\u2028\u202e\udce9")


@pytest.mark.slow
def test_the_same_command_works_after_its_copies_are_deleted(server, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    command = f"pack clips --size 16 --server {server.url}"
    write_file("clips/10.00\u202fAM.mp4", render_shot(0, 2))
    succeed(command)
    for row in server.get("/api/inputs").json["copies"]:
        assert server.ask("DELETE", f"/api/inputs/{row['folder']}").status == 204
    write_file("clips/猫\u3000[1].mp4", render_shot(1, 2))
    succeed(command)
    assert len(Store(str(server.log.parent / "datasets/clips.zarr")).videos) == 2
    (job,) = server.get("/api/jobs?limit=1").json["jobs"]
    assert not job["warnings"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "command", ["pack clips --size 16 --out zoo.zarr", "import --own pen clips"]
)
def test_a_table_of_attributes_is_sent_and_kept(server, command, vsodpipe):
    name = "pen" if "pen" in command else "zoo.zarr"
    for seed, video in enumerate(("cat", "fox")):
        write_file(f"clips/{video}.mp4", render_shot(seed, 2))
    for option, fold in (("--attributes t.csv", 1), ("", 5)):
        Path("t.csv").write_text(f"file_name,fold\nclips/cat.mp4,{fold}\nclips/fox.mp4,2\n")
        succeed(f"{command} {option} --server {server.url}")
        dataset = vp.VideoDataset(server.log.parent / "datasets" / name, keys=("img",))
        assert dataset.read_attributes()["fold"] == [fold, fold, 2, 2]
    split = ("--hold-out", "fold == 2", "--name", "folds")
    assert vsodpipe("manifest", name, *split, "--server", server.url)[0] == 0
    val = vp.VideoDataset(server.log.parent / "manifests/folds.json", "val", keys=("img", "fold"))
    assert [sample["fold"] for sample in val] == [2, 2]


def test_a_job_takes_attributes_and_expressions(settings):
    for value in (0.2, "fold == 2"):
        assert (
            validate_request("manifest", {"hold_out": value}, settings).values["hold_out"] == value
        )
    arguments = {"folders": ["run"], "manifest": ["lab.json"]}
    for text, value in (("patient", "patient"), ("db.yml", str(settings.runs / "db.yml"))):
        request = validate_request("eval", {**arguments, "attributes": text}, settings)
        assert request.values["attributes"] == value
