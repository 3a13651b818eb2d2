"""Single HTTP requests on the session of fsspec, whose own methods drop status and headers."""

import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote

from fsspec.asyn import sync

from vsodpipe.io.remote import local_tokens

CONNECT_SECONDS = 30
"""Longest wait for a connection."""
SILENCE_SECONDS = 60
"""Longest wait for the next bytes of an answer; a whole download may take any time."""

_CONTENT_RANGE = re.compile(r"bytes (\d+)-(\d+)/(\d+|\*)")
_ILLEGAL = re.compile(r"%(?![0-9A-Fa-f]{2})|[^A-Za-z0-9%._~!$&'()*+,;=:@/?\[\]-]+")
"""What the path and the query of a URL must not contain."""

_cache_key: ContextVar[str | None] = ContextVar("cache_key", default=None)
"""The `key` of the enclosing `bypass_caches`. fsspec runs a request in its caller's context."""


@dataclass(frozen=True)
class HttpAnswer:
    """What the headers of an answer say about the file."""

    size: int | None
    version: str
    is_part: bool
    """Whether the body is the range that was requested, rather than the whole file."""


@contextmanager
def bypass_caches(key: str = "") -> Iterator[None]:
    """Let the block's requests say `no-cache`, so that an HTTP cache checks its copy first.

    nginx and most CDNs ignore that header. A `key` gets past them too, as the query of every URL
    that has none of its own. A block without a key keeps that of the block around it.
    """
    token = _cache_key.set(key or _cache_key.get() or "")
    try:
        yield
    finally:
        _cache_key.reset(token)


async def create_session(use_proxy: bool, **options: Any) -> Any:
    """Return an aiohttp session; with `use_proxy`, one that obeys HTTPS_PROXY and the like.

    It sends URLs as they are given, also those of redirects: a signature covers the escaped text.
    """
    import aiohttp

    class EscapedRequest(aiohttp.ClientRequest):
        def __init__(self, method: str, url: Any, **arguments: Any) -> None:
            url = _escape_illegal(url)
            key = _cache_key.get()
            if key and not url.raw_query_string:  # any other query may be signed
                url = url.with_query(fresh=key)
            super().__init__(method, url, **arguments)
            if key is not None:
                self.headers["Cache-Control"] = "no-cache"
            # for each request, as a server may stop or start while a session lasts
            if token := local_tokens.find_token(str(url)):
                self.headers["Authorization"] = f"Bearer {token}"

    timeout = aiohttp.ClientTimeout(sock_connect=CONNECT_SECONDS, sock_read=SILENCE_SECONDS)
    defaults: dict[str, Any] = {
        "timeout": timeout,
        "trust_env": use_proxy,
        "requote_redirect_url": False,
        "request_class": EscapedRequest,
    }
    return aiohttp.ClientSession(**(defaults | options))


def _escape_illegal(url: Any) -> Any:
    """Return a `yarl.URL` with only that changed which cannot be sent, such as a blank."""
    from yarl import URL

    normalised = URL(str(url))  # with the host in ASCII, and `..` resolved
    has_dots = not {".", ".."}.isdisjoint(url.raw_path.split("/"))
    path = normalised.raw_path if has_dots else url.raw_path
    path, query = (
        _ILLEGAL.sub(lambda match: quote(match[0], errors="surrogateescape"), part)
        for part in (path, url.raw_query_string)
    )
    authority = normalised.raw_authority
    return URL.build(
        scheme=url.scheme, authority=authority, path=path, query_string=query, encoded=True
    )


def request_headers(system: Any, url: str) -> HttpAnswer:
    """Return size and version of a file. Raises the errors of aiohttp."""
    import aiohttp

    if "?" not in url:  # a signature is valid for GET only
        try:
            answer: HttpAnswer = sync(system.loop, _request, system, "HEAD", url, None, None, None)
            if answer.size:
                return answer
        except aiohttp.ClientResponseError:
            pass  # not every server knows HEAD, so GET decides
    return request_body(system, url, None, (0, 1))


def request_body(
    system: Any,
    url: str,
    write: Callable[[bytes], object] | None,
    span: tuple[int, int] | None = None,
    max_bytes: int | None = None,
) -> HttpAnswer:
    """Pass a file, or the bytes from `span[0]` up to `span[1]`, to `write`, piece by piece.

    Nothing is passed if the server sends more than the `span`, and little more than `max_bytes`.
    Raises the errors of aiohttp, and ConnectionError for an incomplete answer.
    """
    answer: HttpAnswer = sync(system.loop, _request, system, "GET", url, write, span, max_bytes)
    return answer


async def _request(
    system: Any,
    method: str,
    url: str,
    write: Callable[[bytes], object] | None,
    span: tuple[int, int] | None,
    max_bytes: int | None,
) -> HttpAnswer:
    options = {"allow_redirects": True, **system.kwargs}
    # compressed, a file has another size and ETag
    headers = {**options.pop("headers", {}), "Accept-Encoding": "identity"}
    if span is not None:
        headers["Range"] = f"bytes={span[0]}-{span[1] - 1}"
    session = await system.set_session()
    async with session.request(method, system.encode_url(url), headers=headers, **options) as reply:
        if reply.status == 416 and span is not None:  # the file ends before the range
            size = reply.headers.get("Content-Range", "").rpartition("/")[2]
            return HttpAnswer(int(size) if size.isdecimal() else span[0], "", True)
        reply.raise_for_status()
        size, length = _parse_sizes(reply.status, reply.headers)
        version = reply.headers.get("ETag") or reply.headers.get("Last-Modified", "")
        is_part = reply.status == 206 or (span is not None and span == (0, size))
        answer = HttpAnswer(size, version, is_part)
        if write is None or (span is not None and not is_part):
            return answer
        received = 0
        async for piece in reply.content.iter_any():
            write(piece)
            received += len(piece)
            if max_bytes is not None and received >= max_bytes:
                return answer
        if length is not None and received != length:
            raise ConnectionError(f"got {received} of {length} bytes")
        return answer


def _parse_sizes(status: int, headers: Mapping[str, str]) -> tuple[int | None, int | None]:
    """Return the sizes of the file and of the body in bytes, None if the server does not tell."""
    if status == 206:
        part = _CONTENT_RANGE.fullmatch(headers.get("Content-Range", ""))
        if part is None:
            return None, None
        return None if part[3] == "*" else int(part[3]), int(part[2]) + 1 - int(part[1])
    length = headers.get("Content-Length", "")
    is_plain = headers.get("Content-Encoding", "") in ("", "identity")
    size = int(length) if is_plain and length.isdecimal() else None
    return size, size
