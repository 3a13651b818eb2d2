"""The short way for ranges answers as the application does, and blocks nobody."""

import errno
import http.client
import os
import random
import socket
import threading
from contextlib import closing
from importlib.util import find_spec

import pytest

from fuzz.http_requests import generate_request, serve_both_ways
from helpers.routed import served, settings_of
from vsodpipe.io.files import write_bytes
from vsodpipe.service.jobs.hub import Hub
from vsodpipe.service.server import connections, ranges
from vsodpipe.service.server.app import create_app

pytestmark = pytest.mark.skipif(not ranges.IS_AVAILABLE, reason="this system has no sendfile")
TOKEN = "a-token-for-the-tests"
BODY = bytes(range(251)) * 40_000


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    settings = settings_of(tmp_path_factory.mktemp("ranges"), token=TOKEN)
    app = create_app(settings, Hub())
    with served(app, http=connections.choose_protocol(app, settings)) as url:
        yield url.removeprefix("http://"), settings.data, app.meters


@pytest.fixture
def data(running):
    write_bytes(running[1] / "a b.zarr/c/0", BODY)
    return running[1]


@pytest.fixture
def get(running):
    """Ask for a range on one connection, and return status, headers and body."""
    with closing(http.client.HTTPConnection(running[0], timeout=60)) as connection:

        def ask(span, path="/data/a%20b.zarr/c/0", token=TOKEN, **headers):
            headers |= {"Authorization": f"Bearer {token}", "Range": f"bytes={span}"}
            connection.request("GET", path, headers=headers)
            answer = connection.getresponse()
            names = {name.lower(): value for name, value in answer.getheaders()}
            return answer.status, names | {"date": "date" in names}, answer.read()

        yield ask


def test_both_ways_give_the_same_answer(running, data, get, monkeypatch):
    sent_files = []
    sendfile = os.sendfile
    monkeypatch.setattr(os, "sendfile", lambda *a: sent_files.append(a) or sendfile(*a))
    for first, last in ((0, 0), (7, 300), (5, 9_000_000), (len(BODY) - 3, len(BODY) + 9)):
        short = get(f"{first}-{last}")
        assert sent_files and (short[0], short[2]) == (206, BODY[first : last + 1])
        sent_files.clear()
        assert get(f"{first}-{last}", **{"If-Range": short[1]["etag"]}) == short
        assert not sent_files
    assert get("1-2", "/datasets/a%20b.zarr/c/0")[2] == BODY[1:3]
    assert get(f"{len(BODY)}-{len(BODY) + 1}")[0] == 416
    assert get("1-2", token="wrong")[0] == 401


@pytest.mark.parametrize("host_count", [0, 1, 2])
def test_only_a_request_with_one_host_takes_the_short_way(running, data, monkeypatch, host_count):
    sent_files = []
    sendfile = os.sendfile
    monkeypatch.setattr(os, "sendfile", lambda *a: sent_files.append(a) or sendfile(*a))
    head = "Host: a\r\n" * host_count + f"Authorization: Bearer {TOKEN}\r\nRange: bytes=0-9\r\n"
    with socket.create_connection(running[0].split(":")) as connection:
        request = f"GET /data/a%20b.zarr/c/0 HTTP/1.1\r\n{head}Connection: close\r\n\r\n"
        connection.sendall(request.encode())
        with connection.makefile("rb") as stream:
            assert stream.read().startswith(b"HTTP/1.1")
    assert bool(sent_files) == (host_count == 1)


def test_metrics_count_the_ranges(running, data, get):
    def read_counts():
        with socket.create_connection(running[0].split(":")) as connection:
            head = f"Host: a\r\nAuthorization: Bearer {TOKEN}\r\nRange: bytes=0-9\r\n\r\n"
            connection.sendall(f"GET /data/a%20b.zarr/c/0 HTTP/1.0\r\n{head}".encode())
            with connection.makefile("rb") as stream:  # it is closed once the range is counted
                assert stream.read().endswith(b"\r\n\r\n" + BODY[:10])
        return running[2].responses[206], running[2].sent

    responses, sent = read_counts()
    assert read_counts() == (responses + 1, sent + 10)


def test_the_rules_for_paths_follow_a_replaced_file(data, get, tmp_path):
    file = data / "a b.zarr/c/0"
    etag = get("0-3")[1]["etag"]
    write_bytes(file, b"new bytes")
    _, headers, body = get("0-3")
    assert body == b"new " and headers["etag"] != etag
    write_bytes(data / ".service/secret", b"secret")
    (tmp_path / "secret").write_bytes(b"secret")
    for secret in (data / ".service/secret", tmp_path / "secret"):
        file.unlink()
        file.symlink_to(secret)
        assert get("0-3")[0] == 404
    for path in (
        ".service/secret",
        "%2eservice/secret",
        "a/../.service/secret",
        "%00",
        "a%20b.zarr",
    ):
        assert get("0-3", f"/data/{path}")[0] == 404, path


def test_a_slow_disk_blocks_no_other_request(running, data, get, monkeypatch):
    write_bytes(data / "slow", b"slow")
    is_waiting, may_go_on = threading.Event(), threading.Event()
    open_file = os.open

    def open_slowly(path, *more, **options):
        if str(path).endswith("slow"):
            is_waiting.set()
            may_go_on.wait(120)
        return open_file(path, *more, **options)

    monkeypatch.setattr(os, "open", open_slowly)
    with closing(http.client.HTTPConnection(running[0], timeout=60)) as stuck:
        headers = {"Authorization": f"Bearer {TOKEN}", "Range": "bytes=1-2"}
        stuck.request("GET", "/data/slow", headers=headers)
        try:
            assert is_waiting.wait(60)
            assert get("4-5")[2] == BODY[4:6] and get("0-1", "/healthz")[0] == 200
        finally:
            may_go_on.set()
        assert stuck.getresponse().read() == b"lo"


@pytest.mark.parametrize("count", [60, pytest.param(3000, marks=pytest.mark.slow)])
def test_generated_requests_get_the_answers_of_the_application(tmp_path, count):
    chance = random.Random(count)
    with serve_both_ways(tmp_path) as compare:
        statuses = {compare(generate_request(chance)) for _ in range(count)}
    assert statuses >= {206, 400, 401, 404, 416}


def test_a_range_arrives_where_sendfile_fails(data, get, monkeypatch):
    def refuse(*_):
        raise OSError(errno.EINVAL, "Invalid argument")

    monkeypatch.setattr(os, "sendfile", refuse)
    assert get("5-9000000")[::2] == (206, BODY[5:9_000_001])


def test_the_application_answers_if_uvicorn_lacks_its_private_method(tmp_path, monkeypatch):
    settings = settings_of(tmp_path)
    monkeypatch.delattr(connections.AutoHTTPProtocol, "_unset_keepalive_if_required")
    assert connections.choose_protocol(None, settings) is connections.LimitedHttpProtocol


def test_the_tests_have_the_parser_and_the_loop_of_users():
    assert "httptools" in connections.AutoHTTPProtocol.__module__ and find_spec("uvloop")
