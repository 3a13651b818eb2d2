"""What happens to a connection beside uvicorn's work: limits, and lending it for a stream.

uvicorn waits forever for the headers of a request, and accepts them at any size.
"""

import asyncio
import logging
import os
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

from uvicorn.protocols.http.auto import AutoHTTPProtocol

from vsodpipe.service.data.files import ServedFolder, list_data_urls
from vsodpipe.service.server.guard import Guard
from vsodpipe.service.server.ranges import IS_AVAILABLE, RangeServer
from vsodpipe.service.server.settings import Settings

LOG = logging.getLogger("vsodpipe.service")
HEAD_BYTES = 64 * 2**10
"""Limit of bytes besides request bodies: headers, and the framing of chunks."""
WASTE_BYTES = 16 * 2**20
"""Limit of body bytes that are discarded after the response was sent."""
HEAD_SECONDS = 20.0
"""Connections without a request at two consecutive checks, at this interval, are closed."""
STREAM_THREADS = 256
"""Connections that threads serve at once; the application answers the ranges of further ones."""


class LimitedHttpProtocol(AutoHTTPProtocol):  # type: ignore[misc, valid-type]
    """uvicorn's HTTP protocol with these limits."""

    def connection_made(self, transport: asyncio.Transport) -> None:
        """Start checking the connection."""
        super().connection_made(transport)
        self._head = self._body = 0
        self._seen: Any = self  # differs from any request and from None
        self._close_if_idle()

    def connection_lost(self, exc: Exception | None) -> None:
        """Stop checking."""
        self._timer.cancel()
        super().connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        """Handle data, and close the connection if it exceeds the limits."""
        request = self.cycle
        buffered = len(request.body) if request else 0
        super().data_received(data)
        if self.cycle is not request:  # the headers are complete
            self._head = self._body = 0
            return
        grown = len(request.body) - buffered if request else 0
        self._head += len(data) - grown
        self._body += grown
        # small chunks have much framing; after a response, only the next headers count
        answered = request is not None and request.response_complete
        waste = answered and self.scope is request.scope
        if self._head > (WASTE_BYTES if waste else HEAD_BYTES + self._body):
            self.transport.close()

    def _is_waiting(self) -> bool:
        return self.cycle is None or bool(self.cycle.response_complete)

    def _close_if_idle(self) -> None:
        waits = self._is_waiting()
        if waits and self.cycle is self._seen:
            self.transport.close()
        self._seen = self.cycle if waits else self
        self._timer = self.loop.call_later(HEAD_SECONDS, self._close_if_idle)


def choose_protocol(guard: Guard, settings: Settings) -> type[asyncio.Protocol]:
    """Return a `LimitedHttpProtocol` that leaves streams to threads, if this system can."""
    # Without this private method, uvicorn's timer would close a lent connection.
    if not (IS_AVAILABLE and hasattr(LimitedHttpProtocol, "_unset_keepalive_if_required")):
        return LimitedHttpProtocol
    urls = [url for url, is_separate in list_data_urls(settings).items() if is_separate]
    ranges = RangeServer(ServedFolder(settings.data), urls, guard)
    threads = ThreadPoolExecutor(STREAM_THREADS, "ranges")
    free_threads = threading.Semaphore(STREAM_THREADS)

    class StreamingProtocol(LimitedHttpProtocol):
        _lent: socket.socket | None = None
        """A second descriptor of the connection, while a thread answers its requests."""

        def data_received(self, data: bytes) -> None:
            is_range = ranges.may_answer(data) and self._is_between_requests()
            if not (is_range and self._lend_connection(data)):
                super().data_received(data)

        def connection_lost(self, exc: Exception | None) -> None:
            if self._lent is not None:  # the server stops, so wake the thread
                with suppress(OSError):
                    self._lent.shutdown(socket.SHUT_RDWR)
            super().connection_lost(exc)

        def _is_waiting(self) -> bool:
            return self._lent is None and super()._is_waiting()

        def _is_between_requests(self) -> bool:
            is_answered = self._is_waiting() and not (self.cycle and self.cycle.more_body)
            return is_answered and not self._head and not self.transport.get_write_buffer_size()

        def _lend_connection(self, data: bytes) -> bool:
            """Pass the connection and its request to a thread; return False if there is none."""
            if not free_threads.acquire(blocking=False):
                return False
            try:
                self._lent = socket.socket(fileno=os.dup(self._get_descriptor()))
            except OSError:  # too many open files
                free_threads.release()
                return False
            self._lent.setblocking(False)
            self._unset_keepalive_if_required()
            self.transport.pause_reading()
            threads.submit(self._answer_in_thread, self._lent, data)
            return True

        def _get_descriptor(self) -> int:
            return int(self.transport.get_extra_info("socket").fileno())

        def _answer_in_thread(self, connection: socket.socket, data: bytes) -> None:
            rest = None
            try:
                rest = ranges.answer_requests(connection, data, self._format_date)
            except Exception:
                LOG.exception("ranges")
            finally:
                free_threads.release()
            try:
                self.loop.call_soon_threadsafe(self._take_back, connection, rest)
            except RuntimeError:  # the server has ended
                connection.close()

        def _format_date(self) -> bytes:
            return b"".join([b"%b: %b\r\n" % pair for pair in self.server_state.default_headers])

        def _take_back(self, connection: socket.socket, rest: bytes | None) -> None:
            self._lent = None
            self._seen = self  # it has not been idle
            connection.close()
            if rest is None or self.transport.is_closing():
                self.transport.close()
                return
            self.transport.resume_reading()
            if rest:
                super().data_received(rest)

    return StreamingProtocol
