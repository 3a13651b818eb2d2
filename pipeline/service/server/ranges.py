"""The short way for a stream, which asks for thousands of byte ranges of a store.

Through the application, a range costs ten times what it costs a web server. So a connection that
asks for one is lent to a thread, which answers with `sendfile` until another kind of request comes.
Only that thread waits for the disk. It sends no errors: the application answers whatever it does
not recognise, or may not serve.
"""

import os
import re
import select
import socket
import stat
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import NamedTuple
from urllib.parse import unquote

from vsodpipe.runtime.stamps import Stamp
from vsodpipe.service.data.files import ServedFolder, describe_file
from vsodpipe.service.server.guard import SECURITY_HEADERS, Guard

IS_AVAILABLE = hasattr(os, "sendfile") and hasattr(select, "poll")
IDLE_MS = 1000
"""Time without a request after which a thread gives its connection back."""
STALL_MS = 60_000
"""Time after which a client that reads nothing of a response is disconnected."""
KNOWN_FILES = 4096
"""Files for which the rules for paths are not applied again, while they stay the same."""
_HEAD_BYTES = 16 * 2**10
_READ_BYTES = 2**19
_MORE = getattr(socket, "MSG_MORE", 0)
_REQUEST = re.compile(
    rb"GET (?P<target>/[!$->@-~]+) HTTP/1\.(?P<minor>[01])\r\n"  # without a query
    rb"(?P<before>(?:[^\r\n]+\r\n)*?)"
    rb"(?i:range): bytes=(?P<first>[0-9]{1,18})-(?P<last>[0-9]{1,18})\r\n"
    rb"(?P<after>(?:[^\r\n]+\r\n)*)\r\n"
)
_HEADER = re.compile(rb"([A-Za-z0-9-]+):[ \t]*([\t -~]*?)[ \t]*")
_SPECIAL_HEADERS = (
    b"if-",
    b"range",
    b"content-length",
    b"transfer-encoding",
    b"expect",
    b"upgrade",
)
"""The starts of the headers that leave a request to the application."""


class _File(NamedTuple):
    """A file that may be served."""

    path: str
    stamp: Stamp
    headers: bytes


class _Client(NamedTuple):
    """The headers that a client repeats in each request, once the guard has admitted them."""

    headers: bytes
    closes: bool


class RangeServer:
    """Answers requests for one range of a file in the data root, which is served at `prefixes`."""

    def __init__(self, folder: ServedFolder, prefixes: Sequence[str], guard: Guard) -> None:
        self._folder = folder
        self._prefixes = [f"{prefix}/" for prefix in prefixes]
        self._starts = tuple(f"GET {prefix}".encode() for prefix in self._prefixes)
        self._guard = guard
        self._files: dict[bytes, _File] = {}

    def may_answer(self, data: bytes) -> bool:
        """Return whether `data` is one whole request for a range. This never waits."""
        is_short = len(data) <= _HEAD_BYTES
        return is_short and data.startswith(self._starts) and bool(_REQUEST.fullmatch(data))

    def answer_requests(
        self, connection: socket.socket, data: bytes, format_date: Callable[[], bytes]
    ) -> bytes | None:
        """Answer the request `data`, and further ones on a `connection` that does not block.

        Returns:
            The received bytes that are left to the application, or None to close the connection.
        """
        waiter = select.poll()
        waiter.register(connection, select.POLLIN)
        client = None
        try:
            while request := _REQUEST.fullmatch(data):
                headers = request["before"] + request["after"]
                if client is None or client.headers != headers:
                    client = self._admit(headers)
                if client is None or not self._guard.has_room():
                    break
                closes = client.closes or request["minor"] == b"0"
                more_headers = format_date() + (b"connection: close\r\n" if closes else b"")
                if not self._send_range(connection, request, more_headers):
                    break
                if closes:
                    return None
                if not waiter.poll(IDLE_MS):
                    return b""
                if not (data := connection.recv(_HEAD_BYTES)):
                    return None
        except OSError:  # the client is gone, or the file ends within the response
            return None
        return data

    def _admit(self, lines: bytes) -> _Client | None:
        headers = []
        for line in lines.split(b"\r\n")[:-1]:
            header = _HEADER.fullmatch(line)
            if header is None or header[1].lower().startswith(_SPECIAL_HEADERS):
                return None
            headers.append((header[1].lower(), header[2]))
        # HTTP/1.1 demands one Host, and the version of uvicorn decides whether that is enforced.
        if [name for name, _ in headers].count(b"host") != 1:
            return None
        if not self._guard.admits_reader(headers):
            return None
        closes = any(name == b"connection" and b"close" in value.lower() for name, value in headers)
        return _Client(lines, closes)

    def _send_range(
        self, connection: socket.socket, request: re.Match[bytes], more_headers: bytes
    ) -> bool:
        """Send the response; return False, having sent nothing, if the application has to."""
        status_code, sent = 0, 0
        descriptor = None
        self._guard.meters.begin_request()
        try:
            if (opened := self._open_file(request["target"])) is None:
                return False
            descriptor, file, size = opened
            first, last = int(request["first"]), min(int(request["last"]), size - 1)
            if first > last:
                return False
            status_code, count = 206, last + 1 - first
            head = b"HTTP/1.1 206 Partial Content\r\n%b%bcontent-range: bytes %d-%d/%d\r\n" % (
                *(more_headers, file.headers),
                *(first, last, size),
            )
            head += b"content-length: %d\r\n\r\n" % count
            while head:
                head = head[_write(connection, connection.send, head, _MORE) :]
            while sent < count:
                span = (first + sent, count - sent)
                sent += _write(connection, _send_part, connection, descriptor, *span)
            return True
        finally:
            self._guard.meters.end_request(status=status_code or None, sent=sent)
            if descriptor is not None:
                os.close(descriptor)

    def _open_file(self, target: bytes) -> tuple[int, _File, int] | None:
        """Return a descriptor, the file and its size; None if it is not served this way."""
        for file in self._iterate_candidates(target):
            try:
                descriptor = os.open(file.path, os.O_RDONLY | os.O_NONBLOCK)
            except OSError:
                continue
            try:
                status = os.fstat(descriptor)
            except OSError:  # as on NFS, when the file has been replaced
                status = None
            if status is not None and Stamp.from_status(status) == file.stamp:
                return descriptor, file, status.st_size
            os.close(descriptor)
        return None

    def _iterate_candidates(self, target: bytes) -> Iterator[_File]:
        """Yield the file that `target` has named before, and then the one that it names now."""
        if known := self._files.get(target):
            yield known
        url = unquote(target.decode())
        path = next((url.removeprefix(p) for p in self._prefixes if url.startswith(p)), "")
        # Hidden files are served only during an update, so their rules are applied each time.
        if any(part[:1] in ("", ".") for part in path.split("/")):
            return
        if "\n" in path:  # which no route of the application matches
            return
        real_path, status = self._folder.lookup_path(path)
        if status is None or not stat.S_ISREG(status.st_mode):
            return
        headers = {**SECURITY_HEADERS, **describe_file(real_path, status)}
        if len(self._files) >= KNOWN_FILES:
            self._files.clear()
        # It is opened by its own path, since a link may lead elsewhere by then.
        file = _File(self._folder.locate(path), Stamp.from_status(status), _format_headers(headers))
        self._files[target] = file
        yield file


def _format_headers(headers: Mapping[str, str]) -> bytes:
    return "".join(f"{name}: {value}\r\n" for name, value in headers.items()).encode()


def _send_part(connection: socket.socket, descriptor: int, offset: int, count: int) -> int:
    """Send up to `count` bytes of a file, and return their number."""
    try:
        return os.sendfile(connection.fileno(), descriptor, offset, count)
    except BlockingIOError, ConnectionError:
        raise
    except OSError:  # some versions of GPFS and ZFS refuse `sendfile`
        return connection.send(os.pread(descriptor, min(count, _READ_BYTES), offset))


def _write(connection: socket.socket, write: Callable[..., int], *arguments: object) -> int:
    """Return `write(*arguments)` once the `connection` takes bytes. Raises OSError."""
    while True:
        try:
            count = write(*arguments)
        except BlockingIOError:
            waiter = select.poll()
            waiter.register(connection, select.POLLOUT)
            if not waiter.poll(STALL_MS):
                raise TimeoutError from None
            continue
        if not count:
            raise OSError("the file has become shorter")
        return count
