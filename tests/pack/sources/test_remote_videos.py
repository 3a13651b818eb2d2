"""Packing videos from web servers that fail, and that want passwords or signatures."""

import base64
import json
import random
import zlib
from collections import Counter
from pathlib import Path

import fsspec
import pytest

from helpers.videos import read_store, render_shot, write_file, write_masks
from helpers.web import DROP, SHORT, serve_site
from vsodpipe.io.remote import retries, seekable_file
from vsodpipe.pack.sources.decoded import decoded_source, scan
from vsodpipe.pack.transaction import commit
from vsodpipe.store.reader import Store

pytest.importorskip("aiohttp", reason="aiohttp is not installed")

SECRET = "hush"


@pytest.fixture
def site(tmp_path, monkeypatch):
    monkeypatch.setattr(retries, "FIRST_WAIT", 0)
    for seed, name in enumerate(("a", "b")):
        write_file(tmp_path / f"site/{name}.mp4", render_shot(seed, 3))
    with serve_site(tmp_path / "site") as server:
        yield server


@pytest.fixture
def pack(vsodpipe, caplog):
    def run(*words, out="s.zarr", code=0):
        ended, printed, err = vsodpipe("pack", *words, "--size", "24x32", "--out", out, "--json")
        assert ended == code, err
        assert SECRET not in printed + err + caplog.text
        return json.loads(printed) if code == 0 else " ".join(err.split())

    return run


def find_secrets():
    """Return the files that have the secret, also in compressed lists of masks."""
    contents = {path: path.read_bytes() for path in Path().rglob("*") if path.is_file()}
    for path in filter(
        lambda path: path.parent.name == "sources" or "scans" in path.parts, contents
    ):
        values = json.loads(contents[path])
        for video in values["attributes"]["videos"] if isinstance(values, dict) else values:
            if files := video["labels"]["files"]:
                contents[path] += zlib.decompress(base64.b85decode(files))
    return [path.as_posix() for path, data in contents.items() if SECRET.encode() in data]


def add_password(site, password=SECRET):
    """Let `site` demand a password, and return its URL with it."""
    header = f"Basic {base64.b64encode(f'ada:{password}'.encode()).decode()}"
    site.fault = lambda request: None if request.headers["Authorization"] == header else 403
    return site.url.replace("://", f"://ada:{password}@")


@pytest.mark.slow
def test_a_server_that_fails_one_request_in_five_gives_the_local_store(pack, site, monkeypatch):
    names = [f"raw/{number:02d}.mp4" for number in range(30)]
    for seed, name in enumerate(names):
        write_file(f"site/{name}", render_shot(seed, 3, (24, 32)), preset="ultrafast")
    sizes = sorted(Path("site", name).stat().st_size for name in names)
    monkeypatch.setattr(seekable_file, "MAX_IN_MEMORY_BYTES", sizes[15])  # half are read in blocks
    monkeypatch.setattr(seekable_file, "BLOCK_BYTES", 1024)
    requests = Counter()
    faults = Counter()

    def fail(request):
        path, _, query = request.path.partition("?")
        requests[path] += 1
        draw = random.Random(f"{path} {requests[path]}")  # whatever the order of the threads
        fault = draw.choice([503, DROP, SHORT]) if draw.random() < 0.2 else None
        faults[fault] += 1
        return fault if query.endswith(SECRET) else 403

    site.fault = fail
    urls = [f"{site.url}/{name}?X-Amz-Expires=60&X-Amz-Signature={SECRET}" for name in names]
    engine = ("--engine", "dis", "--preset", "ultrafast", "--skip-bad")
    summary = pack(*urls, *engine)
    assert summary["videos"] == 30 and not summary["skipped"]
    assert min(faults[fault] for fault in (503, DROP, SHORT)) > 5
    pack("site/raw", *engine, out="local/s.zarr")
    assert Store("s.zarr").fingerprint == Store("local/s.zarr").fingerprint
    assert read_store("s.zarr") == read_store("local/s.zarr") and not find_secrets()


@pytest.mark.parametrize(("fault", "code"), [(503, 1), (403, 2)])
def test_an_outage_or_a_refusal_in_the_middle_is_no_bad_video(pack, site, monkeypatch, fault, code):
    monkeypatch.setattr(seekable_file, "MAX_IN_MEMORY_BYTES", 0)
    monkeypatch.setattr(seekable_file, "BLOCK_BYTES", 512)
    site.fault = lambda _: fault if len(site.requests) > 2 else None
    assert f"HTTP {fault}" in pack(f"{site.url}/a.mp4?sig={SECRET}", "--skip-bad", code=code)


def test_urls_that_are_signed_anew_continue_a_job_and_add_nothing(pack, site, monkeypatch):
    def sign(day):
        query = f"X-Amz-Credential={SECRET}/{day}/s3&X-Amz-Signature={SECRET}{day}"
        site.fault = lambda request: None if request.path.endswith(query) else 403
        return [f"{site.url}/{name}.mp4?{query}" for name in ("a", "b", "none")]

    with monkeypatch.context() as patch:
        patch.setattr(commit, "commit_store", lambda _: 1 / 0)
        pack(*sign(1), "--skip-bad", code=1)
    assert list(Path().glob("*/.pack/scans/*/*")) and not find_secrets()
    for day in (2, 3):
        site.requests.clear()
        summary = pack(*sign(day), "--skip-bad")
        assert summary["videos"] == 2 and summary["kept"] == (day == 3) and not find_secrets()
        assert {span for _, span in site.requests} == {"bytes=0-0"}, "a video was read again"


@pytest.mark.slow
def test_masks_and_videos_behind_a_password_that_changes(pack, site):
    write_masks("site/masks/a", [0, 2])
    write_file("site/more/a.mp4", render_shot(4, 3))
    url = add_password(site)
    pack(f"{url}/", "--masks", f"{url}/masks")
    content = read_store("s.zarr")
    url = add_password(site, f"{SECRET}2")
    assert pack(f"{url}/", "--masks", f"{url}/masks")["kept"]
    pack(f"{url}/b.mp4", "--force")  # `a` and its masks are read with this password, too
    assert read_store("s.zarr") == content
    assert "with its password" in pack("site/b.mp4", "--force", code=2)
    pack(f"{url}/more/a.mp4", f"{url}/a.mp4", out="names.zarr")
    assert not find_secrets()


def test_the_secrets_of_an_older_store_are_reported_and_removed(vsodpipe, pack, site, monkeypatch):
    write_masks("site/masks/a", [0])
    url = add_password(site)
    with monkeypatch.context() as patch:
        for module in (decoded_source, scan):
            patch.setattr(module, "redact_video", lambda video: video)
        patch.setattr(decoded_source, "redact", lambda text: text)
        pack(f"{url}/a.mp4", f"{url}/none.mp4", "--masks", f"{url}/masks", "--skip-bad")
    content = read_store("s.zarr")
    assert sorted(find_secrets()) == [
        "s.zarr/sources/zarr.json",
        "s.zarr/video_offset/metadata.zip",
        "s.zarr/zarr.json",
    ]
    code, out, err = vsodpipe("store", "s.zarr", "--json")
    assert code == 0 and "holds passwords or signatures" in err and SECRET not in out + err
    pack("site/b.mp4", "--masks", "none")
    assert not find_secrets() and read_store("s.zarr")["a"] == content["a"]
    assert "passwords" not in vsodpipe("store", "s.zarr")[2]


def test_a_folder_in_a_bucket_needs_no_slash(pack, site):
    fsspec.filesystem("memory").put("site", "memory://bucket/raw", recursive=True)
    assert pack("memory://bucket/raw")["videos"] == 2
