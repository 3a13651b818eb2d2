"""Videos and masks that are uploaded to be packed, and what `pack` may name over HTTP."""

import io
import shlex
import zipfile
from dataclasses import replace

import pytest

pytest.importorskip("starlette", reason="the extra serve is not installed")

import shutil
from pathlib import Path

from starlette.testclient import TestClient

import vsodpipe as vp
from helpers import files_below, write_video
from helpers.routed import settings_of
from helpers.serving import format_coco
from helpers.videos import render_shot, write_file
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io.files import write_bytes
from vsodpipe.service.data import removal, sorting, sources, upload
from vsodpipe.service.data.pairing_process import Pairing
from vsodpipe.service.jobs import requests
from vsodpipe.service.server.app import assemble_app
from vsodpipe.store.reader import Store


@pytest.fixture
def settings(tmp_path):
    return settings_of(tmp_path)


def list_files(folder):
    return {name for name in files_below(folder) if (folder / name).is_file()}


def add_archive(tmp_path, files):
    """Add an archive of `files`, name -> bytes, to the sources in `clips`; return what is there."""
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w") as archive:
        for name, data in files.items():
            archive.writestr(name, data)
    file = tmp_path / f"upload{len(list(tmp_path.glob('upload*')))}" / "a.zip"
    write_bytes(file, content.getvalue())
    sorting.add_file(file, tmp_path / "clips")
    return list_files(tmp_path / "clips")


@pytest.mark.slow
def test_an_upload_is_kept_listed_and_deleted(settings, tmp_path):
    app = assemble_app(settings, upload.create_router(settings), sources.create_router(settings))
    app.state.jobs = None
    client = TestClient(app)
    video = write_file(tmp_path / "cat.mp4", render_shot(0, 3)).read_bytes()
    about = {"name": "cat.mp4", "bytes": len(video)}
    (settings.data / "taken").mkdir(parents=True)
    for name in ("davis", "DAVIS_train", "taken", "../up"):
        assert client.post("/api/uploads", json={**about, "sources": name}).status_code == 400
    url = "/api/uploads/" + client.post("/api/uploads", json={**about, "sources": "a"}).json()["id"]
    state = client.patch(url, content=video, headers={"upload-offset": "0"}).json()
    assert (state["offset"], state["job"]) == (len(video), None)
    assert not files_below(settings.state / "uploads")
    (listed,) = client.get("/api/sources").json()["sources"]
    assert listed["videos"] == [{**about, "stem": "cat"}]
    request = requests.validate_request("pack", listed["pack_arguments"], settings)
    assert request.values["name"] == str(settings.sources / "a" / "videos")
    assert request.locks.keys() - {"device cpu", "device cuda:0"} == {"a"}
    for path in ("a/videos/dog.mp4", "a/videos/%2E%2E", "%2E%2E/videos/cat.mp4", "a/%2E%2E/a"):
        assert client.delete(f"/api/sources/{path}").status_code == 404
    assert client.delete("/api/sources/a/videos/cat.mp4").status_code == 204
    assert client.get("/api/sources").json() == {"sources": []}


@pytest.mark.parametrize(
    ("names", "kept"),
    [
        (["gt/480p/cat/0.png", "gt/480p/dog/0.png"], ["cat/0.png", "dog/0.png"]),
        (["masks/dog/0.png", "masks/.DS_Store", "__MACOSX/._0.png", "list.txt"], ["dog/0.png"]),
        (["all/cat/1/0.png", "all/cat/2/0.png"], ["cat/1/0.png", "cat/2/0.png"]),
        (["0.png"], ["cat/0.png"]),
    ],
)
def test_masks_lose_the_folders_around_their_videos(tmp_path, names, kept):
    files = add_archive(tmp_path, dict.fromkeys(["x/cat.mp4", *names], b"data"))
    assert files == {"videos/cat.mp4", *(f"masks/{name}" for name in kept)}


@pytest.mark.slow
@pytest.mark.parametrize("form", ["nested", "davis", "video with COCO", "frames with COCO"])
def test_two_archives_of_frames_or_labels_become_one_store(settings, monkeypatch, form):
    monkeypatch.chdir(settings.data.parent)
    for seed, name in enumerate(("cat", "dog")):
        tree = Path("trees", str(seed))
        write_bytes(tree / "notes.pdf", b"x")
        write_video(tree / name, seed, 3, (48, 64))
        if form == "davis":
            shutil.move(tree / name / "RGB", tree / "JPEGImages" / name)
            shutil.move(tree / name / "GT", tree / "Annotations" / name)
        elif "COCO" in form:
            (tree / "labels.json").write_text(format_coco(name))
            shutil.rmtree(tree / name / "GT" if "frames" in form else tree / name)
        if "video" in form:
            write_file(tree / f"{name}.mp4", render_shot(seed, 3))
        archive = Path(shutil.make_archive(f"upload{seed}/all", "zip", tree)).absolute()
        assert sorting.add_file(archive, settings.sources / "a") == ["notes.pdf"]
    client = TestClient(assemble_app(settings, sources.create_router(settings)))
    (listed,) = client.get("/api/sources").json()["sources"]
    values = requests.validate_request("pack", listed["pack_arguments"], settings).values
    vp.commands.pack(values.pop("name"), **values, engine="dis", size=32, quiet=True)
    store = Store("datasets/a.zarr")
    assert list(store.videos) == ["cat", "dog"] and store.has("gt").sum() == 6
    plan = removal.plan_removal("a", listed["videos"][0]["name"], Pairing(), settings)
    assert plan.video == "cat" and len(plan.masks) == (1 if "COCO" in form else 3)


def test_no_video_replaces_another(tmp_path):
    before = add_archive(tmp_path, {"cat.mp4": b"one"})
    assert add_archive(tmp_path, {"again/cat.mp4": b"one"}) == before
    with pytest.raises(DataError, match="has another video of this name"):
        add_archive(tmp_path, {"cat.avi": b"two", "dog.mp4": b"3"})
    with pytest.raises(DataError, match="neither videos nor masks"):
        add_archive(tmp_path, {"list.txt": b"cat.mp4"})
    assert list_files(tmp_path / "clips") == before
    added = add_archive(tmp_path, {"a/dog.mp4": b"4", "b/dog.mp4": b"5"}) - before
    assert added == {"videos/a-dog.mp4", "videos/b-dog.mp4"}


@pytest.mark.parametrize(
    "arguments",
    [
        {"name": "raw/list.txt"},
        {"name": "raw/list.CSV/"},
        {"name": "a", "more": ["list.tsv"]},
        {"name": "../*.mp4"},
        {"name": "/*/*.mp4"},
        {"name": "http://127.0.0.1:1/cat.mp4"},
        {"name": ".service/jobs/*"},
        {"name": "a", "masks": "http://127.0.0.1:1/masks"},
        {"name": "a", "masks": "../masks"},
        {"name": "a", "out": "../a.zarr"},
        {"name": "a", "out": "/a.zarr"},
        {"name": "a", "out": "TINY_train"},
        {"name": "a", "out": "TINY_train/a.zarr"},
        {"name": "a", "out": "memory://a.zarr"},
        {"name": "a", "engine": "mine.py"},
        {"name": "a", "for": "mine.py"},
        {"name": "a", "weights": "/weights.pth"},
    ],
)
def test_pack_names_nothing_outside_the_data_root(settings, arguments):
    with pytest.raises(UsageError, match=f"^pack: {list(arguments)[-1]}: "):
        requests.validate_request("pack", arguments, settings)


def test_pack_finds_videos_in_the_data_root(settings):
    write_bytes(settings.data / "raw" / "cat.mp4", b"")
    write_bytes(settings.data / "dog.mp4", b"")
    paths = ["raw", "dog.mp4", "*.mp4", "raw/*.mp4"]
    request = requests.validate_request("pack", {"name": "DAVIS_train", "more": paths}, settings)
    assert request.values == {
        "name": "DAVIS_train",
        "more": [f"{settings.data}/{p}" for p in paths],
    }


@pytest.mark.slow
@pytest.mark.parametrize("root", ["home/datasets", "home/my data/all", "elsewhere"])
def test_the_shown_command_runs_in_the_folder_of_the_server(tmp_path, vsodpipe, monkeypatch, root):
    (tmp_path / "home").mkdir(exist_ok=True)
    settings = replace(settings_of(tmp_path / "home"), data=tmp_path / root)
    monkeypatch.chdir(tmp_path / "home")
    write_file(settings.sources / "a/videos/cat.mp4", render_shot(0, 2, (36, 48)))
    pack = {"name": ".sources/a/videos", "out": "a.zarr", "engine": "dis", "size": "32"}
    for kind, arguments in (("pack", pack), ("manifest", {"names": ["a"]})):
        command = requests.validate_request(kind, arguments, settings).command
        assert str(tmp_path) not in command
        assert ("$VSODPIPE_DATA" in command) == (root == "elsewhere")
        words = shlex.split(command.replace("$VSODPIPE_DATA", settings.data.as_posix()))
        code, _, err = vsodpipe(*words[1:])
        assert code == 0, err
    assert (settings.data / "a.zarr").is_dir()


def test_messages_name_no_path_of_the_server(settings):
    upload_file = settings.state / "uploads" / ("0" * 32) / "cat.mp4"
    message = (
        f"{upload_file}: see {settings.runs}/a, --out={settings.data}/a.zarr in {settings.data}."
    )
    assert settings.hide_paths(message) == "cat.mp4: see runs/a, --out=datasets/a.zarr in datasets."
