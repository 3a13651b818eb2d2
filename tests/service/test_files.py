"""Data at URLs: ranges, ETags, refused files, and training from another process."""

import json
import os
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

pytest.importorskip("starlette", reason="the extra serve is not installed")

from starlette.testclient import TestClient

from helpers import epochs
from helpers.routed import served, settings_of
from helpers.stores import open_reader, pack_train, use_small_shards
from helpers.zygote import Zygote
from vsodpipe import errors
from vsodpipe.io import images, remote
from vsodpipe.io.files import write_bytes
from vsodpipe.manifest.saving import make_root_relative
from vsodpipe.manifest.source import Source, resolve_root
from vsodpipe.resolve.names import open_source
from vsodpipe.service.data import files as data_files
from vsodpipe.service.server.app import assemble_app
from vsodpipe.service.server.settings import Settings

BODY = bytes(range(256)) * 12289  # a little more than three chunks


@pytest.fixture
def settings(tmp_path: Path) -> Settings:
    made = settings_of(tmp_path)
    (made.data / "big.bin").write_bytes(BODY)
    (made.data / "D").mkdir()
    (made.data / "D" / "a #1.txt").write_bytes(b"0123456789")
    return made


@pytest.fixture
def client(settings: Settings) -> Iterator[TestClient]:
    with TestClient(assemble_app(settings, data_files.create_router(settings))) as made:
        yield made


SMALL = "/data/D/a%20%231.txt"


def test_ranges(client: TestClient) -> None:
    for asked, body in (("bytes=2-5", b"2345"), ("bytes=7-999", b"789"), ("bytes=-3", b"789")):
        answer = client.get(SMALL, headers={"range": asked})
        assert (answer.status_code, answer.content) == (206, body)
    assert answer.headers["content-range"] == "bytes 7-9/10"
    assert client.get(SMALL, headers={"range": "bytes=10-"}).status_code == 416
    several = client.get("/data/big.bin", headers={"range": "bytes=5-9,100-3000000"})
    assert several.headers["content-type"].startswith("multipart/byteranges")
    assert BODY[5:10] in several.content and BODY[100:3000001] in several.content
    assert client.get("/data/big.bin").content == BODY
    assert client.head("/data/big.bin").headers["content-length"] == str(len(BODY))


def test_etags(client: TestClient, settings: Settings) -> None:
    etag = client.get(SMALL).headers["etag"]
    for wanted in (etag, f"W/{etag}", f'"x", {etag}', "*"):
        same = client.get(SMALL, headers={"if-none-match": wanted})
        assert (same.status_code, same.content) == (304, b"") and same.headers["etag"] == etag
    ranged = {"range": "bytes=0-1", "if-range": etag}
    assert client.get(SMALL, headers=ranged).status_code == 206
    # same size, same time
    write_bytes(settings.data / "D" / "a #1.txt", b"9876543210")
    assert client.get(SMALL, headers={"if-none-match": etag}).content == b"9876543210"
    other = client.get(SMALL, headers=ranged)
    assert (other.status_code, other.content) == (200, b"9876543210"), "the answer mixes two files"


@pytest.mark.slow
def test_what_is_not_served(client: TestClient, settings: Settings, tmp_path: Path) -> None:
    secret = tmp_path / "secret.txt"
    secret.write_bytes(b"secret")
    data = settings.data
    (data / ".service").mkdir()
    for name in (".service/jobs.sqlite", "D/.x.jpg.partial"):
        (data / name).write_bytes(b"secret")
    (data / "link.txt").symlink_to(secret)
    (data / "link.jpg").symlink_to(secret)
    (data / "folder").symlink_to(tmp_path)
    (data / "inner.txt").symlink_to(data / ".service" / "jobs.sqlite")
    (data / "round").symlink_to(data / "round")
    os.mkfifo(data / "pipe.jpg")
    paths = ["none", "D", "D/", "link.txt", "link.jpg", "folder/secret.txt", "inner.txt", "round"]
    paths += [".service/jobs.sqlite", "D/.x.jpg.partial", "pipe.jpg", "", "D//a", "big.bin/x"]
    paths += [
        "%2e%2e/secret.txt",
        "D/%2e%2e/%2e%2e/secret.txt",
        "..%2fsecret.txt",
        "%00",
        "a" * 999,
    ]
    paths += ["%2fetc%2fpasswd", "/etc/passwd", "..%5csecret.txt", "%c3%28"]
    for place in ("data", "datasets", "manifests", "runs"):
        for path in paths:
            answer = client.get(f"/{place}/{path}")
            assert answer.status_code == 404, path
            assert b"secret" not in answer.content.replace(b"secret.txt", b"")
    assert client.get("/datasets").status_code == 404
    assert client.post("/data/big.bin").status_code == 405


def test_links_to_pictures_lead_anywhere(client: TestClient, tmp_path: Path) -> None:
    """`vsodpipe import` creates such links, so most data roots consist of them."""
    picture = tmp_path / "00000.png"
    picture.write_bytes(images.encode_png(np.zeros((4, 4), np.uint8)))
    (tmp_path / "datasets" / "D" / "0.png").symlink_to(picture)
    unpacked = tmp_path / "datasets" / ".sources" / "x.txt"
    unpacked.parent.mkdir()
    unpacked.write_bytes(b"x")
    (tmp_path / "datasets" / "D" / "x.txt").symlink_to(unpacked)
    answer = client.get("/data/D/0.png")
    assert answer.content == picture.read_bytes() and answer.headers["content-type"] == "image/png"
    assert client.get("/data/D/x.txt").content == b"x"


def test_files_are_never_served_as_scripts(client: TestClient, settings: Settings) -> None:
    for name in ("x.html", "x.svg", "x.js", "x.xml", "x"):
        (settings.runs / name).write_text("<script>1</script>")
        headers = client.get(f"/runs/{name}").headers
        assert "sandbox" in headers["content-security-policy"]
        assert "allow-same-origin" not in headers["content-security-policy"]
        assert headers["x-content-type-options"] == "nosniff"
        html = headers["content-type"].startswith("text/html")
        assert html == (name == "x.html") and (html or "octet-stream" in headers["content-type"])


@pytest.mark.parametrize("inside", ["manifests", "datasets/made", "a/b/c"])
def test_the_root_of_a_manifest_leads_to_the_data(tmp_path: Path, inside: str) -> None:
    (tmp_path / inside).mkdir(parents=True)
    settings = replace(settings_of(tmp_path), manifests=tmp_path / inside)
    (settings.data / "x.txt").write_bytes(b"x")
    root = make_root_relative(settings.data, settings.manifests)
    url = resolve_root(root, "http://testserver/manifests/a.json")
    with TestClient(assemble_app(settings, data_files.create_router(settings))) as client:
        assert client.get(f"{url}/x.txt").content == b"x"
        assert client.get("/data/x.txt").content == b"x"
        assert client.get("/other/x.txt").status_code == 404


# ---- training data in another process --------------------------------------------------------


@pytest.fixture
def url(source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """The tiny data of `source`, packed and served."""
    pytest.importorskip("aiohttp", reason="aiohttp is not installed")
    use_small_shards(monkeypatch)
    pack_train(source, Path(source.root) / "TINY_train.zarr")
    with served(
        assemble_app(settings_of(tmp_path), data_files.create_router(settings_of(tmp_path)))
    ) as started:
        yield started


STAGE = ["data.source=store", "data.size=[32, 32]", "data.clip=2", "batch=3"]
STAGE += ['data.datasets=["TINY_train"]', "data.window=2"]
CHILD = (
    "import sys, json; from helpers import epochs; print(json.dumps(epochs.digest(*sys.argv[1:])))"
)


@pytest.mark.slow
def test_another_process_trains_on_the_same_samples(
    source: Source, url: str, tmp_path: Path, forks: Zygote
) -> None:
    far = tmp_path / "far"
    far.mkdir()
    done = forks.run(f"{url}/manifests/tiny.json", *STAGE, code=CHILD, cwd=far)
    assert done.code == 0, done.err
    assert json.loads(done.out) == epochs.digest(str(source.file), *STAGE)
    assert not list(far.iterdir())


def test_frames_behind_the_url(source: Source, url: str, tmp_path: Path) -> None:
    found = open_source(f"{url}/manifests/tiny.json")
    assert found.root == f"{url}/datasets" and found.sha256() == source.sha256()
    one, other = (open_reader(s, "TINY_test", "files") for s in (found, source))
    np.testing.assert_array_equal(one.read(0, 3, "flow"), other.read(0, 3, "flow"))
    name = "D/a #1?%41.png"
    image = np.full((4, 4, 3), 9, np.uint8)
    write_bytes(tmp_path / "datasets" / name, images.encode_png(image))
    np.testing.assert_array_equal(images.read_image(found.path(name)), image)
    with pytest.raises(errors.DataError, match=r"none.jpg: no such file"):
        images.read_image(found.path("none.jpg"))


def test_an_unfit_starlette_is_an_error(settings, monkeypatch):
    monkeypatch.delattr(data_files.FileResponse, "set_stat_headers")
    with pytest.raises(errors.VsodpipeError, match="starlette .* is not supported"):
        data_files.create_router(settings)


def test_the_rules_for_paths_need_no_hook_of_starlette(settings, monkeypatch):
    for method in ("lookup_path", "get_response", "file_response"):
        monkeypatch.delattr(data_files.StaticFiles, method)
    for name in ("open.txt", ".hidden.txt"):
        write_bytes(settings.data / name, b"x")
    client = TestClient(assemble_app(settings))
    assert client.get("/data/open.txt").status_code == 200
    assert client.get("/data/.hidden.txt").status_code == 404


def test_the_token_goes_to_the_service_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("VSODPIPE_SERVER", "http://host:8765/")
    assert remote.get_storage_options("http://host:8765/data/x") == {}
    monkeypatch.setenv("VSODPIPE_TOKEN", "abc")
    sent = {"client_kwargs": {"headers": {"Authorization": "Bearer abc"}}}
    assert remote.get_storage_options("http://host:8765/data/x") == sent
    for other in ("http://host/x", "https://host:8765/x", "http://host.evil:8765/", "s3://host/x"):
        assert remote.get_storage_options(other) == {}
    monkeypatch.setenv("VSODPIPE_SERVER", "https://host")
    assert remote.get_storage_options("https://host:443/x") == sent
