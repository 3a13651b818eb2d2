"""Closing connections that keep the server waiting.

uvicorn waits forever for the headers of a request, and accepts them at any size.
"""

import asyncio
from typing import Any

from uvicorn.protocols.http.auto import AutoHTTPProtocol

HEAD_BYTES = 64 * 2**10
"""Limit of bytes besides request bodies: headers, and the framing of chunks."""
WASTE_BYTES = 16 * 2**20
"""Limit of body bytes that are discarded after the response was sent."""
HEAD_SECONDS = 20.0
"""Connections without a request at two consecutive checks, at this interval, are closed."""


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

    def _close_if_idle(self) -> None:
        waits = self.cycle is None or self.cycle.response_complete
        if waits and self.cycle is self._seen:
            self.transport.close()
        self._seen = self.cycle if waits else self
        self._timer = self.loop.call_later(HEAD_SECONDS, self._close_if_idle)
