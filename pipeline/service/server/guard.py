"""Access control as ASGI middleware: tokens, origins, sizes, and concurrent requests.

Pages of other sites cannot access the service: they lack the token, changes require the same
origin, and no CORS headers are sent.

Starlette can limit the size of a body too, but answers with plain text. Clients would take that for
the refusal of a proxy.
"""

import asyncio
import hmac
import logging
import time
from urllib.parse import quote

from starlette.datastructures import MutableHeaders
from starlette.exceptions import HTTPException
from starlette.requests import HTTPConnection
from starlette.responses import JSONResponse, RedirectResponse, Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from vsodpipe.service.server.settings import Settings
from vsodpipe.service.server.telemetry import FOLLOWER, GUEST, REQUEST, Meters

LOG = logging.getLogger("vsodpipe.service")
PAGE_HEADER = "x-requested-with"
PUBLIC = ("/", "/login", "/logout", "/healthz", "/api/me")
"""Paths that need no token, besides the files of the page in /static/."""
BODY_SECONDS = 60.0
"""Time limit for receiving a request; for uploads, for the next bytes."""
SECURITY_HEADERS = {
    "content-security-policy": "default-src 'self'; img-src 'self' data: blob:; "
    "base-uri 'none'; form-action 'self'; frame-ancestors 'none'",
    "x-content-type-options": "nosniff",
    "referrer-policy": "no-referrer",
    "cross-origin-resource-policy": "same-origin",
}


def derive_session_cookie(token: str) -> tuple[str, str]:
    """Return name and value of the session cookie, from which the token cannot be derived.

    Servers on different ports of a host share their cookies, so each needs a name of its own.
    """
    digest = hmac.new(token.encode(), b"vsodpipe session", "sha256").hexdigest()
    return f"vsodpipe-{digest[:8]}", digest[8:]


def is_same_secret(given: str, expected: str) -> bool:
    """Compare two secrets in constant time."""
    return hmac.compare_digest(given.encode(), expected.encode())


def is_authenticated(request: HTTPConnection, settings: Settings) -> bool:
    """Return whether a request has the token or the session cookie."""
    kind, _, secret = request.headers.get("authorization", "").partition(" ")
    if kind.lower() == "bearer":
        return is_same_secret(secret.strip(), settings.token)
    name, value = derive_session_cookie(settings.token)
    return is_same_secret(request.cookies.get(name, ""), value)


class Guard:
    """The outermost layer of the application."""

    def __init__(self, app: ASGIApp, settings: Settings, meters: Meters) -> None:
        self._app = app
        self._settings = settings
        self.meters = meters

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        request = HTTPConnection(scope)
        category = FOLLOWER if scope["path"] == "/api/events" else REQUEST
        if not is_authenticated(request, self._settings):
            category = GUEST  # counted separately, as these must not block others
        exchange = _Exchange(scope, receive, send, self._settings)
        refusal = self._find_refusal(request, category, exchange.limit)
        self.meters.begin_request(category)
        try:
            if refusal is not None:
                await _build_refusal(request, *refusal)(scope, receive, exchange.send)
            else:
                await self._app(scope, exchange.receive, exchange.send)
        finally:
            self.meters.end_request(category, exchange.status, exchange.sent, exchange.received)
            exchange.log()

    def admits_reader(self, headers: list[tuple[bytes, bytes]]) -> bool:
        """Return whether a GET request with these headers may read the data root."""
        scope = {"type": "http", "method": "GET", "path": "/data/", "headers": headers}
        request = HTTPConnection(scope)
        category = REQUEST if is_authenticated(request, self._settings) else GUEST
        return self._find_refusal(request, category, limit=0) is None

    def has_room(self) -> bool:
        """Return whether another request with the token may be in flight."""
        return self.meters.in_flight[REQUEST] < self._settings.in_flight

    def _find_refusal(
        self, request: HTTPConnection, category: str, limit: int
    ) -> tuple[int, str] | None:
        settings = self._settings
        host = request.headers.get("host", "")
        path = request.scope["path"]  # not that of request.url, which depends on the Host header
        reads = request.scope["method"] in ("GET", "HEAD", "OPTIONS")
        if not reads and not _is_same_origin(request, host):
            return 403, "requests from pages of other sites are refused."
        if path not in PUBLIC and not path.startswith("/static/") and category == GUEST:
            return 401, "a token is required: Authorization: Bearer TOKEN (VSODPIPE_TOKEN)."
        length = request.headers.get("content-length", "0")
        if not length.isdecimal() or int(length) > limit:
            return 413, f"expected at most {limit} bytes."
        most = settings.followers if category == FOLLOWER else settings.in_flight
        if self.meters.in_flight[category] >= most:
            return 429, "too many requests. Try again in a moment."
        return None


def _build_refusal(request: HTTPConnection, status: int, reason: str) -> Response:
    """Return an error; a person who has followed a link signs in on the page, and comes back."""
    is_link = request.scope["method"] == "GET" and "text/html" in request.headers.get("accept", "")
    if status != 401 or not is_link:
        return build_error_response(status, reason)
    path = request.scope["path"]
    page = "./" + "../" * (path.count("/") - 1)  # relative, as a proxy may have a prefix
    return RedirectResponse(f"{page}#open={quote(path, errors='replace')}", 303)


def _is_same_origin(request: HTTPConnection, host: str) -> bool:
    """Return whether a request comes from our own page, or from no browser at all.

    A proxy may have replaced `host`, so a browser has two more ways to show that.
    """
    site = request.headers.get("sec-fetch-site", "none")  # which no page can set
    if site not in ("same-origin", "none"):
        return False
    origin = request.headers.get("origin")
    if origin is None or site == "same-origin" or origin.partition("://")[2] == host:
        return True
    # Over plain HTTP, browsers leave out Sec-Fetch-Site. They send a header of a page to another
    # origin only if its server allows that by CORS, which this one never does.
    return request.headers.get(PAGE_HEADER) == "vsodpipe"


class _Exchange:
    """Handles one request: limits its size and time, adds headers, and writes a log line."""

    def __init__(self, scope: Scope, receive: Receive, send: Send, settings: Settings) -> None:
        self._scope = scope
        self._receive = receive
        self._send = send
        self._is_upload = scope["method"] == "PATCH" and scope["path"].startswith("/api/uploads/")
        self.limit = settings.upload_bytes if self._is_upload else settings.body_bytes
        self.status = self.received = self.sent = 0
        self._is_body_complete = False
        self._started = time.monotonic()

    async def receive(self) -> Message:
        seconds_left = BODY_SECONDS - (0 if self._is_upload else time.monotonic() - self._started)
        try:
            async with asyncio.timeout(None if self._is_body_complete else seconds_left):
                message = await self._receive()
        except TimeoutError:
            raise HTTPException(408, "timeout while receiving the request.") from None
        self._is_body_complete = not message.get("more_body", False)
        self.received += len(message.get("body", b""))
        if self.received > self.limit:
            raise HTTPException(413, f"expected at most {self.limit} bytes.")
        return message

    async def send(self, message: Message) -> None:
        if message["type"] == "http.response.start":
            self.status = message["status"]
            headers = MutableHeaders(scope=message)
            for name, value in SECURITY_HEADERS.items():
                headers.setdefault(name, value)
        self.sent += len(message.get("body", b""))
        await self._send(message)

    def log(self) -> None:
        # A training asks for thousands of ranges, and each page for changes; /metrics counts them.
        if self.status == 206 or (self.status, self._scope["path"]) == (200, "/api/changes"):
            return
        client = self._scope.get("client")
        facts = {
            "method": self._scope["method"],
            "path": self._scope["path"],  # without the query, which may hold private data
            "status": self.status,
            "bytes": self.sent,
            "seconds": round(time.monotonic() - self._started, 4),
            "client": client[0] if client else None,
        }
        LOG.info("request", extra=facts)


def build_error_response(status: int, reason: str) -> JSONResponse:
    """Return an error response."""
    headers = {401: {"www-authenticate": "Bearer"}, 429: {"retry-after": "1"}}
    reason = reason.encode(errors="backslashreplace").decode()  # it may quote a request
    return JSONResponse({"error": reason}, status, headers=headers.get(status))
