"""Downloads of single files: complete and checked, or not there, and never waiting for ever."""

import hashlib
import socket
import ssl
import threading
from urllib.error import URLError

import pytest

from helpers.web import SHORT, serve_site
from vsodpipe.runtime import connections, downloads
from vsodpipe.runtime.downloads import DownloadError

DATA = bytes(range(256)) * 1000
PREFIX = hashlib.sha256(DATA).hexdigest()[:8]


@pytest.fixture
def site(tmp_path, monkeypatch):
    monkeypatch.setattr(downloads, "PAUSE_SECONDS", 0)
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    (tmp_path / "a.pth").write_bytes(DATA)
    (tmp_path / "cache").mkdir()
    with serve_site(tmp_path) as server:
        yield server


def download(site, prefix=PREFIX):
    file = site.folder / "cache" / "a.pth"

    def attempt(_):
        downloads.download_file(f"{site.url}/a.pth", file, prefix)

    downloads.retry_download(attempt, site.url, file.parent, "TORCH_HOME")
    return file.read_bytes()


def test_a_dropped_download_is_repeated(site):
    site.fault = lambda _: SHORT if len(site.requests) == 1 else None
    assert download(site) == DATA and len(site.requests) == 2


def test_a_wrong_checksum_leaves_nothing(site):
    with pytest.raises(DownloadError, match="wrong SHA-256"):
        download(site, "0000")
    assert not list((site.folder / "cache").iterdir())


def test_a_download_that_stalls_ends(site, monkeypatch):
    over = threading.Event()

    def stall(handler):
        handler.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\nbegun")
        over.wait(60)

    site.fault = stall
    monkeypatch.setattr(downloads, "SILENCE_SECONDS", 0.1)
    with pytest.raises(DownloadError, match=r"too slow.*3 attempts"):
        download(site)
    over.set()
    assert not list((site.folder / "cache").iterdir())


def test_an_untrusted_certificate_is_not_taken_for_being_offline(tmp_path):
    error = URLError(ssl.SSLCertVerificationError("self-signed certificate in chain"))
    failure = downloads.diagnose_failure(error, "https://host", tmp_path, "TORCH_HOME")
    assert "certificate of https://host is not trusted" in str(failure)
    assert "SSL_CERT_FILE" in failure.remedy and failure.attempts == 1


def test_silent_addresses_of_ipv6_leave_time_for_ipv4(site, monkeypatch):
    port = int(site.url.rpartition(":")[2])
    addresses = 8 * [(socket.AF_INET6, ("::1", port))] + [(socket.AF_INET, ("127.0.0.1", port))]
    connect = connections._connect_address
    waits = []

    def connect_ipv4(family, address, timeout):
        if family == socket.AF_INET6:
            waits.append(timeout)
            raise TimeoutError
        return connect(family, address, timeout)

    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: addresses)
    monkeypatch.setattr(connections, "_connect_address", connect_ipv4)
    assert download(site) == DATA and 0 < sum(waits) < downloads.SILENCE_SECONDS / 2
