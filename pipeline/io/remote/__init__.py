"""Files at URLs, through fsspec. `url_listing` finds them, and `seekable_file` seeks in them.

Every request is repeated while the server is unavailable. All functions raise MissingFileError if
there is no such file, RefusedError if the server refuses, and RemoteError if it stays unavailable.

Read this file first.
"""

import glob
import io
import os
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from typing import Any, BinaryIO
from urllib.parse import urlsplit

import fsspec

from vsodpipe.errors import (
    DataError,
    MissingFileError,
    RefusedError,
    RemoteError,
    UsageError,
    unwritable,
)
from vsodpipe.io.remote import http_requests
from vsodpipe.io.remote.http_requests import bypass_caches as bypass_caches
from vsodpipe.io.remote.retries import is_occupied, is_past_end, is_unsupported, retry
from vsodpipe.runtime import environment

STORE_SCHEME = "vsodpipe-store"
"""Scheme of the file system that shows the frames of a store as image files."""
fsspec.register_implementation(STORE_SCHEME, "vsodpipe.store.filesystem.StoreFiles", clobber=True)

_VERSION_KEYS = ("ETag", "etag", "generation", "LastModified", "last_modified", "mtime", "modify")
"""What file systems call the version of a file, the most telling first."""
_CHAIN = re.compile(r"(\w+|(zip|tar)://.*?)::|.*::\w+://")
"""A URL that fsspec is to read as several, such as `simplecache::s3://bucket/key`."""
_LOOPBACK = re.compile(r"https?://([^/]*@)?(localhost|127(\.\d+){3}|\[::1\])([:/]|$)")
_AZURE_SCHEMES = ("az://", "abfs://", "abfss://")
_COPY_BYTES = 2**22
"""Bytes that a download holds in memory."""

_systems: dict[int, Any] = {}
"""All file systems in use. A forked process must not drop those of its parent: it would close
connections that the parent waits for."""

ByteRange = tuple[str, int | None, int | None]
"""A URL, its first byte and the byte after the last one; None twice for the whole file."""


class PartsUnavailable(RemoteError):
    """A web server has answered the request for a part with the whole file."""


@dataclass(frozen=True, slots=True)
class FileStatus:
    """What changes when a file is replaced."""

    size: int | None
    """In bytes; None if the server does not tell."""
    version: str = ""
    """The ETag or the time of the last change; empty if the server does not tell."""

    @property
    def stamp(self) -> str:
        """Size and version as text."""
        return f"{self.size or 0} {self.version}"

    @classmethod
    def parse_stamp(cls, stamp: str) -> FileStatus:
        """Return the status that has this `stamp`."""
        size, _, version = stamp.partition(" ")
        return cls(int(size) or None, version)

    @classmethod
    def parse_info(cls, info: Mapping[str, Any]) -> FileStatus:
        """Return the status in what fsspec knows about a file."""
        created = info.get("created") or ""
        if isinstance(created, datetime):  # listings have it as a number
            created = created.timestamp()
        version = next((info[key] for key in _VERSION_KEYS if info.get(key)), created)
        size = info.get("size")
        return cls(None if size is None else int(size), str(version))


def is_web_url(url: str) -> bool:
    """Return whether `url` is on a web server."""
    return url.startswith(("http://", "https://"))


def join_url(url: str, name: str) -> str:
    """Return the URL of `name` in the folder `url`; a query, such as a signature, stays last."""
    folder, mark, query = url.partition("?") if is_web_url(url) else (url, "", "")
    return f"{folder.rstrip('/')}/{name}{mark}{query}" if name else url


def read_token() -> str | None:
    """Return VSODPIPE_TOKEN, None if it is not set. Raises UsageError if it is invalid."""
    secret = environment.TOKEN.read() or None
    if secret is not None and not (secret.isascii() and secret.isprintable()):
        raise UsageError("VSODPIPE_TOKEN: expected printable ASCII characters.")
    return secret


def get_storage_options(url: str) -> dict[str, Any]:
    """Return the fsspec options that authorise reading `url`.

    VSODPIPE_TOKEN is only sent to the scheme, host and port of VSODPIPE_SERVER.
    """
    server = environment.SERVER.read()
    if not is_web_url(server) or _parse_origin(server) != _parse_origin(url):
        return {}
    secret = read_token()
    return {"client_kwargs": {"headers": {"Authorization": f"Bearer {secret}"}}} if secret else {}


def _parse_origin(url: str) -> tuple[str, str | None, int]:
    parts = urlsplit(url)
    return parts.scheme, parts.hostname, parts.port or (443 if parts.scheme == "https" else 80)


def open_filesystem(url: str) -> tuple[Any, str]:
    """Return the file system of `url` and the path in it.

    Raises DataError if there is none, or if its package is missing.
    """
    if url.startswith(f"{STORE_SCHEME}://"):
        return fsspec.filesystem(STORE_SCHEME), url.partition("://")[2]
    system, path = retry(partial(_create_filesystem, url), url)  # ftp and sftp connect at once
    _systems[id(system)] = system
    return system, path


def _create_filesystem(url: str) -> tuple[Any, str]:
    try:
        options = get_storage_options(url)
        if is_web_url(url):
            options["get_client"] = partial(http_requests.create_session, not _LOOPBACK.match(url))
            options["encoded"] = True
            options["retries"] = 0  # they would multiply those of `retry`
        if "::" not in url or _CHAIN.match(url):
            system, path = fsspec.core.url_to_fs(url, **options)
            return system, path
        # fsspec would split the name at `::`
        kind = fsspec.get_filesystem_class(url.partition("://")[0])
        return kind(**kind._get_kwargs_from_urls(url), **options), kind._strip_protocol(url)
    except ImportError as error:
        remedy = " ".join(str(error).split()).rstrip(".")
        if is_web_url(url) or url.startswith("s3://"):
            remedy = "its packages are missing. Run: pip install 'vsodpipe[remote]'"
        raise DataError(f"{url}: cannot be reached: {remedy}") from error
    except ValueError as error:
        raise DataError(f"{url}: cannot be reached: {error}.") from error


def read_status(url: str) -> FileStatus:
    """Return size and version of a file as they are now."""
    system, path = open_filesystem(url)
    if is_web_url(url):
        answer = retry(partial(http_requests.request_headers, system, url), url)
        return FileStatus(answer.size, answer.version)
    system.invalidate_cache(path)
    info = retry(partial(system.info, path), url)
    if info["type"] == "directory":
        raise MissingFileError(f"{url}: is a folder, not a file. Check the URL.")
    return FileStatus.parse_info(info)


def is_file(url: str) -> bool:
    """Return whether there is a file at `url`."""
    try:
        read_status(url)
    except MissingFileError:
        return False
    return True


def is_visible_file(location: str) -> bool:
    """Return whether there is a file at a path or URL; False also if a server refuses to tell."""
    try:
        return is_file(location) if "://" in location else os.path.isfile(location)
    except RefusedError:  # which many servers answer for every hidden or missing file
        return False


def read_file(url: str, max_bytes: int | None = None) -> bytes:
    """Return the content of a file, or its first `max_bytes`."""
    system, path = open_filesystem(url)

    def request() -> bytes:
        if not is_web_url(url):  # with a range, s3fs does not ask for the size first
            return _cat_range(system, path, 0, max_bytes)
        buffer = io.BytesIO()
        http_requests.request_body(system, url, buffer.write, max_bytes=max_bytes)
        return buffer.getvalue()[:max_bytes]

    return retry(request, url)


def read_range(url: str, start: int, end: int, status: FileStatus | None = None) -> bytes | None:
    """Return the bytes from `start` up to `end`; None if the server only sends whole files.

    Raises RemoteError if the file ends before, or no longer has the `status`.
    """
    system, path = open_filesystem(url)

    def request() -> bytes | None:
        if is_web_url(url):
            buffer = io.BytesIO()
            answer = http_requests.request_body(system, url, buffer.write, (start, end))
            _check_unchanged(url, status, FileStatus(answer.size, answer.version))
            if not answer.is_part:
                return None
            data = buffer.getvalue()
        else:
            data = _cat_range(system, path, start, end)
            if status is not None:
                _check_unchanged(url, status, read_status(url))
        if len(data) != end - start:
            raise ConnectionError(f"got {len(data)} of {end - start} bytes")
        return data

    return retry(request, url)


def read_ranges(ranges: Sequence[ByteRange]) -> list[bytes]:
    """Return parts of files of one file system, which are requested in parallel.

    A part is shorter if its file ends before. Raises PartsUnavailable, unless all begin at byte 0.
    """
    located = {url: open_filesystem(url) for url in {url for url, _, _ in ranges}}
    parts: dict[int, bytes] = {}

    def request() -> None:
        numbers = [number for number in range(len(ranges)) if number not in parts]
        urls, starts, ends = zip(*(ranges[number] for number in numbers), strict=True)
        system = located[urls[0]][0]
        paths = [located[url][1] for url in urls]
        # not `cat`, which interprets wildcards and returns in any order
        results = system.cat_ranges(paths, list(starts), list(ends), on_error="return")
        errors = []
        for number, url, result in zip(numbers, urls, results, strict=True):
            if not isinstance(result, Exception):
                parts[number] = bytes(result)
            elif is_past_end(result):
                parts[number] = b""
            elif isinstance(result, FileNotFoundError):
                raise MissingFileError(f"{url}: no such file. Check the URL.")
            elif type(result) is ValueError and is_web_url(url):  # fsspec got the whole file
                raise PartsUnavailable(f"{url}: its server sends only whole files.")
            else:
                errors.append(result)
        if errors:
            raise errors[0]

    if ranges:
        retry(request, ranges[0][0])
    return [parts[number] for number in range(len(ranges))]


def download_file(url: str, file: BinaryIO, status: FileStatus | None = None) -> None:
    """Replace the content of the open local `file` with that of `url`, in one request.

    Raises RemoteError if the remote file no longer has the `status`.
    """
    system, path = open_filesystem(url)

    def write(data: bytes) -> None:
        try:
            file.write(data)
        except OSError as error:  # no fault of the connection
            raise unwritable(f"the local copy of {url}", error) from error

    def request() -> FileStatus:
        file.seek(0)
        file.truncate()
        if is_web_url(url):
            answer = http_requests.request_body(system, url, write)
            return FileStatus(answer.size, answer.version)
        with system.open(path, "rb") as source:
            while data := source.read(_COPY_BYTES):
                write(data)
        return read_status(url)

    _check_unchanged(url, status, retry(request, url))
    _check_unchanged(url, status, FileStatus(file.tell()))


def write_file(url: str, data: bytes) -> None:
    """Write a file; in a bucket, it appears complete or not at all."""
    system, path = open_filesystem(url)
    put = partial(system.pipe_file, path, data)
    retry(partial(_put_into_folder, system, url, put), url, "written")


def create_file(url: str, data: bytes) -> bool:
    """Write a file unless it exists, and return whether it did not.

    A bucket decides that when the upload ends. Where that cannot be had, the file is replaced.
    """
    system, path = open_filesystem(url)

    def request() -> bool:
        system.invalidate_cache(path)
        try:
            _put_into_folder(system, url, partial(system.pipe_file, path, data, mode="create"))
        except Exception as error:
            if is_unsupported(error):
                write_file(url, data)
            # a server may refuse by hanging up in the middle of the upload
            elif is_occupied(error) or system.isfile(path):
                return False
            else:
                raise
        return True

    return retry(request, url, "written")


def move_file(url: str, target: str) -> None:
    """Replace the file `target` with the file `url` of the same file system."""
    if url.startswith(_AZURE_SCHEMES):  # whose copy returns before it has finished
        write_file(target, read_file(url))
    else:
        system, path = open_filesystem(url)
        copy = partial(system.cp_file, path, open_filesystem(target)[1])
        retry(partial(_put_into_folder, system, target, copy), url)
    _remove_file(url)


def remove_files(urls: Sequence[str]) -> None:
    """Delete files of one file system, ignoring missing ones."""
    if len(urls) > 1 and not any(map(glob.has_magic, urls)):  # `rm` would expand these
        system, _ = open_filesystem(urls[0])
        paths = [open_filesystem(url)[1] for url in urls]
        with suppress(MissingFileError):
            retry(partial(system.rm, paths), urls[0], "deleted")
            if is_file(urls[-1]):  # s3fs reports no error for what it may not delete
                raise RefusedError(f"{urls[-1]}: cannot be deleted. Check the permissions.")
            return
    for url in urls:
        _remove_file(url)


def _remove_file(url: str) -> None:
    system, path = open_filesystem(url)
    with suppress(MissingFileError):
        retry(partial(system.rm_file, path), url, "deleted")


def _put_into_folder(system: Any, url: str, put: Callable[[], object]) -> None:
    """Call `put`, which writes the file `url`; create its folder if the file system needs one."""
    try:
        put()
    except FileNotFoundError:
        if url.startswith(("s3", "gs", "gcs", "az", "abfs", "http")):  # would create a bucket
            raise
        system.makedirs(open_filesystem(url)[1].rpartition("/")[0], exist_ok=True)
        put()


def _cat_range(system: Any, path: str, start: int, end: int | None) -> bytes:
    try:
        return bytes(system.cat_file(path, start=start, end=end))
    except OSError as error:
        if is_past_end(error):
            return b""
        raise


def _check_unchanged(url: str, before: FileStatus | None, now: FileStatus) -> None:
    """Raise RemoteError if the two differ in something that both know."""
    if before is None:
        return
    # listings and headers quote an ETag differently
    versions = {status.version.removeprefix("W/").strip('"') for status in (before, now)}
    if len({before.size, now.size} - {None}) > 1 or len(versions - {""}) > 1:
        raise RemoteError(f"{url}: has changed while it was read. Run again.")
