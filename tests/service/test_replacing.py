"""An upload or a save keeps what is there, or is refused until it says `replace`."""

import json
import shutil
from pathlib import Path

import pytest

pytest.importorskip("starlette", reason="the extra serve is not installed")

from helpers.routed import connect
from helpers.serving import format_coco
from helpers.uploading import make_export, make_masks, make_video, make_zip, run_job, send
from helpers.videos import render_shot
from vsodpipe.io.files import write_bytes
from vsodpipe.io.images import encode_png
from vsodpipe.service.data import sorting, upload, watch

MASKS = Path("datasets/.sources/toy/masks")


@pytest.fixture
def client(settings, monkeypatch):
    monkeypatch.setattr(upload, "_probe_file", lambda *_: None)  # whose process takes a second
    return connect(settings)


def add_videos(client, *names):
    for name in names:
        assert send(client, f"{name}.mp4", name.encode()).status_code == 200


def read_masks():
    return {f.relative_to(MASKS).as_posix(): f.read_bytes() for f in sorting.list_files(MASKS)}


@pytest.mark.parametrize("prefix", ["", "masks/", "GT/masks/"])
def test_each_zip_of_loose_masks_stays_with_its_video(client, prefix):
    add_videos(client, "swan")
    send(client, "masks.zip", make_masks(prefix, [0]))
    swan = read_masks()
    add_videos(client, "kite", "bee")
    send(client, "kite.zip", make_masks(prefix, [0], left=30))
    send(client, "bee_masks.zip", make_masks(prefix, [0], left=40))
    assert read_masks().keys() == {"swan/00000.png", "kite/00000.png", "bee/00000.png"}
    assert swan.items() < read_masks().items()


@pytest.mark.parametrize("name", ["masks.zip", "export.zip", "catalogue.zip"])
def test_loose_masks_of_an_unknown_video_are_refused(client, name):
    add_videos(client, "cat", "dog")
    answer = send(client, name, make_masks(""))
    assert answer.status_code == 400 and "such as cat/" in answer.json()["error"]
    assert read_masks() == {}


def test_loose_masks_are_refused_while_they_could_be_of_any_later_video(client):
    answer = send(client, "masks.zip", make_masks(""))
    assert answer.status_code == 400 and "does not say which video" in answer.json()["error"]
    assert read_masks() == {}


def test_masks_that_precede_their_video_do_not_go_to_the_only_one(client):
    add_videos(client, "swan")
    send(client, "kite.zip", make_masks("", [0]))
    send(client, "all.zip", make_masks("bee/GT/", [0]))
    assert read_masks().keys() == {"kite/00000.png", "bee/GT/00000.png"}


def test_other_masks_replace_only_when_asked(client):
    add_videos(client, "cat")
    send(client, "a.zip", make_masks("cat/", [0, 1]))
    before = read_masks()
    assert send(client, "b.zip", make_masks("cat/", [0, 1])).status_code == 200
    corrections = make_masks("cat/", [1, 2], left=30)
    answer = send(client, "c.zip", corrections)
    assert answer.status_code == 412 and "uploaded cat/00001.png of" in answer.json()["error"]
    assert read_masks() == before and client.get("/api/uploads").json() == {"uploads": []}
    assert send(client, "c.zip", corrections, replace=True).status_code == 200
    changed = {name for name, content in read_masks().items() if content != before.get(name)}
    assert changed == {"cat/00001.png", "cat/00002.png"}


def test_exports_of_one_name_are_kept_and_a_correction_finds_its_own(client):
    add_videos(client, "cat", "dog", "emu")
    exports = [format_coco(name).encode() for name in ("cat", "dog", "emu")]
    for export in (*exports, exports[1]):
        assert send(client, "instances.json", export).status_code == 200
    names = ["instances.json", "instances-2.json", "instances-3.json"]
    assert read_masks() == dict(zip(names, exports, strict=True))
    correction = exports[1].replace(b"40", b"44")
    assert send(client, "instances.json", correction).status_code == 412
    send(client, "instances.json", correction, replace=True)
    assert read_masks() == dict(zip(names, [exports[0], correction, exports[2]], strict=True))


def test_the_question_names_the_labels_that_a_replacement_loses(client):
    add_videos(client, "bear", "camel", "dog")
    send(client, "labels.json", make_export("bear", "camel", "dog"))
    export = json.loads(make_export("bear", "dog", left=30))
    del export["annotations"][-2:]
    question = send(client, "labels.json", json.dumps(export).encode()).json()["error"]
    assert "of toy. camel loses all its labels. dog loses the labels of 2 frames. To" in question


def test_a_screenshot_is_no_video_and_settings_are_no_labels(client):
    strays = {"Screenshot 2027-01-09.png": encode_png(render_shot(0, 1)[0]), "settings.json": "{}"}
    answer = send(client, "all.zip", make_zip({"cat.mp4": b"cat", **strays}))
    assert answer.json()["left_out"] == list(strays)
    assert "not in the format of a known" in send(client, "settings.json", b"{}").json()["error"]
    assert send(client, "cat.zip", make_masks("")).is_success
    (sources,) = client.get("/api/sources").json()["sources"]
    assert [video["name"] for video in sources["videos"]] == ["cat.mp4"]


def test_a_refusal_names_what_the_user_has_dropped(client, tmp_path):
    write_bytes(tmp_path / "dropped/notes.pdf", b"text")
    joined = Path(shutil.make_archive("joined", "tar", "dropped")).read_bytes()
    assert send(client, "toy.tar", joined).json()["error"].startswith("the upload: has neither")
    assert send(client, "empty.zip", make_zip({})).json()["error"] == "empty.zip: has no files."


def test_names_that_differ_only_in_case_would_share_their_manifests(client):
    add_videos(client, "cat")
    assert "only in case" in send(client, "dog.mp4", b"dog", sources="Toy").json()["error"]


def test_a_numbered_export_is_not_overwritten_or_doubled(client):
    cat, dog, emu = (format_coco(name).encode() for name in ("cat", "dog", "emu"))
    send(client, "a.json", cat)
    send(client, "two.zip", make_zip({"a.json": dog, "a-2.json": emu}))
    assert read_masks() == {"a.json": cat, "a-2.json": emu, "a-3.json": dog}
    client.delete("/api/sources/toy/masks/a.json")
    assert send(client, "a.json", dog.replace(b"40", b"44")).status_code == 412


def test_a_corrected_export_is_not_merged_because_it_comes_with_a_video(client):
    add_videos(client, "cat")
    send(client, "labels.json", format_coco("cat").encode())
    files = {"dog.mp4": b"dog", "labels.json": format_coco("cat").replace("40", "44")}
    assert send(client, "more.zip", make_zip(files)).status_code == 412
    assert not MASKS.with_name("videos").joinpath("dog.mp4").exists()


def test_an_import_replaces_no_archive_and_no_uploads(client, settings):
    archive = make_zip({"surf.mp4": b"video"})
    write_bytes(settings.data / "lab/import.json", b"{}")
    write_bytes(settings.sources / "lab/day/surf.mp4", b"earlier")
    assert send(client, "day.zip", archive, dataset="lab").status_code == 412
    assert send(client, "night.zip", archive, dataset="lab").json()["job"]
    assert send(client, "day.zip", archive, dataset="lab", replace=True).json()["job"]
    write_bytes(settings.data / "lab/surf/GT/00000.png", b"mask")
    assert "has surf" in send(client, "dusk.zip", archive, dataset="lab").json()["error"]
    assert send(client, "dusk.zip", archive, dataset="lab", replace=True).json()["job"]
    add_videos(client, "cat")
    assert send(client, "videos.zip", archive, dataset="toy", replace=True).status_code == 400
    assert [each["name"] for each in client.get("/api/sources").json()["sources"]] == ["toy"]


@pytest.mark.parametrize("taken", ["datasets/a.zarr", "datasets/.sources/a", "manifests/a.json"])
def test_a_watched_video_takes_no_name_that_is_in_use(settings, taken):
    write_bytes(Path(taken), b"")
    assert watch._choose_dataset_name("a.mp4", {}, settings) == "a-2"


@pytest.fixture
def save(client, settings):
    """Return a function that asks for a `manifest` job, and does its work if it is accepted."""
    for seed, name in enumerate(("mine/a", "mine/b", "theirs/c")):
        write_bytes(Path(f"{name}.mp4"), make_video(seed))
    for name in ("mine", "theirs"):
        run_job("pack", {"name": name, "out": f"{name}.zarr", "engine": "dis"}, settings)
    queue = client.app._app.state.jobs.queue

    def save(dataset, *, replace=False, headers=None, is_run=True, **options):
        arguments = {"names": [dataset], **options}
        job = {"kind": "manifest", "arguments": arguments, "replace": replace}
        answer = client.post("/api/jobs", json=job, headers=headers)
        if answer.is_success and is_run:
            summary = dict(run_job("manifest", arguments, settings))
            queue.end(answer.json()["id"], "done", 0, summary=summary)
        return answer

    return save


@pytest.mark.slow
def test_a_selection_is_replaced_only_when_asked(save):
    save("mine", name="good", where="frame < 2")
    saved = Path("manifests/good.json").read_bytes()
    for dataset, where in (("theirs", "frame < 2"), ("mine", "frame < 3")):
        answer = save(dataset, name="good", where=where)
        assert answer.status_code == 412
        assert "a selection of mine, where frame < 2" in answer.json()["error"]
    assert Path("manifests/good.json").read_bytes() == saved
    assert save("mine", name="good", where="frame < 2").is_success
    assert save("theirs", name="good", where="frame < 2", replace=True).is_success
    assert json.loads(Path("manifests/good.json").read_bytes())["made_with"]["names"] == ["theirs"]


@pytest.mark.slow
def test_default_names_and_queued_jobs_replace_no_selection(save):
    assert save("mine", hold_out=0.5).is_success and save("mine", hold_out=0.5).is_success
    assert "with 50 % held out" in save("mine", hold_out=0.3).json()["error"]
    Path("manifests/theirs.json").unlink()
    save("mine", name="theirs", where="frame < 2")
    assert save("theirs").status_code == 412 and save("mine").is_success
    assert save("mine", name="next", where="frame < 2", is_run=False).is_success
    assert save("theirs", name="next", where="frame < 2").status_code == 412


@pytest.mark.slow
def test_a_shell_may_change_its_own_selection_of_the_same_data(save):
    ann, bob = ({"x-sender": name, "x-sender-id": name} for name in ("ann", "bob"))
    save("mine", name="good", where="frame < 2", headers=ann)
    assert save("mine", name="good", where="frame < 3", headers=ann).is_success
    assert save("mine", name="good", where="frame < 1", headers=bob).status_code == 412
    assert save("theirs", name="good", where="frame < 1", headers=ann).status_code == 412
