"""Remote files: what is missing, refused, unavailable or changed, and finding them."""

import hashlib
import os
import random
import traceback

import fsspec
import pytest

from helpers.web import DROP, SHORT, serve_site
from vsodpipe.errors import DataError, MissingFileError, RefusedError, RemoteError
from vsodpipe.io import remote
from vsodpipe.io.output import OutputFolder
from vsodpipe.io.remote import retries, seekable_file, url_listing
from vsodpipe.io.remote.seekable_file import RemoteFile

pytest.importorskip("aiohttp", reason="aiohttp is not installed")

DATA = random.Random(0).randbytes(1000)
READS = (
    remote.read_status,
    remote.read_file,
    lambda url: remote.read_range(url, 0, 10),
    lambda url: remote.read_ranges([(url, 0, 10)]),
)
with_bucket = pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore::ResourceWarning")


@pytest.fixture
def site(tmp_path, monkeypatch):
    monkeypatch.setattr(retries, "FIRST_WAIT", 0)
    monkeypatch.setattr(seekable_file, "MAX_IN_MEMORY_BYTES", 100)
    monkeypatch.setattr(seekable_file, "BLOCK_BYTES", 100)
    (tmp_path / "a.bin").write_bytes(DATA)
    with serve_site(tmp_path) as server:
        yield server


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "kind", "words", "attempts"),
    [
        (404, MissingFileError, "no such file", 1),
        (410, MissingFileError, "no such file", 1),
        (403, RefusedError, "HTTP 403.*has expired", 1),
        (400, RefusedError, "HTTP 400.*Check the URL", 1),
        (429, RemoteError, "after 8 attempts: HTTP 429", 8),
        (503, RemoteError, "after 8 attempts: HTTP 503", 8),
        (DROP, RemoteError, "after 8 attempts.*Check the connection", None),  # aiohttp repeats too
    ],
)
def test_missing_refused_and_unavailable_are_told_apart(site, fault, kind, words, attempts):
    site.fault = lambda _: fault
    url = f"{site.url}/a.bin?Signature=hush"
    for read in READS:
        site.requests.clear()
        with pytest.raises(kind, match=words) as caught:
            read(url)
        assert caught.type is kind and attempts in (None, len(site.requests))
        assert "hush" not in "".join(traceback.format_exception(caught.value))
    assert issubclass(kind, DataError) == (kind is MissingFileError)


def test_only_a_demand_for_a_token_advises_one(site):
    for status in (401, 403):
        site.fault = lambda _, status=status: status
        with pytest.raises(RefusedError) as caught:
            remote.read_file(f"{site.url}/a.bin")
        assert ("VSODPIPE_TOKEN" in str(caught.value)) == (status == 401)


@pytest.mark.parametrize(("ranges", "lengths"), [(True, True), (False, True), (False, False)])
def test_a_file_reads_the_same_from_any_server_in_spite_of_faults(site, ranges, lengths):
    site.ranges, site.lengths = ranges, lengths
    faults = [None, 503, DROP, *[SHORT] * lengths] * 30  # without a length, nothing is short
    site.fault = lambda _: faults.pop()
    file = RemoteFile.locate(f"{site.url}/a.bin")
    with file.open() as opened:
        assert opened.seek(-250, os.SEEK_END) == 750 and opened.read(300) == DATA[750:]
        assert opened.seek(0) == 0 and opened.read() == DATA
    requests = len(site.requests)
    assert file.compute_sha256() == hashlib.sha256(DATA).hexdigest()
    assert len(site.requests) == requests
    assert remote.read_file(file.url, 7) == DATA[:7]


@pytest.mark.parametrize("server", ["ranges", "whole files", "memory"])
def test_a_file_that_changes_is_noticed(site, tmp_path, server):
    site.ranges = server == "ranges"
    url = "memory://a.bin" if server == "memory" else f"{site.url}/a.bin"
    remote.write_file("memory://a.bin", DATA)
    file = RemoteFile.locate(url)
    remote.remove_files(["memory://a.bin"])  # its only version is the time of its creation
    remote.write_file("memory://a.bin", DATA[::-1])
    (tmp_path / "new").write_bytes(DATA[::-1])
    os.replace(tmp_path / "new", tmp_path / "a.bin")
    with pytest.raises(RemoteError, match="has changed"), file.open() as opened:
        with pytest.raises(RemoteError):
            opened.read(1)
        assert opened.read(1) == b""
        raise DataError("what a decoder makes of that")


def test_the_proxy_of_the_environment_is_used_except_for_this_machine(site, monkeypatch):
    for name in ("no_proxy", "NO_PROXY"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("http_proxy", site.url)
    assert remote.read_file("http://videos.invalid/a.bin") == remote.read_file(f"{site.url}/a.bin")
    assert [path for path, _ in site.requests] == ["http://videos.invalid/a.bin", "/a.bin"]


NAMES = ["a.mp4", "b [x].mp4", "b x.mp4", "c::d.mp4", "set [1]/e.mp4", "set [1]/deep/f.mp4"]
GLOBS = {
    "*.mp4": NAMES[:4],
    "b [x].mp4": ["b [x].mp4"],
    "set [1]/*.mp4": ["set [1]/e.mp4"],
    "*/*/*.mp4": NAMES[5:],
    "**/*.mp4": NAMES,
    "**/deep/*": NAMES[5:],
    "none/*": [],
}


def check_globs(folder):
    for pattern, names in GLOBS.items():
        urls = url_listing.match_files(f"{folder}/{pattern}")
        assert sorted(remote.read_file(url).decode() for url in urls) == sorted(names), pattern
    assert len(url_listing.list_folder(folder)) == 4


def test_a_web_folder_is_listed_whole_in_spite_of_faults(site, tmp_path):
    for name in NAMES:
        OutputFolder(f"file://{tmp_path}/raw").write(name, name.encode())
    faults = [None, 503, DROP, DROP] * 100
    site.fault = lambda _: faults.pop()
    check_globs(f"{site.url}/raw")


@pytest.mark.slow
@with_bucket
def test_a_bucket_with_odd_names_and_empty_folders(s3_server):
    output = OutputFolder("s3://bucket/raw")
    fsspec.filesystem("s3").call_s3("put_object", Bucket="bucket", Key="raw/", Body=b"")
    assert output.list_files() == []
    for name in NAMES:
        output.write(name, name.encode())
    check_globs(output.url)
    assert list(url_listing.match_files(f"{output.url}/[ab].mp4")) == [f"{output.url}/a.mp4"]
    assert output.list_files("set [1]") == sorted(NAMES[4:])
    output.write("empty", b"")
    assert list(output.read_many(["empty", "none", "a.mp4"])) == [b"", None, b"a.mp4"]
    output.remove(["b [x].mp4", "none"])
    output.remove(["empty", "none", "a.mp4"])
    assert output.list_files() == sorted(NAMES[2:])
    if "VSODPIPE_TEST_S3_PORT" not in os.environ:  # SeaweedFS would create the bucket
        with pytest.raises(MissingFileError, match="cannot be written: no such bucket"):
            OutputFolder("s3://other/raw").write("a", b"")


def test_listed_urls_keep_host_and_user(monkeypatch):
    remote.write_file("memory://clips/a.mp4", b"a")
    memory = fsspec.filesystem("memory")
    monkeypatch.setattr(remote, "open_filesystem", lambda _: (memory, "/clips"))  # as ftp does
    assert list(url_listing.list_folder("ftp://ada@host/clips")) == ["ftp://ada@host/clips/a.mp4"]


SIGNED = "/Surf%20%281%29.mp4?response-content-type=video%2Fmp4&Signature=a~b%2B_"


@pytest.mark.parametrize(
    ("given", "sent"),
    [
        (SIGNED, SIGNED),
        ("/Surf (1).mp4?a=b c", "/Surf%20(1).mp4?a=b%20c"),
        ("/100%/熊.mp4", "/100%25/%E7%86%8A.mp4"),
        ("/x/../a.bin", "/a.bin"),
    ],
)
@pytest.mark.parametrize("is_redirected", [False, True])
def test_a_url_is_sent_as_given_as_far_as_it_is_legal(site, given, sent, is_redirected):
    (site.folder / "100%").mkdir()
    for name in ("Surf (1).mp4", "100%/熊.mp4"):
        (site.folder / name).write_bytes(DATA)
    site.redirects["/go"] = given
    for read in READS[1:]:
        assert read(site.url + ("/go" if is_redirected else given))
    assert {path for path, _ in site.requests} - {"/go"} == {sent}


def make_error(kind=Exception, text="no", **attributes):
    return type("LibraryError", (kind,), attributes)(text)


@pytest.mark.parametrize(
    ("error", "kind", "attempts"),
    [
        (make_error(OSError, "Forbidden: b/bucket/o"), RefusedError, 1),  # gcsfs
        (make_error(code=401), RefusedError, 1),  # its HttpError
        (make_error(code=429), RemoteError, retries.ATTEMPTS),
        (make_error(status_code=403), RefusedError, 1),  # Azure
        (make_error(status_code=404), MissingFileError, 1),
        (make_error(status_code=None), RemoteError, retries.ATTEMPTS),
    ],
)
def test_refusals_of_other_clouds_are_not_repeated(error, kind, attempts, monkeypatch):
    monkeypatch.setattr(retries, "FIRST_WAIT", 0)
    calls = []

    def request():
        calls.append(1)
        raise error

    with pytest.raises(kind) as caught:
        retries.retry(request, "gs://bucket/a")
    assert type(caught.value) is kind and len(calls) == attempts


def test_a_move_on_azure_does_not_rely_on_its_copy(monkeypatch):
    system = fsspec.filesystem("memory")
    monkeypatch.setattr(remote, "open_filesystem", lambda url: (system, url.removeprefix("az:/")))
    monkeypatch.setattr(type(system), "cp_file", lambda *_: None)  # still pending
    system.pipe_file("/c/staged", DATA)
    remote.move_file("az://c/staged", "az://c/final")
    assert system.find("/c") == ["/c/final"] and system.cat_file("/c/final") == DATA
