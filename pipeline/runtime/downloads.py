"""Downloads of pretrained weights: retries, checksums, and the cause of a failure in one line."""

import errno
import hashlib
import itertools
import logging
import os
import secrets
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, wait
from functools import lru_cache
from http.client import HTTPResponse, IncompleteRead
from pathlib import Path
from typing import Any, TypeVar
from urllib.error import HTTPError
from urllib.parse import urlsplit

from rich import progress
from rich.console import Console

from vsodpipe.runtime.connections import urlopen
from vsodpipe.runtime.stamps import Stamp

T = TypeVar("T")

log = logging.getLogger(__name__)

PAUSE_SECONDS = 1.0
"""Pause before the second attempt; it doubles with each further one."""
LONGEST_PAUSE_SECONDS = 30.0
"""Limit for a pause that a server asks for with Retry-After."""
ATTEMPTS = 4
"""Attempts for a server that is busy, or drops the connection."""
TIMEOUT_ATTEMPTS = 3
"""Attempts for a server that does not answer in time."""
SILENCE_SECONDS = 10.0
"""Longest wait for an answer, and then for its next bytes; a whole download may take any time."""
_PIECE_BYTES = 2**16
"""Bytes that a download reads at once."""

_TRANSIENT_STATUSES = {
    408: "request timeout",
    429: "too many requests",
    500: "internal server error",
    502: "bad gateway",
    503: "service unavailable",
    504: "gateway timeout",
}
_DISK_FULL = (errno.ENOSPC, errno.EDQUOT)
_NOT_WRITABLE = (errno.EACCES, errno.EPERM, errno.EROFS, errno.ENOTDIR, errno.EEXIST)
# by name, as the hub's client uses requests or httpx, depending on its version
_DROPPED_CONNECTION_ERRORS = {
    "ChunkedEncodingError",
    "ConnectionResetError",
    "IncompleteRead",
    "ReadError",
    "RemoteProtocolError",
}
MIN_REMEMBERED_BYTES = 2**24
"""The size from which a process hashes a file only once, as a recording for all its segments."""


class DownloadError(Exception):
    """A download failed. The message is the cause; `remedy` says what to do."""

    def __init__(self, cause: str, remedy: str, attempts: int = 1, pause: float | None = None):
        super().__init__(cause)
        self.remedy = remedy
        self.attempts = attempts
        """How many attempts are worthwhile."""
        self.pause = pause
        """Seconds to wait before the next one; None for exponential backoff."""


def compute_sha256(file: Path) -> str:
    """Return the SHA-256 of a file; a process reads a large unchanged file only once."""
    stamp = Stamp.from_status(file.stat())
    return _hash_file(file) if stamp.size < MIN_REMEMBERED_BYTES else _hash_once(file, stamp)


@lru_cache(maxsize=1024)
def _hash_once(file: Path, _stamp: Stamp) -> str:
    return _hash_file(file)


def _hash_file(file: Path) -> str:
    with file.open("rb") as stream:
        return hashlib.file_digest(stream, "sha256").hexdigest()


def download_file(url: str, file: Path, sha256_prefix: str) -> None:
    """Download `url` to `file`, which appears complete or not at all.

    Raises DownloadError for a wrong checksum, and the errors of urllib, also for a stall.
    """
    partial = file.with_name(f"{file.name}.{secrets.token_hex(8)}.partial")
    bar = progress.Progress(console=Console(stderr=True), disable=not sys.stderr.isatty())
    digest = hashlib.sha256()
    try:
        with _open_url(url) as answer, partial.open("wb") as stream, bar:
            task = bar.add_task(file.name, total=answer.length)
            while piece := answer.read(_PIECE_BYTES):
                stream.write(piece)
                digest.update(piece)
                bar.advance(task, len(piece))
            if answer.length:  # what is left of Content-Length
                raise IncompleteRead(b"", answer.length)
        if not digest.hexdigest().startswith(sha256_prefix):
            address = urlsplit(url)
            cause = f"{address.scheme}://{address.netloc} sends a file with a wrong SHA-256"
            raise DownloadError(cause, "Check your proxy.", attempts=2, pause=0.0)
        os.replace(partial, file)
    finally:
        partial.unlink(missing_ok=True)


def _open_url(url: str) -> HTTPResponse:
    """Return the answer to a request. Raises TimeoutError after `SILENCE_SECONDS` without one.

    It waits for a thread, because the timeout of urlopen applies to each address separately.
    """
    answer: Future[HTTPResponse] = Future()

    def connect() -> None:
        try:
            answer.set_result(urlopen(url, timeout=SILENCE_SECONDS))
        except Exception as error:
            if isinstance(error, HTTPError):  # it holds the connection
                error.close()
            answer.set_exception(error)

    threading.Thread(target=connect, daemon=True).start()
    if not wait([answer], SILENCE_SECONDS).done:
        raise TimeoutError(f"no answer within {SILENCE_SECONDS:g} seconds")
    return answer.result()


def retry_download(download: Callable[[int], T], endpoint: str, folder: Path, variable: str) -> T:
    """Return `download(attempt)`, with attempts counted from 0; transient errors are retried.

    It loads from `endpoint` into the cache `folder`, which the environment `variable` chooses.
    Raises DownloadError.
    """
    for attempt in itertools.count():
        try:
            return download(attempt)
        except Exception as error:  # each HTTP library has its own
            failure = diagnose_failure(error, endpoint, folder, variable)
            if attempt + 1 >= failure.attempts:
                count = f" ({attempt + 1} attempts)" if attempt else ""
                raise DownloadError(f"{failure}{count}", failure.remedy) from error
        # without a handler of the program, Python shows warnings on stderr
        log.warning("%s; trying again", failure)
        time.sleep(PAUSE_SECONDS * 2**attempt if failure.pause is None else failure.pause)
    raise AssertionError("unreachable")


def diagnose_failure(error: Exception, endpoint: str, folder: Path, variable: str) -> DownloadError:
    """Return the cause of a failed download, its remedy, and whether to try again."""
    if isinstance(error, DownloadError):
        return error
    causes = _list_causes(error)
    kinds = {kind.__name__ for cause in causes for kind in type(cause).__mro__}
    reason = str(causes[-1]).strip().partition("\n")[0].rstrip(".") or type(causes[-1]).__name__
    retry_remedy = "Try again later."
    offline_remedy = "Connect once, or run vsodpipe download --out FOLDER on a machine that can."
    if "OfflineModeIsEnabled" in kinds:
        return DownloadError(f"HF_HUB_OFFLINE forbids requests to {endpoint}", "Unset it once.")
    if _has_errno(causes, _DISK_FULL):
        remedy = f"Free some space, or set {variable} to a folder on another disk."
        return DownloadError(f"no space left on the disk of the cache {folder}", remedy)
    # with a file name: a firewall refuses a connection with the same numbers
    if _has_errno([cause for cause in causes if getattr(cause, "filename", "")], _NOT_WRITABLE):
        remedy = f"Set {variable} to a folder that you can write to."
        return DownloadError(f"the cache {folder} cannot be written: {reason}", remedy)
    if "SSLCertVerificationError" in kinds or "CERTIFICATE_VERIFY_FAILED" in reason:
        remedy = (
            "Check the clock of this machine. Behind a proxy with a certificate of its own, set "
            "SSL_CERT_FILE and REQUESTS_CA_BUNDLE to the file of that certificate."
        )
        return DownloadError(f"the certificate of {endpoint} is not trusted: {reason}", remedy)
    status = find_http_status(error)
    if status in _TRANSIENT_STATUSES:
        cause = f"{endpoint} answered HTTP {status}, {_TRANSIENT_STATUSES[status]}"
        return DownloadError(cause, retry_remedy, ATTEMPTS, _read_retry_after(causes))
    if status is not None:
        remedy = "Check the address of the server, and your proxy and access token."
        return DownloadError(f"{endpoint} answered HTTP {status}", remedy)
    if "ConnectTimeout" not in kinds and kinds & {"ReadTimeout", "TimeoutError"}:
        return DownloadError(
            f"{endpoint} is too slow: {reason}", retry_remedy, TIMEOUT_ATTEMPTS, 0.0
        )
    if kinds & _DROPPED_CONNECTION_ERRORS or "Consistency check failed" in reason:
        return DownloadError(f"{endpoint} dropped the connection: {reason}", retry_remedy, ATTEMPTS)
    return DownloadError(f"cannot connect to {endpoint}: {reason}", offline_remedy)


def find_http_status(error: BaseException) -> int | None:
    """Return the HTTP status behind an error; None if the server did not answer with one."""
    response = _find_response(_list_causes(error))
    if response is None:
        return None
    return int(response.code if isinstance(response, HTTPError) else response.status_code)


def _list_causes(error: BaseException) -> list[BaseException]:
    """Return an error and those that led to it, the original one last."""
    causes = [error]
    while True:
        inner = getattr(error, "reason", None)  # of urllib
        if not isinstance(inner, BaseException):
            inner = error.__cause__ or (None if error.__suppress_context__ else error.__context__)
        if inner is None or inner in causes:
            return causes
        error = inner
        causes.append(error)


def _has_errno(causes: list[BaseException], numbers: tuple[int, ...]) -> bool:
    # the hub's downloader in Rust has only the text
    texts = [os.strerror(number) for number in numbers]
    return any(
        getattr(cause, "errno", None) in numbers or any(text in str(cause) for text in texts)
        for cause in causes
    )


def _find_response(causes: list[BaseException]) -> Any:
    for cause in causes:
        response = cause if isinstance(cause, HTTPError) else getattr(cause, "response", None)
        if response is not None:
            return response
    return None


def _read_retry_after(causes: list[BaseException]) -> float | None:
    seconds = str(_find_response(causes).headers.get("Retry-After", ""))
    return min(float(seconds), LONGEST_PAUSE_SECONDS) if seconds.isdecimal() else None
