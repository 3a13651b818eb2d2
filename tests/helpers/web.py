"""A web server on loopback, with the habits and the faults of real ones."""

import re
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import quote, unquote, urlsplit

DROP = "drop"
"""Closes the connection without an answer."""
SHORT = "short"
"""Sends half of the body."""


@dataclass
class WebServer:
    """Serves `folder`. The attributes may be changed while it runs."""

    folder: Path
    ranges: bool = True
    """Without, it sends whole files, as `python -m http.server` does."""
    lengths: bool = True
    etags: bool = True
    listings: bool = True
    fault: Callable[[BaseHTTPRequestHandler], int | str | None] = lambda _: None
    """Returns a status, DROP or SHORT for a request, or None to answer it."""
    url: str = ""
    requests: list[tuple[str, str | None]] = field(default_factory=list)
    """Path and range of each GET."""
    redirects: dict[str, str] = field(default_factory=dict)
    """The Location for a path."""
    headers: dict[str, str] = field(default_factory=dict)
    """Further headers of every answer."""
    cache: str = ""
    """A cache keeps files for ever. It obeys only the "header" no-cache, or only a new "query"."""
    cached: dict[str, tuple[bytes, str]] = field(default_factory=dict)
    """Its content and ETag by address."""
    misses: list[str] = field(default_factory=list)
    """The addresses for which it has read a file."""

    def read_file(self, path: Path, request: BaseHTTPRequestHandler) -> tuple[bytes, str]:
        address = request.path if self.cache == "query" else urlsplit(request.path).path
        is_checked = self.cache == "header" and request.headers.get("Cache-Control") == "no-cache"
        if address in self.cached and not is_checked:
            return self.cached[address]
        answer = path.read_bytes(), f'"{path.stat().st_ino}-{path.stat().st_mtime_ns}"'
        if self.cache:
            self.cached[address] = answer
            self.misses.append(address)
        return answer


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        site = self.server.site
        if self.command == "GET":
            site.requests.append((self.path, self.headers.get("Range")))
        fault = site.fault(self)
        path = site.folder / unquote(urlsplit(self.path).path).strip("/")
        self.close_connection = fault in (DROP, SHORT) or not site.lengths
        if fault == DROP:
            return
        if self.path in site.redirects:
            self._send(302, {"Location": site.redirects[self.path].encode().decode("latin-1")}, b"")
            return
        if isinstance(fault, int) or not (path.exists() if site.listings else path.is_file()):
            self._send(fault if isinstance(fault, int) else 404, {}, b"")
            return
        if path.is_dir():
            names = [quote(entry.name) + "/" * entry.is_dir() for entry in sorted(path.iterdir())]
            page = "".join(f'<a href="{name}">x</a>' for name in ["../", "?C=N", *names])
            self._send(200, {"Content-Type": "text/html"}, page.encode(), fault)
            return
        body, version = site.read_file(path, self)
        headers = {"ETag": version} if site.etags else {}
        span = site.ranges and re.fullmatch(r"bytes=(\d+)-(\d*)", self.headers.get("Range", ""))
        if not span:
            self._send(200, headers, body, fault)
        elif part := body[int(span[1]) : int(span[2] or len(body)) + 1]:
            headers["Content-Range"] = f"bytes {span[1]}-{int(span[1]) + len(part) - 1}/{len(body)}"
            self._send(206, headers, part, fault)
        else:
            self._send(416, {"Content-Range": f"bytes */{len(body)}"}, b"")

    do_HEAD = do_GET

    def _send(self, status, headers, body, fault=None):
        self.send_response(status)
        if self.server.site.lengths:
            self.send_header("Content-Length", str(len(body)))
        for name, value in (self.server.site.headers | headers).items():
            self.send_header(name, value)
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(body[: len(body) // 2] if fault == SHORT else body)

    def log_message(self, *_):
        pass


class _Server(ThreadingHTTPServer):
    request_queue_size = 128
    """A connection that finds the queue full waits a second, and readers open many at once."""


@contextmanager
def serve_site(folder: Path, **habits) -> Iterator[WebServer]:
    """Serve `folder` during the block; `habits` are attributes of the WebServer."""
    with _Server(("127.0.0.1", 0), _Handler) as server:
        server.site = WebServer(folder, url=f"http://127.0.0.1:{server.server_port}", **habits)
        server.handle_error = lambda *_: None  # clients hang up on answers that they do not need
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield server.site
        finally:
            server.shutdown()
            thread.join()
