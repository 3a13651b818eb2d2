"""Send the same bytes to the short way for ranges and to the application, and compare."""

import random
import re
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from helpers.routed import served, settings_of
from vsodpipe.io.files import write_bytes
from vsodpipe.service.jobs.hub import Hub
from vsodpipe.service.server import connections
from vsodpipe.service.server.app import create_app

TOKEN = b"a-token-for-the-tests"
BODY = bytes(range(251)) * 4
_METHODS = (b"GET", b"HEAD", b"get", b"POST", b" GET")
_TARGETS = (
    *(b"/data/a%20b/0", b"/datasets/a%20b/0", b"/data/a%20b%2F0", b"/data/%61%20b/0"),
    *(b"/data/a%20b/0?x=1", b"/data/a%20b/0#x", b"/data/a%20b/0/", b"/data//a%20b/0"),
    *(b"/data/a%20b/../a%20b/0", b"/data/a%2520b/0", b"/data/a b/0", b"/data/a%20b", b"/data/"),
    *(b"/data/empty", b"/data/gone", b"/data/outside", b"/data/%00", b"/data/%ff", b"/data/%"),
    *(b"/data/.set-aside/0", b"/data/%2eset-aside/0", b"/data/../secret", b"/data/caf%C3%A9"),
    *(b"/data/a%20b/0%0a", b"/data/line%0abreak", b"/data/a%20b%5C0", b"/data/a%20b/0;x"),
)
_VERSIONS = (b"HTTP/1.1", b"HTTP/1.0", b"HTTP/1.2", b"http/1.1")
_NUMBERS = (0, 1, 7, len(BODY) - 1, len(BODY), 10**17, 10**19)
_RANGES = (
    *(b"Range: bytes=%d-%d", b"range: bytes=00%d-0%d", b"RANGE:bytes=%d-%d"),
    *(b"Range: bytes=%d-%d ", b"Range: items=%d-%d", b"Range: bytes=%d - %d"),
)
_HOSTS = (b"Host: localhost", b"Host: a b", b"Host:", b"Host: a\r\nHost: b", b"Accept: */*")
_SECRETS = (b"Bearer " + TOKEN, b"bearer  " + TOKEN + b" ", b"Bearer wrong", b"Basic " + TOKEN, b"")
_EXTRAS = (
    *(b"Accept: */*", b"Connection: close", b"Connection: keep-alive", b"Accept-Encoding: gzip"),
    *(b"Range: bytes=2-3", b"If-None-Match: *", b'If-Range: "x"', b"Content-Length: 0"),
    *(b"Content-Length: x", b"Transfer-Encoding: x", b" folded", b"No colon", b"A : b", b"A: \0"),
    *(b"A: \xe9", b"A: b\nC: d", b": b", b"Authorization: Bearer wrong", b"Cookie: vsodpipe=x"),
    *(b"Origin: http://other.example", b"Connection: upgrade", b"A_b: c"),
)


def generate_request(chance: random.Random) -> bytes:
    """Return a request for a range, of which a few parts are unusual."""

    def choose(values: tuple[bytes, ...]) -> bytes:
        return chance.choice(values) if chance.random() < 0.2 else values[0]

    bounds = sorted(chance.choices(_NUMBERS, k=2), reverse=chance.random() < 0.1)
    headers = [
        choose(_HOSTS),
        choose(_RANGES) % tuple(bounds),
        b"Authorization: " + choose(_SECRETS),
        *chance.sample(_EXTRAS, chance.choice((0, 0, 1, 2))),
    ]
    chance.shuffle(headers)
    target = chance.choice((_TARGETS[0], chance.choice(_TARGETS)))
    return b"\r\n".join(
        [b" ".join((choose(_METHODS), target, choose(_VERSIONS))), *headers, b"\r\n"]
    )


@contextmanager
def serve_both_ways(folder: Path) -> Iterator[Callable[[bytes], int]]:
    """Yield a function that asserts equal answers to a whole request, and returns their status."""
    settings = settings_of(folder, token=TOKEN.decode())
    for name in ("a b/0", ".set-aside/0", "../secret", "café", "line\nbreak"):
        write_bytes(settings.data / name, BODY)
    write_bytes(settings.data / "empty", b"")
    (settings.data / "outside").symlink_to(folder / "secret")
    app = create_app(settings, Hub())
    with ExitStack() as stack:
        urls = [
            stack.enter_context(served(app, http=protocol, lifespan="off", ws="none"))
            for protocol in (
                connections.choose_protocol(app, settings),
                connections.LimitedHttpProtocol,
            )
        ]

        def compare(request: bytes) -> int:
            short, usual = (_ask(url, request) for url in urls)
            assert short == usual, f"{request!r}: {short!r:.99} instead of {usual!r:.99}"
            return usual[0]

        yield compare


def _ask(url: str, request: bytes) -> tuple[int, bytes, bytes]:
    """Return status, Content-Range and body. The status is 0 if the connection is just closed."""
    address = "127.0.0.1", int(url.rpartition(":")[2])
    with socket.create_connection(address, 120) as connection, connection.makefile("rb") as stream:
        head = b""
        with suppress(ConnectionError):
            connection.sendall(request)
            while (line := stream.readline()).strip():
                head += line
        headers = dict(re.findall(rb"([a-z-]+): (.*)\r", head.lower()))
        status = int(head[9:12] or 0)
        is_one_file = status in (200, 206) and b"multipart" not in head  # its boundary is random
        has_body = is_one_file and request.lstrip().startswith(b"GET")
        body = stream.read(int(headers.get(b"content-length", 0))) if has_body else b""
        return status, headers.get(b"content-range", b""), body
