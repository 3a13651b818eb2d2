"""`pack`, `import` and `flow` with `--server`, on files that only the client has."""

import json
import shutil
from pathlib import Path
from unittest.mock import Mock
from urllib.parse import quote

import pytest
from sequences.shell import TRAIN
from starlette.testclient import TestClient

import vsodpipe as vp
from faults.proxy import proxy
from helpers import write_video
from helpers.routed import settings_of
from helpers.serving import format_coco, serving
from helpers.videos import render_shot, write_file, write_masks
from vsodpipe.errors import UsageError
from vsodpipe.io.files import write_bytes
from vsodpipe.runtime.progress import Reporter
from vsodpipe.service import client, local_inputs, part_size, senders
from vsodpipe.service.data import inputs, upload
from vsodpipe.service.input_files import InputFile
from vsodpipe.service.jobs.requests import validate_request
from vsodpipe.service.server.app import assemble_app
from vsodpipe.store.reader import Store

FOLDER = f"mine-{'0' * 16}"
PACK = ("pack", "clips", "--engine", "dis", "--size", "32")


def write_clip(name, seed=0):
    write_file(Path(f"clips/{name}.mp4"), render_shot(seed, 3))
    write_masks(Path("masks", name), range(3), (48, 64))


def read_files(folder):
    return {f.relative_to(folder): f.read_bytes() for f in Path(folder).rglob("*") if f.is_file()}


@pytest.fixture
def remotely(server, vsodpipe):
    """Run a command with --server; return what it says."""

    def run(*words, code=0):
        ended, _, err = vsodpipe(*words, "--server", server.url)
        assert ended == code, err
        return err

    return run


@pytest.mark.slow
def test_a_store_follows_the_local_files(server, remotely, monkeypatch):
    write_clip("cat")
    said = remotely(*PACK)
    assert "sending 4 files" in said and ": 1 video, 3 masks\n" in said
    assert said.endswith(f"manifest: {server.url}/manifests/clips.json\n")
    write_clip("dog", 1)
    Path("masks/cat/00001.png").unlink()
    said = remotely(*PACK)
    assert "already has 3 files" in said and "sending 4 files" in said
    assert list(Store(f"{server.url}/data/clips.zarr").has("gt")) == [1, 0, 1, 1, 1, 1]

    write_bytes(Path("lists/some.txt"), b"clips/dog.mp4\n")
    assert "sending" not in remotely("pack", "lists/some.txt", *PACK[2:])
    assert list(Store(f"{server.url}/data/some.zarr").videos) == ["dog"]
    monkeypatch.setattr(senders.socket, "gethostname", lambda: "another laptop")
    assert "clips.zarr: belongs to" in remotely("pack", "./clips", *PACK[2:], code=2)
    assert "sending" not in remotely("flow", "./clips", "--engine", "mine.py", code=2)


@pytest.mark.slow
def test_flow_comes_back_as_a_local_run_writes_it(remotely, vsodpipe):
    write_file(Path("there/a #1.mp4"), render_shot(0, 3))
    shutil.copytree("there", "here")
    for options in (("--format", "jpg"), ("--format", "png", "--format", "vectors", "--force")):
        said = remotely("flow", "there/a #1.mp4", "--engine", "dis", *options)
        assert ("sending" in said) == ("jpg" in options)
        assert vsodpipe("flow", "here/a #1.mp4", "--engine", "dis", *options)[0] == 0
        assert read_files("there") == read_files("here")
    assert "--force" in remotely("flow", "there/a #1.mp4", "--preset", "fast", code=2)
    Path("videos.txt").write_text("there/a #1.mp4\n")
    remotely("flow", "videos.txt", "--engine", "dis", "--format", "flo", "--out", "listed")
    assert list(Path("listed").rglob("*.flo"))
    write_video(Path("TINY_test/other"), 1, 2)
    said = remotely("flow", "TINY_test", "--engine", "dis", "--out", "a/b", "--preview", "p.jpg")
    assert "warning: using TINY_test of the server" in said and "write ./TINY_test" in said
    assert len(list(Path("a/b").glob("*.jpg"))) == 5 and Path("p.jpg").is_file()


@pytest.mark.slow
def test_an_import_over_a_bad_connection(server, remotely, vsodpipe, monkeypatch):
    write_video(Path("raw/ant"), 1, 2)
    write_video(Path("raw/bee"), 2, 3)
    with (
        monkeypatch.context() as patch,
        proxy("127.0.0.1", int(server.url.rpartition(":")[2])) as between,
    ):
        patch.setenv("VSODPIPE_TOKEN", server.token)  # as the proxy has another port
        patch.setattr(client.time, "sleep", lambda _: None)
        patch.setattr(part_size, "MAX_BYTES", 3000)
        between.plan = lambda number: ("pass", "drop", "pass", "truncate")[number % 4]
        url = f"http://127.0.0.1:{between.port}"
        code, _, err = vsodpipe("import", "--own", "mine", "raw", "--server", url)
    assert code == 0 and "trying again" in err, err
    remotely("import", "--own", "mine", "--remove", "ant")
    assert server.get("/api/data/mine").json["videos"] == [{"name": "bee", "frames": 3, "masks": 3}]
    last = server.get("/api/data/mine/frames?video=bee").json["frames"][-1]
    assert server.get(last["img"]).body == Path("raw/bee/RGB/00002.jpg").read_bytes()


@pytest.mark.slow
def test_the_printed_urls_stream_with_a_token(vsodpipe, tmp_path, monkeypatch):
    write_file(Path("clips/cat.mp4"), render_shot(0, 3))
    Path("labels.json").write_text(format_coco("cat"))
    (root := tmp_path / "lab/datasets").mkdir(parents=True)
    monkeypatch.setenv("VSODPIPE_TOKEN", token := "a-token-for-the-tests")
    with serving(root, log=root.with_name("log"), VSODPIPE_TOKEN=token) as server:
        code, out, err = vsodpipe(*PACK, "--masks", "labels.json", "--json", "--server", server.url)
        assert code == 0 and f"set VSODPIPE_SERVER={server.url}" in err, err
        monkeypatch.setenv("VSODPIPE_SERVER", server.url)
        result = json.loads(out)
        assert vp.VideoDataset(result["store_url"])[2]["gt"].any()
        Path("labels.json").write_text(format_coco("cat").replace("30", "60"))
        before = vp.VideoDataset(result["store_url"])[2]["gt"].sum()
        assert vsodpipe("pack", "clips")[0] == 0  # an update keeps --masks
        assert vp.VideoDataset(result["store_url"])[2]["gt"].sum() > 2 * before
        code, _, err = vsodpipe(*TRAIN, "--manifest", result["manifest_url"], "--run", "run")
        assert code == 0 and Path("run/checkpoints/last.pt").is_file(), err
    assert '"status": 206' not in server.log.read_text()


def test_only_missing_files_that_the_job_would_read_are_deleted(tmp_path):
    def describe(names):
        paths = [local_inputs._to_sent_path(str(tmp_path / name)) for name in names]
        return {path: {"path": path, "bytes": 1, "modified": 0} for path in paths}

    used = ["new/clips/cat/0.jpg", "new/yolo/0.txt", "new/cat_mask/0.png", "data.yaml"]
    read = ["new/clips/dog/0.jpg", "new/yolo/1.txt", "new/cat_mask/1.jpg"]
    others = ["old/clips/ant/0.jpg", "old/yolo/0.txt", "0.jpg"]  # to which an import may link
    server = Mock(sender=senders.UNKNOWN)
    server.ask.return_value = {"files": describe([*read, *others]).values()}
    folder = local_inputs._InputFolder(server, "mine", Reporter(True))
    folder.delete_missing([str(tmp_path / "new/clips")], describe(used))
    deleted = [call.args[1] for call in server.ask.call_args_list if call.args[0] == "DELETE"]
    assert deleted == [f"/api/inputs/mine-/{quote(path)}" for path in describe(read)]


def test_inputs_stay_in_their_folder_and_are_no_code(tmp_path):
    settings = settings_of(tmp_path)
    app = assemble_app(settings, inputs.create_router(settings), upload.create_router(settings))
    app.state.jobs = None
    api = TestClient(app, headers=senders.Sender("ann", FOLDER[-16:], "key").format_headers())
    for path in (
        "../a.png",
        "/a.png",
        "a/../../a.png",
        "a.py",
        "a.pt",
        "a.zarr/zarr.json",
        "a.png",
    ):
        batch = {"folder": FOLDER, "files": [{"path": path, "bytes": 1, "modified": 0}]}
        answer = api.post("/api/uploads", json={"name": "a", "bytes": 1, "inputs": batch})
        assert answer.status_code == (201 if path == "a.png" else 400), path
    api.patch(f"/api/uploads/{answer.json()['id']}", content=b"x", headers={"upload-offset": "0"})
    assert api.get(f"/api/inputs/{FOLDER}").json() == {"files": batch["files"]}
    write_bytes(settings.sources / "secret.png", b"x")
    for path in (f"{FOLDER}/%2E%2E/%2E%2E/secret.png", "%2E%2E/secret.png"):
        assert api.get(f"/api/inputs/{path}").status_code == 404


@pytest.mark.parametrize("name", ["list.txt", "a.json", "a.JSON", "a.json/", "store"])
def test_no_job_follows_the_paths_in_a_sent_file(tmp_path, name):
    settings = settings_of(tmp_path)
    write_bytes(settings.inputs / FOLDER / "store/zarr.json", b"{}")
    with pytest.raises(UsageError, match="could name any file|not inside the folder manifests"):
        validate_request("pack", {"name": f"{settings.inputs}/{FOLDER}/{name}"}, settings)


def test_flow_that_is_computed_anew_comes_back_and_an_edit_is_set_aside(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_video(Path("here"), 1, 2)
    vp.commands.flow("here/RGB", engine="dis", out="flow", quiet=True)
    Path("flow/00001.jpg").write_bytes(b"edited")
    vp.commands.flow("here/RGB", engine="dis", out="on_server", colour="video", quiet=True)

    def describe_files(folder):
        paths = {local_inputs._to_sent_path(f"flow/{f.name}"): f for f in Path(folder).iterdir()}
        return {path: InputFile.describe(path, file) for path, file in paths.items()}

    server = Mock(sender=Mock(id="0" * 16), retry=lambda _, download: download())
    server.ask.return_value = {
        "files": [f.model_dump() for f in describe_files("on_server").values()]
    }
    server.download = lambda url, draft: shutil.copy(Path("on_server", Path(url).name), draft)
    folder = local_inputs._InputFolder(server, "mine", Reporter(quiet=True))
    folder.fetch_results(describe_files("flow"), ["here/RGB", "flow"], True, ["flow"])
    assert read_files("flow") == read_files("on_server")
    (aside,) = Path(".set-aside").glob("files-*_flow")
    assert read_files(aside) == {Path("00001.jpg"): b"edited"}
